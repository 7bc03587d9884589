//! The first records of the source topics, from which `check` learns what a sink would get.

use super::{best_effort, reader};
use crate::client::{self, Cluster, Consumer, ConsumerOptions, StartAt};
use crate::connect::error::Error;
use crate::connect::record::Record;
use crate::connect::report::shorten;
use crate::connect::steps::Steps;
use crate::limits::connect as limits;
use std::collections::VecDeque;
use std::sync::Arc;

const RECORDS_MAX: usize = 1_000;

/// Reads an equal share of each topic that exists, and passes it through `steps`.
pub(in crate::connect) async fn take(
    cluster: &Arc<Cluster>,
    topics: &[String],
    steps: &mut Steps<'_>,
) -> Result<Vec<Record>, Error> {
    let (mut input, mut output, mut bytes) = (VecDeque::new(), Vec::new(), 0);
    for topic in topics {
        input.extend(read(cluster, topic, topics.len()).await?);
    }
    while !input.is_empty() && bytes < limits::WRITE_BYTES {
        let part = steps.process(&mut input).await?;
        bytes += part.iter().map(Record::memory).sum::<usize>();
        output.extend(part);
    }
    Ok(output)
}

async fn read(
    cluster: &Arc<Cluster>,
    topic: &str,
    shares: usize,
) -> Result<VecDeque<Record>, Error> {
    let (mut records, mut bytes) = (VecDeque::new(), 0);
    let ends = match cluster.require_topic(topic).await {
        Err(client::Error::UnknownTopic { .. }) => return Ok(records),
        info => reader::find_ends(cluster, topic, info?.partitions.len()).await?,
    };
    let options =
        ConsumerOptions { fetch_bytes_max: limits::FETCH_BYTES, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(cluster.clone(), options);
    let filled: Vec<i32> = ends.keys().map(|(_, partition)| *partition).collect();
    if !filled.is_empty() {
        consumer.assign(topic, &filled, StartAt::Earliest).await?;
    }
    for ((_, partition), end) in ends {
        consumer.stop_at(topic, partition, end);
    }
    let count = RECORDS_MAX.div_ceil(shares);
    // An open transaction may hide the end.
    while records.len() < count
        && bytes < limits::WRITE_BYTES / shares
        && let Some(batch) = best_effort(consumer.next()).await.transpose()?.flatten()
    {
        bytes += reader::append(&mut records, batch)?;
    }
    records.truncate(count);
    Ok(records)
}

/// Moves the good records to `good`, and describes the others. They fail no check, since the
/// pipeline may be past them.
pub(in crate::connect) fn sort_out(
    mut records: Vec<Record>,
    good: &mut Vec<Record>,
) -> Vec<String> {
    let all = records.len();
    good.extend(records.extract_if(.., |record| record.fault.is_none()));
    Vec::from_iter(records.first().map(|Record { origin, fault, .. }| {
        let (count, cause) = (records.len(), shorten(fault.as_deref().unwrap_or_default()));
        format!("bad records among the first {all}: {count}; the first is {origin}: {cause}")
    }))
}
