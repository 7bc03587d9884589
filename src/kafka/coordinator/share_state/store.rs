//! The delivery state of the share groups in one shard (a partition of `__share_group_state`). It
//! is pure: an operation changes it, and returns the records whose replay gives the same state,
//! with or without compaction.
//!
//! A share-partition's state is a list of offset ranges, stored as a snapshot and later updates. A
//! partition leader claims the share-partition to become its owner, and gets a fencing token.
//!
//! A *step* is a set of operations whose records are appended together. A range is *archiving*
//! while its records are still to be copied to the dead-letter topic.

use super::api::{
    ClaimedState, DeadLetterMark, ExpiredCount, Holds, IndexPage, Key, ListedPartition, Operation,
    Outcome, Progress, RANGE_BYTES, ROW_BYTES, Range, STORED_RANGE_BYTES, StateError, Token, Write,
};
use super::index::Indexes;
use super::ranges::Ranges;
use super::record::{
    self, Count, KeyLayout, Malformed, PageValue, RangeLayout, StateValue, read_value,
};
use crate::limits::share::{RANGES_MAX, SHARD_BYTES_MAX, STEP_BYTES};
use crate::machine::{EncodedRecord, Topics};
use bytes::Bytes;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The most ranges that a record lists one by one. A record with more stores them in a compact
/// binary ("packed") form.
const UNPACKED_RANGES_MAX: usize = 32_768;
/// The limit on the packed size of one share-partition's ranges. A snapshot stores them all in one
/// record.
const PACKED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A summary of a share-partition lists at most this many finished ranges exactly.
const SUMMARY_RANGES_MAX: usize = 1_024;
/// A state with at most this many ranges is always written as a snapshot.
const ALWAYS_SNAPSHOT_RANGES_MAX: usize = 16;
/// A snapshot is forced after `ranges.len() / 16` updates, clamped to these bounds.
const UPDATES_PER_SNAPSHOT_BOUNDS: [usize; 2] = [64, 4_096];

/// The token of a share-partition without an owner.
const NO_OWNER: Token = Token(0);

/// The state of the groups that hash to one partition of the state topic.
#[derive(Debug, Default, PartialEq)]
pub struct Store {
    /// The state of each group in each topic that it reads.
    topics: BTreeMap<(Arc<str>, TopicId), TopicState>,
    /// The last fencing token that was given out.
    last_token: i64,
    /// An estimate of the memory that `topics` takes.
    bytes: usize,
    /// The indexes of the records that wait for delivery, with their key hashes and delivery times.
    /// A reset of the group's offsets keeps them, because they describe the log and not the group's
    /// progress.
    indexes: Indexes,
    /// Entries of `topics` whose topic was deleted.
    topics_to_sweep: BTreeSet<(Arc<str>, TopicId)>,
}

/// The state of one group in one topic.
#[derive(Debug, Default, PartialEq)]
struct TopicState {
    /// Partitions at or above this count were added while the group read the topic.
    initial_count: i64,
    /// The leader epochs of the partitions below `initial_count`, when the group first read the
    /// topic. It is empty if the stored record predates this field.
    initial_epochs: Vec<LeaderEpoch>,
    partitions: BTreeMap<PartitionIndex, SharePartitionState>,
}

/// The state of one group in one partition.
#[derive(Debug, Clone, PartialEq)]
struct SharePartitionState {
    /// The fencing token of the current owner, or `NO_OWNER`.
    token: Token,
    /// The leader epoch of the last claim. A claim with a lower epoch is fenced.
    leader_epoch: LeaderEpoch,
    /// The number of the owner's last write, by which a repeated write is recognised.
    sequence: u64,
    /// The share-partition's start offset, or `None` if it has not been chosen yet.
    start: Option<Offset>,
    /// The delivery state of the offsets from `start` on.
    ranges: Ranges,
    /// Where in the dead-letter topic a new leader starts to search for records that were already
    /// copied there.
    mark: Option<DeadLetterMark>,
    /// How many records were deleted from the log before the group had finished them.
    expired: ExpiredCount,
    /// Updates since the snapshot.
    updates: i16,
    /// Ranges in those updates.
    updated_ranges: usize,
    /// How many update keys have ever been used. Updates are keyed by their position (slot) after
    /// the snapshot, and a deletion must write a tombstone for each slot.
    slots: i16,
}

