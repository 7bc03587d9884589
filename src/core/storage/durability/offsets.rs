//! `durable-offsets`: a checksummed record of how far each log of a data directory was flushed.
//!
//! An entry is overwritten after every flush and before the acknowledgement, without a sync of its
//! own. It is exact after the process is killed, and a lower bound after a power loss. It is synced
//! before a truncation or deletion, so it never promises records that were removed on purpose. A
//! missing or corrupt entry loses no record, but recovery then knows less about what was flushed.

use crate::file::slots::Row;
use bytes::{Buf as _, BufMut as _};
use purlin_base::types::{
    LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId, TopicPartition,
};
use std::path::Path;

/// The key under which the file has the entry of the log in `dir`, if that log belongs to a topic.
pub(crate) fn partition_id_of(topic_id: Option<TopicId>, dir: &Path) -> Option<PartitionId> {
    let partition = TopicPartition::parse(dir.file_name()?.to_str()?)?.partition;
    Some(PartitionId::new(topic_id?, partition))
}

/// One log's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DurableOffsets {
    /// The log start offset.
    pub(crate) start: Offset,
    /// Base offset of the segment that holds `start`.
    pub(crate) first_base: Offset,
    /// All records below this offset have been flushed.
    pub(crate) flushed: Offset,
    /// Leader epoch of the record before `flushed`.
    pub(crate) last_epoch: LeaderEpoch,
    /// Recovery can trust the leader epoch checkpoint for the records below this offset, provided
    /// that the checkpoint file still has the checksum `epochs_crc`.
    pub(crate) recovery_point: Offset,
    /// The checksum of the leader epoch checkpoint that `recovery_point` refers to.
    pub(crate) epochs_crc: u32,
}

pub(crate) fn put_partition_id(id: PartitionId, out: &mut &mut [u8]) {
    out.put_slice(&id.topic_id.0);
    out.put_i32_le(id.partition.0);
}

pub(crate) fn get_partition_id(bytes: &mut &[u8]) -> PartitionId {
    PartitionId::new(TopicId(bytes.get_u128().to_be_bytes()), PartitionIndex(bytes.get_i32_le()))
}

impl Row for DurableOffsets {
    type Key = PartitionId;
    const FILE: &str = "durable-offsets";

    fn encode(&self, partition_id: PartitionId, mut out: &mut [u8]) {
        put_partition_id(partition_id, &mut out);
        for offset in [self.start, self.first_base, self.flushed, self.recovery_point] {
            out.put_i64_le(offset.0);
        }
        out.put_i32_le(self.last_epoch.0);
        out.put_u32_le(self.epochs_crc);
    }

    fn decode(mut rest: &[u8]) -> (PartitionId, Self) {
        let partition_id = get_partition_id(&mut rest);
        let [start, first_base, flushed, recovery_point] =
            [(); 4].map(|()| Offset(rest.get_i64_le()));
        let last_epoch = LeaderEpoch(rest.get_i32_le());
        let epochs_crc = rest.get_u32_le();
        (partition_id, Self { start, first_base, flushed, last_epoch, recovery_point, epochs_crc })
    }
}
