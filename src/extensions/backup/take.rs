//! Takes a backup. A run first *captures* a snapshot, which means that it reads the cluster's
//! metadata and end offsets. It reuses the files of records, or *chunks*, of an earlier snapshot.
//! It then copies the remaining records, and adds the snapshot to the index. A *checkpoint* saves
//! the progress, so that a run can be resumed.

use super::copy::{Copier, CopyStats, diverged};
use super::format::{Chunk, Index, Partition, Snapshot, Summary, Topic};
use super::transactions::warn_unless_atomic;
use super::{Error, Meter, Session, Store, TopicFilter, capture, identity};
use futures::future::LocalBoxFuture;
use purlin_base::env::rng;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{TimestampMs, TopicId};
use purlin_client_core::bulk::concurrently;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Shortest time between two checkpoints of a running backup.
const CHECKPOINT_MS: u64 = 500;
/// The most passes of capturing and copying in one run. Another pass is needed if a topic was
/// deleted, or if compaction forced the copy to read past the captured end offsets.
const PASSES_MAX: u32 = 3;

/// How to take a backup.
#[derive(Debug)]
pub struct BackupOptions {
    /// Reuse no earlier snapshot's files.
    pub full: bool,
    /// Snapshots to keep, including the new one. `None` keeps all.
    pub keep: Option<usize>,
    /// The topics to save.
    pub topics: TopicFilter,
    /// Leave out users, ACLs and quotas.
    pub without_access: bool,
    /// Leave out the schema registry.
    pub without_schemas: bool,
    /// Accept that ACLs may hide topics and groups from the principal.
    pub allow_missing: bool,
    /// Accept a snapshot that may hold a commit in only some of a transaction's partitions.
    pub allow_partial_transactions: bool,
    /// By topic and partition, the offsets below which nothing is saved.
    pub starts: BTreeMap<String, Vec<purlin_base::types::Offset>>,
}

/// A finished backup.
#[derive(Debug, Serialize)]
pub struct BackupReport {
    #[serde(flatten)]
    pub summary: Summary,
    /// The records that this run copied, without those in reused chunks.
    pub copied_records: u64,
    pub copied_bytes: u64,
    /// Whether this run continued an interrupted one.
    pub resumed: bool,
}

/// The snapshot under construction, checkpointed as partitions advance.
struct PendingSnapshot<'a> {
    store: &'a Store,
    snapshot: RefCell<Snapshot>,
    /// When the next checkpoint is due. It is `None` while one is being written.
    checkpoint_due: Cell<Option<Instant>>,
}

impl PendingSnapshot<'_> {
    /// Records a partition's progress, and writes a checkpoint if one is due.
    async fn update(&self, topic: usize, index: usize, partition: &Partition) -> Result<(), Error> {
        self.snapshot.borrow_mut().topics[topic].partitions[index] = partition.clone();
        let is_due = self.checkpoint_due.get().is_some_and(|due| Instant::now() >= due);
        if is_due { self.checkpoint().await } else { Ok(()) }
    }

    async fn checkpoint(&self) -> Result<(), Error> {
        self.checkpoint_due.set(None);
        let started = Instant::now();
        let snapshot = self.snapshot.borrow().clone();
        self.store.checkpoint(&snapshot).await?;
        // The pause grows with the time that the checkpoint took, so that the checkpoints of a
        // large snapshot take at most a tenth of the run.
        let pause = (started.elapsed() * 10).max(Duration::from_millis(CHECKPOINT_MS));
        self.checkpoint_due.set(Some(Instant::now() + pause));
        Ok(())
    }
}

/// Adds a snapshot of the cluster to the backup.
pub fn backup<'a>(
    session: &'a Session<'_>,
    store: &'a Store,
    options: &'a BackupOptions,
) -> LocalBoxFuture<'a, Result<BackupReport, Error>> {
    Box::pin(backup_unboxed(session, store, options))
}