/// The records of one step.
#[derive(Debug, Default)]
pub struct Batch {
    pub records: Vec<EncodedRecord>,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, record: EncodedRecord) {
        self.bytes += 32 + record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
        self.records.push(record);
    }

    fn is_full(&self) -> bool {
        self.bytes >= STEP_BYTES
    }
}

impl TopicState {
    /// The state of a partition without a record. One that was added later starts at 0, because
    /// `share.auto.offset.reset=latest` would skip the records written before the group's first
    /// fetch from it (KAFKA-20742).
    fn initial_partition_state(&self, partition: PartitionIndex) -> SharePartitionState {
        SharePartitionState {
            token: NO_OWNER,
            leader_epoch: LeaderEpoch(0),
            sequence: 0,
            start: (i64::from(partition.0) >= self.initial_count).then_some(Offset(0)),
            ranges: Ranges::default(),
            mark: None,
            updates: 0,
            expired: ExpiredCount::default(),
            updated_ranges: 0,
            slots: 0,
        }
    }

    fn get(&self, partition: PartitionIndex) -> SharePartitionState {
        self.partitions
            .get(&partition)
            .cloned()
            .unwrap_or_else(|| self.initial_partition_state(partition))
    }
}

impl SharePartitionState {
    fn has_archiving(&self) -> bool {
        self.ranges.archiving(Offset::ZERO).next().is_some()
    }

    fn bytes(&self) -> usize {
        ROW_BYTES + self.ranges.len() * STORED_RANGE_BYTES
    }

    /// Builds the record for `changes`, which are applied already. It is an update, or a snapshot
    /// once the updates since the last one have cost about as much as a snapshot.
    fn update_or_snapshot(&mut self, key: &Key, changes: &[Range]) -> EncodedRecord {
        let [updates_min, updates_max] = UPDATES_PER_SNAPSHOT_BOUNDS;
        let len = self.ranges.len();
        self.updated_ranges += changes.len();
        if len <= ALWAYS_SNAPSHOT_RANGES_MAX.max(2 * changes.len()).max(self.updated_ranges / 2)
            || changes.len() > UNPACKED_RANGES_MAX
            || usize::from(self.updates.unsigned_abs())
                >= (len / 16).clamp(updates_min, updates_max)
        {
            return self.snapshot(key);
        }
        let layout = KeyLayout::of(key, self.updates);
        self.updates += 1;
        self.slots = self.slots.max(self.updates);
        let value = match Ranges::pack_changes(changes) {
            Some(packed) => self.packed_value(packed),
            None => self.value(changes.iter().copied()),
        };
        layout.with(record::UPDATE, &value)
    }

    fn snapshot(&mut self, key: &Key) -> EncodedRecord {
        (self.updates, self.updated_ranges) = (0, 0);
        let value = if self.ranges.len() > UNPACKED_RANGES_MAX {
            self.packed_value(self.ranges.pack())
        } else {
            self.value(self.ranges.iter())
        };
        KeyLayout::of(key, 0).with(record::SNAPSHOT, &value)
    }

    /// Lists up to `count` finished ranges. If there are more, one extra range stands for all the
    /// rest. It starts at the first of them, and its length is the sum of their lengths.
    fn finished_ranges(&self, count: usize) -> Vec<(Offset, Offset)> {
        let mut all = self.ranges.iter().filter(|range| range.state.is_finished());
        let mut listed: Vec<_> =
            all.by_ref().take(count).map(|range| (range.first, range.last)).collect();
        if let Some(next) = all.next() {
            let known: i64 = listed.iter().map(|(first, last)| last.since(*first) + 1).sum();
            listed.push((next.first, next.first.plus(self.ranges.finished_offsets() - known - 1)));
        }
        listed
    }

