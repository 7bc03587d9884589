//! This crate measures any broker that speaks the Kafka protocol, as its clients see it.
//!
//! | where | what |
//! |---|---|
//! | `options` | what to measure, and on which cluster |
//! | `writers`, `readers` | the clients |
//! | `seen` | which records a group has read |
//! | `payload` | what a record carries |
//! | `meter` | counts and times, second by second |
//! | `outcome` | the results |
//!
//! Invariants:
//! - A latency begins when the record was due to be sent, not when it was: a broker's stall counts
//!   in the latency of every record that it delays.
//! - If the client or the machine was the bottleneck, and not the brokers, the report says so.
//!
//! This crate knows nothing of how a broker works inside.

mod error;
mod meter;
mod options;
mod outcome;
mod payload;
mod readers;
mod seen;
mod writers;

pub use error::Error;
pub use options::Options;
pub use outcome::{Broker, Flow, Latency, Outcome};

use meter::{Counts, LatencySummary, Meter, SecondStats};
use options::Target;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::{page_cache, rng, usage};
use purlin_base::plot::{self, Band, Values};
use purlin_client_core::admin::NewTopic;
use purlin_client_core::producer::Totals;
use purlin_client_core::{Admin, ClusterOptions, Security, StartAt};
use readers::{ReadResult, Readers};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use writers::{WriteLimits, Writers};

/// The results of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// The numbers.
    pub outcome: Outcome,
    /// An HTML page with the summary and the charts.
    pub page: String,
    /// The charts alone, as SVG.
    pub sheet: String,
}

/// The seconds between two lines of progress output.
const PROGRESS_EVERY_S: usize = 5;

/// How often `wait_with_progress` reports that it is still waiting.
const STILL_WAITING_INTERVAL: Duration = Duration::from_secs(10);

/// How often the run checks whether the backlog is read, which bounds the error of its duration.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A run of fewer seconds is reported as unreliable, because its start-up dominates.
const RELIABLE_RUN_S_MIN: f64 = 1.0;

/// A client that waited for less than this share of the time was itself the bottleneck.
const WAIT_SHARE_MIN: f64 = 0.1;

/// A machine whose CPUs were busier than this share was the bottleneck.
const BUSY_SHARE_MAX: f64 = 0.95;

/// Groups that read less than this share of the written records are falling behind.
const READ_SHARE_MIN: f64 = 0.95;

/// Writers that reach less than this share of the requested rate are falling behind.
const RATE_SHARE_MIN: f64 = 0.98;

/// Runs the benchmark. `progress` receives progress messages. When `stop` begins, the run ends
/// early and reports what it has measured.
///
/// # Errors
/// When the brokers do not answer, refuse the topic, or return data that cannot be read.
pub async fn run(
    cluster: &ClusterOptions,
    security: &Security,
    options: &Options,
    stop: Shutdown,
    mut progress: impl FnMut(&str),
) -> Result<Report, Error> {
    let cluster = &Target { options: cluster.clone(), security: security.clone() };
    if let Some(missing_pid) = options.watched.iter().find(|pid| usage::of(Some(**pid)).is_none()) {
        return Err(Error::NoProcess(*missing_pid));
    }
    let admin = Admin::new(cluster.connect().await?);
    let topic = match &options.topic {
        Some(topic) => topic.clone(),
        None => {
            let new = NewTopic {
                name: format!("bench-{:x}", rng::positive_i32()),
                partitions: Some(options.partitions),
                replication_factor: options.replicas,
                configs: options.configs.clone(),
            };
            admin.create_topic(&new, false).await?;
            new.name
        }
    };
    let result = measure(cluster, options, &topic, stop, &mut progress).await;
    if options.topic.is_none() {
        // The topic is left behind if the user may not delete topics.
        let _ = admin.delete_topic(&topic).await;
    }
    result
}

/// The measurements at one moment: how many records were written and read, and the resource usage
/// of this client, the machine and the watched broker processes.
#[derive(Debug, Clone)]
struct Snapshot {
    at: Instant,
    /// The writers' counts of acknowledged and failed records.
    totals: Totals,
    /// The meter's counts of what was read, and of the time that clients spent waiting.
    counts: Counts,
    client: usage::Usage,
    machine: usage::Machine,
    brokers: Vec<usage::Usage>,
}

