//! The results of a run of `purlin bench`, as JSON and as a text summary.
//!
//! A record's due time is when its writer was scheduled to send it. The backlog is the records that
//! were written before the readers started. A group is a consumer group of the run's readers.

use hdrhistogram::Histogram;
use serde::Serialize;
use std::fmt::Write as _;

/// How long something took, in ms.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Latency {
    /// The number of timed records.
    pub count: u64,
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// The maximum.
    pub worst_ms: f64,
}

impl Latency {
    /// Summarizes a histogram of microseconds. Returns `None` if it is empty.
    pub(super) fn of(times: &Histogram<u64>) -> Option<Self> {
        let at = |share| times.value_at_quantile(share) as f64 / 1e3;
        (!times.is_empty()).then(|| Self {
            count: times.len(),
            p50_ms: at(0.5),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
            worst_ms: times.max() as f64 / 1e3,
        })
    }
}

/// The throughput of writes or of reads.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Flow {
    /// Records.
    pub records: u64,
    /// Bytes of their values.
    pub bytes: u64,
    /// Records a second.
    pub records_per_second: f64,
    /// Bytes a second, in millions.
    pub mb_per_second: f64,
}

impl Flow {
    pub(super) fn new(records: u64, bytes: u64, seconds: f64) -> Self {
        let seconds = seconds.max(f64::MIN_POSITIVE);
        Self {
            records,
            bytes,
            records_per_second: records as f64 / seconds,
            mb_per_second: bytes as f64 / 1e6 / seconds,
        }
    }
}

/// The word for a completed write in the output, which depends on `acks`.
pub(super) fn step(acks: i16) -> &'static str {
    if acks == 0 { "sent" } else { "acknowledged" }
}

/// The resources that a broker's process used.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Broker {
    /// Its process id.
    pub pid: u32,
    /// CPU time.
    pub cpu_seconds: f64,
    /// The most memory that it was seen to have.
    pub resident_mb_max: f64,
}

/// The results of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Outcome {
    /// The version and the command line of the run.
    pub command: String,
    /// The `acks` of the writes: 0 for none, 1 for the leader, -1 for every in-sync replica.
    pub acks: i16,
    /// The duration of the measurement.
    pub seconds: f64,
    /// Whether the user ended the measurement early.
    pub interrupted: bool,
    /// Whether every group read the backlog during the measurement, or `None` if the run had no
    /// backlog.
    pub caught_up: Option<bool>,
    /// The records that were acknowledged during the measurement.
    pub written: Flow,
    /// The records that all groups together read during the measurement.
    pub read: Flow,
    /// The latency from a record's due time until it was acknowledged or timed out, or with
    /// `acks=0` until it was sent. It includes the records that were in flight at the end.
    pub acknowledged: Option<Latency>,
    /// The latency from a record's due time until it was read.
    pub arrived: Option<Latency>,
    /// The longest time without an acknowledgement from a partition. It is `None` unless the run
    /// has a fixed rate, because otherwise there may have been nothing to acknowledge.
    pub silence_ms_max: Option<f64>,
    /// The records whose write failed for good, in the whole run.
    pub failed: u64,
    /// The error of the first failed record.
    pub first_error: Option<String>,
    /// Records that were acknowledged and that a group did not read, in the whole run. It may be
    /// too low if some writes failed, because those may have been stored and read.
    pub missing: u64,
    /// Records that a group read again at another offset, in the whole run. This must be 0 with
    /// `acks=-1`. With other `acks` the writers are not idempotent, so repeats are allowed.
    pub repeated: u64,
    /// Why a reader gave up, if one did.
    pub reading_error: Option<String>,
    /// CPU time of this process.
    pub client_cpu_seconds: f64,
    /// The local broker processes whose CPU time and memory were measured.
    pub brokers: Vec<Broker>,
    /// The CPU time of all `brokers` together for each billion bytes that were written.
    pub broker_cpu_seconds_per_gb_written: Option<f64>,
    /// The CPU time of all `brokers` together for each billion bytes that were read.
    pub broker_cpu_seconds_per_gb_read: Option<f64>,
    /// Why the numbers may say more about the client or the machine than about the brokers.
    pub doubts: Vec<String>,
}

impl Outcome {
    /// Whether every record was acknowledged, read, and stored once.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let may_repeat = self.acks >= 0;
        self.failed == 0
            && self.missing == 0
            && (self.repeated == 0 || may_repeat)
            && self.reading_error.is_none()
    }

    /// A few lines for people.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let mut line = |name: &str, value: String| {
            let _ = writeln!(text, "{name:<13}{value}");
        };
        let flow = |flow: &Flow| {
            format!(
                "{} records, {:.0} records/s, {:.1} MB/s",
                flow.records, flow.records_per_second, flow.mb_per_second
            )
        };
        let latency = |latency: &Latency| {
            format!(
                "p50 {:.2} ms, p99 {:.2} ms, p99.9 {:.2} ms, max {:.2} ms",
                latency.p50_ms, latency.p99_ms, latency.p999_ms, latency.worst_ms
            )
        };
        if self.interrupted {
            line("INTERRUPTED", format!("after {:.1} s", self.seconds));
        }
        line("written", flow(&self.written));
        if let Some(acknowledged) = &self.acknowledged {
            line(step(self.acks), format!("after {}", latency(acknowledged)));
        }
        if let Some(ack_gap_ms) = self.silence_ms_max {
            line("longest gap", format!("{ack_gap_ms:.0} ms, of any partition"));
        }
        if self.read.records > 0 {
            line("read", flow(&self.read));
        }
        if let Some(caught_up) = self.caught_up {
            let how = if caught_up { "read" } else { "NOT read to its end" };
            line("backlog", format!("{how} in {:.2} s", self.seconds));
        }
        if let Some(arrived) = &self.arrived {
            line("arrived", format!("after {}", latency(arrived)));
        }
        for broker in &self.brokers {
            let took = format!(
                "process {}: {:.2} s of CPU, {:.1} MB",
                broker.pid, broker.cpu_seconds, broker.resident_mb_max
            );
            line("broker", took);
        }
        for (seconds, what) in [
            (self.broker_cpu_seconds_per_gb_written, "written"),
            (self.broker_cpu_seconds_per_gb_read, "read"),
        ] {
            if let Some(seconds) = seconds {
                line("brokers", format!("{seconds:.2} s of CPU for each GB {what}"));
            }
        }
        line("this client", format!("{:.2} s of CPU", self.client_cpu_seconds));
        if self.failed > 0 {
            let why = self.first_error.as_deref().unwrap_or("unknown");
            line("FAILED", format!("{} records, the first because: {why}", self.failed));
        }
        if self.missing > 0 {
            line("MISSING", format!("{} acknowledged records were not read", self.missing));
        }
        if self.repeated > 0 {
            line("REPEATED", format!("{} records were stored twice", self.repeated));
        }
        if let Some(error) = &self.reading_error {
            line("FAILED", format!("a reader: {error}"));
        }
        for doubt in &self.doubts {
            line("caveat", doubt.clone());
        }
        text
    }
}
