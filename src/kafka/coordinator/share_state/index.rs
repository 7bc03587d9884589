//! Stores the job indexes of the share-partitions in one partition of `__share_group_state` (a
//! shard). A job is a record that a share group delivers. The index has the key hashes and delivery
//! times of waiting jobs, in pages that are keyed by their first offset.
//!
//! The pages are only a cache: without them, a new leader of the topic's partition reads the jobs
//! from that partition's log. Losing a page thus loses no state. Pages therefore have a memory
//! budget of their own. A page that does not fit is dropped, instead of failing the
//! acknowledgements that came with it.

use super::api::{IndexPage, Key, Outcome};
use super::record::{self, KeyLayout, PageValue};
use crate::limits::share::STEP_BYTES;
use crate::machine::EncodedRecord;
use bytes::Bytes;
use purlin_base::types::{Offset, PartitionIndex};
use std::collections::BTreeMap;

/// Memory for the pages of one shard: about ten million jobs with keys and due times.
const BYTES_MAX: usize = 128 * 1024 * 1024;

/// A read takes no further page once it has this many bytes. That is half of `STEP_BYTES`, which
/// leaves space for the other operations in the same call to the shard.
const READ_BYTES: usize = STEP_BYTES / 2;

/// The index pages of all share-partitions in one shard.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Indexes {
    /// The pages, by share-partition and first offset.
    pages: BTreeMap<(Key, Offset), IndexPage>,
    /// The total size of `pages`.
    bytes: usize,
}

impl Indexes {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Replaces a page, or deletes it if `bytes` is empty.
    pub(crate) fn set(&mut self, key: &Key, first: Offset, bytes: &[u8]) {
        let page_key = (key.clone(), first);
        self.bytes -= self.pages.remove(&page_key).map_or(0, |old| old.size());
        if !bytes.is_empty() {
            // The bytes are copied, because a slice would keep the whole request or log read that
            // they came from in memory.
            let page = IndexPage { first, bytes: Bytes::copy_from_slice(bytes) };
            self.bytes += page.size();
            self.pages.insert(page_key, page);
        }
    }

    /// As `set`, and returns the record that stores the change in the shard's log. Returns `None`,
    /// and changes nothing, if the page does not fit into `BYTES_MAX`.
    pub(crate) fn write(&mut self, key: &Key, page: IndexPage) -> Option<EncodedRecord> {
        let replaced = self.pages.get(&(key.clone(), page.first)).map_or(0, IndexPage::size);
        if !page.bytes.is_empty() && self.bytes - replaced + page.size() > BYTES_MAX {
            return None;
        }
        self.set(key, page.first, &page.bytes);
        let layout = KeyLayout { first: page.first, ..KeyLayout::of(key, 0) };
        Some(if page.bytes.is_empty() {
            layout.tombstone(record::PAGE)
        } else {
            layout.with(record::PAGE, &PageValue { page: page.bytes, ..Default::default() })
        })
    }

    /// Returns the pages of a share-partition from the offset `from` on, and where to continue if
    /// there are more than one read takes.
    pub(crate) fn read(&self, key: &Key, from: Offset) -> Outcome {
        let mut pages = Vec::new();
        let mut bytes = 0;
        for (_, page) in self.pages.range((key.clone(), from)..=(key.clone(), Offset(i64::MAX))) {
            if bytes >= READ_BYTES {
                return Outcome::Index { pages, next: Some(page.first) };
            }
            bytes += page.size();
            pages.push(page.clone());
        }
        Outcome::Index { pages, next: None }
    }

    /// Deletes one page of the group and topic of `key`, and returns its tombstone.
    pub(crate) fn delete_one(&mut self, key: &Key) -> Option<EncodedRecord> {
        let lowest = (Key { partition: PartitionIndex(0), ..key.clone() }, Offset(i64::MIN));
        let (first_key, first) =
            self.pages.range(lowest..).next().map(|(page_key, _)| page_key.clone())?;
        if (&first_key.group, first_key.topic) != (&key.group, key.topic) {
            return None;
        }
        self.write(&first_key, IndexPage { first, bytes: Bytes::new() })
    }
}
