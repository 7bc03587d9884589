//! `purlin log export --missing`: the records that a stopped node has and the cluster lacks.
//!
//! The node's copy of a partition and the cluster's copy agree up to some offset. Both may have
//! used the same leader epochs after it, so that offset is found by comparing records. A record
//! that retention or compaction has removed from the cluster counts as missing, so the output may
//! have too many records, but never too few.

use super::export::{self, records};
use super::lock_stopped_data_dir;
use purlin_base::env::clock::SystemClock;
use purlin_base::env::disk::RealDisk;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{Offset, TopicPartition};
use purlin_client_core::Error;
use purlin_client_core::cluster::Cluster;
use purlin_client_core::consumer::{
    Consumer, ConsumerOptions, ConsumerRecord, Isolation, OffsetQuery, StartAt, list_offsets,
};
use purlin_storage::{OfflineLogs, QuarantinedFile, list_segments};
use purlin_terminal::connect::Connect;
use purlin_terminal::failure::Failure;
use purlin_terminal::limits::CLI_WRITE_BUFFER_BYTES;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, BufWriter};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// Exports the `selected` partitions, or else all but those of internal topics.
pub(super) async fn export(
    data_dir: &Path,
    selected: &[TopicPartition],
    connect: &Connect,
) -> Result<(), Failure> {
    let _lock = lock_stopped_data_dir(data_dir)?;
    let cluster = connect.cluster().await?;
    let unreadable =
        |error: purlin_storage::Error| Failure::new(error.to_string(), "check the disk");
    let logs = OfflineLogs::new(Arc::new(RealDisk), data_dir).map_err(unreadable)?;
    // The write-ahead log is replayed first, because after a crash only it has the newest records.
    logs.replay_wal(Arc::new(SystemClock)).map_err(unreadable)?;
    if let Some(name) = selected.iter().find(|name| !logs.partitions().contains(name)) {
        let cause = format!("{} has no replica of {name}", data_dir.display());
        return Err(Failure::new(cause, "check --partition"));
    }
    let mut names = if selected.is_empty() { logs.partitions() } else { selected }.to_vec();
    names.retain(|name| !selected.is_empty() || !name.topic.as_str().starts_with("__"));
    names.sort_dyn();
    let mut out = BufWriter::with_capacity(CLI_WRITE_BUFFER_BYTES, io::stdout());
    for name in &names {
        let dir = data_dir.join("logs").join(name.to_string());
        // Each segment is read as a `QuarantinedFile`, although it is not in quarantine, because
        // that type reads batches without opening the log.
        let segments = list_segments(&RealDisk, &dir, &name.to_string()).map_err(|error| {
            Failure::new(format!("{}: {error}", dir.display()), "check the disk")
        })?;
        let (first, from) = match Remote::of(&cluster, name).await? {
            Some(remote) => remote.first_missing(&segments).await?,
            None => {
                eprintln!("the cluster has no partition {name}; create it before you write to it");
                (0, Offset::ZERO)
            }
        };
        for segment in segments.iter().skip(first) {
            export::export(segment, name, from, &mut out)?;
        }
    }
    Ok(())
}

/// The offset and hash of a batch's first record, by which the batch is compared with the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sample {
    offset: Offset,
    digest: u64,
}

impl Sample {
    fn of(record: &ConsumerRecord) -> Self {
        let mut hasher = DefaultHasher::new();
        (record.timestamp.0, &record.key, &record.value).hash(&mut hasher);
        Self { offset: record.offset, digest: hasher.finish() }
    }
}

/// A partition as the cluster has it.
struct Remote<'a> {
    cluster: &'a Arc<Cluster>,
    name: &'a TopicPartition,
    /// The offsets from the cluster's log start to its latest offset.
    offsets: Range<Offset>,
}

impl<'a> Remote<'a> {
    async fn of(
        cluster: &'a Arc<Cluster>,
        name: &'a TopicPartition,
    ) -> Result<Option<Self>, Error> {
        let topic = name.topic.as_str();
        let index = name.partition.0;
        match cluster.require_topic(topic).await {
            Ok(info) if info.partition(index).is_some() => {}
            Ok(_) | Err(Error::UnknownTopic { .. }) => return Ok(None),
            Err(error) => return Err(error),
        }
        let find = async |query| {
            let offsets =
                list_offsets(cluster, topic, &[index], query, Isolation::ReadUncommitted).await?;
            Ok::<_, Error>(offsets.get(&index).copied().unwrap_or(Offset::ZERO))
        };
        let offsets = find(OffsetQuery::Earliest).await?..find(OffsetQuery::Latest).await?;
        Ok(Some(Self { cluster, name, offsets }))
    }

    /// Finds where the missing records begin, by searching for the last local batch that the
    /// cluster also has. Returns the index of that batch's segment, and the offset after its first
    /// record: the batches that begin at or after this offset are missing. If no batch is shared,
    /// both are 0.
    async fn first_missing(
        &self,
        segments: &[QuarantinedFile],
    ) -> Result<(usize, Offset), Failure> {
        for (index, segment) in segments.iter().enumerate().rev() {
            let samples = self.samples(segment)?;
            let mut shared = 0;
            let mut missing = samples.len();
            while shared < missing {
                let middle = shared.midpoint(missing);
                match self.has(samples[middle]).await? {
                    true => shared = middle + 1,
                    false => missing = middle,
                }
            }
            if let Some(last) = samples[..shared].last() {
                return Ok((index, last.offset.next()));
            }
        }
        Ok((0, Offset::ZERO))
    }

    /// Samples the segment's batches that begin within the cluster's range of offsets.
    fn samples(&self, segment: &QuarantinedFile) -> io::Result<Vec<Sample>> {
        let mut samples = Vec::new();
        segment.read_batches(&RealDisk, &mut |header, batch| {
            let first = records(self.name, header, batch)?.next().transpose()?;
            let first = first.filter(|record| self.offsets.contains(&record.offset));
            samples.extend(first.as_ref().map(Sample::of));
            Ok(())
        })?;
        Ok(samples)
    }

    /// Whether the cluster has the sampled record, with the same content at the same offset.
    async fn has(&self, sample: Sample) -> Result<bool, Error> {
        let topic = self.name.topic.as_str();
        let index = self.name.partition.0;
        let options =
            ConsumerOptions { isolation: Isolation::ReadUncommitted, ..Default::default() };
        let mut consumer = Consumer::new(Arc::clone(self.cluster), options);
        consumer.assign(topic, &[index], StartAt::Offset(sample.offset)).await?;
        consumer.stop_at(topic, index, sample.offset.next());
        while let Some(mut batch) = consumer.next().await? {
            if let Some(record) = batch.next() {
                return Ok(Sample::of(&record?) == sample);
            }
        }
        Ok(false)
    }
}