    fn packed_value(&self, packed: Vec<u8>) -> StateValue {
        StateValue { packed: packed.into(), ..self.value(std::iter::empty()) }
    }

    fn value(&self, ranges: impl Iterator<Item = Range>) -> StateValue {
        StateValue {
            token: self.token.0,
            leader_epoch: self.leader_epoch,
            sequence: self.sequence.cast_signed(),
            slots: self.slots,
            start: self.start.unwrap_or(Offset::NONE),
            ranges: ranges.map(RangeLayout::from).collect(),
            mark: self.mark.map(Into::into),
            expired: self.expired.count.cast_signed(),
            expired_at_ms: self.expired.at_ms,
            ..Default::default()
        }
    }

    /// Converts a stored value. Ranges that were not packed are returned separately.
    fn parse(value: StateValue) -> Result<(Self, Vec<Range>), Malformed> {
        let stored = Self {
            token: Token(value.token),
            leader_epoch: value.leader_epoch,
            sequence: value.sequence.cast_unsigned(),
            start: (value.start.0 >= 0).then_some(value.start),
            ranges: Ranges::unpack(&value.packed).ok_or(Malformed::Range)?,
            mark: value.mark.map(Into::into),
            expired: ExpiredCount {
                count: value.expired.cast_unsigned(),
                at_ms: value.expired_at_ms,
            },
            updates: 0,
            updated_ranges: 0,
            slots: value.slots,
        };
        Ok((stored, value.ranges.iter().map(RangeLayout::parse).collect::<Result<_, _>>()?))
    }
}

impl Key {
    fn group_and_topic(&self) -> (Arc<str>, TopicId) {
        (Arc::clone(&self.group), self.topic)
    }
}

