//! Tracks partition reassignments ("moves"), and shows their progress.

use futures::future::join_all;
use purlin_admin_api::span;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_client_core::Admin;
use purlin_client_core::admin::{Moving, ReplicaUsage, TopicPartition};
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::{StatusLine, note};
use purlin_terminal::text::bytes_for_people;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

/// The pause between two polls of work that goes on in the cluster.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a move may show no progress before the command says so.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Time between two progress lines where stderr is not a terminal.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// The shortest time between two requests for the sizes of replicas.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// How long a node may take to report those sizes.
const SIZES_WAIT: Duration = Duration::from_secs(2);

/// How long the copying of replicas is observed before the time left is estimated. Copying begins
/// with a burst, so an earlier estimate would be too optimistic.
const ESTIMATE_AFTER: Duration = Duration::from_secs(3);

/// Parses `--throttle`.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    let bytes = purlin_settings::config::units::bytes(text).ok().filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| {
        "expected bytes per second above zero, such as 500kB, 50MB or 1GiB".to_owned()
    })
}

/// The progress of moves: the bytes that the new replicas have, and the total that they need.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CopyProgress {
    pub(super) bytes: u64,
    pub(super) total: u64,
}

/// The size of each replica, for each node that has reported its sizes.
type Sizes = BTreeMap<NodeId, BTreeMap<TopicPartition, ReplicaUsage>>;

impl CopyProgress {
    /// Measures one move. `adding` lists the nodes that get a new replica. Returns `None` unless
    /// all of them have reported their sizes, and so has at least one node with an existing
    /// replica.
    fn of(topic_partition: &TopicPartition, adding: &[NodeId], sizes: &Sizes) -> Option<Self> {
        let bytes = |usage: &ReplicaUsage| u64::try_from(usage.bytes).unwrap_or(0);
        let sources = sizes.iter().filter(|(node, _)| !adding.contains(node));
        let size =
            sources.filter_map(|(_, replicas)| replicas.get(topic_partition)).map(bytes).max()?;
        let mut copied = Self::default();
        for node in adding {
            copied.bytes += sizes.get(node)?.get(topic_partition).map_or(0, bytes).min(size);
            copied.total += size;
        }
        Some(copied)
    }

    /// Sums the measured moves, and counts those that are not `pending` as complete. Returns `None`
    /// if a pending move has not been measured.
    fn sum(
        measured: &BTreeMap<TopicPartition, Self>,
        pending: &BTreeSet<TopicPartition>,
    ) -> Option<Self> {
        let mut sum = Self::default();
        for (topic_partition, copied) in measured {
            sum.bytes +=
                if pending.contains(topic_partition) { copied.bytes } else { copied.total };
            sum.total += copied.total;
        }
        pending.iter().all(|topic_partition| measured.contains_key(topic_partition)).then_some(sum)
    }
}

/// Measures the progress of these moves. A move whose nodes do not report their sizes is left out.
pub(super) async fn measure(
    admin: &Admin,
    moving: &BTreeMap<TopicPartition, Moving>,
) -> BTreeMap<TopicPartition, CopyProgress> {
    if moving.is_empty() {
        return BTreeMap::new();
    }
    let Ok(cluster) = admin.describe_cluster().await else { return BTreeMap::new() };
    let query = |node: NodeId| async move {
        let usage = tokio::time::timeout(SIZES_WAIT, admin.usage(node)).await;
        usage.ok().and_then(Result::ok).map(|usage| (node, usage))
    };
    let live = cluster.brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id);
    let sizes: Sizes = join_all(live.map(query)).await.into_iter().flatten().collect_tree();
    moving
        .iter()
        .filter_map(|(topic_partition, reassignment)| {
            Some((
                topic_partition.clone(),
                CopyProgress::of(topic_partition, &reassignment.adding, &sizes)?,
            ))
        })
        .collect_tree()
}

