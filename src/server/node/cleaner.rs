//! The background cleaner: compacts logs one after another, the dirtiest first.
//!
//! One round at a time for the whole node, so that its memory is that of one log's keys. It reads and
//! writes no faster than it may, and rests when nothing is due. All settings are looked up anew for
//! each turn.

use super::audit::Sessions;
use super::history;
use super::reconcile::Reconciler;
use crate::delivery::DeadLetterTopics;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::limits::{CLEANER_BACKOFF_MS_DEFAULT, COMPACT_KEYS_BYTES_DEFAULT};
use crate::log::compact::Compacted;
use crate::metadata;
use crate::partition::Partition;
use crate::types::{PartitionIndex, TopicId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the cleaner sleeps at most before it looks whether the node stops.
const NAP_MAX: Duration = Duration::from_millis(20);

/// The longest wait that a rate may ask for at one time.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// What the cleaner may do, by Kafka's names.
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
    fn look_up(reconciler: &Reconciler, metadata: &metadata::Handle) -> Self {
        let image = metadata.image();
        let statics = reconciler.statics();
        let layers = image.config_layers(None, reconciler.node, &statics);
        let number = |name: &str| layers.broker_number(name);
        let bytes = number("log.cleaner.dedupe.buffer.size").map(usize::try_from);
        let rate = layers.broker_value("log.cleaner.io.max.bytes.per.second");
        let backoff_ms = number("log.cleaner.backoff.ms").map(u64::try_from);
        Self {
            enabled: layers.broker_flag("log.cleaner.enable").unwrap_or(true),
            backoff: Duration::from_millis(
                backoff_ms.and_then(Result::ok).unwrap_or(CLEANER_BACKOFF_MS_DEFAULT).max(1),
            ),
            keys_bytes_max: bytes.and_then(Result::ok).unwrap_or(COMPACT_KEYS_BYTES_DEFAULT),
            bytes_per_second: rate.and_then(|rate| rate.trim().parse().ok()).unwrap_or(f64::MAX),
        }
    }
}

/// Compacts whatever is due, until the shutdown.
pub(super) async fn clean(
    reconciler: Arc<Reconciler>,
    metadata: metadata::Handle,
    audits: Arc<Sessions>,
    mut shutdown: Shutdown,
) {
    loop {
        let settings = Settings::look_up(&reconciler, &metadata);
        tokio::select! {
            () = shutdown.wait() => return,
            () = tokio::time::sleep(settings.backoff) => {}
        }
        history::advance_horizons(&reconciler.table, &metadata, &mut shutdown).await;
        let (reconciler, metadata) = (Arc::clone(&reconciler), metadata.clone());
        let (audits, stopping) = (Arc::clone(&audits), shutdown.clone());
        let turn = move || take_turn(&reconciler, &metadata, &audits, &stopping);
        spawn::blocking("cleaner", turn).await;
    }
}

