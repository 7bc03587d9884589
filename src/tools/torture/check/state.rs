//! Checks the torture workload `state`, which tests compaction, transactions, deletion and backups.
//! Its history entries are replayed into the reference model, which knows what a reader may see.
//!
//! An incarnation tells a re-created topic from the earlier ones of its name. A `Reading` is what
//! one replica or restored backup showed of a partition, and a `View` is the model's form of it.
//! Its observer is the name of that reader.
//!
//! This file also counts rare states, which are unusual situations that a run has reached. The
//! counts show in the report what was tested.

use super::events::{Event, PartitionIncarnation, REACHED, Reading, Row, STATE, Source, TIERED};
use super::results::{Anomaly, CheckResults};
use super::share;
use crate::history::{Action, Op};
use crate::model::copies::CopyStart;
use crate::model::tier::{Seek, TierRead};
use crate::model::{
    Commit, Kind, Model, OffsetRead, Outcome, Partition, Policy, Reach, Seen, View, Write,
};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// Rare states that are listed even if a run never reaches them.
const RARE_STATES: [&str; 21] = [
    "aborted records skipped",
    "audit passed",
    "backup interrupted",
    "backup read compacted offsets",
    "backup was incremental",
    "commit indeterminate",
    "compacted log read",
    "follower behind",
    "log start advanced",
    "marker due to expire",
    "read held by a transaction",
    "records deleted",
    "replica moved away and back",
    "restore aborted a transaction",
    "restored records outlasted their retention",
    "snapshot restored",
    "tombstone expired",
    "topic recreated",
    "transaction abandoned",
    "transaction aborted",
    "write indeterminate",
];

/// Further rare states that are listed in a run with tiered storage.
const RARE_TIERED_STATES: [&str; 22] = [
    "bucket fault hit a DELETE",
    "bucket fault hit a GET",
    "bucket fault hit a LIST",
    "bucket fault hit a PUT",
    "bucket request met a delay",
    "bucket request met a flipped bit",
    "bucket request met a hang",
    "bucket request met a lost response",
    "bucket request met a truncated download",
    "bucket request met status 403",
    "bucket request met status 503",
    "existing topic tiered",
    "local part of a follower read",
    "queue waited for remote records",
    "remote aborted records skipped",
    "remote record found by time",
    "remote records deleted",
    "remote records expired",
    "remote records read",
    "remote records read uncommitted",
    "uploads caught up",
    "restore point restored",
];

/// The anomalies that readings can show.
const DETECTABLE_ANOMALIES: [Anomaly; 9] = [
    Anomaly::LostWrite,
    Anomaly::Unseen,
    Anomaly::InconsistentOffsets,
    Anomaly::Duplicate,
    Anomaly::AbortedRead,
    Anomaly::IntNonmonotonicPoll,
    Anomaly::CommitRegress,
    Anomaly::PhantomRead,
    Anomaly::StaleRead,
];

/// The anomaly under which the report lists a kind of finding of the model.
fn anomaly_of(kind: Kind) -> Anomaly {
    match kind {
        Kind::Disordered => Anomaly::IntNonmonotonicPoll,
        Kind::Phantom => Anomaly::PhantomRead,
        Kind::RejectedRead | Kind::AbortedRead => Anomaly::AbortedRead,
        Kind::Duplicate => Anomaly::Duplicate,
        Kind::Diverged => Anomaly::InconsistentOffsets,
        Kind::Lost | Kind::DeletedEarly | Kind::TornTransaction => Anomaly::LostWrite,
        Kind::Resurrected | Kind::StartRegressed => Anomaly::StaleRead,
        Kind::Stale => Anomaly::Unseen,
        Kind::WrongGroupOffset => Anomaly::CommitRegress,
        Kind::EvictedEarly => Anomaly::LostWrite,
        Kind::UploadedEarly => Anomaly::AbortedRead,
        Kind::TierRegressed => Anomaly::StaleRead,
        Kind::WrongSeek => Anomaly::InconsistentOffsets,
    }
}

