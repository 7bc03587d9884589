//! A *manifest* lists the blocks (runs of record batches) that a partition has in tiered storage.
//! This module does no I/O: the caller reads and writes the objects.
//!
//! `PAGE_ENTRIES` consecutive entries are *folded*: they move to an index page, and one entry for
//! that page replaces them. Entries for pages are folded likewise, so the manifest grows with the
//! logarithm of the retained bytes. To *seal* a value is to encode it with a magic number and a
//! checksum. A *home* says in which bucket and under which cluster and topic id objects are stored.
//!
//! Invariant: from `start` to `end`, the entries cover each offset exactly once.

use super::block::Summary;
use super::format::{self, Entry, Home, UnfinishedTransaction};
use super::key_spans::KeySpans;
use bytes::Bytes;
use purlin_base::types::restore::RESTORED_PRODUCER_MIN;
use purlin_base::types::tier::{ObjectId, Pointer};
use purlin_base::types::{ClusterId, LeaderEpoch, Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// The number of entries in an index page.
pub(crate) const PAGE_ENTRIES: usize = 128;
/// The most leader epochs that a manifest lists.
const EPOCHS_MAX: usize = 256;

/// A manifest, or an index page, which has only entries. The order of fields is the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The first offset that can be read.
    start: Offset,
    /// The offset after the last uploaded one.
    end: Offset,
    /// The blocks and index pages, in offset order.
    entries: Vec<Entry>,
    /// The latest leader epochs, each with its first offset.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// The transactions whose records are uploaded but whose markers are not.
    unfinished: Vec<UnfinishedTransaction>,
    /// No transactional batch lies at or after this offset. It is sealed separately, after the
    /// fields above.
    #[serde(skip)]
    non_transactional_from: Option<Offset>,
    /// The offsets of batches from HTTP writes with an `Idempotency-Key`. Unless it is empty, it is
    /// sealed after `non_transactional_from`.
    #[serde(skip)]
    keys: KeySpans,
}

impl Manifest {
    /// Decodes and checks the page that `entry` names. The page's entries inherit the home of
    /// `entry`.
    pub(super) fn decode(entry: &Entry, bytes: &[u8]) -> Option<Self> {
        let mut page = Self::unseal(bytes)?;
        let has_lower_levels =
            page.entries.iter().all(|child| child.level < entry.level && child.start < child.end);
        let is_ascending = page.entries.is_sorted_by(|entry, next| entry.end <= next.start);
        if let Some(home) = &entry.home {
            page.inherit_home(home);
        }
        (has_lower_levels && is_ascending).then_some(page)
    }

    /// Decodes a sealed manifest or page. Returns `None` if the bytes are corrupt.
    pub(super) fn unseal(bytes: &[u8]) -> Option<Self> {
        let (mut page, mut at) = format::unseal_first::<Self>(bytes)?;
        if at < bytes.len() {
            let (non_transactional_from, length) = format::unseal_first(&bytes[at..])?;
            (page.non_transactional_from, at) = (Some(non_transactional_from), at + length);
        }
        if at < bytes.len() {
            page.keys = format::unseal(&bytes[at..])?;
        }
        Some(page)
    }

    /// Makes the manifest record where transactional batches end. Manifests of early releases do
    /// not record it.
    pub fn track_transactions(&mut self) {
        self.non_transactional_from = Some(self.non_transactional_from());
    }

    /// No transactional batch lies at or after this offset.
    pub fn non_transactional_from(&self) -> Offset {
        self.non_transactional_from.map_or(self.end, |offset| offset.min(self.end))
    }

    /// Ascending offset ranges that cover every batch with an idempotency key from `time` on.
    pub fn keys_since(&self, time: TimestampMs) -> impl Iterator<Item = Range<Offset>> {
        self.keys.since(time)
    }

