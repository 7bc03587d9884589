//! Counts and times what the clients of `purlin bench` do, second by second.
//!
//! A record's latency begins when it was due, which is when its writer was scheduled to send it.
//! The backlog is the records that are written before the readers start.

use super::outcome::Latency;
use hdrhistogram::Histogram;
use purlin_base::env::sync::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The longest time that is told apart from longer ones, in µs: an hour.
const LATENCY_US_MAX: u64 = 3_600_000_000;

/// The significant digits that the latency histograms keep.
const SIGNIFICANT_DIGITS: u8 = 3;

/// About how many records are timed per second. Timing more would slow the client.
const TIMED_PER_SECOND: u64 = 20_000;

/// The multiplier that hashes record numbers, to sample them without a pattern.
const SAMPLE_HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// One in this many records is timed when the run has no fixed rate.
const TIMED_EVERY: u64 = 50;

/// The latency histograms of the current second, and of the whole measurement.
#[derive(Debug)]
struct Histograms {
    now: Histogram<u64>,
    all: Histogram<u64>,
}

impl Histograms {
    fn new() -> Self {
        let empty = || {
            Histogram::new_with_bounds(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS)
                .expect("invariant: the bounds are constants that the crate allows")
        };
        Self { now: empty(), all: empty() }
    }

    /// Ends the second and returns its latency. `is_measured` says that the warm-up is over, and
    /// the second's latencies are then added to `all`.
    fn end_second(&mut self, is_measured: bool) -> Option<Latency> {
        let latency = Latency::of(&self.now);
        if is_measured {
            self.all.add(&self.now).expect("invariant: both have the same bounds");
        }
        self.now.reset();
        latency
    }
}

/// The time of a partition's last acknowledgement, and its longest gap between two.
#[derive(Debug, Clone, Copy)]
struct AckGap {
    last_ns: u64,
    longest_ns: u64,
}

#[derive(Debug)]
struct State {
    /// The latencies until records are acknowledged.
    acks: Histograms,
    /// The latencies until records are read.
    reads: Histograms,
    /// The gaps between acknowledgements, by partition.
    ack_gaps: BTreeMap<i32, AckGap>,
    /// How many seconds belonged to the warm-up, once that is over.
    warm_up: Option<usize>,
    per_second_stats: Vec<SecondStats>,
}

/// The rates and latencies of one second.
#[derive(Debug, Clone, Default)]
pub(super) struct SecondStats {
    /// The rate at which records were written.
    pub(super) written: u64,
    /// The rate at which records were read.
    pub(super) read: u64,
    /// The latency until records were acknowledged.
    pub(super) acks: Option<Latency>,
    /// The latency until records were read.
    pub(super) reads: Option<Latency>,
}

/// The counters and latencies that all clients of a run update.
#[derive(Debug)]
pub(super) struct Meter {
    /// When the run began. `now_ns` counts from here.
    begun: Instant,
    /// The id that distinguishes this run's records from others.
    pub(super) run: u32,
    /// One in `every` records is timed.
    every: u64,
    records_read: AtomicU64,
    bytes_read: AtomicU64,
    /// The total time for which the writers have waited for a record to be due, or for capacity to
    /// send it.
    send_wait_ns: AtomicU64,
    /// The total time for which the readers have waited for records.
    read_wait_ns: AtomicU64,
    state: Mutex<State>,
}

/// Counters at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) records_read: u64,
    pub(super) bytes_read: u64,
    pub(super) send_wait_ns: u64,
    pub(super) read_wait_ns: u64,
}

impl Meter {
    pub(super) fn new(run: u32, rate: Option<u64>) -> Self {
        let state = State {
            acks: Histograms::new(),
            reads: Histograms::new(),
            ack_gaps: BTreeMap::new(),
            warm_up: None,
            per_second_stats: Vec::new(),
        };
        Self {
            begun: Instant::now(),
            run,
            every: rate.map_or(TIMED_EVERY, |rate| rate.div_ceil(TIMED_PER_SECOND).max(1)),
            records_read: AtomicU64::new(0),
            bytes_read: AtomicU64::new(0),
            send_wait_ns: AtomicU64::new(0),
            read_wait_ns: AtomicU64::new(0),
            state: Mutex::new(state),
        }
    }

    /// The run id in the records of the backlog, which are counted but not timed.
    pub(super) fn backlog_run_id(&self) -> u32 {
        self.run + 1
    }

