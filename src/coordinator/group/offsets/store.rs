//! The committed offsets of one shard, in memory: one ordered map, so that a group's offsets lie
//! together and a walk over all of them can stop anywhere and go on later.
//!
//! Invariant: a name is kept once, however many offsets it has, and only as long as it has one.

use super::mirrored::Author;
use crate::coordinator::group::record::{OffsetKey, OffsetValue};
use crate::protocol::Str;
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// Bytes that an offset takes, roughly, without what the client left with it.
pub(super) const OFFSET_BYTES: usize = 160;

/// Bytes that a name takes, roughly, besides its text. Pays for the group that a commit makes, too.
const NAME_BYTES: usize = 512;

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

/// Where an offset stands.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    group: Name,
    topic: Name,
    partition: PartitionIndex,
}

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Committed {
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) commit_time: TimestampMs,
    /// The topic that it was committed for; [`TopicId::ZERO`] if the record did not say.
    pub(super) topic_id: TopicId,
    pub(super) author: Author,
    /// What few offsets have.
    rest: Option<Box<Rest>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Rest {
    metadata: Str,
    expire_time: TimestampMs,
}

impl Committed {
    fn new(value: &OffsetValue) -> Self {
        let OffsetValue { offset, leader_epoch, commit_time, topic_id, expire_time, .. } = *value;
        let is_plain = value.metadata.is_empty() && expire_time == TimestampMs::NONE;
        let rest = || Box::new(Rest { metadata: value.metadata.detach(), expire_time });
        let rest = (!is_plain).then(rest);
        Self { offset, leader_epoch, commit_time, topic_id, author: Author::of(value), rest }
    }

    /// What the client left with it.
    pub(super) fn metadata(&self) -> Str {
        self.rest.as_ref().map_or(Str::EMPTY, |rest| rest.metadata.clone())
    }

    /// When it expires, if the commit said so.
    pub(super) fn expire_time(&self) -> Option<TimestampMs> {
        let time = self.rest.as_ref()?.expire_time;
        (time != TimestampMs::NONE).then_some(time)
    }

    fn bytes(&self) -> usize {
        OFFSET_BYTES + self.rest.as_ref().map_or(0, |rest| size_of::<Rest>() + rest.metadata.len())
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Store {
    offsets: BTreeMap<Place, Committed>,
    names: BTreeSet<Name>,
    bytes: usize,
}

impl Store {
    /// Bytes that all of it takes, roughly.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether any offset has this name as its group or topic.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    fn place(&self, group: &str, topic: &str, partition: PartitionIndex) -> Option<Place> {
        let group = self.names.get(group)?.clone();
        let topic = self.names.get(topic)?.clone();
        Some(Place { group, topic, partition })
    }

    pub(super) fn get(
        &self,
        group: &str,
        topic: &str,
        partition: PartitionIndex,
    ) -> Option<&Committed> {
        self.offsets.get(&self.place(group, topic, partition)?)
    }

    /// The offsets of a group in order, from the beginning or after one of them.
    pub(super) fn of_group<'a>(
        &'a self,
        group: &str,
        after: Option<&(Str, PartitionIndex)>,
    ) -> impl Iterator<Item = (&'a Str, PartitionIndex, &'a Committed)> + use<'a> {
        let group = self.names.get(group).cloned();
        let from = group.clone().map(|group| match after {
            Some((topic, partition)) => {
                let topic = Name(Arc::new(topic.clone()));
                Bound::Excluded(Place { group, topic, partition: *partition })
            }
            None => {
                let topic = Name(Arc::default());
                Bound::Included(Place { group, topic, partition: PartitionIndex(i32::MIN) })
            }
        });
        let range = from.map(|from| self.offsets.range((from, Bound::Unbounded)));
        range
            .into_iter()
            .flatten()
            .take_while(move |(place, _)| Some(&place.group) == group.as_ref())
            .map(|(place, committed)| (&*place.topic.0, place.partition, committed))
    }

    /// Every offset.
    pub(super) fn all(&self) -> impl Iterator<Item = (OffsetKey, &Committed)> {
        self.offsets.iter().map(|(place, committed)| {
            let key = OffsetKey {
                group: place.group.0.as_ref().clone(),
                topic: place.topic.0.as_ref().clone(),
                partition: place.partition,
            };
            (key, committed)
        })
    }

    pub(super) fn set(&mut self, key: &OffsetKey, value: &OffsetValue) {
        let committed = Committed::new(value);
        self.bytes += committed.bytes();
        let group = self.name(&key.group);
        let topic = self.name(&key.topic);
        let place = Place { group, topic, partition: key.partition };
        if let Some(old) = self.offsets.insert(place, committed) {
            self.bytes -= old.bytes();
        }
    }

    pub(super) fn remove(&mut self, key: &OffsetKey) {
        let Some(place) = self.place(&key.group, &key.topic, key.partition) else { return };
        if let Some(old) = self.offsets.remove(&place) {
            self.bytes -= old.bytes();
            // One after the other, as both may be the same name.
            let Place { group, topic, .. } = place;
            self.release(topic);
            self.release(group);
        }
    }

    fn name(&mut self, name: &Str) -> Name {
        if let Some(name) = self.names.get(name.as_str()) {
            return name.clone();
        }
        let name = Name(Arc::new(name.detach()));
        self.bytes += NAME_BYTES + name.0.len();
        self.names.insert(name.clone());
        name
    }

    /// Forgets a name that no other offset has.
    fn release(&mut self, name: Name) {
        const HERE_AND_AMONG_NAMES: usize = 2;
        if Arc::strong_count(&name.0) == HERE_AND_AMONG_NAMES {
            self.names.remove(&name);
            self.bytes -= NAME_BYTES + name.0.len();
        }
    }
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
            assert!(store.knows(&key.group));
            store.remove(key);
            assert_eq!(store.all().count(), left);
        }
        assert_eq!((store.bytes(), store.names.len()), (0, 0));
    }
}