impl Snapshot {
    /// Records that were acknowledged since `before`.
    fn written_since(&self, before: &Self) -> u64 {
        self.totals.acknowledged - before.totals.acknowledged
    }

    /// Records that were read since `before`, by all groups together.
    fn read_since(&self, before: &Self) -> u64 {
        self.counts.records_read - before.counts.records_read
    }

    fn take(
        options: &Options,
        writers: Option<&Writers>,
        meter: &Meter,
        before: Option<&Self>,
    ) -> Self {
        // A process that has exited keeps its last known usage.
        let known = |index: usize| before.and_then(|before| before.brokers.get(index).copied());
        let broker = |(index, pid): (usize, &u32)| {
            usage::of(Some(*pid)).or_else(|| known(index)).unwrap_or_default()
        };
        Self {
            at: Instant::now(),
            totals: writers.map(Writers::totals).unwrap_or_default(),
            counts: meter.counts(),
            client: usage::of(None).unwrap_or_default(),
            machine: usage::of_machine().unwrap_or_default(),
            brokers: options.watched.iter().enumerate().map(broker).collect(),
        }
    }
}

/// Runs the writers and readers on `topic`, and builds the report.
async fn measure(
    cluster: &Target,
    options: &Options,
    topic: &str,
    mut stop: Shutdown,
    progress: &mut impl FnMut(&str),
) -> Result<Report, Error> {
    let run = rng::positive_i32().unsigned_abs();
    let meter = Arc::new(Meter::new(run, options.rate));
    let mut start = StartAt::Latest;
    let mut backlog_records = 0;
    let has_backlog = options.backlog_bytes > 0;
    if has_backlog {
        // An existing topic may hold older records, which the readers skip.
        start = match options.topic {
            Some(_) => StartAt::Timestamp(SystemClock.now()),
            None => StartAt::Earliest,
        };
        backlog_records =
            write_backlog(cluster, options, topic, &meter, &mut stop, progress).await?;
        // These calls may block, because no client is running now.
        if !options.watched.is_empty() {
            // The page cache is flushed first. If a broker on this machine does not sync its
            // writes, the kernel would otherwise still be writing the backlog to disk while the
            // reads are measured.
            page_cache::write_back();
        }
        for folder in &options.cold {
            page_cache::evict(folder).map_err(|error| Error::NotEvicted(folder.clone(), error))?;
        }
        // A run with a backlog has no warm-up, and is measured from the start of its readers.
        meter.begin_measurement();
    }
    let mut first = Snapshot::take(options, None, &meter, None);
    let readers = Readers::start(cluster, options, topic, &meter, start).await?;
    // While a backlog is read, records are written only if a rate was given.
    let records_max = (has_backlog && options.rate.is_none()).then_some(0);
    let limits = WriteLimits { rate: options.rate, records_max };
    let writers = Writers::start(cluster, options, topic, &meter, limits).await?;

    // The warm-up begins when all clients are connected.
    let begun = Instant::now();
    let mut is_counting = has_backlog;
    // The loop checks for the end of the warm-up once per interval. If the first interval began
    // before `begun`, a check would come just before the warm-up's end, and the warm-up would last
    // almost a second longer.
    let mut last = Snapshot { at: if has_backlog { first.at } else { begun }, ..first.clone() };
    let mut resident = vec![0; options.watched.len()];
    let mut seconds = 0;
    loop {
        if !is_counting && begun.elapsed() >= options.warm_up {
            is_counting = true;
            meter.begin_measurement();
            first = Snapshot::take(options, Some(&writers), &meter, Some(&last));
            last = first.clone();
        }
        let is_drained = || has_backlog && readers.have_caught_up(&meter, backlog_records);
        let next = last.at + Duration::from_secs(1);
        while Instant::now() < next && !stop.has_begun() && !is_drained() {
            let left = next.saturating_duration_since(Instant::now());
            tokio::select! {
                () = tokio::time::sleep(left.min(POLL_INTERVAL)) => {}
                () = stop.wait() => {}
            }
        }
        let refusal = writers.refusal();
        let now = Snapshot::take(options, Some(&writers), &meter, Some(&last));
        if let Some(error) = &refusal
            && now.totals.acknowledged == 0
        {
            return Err(error.clone().into());
        }
        let rate = |records| per_second(records, now.at.duration_since(last.at));
        let second = meter.end_second(rate(now.written_since(&last)), rate(now.read_since(&last)));
        for (peak, usage) in resident.iter_mut().zip(&now.brokers) {
            *peak = usage.resident_bytes.max(*peak);
        }
        last = now;
        seconds += 1;
        if seconds % PROGRESS_EVERY_S == 0 {
            progress(&progress_line(begun, &second, outcome::step(options.producer.acks.to_i16())));
        }
        let is_over = is_counting && first.at.elapsed() >= options.time;
        let has_failed = refusal.is_some() || last.totals.first_error.is_some();
        if is_over || stop.has_begun() || is_drained() || has_failed {
            break;
        }
    }
    if !is_counting {
        let error = writers.refusal().or(last.totals.first_error);
        return Err(error.map_or(Error::Interrupted, Error::Client));
    }
    let interrupted = stop.has_begun();
    let caught_up = has_backlog.then(|| readers.have_caught_up(&meter, backlog_records));
    let end_ns = meter.now_ns();
    progress("waiting for requests in flight");
    let members = readers.count();
    let totals =
        wait_with_progress(writers.stop(), "records to be acknowledged or given up", progress)
            .await;
    let finishing = readers.finish(backlog_records + totals.acknowledged);
    let read_result = wait_with_progress(finishing, "readers", progress).await;
    meter.end_measurement(end_ns);
    let measured = FinalMeasurements {
        first,
        last,
        resident,
        members,
        read_result,
        totals,
        interrupted,
        caught_up,
    };
    Ok(report(options, &meter, &measured))
}

