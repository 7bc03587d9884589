//! The background cleaner: compacts logs one after another, the dirtiest first.
//!
//! A *round* is one compaction of one log. The node runs one round at a time, so it needs memory
//! for only one log's keys. The cleaner keeps to the configured I/O rate, and reads its settings
//! again for each round. An audit, which compares the replicas of a partition, pauses the
//! compaction of that partition for a limited time.

use crate::replicas::audit::Auditor;
use crate::vitals::Vitals;
use purlin_base::env::rate::Limiter;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::PartitionId;
use purlin_base::types::memory::Pool;
use purlin_settings::broker;

use super::history;
use crate::replicas::reconcile::Reconciler;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_broker::delivery::DeadLetterTopics;
use purlin_replication::partition::Partition;
use purlin_storage::compact::CompactionStats;

use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time that a due compaction waits for an audit of its partition, in milliseconds. The
/// audit runs at full speed meanwhile, and is ended after this time.
pub(crate) const COMPACTION_PAUSE_MS_MAX: i64 = 3_600_000;
/// Replaces `COMPACTION_PAUSE_MS_MAX` for a log that has exceeded `max.compaction.lag.ms`.
const OVERDUE_PAUSE_MS_MAX: i64 = 60_000;

/// How long the cleaner sleeps at most before it checks whether the node stops.
const SLEEP_STEP_MAX: Duration = Duration::from_millis(20);

/// The longest single wait that the rate limit can cause.
const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(60);

/// Time between two checks of a log that waits for a flush or an audit, and of the free space.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The cleaner's settings, each with its name in Kafka.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Settings {
    /// `log.cleaner.enable`
    enabled: bool,
    /// `log.cleaner.backoff.ms`
    backoff: Duration,
    /// `log.cleaner.dedupe.buffer.size`
    keys_bytes_max: usize,
    /// `log.cleaner.io.max.bytes.per.second`
    bytes_per_second: f64,
}

impl Settings {
    fn look_up(reconciler: &Reconciler, metadata: &purlin_metadata::Handle) -> Self {
        let image = metadata.image();
        let statics = reconciler.statics();
        let layers = image.config_layers(None, reconciler.node, &statics);
        Self {
            enabled: broker::LOG_CLEANER_ENABLE.get(&layers),
            backoff: Duration::from_millis(broker::LOG_CLEANER_BACKOFF_MS.get(&layers).max(1)),
            keys_bytes_max: broker::LOG_CLEANER_DEDUPE_BUFFER_SIZE
                .given(&layers)
                .unwrap_or_else(|| reconciler.config.memory_budget().share(Pool::COMPACTION)),
            bytes_per_second: broker::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND.get(&layers),
        }
    }
}

/// The handles that compaction works with.
#[derive(Debug)]
pub(crate) struct Cleaner {
    /// Keeps this node's replicas in line with the metadata, and has the table of them.
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) metadata: purlin_metadata::Handle,
    /// Runs the audits, for which a compaction may have to wait.
    pub(crate) auditor: Arc<Auditor>,
    /// The node-wide state that health probes read, which includes the usable disk space.
    pub(crate) vitals: Arc<Vitals>,
}

/// The memory that one round may use for its map of keys.
pub(crate) fn keys_bytes_max(reconciler: &Reconciler, metadata: &purlin_metadata::Handle) -> usize {
    Settings::look_up(reconciler, metadata).keys_bytes_max
}

/// Compacts whatever is due, until the shutdown.
pub(crate) async fn clean(cleaner: Arc<Cleaner>, mut shutdown: Shutdown) {
    let reconciler = &cleaner.reconciler;
    let metadata = &cleaner.metadata;
    let conditions = &cleaner.vitals.conditions;
    let mut to_recheck = Vec::new();
    let mut last_scan = Instant::now();
    let mut usable_before = 0;
    loop {
        let backoff = Settings::look_up(reconciler, metadata).backoff;
        if !crate::tasks::sleep(backoff.min(RECHECK_INTERVAL), &mut shutdown).await {
            return;
        }
        let usable = conditions.usable_bytes();
        // The back-off is skipped if the usable disk space has halved since the last scan, because
        // compaction may free some.
        if last_scan.elapsed() >= backoff || usable < usable_before / 2 {
            history::advance_horizons(&reconciler.table, metadata, &mut shutdown).await;
            (to_recheck, last_scan, usable_before) =
                (reconciler.table.all(), Instant::now(), usable);
        }
        usable_before = usable_before.max(usable);
        if !to_recheck.is_empty() {
            let cleaner = Arc::clone(&cleaner);
            let stopping = shutdown.clone();
            let round = move || compact_due_logs(&cleaner, to_recheck, &stopping);
            to_recheck = spawn::blocking("cleaner", round).await.unwrap_or_default();
        }
    }
}

