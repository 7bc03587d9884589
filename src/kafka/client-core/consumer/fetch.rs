//! Sends one Fetch request, and reads the batches of its response.

use super::partition::Position;
use super::{Batch, ConsumerOptions, Isolation, PartitionRequest};
use crate::Error;
use crate::cluster::{Cluster, Purpose};
use crate::requests::{self, FETCH_BY_NAME};
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, PartitionData,
};
use purlin_base::protocol::records::{
    BatchError, BatchHeader, BatchIter, ControlKind, ControlRecord, decode_records,
};
use purlin_base::types::bounds::EPOCH_GAP;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, ProducerId, TopicId};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

pub(super) struct FetchResult {
    pub(super) throttle_ms: u64,
    pub(super) parts: Vec<Part>,
}

pub(super) struct Part {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    /// The offset that was requested.
    pub(super) offset: Offset,
    pub(super) outcome: Result<Fetched, Error>,
}

/// The batches of one partition in one response.
#[derive(Debug, Clone)]
pub(super) struct Fetched {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    /// The offset of the next fetch, or `None` if there were no records.
    pub(super) next_offset: Option<Offset>,
    pub(super) last_epoch: LeaderEpoch,
    /// The offset at which the leader's log diverges from what was fetched before.
    pub(super) fork: Option<Offset>,
    /// The high watermark, or the last stable offset with `read_committed`.
    pub(super) end: Offset,
    pub(super) bytes: usize,
    /// Limits each batch after decompression.
    pub(super) decompressed_bytes_max: usize,
    rest: Bytes,
    /// The aborted transactions still to come, the earliest last. `None` with `read_uncommitted`.
    aborted: Option<Vec<AbortedTransaction>>,
    /// Producers whose open transaction at this point was aborted.
    aborting: BTreeSet<ProducerId>,
}

/// Whether fresh metadata or a little time may cure this fetch error. The errors that are retriable
/// for every request are not listed here.
pub fn may_pass(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::FetchSessionTopicIdError
    )
}

pub(super) fn is_out_of_range(error: &Error) -> bool {
    error.code() == Some(ErrorCode::OffsetOutOfRange)
}

pub(super) async fn fetch(
    cluster: &Cluster,
    node: NodeId,
    requested: &[PartitionRequest],
    options: &ConsumerOptions,
) -> Result<FetchResult, Error> {
    let connection = cluster.connection(node, Purpose::Fetch).await?;
    let by_name = requested.iter().any(|one| one.topic_id.is_zero());
    let version_max = if by_name { FETCH_BY_NAME } else { i16::MAX };
    let request = request(cluster, requested, options);
    let slack = cluster.options().request_timeout_ms;
    let timeout = Duration::from_millis(options.fetch_wait_ms_max.saturating_add(slack));
    let response = connection.call_within(&request, timeout, version_max);
    let topics = || requested.iter().map(|one| &*one.topic).collect();
    let response = cluster.unless_gone(&connection, topics, response).await?;
    if response.error_code != ErrorCode::None {
        return Err(Error::refused(
            format!("fetching from broker {node}"),
            response.error_code,
            None,
        ));
    }
    Ok(parts(requested, response, options))
}

fn request(
    cluster: &Cluster,
    requested: &[PartitionRequest],
    options: &ConsumerOptions,
) -> FetchRequest {
    let rows = requested.iter().map(|one| {
        let epoch = cluster.leader(&one.topic, one.partition).map(|(_, epoch)| epoch);
        // A large jump in the epoch means a cut-over or a forced recovery, which may have replaced
        // records. The broker is then asked to check for divergence (KIP-320).
        let has_jumped =
            epoch.is_some_and(|epoch| epoch.0.saturating_sub(one.last_epoch.0) > EPOCH_GAP / 2);
        let epoch = epoch.unwrap_or(LeaderEpoch::NONE);
        let mut row =
            requests::fetch_row(one.partition, epoch, one.offset, options.partition_bytes_max);
        row.last_fetched_epoch = if has_jumped { one.last_epoch } else { LeaderEpoch::NONE };
        (&*one.topic, one.topic_id, row)
    });
    let wait_ms = i32::try_from(options.fetch_wait_ms_max).unwrap_or(i32::MAX);
    let mut request =
        requests::fetch(rows, wait_ms, options.fetch_bytes_min, options.fetch_bytes_max);
    request.isolation_level = options.isolation.to_i8();
    request
}

