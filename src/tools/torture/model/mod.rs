//! The reference model: what a reader may see, given what clients were told.
//!
//! Callers report each request and response, and each [`View`] that a reader, a replica or a
//! backup had. Every fact carries its time, so facts may be reported in any order, except that a
//! write or commit precedes its outcome. An indeterminate write or transaction is allowed either
//! outcome until a view shows it; from then on, every other view must agree.
//!
//! The model imports only `std`, so it shares no code with the log. The simulation includes it by
//! path.
//!
//! A view is the list of records seen in one offset range of one partition. A write or transaction
//! is indeterminate while no client knows whether it took effect.

pub mod copies;
mod facts;
mod groups;
#[cfg(test)]
mod tests;
pub mod tier;
mod views;

pub use facts::{
    Anomaly, Commit, Kind, OffsetRead, Outcome, Partition, Policy, Reach, Seen, Time, View, Write,
};
use std::collections::BTreeMap;

/// Everything that clients were told, and every view so far.
#[derive(Debug, Default)]
pub struct Model {
    partitions: BTreeMap<Partition, PartitionFacts>,
    transactions: BTreeMap<u64, Transaction>,
    /// The commits of consumer group offsets, each with its outcome, by id.
    commits: BTreeMap<u64, (Commit, Outcome)>,
    views: Vec<View>,
    /// The fetches of consumer groups' committed offsets.
    offset_reads: Vec<OffsetRead>,
    /// The partition of each write.
    write_partitions: BTreeMap<u64, Partition>,
}

/// The facts about one partition.
#[derive(Debug, Default)]
struct PartitionFacts {
    /// Which of the partition's records the log may remove.
    policy: Policy,
    /// The writes that were sent to the partition, by id.
    writes: BTreeMap<u64, SentWrite>,
    /// The write at each offset, from an acknowledgement or else from the first view of it.
    offsets: BTreeMap<i64, u64>,
    /// DeleteRecords requests: the offset, and when it was sent.
    deletions: Vec<(i64, Time)>,
    /// Log start offsets that a client was told, and when.
    reported_starts: Vec<(i64, Time)>,
    /// Acknowledgements that contradict an earlier fact.
    conflicts: Vec<String>,
}

impl PartitionFacts {
    /// Returns the highest offset of the DeleteRecords requests that were sent by `time`, or 0.
    fn deleted_below(&self, time: Time) -> i64 {
        let deletions = self.deletions.iter().filter(|(_, sent)| *sent <= time);
        deletions.map(|(offset, _)| *offset).max().unwrap_or(0)
    }
}

/// A write that was sent, with what is known about its result.
#[derive(Debug)]
struct SentWrite {
    write: Write,
    outcome: Outcome,
    /// The write's offset, as given by its acknowledgement, or else by the first view that showed
    /// it.
    offset: Option<i64>,
}

/// What is known about the outcome of one transaction.
#[derive(Debug, Default, Clone, Copy)]
struct Transaction {
    /// When a client first asked to commit.
    commit_sent: Option<Time>,
    /// When a client first knew of the commit, from the response or from a view.
    committed: Option<Time>,
    /// Whether a client was told that the transaction is aborted.
    aborted: bool,
}

impl Model {
    /// Declares a partition. An undeclared one keeps every record.
    pub fn create(&mut self, partition: &Partition, policy: Policy) {
        self.partition_facts(partition).policy = policy;
    }

    /// A write was sent. It is indeterminate until it is acknowledged or rejected. A retry with
    /// the same sequence number is the same write.
    pub fn sent(&mut self, partition: &Partition, write: Write) {
        self.write_partitions.insert(write.id, partition.clone());
        let entry = SentWrite { write, outcome: Outcome::Unknown, offset: None };
        self.partition_facts(partition).writes.entry(write.id).or_insert(entry);
    }

    /// The write was acknowledged as durable at `offset`.
    pub fn acknowledged(&mut self, id: u64, offset: i64, at: Time) {
        let Some(partition_facts) = self.facts_of_write(id) else { return };
        let Some(entry) = partition_facts.writes.get_mut(&id) else { return };
        if let Some(other) = partition_facts.offsets.insert(offset, id).filter(|other| *other != id)
        {
            let conflict = format!("write {id} was acknowledged at offset {offset} of {other}");
            partition_facts.conflicts.push(conflict);
        }
        if !matches!(entry.outcome, Outcome::Acknowledged(_)) {
            entry.outcome = Outcome::Acknowledged(at);
            entry.offset = Some(offset);
        }
    }

    /// Every attempt at the write failed with an error that rules out an append.
    pub fn rejected(&mut self, id: u64) {
        if let Some(entry) =
            self.facts_of_write(id).and_then(|partition_facts| partition_facts.writes.get_mut(&id))
        {
            entry.outcome = Outcome::Rejected;
        }
    }

    /// The client asked to commit. Before that, no record of the transaction may be visible.
    pub fn commit_sent(&mut self, transaction: u64, at: Time) {
        keep_earliest(&mut self.transactions.entry(transaction).or_default().commit_sent, at);
    }

    /// The commit was acknowledged.
    pub fn committed(&mut self, transaction: u64, at: Time) {
        self.commit_sent(transaction, at);
        keep_earliest(&mut self.transactions.entry(transaction).or_default().committed, at);
    }

    /// The client was told that the transaction is aborted.
    pub fn aborted(&mut self, transaction: u64) {
        self.transactions.entry(transaction).or_default().aborted = true;
    }

    /// A client asked to delete the records below `offset`, whatever the response.
    pub fn deletion_sent(&mut self, partition: &Partition, offset: i64, at: Time) {
        self.partition_facts(partition).deletions.push((offset, at));
    }