async fn backup_unboxed(
    session: &Session<'_>,
    store: &Store,
    options: &BackupOptions,
) -> Result<BackupReport, Error> {
    let meter = session.meter;
    meter.begin("reading metadata", 0);
    let describe = async || session.admin.describe_cluster().await;
    let cluster = session.retrying(Some(&[]), describe).await?.id;
    let mut index = store.read_or_create_index(&cluster).await?;
    if let Some(keep) = options.keep {
        options.topics.check_keep(store, &index, keep).await?;
    }
    let interrupted = store.pending(&index).await.filter(|pending| pending.full || !options.full);
    let resumed = interrupted.is_some();
    let mut base = match interrupted {
        None if !options.full => newest(store, &index, meter).await?,
        base => base,
    };
    let full = options.full || base.as_ref().is_none_or(|base| resumed && base.full);
    let id = TopicId(rng::id_bytes()).to_string();
    let is_restricted = session.is_restricted().await;
    let mut passes = 0;
    let mut copied_records = 0;
    let mut copied_bytes = 0;
    // Tracks whether any transaction markers were copied, because only then can the snapshot have a
    // commit in just some partitions. An interrupted run is assumed to have copied some.
    let mut has_markers = resumed;
    let mut snapshot = loop {
        let mut plan = Snapshot {
            number: index.snapshots.last().map_or(1, |last| last.number.saturating_add(1)),
            id: id.clone(),
            cluster: cluster.clone(),
            full,
            caught_up: true,
            selected: options.topics.patterns(),
            ..capture::capture(session, &options.topics).await?
        };
        if let Some(pattern) = options.topics.unmatched(&plan) {
            let cause = format!("the cluster has no topic that matches '{pattern}'");
            return Err(Error::refused(cause, "purlin topic list"));
        }
        for topic in &mut plan.topics {
            for (partition, start) in topic
                .partitions
                .iter_mut()
                .zip(options.starts.get(&topic.name).into_iter().flatten())
            {
                *partition = Partition::new(
                    partition.start.max(*start).min(partition.end),
                    partition.end,
                    partition.read_ms,
                );
            }
        }
        // A snapshot is *atomic* if no transaction committed while its end offsets were read. If
        // ACLs restrict the principal, that cannot be known, because they may hide transactions
        // from it.
        plan.atomic &= !is_restricted;
        if !options.without_access {
            plan.access = session.read_access().await?;
        }
        if is_restricted && options.topics.is_all() && !options.allow_missing {
            return Err(Error::refused(
                "ACLs limit this principal, so the backup could lack topics and groups",
                "a super user's login; or --topic to name the topics; or --allow-missing to save \
                 only what it may describe",
            ));
        }
        plan.record_required_extensions();
        if let Some(mut base) = base.take() {
            identity::drop_chunks_of_recreated_topics(session, store, &plan, &mut base).await?;
            inherit(&mut plan, base, store, meter).await?;
        }
        store.prepare(&plan)?;
        // In `copied`, `extended` means that a partition was copied past its captured end, and
        // `deleted` that a topic was deleted meanwhile.
        let (mut snapshot, copied) = copy_all(session, store, &plan).await?;
        snapshot.atomic &= !copied.has_late_markers;
        has_markers |= copied.has_markers;
        passes += 1;
        copied_records += copied.records;
        copied_bytes += copied.bytes;
        // If a partition was copied past its captured end, or a topic was deleted, everything is
        // captured again. The first pass may have taken hours, so the other partitions, the groups
        // and any recreated topics have to catch up.
        let needs_recapture = passes == 1 && (copied.extended || copied.deleted);
        if passes == PASSES_MAX || !(needs_recapture || (plan.atomic && copied.has_late_markers)) {
            break snapshot;
        }
        base = Some(snapshot);
    };
    if !options.without_schemas {
        snapshot.schemas = session.read_schemas().await?;
    }
    snapshot.record_required_extensions();
    if is_restricted {
        let warning = "ACLs limit this principal; the snapshot holds only what it may describe";
        meter.warn(warning.to_owned());
    }
    // A snapshot that may have partial transactions is stored, because it is better than none.
    // Unless the operator accepts that risk, `--keep` deletes no older snapshot for it.
    let is_accepted = snapshot.atomic || !has_markers || options.allow_partial_transactions;
    store.commit(&mut index, &snapshot, options.keep.filter(|_| is_accepted)).await?;
    if !is_accepted {
        return Err(partial_transactions_error(&snapshot, is_restricted));
    }
    warn_unless_atomic(&snapshot, meter);
    if let Err(error) = store.sweep(&index).await {
        meter.warn(format!("unused files were not removed: {error}"));
    }
    Ok(BackupReport { summary: snapshot.summary(), copied_records, copied_bytes, resumed })
}

fn partial_transactions_error(snapshot: &Snapshot, is_restricted: bool) -> Error {
    let (cause, remedy) = if is_restricted {
        (
            "ACLs may hide transactions from this principal",
            "a login that may describe every transactional id, and every topic and its configs",
        )
    } else {
        ("no moment without a commit was found", "the same command at a quieter time")
    };
    Error::refused(
        format!(
            "{cause}, so snapshot {} may hold a commit in only some of a transaction's partitions; \
             it is saved, and no older one was deleted",
            snapshot.number
        ),
        format!("{remedy}; or --allow-partial-transactions to accept that"),
    )
}

