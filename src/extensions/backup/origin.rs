//! Where a restore gets its records: from the record files (chunks) of a backup, or from the bucket
//! to which a cluster's tiered storage has uploaded.
//!
//! All other steps of a restore are the same for both.

use super::format::{Partition, Summary, Topic};
use super::load::{LoadStats, Loader};
use super::{Error, Meter, Store};
use purlin_base::types::{Offset, PartitionIndex, TimestampMs};

/// The records of a snapshot.
pub(super) trait Origin {
    /// The first offset and the largest timestamp of each stored range of a partition's records,
    /// such as a chunk.
    fn pieces(&self, topic: &Topic, index: PartitionIndex) -> Vec<(Offset, TimestampMs)>;

    /// Tells the progress meter that the loading of partitions begins.
    fn begin_loading(&self, meter: &Meter<'_>, summary: &Summary);

    /// Loads one partition. `restored` is the end of the target's log.
    async fn load_partition(
        &self,
        loader: Loader<'_>,
        partition: &Partition,
        restored: Offset,
    ) -> Result<LoadStats, Error>;
}

impl Origin for Store {
    fn pieces(&self, topic: &Topic, index: PartitionIndex) -> Vec<(Offset, TimestampMs)> {
        let partition = topic.partitions.get(index.0.unsigned_abs() as usize);
        let chunks = partition.into_iter().flat_map(|partition| &partition.chunks);
        chunks.map(|chunk| (chunk.first, chunk.max_timestamp)).collect()
    }

    fn begin_loading(&self, meter: &Meter<'_>, summary: &Summary) {
        meter.begin("restoring", summary.bytes);
    }

    async fn load_partition(
        &self,
        loader: Loader<'_>,
        partition: &Partition,
        restored: Offset,
    ) -> Result<LoadStats, Error> {
        loader.run(self, partition, restored).await
    }
}