/// The history entries with this `name`, each with its text. Such entries, called marks, have the
/// form of a fault but record an observation.
pub(super) fn marks<'a>(ops: &'a [Op], name: &'a str) -> impl Iterator<Item = (&'a Op, &'a str)> {
    ops.iter().filter_map(move |op| match &op.action {
        Action::Fault(mark) if mark.name == name => Some((op, mark.what.as_str())),
        _ => None,
    })
}

fn model_partition(topic_partition: &PartitionIncarnation) -> Partition {
    Partition {
        topic: topic_partition.topic.clone(),
        incarnation: topic_partition.incarnation,
        index: topic_partition.index,
    }
}

/// The facts about a write that the totals and the check for torn transactions need.
struct SentWrite {
    topic_partition: PartitionIncarnation,
    transaction: Option<u64>,
    offset: Option<i64>,
}

/// Feeds events into the model, and holds the observations that are checked at the end.
#[derive(Default)]
struct Replay {
    model: Model,
    writes: BTreeMap<u64, SentWrite>,
    /// The readings that show only committed records.
    views: Vec<View>,
    /// The observations of groups' committed offsets.
    offset_reads: Vec<OffsetRead>,
    /// The readings that were made with `read_uncommitted`.
    uncommitted_views: Vec<View>,
    /// The observations of the offsets that bound a tiered partition's local and remote parts.
    tier_reads: Vec<TierRead>,
    /// The look-ups of a record by its timestamp.
    seeks: Vec<Seek>,
    /// The log start offsets of restored topics and of mirrored copies.
    copy_starts: Vec<CopyStart>,
    /// For each observer, the index of its history entry, and the kind of replica or backup that it
    /// read.
    observers: BTreeMap<String, (u64, Source)>,
    /// The restored snapshots that claim to hold only whole transactions. Each has its entry's
    /// index, its readings, and the ids of the records that are visible after the readings' ends.
    atomic_restores: Vec<(u64, Vec<Reading>, Vec<u64>)>,
}

/// Checks the entries, and adds them to the totals. Returns the anomalies that it looked for.
pub(super) fn check(ops: &[Op], results: &mut CheckResults) -> &'static [Anomaly] {
    let mut replay = Replay::default();
    for (op, text) in marks(ops, STATE) {
        match serde_json::from_str(text) {
            Ok(event) => replay.add(op, event),
            Err(error) => results.caveats.push(format!("entry {}: {error}", op.index)),
        }
    }
    let acknowledged = replay.writes.values().filter(|write| write.offset.is_some()).count();
    results.totals.ops += (replay.writes.len() + replay.observers.len()) as u64;
    results.totals.acknowledged += acknowledged as u64;
    results.totals.unknown += (replay.writes.len() - acknowledged) as u64;
    results.totals.read += replay.views.iter().map(|view| view.records.len() as u64).sum::<u64>();
    let covered: &[Anomaly] = if replay.views.is_empty() { &[] } else { &DETECTABLE_ANOMALIES };
    replay.validate(results);
    covered
}