fn parts(
    requested: &[PartitionRequest],
    response: FetchResponse,
    options: &ConsumerOptions,
) -> FetchResult {
    // Later versions have ids in the place of names.
    let by_id = response.responses.iter().any(|topic| topic.topic.is_empty());
    let requested: HashMap<_, _> = requested
        .iter()
        .map(|one| ((topic_key(by_id, &one.topic, one.topic_id), one.partition), one))
        .collect();
    let mut parts = Vec::new();
    for topic in response.responses {
        let key = topic_key(by_id, &topic.topic, topic.topic_id);
        for data in topic.partitions {
            // What was not asked for is not read.
            if let Some(one) = requested.get(&(key, data.partition_index.0)) {
                parts.push(Part {
                    topic: one.topic.clone(),
                    partition: one.partition,
                    offset: one.offset,
                    outcome: fetched(one, data, options.isolation),
                });
            }
        }
    }
    let throttle_ms = u64::try_from(response.throttle_time_ms).unwrap_or(0);
    FetchResult { throttle_ms, parts }
}

/// The key that identifies a topic in a response: its id or its name.
fn topic_key(by_id: bool, name: &str, id: TopicId) -> (&str, TopicId) {
    if by_id { ("", id) } else { (name, TopicId::ZERO) }
}

pub(super) fn fetched(
    one: &PartitionRequest,
    data: PartitionData,
    isolation: Isolation,
) -> Result<Fetched, Error> {
    if data.error_code != ErrorCode::None {
        let what = format!("reading {}-{} at offset {}", one.topic, one.partition, one.offset);
        return Err(Error::refused(what, data.error_code, None));
    }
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
                (next_offset, last_epoch) =
                    (Some(header.next_offset().max(one.offset)), header.leader_epoch)
            }
            // Brokers may truncate the last batch.
            Err(BatchError::Truncated { .. }) if next_offset.is_some() => is_truncated = true,
            Err(cause) => {
                // If valid batches precede the error, it is reported once they have been read.
                if next_offset.is_none() {
                    return Err(corrupt(one, cause));
                }
            }
        }
    }
    let whole = iter.position();
    let rest = if is_truncated { records.slice(..whole) } else { records };
    Ok(Fetched {
        topic: one.topic.clone(),
        partition: one.partition,
        next_offset,
        last_epoch,
        fork: Some(data.diverging_epoch.end_offset).filter(|offset| *offset >= Offset::ZERO),
        end,
        bytes: rest.len(),
        decompressed_bytes_max: purlin_base::limits::DECOMPRESSED_BYTES_MAX,
        rest,
        aborted,
        aborting: BTreeSet::new(),
    })
}

fn corrupt(one: &PartitionRequest, cause: BatchError) -> Error {
    Error::Corrupt {
        topic: one.topic.to_string(),
        partition: one.partition,
        offset: one.offset,
        cause,
    }
}

impl Fetched {
    /// Whether nothing is left.
    pub(super) fn is_read(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next batch that has records for the reader; nothing when all are read.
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
                        offset: position.handed_out,
                        cause,
                    }));
                }
            }
        }
        None
    }

    fn take_batch(&mut self, position: &mut Position) -> Result<Option<Batch>, BatchError> {
        let header = BatchHeader::parse_checked(&self.rest)?;
        let bytes = self.rest.split_to(header.total_bytes());
        let from = position.handed_out;
        let next = header.next_offset();
        let is_aborted = self.track_aborts(&header, &bytes)?;
        if next <= from {
            return Ok(None);
        }
        position.handed_out = next;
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

    /// Returns whether the batch belongs to an aborted transaction. Must see every batch: a fetch
    /// may begin at the marker of a transaction whose records came earlier.
    fn track_aborts(&mut self, header: &BatchHeader, bytes: &Bytes) -> Result<bool, BatchError> {
        let Some(aborted) = &mut self.aborted else { return Ok(false) };
        while let Some(next) = aborted.pop_if(|next| next.first_offset <= header.last_offset()) {
            self.aborting.insert(next.producer_id);
        }
        if header.is_control() && is_abort(bytes)? {
            self.aborting.remove(&header.producer_id);
        }
        Ok(header.is_transactional() && self.aborting.contains(&header.producer_id))
    }
}

fn is_abort(bytes: &Bytes) -> Result<bool, BatchError> {
    let Some(record) = decode_records(bytes, purlin_base::limits::DECOMPRESSED_BYTES_MAX)?.next()
    else {
        return Ok(false);
    };
    let record = record?;
    let marker = ControlRecord::parse(record.key.as_deref(), record.value.as_deref())?;
    Ok(marker.kind == ControlKind::Abort)
}
