//! The shell against openraft's own suite, against power cuts, and as a whole group of one.

mod crash_group;
mod crash_store;
mod engine;
mod faults;
mod group;
mod loopback;
mod members;
mod mesh;
mod model;
mod rollbacks;
mod slow_disk;
mod suite;
mod sweep;
mod transfer;

use super::super::{
    ControllerOptions, MetadataOptions, NoPeers, RaftTiming, SnapshotOptions, StartAs,
};
use purlin_base::env::clock::SystemClock;
use purlin_base::env::disk::Disk;
use purlin_base::types::{ClusterId, NodeId};
use std::path::Path;
use std::sync::Arc;

const CLUSTER: ClusterId = ClusterId([3; 16]);

/// Node 1, with its state store in a real directory.
fn options(disk: Arc<dyn Disk>, state_dir: &Path) -> MetadataOptions {
    MetadataOptions {
        disk,
        dir: "/data/metadata".into(),
        state_dir: state_dir.to_owned(),
        cluster_id: CLUSTER,
        node_id: NodeId(1),
        rpc: "127.0.0.1:9192".to_owned(),
        start_as: StartAs::Founder,
        peers: Arc::new(NoPeers),
        timing: RaftTiming::default(),
        snapshots: SnapshotOptions::default(),
        controller: ControllerOptions::default(),
        clock: Arc::new(SystemClock),
    }
}

/// Keeps a paused clock from jumping while a thread writes, until the result is called or dropped.
pub(super) fn hold_clock() -> Box<dyn FnOnce() + Send> {
    let (release, released) = std::sync::mpsc::sync_channel::<()>(0);
    // Tokio advances no clock while a blocking task runs.
    tokio::task::spawn_blocking(move || released.recv_timeout(slow_disk::HUNG));
    Box::new(move || drop(release))
}

/// A small repeatable source of numbers: splitmix64.
#[derive(Debug, Clone)]
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`.
    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }
}

/// The seeds of a randomised test: one, and `more` after it.
fn seeds(more: u64) -> Vec<u64> {
    purlin_base::testing::seed::range(1..more + 2).collect()
}

/// Names the seed when a test fails under it.
struct SaySeed(u64, &'static str);

impl Drop for SaySeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "again with: PURLIN_TEST_SEED={} cargo test --lib {} -- --include-ignored",
                self.0, self.1
            );
        }
    }
}
