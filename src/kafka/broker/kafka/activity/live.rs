//! The counts of partitions, topics and groups since the last tick. What is idle has no row.
//!
//! Threads add to different *shards*, so that they seldom wait for each other.

use super::Counts;
use super::key::{self, Key, Rows};
use purlin_base::env::sync::Mutex;
use purlin_base::types::TopicId;
use purlin_metadata::Image;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const SHARDS_MAX: usize = 16;
/// A hash map takes up to about this many times the memory of its rows.
const MAP_OVERHEAD: usize = 2;

static THREAD_COUNT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD_NUMBER: usize = THREAD_COUNT.fetch_add(1, Relaxed);
}

#[derive(Debug)]
pub(super) struct Live {
    shards: Box<[Mutex<Shard>]>,
    shard_bytes_max: usize,
}

/// The alignment keeps shards out of each other's cache lines.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard {
    rows: Rows<TopicId>,
    bytes: usize,
}

impl Shard {
    fn add(&mut self, key: Key<TopicId>, counts: Counts, bytes_max: usize) {
        if let Some(sum) = self.rows.get_mut(&key) {
            *sum += counts;
            return;
        }
        self.bytes += key.bytes();
        self.rows.insert(key, counts);
        if self.bytes > bytes_max {
            // The small rows make room, so that a hot partition that comes late still gets a row.
            let kept = key::keep_largest(std::mem::take(&mut self.rows), bytes_max / 2);
            self.bytes = kept.iter().map(|(key, _)| key.bytes()).sum();
            self.rows.extend(kept);
        }
    }
}

impl Live {
    pub(super) fn new(bytes_max: usize) -> Self {
        let count = std::thread::available_parallelism().map_or(1, usize::from).min(SHARDS_MAX);
        Self {
            shards: (0..count).map(|_| Mutex::default()).collect(),
            shard_bytes_max: bytes_max / MAP_OVERHEAD / count,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().bytes * MAP_OVERHEAD).sum()
    }

    pub(super) fn add(&self, key: Key<TopicId>, counts: Counts) {
        self.add_all([(key, counts)]);
    }

    pub(super) fn add_all(&self, rows: impl IntoIterator<Item = (Key<TopicId>, Counts)>) {
        let number = THREAD_NUMBER.with(|number| *number);
        let mut shard = self.shards[number % self.shards.len()].lock();
        for (key, counts) in rows {
            shard.add(key, counts, self.shard_bytes_max);
        }
    }

    /// Empties the shards, and returns their rows with the topics' names.
    pub(super) fn take(&self, image: &Image) -> Rows {
        let mut rows = Rows::default();
        for shard in &self.shards {
            let taken = std::mem::take(&mut *shard.lock());
            for (key, counts) in taken.rows {
                let rest = Key::Rest(key.kind());
                *rows.entry(with_name(key, image).unwrap_or(rest)).or_default() += counts;
            }
        }
        rows
    }
}

/// Replaces the topic's id by its name. Returns `None` if there is no such topic.
fn with_name(key: Key<TopicId>, image: &Image) -> Option<Key> {
    let name = |id| image.topic_by_id(id).map(|topic| topic.name.clone());
    Some(match key {
        Key::Partition(id, index) => {
            let topic = image.topic_by_id(id)?;
            match topic.partition(index) {
                Some(_) => Key::Partition(topic.name.clone(), index),
                None => Key::OtherPartitions(topic.name.clone()),
            }
        }
        Key::OtherPartitions(id) => Key::OtherPartitions(name(id)?),
        Key::Topic(id) => Key::Topic(name(id)?),
        Key::Client(client) => Key::Client(client),
        Key::Group(group) => Key::Group(group),
        Key::Reads(client, id) => Key::Reads(client, name(id)?),
        Key::Member(client, group, None) => Key::Member(client, group, None),
        Key::Member(client, group, Some(id)) => Key::Member(client, group, Some(name(id)?)),
        Key::Rest(kind) => Key::Rest(kind),
    })
}