impl Replay {
    fn add(&mut self, op: &Op, event: Event) {
        let now = i64::try_from(op.time_ns / 1_000_000).unwrap_or(i64::MAX);
        let model = &mut self.model;
        match event {
            Event::Created {
                place: topic_partition,
                delete_retention_ms: compaction,
                retention_ms: retention,
            } => {
                let policy = Policy { compaction, retention, ..Policy::default() };
                model.create(&model_partition(&topic_partition), policy);
            }
            Event::Sent { place: topic_partition, id, key, tombstone, transaction } => {
                let write = Write { id, key, tombstone, transaction, sent: now, timestamp: now };
                model.sent(&model_partition(&topic_partition), write);
                self.writes.insert(id, SentWrite { topic_partition, transaction, offset: None });
            }
            Event::Acknowledged { id, offset } => {
                model.acknowledged(id, offset, now);
                self.writes.entry(id).and_modify(|write| write.offset = Some(offset));
            }
            Event::Committing(transaction) => model.commit_sent(transaction, now),
            Event::Committed(transaction) => model.committed(transaction, now),
            Event::Aborted(transaction) => model.aborted(transaction),
            Event::Deleting { place: topic_partition, offset } => {
                model.deletion_sent(&model_partition(&topic_partition), offset, now);
            }
            Event::Starts { place: topic_partition, offset } => {
                model.start_reported(&model_partition(&topic_partition), offset, now);
            }
            Event::CopyStarts {
                observer,
                place: topic_partition,
                offset,
                follows_until,
                retention_ms,
                paused_ms,
            } => {
                // The copy is a restored or mirrored topic. `validate` reports each kind of anomaly
                // once for a topic and once for its backups. So the copy counts as a backup, or a
                // finding about the source topic could hide one about the copy.
                let observer = self.register_observer(op, &observer, Source::Backup);
                self.copy_starts.push(CopyStart {
                    observer,
                    partition: model_partition(&topic_partition),
                    start: offset,
                    at: now,
                    follows_until,
                    retention: retention_ms,
                    paused: paused_ms,
                });
            }
            Event::OffsetSent { id, group, place: topic_partition, offset, transaction } => {
                let partition = model_partition(&topic_partition);
                model.offset_commit_sent(
                    id,
                    Commit { group, partition, offset, transaction, sent: now },
                );
            }
            Event::OffsetAcknowledged(id) => {
                model.set_offset_commit_outcome(id, Outcome::Acknowledged(now))
            }
            Event::OffsetRead { observer, group, place: topic_partition, began, ended, offset } => {
                let observer = self.register_observer(op, &observer, Source::Leader);
                let partition = model_partition(&topic_partition);
                let read = OffsetRead { observer, group, partition, began, ended, offset };
                self.offset_reads.push(read);
            }
            Event::Read(reading) => self.add_committed_view(op, &reading),
            Event::ReadUncommitted(reading) => {
                let view = self.view(op, &reading);
                self.uncommitted_views.push(view);
            }
            Event::Tier(offsets) => {
                let read = TierRead {
                    observer: self.register_observer(
                        op,
                        &format!("node {}", offsets.node),
                        Source::Leader,
                    ),
                    partition: model_partition(&offsets.place),
                    leader_epoch: offsets.leader_epoch,
                    began: offsets.began,
                    log_start: offsets.log_start,
                    local_start: offsets.local_start,
                    pending: offsets.pending,
                    tiered: offsets.tiered,
                    stable: offsets.stable,
                    later_log_start: offsets.later_log_start,
                    ended: now,
                };
                self.tier_reads.push(read);
            }
            Event::Sought { place: topic_partition, timestamp, found, records } => {
                let observer = self.register_observer(op, "the leader", Source::Leader);
                let partition = model_partition(&topic_partition);
                self.seeks.push(Seek { observer, partition, timestamp, found, records });
            }
            Event::Restored { atomic, readings, later } => {
                readings.iter().for_each(|reading| self.add_committed_view(op, reading));
                self.atomic_restores.extend(atomic.then_some((op.index, readings, later)));
            }
        }
    }

    /// Registers a unique observer name, which maps the model's findings back to this entry.
    fn register_observer(&mut self, op: &Op, name: &str, source: Source) -> String {
        let name = format!("{name} in entry {}", op.index);
        self.observers.insert(name.clone(), (op.index, source));
        name
    }

    fn add_committed_view(&mut self, op: &Op, reading: &Reading) {
        let view = self.view(op, reading);
        self.views.push(view);
    }