/// The records per second over `within`, because an interval is seldom exactly one second.
fn per_second(records: u64, within: Duration) -> u64 {
    (records as f64 / within.max(POLL_INTERVAL).as_secs_f64()).round() as u64
}

/// Writes the backlog, which is the data that exists before the readers start, and returns its
/// number of records. The time that this takes is not measured.
async fn write_backlog(
    cluster: &Target,
    options: &Options,
    topic: &str,
    meter: &Meter,
    stop: &mut Shutdown,
    progress: &mut impl FnMut(&str),
) -> Result<u64, Error> {
    let records = options.backlog_bytes.div_ceil(options.record_bytes());
    progress(&format!("writing {records} records before anybody reads"));
    let limits = WriteLimits { rate: None, records_max: Some(records) };
    let backlog_meter = Arc::new(Meter::new(meter.backlog_run_id(), None));
    let writers = Writers::start(cluster, options, topic, &backlog_meter, limits).await?;
    let totals =
        wait_with_progress(writers.finish_unless_stopped(stop), "the backlog", progress).await;
    if stop.has_begun() {
        return Err(Error::Interrupted);
    }
    match totals.first_error {
        Some(error) => Err(error.into()),
        None => Ok(totals.acknowledged),
    }
}

/// Waits for `work`, and regularly reports that it is still waiting for `what`.
async fn wait_with_progress<T>(
    work: impl Future<Output = T>,
    what: &str,
    progress: &mut impl FnMut(&str),
) -> T {
    let mut work = pin!(work);
    let mut waited = Duration::ZERO;
    loop {
        match tokio::time::timeout(STILL_WAITING_INTERVAL, &mut work).await {
            Ok(done) => return done,
            Err(_) => waited += STILL_WAITING_INTERVAL,
        }
        progress(&format!("{:>4} s  still waiting for {what}", waited.as_secs()));
    }
}

/// Formats a line of progress output. `step` is the word for a completed write, which depends on
/// `acks`.
fn progress_line(begun: Instant, second: &SecondStats, step: &str) -> String {
    let mut text = format!(
        "{:>4} s  {} records/s written, {} read",
        begun.elapsed().as_secs(),
        second.written,
        second.read
    );
    if let Some(acks) = &second.acks {
        text.push_str(&format!("; {step} after {:.1} ms (99 %)", acks.p99_ms));
    }
    text
}

