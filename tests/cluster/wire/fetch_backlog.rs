//! `min_bytes` counts the records that are available, not only those that fit the response.

use crate::harness::{Client, batch, fetch_request, row_of};
use purlin_base::protocol::messages::fetch::FetchRequest;
use purlin_base::protocol::records::BatchIter;
use std::time::{Duration, Instant};

const MIB: i32 = 1 << 20;
const BATCH_BYTES: usize = 100_000;
const BATCHES: i64 = 280;
const WAIT: Duration = Duration::from_secs(25);

#[test]
fn a_backlog_is_read_without_waiting_for_min_bytes() {
    let mut client = Client::shared();
    // Reads also end at segment boundaries.
    let topic = client.create("backlog", 1, &[("segment.bytes", "5000000")]);
    let value = "x".repeat(BATCH_BYTES);
    for _ in 0..BATCHES {
        client.produce(&topic, batch(&[&value]));
    }
    for partition_max_bytes in [MIB, MIB / 4] {
        let mut offset = 0;
        // The last mebibyte may wait.
        while offset < BATCHES - 11 {
            let max_wait_ms = i32::try_from(WAIT.as_millis()).expect("small");
            let mut request = FetchRequest {
                max_wait_ms,
                min_bytes: MIB,
                max_bytes: 50 * MIB,
                ..fetch_request(&topic, offset)
            };
            request.topics[0].partitions[0].partition_max_bytes = partition_max_bytes;
            let began = Instant::now();
            let records = row_of(&client.call(&request, 11)).records.expect("records");
            assert!(began.elapsed() < WAIT, "the fetch at {offset} waited for its timeout");
            let (last, _) = BatchIter::new(&records).last().expect("a batch").expect("intact");
            offset = last.next_offset().0;
        }
    }
}