    /// Converts a reading from the history into the model's form.
    fn view(&mut self, op: &Op, reading: &Reading) -> View {
        let seen = |&(offset, id, key, tombstone): &Row| Seen { offset, id, key, tombstone };
        // `reach` says how current the model may expect the reading to be.
        let (reach, snapshot) = match reading.source {
            Source::Follower => (Reach::Lagging, false),
            Source::Local => (Reach::Local, false),
            Source::Leader => (Reach::Stable, false),
            Source::Final => (Reach::Final, true),
            Source::Backup => (Reach::Stable, true),
        };
        View {
            observer: self.register_observer(op, &reading.observer, reading.source),
            partition: model_partition(&reading.place),
            began: reading.began,
            ended: reading.ended,
            start: reading.start,
            end: reading.end,
            reach,
            snapshot,
            records: reading.records.iter().map(seen).collect(),
        }
    }

    fn validate(mut self, results: &mut CheckResults) {
        for (entry, readings, later) in &self.atomic_restores {
            if let Some(what) = self.find_torn_transaction(readings, later) {
                results.add_finding(Anomaly::LostWrite, &[*entry], || what);
            }
        }
        // The model first learns all observations. `check_all` then validates each one against what
        // all the others showed.
        for view in self.views {
            self.model.observe(view);
        }
        for read in self.offset_reads {
            self.model.observe_offset(read);
        }
        let mut all = self.model.check_all();
        all.extend(
            self.uncommitted_views.iter().filter_map(|view| self.model.validate_uncommitted(view)),
        );
        all.extend(self.copy_starts.iter().filter_map(|copy| self.model.validate_copy(copy)));
        all.extend(self.seeks.iter().filter_map(Seek::validate));
        for (index, read) in self.tier_reads.iter().enumerate() {
            all.extend(self.model.validate_tier(read, &self.tier_reads[..index]));
        }
        // Each kind of anomaly is reported once for a topic and once for its backups, because a
        // wrong replica stays wrong and is read many times.
        let mut reported = BTreeSet::new();
        for found in all {
            let observer = self.observers.get(&found.observer);
            let is_backup = observer.is_some_and(|(_, source)| *source == Source::Backup);
            if reported.insert((found.kind, found.partition.topic.clone(), is_backup)) {
                let entries: Vec<u64> = observer.iter().map(|(entry, _)| *entry).collect();
                results.add_finding(anomaly_of(found.kind), &entries, || found.to_string());
            }
        }
    }

    /// Finds a transaction of which a restored snapshot shows one record but lacks another. Only
    /// records after a reading's end are examined, and `later` has the ids of those that are
    /// visible.
    fn find_torn_transaction(&self, readings: &[Reading], later: &[u64]) -> Option<String> {
        let rows = readings.iter().flat_map(|reading| &reading.records);
        let ids = rows.map(|row| row.1).chain(later.iter().copied());
        let shown: BTreeSet<u64> =
            ids.filter_map(|id| self.writes.get(&id)?.transaction).collect_tree();
        self.writes.iter().find_map(|(id, write)| {
            let transaction =
                write.transaction.filter(|transaction| shown.contains(transaction))?;
            let reading = readings.iter().find(|reading| reading.place == write.topic_partition)?;
            let offset = write.offset.filter(|at| *at >= reading.end && !later.contains(id))?;
            let observer = &reading.observer;
            let PartitionIncarnation { topic, index, .. } = &write.topic_partition;
            Some(format!(
                "TornTransaction: {observer} is atomic, and shows transaction {transaction} \
                 without its record at offset {offset} of {topic}-{index}"
            ))
        })
    }
}