/// The measurements at the end of a run, from which the report is built.
struct FinalMeasurements {
    /// The snapshot at the start of the measurement, after any warm-up.
    first: Snapshot,
    /// The snapshot at the end of the measurement.
    last: Snapshot,
    /// The peak resident memory of each watched broker process, in bytes.
    resident: Vec<u64>,
    /// The number of consumers in all groups together.
    members: usize,
    read_result: ReadResult,
    /// The writers' counts after all requests in flight have ended.
    totals: Totals,
    /// Whether the run was stopped early.
    interrupted: bool,
    /// Whether every group read the whole backlog, or `None` if the run had no backlog.
    caught_up: Option<bool>,
}

fn report(options: &Options, meter: &Meter, measured: &FinalMeasurements) -> Report {
    let FinalMeasurements { first, last, .. } = measured;
    let seconds = last.at.duration_since(first.at).as_secs_f64();
    let LatencySummary { acknowledged, arrived, ack_gap_ms, per_second_stats, warm_up } =
        meter.latency_summary();
    let value_bytes = options.record_bytes();
    let written = last.written_since(first);
    let read = last.read_since(first);
    let bytes_read = last.counts.bytes_read - first.counts.bytes_read;
    let cpu_seconds = |before: &usage::Usage, now: &usage::Usage| {
        now.cpu_ms.saturating_sub(before.cpu_ms) as f64 / 1e3
    };
    let pairs =
        first.brokers.iter().zip(&last.brokers).zip(&measured.resident).zip(&options.watched);
    let brokers: Vec<Broker> = pairs
        .map(|(((before, now), resident), pid)| Broker {
            pid: *pid,
            cpu_seconds: cpu_seconds(before, now),
            resident_mb_max: *resident as f64 / 1e6,
        })
        .collect();
    let all_brokers: f64 = brokers.iter().map(|broker| broker.cpu_seconds).sum();
    let per_gb =
        |bytes: u64| (bytes > 0 && !brokers.is_empty()).then(|| all_brokers / (bytes as f64 / 1e9));
    let outcome = Outcome {
        command: options.command.clone(),
        acks: options.producer.acks.to_i16(),
        seconds,
        interrupted: measured.interrupted,
        caught_up: measured.caught_up,
        written: Flow::new(written, written * value_bytes, seconds),
        read: Flow::new(read, bytes_read, seconds),
        acknowledged,
        arrived,
        silence_ms_max: ack_gap_ms.filter(|_| options.rate.is_some()),
        failed: measured.totals.failed,
        first_error: measured.totals.first_error.as_ref().map(ToString::to_string),
        missing: measured.read_result.missing,
        repeated: measured.read_result.repeated,
        reading_error: measured.read_result.error.as_ref().map(ToString::to_string),
        client_cpu_seconds: cpu_seconds(&first.client, &last.client),
        broker_cpu_seconds_per_gb_written: per_gb(written * value_bytes),
        broker_cpu_seconds_per_gb_read: per_gb(bytes_read),
        brokers,
        doubts: caveats(options, measured, seconds),
    };
    let charts = charts(&per_second_stats, warm_up, value_bytes);
    Report { page: page(&outcome, &charts), sheet: plot::sheet(&charts), outcome }
}

