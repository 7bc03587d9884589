//! Builds Fetch requests, and chooses how they identify topics. It does no I/O.

use bytes::Bytes;
use purlin_admin_api::tags::COPIER_TAG;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

/// The last version of Fetch that names topics.
pub const FETCH_BY_NAME: i16 = 12;

/// How a fetch and its response identify topics (KIP-516).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicNaming {
    /// The version is at most [`FETCH_BY_NAME`].
    ByName,
    /// The version is a later one, which has ids in the place of names.
    ById,
}

impl TopicNaming {
    /// The naming for a fetch of these topics. If any topic has no id, all are identified by name.
    pub fn for_topics(ids: impl IntoIterator<Item = TopicId>) -> Self {
        if ids.into_iter().any(TopicId::is_zero) { Self::ByName } else { Self::ById }
    }

    pub(super) fn version_max(self) -> i16 {
        match self {
            Self::ByName => FETCH_BY_NAME,
            Self::ById => i16::MAX,
        }
    }

    /// Returns a key for matching a topic in a response with the request. It blanks the name or the
    /// id, whichever this naming does not send.
    pub(super) fn key(self, name: &str, id: TopicId) -> (&str, TopicId) {
        match self {
            Self::ByName => (name, TopicId::ZERO),
            Self::ById => ("", id),
        }
    }
}

/// Builds the row, or entry, for one partition of a [`fetch_request`].
pub fn fetch_row(index: i32, epoch: LeaderEpoch, from: Offset, bytes_max: usize) -> FetchPartition {
    FetchPartition {
        partition: PartitionIndex(index),
        current_leader_epoch: epoch,
        fetch_offset: from,
        partition_max_bytes: saturating_i32(bytes_max),
        ..Default::default()
    }
}

/// Builds a `read_uncommitted` fetch that uses no fetch session. The rows of one topic must be
/// adjacent in `rows`.
pub fn fetch_request<'a>(
    rows: impl IntoIterator<Item = (&'a str, TopicId, FetchPartition)>,
    max_wait_ms: i32,
    bytes_min: usize,
    bytes_max: usize,
) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (name, topic_id, row) in rows {
        match topics.last_mut() {
            Some(last) if *last.topic == *name => last.partitions.push(row),
            _ => {
                let topic = Str::from(name);
                let partitions = vec![row];
                topics.push(FetchTopic { topic, topic_id, partitions, ..Default::default() });
            }
        }
    }
    let min_bytes = saturating_i32(bytes_min);
    let max_bytes = saturating_i32(bytes_max);
    FetchRequest { max_wait_ms, min_bytes, max_bytes, topics, ..Default::default() }
}

/// As [`fetch_request`], for a mirror or a backup. The request carries the tagged field
/// `COPIER_TAG`, which makes Purlin also return the empty batches that hold the idempotency keys of
/// HTTP producers.
pub fn copier_fetch_request<'a>(
    rows: impl IntoIterator<Item = (&'a str, TopicId, FetchPartition)>,
    max_wait_ms: i32,
    bytes_max: usize,
) -> FetchRequest {
    let mut request = fetch_request(rows, max_wait_ms, 1, bytes_max);
    request.unknown_tagged_fields.push(COPIER_TAG, Bytes::new());
    request
}

fn saturating_i32(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}
