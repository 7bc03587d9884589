//! The committed offsets of one shard, in memory. They are in one ordered map, so that a group's
//! offsets are adjacent, and a scan can stop anywhere and resume later.
//!
//! Abandoned groups leave their offsets behind for a week, so each offset must take little memory.
//! Neighbouring partitions share an entry of the map (a block). Names, and the fields that many
//! offsets have in common (their details), are stored once and shared.
//!
//! Invariant: a name or a set of details is kept once, and only as long as an offset has it.

use super::unread::UnreadCount;
use crate::group::record::{OffsetKey, OffsetValue};
use purlin_base::protocol::Str;
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The estimated memory of an offset that is alone in its block, without its metadata.
pub(super) const OFFSET_BYTES: usize = 160;

/// Bytes that an entry of the map takes, roughly, besides its offsets.
const BLOCK_BYTES: usize = OFFSET_BYTES - size_of::<StoredOffset>();

/// The partitions that share an entry of the map.
const BLOCK_PARTITIONS: i32 = 64;

/// Bytes that a name takes, roughly, besides its text. They include the memory of the group that a
/// commit under a new name creates.
const NAME_BYTES: usize = 512;

/// The tagged field of an offset's record that names its [`Author`]. It is stored, so the number
/// must not change.
const AUTHOR_TAG: u32 = 10_600;

/// Who committed an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Author {
    Client,
    /// A task that copied the offset from another cluster (the source), such as a mirror.
    Copier,
    /// A member that joined the group in the source cluster, and committed here while the group was
    /// moving to this cluster.
    SourceMember,
}

impl Author {
    pub(super) fn of(value: &OffsetValue) -> Self {
        match value.unknown_tagged_fields.get(AUTHOR_TAG) {
            None => Self::Client,
            Some(tag) if tag.is_empty() => Self::Copier,
            Some(_) => Self::SourceMember,
        }
    }

    /// Tags a record with this author. A client's commit has no tag.
    pub(super) fn tag_record(self, value: &mut OffsetValue) {
        let tag: &'static [u8] = match self {
            Self::Client => return,
            Self::Copier => &[],
            Self::SourceMember => &[1],
        };
        value.unknown_tagged_fields.push(AUTHOR_TAG, tag.into());
    }
}

/// A name of a group or topic, shared by all of its offsets.
#[derive(Debug, Clone)]
struct Name(Arc<Str>);

impl Ord for Name {
    fn cmp(&self, other: &Self) -> Ordering {
        // Most comparisons are between offsets of one group.
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Name {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Name {}

impl Borrow<str> for Name {
    fn borrow(&self) -> &str {
        self.0.as_str()
    }
}

/// The key of a block: the offsets of neighbouring partitions of one group and topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct BlockKey {
    group: Name,
    topic: Name,
    /// The partition index divided by `BLOCK_PARTITIONS`.
    block: i32,
}

impl BlockKey {
    fn new(group: Name, topic: Name, partition: PartitionIndex) -> Self {
        Self { group, topic, block: partition.0.div_euclid(BLOCK_PARTITIONS) }
    }
}

/// One committed offset.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StoredOffset {
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) commit_time: TimestampMs,
    partition: PartitionIndex,
    details: Arc<SharedDetails>,
}

/// The fields that many offsets have in common, which are kept once.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SharedDetails {
    topic_id: TopicId,
    author: Author,
    expire_time: TimestampMs,
    /// The count of offsets that were deleted before the group had read them.
    unread: UnreadCount,
    metadata: Str,
}

impl SharedDetails {
    fn bytes(&self) -> usize {
        2 * size_of::<Self>() + self.metadata.len()
    }
}

/// Whether only this reference and the one in the store's set of names or details are left.
fn is_last_reference<T>(shared: &Arc<T>) -> bool {
    Arc::strong_count(shared) == 2
}

/// The position of a partition in a block, or else the position at which to insert it.
fn search(block: &[StoredOffset], partition: PartitionIndex) -> Result<usize, usize> {
    block.binary_search_by_key(&partition, |commit| commit.partition)
}

impl StoredOffset {
    /// The topic that it was committed for; [`TopicId::ZERO`] if the record did not say.
    pub(super) fn topic_id(&self) -> TopicId {
        self.details.topic_id
    }

    pub(super) fn author(&self) -> Author {
        self.details.author
    }

    /// The count of offsets that were deleted before the group had read them.
    pub(super) fn unread(&self) -> UnreadCount {
        self.details.unread
    }

    /// The metadata that the client committed with the offset.
    pub(super) fn metadata(&self) -> Str {
        self.details.metadata.clone()
    }

    pub(super) fn metadata_bytes(&self) -> usize {
        self.details.metadata.as_shared_bytes().len()
    }