/// The backup's newest snapshot, or `None` if there is none or it is corrupt.
async fn newest(
    store: &Store,
    index: &Index,
    meter: &Meter<'_>,
) -> Result<Option<Snapshot>, Error> {
    let Some(entry) = index.snapshots.last() else { return Ok(None) };
    match store.snapshot(entry).await {
        Err(error @ Error::Corrupt { .. }) => {
            meter.warn(format!("{error}; everything was copied again"));
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Takes over the chunks of `base` that are still within their logs. Topics are matched by id, so
/// a recreated topic starts afresh.
pub(super) async fn inherit(
    plan: &mut Snapshot,
    base: Snapshot,
    store: &Store,
    meter: &Meter<'_>,
) -> Result<(), Error> {
    let sizes = store.sizes(&base).await?;
    let exists = |topic, index, chunk: &Chunk| {
        sizes.get(&store.chunk_path(topic, index, chunk)) == Some(&chunk.bytes)
    };
    let mut saved: BTreeMap<TopicId, Topic> =
        base.topics.into_iter().map(|topic| (topic.id, topic)).collect_tree();
    for topic in &mut plan.topics {
        let Some(saved) = saved.remove(&topic.id) else { continue };
        // If `read_ms` is too long ago for the topic's `delete.retention.ms`, a tombstone for a
        // saved record may have expired unread. If that setting was raised since `base`, tombstones
        // may have expired under the old, shorter value, so `read_ms` is moved back by `raised_ms`.
        let raised_ms = topic.delete_retention_ms.saturating_sub(saved.delete_retention_ms).max(0);
        for ((index, partition), mut old) in (0..).zip(&mut topic.partitions).zip(saved.partitions)
        {
            old.read_ms = TimestampMs(old.read_ms.0.saturating_sub(raised_ms));
            old.chunks.retain(|chunk| chunk.next > partition.start);
            if old.copied > partition.end {
                meter.warn(diverged(&topic.name, index));
            } else if !old.chunks.iter().all(|chunk| exists(topic.id, index, chunk)) {
                meter.warn(format!(
                    "files of {}-{index} are missing or truncated; it was copied again",
                    topic.name
                ));
            } else if old.start <= partition.start && !old.chunks.is_empty() {
                *partition = Partition { start: partition.start, end: partition.end, ..old };
            }
        }
    }
    Ok(())
}

/// Returns the complete snapshot, and what was copied of all partitions together.
async fn copy_all(
    session: &Session<'_>,
    store: &Store,
    plan: &Snapshot,
) -> Result<(Snapshot, CopyStats), Error> {
    let missing = plan
        .partitions()
        .map(|(_, _, partition)| partition.end.since(partition.copied).unsigned_abs());
    session.meter.begin("copying", missing.sum());
    let pending =
        PendingSnapshot { store, snapshot: plan.clone().into(), checkpoint_due: None.into() };
    pending.checkpoint().await?;
    let shared = &pending;
    let jobs = plan.topics.iter().enumerate().flat_map(|(topic_index, topic)| {
        (0..).zip(&topic.partitions).map(move |(index, partition): (i32, _)| async move {
            let publish = async |state: &Partition| {
                shared.update(topic_index, index.unsigned_abs() as usize, state).await
            };
            let copier = Copier::new(session, store, (topic, index, partition));
            copier.run(plan.taken_ms, publish).await.map(|copied| (topic, copied))
        })
    });
    let result = concurrently(jobs).await;
    if result.is_err() {
        // The progress is saved, so that a resumed run copies less. A failure to save it is
        // ignored, because the copy's error is the one to report.
        let _ = pending.checkpoint().await;
    }
    let results = result?;

    let deleted = results.iter().filter(|(_, copied)| copied.deleted);
    let deleted: BTreeSet<&String> = deleted.map(|(topic, _)| &topic.name).collect_tree();
    for name in &deleted {
        session.meter.warn(format!("topic '{name}' was deleted during the backup"));
    }
    let mut snapshot = pending.snapshot.take();
    snapshot.topics.retain(|topic| !deleted.contains(&topic.name));
    snapshot.clamp_group_offsets();
    let mut total = CopyStats::default();
    for (_, copied) in &results {
        total.records += copied.records;
        total.bytes += copied.bytes;
        total.deleted |= copied.deleted;
        total.extended |= copied.extended;
        total.has_late_markers |= copied.has_late_markers;
        total.has_markers |= copied.has_markers;
    }
    Ok((snapshot, total))
}