    /// A client was told this log start offset, for example by DeleteRecords or ListOffsets.
    pub fn start_reported(&mut self, partition: &Partition, offset: i64, at: Time) {
        self.partition_facts(partition).reported_starts.push((offset, at));
    }

    /// An offset commit was sent. It is indeterminate until [`Model::set_offset_commit_outcome`].
    pub fn offset_commit_sent(&mut self, id: u64, commit: Commit) {
        self.commits.entry(id).or_insert((commit, Outcome::Unknown));
    }

    /// The response to an offset commit.
    pub fn set_offset_commit_outcome(&mut self, id: u64, outcome: Outcome) {
        if let Some((_, known)) = self.commits.get_mut(&id) {
            *known = outcome;
        }
    }

    /// Records a fetch of a group's offset, and checks it by the facts so far.
    pub fn observe_offset(&mut self, read: OffsetRead) -> Vec<Anomaly> {
        let anomalies = self.validate_offset(&read).into_iter().collect();
        self.offset_reads.push(read);
        anomalies
    }

    /// Records a view, and checks it by the facts so far. Every write that was sent before the
    /// view ended must have been reported; responses may follow.
    pub fn observe(&mut self, view: View) -> Vec<Anomaly> {
        self.resolve_indeterminate(&view);
        let anomalies = self.validate(&view, &self.views);
        self.views.push(view);
        anomalies
    }

    /// Like [`Model::observe`] for the partitions of one backup, which must also hold each
    /// transaction wholly or not at all.
    pub fn observe_snapshot(&mut self, views: Vec<View>) -> Vec<Anomaly> {
        let mut anomalies = self.validate_atomicity(&views);
        anomalies.extend(views.into_iter().flat_map(|view| self.observe(view)));
        anomalies
    }

    /// Checks every view and offset fetch again, by all the facts. A later view can prove an
    /// earlier one wrong.
    pub fn check_all(&self) -> Vec<Anomaly> {
        let conflicts = self.partitions.iter().flat_map(|(partition, partition_facts)| {
            partition_facts.conflicts.iter().map(|detail| Anomaly {
                kind: Kind::Diverged,
                observer: "a producer".to_owned(),
                partition: partition.clone(),
                detail: detail.clone(),
            })
        });
        let views = self.views.iter().enumerate();
        let views =
            views.flat_map(|(index, view)| self.validate(view, self.views.split_at(index).0));
        let reads = self.offset_reads.iter().filter_map(|read| self.validate_offset(read));
        conflicts.chain(views).chain(reads).collect()
    }

    /// Whether the view's offset range includes an acknowledged tombstone, but the view has no
    /// record with its key. Test runs count such views, to prove that tombstones did expire.
    pub fn lacks_a_tombstone(&self, view: &View) -> bool {
        let Some(partition_facts) = self.partitions.get(&view.partition) else { return false };
        let spanned = partition_facts.offsets.range(view.start..view.end.max(view.start));
        spanned.filter_map(|(_, id)| partition_facts.writes.get(id)).any(
            |SentWrite { write, .. }| {
                write.tombstone
                    && self.committed_since(write.transaction).is_some()
                    && view.records.iter().all(|seen| seen.key != write.key)
            },
        )
    }

    /// Resolves the indeterminate writes and transactions that the view shows.
    fn resolve_indeterminate(&mut self, view: &View) {
        let partition_facts = self.partitions.entry(view.partition.clone()).or_default();
        for seen in &view.records {
            let Some(entry) = partition_facts.writes.get_mut(&seen.id) else { continue };
            if entry.outcome == Outcome::Rejected {
                continue;
            }
            if let Some(id) = entry.write.transaction {
                let transaction = self.transactions.entry(id).or_default();
                if transaction.aborted || transaction.commit_sent.is_none() {
                    continue;
                }
                keep_earliest(&mut transaction.committed, view.ended);
            }
            entry.offset.get_or_insert(seen.offset);
            partition_facts.offsets.entry(seen.offset).or_insert(seen.id);
        }
    }

    fn transaction(&self, id: u64) -> Transaction {
        self.transactions.get(&id).copied().unwrap_or_default()
    }

    /// Whether a record written in `transaction` may be visible at `time`. This is always true for
    /// a record outside a transaction (`None`).
    fn may_be_committed(&self, transaction: Option<u64>, time: Time) -> bool {
        transaction.map(|id| self.transaction(id)).is_none_or(|transaction| {
            !transaction.aborted && transaction.commit_sent.is_some_and(|sent| sent <= time)
        })
    }

    /// The time since which `transaction` is known to be committed, or `None` if it is not. A
    /// record outside a transaction counts as committed from the start.
    fn committed_since(&self, transaction: Option<u64>) -> Option<Time> {
        match transaction.map(|id| self.transaction(id)) {
            None => Some(Time::MIN),
            Some(transaction) => transaction.committed.filter(|_| !transaction.aborted),
        }
    }

    fn partition_facts(&mut self, partition: &Partition) -> &mut PartitionFacts {
        self.partitions.entry(partition.clone()).or_default()
    }

    /// The facts about the partition to which write `id` was sent.
    fn facts_of_write(&mut self, id: u64) -> Option<&mut PartitionFacts> {
        self.partitions.get_mut(self.write_partitions.get(&id)?)
    }
}

/// Sets `time` to `at`, unless it already holds an earlier time.
fn keep_earliest(time: &mut Option<Time>, at: Time) {
    *time = Some(time.map_or(at, |known| known.min(at)));
}