/// Compacts one log after another until none is due. One that fails waits for the next turn.
fn take_turn(
    reconciler: &Reconciler,
    metadata: &metadata::Handle,
    audits: &Sessions,
    stopping: &Shutdown,
) {
    let counts = &reconciler.petitions.counts;
    let mut set_aside = BTreeSet::new();
    let mut compacted_any = false;
    while !stopping.has_begun() {
        let settings = Settings::look_up(reconciler, metadata);
        if !settings.enabled {
            break;
        }
        let Some(partition) = dirtiest(reconciler, &mut set_aside) else { break };
        let Some(_compacting) = audits.begin_compaction(place_of(&partition)) else {
            set_aside.insert(place_of(&partition));
            continue;
        };
        let began = Instant::now();
        let mut throttle = Throttle::new(settings.bytes_per_second);
        let mut pace = |bytes: u64| {
            counts.cleaner_bytes.add(bytes);
            // A large log takes long, and whoever changes the settings meanwhile means this one too.
            let settings = Settings::look_up(reconciler, metadata);
            throttle.set(settings.bytes_per_second);
            settings.enabled && throttle.pass(bytes, stopping)
        };
        let expiry = history::expiry(&metadata.image(), &partition);
        let held_from =
            DeadLetterTopics::of(&metadata.image(), reconciler.node, &reconciler.statics)
                .held_from(&partition);
        if held_from.is_some() {
            // It may stay due for as long as it is held.
            set_aside.insert(place_of(&partition));
        }
        match partition.compact_below(held_from, settings.keys_bytes_max, expiry, &mut pace) {
            Ok(Some(done)) => {
                compacted_any = true;
                counts.cleaner_rounds.add_one();
                counts.cleaner_records_removed.add(done.records_removed);
                tell(&partition, &done, began.elapsed());
            }
            Ok(None) => {
                set_aside.insert(place_of(&partition));
            }
            Err(error) => {
                counts.cleaner_failures.add_one();
                set_aside.insert(place_of(&partition));
                purlin_base::warn!(
                    partition = %partition.topic_partition(), %error,
                    "compaction failed; the log is as it was, and tried again"
                );
            }
        }
    }
    if compacted_any {
        // So that the next start goes on from here.
        reconciler.write_checkpoints();
    }
}

fn place_of(partition: &Partition) -> (TopicId, PartitionIndex) {
    (partition.topic_id(), partition.topic_partition().partition)
}

/// Of the logs that are due, one with a record that has waited for too long, else the one of which
/// the largest part is dirty.
fn dirtiest(
    reconciler: &Reconciler,
    set_aside: &mut BTreeSet<(TopicId, PartitionIndex)>,
) -> Option<Arc<Partition>> {
    let mut best: Option<((bool, f64), Arc<Partition>)> = None;
    for partition in reconciler.table.all() {
        if set_aside.contains(&place_of(&partition)) {
            continue;
        }
        match partition.compaction_due() {
            Ok(None) => {}
            Ok(Some(found)) => {
                let rank = (found.is_overdue, found.ratio());
                if best.as_ref().is_none_or(|(other, _)| rank > *other) {
                    best = Some((rank, partition));
                }
            }
            Err(error) => {
                set_aside.insert(place_of(&partition));
                purlin_base::warn!(
                    partition = %partition.topic_partition(), %error,
                    "cannot look at what there is to compact"
                );
            }
        }
    }
    best.map(|(_, partition)| partition)
}

fn tell(partition: &Partition, done: &Compacted, took: Duration) {
    purlin_base::info!(
        partition = %partition.topic_partition(),
        upto = %done.upto,
        keys = done.keys,
        records_removed = done.records_removed,
        bytes_before = done.bytes_before,
        bytes_after = done.bytes_after,
        segments_before = done.segments_before,
        segments_after = done.segments_after,
        took_ms = took.as_millis(),
        "compacted"
    );
}

/// Keeps to a rate by sleeping.
#[derive(Debug)]
pub(super) struct Throttle {
    bytes_per_second: f64,
    /// When all bytes so far are paid for.
    paid_at: Instant,
}

impl Throttle {
    pub(super) fn new(bytes_per_second: f64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1.0), paid_at: Instant::now() }
    }

    /// Changes the rate, for what follows.
    fn set(&mut self, bytes_per_second: f64) {
        self.bytes_per_second = bytes_per_second.max(1.0);
    }

    /// Waits until more bytes may follow these. False when the node stops.
    pub(super) fn pass(&mut self, bytes: u64, stopping: &Shutdown) -> bool {
        let cost = Duration::try_from_secs_f64(bytes as f64 / self.bytes_per_second);
        // Time in which nothing was done is not saved up.
        self.paid_at = self.paid_at.max(Instant::now()) + cost.unwrap_or(WAIT_MAX).min(WAIT_MAX);
        while !stopping.has_begun() {
            let wait = self.paid_at.saturating_duration_since(Instant::now());
            if wait.is_zero() {
                return true;
            }
            std::thread::sleep(wait.min(NAP_MAX));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::shutdown;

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