/// Lists how often the run reached each rare state. The text is empty if no workload counts them.
pub fn rare_states(ops: &[Op]) -> String {
    let workloads = [
        (STATE, &RARE_STATES[..]),
        (share::SHARE, &share::EXPECTED[..]),
        (super::http::HTTP, &super::http::EXPECTED[..]),
    ];
    let expected = workloads.into_iter().filter(|(name, _)| marks(ops, name).next().is_some());
    let mut counts: BTreeMap<&str, usize> =
        expected.flat_map(|(_, states)| states).map(|name| (*name, 0)).collect_tree();
    if marks(ops, REACHED).any(|(_, name)| name == TIERED) {
        counts.extend(RARE_TIERED_STATES.map(|name| (name, 0)));
    }
    if counts.is_empty() {
        return String::new();
    }
    marks(ops, REACHED).for_each(|(_, name)| *counts.entry(name).or_default() += 1);
    let lines = counts.iter().map(|(name, count)| format!("{count:>7}  {name}\n"));
    std::iter::once("rare states reached:\n".to_owned()).chain(lines).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{self, Bounds};
    use crate::history::{self, Fault, Process};

    fn topic_partition(index: i32) -> PartitionIncarnation {
        PartitionIncarnation { topic: "t".to_owned(), incarnation: u64::MAX, index }
    }

    /// Write `id` of key 7, acknowledged at `offset` of the partition.
    fn written(id: u64, at: (i32, i64), tombstone: bool, transaction: Option<u64>) -> [Event; 2] {
        let sent = Event::Sent { place: topic_partition(at.0), id, key: 7, tombstone, transaction };
        [sent, Event::Acknowledged { id, offset: at.1 }]
    }

    fn reading(source: Source, index: i32, end: i64, records: &[Row]) -> Reading {
        let observer = "reader".to_owned();
        let topic_partition = topic_partition(index);
        let records = records.to_vec();
        Reading {
            observer,
            source,
            place: topic_partition,
            began: 9_000,
            ended: 9_000,
            start: 0,
            end,
            records,
        }
    }

    /// The findings in a history that was saved and loaded.
    fn findings(events: &[Event]) -> Vec<String> {
        let op = |(index, event): (u64, &Event)| {
            let what = serde_json::to_string(event).unwrap();
            let action = Action::Fault(Fault { name: STATE.to_owned(), what, begins: true });
            let process = Process::Nemesis;
            let kind = history::Kind::Info;
            Op { index, time_ns: index * 1_000_000, process, kind, action, error: None }
        };
        let mut saved = Vec::new();
        history::write_json(&(0..).zip(events).map(op).collect::<Vec<_>>(), &mut saved).unwrap();
        let results = check::check(&history::parse(&saved[..]).unwrap(), Bounds::default());
        assert_eq!((results.totals.faults, results.caveats), (0, Vec::new()));
        results.findings.into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn a_deleted_key_on_a_follower_is_reported_once() {
        let history = |records: &[Row]| {
            let delete_retention_ms = Some(100);
            let retention_ms = None;
            let mut events = vec![Event::Created {
                place: topic_partition(0),
                delete_retention_ms,
                retention_ms,
            }];
            events.extend(written(1, (0, 0), false, None));
            events.extend(written(2, (0, 1), true, None));
            events.extend(vec![Event::Read(reading(Source::Follower, 0, 2, records)); 2]);
            findings(&events)
        };
        assert!(history(&[]).is_empty());
        let found = history(&[(0, 1, 7, false)]);
        assert!(found.len() == 1 && found[0].starts_with("Resurrected"), "{found:?}");
    }

    #[test]
    fn an_atomic_snapshot_holds_whole_transactions() {
        let history = |atomic, later: &[u64]| {
            let mut events = written(1, (0, 0), false, Some(9)).to_vec();
            events.extend(written(2, (1, 0), false, Some(9)));
            let readings = vec![
                reading(Source::Backup, 0, 2, &[(0, 1, 7, false)]),
                reading(Source::Backup, 1, 0, &[]),
            ];
            events.push(Event::Committed(9));
            events.push(Event::Restored { atomic, readings, later: later.to_vec() });
            findings(&events)
        };
        assert!(history(true, &[2]).is_empty() && history(false, &[]).is_empty());
        assert!(history(true, &[])[0].starts_with("TornTransaction"));
    }
}
