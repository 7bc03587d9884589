//! Sends one Fetch request, and reads the batches of its response.

use super::partition::Position;
use super::{Batch, ConsumerOptions, Isolation, PartitionRequest};
use crate::Error;
use crate::cluster::{Cluster, Purpose};
use crate::error::check;
use crate::reader::{self, PartitionStatus, TopicNaming};
use bytes::Bytes;
use purlin_base::protocol::messages::fetch::{AbortedTransaction, FetchRequest, PartitionData};
use purlin_base::protocol::records::{
    BatchError, BatchHeader, BatchIter, ControlKind, ControlRecord, decode_records,
};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, ProducerId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct FetchResult {
    /// How long the broker asks the client to wait because of a quota.
    pub(super) throttle: Duration,
    pub(super) parts: Vec<PartitionResult>,
}

pub(super) struct PartitionResult {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    /// The offset that was requested.
    pub(super) offset: Offset,
    /// The epoch against which that offset was to be validated.
    pub(super) last_epoch: LeaderEpoch,
    /// The leader epoch with which the request was sent.
    pub(super) leader_epoch: LeaderEpoch,
    /// Whether a read-only replica has responded in place of the leader.
    pub(super) is_read_only: bool,
    pub(super) outcome: Result<FetchedBatches, Error>,
}

/// The batches of one partition in one response.
#[derive(Debug, Clone)]
pub(super) struct FetchedBatches {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    /// The offset of the next fetch, or `None` if there were no records.
    pub(super) next_offset: Option<Offset>,
    /// The leader epoch of the last complete batch.
    pub(super) last_epoch: LeaderEpoch,
    /// If the logs may diverge, the leader's latest epoch up to the requested one, and its end.
    pub(super) diverging: Option<(LeaderEpoch, Offset)>,
    pub(super) high_watermark: Offset,
    /// The high watermark, or the last stable offset with `read_committed`.
    pub(super) end: Offset,
    /// The size of the fetched batches, including those that have been read.
    pub(super) bytes: usize,
    /// Limits each batch after decompression.
    pub(super) decompressed_bytes_max: usize,
    /// The batches that have not been read yet.
    rest: Bytes,
    /// The aborted transactions still to come, the earliest last. `None` with `read_uncommitted`.
    aborted: Option<Vec<AbortedTransaction>>,
    /// The producers that are inside an aborted transaction at the current read position.
    producers_in_aborted_transaction: BTreeSet<ProducerId>,
}

pub(super) async fn fetch(
    cluster: &Cluster,
    node: NodeId,
    requested: &[PartitionRequest],
    options: &ConsumerOptions,
) -> Result<FetchResult, Error> {
    let connection = cluster.connection(node, Purpose::Fetch).await?;
    let naming = TopicNaming::for_topics(requested.iter().map(|wanted| wanted.topic_id));
    let request = build_request(requested, options);
    let slack = cluster.options().request_timeout_ms;
    let timeout = Duration::from_millis(options.fetch_wait_ms_max.saturating_add(slack));
    let topics = || requested.iter().map(|wanted| &*wanted.topic).collect();
    let response = reader::send(cluster, &connection, &request, naming, timeout, topics).await?;
    check(response.error_code(), None, || format!("fetching from broker {node}"))?;
    Ok(split_by_partition(requested, response, options))
}

fn build_request(requested: &[PartitionRequest], options: &ConsumerOptions) -> FetchRequest {
    let rows = requested.iter().map(|wanted| {
        let epoch = wanted.leader_epoch;
        let mut row =
            reader::fetch_row(wanted.partition, epoch, wanted.offset, options.partition_bytes_max);
        // If the leader epoch has risen since the last fetched batch, the broker is asked to check
        // for divergence (KIP-320). The client cannot tell from the epoch whether the election was
        // unclean, so any later leader may have replaced records.
        let may_diverge = reader::needs_validation(wanted.last_epoch, epoch);
        row.last_fetched_epoch = if may_diverge { wanted.last_epoch } else { LeaderEpoch::NONE };
        (&*wanted.topic, wanted.topic_id, row)
    });
    let wait_ms = i32::try_from(options.fetch_wait_ms_max).unwrap_or(i32::MAX);
    let mut request =
        reader::fetch_request(rows, wait_ms, options.fetch_bytes_min, options.fetch_bytes_max);
    request.isolation_level = options.isolation.to_i8();
    request
}

/// Splits a response into one result for each partition.
fn split_by_partition(
    requested: &[PartitionRequest],
    response: reader::Response,
    options: &ConsumerOptions,
) -> FetchResult {
    let throttle = response.throttle();
    let keys = requested
        .iter()
        .map(|request| (&*request.topic, request.topic_id, request.partition, request));
    let parts = response.into_partitions(keys).into_iter().map(|(request, data)| PartitionResult {
        topic: request.topic.clone(),
        partition: request.partition,
        offset: request.offset,
        last_epoch: request.last_epoch,
        leader_epoch: request.leader_epoch,
        is_read_only: request.is_read_only,
        outcome: fetched(request, data, options.isolation),
    });
    FetchResult { throttle, parts: parts.collect() }
}