/// Why the numbers may say little about the brokers.
fn caveats(options: &Options, measured: &FinalMeasurements, seconds: f64) -> Vec<String> {
    let FinalMeasurements { first, last, .. } = measured;
    if seconds < RELIABLE_RUN_S_MIN {
        return vec![format!("too short to be reliable: it ended after {seconds:.2} s")];
    }
    let mut caveats = Vec::new();
    let share =
        |ns: u64, clients: f64| ns as f64 / 1e9 / (seconds * clients).max(f64::MIN_POSITIVE);
    let written = last.written_since(first) as f64;
    let read = last.read_since(first) as f64;
    let falls_behind = read < READ_SHARE_MIN * written * f64::from(options.groups);
    if measured.members > 0 && (options.backlog_bytes > 0 || falls_behind) {
        let waited_ns = last.counts.read_wait_ns - first.counts.read_wait_ns;
        let waited = share(waited_ns, measured.members as f64);
        if waited < WAIT_SHARE_MIN {
            let text = "this client was the limit: it waited for records only";
            caveats.push(format!("{text} {:.0} % of the time", waited * 100.0));
        }
    }
    if options.backlog_bytes == 0 || options.rate.is_some() {
        let waited_ns = last.counts.send_wait_ns - first.counts.send_wait_ns;
        // The time spent packing records into batches is the client's own work, and not a wait for
        // brokers.
        let packing_ns = last.totals.packing_ns - first.totals.packing_ns;
        let waited = share(waited_ns.saturating_sub(packing_ns), f64::from(options.producers));
        let reached = written / seconds.max(f64::MIN_POSITIVE);
        let behind = options.rate.filter(|rate| reached < RATE_SHARE_MIN * *rate as f64);
        if waited < WAIT_SHARE_MIN && (options.rate.is_none() || behind.is_some()) {
            let text = "this client was the limit: its writers had to wait only";
            caveats.push(format!("{text} {:.0} % of the time", waited * 100.0));
        }
        if let Some(rate) = behind {
            caveats.push(format!("of {rate} records a second only {reached:.0} were acknowledged"));
        }
    }
    let busy = last.machine.busy_ticks.saturating_sub(first.machine.busy_ticks) as f64;
    let busy = busy / last.machine.all_ticks.saturating_sub(first.machine.all_ticks).max(1) as f64;
    if busy > BUSY_SHARE_MAX {
        let client_cpu_s = (last.client.cpu_ms - first.client.cpu_ms) as f64 / 1e3;
        caveats.push(format!(
            "the machine was the limit: its CPUs were {:.0} % busy; this client took {:.1} of them",
            busy * 100.0,
            client_cpu_s / seconds.max(f64::MIN_POSITIVE)
        ));
    }
    caveats
}

/// Curves over the seconds of the run, each with its heading.
fn charts(
    per_second_stats: &[SecondStats],
    warm_up: usize,
    value_bytes: u64,
) -> [(&'static str, String); 3] {
    let seconds = per_second_stats.len() as f64;
    let warm_up = Band { name: "warm-up".to_owned(), from_s: 0.0, to_s: warm_up as f64 };
    let bands = if warm_up.to_s > 0.0 { vec![warm_up] } else { Vec::new() };
    let mb = |records: u64| Some((records * value_bytes) as f64 / 1e6);
    let values = |value: &dyn Fn(&SecondStats) -> Option<f64>| {
        per_second_stats.iter().map(value).collect::<Values>()
    };
    let latency = |of: &dyn Fn(&SecondStats) -> Option<Latency>| {
        [
            ("p50", values(&|second| Some(of(second)?.p50_ms))),
            ("p99", values(&|second| Some(of(second)?.p99_ms))),
            ("max", values(&|second| Some(of(second)?.worst_ms))),
        ]
    };
    let flows = [
        ("written", values(&|second| mb(second.written))),
        ("read", values(&|second| mb(second.read))),
    ];
    [
        ("MB a second", &flows[..]),
        ("From due to acknowledged, in ms", &latency(&|second| second.acks)[..]),
        ("From due to read, in ms", &latency(&|second| second.reads)[..]),
    ]
    .map(|(heading, curves)| (heading, plot::curves(seconds, &bands, curves)))
}

fn page(outcome: &Outcome, charts: &[(&str, String)]) -> String {
    let command = plot::escaped(&outcome.command);
    let summary = plot::escaped(&outcome.summary());
    let mut body = format!("<p><code>{command}</code></p>\n<pre>{summary}</pre>\n");
    for (heading, chart) in charts {
        body.push_str(&format!("<h2>{heading}</h2>\n{chart}"));
    }
    plot::page("purlin bench", "purlin bench", &body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_last_second_is_no_fall_of_the_rate() {
        assert_eq!(per_second(250, Duration::from_millis(250)), 1_000);
        assert_eq!(per_second(2_000, Duration::from_secs(2)), 1_000);
        assert_eq!(per_second(1, Duration::ZERO), 100);
    }
}
