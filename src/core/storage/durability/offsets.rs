//! `durable-offsets`: a checksummed record of how far each log of a data directory was flushed.
//!
//! An entry is overwritten after every flush and before the acknowledgement, without a sync of its
//! own. It is exact after the process is killed, and a lower bound after a power loss. It is synced
//! before a truncation or deletion, so it never promises records that were removed on purpose. A
//! missing or corrupt entry loses no record, but recovery then knows less about what was flushed.

use crate::file::slots::Row;
use bytes::{Buf as _, BufMut as _};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use std::path::Path;

pub(crate) type Key = (TopicId, PartitionIndex);

/// The key of the log in `dir`, if it belongs to a topic.
pub(crate) fn key_of(topic_id: Option<TopicId>, dir: &Path) -> Option<Key> {
    Some((topic_id?, TopicPartition::parse(dir.file_name()?.to_str()?)?.partition))
}

/// One log's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Durable {
    pub(crate) start: Offset,
    /// Base offset of the segment that holds `start`.
    pub(crate) first_base: Offset,
    pub(crate) flushed: Offset,
    /// Leader epoch of the record before `flushed`.
    pub(crate) last_epoch: LeaderEpoch,
    /// Below this offset, the leader epoch checkpoint with the checksum `epochs_crc` is right.
    pub(crate) recovery_point: Offset,
    pub(crate) epochs_crc: u32,
}

pub(crate) fn put_key((topic, partition): Key, out: &mut &mut [u8]) {
    out.put_slice(&topic.0);
    out.put_i32_le(partition.0);
}

pub(crate) fn get_key(bytes: &mut &[u8]) -> Key {
    (TopicId(bytes.get_u128().to_be_bytes()), PartitionIndex(bytes.get_i32_le()))
}

impl Row for Durable {
    type Key = Key;
    const FILE: &str = "durable-offsets";

    fn encode(&self, key: Key, mut out: &mut [u8]) {
        put_key(key, &mut out);
        for offset in [self.start, self.first_base, self.flushed, self.recovery_point] {
            out.put_i64_le(offset.0);
        }
        out.put_i32_le(self.last_epoch.0);
        out.put_u32_le(self.epochs_crc);
    }

    fn decode(mut rest: &[u8]) -> (Key, Self) {
        let key = get_key(&mut rest);
        let [start, first_base, flushed, recovery_point] =
            [(); 4].map(|()| Offset(rest.get_i64_le()));
        let last_epoch = LeaderEpoch(rest.get_i32_le());
        let epochs_crc = rest.get_u32_le();
        (key, Self { start, first_base, flushed, last_epoch, recovery_point, epochs_crc })
    }
}