/// Turns one partition of a response into its batches, or into the error that it reports.
pub(super) fn fetched(
    request: &PartitionRequest,
    data: PartitionData,
    isolation: Isolation,
) -> Result<FetchedBatches, Error> {
    let diverging = match PartitionStatus::of(&data) {
        PartitionStatus::Batches => None,
        PartitionStatus::Diverged(end) => {
            (end >= Offset::ZERO).then_some((data.diverging_epoch.epoch, end))
        }
        PartitionStatus::OutOfRange | PartitionStatus::Failed(_) => {
            let what = format!(
                "reading {}-{} at offset {}",
                request.topic, request.partition, request.offset
            );
            return Err(Error::refused(what, data.error_code, None));
        }
    };
    let (end, aborted) = match isolation {
        Isolation::ReadUncommitted => (data.high_watermark, None),
        Isolation::ReadCommitted => {
            let mut aborted = data.aborted_transactions.unwrap_or_default();
            aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
            (data.last_stable_offset, Some(aborted))
        }
    };
    let records = data.records.unwrap_or_default();
    // The headers give the next offset. The records are decoded only when they are read.
    let mut next_offset = None;
    let mut last_epoch = LeaderEpoch::NONE;
    let mut iter = BatchIter::new(&records);
    let mut is_truncated = false;
    for batch in &mut iter {
        match batch {
            Ok((header, _)) => {
                next_offset = Some(header.next_offset().max(request.offset));
                last_epoch = header.leader_epoch;
            }
            // Brokers may truncate the last batch.
            Err(BatchError::Truncated { .. }) if next_offset.is_some() => is_truncated = true,
            Err(cause) => {
                // If valid batches precede the error, it is reported once they have been read.
                if next_offset.is_none() {
                    return Err(corrupt_batch_error(request, cause));
                }
            }
        }
    }
    let complete_bytes = iter.position();
    let rest = if is_truncated { records.slice(..complete_bytes) } else { records };
    Ok(FetchedBatches {
        topic: request.topic.clone(),
        partition: request.partition,
        next_offset,
        last_epoch,
        diverging,
        high_watermark: data.high_watermark,
        end,
        bytes: rest.len(),
        decompressed_bytes_max: purlin_base::limits::DECOMPRESSED_BYTES_MAX,
        rest,
        aborted,
        producers_in_aborted_transaction: BTreeSet::new(),
    })
}

fn corrupt_batch_error(request: &PartitionRequest, cause: BatchError) -> Error {
    Error::Corrupt {
        topic: request.topic.to_string(),
        partition: request.partition,
        offset: request.offset,
        cause,
    }
}

impl FetchedBatches {
    /// Whether nothing is left.
    pub(super) fn is_read(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next batch that has records for the application, or `None` when all are read. This
    /// advances `position`.
    pub(super) fn next_batch(&mut self, position: &mut Position) -> Option<Result<Batch, Error>> {
        while !self.rest.is_empty() && !position.is_finished() {
            match self.take_batch(position) {
                Ok(Some(batch)) => return Some(Ok(batch)),
                Ok(None) => {}
                Err(cause) => {
                    self.rest = Bytes::new();
                    return Some(Err(Error::Corrupt {
                        topic: self.topic.to_string(),
                        partition: self.partition,
                        offset: position.next_to_deliver,
                        cause,
                    }));
                }
            }
        }
        None
    }

    /// Consumes one batch. Returns `None` if it is a control batch, aborted, already delivered or
    /// past `stop_at`.
    fn take_batch(&mut self, position: &mut Position) -> Result<Option<Batch>, BatchError> {
        let header = BatchHeader::parse_checked(&self.rest)?;
        let bytes = self.rest.split_to(header.total_bytes());
        let from = position.next_to_deliver;
        let next = header.next_offset();
        let is_aborted = self.track_aborts(&header, &bytes)?;
        if next <= from {
            return Ok(None);
        }
        position.next_to_deliver = next;
        position.leader_epoch = header.leader_epoch;
        if header.is_control() || is_aborted {
            return Ok(None);
        }
        if position.stop_at.is_some_and(|end| header.base_offset >= end) {
            return Ok(None);
        }
        Ok(Some(Batch {
            topic: self.topic.clone(),
            partition: self.partition,
            header,
            from,
            upto: position.stop_at,
            records: decode_records(&bytes, self.decompressed_bytes_max)?,
        }))
    }

    /// Returns whether the batch belongs to an aborted transaction. It must be called for every
    /// batch, even a skipped one, because a fetch may begin at the marker of a transaction whose
    /// records came earlier.
    fn track_aborts(&mut self, header: &BatchHeader, bytes: &Bytes) -> Result<bool, BatchError> {
        let Some(aborted) = &mut self.aborted else { return Ok(false) };
        while let Some(next) = aborted.pop_if(|next| next.first_offset <= header.last_offset()) {
            self.producers_in_aborted_transaction.insert(next.producer_id);
        }
        if header.is_control() && is_abort_marker(bytes)? {
            self.producers_in_aborted_transaction.remove(&header.producer_id);
        }
        Ok(header.is_transactional()
            && self.producers_in_aborted_transaction.contains(&header.producer_id))
    }
}

fn is_abort_marker(bytes: &Bytes) -> Result<bool, BatchError> {
    let Some(record) = decode_records(bytes, purlin_base::limits::DECOMPRESSED_BYTES_MAX)?.next()
    else {
        return Ok(false);
    };
    let record = record?;
    let marker = ControlRecord::parse(record.key.as_deref(), record.value.as_deref())?;
    Ok(marker.kind == ControlKind::Abort)
}