impl Store {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.indexes.bytes()
    }

    /// Applies one operation, and adds its records to `batch`.
    pub fn apply(
        &mut self,
        topics: &dyn Topics,
        operation: Operation,
        batch: &mut Batch,
    ) -> Result<Outcome, StateError> {
        if batch.is_full() {
            return Err(StateError::Unavailable);
        }
        let outcome = match operation {
            Operation::Initialize { group, topics: ids } => {
                for id in ids {
                    self.initialize(topics, &group, id, batch)?;
                }
                Outcome::Done
            }
            Operation::Claim { .. } | Operation::DueLetters { .. } => {
                return Err(StateError::Unavailable);
            }
            Operation::Load { key, leader_epoch } => {
                let expired = self.stored(&key).map(|stored| stored.expired).unwrap_or_default();
                Outcome::Loaded(self.claim(&key, leader_epoch, batch)?, expired)
            }
            Operation::Write(write) => self.write(&write, None, Vec::new(), batch)?,
            Operation::Expire(write, expired) => {
                self.write(&write, Some(expired), Vec::new(), batch)?
            }
            Operation::WriteIndex(write, expired, pages) => {
                self.write(&write, Some(expired), pages, batch)?
            }
            Operation::ReadIndex { key, token, from } => {
                self.state_for_owner(&key, token).map(|_| self.indexes.read(&key, from))?
            }
            Operation::InitialEpoch { key } => {
                let topic = self.topics.get(&key.group_and_topic()).ok_or(StateError::Gone)?;
                Outcome::InitialEpoch(topic.initial_epochs.get(key.partition.0 as usize).copied())
            }
            Operation::Check { key, token } => {
                self.state_for_owner(&key, token).map(|_| Outcome::Done)?
            }
            Operation::Reset { key, start, finished } => {
                self.initialize(topics, &key.group, key.topic, batch)?;
                self.reset(&key, start, Ranges::default(), &finished, batch)?
            }
            Operation::Finish { key, start, finished } => {
                self.initialize(topics, &key.group, key.topic, batch)?;
                let old = self.topic_entry(&key).get(key.partition);
                self.reset(&key, old.start.max(Some(start)), old.ranges, &finished, batch)?
            }
            Operation::Delete { group, topic } => self.delete(&group, topic, batch)?,
            Operation::Describe { group, after } => {
                self.describe(topics, &group, after, usize::MAX)
            }
            Operation::Summarize { group, after } => {
                self.describe(topics, &group, after, SUMMARY_RANGES_MAX)
            }
            Operation::DueLettersIn { key, token, topic, first, last } => {
                self.due_letters(&key, token, topic, first..=last, batch)?
            }
            Operation::Holds => {
                self.write_last_token(batch);
                Outcome::Holds(self.holds())
            }
        };
        // The outcome counts towards the batch's size, so that one limit bounds both the response
        // and the records.
        batch.bytes += outcome.bytes();
        Ok(outcome)
    }

    /// Creates the group's state for a topic, unless it exists.
    fn initialize(
        &mut self,
        topics: &dyn Topics,
        group: &Arc<str>,
        topic: TopicId,
        batch: &mut Batch,
    ) -> Result<(), StateError> {
        if self.topics.contains_key(&(Arc::clone(group), topic)) {
            return Ok(());
        }
        if self.bytes >= SHARD_BYTES_MAX {
            return Err(StateError::Full);
        }
        // This node's metadata may lag behind the caller's.
        let known = topics.by_id(topic).filter(|_| !batch.is_full());
        let count = i64::from(known.ok_or(StateError::Unavailable)?.partition_count);
        let key = Key { group: Arc::clone(group), topic, partition: PartitionIndex(0) };
        let leader_epochs = topics.leader_epochs(topic);
        let value = Count { count, leader_epochs, ..Default::default() };
        batch.push(KeyLayout::of(&key, 0).with(record::TOPIC, &value));
        self.set_initial(&key, value);
        Ok(())
    }

    fn set_initial(&mut self, key: &Key, Count { count, leader_epochs, .. }: Count) {
        self.bytes += size_of_val(&*leader_epochs);
        let topic = self.topic_entry(key);
        topic.initial_count = count;
        let old = std::mem::replace(&mut topic.initial_epochs, leader_epochs);
        self.bytes -= size_of_val(&*old);
    }

    /// Makes the leader of `leader_epoch` the owner, and returns the state with a new token.
    fn claim(
        &mut self,
        key: &Key,
        leader_epoch: LeaderEpoch,
        batch: &mut Batch,
    ) -> Result<ClaimedState, StateError> {
        let old =
            self.topics.get(&key.group_and_topic()).ok_or(StateError::Gone)?.get(key.partition);
        if leader_epoch < old.leader_epoch {
            return Err(StateError::Fenced);
        }
        let token = Token(self.last_token + 1);
        let claimed =
            ClaimedState { token, start: old.start, ranges: old.ranges.clone(), mark: old.mark };
        let mut new = SharePartitionState { token, leader_epoch, sequence: 0, ..old };
        self.check_capacity(key, &new)?;
        // The claim is written as a small update where possible, because deliveries wait for it,
        // and a snapshot may have megabytes.
        batch.push(new.update_or_snapshot(key, &[]));
        self.put(key, new);
        self.last_token = token.0;
        self.write_last_token(batch);
        Ok(claimed)
    }

    /// Returns the ranges within `offsets` that the owner may now copy to the dead-letter `topic`.
    fn due_letters(
        &self,
        key: &Key,
        token: Token,
        topic: TopicId,
        offsets: RangeInclusive<Offset>,
        batch: &mut Batch,
    ) -> Result<Outcome, StateError> {
        let stored = self.state_for_owner(key, token)?;
        if stored.mark.is_none_or(|mark| mark.topic != topic || mark.is_sealed) {
            return Err(StateError::Fenced);
        }
        self.write_last_token(batch);
        let due = stored.ranges.archiving(*offsets.start());
        Ok(Outcome::DueLetters(due.take_while(|range| range.first <= *offsets.end()).collect()))
    }

    /// Stores the last token. Reads call this too, although the token has not changed. A
    /// coordinator that has lost the shard's leadership cannot commit the record, so it cannot
    /// answer from outdated state.
    fn write_last_token(&self, batch: &mut Batch) {
        let value = Count { count: self.last_token, ..Default::default() };
        batch.push(KeyLayout::default().with(record::TOKENS, &value));
    }

    /// For each dead-letter partition, the lowest offset from which a new leader may still search
    /// it for records that were already copied. Retention must keep the records from there on.
    fn holds(&self) -> Holds {
        let mut holds = Holds::new();
        for stored in self.topics.values().flat_map(|topic| topic.partitions.values()) {
            if let Some(mark) = stored.mark.filter(|_| stored.has_archiving()) {
                let lowest = holds
                    .entry(PartitionId::new(mark.topic, mark.partition))
                    .or_insert(mark.offset);
                *lowest = mark.offset.min(*lowest);
            }
        }
        holds
    }

    /// Returns the share-partition's state if `token` is its current owner's.
    fn state_for_owner(&self, key: &Key, token: Token) -> Result<&SharePartitionState, StateError> {
        let topic = self.topics.get(&key.group_and_topic()).ok_or(StateError::Gone)?;
        let stored = topic.partitions.get(&key.partition);
        stored.filter(|stored| stored.token == token).ok_or(StateError::Fenced)
    }

    /// Applies an owner's changes and index pages. A repeated write has no effect.
    fn write(
        &mut self,
        write: &Write,
        expired: Option<ExpiredCount>,
        pages: Vec<IndexPage>,
        batch: &mut Batch,
    ) -> Result<Outcome, StateError> {
        let Write { key, sequence, mark, .. } = write;
        let old = self.state_for_owner(key, write.token)?;
        if *sequence <= old.sequence {
            return Ok(Outcome::Done);
        }
        let start = write.start.max(old.start.unwrap_or(Offset(0)));
        let mut changes = write.ranges.clone();
        changes.retain(|range| range.first <= range.last);
        // If the write could exceed a limit, it is first tried on a copy, so that a refusal leaves
        // the state unchanged. Each change adds at most two ranges.
        let added = 2 * changes.len();
        if self.bytes >= SHARD_BYTES_MAX
            || old.ranges.len() + added > RANGES_MAX
            || old.ranges.packed_bytes() + added * RANGE_BYTES > PACKED_BYTES_MAX
        {
            let mut trial = old.clone();
            trial.ranges.overlay(&changes, start);
            self.check_capacity(key, &trial)?;
        }
        let mut new = self.remove(key).ok_or(StateError::Fenced)?;
        new.start = Some(new.ranges.overlay(&changes, start));
        (new.sequence, new.mark) = (*sequence, *mark);
        new.expired = expired.unwrap_or(new.expired);
        batch.push(new.update_or_snapshot(key, &changes));
        self.put(key, new);
        let mut outcome = Outcome::Done;
        for page in pages {
            match self.indexes.write(key, page) {
                Some(record) => batch.push(record),
                None => outcome = Outcome::Unfinished,
            }
        }
        Ok(outcome)
    }

    /// Replaces a share-partition's state, and fences its owner.
    fn reset(
        &mut self,
        key: &Key,
        start: Option<Offset>,
        mut ranges: Ranges,
        finished: &[Range],
        batch: &mut Batch,
    ) -> Result<Outcome, StateError> {
        let old = self.topic_entry(key).get(key.partition);
        let start = start.map(|start| ranges.overlay(finished, start));
        let new =
            SharePartitionState { token: NO_OWNER, sequence: 0, start, ranges, mark: None, ..old };
        self.snapshot(key, new, batch).map(|()| Outcome::Done)
    }

    fn snapshot(
        &mut self,
        key: &Key,
        mut new: SharePartitionState,
        batch: &mut Batch,
    ) -> Result<(), StateError> {
        self.check_capacity(key, &new)?;
        batch.push(new.snapshot(key));
        self.put(key, new);
        Ok(())
    }

    /// Fails if `new` exceeds a limit. A full shard still accepts changes that do not grow it.
    fn check_capacity(&self, key: &Key, new: &SharePartitionState) -> Result<(), StateError> {
        let grows = || {
            self.stored(key).is_none_or(|old| {
                old.bytes() < new.bytes()
                    || old.ranges.packed_bytes().max(PACKED_BYTES_MAX) < new.ranges.packed_bytes()
            })
        };
        let is_too_large =
            new.ranges.len() > RANGES_MAX || new.ranges.packed_bytes() > PACKED_BYTES_MAX;
        if (is_too_large || self.bytes >= SHARD_BYTES_MAX) && grows() {
            return Err(StateError::Full);
        }
        Ok(())
    }

    fn stored(&self, key: &Key) -> Option<&SharePartitionState> {
        self.topics.get(&key.group_and_topic())?.partitions.get(&key.partition)
    }

    fn topic_entry(&mut self, key: &Key) -> &mut TopicState {
        self.topics.entry(key.group_and_topic()).or_insert_with(|| {
            self.bytes += ROW_BYTES + key.group.len();
            TopicState::default()
        })
    }

    fn put(&mut self, key: &Key, new: SharePartitionState) {
        self.bytes += new.bytes();
        let old = self.topic_entry(key).partitions.insert(key.partition, new);
        self.bytes -= old.map_or(0, |old| old.bytes());
    }

    fn remove(&mut self, key: &Key) -> Option<SharePartitionState> {
        let old = self.topics.get_mut(&key.group_and_topic())?.partitions.remove(&key.partition)?;
        self.bytes -= old.bytes();
        Some(old)
    }

    fn remove_topic(&mut self, key: &Key) {
        if let Some(old) = self.topics.remove(&key.group_and_topic()) {
            let partitions: usize = old.partitions.values().map(SharePartitionState::bytes).sum();
            self.bytes -=
                ROW_BYTES + key.group.len() + partitions + size_of_val(&*old.initial_epochs);
        }
    }

    /// The topics of a group, starting at `from`.
    fn topics_of_group(
        &self,
        group: &Arc<str>,
        from: TopicId,
    ) -> impl Iterator<Item = (TopicId, &TopicState)> {
        let all = (Arc::clone(group), from)..=(Arc::clone(group), TopicId([u8::MAX; 16]));
        self.topics.range(all).map(|((_, id), topic)| (*id, topic))
    }

    fn delete(
        &mut self,
        group: &Arc<str>,
        topic: Option<TopicId>,
        batch: &mut Batch,
    ) -> Result<Outcome, StateError> {
        let ids = self.topics_of_group(group, TopicId::ZERO).map(|(id, _)| id);
        let ids: Vec<TopicId> = ids.filter(|id| topic.is_none_or(|topic| topic == *id)).collect();
        if ids.is_empty() {
            return Err(StateError::Gone);
        }
        let is_done = ids.into_iter().all(|id| self.delete_topic(group, id, batch));
        Ok(if is_done { Outcome::Done } else { Outcome::Unfinished })
    }

    /// Deletes a group's state for one topic. Returns false if the batch filled up first.
    fn delete_topic(&mut self, group: &Arc<str>, topic: TopicId, batch: &mut Batch) -> bool {
        let mut key = Key { group: Arc::clone(group), topic, partition: PartitionIndex(0) };
        while !batch.is_full() {
            if let Some(tombstone) = self.indexes.delete_one(&key) {
                batch.push(tombstone);
                continue;
            }
            let Some(state) = self.topics.get(&key.group_and_topic()) else { return true };
            let Some(partition) = state.partitions.keys().next().copied() else {
                self.remove_topic(&key);
                batch.push(KeyLayout::of(&key, 0).tombstone(record::TOPIC));
                return true;
            };
            key.partition = partition;
            for slot in 0..self.remove(&key).map_or(0, |old| old.slots) {
                batch.push(KeyLayout::of(&key, slot).tombstone(record::UPDATE));
            }
            batch.push(KeyLayout::of(&key, 0).tombstone(record::SNAPSHOT));
        }
        false
    }

    /// Lists the group's progress in the partitions after `after`, as far as it fits one step.
    fn describe(
        &self,
        topics: &dyn Topics,
        group: &Arc<str>,
        after: Option<PartitionId>,
        ranges_max: usize,
    ) -> Outcome {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for (topic, state) in
            self.topics_of_group(group, after.map_or(TopicId::ZERO, |id| id.topic_id))
        {
            let count = topics.by_id(topic).map_or(0, |known| known.partition_count);
            let partitions = (0..count).map(PartitionIndex);
            for partition in
                partitions.filter(|partition| Some(PartitionId::new(topic, *partition)) > after)
            {
                if bytes >= STEP_BYTES {
                    return Outcome::Described { rows, is_last: false };
                }
                let stored = state.get(partition);
                let start = stored.start;
                let leader_epoch = stored.leader_epoch;
                let finished = stored.finished_ranges(ranges_max);
                let row = Progress { topic, partition, start, leader_epoch, finished };
                bytes += row.bytes();
                rows.push(row);
            }
        }
        Outcome::Described { rows, is_last: true }
    }

    /// The share-partitions that have a start offset, of the partitions that `is_wanted` selects.
    pub(crate) fn list(
        &self,
        is_wanted: &dyn Fn(TopicId, PartitionIndex) -> bool,
    ) -> Vec<ListedPartition> {
        let mut listed = Vec::new();
        for ((group, topic), state) in &self.topics {
            for (partition, stored) in &state.partitions {
                let Some(start) = stored.start.filter(|_| is_wanted(*topic, *partition)) else {
                    continue;
                };
                let key = Key { group: Arc::clone(group), topic: *topic, partition: *partition };
                let has_archiving = stored.has_archiving();
                listed.push(ListedPartition { key, start, has_archiving });
            }
        }
        listed
    }

    /// Schedules the state of deleted topics for [`Self::sweep`].
    pub(crate) fn mark_deleted_topics(&mut self, is_deleted: &dyn Fn(TopicId) -> bool) {
        self.topics_to_sweep.extend(self.topics.keys().filter(|(_, id)| is_deleted(*id)).cloned());
    }

    pub(crate) fn needs_sweep(&self) -> bool {
        !self.topics_to_sweep.is_empty()
    }

    /// Deletes as much state of deleted topics as fits the batch.
    pub(crate) fn sweep(&mut self, batch: &mut Batch) {
        while let Some((group, topic)) = self.topics_to_sweep.first().cloned()
            && self.delete_topic(&group, topic, batch)
        {
            self.topics_to_sweep.pop_first();
        }
    }

    /// Applies a stored record.
    pub fn replay(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), Malformed> {
        let Some((kind, layout)) = KeyLayout::read(key)? else { return Ok(()) };
        let group = Arc::from(layout.group.as_str());
        let key = Key { group, topic: layout.topic, partition: layout.partition };
        match (kind, value) {
            (record::TOKENS, Some(value)) => self.last_token = read_value::<Count>(value)?.count,
            (record::TOPIC, Some(value)) => self.set_initial(&key, read_value(value)?),
            (record::TOPIC, None) => self.remove_topic(&key),
            (record::SNAPSHOT, Some(value)) => {
                let (mut stored, ranges) = SharePartitionState::parse(read_value(value)?)?;
                stored.start = stored.start.map(|start| stored.ranges.overlay(&ranges, start));
                self.put(&key, stored);
            }
            (record::SNAPSHOT, None) => drop(self.remove(&key)),
            (record::PAGE, Some(value)) => {
                self.indexes.set(&key, layout.first, &read_value::<PageValue>(value)?.page);
            }
            (record::PAGE, None) => self.indexes.set(&key, layout.first, &[]),
            (record::UPDATE, Some(value)) => {
                let (update, mut changes) = SharePartitionState::parse(read_value(value)?)?;
                changes.extend(update.ranges.iter());
                // An update without a snapshot before it is skipped. Compaction has removed its
                // snapshot, so a newer snapshot follows in the log.
                if let Some(SharePartitionState { mut ranges, updated_ranges, .. }) =
                    self.remove(&key)
                {
                    let start = Some(ranges.overlay(&changes, update.start.unwrap_or(Offset(0))));
                    let updates = layout.slot.saturating_add(1);
                    let updated_ranges = updated_ranges + changes.len();
                    self.put(
                        &key,
                        SharePartitionState { start, ranges, updates, updated_ranges, ..update },
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }
}
