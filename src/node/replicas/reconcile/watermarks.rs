//! `high-watermarks`: the replicas' high watermarks, recorded far more often than the checkpoints,
//! so that a node that restarts alone knows which records are committed.
//!
//! The file is overwritten in place and never synced. Each row has its own checksum and is verified
//! against the log, so a torn, outdated or missing row only makes the replica start with a lower
//! high watermark. That hides the newest records from readers until the high watermark advances
//! again.

use super::{Fetchers, Reconciler};
use bytes::{Buf as _, BufMut as _};
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};
use purlin_replication::partition::Watermark;
use purlin_storage::read_small;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

const FILE: &str = "high-watermarks";
/// The size of a row: topic id, partition, offset, leader epoch and checksum.
const ROW_BYTES: usize = 36;
/// The bytes of a row that its checksum covers.
const CHECKED_BYTES: usize = ROW_BYTES - 4;

type Watermarks = BTreeMap<PartitionId, Watermark>;

/// Keeps the file current. After the first pass, it looks only at *active* partitions, which are
/// those that have changed lately or have work left.
#[derive(Debug, Default)]
pub(crate) struct WatermarkFile {
    /// The current rows. `None` until all partitions were read once.
    rows: Option<Watermarks>,
    /// Whether `rows` has changed since the file was last written.
    is_outdated: bool,
}

impl WatermarkFile {
    /// Whether [`Self::refresh`] has nothing to look at. Takes no partition's lock.
    pub(crate) fn is_current<F: Fetchers>(&self, node: &Reconciler<F>) -> bool {
        self.rows.is_some() && !self.is_outdated && !node.table.has_active()
    }

    /// The file's next content, if it has to be written.
    pub(crate) fn refresh<F: Fetchers>(&mut self, node: &Reconciler<F>) -> Option<Vec<u8>> {
        let partitions = if self.rows.is_some() { node.table.active() } else { node.table.all() };
        let rows = self.rows.get_or_insert_default();
        for partition in partitions {
            let partition_id =
                PartitionId::new(partition.topic_id(), partition.topic_partition().partition);
            let current = partition.checkpoints().watermark();
            let previous = match current {
                Some(watermark) => rows.insert(partition_id, watermark),
                None => rows.remove(&partition_id),
            };
            self.is_outdated |= previous != current;
        }
        self.is_outdated.then(|| {
            rows.retain(|id, _| node.table.by_id(id.topic_id, id.partition).is_some());
            encode(rows)
        })
    }

    pub(crate) fn write<F: Fetchers>(
        &mut self,
        node: &Reconciler<F>,
        bytes: &[u8],
    ) -> io::Result<()> {
        let file = node.disk.open(&node.logs_dir.join(FILE), OpenMode::CreateOrWrite)?;
        file.write_all_at(bytes, 0)?;
        let length = bytes.len() as u64;
        if file.len()? > length {
            file.set_len(length)?;
        }
        self.is_outdated = false;
        Ok(())
    }
}

/// The intact rows of the file.
pub(super) fn read(disk: &dyn Disk, logs_dir: &Path) -> Watermarks {
    decode(&read_small(disk, &logs_dir.join(FILE)).ok().flatten().unwrap_or_default())
}

fn encode(rows: &Watermarks) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(rows.len() * ROW_BYTES);
    for (PartitionId { topic_id: topic, partition }, watermark) in rows {
        bytes.put_slice(&topic.0);
        bytes.put_i32_le(partition.0);
        bytes.put_i64_le(watermark.offset.0);
        bytes.put_i32_le(watermark.epoch.0);
        bytes.put_u32_le(crc32c::crc32c(&bytes[bytes.len() - CHECKED_BYTES..]));
    }
    bytes
}

fn decode(bytes: &[u8]) -> Watermarks {
    let rows = bytes.as_chunks::<ROW_BYTES>().0.iter().filter_map(|row| {
        let (topic, mut rest) = row.split_first_chunk::<16>()?;
        let partition_id = PartitionId::new(TopicId(*topic), PartitionIndex(rest.get_i32_le()));
        let offset = Offset(rest.get_i64_le());
        let epoch = LeaderEpoch(rest.get_i32_le());
        let is_intact = rest.get_u32_le() == crc32c::crc32c(&row[..CHECKED_BYTES]);
        (is_intact && offset > Offset::ZERO).then_some((partition_id, Watermark { offset, epoch }))
    });
    rows.collect_tree()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_or_a_truncation_loses_only_its_own_row() {
        let row = |n: u8| {
            let watermark = Watermark { offset: Offset(i64::from(n)), epoch: LeaderEpoch(3) };
            (PartitionId::new(TopicId([n; 16]), PartitionIndex(2)), watermark)
        };
        let rows = Watermarks::from([row(1), row(9)]);
        let bytes = encode(&rows);
        assert_eq!(bytes[16..32], [2, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0]);
        assert_eq!(decode(&bytes), rows);
        for bit in ROW_BYTES * 8..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), Watermarks::from([row(1)]), "bit {bit}");
            assert_eq!(decode(&bytes[..bit / 8]), Watermarks::from([row(1)]));
        }
    }
}
