//! The policy in front of a simulated device. Times are seconds, and rates bytes per second.

use super::policy::{StreamPolicy, WalSync};
use crate::directory::wal::WAL_FILE_BYTES;
use std::time::Duration;

#[derive(Debug, Clone, Copy)]
struct Device {
    bytes: f64,
    operations: f64,
    trip: f64,
    /// Whether a sync waits for all background writes, or shares the bandwidth with them.
    is_fifo: bool,
    /// Whether the kernel does the second write before the node asks for it.
    writes_back: bool,
}

const FAST: Device =
    Device { bytes: 2e9, operations: 1e5, trip: 0.000_3, is_fifo: true, writes_back: false };
const ORDINARY: Device = Device { bytes: 500e6, is_fifo: false, ..FAST };
const SLOW_SYNCS: Device = Device { trip: 0.002, ..FAST };
const CAPPED_BYTES: Device = Device { bytes: 125e6, operations: 3e3, trip: 0.001, ..FAST };
const CAPPED_OPERATIONS: Device = Device { operations: 500.0, ..CAPPED_BYTES };

#[derive(Debug, Clone, Copy)]
struct Load {
    logs: usize,
    /// What producers have in flight for each log, and the most that they send.
    window: u64,
    rate: f64,
    /// From their acknowledgements to their next requests.
    turnaround: f64,
}

const JAVA: Load = Load { logs: 6, window: 78_000, rate: 300e6, turnaround: 0.0 };

#[derive(Default)]
struct Node {
    policy: StreamPolicy,
    now: f64,
    /// Bytes whose second write has not begun, and those for which it has.
    deferred: f64,
    reclaiming: f64,
}

/// The share of the time on the stream route, and the rate.
type Outcome = (f64, f64);

impl Node {
    fn time(&self) -> Duration {
        Duration::from_secs_f64(self.now)
    }

    fn run(&mut self, device: Device, load: Load, seconds: f64) -> Outcome {
        let began = self.now;
        let mut streamed = 0.0;
        let mut total = 0.0;
        let bytes = (load.logs as u64 * load.window) as f64;
        // The producers of a steady load catch up after a stall.
        while self.now < began + seconds {
            assert!(!self.policy.admits(1_000, self.time()), "a trickle always shares a sync");
            let before = self.now;
            let idle = (began + total / load.rate - self.now).max(load.turnaround);
            self.now += idle;
            self.reclaiming = (self.reclaiming - idle * device.bytes).max(0.0);
            if self.policy.admits(load.window, self.time()) {
                self.sync_segments(device, load.logs, bytes);
                streamed += self.now - before;
            } else {
                self.sync_log(device, &vec![load.window; load.logs], bytes);
            }
            total += bytes;
        }
        (streamed / (self.now - began), total / (self.now - began))
    }

    fn sync_segments(&mut self, device: Device, logs: usize, bytes: f64) {
        self.policy.note_group(bytes as u64, self.time());
        let owed = std::mem::take(&mut self.deferred) + std::mem::take(&mut self.reclaiming);
        let transfer = (bytes + owed) / device.bytes + 2.0 * device.trip;
        self.now += transfer.max(device.trip + 2.0 * (logs + 1) as f64 / device.operations);
        self.policy.note_synced(self.time());
    }

    fn sync_log(&mut self, device: Device, sizes: &[u64], bytes: f64) {
        let is_reclaiming = self.reclaiming > 0.0 && !device.writes_back;
        let ahead = if device.is_fifo { self.reclaiming } else { self.reclaiming.min(bytes) };
        self.reclaiming -= ahead;
        let duration =
            ((bytes + ahead) / device.bytes).max(device.trip).max(1.0 / device.operations);
        self.now += duration;
        self.deferred += bytes;
        if self.deferred >= WAL_FILE_BYTES as f64 && self.reclaiming == 0.0 {
            self.reclaiming = std::mem::take(&mut self.deferred);
        }
        let sync = WalSync { sizes, duration: Duration::from_secs_f64(duration), is_reclaiming };
        self.policy.note_wal_sync(sync, self.time());
    }
}

#[test]
fn a_device_with_bandwidth_to_spare_never_leaves_the_write_ahead_log() {
    let one = Load { logs: 1, ..JAVA };
    for (case, device, load) in [
        ("a fast disk", FAST, JAVA),
        ("one partition", FAST, one),
        ("half of the bandwidth", ORDINARY, Load { rate: 120e6, ..JAVA }),
        ("slow syncs", SLOW_SYNCS, JAVA),
        ("slow syncs, one partition", SLOW_SYNCS, one),
        ("a low rate", CAPPED_BYTES, Load { rate: 10e6, ..one }),
        ("trickles", CAPPED_BYTES, Load { logs: 50, window: 4_000, ..JAVA }),
        ("many partitions", CAPPED_BYTES, Load { logs: 100, ..JAVA }),
    ] {
        assert_eq!(Node::default().run(device, load, 60.0).0, 0.0, "{case}");
    }
}

#[test]
fn a_client_that_warms_up_wins_no_trial_on_an_ordinary_disk() {
    let mut node = Node::default();
    for step in 0..100 {
        let load = Load { turnaround: 0.004 * 0.9_f64.powi(step) + 0.001, ..JAVA };
        assert_eq!(node.run(ORDINARY, load, 0.2).0, 0.0, "at {} s", node.now);
    }
}

