//! Samples the source topics, so that `purlin connect check` can test what the pipeline's sink
//! would get. The sample passes the pipeline's *steps*, such as decoding and the transform.

use super::reader;
use super::task::best_effort;
use crate::error::Error;
use crate::limits::connect as limits;
use crate::origin::Origin;
use crate::pipeline::TopicSource;
use crate::record::Record;
use crate::rejections::{rows, summarize_bad};
use crate::steps::Steps;
use crate::store;
use purlin_base::types::Offset;
use purlin_client_core::consumer::{Isolation, Lookup};
use purlin_client_core::{Admin, Cluster, Consumer, ConsumerOptions, StartAt};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The number of records to sample, which is divided among the source topics.
const RECORDS_MAX: usize = 1_000;

/// The sampled records as they come out of the steps, including the bad ones.
pub(crate) struct Sample {
    records: Vec<Record>,
    /// How many records with a value went into the steps. The steps may have filtered some out.
    rows_read: usize,
}

/// Reads an equal share of each topic that exists, and passes it through `steps`.
pub(crate) async fn take(
    cluster: &Arc<Cluster>,
    pipeline: &str,
    source: &TopicSource,
    steps: &mut Steps<'_>,
) -> Result<Sample, Error> {
    let mut input = VecDeque::new();
    let mut output = Vec::new();
    let mut bytes = 0;
    for topic in &source.topics {
        input.extend(read(cluster, pipeline, source, topic).await?);
    }
    let rows_before = rows(&input);
    while !input.is_empty() && bytes < limits::WRITE_BYTES {
        let part = steps.process(&mut input).await?;
        bytes += part.iter().map(Record::memory).sum::<usize>();
        output.extend(part);
    }
    Ok(Sample { records: output, rows_read: rows_before - rows(&input) })
}

/// Reads one topic's share of the sample. A topic that does not exist gives no records.
async fn read(
    cluster: &Arc<Cluster>,
    pipeline: &str,
    source: &TopicSource,
    topic: &str,
) -> Result<VecDeque<Record>, Error> {
    let topic_count = source.topics.len();
    let mut records = VecDeque::new();
    let mut bytes = 0;
    let ends = match cluster.require_topic(topic).await {
        Err(purlin_client_core::Error::UnknownTopic { .. }) => return Ok(records),
        info => reader::find_ends(cluster, topic, info?.partitions.len()).await?,
    };
    let options =
        ConsumerOptions { fetch_bytes_max: limits::FETCH_BYTES, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(cluster.clone(), options);
    let non_empty: Vec<i32> = ends.keys().map(|(_, partition)| *partition).collect();
    if !non_empty.is_empty() {
        consumer.assign(topic, &non_empty, StartAt::Earliest).await?;
    }
    let count = RECORDS_MAX.div_ceil(topic_count);
    let starts = starts_near(cluster, pipeline, source, topic, count).await;
    for (partition, start) in starts.unwrap_or_default() {
        consumer.seek(&topic.into(), partition, start);
    }
    for ((_, partition), end) in ends {
        consumer.stop_at(topic, partition, end);
    }
    // Each read has a timeout, because an open transaction may keep the consumer from reaching the
    // end.
    while records.len() < count
        && bytes < limits::WRITE_BYTES / topic_count
        && let Some(batch) = best_effort(consumer.next()).await.transpose()?.flatten()
    {
        bytes += reader::append(&mut records, batch)?;
    }
    records.truncate(count);
    Ok(records)
}

/// Returns the offsets at which the sample begins. A pipeline that has run is sampled from a little
/// before its committed offsets, since older records may have a form that the pipeline will not
/// meet again. A new pipeline is sampled from the position in its setting `start`, or from a little
/// earlier if the topic has no record at or after that position yet.
async fn starts_near(
    cluster: &Arc<Cluster>,
    pipeline: &str,
    source: &TopicSource,
    topic: &str,
    count: usize,
) -> Option<BTreeMap<i32, Offset>> {
    let admin = Admin::new(cluster.clone());
    let committed = best_effort(admin.committed(&store::client_name(pipeline))).await?.ok()?;
    let bounds = admin.offsets(topic).await.ok()?;
    let rewind_by = count.div_ceil(2 * bounds.len().max(1)) as i64;
    let position = |partition: &i32| committed.get(&(topic.to_owned(), *partition));
    let mut starts: BTreeMap<i32, Offset> =
        bounds.keys().filter_map(|index| Some((*index, position(index)?.offset))).collect();
    if let Some(start) = source.start.as_ref().filter(|_| starts.is_empty()) {
        let isolation = Isolation::ReadCommitted;
        let lookup = Lookup { cluster, topic, isolation, accepts_read_only: false };
        starts = lookup.resolve(&Vec::from_iter(bounds.keys().copied()), start.at).await.ok()?;
        if bounds.iter().any(|(index, (_, end))| starts.get(index).is_some_and(|at| at < end)) {
            return Some(starts);
        }
    }
    for (partition, (start, end)) in bounds {
        starts
            .entry(partition)
            .and_modify(|at| *at = Offset((*at).min(end).0 - rewind_by).max(start));
    }
    Some(starts)
}

impl Sample {
    /// Moves the good records to `good`, and returns a summary of the bad ones, if there are any.
    pub(crate) fn move_good_to(&mut self, good: &mut Vec<Record>) -> Result<Vec<String>, Error> {
        let all = self.records.len();
        good.extend(self.records.extract_if(.., |record| record.fault.is_none()));
        let Some(first) = self.records.first() else { return Ok(Vec::new()) };
        let has_no_good_row =
            rows(&self.records) >= self.rows_read && (self.rows_read > 0 || good.is_empty());
        let cause = first.fault.as_deref().unwrap_or_default();
        Ok(vec![summarize_bad(all, self.records.len(), first, cause, has_no_good_row)?])
    }

    /// Returns the sampled records that are at or after the committed offsets of the pipeline's
    /// group.
    pub(crate) async fn into_unread(
        mut self,
        cluster: &Arc<Cluster>,
        pipeline: &str,
    ) -> Result<Vec<Record>, Error> {
        let committed =
            Admin::new(cluster.clone()).committed(&store::client_name(pipeline)).await?;
        self.records.retain(|record| {
            let Origin::Topic { topic, partition, offset } = &record.origin else { return true };
            committed
                .get(&(topic.to_string(), *partition))
                .is_none_or(|next| next.offset.0 <= *offset)
        });
        Ok(self.records)
    }
}