/// Runs one round on each log that is due, and no second one, so that a busy log cannot starve the
/// others. Returns the partitions to check again soon.
fn compact_due_logs(
    cleaner: &Cleaner,
    partitions: Vec<Arc<Partition>>,
    stopping: &Shutdown,
) -> Vec<Arc<Partition>> {
    let Cleaner { reconciler, auditor, .. } = cleaner;
    let metadata = &cleaner.metadata;
    let may_continue = || !stopping.has_begun() && Settings::look_up(reconciler, metadata).enabled;
    let mut due = Vec::new();
    let mut to_recheck = Vec::new();
    if !may_continue() {
        return to_recheck;
    }
    let usable = reconciler.shared.usable_bytes().unwrap_or(u64::MAX);
    for partition in partitions {
        match partition.compaction().need(usable) {
            Ok(need) => match need.due {
                Some(dirty) => due.push((dirty, need, partition)),
                None => to_recheck.extend(need.has_sealed.then_some(partition)),
            },
            Err(error) => purlin_base::warn!(
                partition = %partition.topic_partition(), %error,
                "cannot look at what there is to compact"
            ),
        }
    }
    due.sort_dyn_by(|(a, ..), (b, ..)| {
        b.is_overdue.cmp(&a.is_overdue).then(b.ratio().total_cmp(&a.ratio()))
    });
    let mut compacted_any = false;
    for (dirty, need, partition) in due.into_iter().take_while(|_| may_continue()) {
        let wait_ms = if need.lacks_space {
            0
        } else if dirty.is_overdue {
            OVERDUE_PAUSE_MS_MAX
        } else {
            COMPACTION_PAUSE_MS_MAX
        };
        let partition_id =
            PartitionId::new(partition.topic_id(), partition.topic_partition().partition);
        let compacted = auditor
            .sessions
            .begin_compaction(partition_id, wait_ms)
            .map(|_compacting| compact(cleaner, &partition, stopping));
        compacted_any |= compacted == Some(true);
        to_recheck.extend((compacted != Some(false) || need.has_sealed).then_some(partition));
    }
    if compacted_any {
        // The checkpoint lets the next start continue from the compacted offsets.
        reconciler.write_checkpoints();
    }
    to_recheck
}

/// Runs one round of compaction on a partition, and returns whether it completed.
fn compact(cleaner: &Cleaner, partition: &Partition, stopping: &Shutdown) -> bool {
    let reconciler = &cleaner.reconciler;
    let metadata = &cleaner.metadata;
    let counts = &reconciler.controller_requests.counts;
    let settings = Settings::look_up(reconciler, metadata);
    let began = Instant::now();
    let mut throttle = Throttle::new(settings.bytes_per_second);
    let mut pace = |bytes: u64| {
        counts.cleaner_bytes.add(bytes);
        // Compacting a large log takes long, so changed settings apply to the running round too.
        let settings = Settings::look_up(reconciler, metadata);
        throttle.set(settings.bytes_per_second);
        settings.enabled && throttle.pass(bytes, stopping)
    };
    let expiry = history::expiry(&metadata.image(), partition);
    // Records from `held_from` on must not be compacted yet, because a share group may still have
    // to copy them to its dead-letter topic.
    let held_from = DeadLetterTopics::of(&metadata.image(), reconciler.node, &reconciler.statics)
        .held_from(partition);
    match partition.compaction().compact_below(
        held_from,
        settings.keys_bytes_max,
        expiry,
        &mut pace,
    ) {
        Ok(Some(compacted)) => {
            counts.cleaner_rounds.add_one();
            counts.cleaner_records_removed.add(compacted.records_removed);
            log_compaction(partition, &compacted, began.elapsed());
            true
        }
        Ok(None) => false,
        Err(error) => {
            counts.cleaner_failures.add_one();
            purlin_base::warn!(
                partition = %partition.topic_partition(), %error,
                "compaction failed; the log is as it was, and tried again"
            );
            false
        }
    }
}

fn log_compaction(partition: &Partition, compacted: &CompactionStats, took: Duration) {
    purlin_base::info!(
        partition = %partition.topic_partition(),
        upto = %compacted.upto,
        keys = compacted.keys,
        records_removed = compacted.records_removed,
        bytes_before = compacted.bytes_before,
        bytes_after = compacted.bytes_after,
        segments_before = compacted.segments_before,
        segments_after = compacted.segments_after,
        took_ms = took.as_millis(),
        "compacted"
    );
}

/// Keeps to a rate by sleeping.
#[derive(Debug)]
pub(crate) struct Throttle(Limiter);

impl Throttle {
    pub(crate) fn new(bytes_per_second: f64) -> Self {
        Self(Limiter::new(bytes_per_second.max(1.0), Instant::now()))
    }

    /// Changes the rate for later calls.
    fn set(&mut self, bytes_per_second: f64) {
        self.0.set_rate(bytes_per_second.max(1.0), Instant::now());
    }

    /// Charges `bytes`, and sleeps until the rate allows more. Returns false if the node is
    /// stopping.
    pub(crate) fn pass(&mut self, bytes: u64, stopping: &Shutdown) -> bool {
        self.0.spend(bytes as f64, Instant::now());
        self.0.forgive_beyond(THROTTLE_WAIT_MAX);
        while !stopping.has_begun() {
            let wait = self.0.delay(Instant::now());
            if wait.is_zero() {
                return true;
            }
            std::thread::sleep(wait.min(SLEEP_STEP_MAX));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::shutdown;

    #[test]
    fn the_rate_is_kept_and_a_stop_ends_the_wait() {
        let (trigger, stopping) = shutdown::channel();
        let began = Instant::now();
        let mut throttle = Throttle::new(1_000.0);
        assert!((0..5).all(|_| throttle.pass(20, &stopping)));
        assert!(began.elapsed() >= Duration::from_millis(100), "100 bytes at 1,000 a second");
        let mut unbounded = Throttle::new(f64::MAX);
        assert!((0..1_000).all(|_| unbounded.pass(1 << 30, &stopping)));
        trigger.begin();
        assert!(!throttle.pass(1 << 40, &stopping), "a stop does not wait for years");
    }
}
