//! What single steps cost, so that a change can be judged in a minute: `cargo bench` compares with the run
//! before it. `cargo bench -- append` measures only what has "append" in its name.
//!
//! Whole brokers are measured by `tests/bench/peers/run`.

mod log;
mod metadata;
mod replica;
mod wire;

use bytes::Bytes;
use criterion::{Criterion, criterion_group, criterion_main};
use purlin_base::env::rng;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::TimestampMs;
use std::time::Duration;

/// A producer's batch of records of 1 KiB, half of it random bytes.
fn batch(compression: Compression, records: usize) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    for _ in 0..records {
        let mut value = [b'.'; 1024];
        for piece in value[..512].chunks_mut(16) {
            piece.copy_from_slice(&rng::id_bytes());
        }
        builder.append(TimestampMs(1), None, Some(&value), &[]);
    }
    builder.build()
}

fn settings() -> Criterion {
    Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
}

criterion_group! {
    name = steps;
    config = settings();
    targets = log::append, log::flush, log::read, wire::messages, wire::batches, replica::steps, metadata::changes
}
criterion_main!(steps);