/// Estimates the time left from how fast the remaining bytes have shrunk.
#[derive(Debug, Default)]
struct TimeEstimator {
    /// When the most bytes remained, and how many.
    peak: Option<(Instant, u64)>,
}

impl TimeEstimator {
    fn time_left(&mut self, remaining: u64, now: Instant) -> Option<Duration> {
        // The estimate starts over if more bytes remain than at the peak, as when the plan or a
        // partition has grown.
        self.peak.take_if(|(_, peak)| remaining > *peak);
        let (since, peak) = *self.peak.get_or_insert((now, remaining));
        let elapsed = now.duration_since(since);
        if elapsed < ESTIMATE_AFTER || remaining == 0 || remaining == peak {
            return None;
        }
        let ratio = remaining as f64 / (peak - remaining) as f64;
        Duration::try_from_secs_f64(elapsed.as_secs_f64() * ratio).ok()
    }
}

/// Shows progress on stderr: as a line that changes on a terminal, and otherwise as a new line
/// every [`REPORT_EVERY`].
pub(super) struct ProgressReporter {
    line: StatusLine,
    /// When the last full progress line was printed, or when the reporter started.
    reported: Instant,
    estimator: TimeEstimator,
}

impl ProgressReporter {
    pub(super) fn start() -> Self {
        Self {
            line: StatusLine::new(),
            reported: Instant::now(),
            estimator: TimeEstimator::default(),
        }
    }

    /// Adds the time left to `text`, once the `remaining` bytes allow an estimate.
    pub(super) fn show(&mut self, text: &str, remaining: Option<u64>) {
        let left = remaining.and_then(|bytes| self.estimator.time_left(bytes, Instant::now()));
        let text = match left.and_then(|left| i64::try_from(left.as_millis()).ok()) {
            Some(ms) => format!("{text}; about {} left", span::rounded(ms.max(1_000))),
            None => text.to_owned(),
        };
        self.line.show(&text);
        if self.reported.elapsed() >= REPORT_EVERY && !std::io::stderr().is_terminal() {
            note(&text);
            self.reported = Instant::now();
        }
    }
}

impl Drop for ProgressReporter {
    fn drop(&mut self) {
        self.line.finish();
    }
}

/// Formats progress, as in `1 of 3 partitions done, 2.0 MB of 9.0 MB copied`.
pub(super) fn progress_text(done: u64, total: u64, copied: Option<CopyProgress>) -> String {
    let bytes = copied.map(|copied| {
        let bytes = bytes_for_people(copied.bytes);
        format!(", {bytes} of {} copied", bytes_for_people(copied.total))
    });
    format!("{done} of {total} partitions done{}", bytes.unwrap_or_default())
}