    pub(super) fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.iter().rfind(|epoch| epoch.1 <= offset).map(|epoch| epoch.0)
    }

    pub fn start(&self) -> Offset {
        self.start
    }

    /// Whether this is a manifest with leader epochs. An index page has none.
    pub(super) fn has_epochs(&self) -> bool {
        !self.epochs.is_empty()
    }

    pub fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn with_entries(self, entries: Vec<Entry>) -> Self {
        Self { entries, ..self }
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The transactions whose records are uploaded but whose markers are not. A restore from the
    /// bucket has to add those markers.
    pub fn unfinished(&self) -> &[UnfinishedTransaction] {
        &self.unfinished
    }

    /// The total size of the blocks that the entries cover.
    pub fn bytes(&self) -> u64 {
        self.entries.iter().map(|entry| entry.bytes).sum()
    }

    /// The end of `epoch`, like the log's `epoch_end_offset`. `None` unless a later epoch is
    /// uploaded.
    pub fn epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        // The search is linear, because the epochs need not ascend: an unclean election can be
        // followed by records of older epochs.
        let at = self.epochs.iter().rposition(|known| known.0 <= epoch)?;
        Some((self.epochs[at].0, self.epochs.get(at + 1)?.1))
    }

    /// Hides the offsets below `start`. Their entries stay until [`Self::pop_front`].
    pub fn raise_start(&mut self, start: Offset) {
        self.start = self.start.max(start);
        if self.end <= self.start {
            self.end = self.start;
            self.unfinished.clear();
        }
        self.keys.clamp_to(self.start..self.end);
        let started_count = self.epochs.partition_point(|epoch| epoch.1 <= self.start);
        self.epochs.drain(..started_count.saturating_sub(1));
    }

    /// Adds the block that follows the last.
    pub fn push(&mut self, block: Summary) {
        assert_eq!(block.entry.start, self.end, "uploads are contiguous");
        self.end = block.entry.end;
        self.non_transactional_from =
            self.non_transactional_from.map(|offset| offset.max(block.transactions_end));
        if let Some(keys) = block.keys {
            self.keys.push(keys);
        }
        self.entries.push(block.entry);
        self.epochs.extend(block.epochs);
        self.epochs.dedup_by_key(|epoch| epoch.0);
        self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX));
        self.unfinished
            .retain(|transaction| !block.transactions.contains_key(&transaction.producer_id));
        self.unfinished.extend(block.transactions.into_values().flatten());
    }

    /// Removes the first entry, and raises `start` to its end.
    pub fn pop_front(&mut self) -> Entry {
        let entry = self.entries.remove(0);
        self.raise_start(entry.end);
        entry
    }

    /// Replaces the entry at `index` by those of its page.
    pub fn unfold(&mut self, index: usize, page: &Self) {
        self.entries.splice(index..=index, page.entries.iter().cloned());
    }

    /// Replaces `PAGE_ENTRIES` consecutive entries of one level by a page, which the caller must
    /// store. The first entry is never folded, because retention checks whether the first block has
    /// expired, and would have to fetch the page for that.
    pub fn fold(&mut self, object: ObjectId) -> Option<(Entry, Bytes)> {
        let is_run = |run: &[Entry]| run.iter().all(|entry| entry.level == run[0].level);
        let first = 1 + self.entries.get(1..)?.windows(PAGE_ENTRIES).position(is_run)?;
        let entries: Vec<Entry> = self.entries.drain(first..first + PAGE_ENTRIES).collect();
        let level = entries[0].level + 1;
        let start = entries[0].start;
        let end = entries.last()?.end;
        let page = Self { start, end, entries, ..Self::default() };
        let (pointer, bytes) = page.seal(ClusterId::ZERO, object);
        let entry = Entry { level, ..Entry::root(&pointer) };
        self.entries.insert(first, entry.clone());
        Some((entry, bytes))
    }

    /// Drops the offsets from `end` on. If `end` lies inside an index page, it returns the position
    /// of that page's entry. The caller must then unfold the page, and call this again.
    pub fn truncate(&mut self, end: Offset) -> Option<usize> {
        if end < self.end {
            (self.start, self.end) = (self.start.min(end), end);
            self.epochs.retain(|epoch| epoch.1 < end);
            self.keys.clamp_to(self.start..end);
            self.unfinished.clear();
        }
        self.entries.retain(|entry| entry.start < end);
        let last = self.entries.last_mut().filter(|last| last.end > end)?;
        if last.is_block() {
            last.end = end;
            return None;
        }
        Some(self.entries.len() - 1)
    }

    /// Records `home` in the entries that lack one, so that a manifest stored elsewhere can list
    /// them.
    pub fn inherit_home(&mut self, home: &Arc<Home>) {
        self.entries.iter_mut().for_each(|entry| entry.inherit(home));
    }

    /// Adapts the manifest to a restored cluster: the leader epochs become 0, and the producer ids
    /// move to the range that is reserved for restored ones.
    pub fn restore(&mut self) {
        self.epochs = vec![(LeaderEpoch(0), self.start)];
        // These transactions stay unfinished until the markers that the restore appends are
        // uploaded.
        self.unfinished
            .iter_mut()
            .for_each(|transaction| transaction.producer_id.0 |= RESTORED_PRODUCER_MIN.0);
    }

    /// Encodes the manifest. Returns a `Pointer` to it for the cluster's metadata, and the bytes to
    /// store as the object `manifest`.
    pub fn seal(&self, cluster: ClusterId, manifest: ObjectId) -> (Pointer, Bytes) {
        let keys =
            self.non_transactional_from.and(Some(&self.keys)).filter(|keys| !keys.is_empty());
        let extensions =
            self.non_transactional_from.iter().map(format::seal).chain(keys.map(format::seal));
        let bytes = Bytes::from(
            Vec::from_iter([format::seal(self)].into_iter().chain(extensions)).concat(),
        );

        let newest = self.entries.iter().map(|entry| entry.max_timestamp).max();
        let pointer = Pointer {
            cluster,
            manifest,
            length: u32::try_from(bytes.len()).expect("invariant: a manifest's lists are bounded"),
            crc: crc32c::crc32c(&bytes),
            first: (self.start, self.epoch_at(self.start).unwrap_or(LeaderEpoch::NONE)),
            end: self.end,
            last_epoch: self.epochs.last().map_or(LeaderEpoch::NONE, |epoch| epoch.0),
            bytes: self.bytes(),
            max_timestamp: newest.unwrap_or(TimestampMs::NONE),
        };
        (pointer, bytes)
    }
}