    /// When it expires, if the commit said so.
    pub(super) fn expire_time(&self) -> Option<TimestampMs> {
        Some(self.details.expire_time).filter(|timestamp| *timestamp != TimestampMs::NONE)
    }

    /// Whether replacing this offset's metadata with `metadata` may take more memory. It may if the
    /// metadata differs, and other offsets keep the current details alive.
    pub(super) fn would_unshare_details(&self, metadata: &str) -> bool {
        !is_last_reference(&self.details) && self.details.metadata.as_str() != metadata
    }
}

/// The committed offsets of one shard, with their shared names and details.
#[derive(Debug, Default)]
pub(super) struct Store {
    /// Each block is ordered by partition, and not empty.
    offsets: BTreeMap<BlockKey, Vec<StoredOffset>>,
    details: BTreeSet<Arc<SharedDetails>>,
    names: BTreeSet<Name>,
    bytes: usize,
}

impl Store {
    /// The estimated memory of the store.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether any offset has this name as its group or topic.
    pub(super) fn contains_name(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    fn block_key(&self, group: &str, topic: &str, partition: PartitionIndex) -> Option<BlockKey> {
        let group = self.names.get(group)?.clone();
        let topic = self.names.get(topic)?.clone();
        Some(BlockKey::new(group, topic, partition))
    }

    pub(super) fn get(
        &self,
        group: &str,
        topic: &str,
        partition: PartitionIndex,
    ) -> Option<&StoredOffset> {
        let block = self.offsets.get(&self.block_key(group, topic, partition)?)?;
        block.get(search(block, partition).ok()?)
    }

    /// The offsets of a group in order, from the beginning or after one of them.
    pub(super) fn of_group<'a>(
        &'a self,
        group: &str,
        after: Option<&(Str, PartitionIndex)>,
    ) -> impl Iterator<Item = (&'a Str, PartitionIndex, &'a StoredOffset)> + use<'a> {
        let group = self.names.get(group).cloned();
        let after = after.cloned();
        let from = group.clone().map(|group| {
            let (topic, partition) =
                after.clone().unwrap_or((Str::EMPTY, PartitionIndex(i32::MIN)));
            BlockKey::new(group, Name(Arc::new(topic)), partition)
        });
        let range = from.map(|from| self.offsets.range(from..));
        range
            .into_iter()
            .flatten()
            .take_while(move |(block_key, _)| Some(&block_key.group) == group.as_ref())
            .flat_map(|(block_key, block)| {
                block.iter().map(move |commit| (&*block_key.topic.0, commit.partition, commit))
            })
            .skip_while(move |entry| {
                after.as_ref().is_some_and(|after| (entry.0, entry.1) <= (&after.0, after.1))
            })
    }

    /// Iterates over all offsets, ordered by group, topic and partition.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Str, &Str, PartitionIndex, &StoredOffset)> {
        self.offsets.iter().flat_map(|(block_key, block)| {
            let group = &*block_key.group.0;
            let topic = &*block_key.topic.0;
            block.iter().map(move |committed| (group, topic, committed.partition, committed))
        })
    }

    /// Every offset.
    #[cfg(test)]
    pub(super) fn all(&self) -> impl Iterator<Item = (OffsetKey, &StoredOffset)> {
        self.rows().map(|(group, topic, partition, committed)| {
            (OffsetKey { group: group.clone(), topic: topic.clone(), partition }, committed)
        })
    }

    pub(super) fn set(&mut self, key: &OffsetKey, value: &OffsetValue) {
        let OffsetValue { offset, leader_epoch, commit_time, .. } = *value;
        let partition = key.partition;
        let details = self.intern_details(value);
        let committed = StoredOffset { offset, leader_epoch, commit_time, partition, details };
        let block_key =
            BlockKey::new(self.intern_name(&key.group), self.intern_name(&key.topic), partition);
        let block = self.offsets.entry(block_key).or_default();
        match search(block, partition) {
            Ok(index) => {
                let old = std::mem::replace(&mut block[index], committed);
                self.release_details(old);
            }
            Err(index) => {
                self.bytes +=
                    size_of::<StoredOffset>() + if block.is_empty() { BLOCK_BYTES } else { 0 };
                block.reserve_exact(1);
                block.insert(index, committed);
            }
        }
    }

    pub(super) fn remove(&mut self, key: &OffsetKey) {
        let Some(block_key) = self.block_key(&key.group, &key.topic, key.partition) else { return };
        let Some(block) = self.offsets.get_mut(&block_key) else { return };
        let Ok(index) = search(block, key.partition) else { return };
        let old = block.remove(index);
        block.shrink_to_fit();
        self.bytes -= size_of::<StoredOffset>();
        if block.is_empty() {
            self.offsets.remove(&block_key);
            self.bytes -= BLOCK_BYTES;
            // A group may have the same name as its topic, and the key then holds two references to
            // it. The first call drops one, so that the second can recognise the last reference.
            let BlockKey { group, topic, .. } = block_key;
            self.release_name(topic);
            self.release_name(group);
        }
        self.release_details(old);
    }

    /// Returns the shared details that equal those of `value`, and adds them if they are new.
    fn intern_details(&mut self, value: &OffsetValue) -> Arc<SharedDetails> {
        let OffsetValue { topic_id, expire_time, .. } = *value;
        let author = Author::of(value);
        let metadata = value.metadata.clone();
        let wanted = SharedDetails {
            topic_id,
            author,
            expire_time,
            unread: UnreadCount::of(value),
            metadata,
        };
        if let Some(known) = self.details.get(&wanted) {
            return Arc::clone(known);
        }
        let details = Arc::new(SharedDetails { metadata: value.metadata.detach(), ..wanted });
        self.bytes += details.bytes();
        self.details.insert(Arc::clone(&details));
        details
    }

    /// Drops an offset, and removes its details if no other offset has them.
    fn release_details(&mut self, old: StoredOffset) {
        if is_last_reference(&old.details) {
            self.details.remove(&old.details);
            self.bytes -= old.details.bytes();
        }
    }

    /// Returns the shared copy of a name, and adds it if it is new.
    fn intern_name(&mut self, name: &Str) -> Name {
        if let Some(name) = self.names.get(name.as_str()) {
            return name.clone();
        }
        let name = Name(Arc::new(name.detach()));
        self.bytes += NAME_BYTES + name.0.len();
        self.names.insert(name.clone());
        name
    }

    /// Removes a name if no other offset has it.
    fn release_name(&mut self, name: Name) {
        if is_last_reference(&name.0) {
            self.names.remove(&name);
            self.bytes -= NAME_BYTES + name.0.len();
        }
    }
}