/// Waits until none of these partitions is being reassigned. `activity` is the label of the
/// progress line.
pub(super) async fn wait_for_moves(
    admin: &Admin,
    activity: &str,
    mut pending: BTreeSet<TopicPartition>,
) -> Result<(), Failure> {
    let total = pending.len();
    let mut reporter = ProgressReporter::start();
    let mut measured = BTreeMap::new();
    let mut measure_at = Instant::now() + MEASURE_EVERY;
    let mut last_progress = (total, None);
    // This is when to warn that the moves make no progress, or `None` after the warning.
    let mut warn_at = Some(Instant::now() + STUCK_AFTER);
    loop {
        let mut moving = admin.moving().await?;
        pending.retain(|topic_partition| moving.contains_key(topic_partition));
        let Some((topic, number)) = pending.first() else { return Ok(()) };
        if Instant::now() >= measure_at {
            let started_at = Instant::now();
            moving.retain(|topic_partition, _| pending.contains(topic_partition));
            measured.extend(measure(admin, &moving).await);
            // Each node lists all its replicas for a measurement, which is costly in a large
            // cluster. So a measurement that took 2 s is followed by a pause of 10 s.
            measure_at = Instant::now() + MEASURE_EVERY.max(started_at.elapsed() * 5);
        }
        let copied = CopyProgress::sum(&measured, &pending);
        let progress = (pending.len(), copied.map(|copied| copied.bytes));
        if progress != last_progress {
            last_progress = progress;
            warn_at = Some(Instant::now() + STUCK_AFTER);
        }
        let text = progress_text((total - pending.len()) as u64, total as u64, copied);
        let remaining = copied.map(|copied| copied.total - copied.bytes);
        reporter.show(&format!("{activity}: {text}"), remaining);
        if warn_at.take_if(|due| Instant::now() >= *due).is_some() {
            let first = format!("{topic}-{number}");
            purlin_base::warn!(
                "{activity}: {} partitions are still being copied ({} among them); it goes on also when \
                 this command is interrupted: purlin partition reassignments shows how far each is",
                pending.len(),
                first
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic_partition(number: i32) -> TopicPartition {
        ("t".to_owned(), number)
    }

    #[test]
    fn rates_take_decimal_and_binary_units() {
        assert_eq!(rate("1000"), Ok(1_000));
        assert_eq!(rate("50MB"), Ok(50_000_000));
        assert_eq!(rate("1.5 kB/s"), Ok(1_500));
        assert_eq!(rate("2MiB"), Ok(2 << 20));
        for bad in ["", "0", "-5M", "MB", "5 parsecs", "1e99", "inf", "é"] {
            assert!(rate(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn each_new_replica_needs_the_bytes_of_the_largest_old_one() {
        let holding =
            |bytes| BTreeMap::from([(topic_partition(0), ReplicaUsage { bytes, lag: 0 })]);
        let sizes = Sizes::from([
            (NodeId(1), holding(900)),
            (NodeId(2), holding(1_000)),
            (NodeId(3), holding(250)),
            (NodeId(4), BTreeMap::new()),
        ]);
        let copied = |number, adding: &[i32]| {
            CopyProgress::of(
                &topic_partition(number),
                &Vec::from_iter(adding.iter().copied().map(NodeId)),
                &sizes,
            )
        };
        assert_eq!(copied(0, &[3, 4]), Some(CopyProgress { bytes: 250, total: 2_000 }));
        assert_eq!(copied(0, &[2]), Some(CopyProgress { bytes: 900, total: 900 }));
        assert_eq!(copied(0, &[3, 5]), None, "a new replica's node is silent");
        assert_eq!(copied(1, &[3]), None, "no old replica is known");
    }

    #[test]
    fn a_move_that_has_ended_counts_whole_and_an_unknown_one_hides_the_bytes() {
        let half = CopyProgress { bytes: 500, total: 1_000 };
        let measured = BTreeMap::from([(topic_partition(0), half), (topic_partition(1), half)]);
        let text =
            |pending| progress_text(1, 2, CopyProgress::sum(&measured, &BTreeSet::from([pending])));
        assert_eq!(text(topic_partition(1)), "1 of 2 partitions done, 1.5 kB of 2.0 kB copied");
        assert_eq!(text(topic_partition(2)), "1 of 2 partitions done");
    }

    #[test]
    fn the_time_left_follows_the_pace_and_is_unknown_without_one() {
        let started_at = Instant::now();
        let mut estimator = TimeEstimator::default();
        let mut left = |remaining: u64, seconds: u64| {
            let now = started_at + Duration::from_secs(seconds);
            estimator.time_left(remaining, now).map(|left| left.as_secs())
        };
        assert_eq!(left(1_000, 0), None);
        assert_eq!(left(900, 1), None, "it is too early");
        assert_eq!(left(800, 10), Some(40));
        assert_eq!(left(2_000, 20), None, "the work has grown");
        assert_eq!(left(2_000, 30), None, "nothing has been copied since");
        assert_eq!(left(1_000, 40), Some(20));
        assert_eq!(left(0, 50), None);
    }
}