    /// Nanoseconds since the run began.
    pub(super) fn now_ns(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Whether the record with this number is timed. The sample is hashed, because partitions are
    /// written in turn, and every n-th record would miss some of them.
    pub(super) fn is_timed(&self, number: u64) -> bool {
        (number.wrapping_mul(SAMPLE_HASH_MULTIPLIER) >> 32).is_multiple_of(self.every)
    }

    /// Notes that a record that was due at `due_ns` has just been acknowledged.
    pub(super) fn acknowledged(&self, partition: i32, due_ns: u64) {
        let now_ns = self.now_ns();
        let mut state = self.state.lock();
        state.acks.now.saturating_record(now_ns.saturating_sub(due_ns) / 1000);
        let begun = AckGap { last_ns: now_ns, longest_ns: 0 };
        let gap = state.ack_gaps.entry(partition).or_insert(begun);
        gap.longest_ns = gap.longest_ns.max(now_ns.saturating_sub(gap.last_ns));
        gap.last_ns = now_ns;
    }

    /// Notes that a record that was due at `due_ns` has timed out. Its wait so far counts as its
    /// acknowledgement latency.
    pub(super) fn note_timed_out(&self, due_ns: u64) {
        let took_us = self.now_ns().saturating_sub(due_ns) / 1000;
        self.state.lock().acks.now.saturating_record(took_us);
    }

    /// Notes that a record that was due at `due_ns` has just been read.
    pub(super) fn arrived(&self, due_ns: u64) {
        let took_us = self.now_ns().saturating_sub(due_ns) / 1000;
        self.state.lock().reads.now.saturating_record(took_us);
    }

    pub(super) fn count_read(&self, records: u64, bytes: u64) {
        self.records_read.fetch_add(records, Ordering::Relaxed);
        self.bytes_read.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds the time that a writer waited for a record to be due, or for capacity to send it.
    pub(super) fn add_send_wait(&self, ns: u64) {
        self.send_wait_ns.fetch_add(ns, Ordering::Relaxed);
    }

    /// Adds the time that a reader waited for records.
    pub(super) fn add_read_wait(&self, ns: u64) {
        self.read_wait_ns.fetch_add(ns, Ordering::Relaxed);
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            records_read: self.records_read.load(Ordering::Relaxed),
            bytes_read: self.bytes_read.load(Ordering::Relaxed),
            send_wait_ns: self.send_wait_ns.load(Ordering::Relaxed),
            read_wait_ns: self.read_wait_ns.load(Ordering::Relaxed),
        }
    }

    /// Ends the warm-up, and starts the measurement.
    pub(super) fn begin_measurement(&self) {
        let now_ns = self.now_ns();
        let mut state = self.state.lock();
        state.acks.now.reset();
        state.reads.now.reset();
        state.warm_up = Some(state.per_second_stats.len());
        for gap in state.ack_gaps.values_mut() {
            *gap = AckGap { last_ns: now_ns, longest_ns: 0 };
        }
    }

    /// Ends a second in which records were written and read at these rates.
    pub(super) fn end_second(&self, written: u64, read: u64) -> SecondStats {
        let mut state = self.state.lock();
        let is_measured = state.warm_up.is_some();
        let acks = state.acks.end_second(is_measured);
        let reads = state.reads.end_second(is_measured);
        let second = SecondStats { written, read, acks, reads };
        state.per_second_stats.push(second.clone());
        second
    }

    /// Adds the latencies of the records that were in flight when the last second ended, at
    /// `end_ns`. It also extends each partition's time since its last acknowledgement to `end_ns`.
    pub(super) fn end_measurement(&self, end_ns: u64) {
        let mut state = self.state.lock();
        let is_measured = state.warm_up.is_some();
        state.acks.end_second(is_measured);
        state.reads.end_second(is_measured);
        for gap in state.ack_gaps.values_mut() {
            gap.longest_ns = gap.longest_ns.max(end_ns.saturating_sub(gap.last_ns));
        }
    }

    /// The latencies and the per-second figures of the whole run.
    pub(super) fn latency_summary(&self) -> LatencySummary {
        let state = self.state.lock();
        let ack_gap_ns = state.ack_gaps.values().map(|gap| gap.longest_ns).max();
        LatencySummary {
            acknowledged: Latency::of(&state.acks.all),
            arrived: Latency::of(&state.reads.all),
            ack_gap_ms: ack_gap_ns.map(|ns| ns as f64 / 1e6),
            per_second_stats: state.per_second_stats.clone(),
            warm_up: state.warm_up.unwrap_or(state.per_second_stats.len()),
        }
    }
}

/// Everything that was timed.
#[derive(Debug)]
pub(super) struct LatencySummary {
    /// The latency from a record's due time to its acknowledgement.
    pub(super) acknowledged: Option<Latency>,
    /// The latency from a record's due time to its read.
    pub(super) arrived: Option<Latency>,
    /// The longest gap between two acknowledgements of one partition.
    pub(super) ack_gap_ms: Option<f64>,
    /// The figures of every second.
    pub(super) per_second_stats: Vec<SecondStats>,
    /// How many of the first `per_second_stats` belong to the warm-up.
    pub(super) warm_up: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_due_before_a_pause_is_charged_with_it() {
        let meter = Meter::new(1, Some(1000));
        meter.acknowledged(0, meter.now_ns());
        meter.begin_measurement();
        std::thread::sleep(std::time::Duration::from_millis(30));
        meter.acknowledged(0, 0);
        meter.end_second(1, 0);
        let LatencySummary { acknowledged: acks, arrived, ack_gap_ms, per_second_stats, warm_up } =
            meter.latency_summary();
        assert!(acks.is_some_and(|acks| acks.worst_ms >= 30.0 && acks.count == 1), "{acks:?}");
        assert!(ack_gap_ms.is_some_and(|ms| ms >= 30.0), "{ack_gap_ms:?}");
        assert!(arrived.is_none() && per_second_stats.len() == 1 && warm_up == 0);
    }

    #[test]
    fn records_of_every_partition_are_timed() {
        let meter = Meter::new(1, Some(8 * TIMED_PER_SECOND));
        let timed =
            |partition| (0..8_000_u64).filter(|turn| meter.is_timed(turn * 8 + partition)).count();
        for partition in 0..8 {
            assert!((900..1_100).contains(&timed(partition)), "{}", timed(partition));
        }
    }

    #[test]
    fn whoever_never_answers_again_was_silent_to_the_end() {
        let meter = Meter::new(1, Some(1000));
        meter.begin_measurement();
        meter.acknowledged(0, 0);
        meter.acknowledged(1, 0);
        let end_ns = meter.now_ns() + 5_000_000_000;
        meter.note_timed_out(0);
        meter.end_measurement(end_ns);
        let latency_summary = meter.latency_summary();
        assert!(latency_summary.ack_gap_ms.is_some_and(|ms| ms >= 5_000.0), "{latency_summary:?}");
        assert!(
            latency_summary.acknowledged.is_some_and(|acks| acks.count == 3),
            "{latency_summary:?}"
        );
    }
}