/// Whether two ids may identify the same topic. Old records have no topic id, and match any.
pub(super) fn may_be_same_topic(left: TopicId, right: TopicId) -> bool {
    left == right || left.is_zero() || right.is_zero()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(group: &str, topic: &str, partition: i32) -> OffsetKey {
        let partition = PartitionIndex(partition);
        OffsetKey { group: group.into(), topic: topic.into(), partition }
    }

    fn value(offset: i64, metadata: &str) -> OffsetValue {
        OffsetValue { offset: Offset(offset), metadata: metadata.into(), ..Default::default() }
    }

    #[test]
    fn neighbours_are_small_and_a_walk_resumes_after_any_of_them() {
        let mut store = Store::default();
        for partition in (0..200).map(|index| index * 7 % 200) {
            store.set(&key("g", "t", partition), &value(partition.into(), "one member"));
        }
        assert!(store.bytes() < 200 * 45, "{}", store.bytes());
        for after in 0..200 {
            let rest = store.of_group("g", Some(&("t".into(), PartitionIndex(after))));
            assert!(rest.map(|entry| entry.2.offset.0).eq(i64::from(after) + 1..200));
        }
        store.set(&key("g", "t", 0), &value(0, "its own"));
        let diverges = |(at, text)| {
            store.get("g", "t", PartitionIndex(at)).map(|commit| commit.would_unshare_details(text))
        };
        assert_eq!(
            [(0, "new"), (1, "new"), (1, "one member")].map(diverges),
            [false, true, false].map(Some)
        );
    }

    #[test]
    fn what_was_forgotten_takes_no_memory() {
        let mut store = Store::default();
        let keys = [key("a", "a", 0), key("a", "b", 0), key("a", "b", 1), key("b", "a", 0)];
        for key in &keys {
            store.set(key, &value(1, ""));
            store.set(key, &value(2, "some text"));
            store.set(key, &value(3, "text"));
        }
        let offsets = |group| store.of_group(group, None).map(|(t, p, _)| (t.to_string(), p.0));
        assert_eq!(
            offsets("a").collect::<Vec<_>>(),
            [("a".into(), 0), ("b".into(), 0), ("b".into(), 1)]
        );
        assert_eq!(offsets("b").count(), 1);
        assert_eq!(offsets("c").count(), 0);
        let after = ("b".into(), PartitionIndex(0));
        assert_eq!(store.of_group("a", Some(&after)).count(), 1);
        let found = store.get("a", "b", PartitionIndex(1)).expect("an offset");
        assert_eq!((found.offset, found.metadata()), (Offset(3), "text".into()));
        for (left, key) in keys.iter().enumerate().rev() {
            assert!(store.contains_name(&key.group));
            store.remove(key);
            assert_eq!(store.all().count(), left);
        }
        assert_eq!((store.bytes(), store.names.len()), (0, 0));
    }
}