#[test]
fn streams_that_won_against_a_long_hiccup_soon_end() {
    let mut node = at_start_of_trial(Device { trip: 0.025, ..FAST });
    assert!(node.run(FAST, JAVA, 5.0).0 > 0.999);
    node.run(FAST, JAVA, 15.0);
    assert_eq!(node.run(FAST, JAVA, 60.0).0, 0.0);
}

#[test]
fn a_volume_that_is_capped_in_bytes_gets_streams_and_keeps_them() {
    for (case, device, load, rate_min) in [
        ("a queue", CAPPED_BYTES, JAVA, 75e6),
        ("fair shares", Device { is_fifo: false, ..CAPPED_BYTES }, JAVA, 75e6),
        ("the kernel's writeback", Device { writes_back: true, ..CAPPED_BYTES }, JAVA, 75e6),
        ("stalls under a steady load", CAPPED_BYTES, Load { rate: 35e6, ..JAVA }, 34e6),
    ] {
        let mut node = Node::default();
        node.run(device, load, 5.0);
        let (share, rate) = node.run(device, load, 700.0);
        assert!(share > 0.99 && rate > rate_min, "{case}: {share} of the time, at {rate}");
    }
}

#[test]
fn trials_become_rare_where_streams_are_slower() {
    for (case, device, load) in [
        ("capped in operations", CAPPED_OPERATIONS, JAVA),
        ("one partition", CAPPED_BYTES, Load { logs: 1, ..JAVA }),
        ("small flushes", CAPPED_BYTES, Load { logs: 40, window: 10_000, ..JAVA }),
    ] {
        let (share, _) = Node::default().run(device, load, 600.0);
        assert!(share > 0.0 && share < 0.03, "{case}: {share} of the time");
    }
}

#[test]
fn the_route_follows_a_device_whose_cap_changes() {
    let mut node = Node::default();
    for (device, seconds_to_follow, share) in [
        (FAST, 0.0, 0.0),
        (CAPPED_BYTES, 15.0, 1.0),
        (FAST, 120.0, 0.0),
        (CAPPED_BYTES, 15.0, 1.0),
        (CAPPED_OPERATIONS, 60.0, 0.0),
    ] {
        node.run(device, JAVA, seconds_to_follow);
        let (found, _) = node.run(device, JAVA, 20.0);
        assert!((found - share).abs() < 0.1, "{device:?} at {} s: {found}", node.now);
    }
}

#[test]
fn streams_outlast_pauses_and_dips_but_not_a_load_that_stays_low() {
    let mut node = Node::default();
    let low = Load { rate: 5e6, ..JAVA };
    node.run(CAPPED_BYTES, JAVA, 100.0);
    for pause in [0.3, 0.9, 2.0, 30.0] {
        node.now += pause;
        assert!(node.run(CAPPED_BYTES, JAVA, 3.0).0 > 0.999, "after {pause} s");
        assert!(node.run(CAPPED_BYTES, low, 1.5).0 > 0.999);
        node.run(CAPPED_BYTES, JAVA, 3.0);
    }
    node.run(CAPPED_BYTES, low, 5.0);
    assert_eq!(node.run(CAPPED_BYTES, low, 60.0).0, 0.0);
}

#[test]
fn short_bursts_cause_no_trial_and_a_hiccup_wins_none() {
    let mut node = Node::default();
    for _ in 0..20 {
        assert_eq!(node.run(CAPPED_BYTES, JAVA, 0.2).0, 0.0, "a burst");
        (node.now, node.deferred, node.reclaiming) = (node.now + 2.0, 0.0, 0.0);
    }
    for _ in 0..20 {
        node.run(Device { trip: 0.2, ..FAST }, JAVA, 0.1);
        node.run(FAST, JAVA, 5.0);
        assert!(!node.policy.admits(JAVA.window, node.time()), "after a hiccup");
    }
}

fn at_start_of_trial(device: Device) -> Node {
    let mut node = Node::default();
    while !node.policy.admits(JAVA.window, node.time()) {
        node.run(device, JAVA, 0.001);
    }
    node
}

#[test]
fn a_pause_of_the_clients_wins_no_trial() {
    let mut node = at_start_of_trial(CAPPED_OPERATIONS);
    node.now += 10.0;
    let (share, _) = node.run(CAPPED_OPERATIONS, JAVA, 100.0);
    assert!(share < 0.1, "{share}");
}

#[test]
fn a_long_first_sync_is_no_pause() {
    let mut node = at_start_of_trial(CAPPED_BYTES);
    node.deferred = 2.0 * CAPPED_BYTES.bytes;
    assert!(node.run(CAPPED_BYTES, JAVA, 10.0).0 > 0.999);
}

#[test]
fn flushes_that_only_streams_can_take_count_for_both_routes() {
    let mut node = at_start_of_trial(CAPPED_BYTES);
    (0..1_000).for_each(|_| node.policy.note_ungrouped_flush(200_000));
    node.run(CAPPED_BYTES, JAVA, 2.0);
    assert!(!node.policy.admits(JAVA.window, node.time()), "the other route was faster");
}

#[test]
fn a_trial_whose_load_has_left_ends() {
    let mut node = at_start_of_trial(CAPPED_BYTES);
    node.now += 20.0;
    assert!(!node.policy.admits(JAVA.window, node.time()));
}

#[test]
fn the_first_background_sync_shows_a_capped_volume() {
    let mut node = Node::default();
    node.run(CAPPED_BYTES, Load { turnaround: 0.003, ..JAVA }, 0.8);
    assert!(node.policy.admits(JAVA.window, node.time()));
}
