//! Sends a Fetch request, matches the rows of its response to the request, and classifies each. A
//! row is the response's entry for one partition.

use super::request::{FETCH_BY_NAME, TopicNaming};
use crate::Error;
use crate::cluster::Cluster;
use crate::connection::Connection;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::{FetchRequest, FetchResponse, PartitionData};
use purlin_base::types::{Offset, TopicId};
use std::collections::HashMap;
use std::time::Duration;

/// Sends a fetch, and waits for its response unless the metadata shows meanwhile that the broker
/// was replaced. `topics` lists the request's topics: [`Cluster::unless_gone`] also gives up on a
/// broker that leads none of their partitions. `naming` says whether the request identifies topics
/// by name or by id, but a broker that is too old for ids always gets names.
pub async fn send<'a>(
    cluster: &Cluster,
    connection: &Connection,
    request: &FetchRequest,
    naming: TopicNaming,
    timeout: Duration,
    topics: impl Fn() -> Vec<&'a str>,
) -> Result<Response, Error> {
    let version_max = naming.version_max();
    let is_by_name = connection.version_of::<FetchRequest>(version_max) <= Some(FETCH_BY_NAME);
    let naming = if is_by_name { TopicNaming::ByName } else { TopicNaming::ById };
    let call = connection.call_within(request, timeout, version_max);
    let message = cluster.unless_gone(connection, topics, call).await?;
    Ok(Response::new(message, naming))
}

/// A broker's response to a fetch.
#[derive(Debug)]
pub struct Response {
    message: FetchResponse,
    naming: TopicNaming,
}

impl Response {
    /// Wraps a message whose version identifies topics as `naming` says.
    pub fn new(message: FetchResponse, naming: TopicNaming) -> Self {
        Self { message, naming }
    }

    /// How the response identifies topics. If it does so by name, the records may come from a topic
    /// that was re-created under that name.
    pub fn naming(&self) -> TopicNaming {
        self.naming
    }

    /// The error of the whole request.
    pub fn error_code(&self) -> ErrorCode {
        self.message.error_code
    }

    /// The fetch session, or 0 for none (KIP-227).
    pub fn session_id(&self) -> i32 {
        self.message.session_id
    }

    /// Whether the broker has lost the fetch session, so that the next request must open one.
    pub fn is_session_lost(&self) -> bool {
        matches!(
            self.message.error_code,
            ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch
        )
    }

    /// How long the broker mutes the connection because of a quota (KIP-219).
    pub fn throttle(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.message.throttle_time_ms).unwrap_or(0))
    }

    /// Whether a quota has withheld all partitions, so that their absence says nothing about them.
    pub fn is_withheld(&self) -> bool {
        self.message.throttle_time_ms > 0 && self.message.responses.is_empty()
    }

    /// The row of a fetch of one partition, unless the broker has left it out.
    pub fn into_only_partition(self) -> Option<PartitionData> {
        self.message.responses.into_iter().flat_map(|topic| topic.partitions).next()
    }

    /// Pairs each row with the caller's key for it, in the order of the response. `requested` has
    /// each partition's topic name, topic id, index and key. Rows of other partitions are dropped.
    /// If `requested` lists a partition twice, the second key is used.
    pub fn into_partitions<'a, K: Copy>(
        self,
        requested: impl IntoIterator<Item = (&'a str, TopicId, i32, K)>,
    ) -> Vec<(K, PartitionData)> {
        let naming = self.naming;
        let keys: HashMap<_, _> = requested
            .into_iter()
            .map(|(name, id, index, key)| ((naming.key(name, id), index), key))
            .collect();
        let mut rows = Vec::new();
        for topic in self.message.responses {
            let topic_key = naming.key(&topic.topic, topic.topic_id);
            for data in topic.partitions {
                if let Some(key) = keys.get(&(topic_key, data.partition_index.0)) {
                    rows.push((*key, data));
                }
            }
        }
        rows
    }
}

/// What a fetch response says of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionStatus {
    /// The row has the log's offsets, and its batches from the requested offset on, if any.
    Batches,
    /// The request's `last_fetched_epoch` ends at this offset in the leader's log, which has other
    /// records from there on (KIP-320).
    Diverged(Offset),
    /// The requested offset is outside of the log.
    OutOfRange,
    /// The broker refused otherwise. [`Failure`](super::Failure) says whether a retry may help.
    Failed(ErrorCode),
}

impl PartitionStatus {
    /// Classifies a row without reading its records.
    pub fn of(data: &PartitionData) -> Self {
        match data.error_code {
            ErrorCode::None if data.diverging_epoch.end_offset == Offset::NONE => Self::Batches,
            ErrorCode::None => Self::Diverged(data.diverging_epoch.end_offset),
            ErrorCode::OffsetOutOfRange => Self::OutOfRange,
            code => Self::Failed(code),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::messages::fetch::{EpochEndOffset, FetchableTopicResponse};
    use purlin_base::types::PartitionIndex;

    fn topic(name: &str, topic_id: TopicId, indexes: &[i32]) -> FetchableTopicResponse {
        let row = |index: &i32| PartitionData {
            partition_index: PartitionIndex(*index),
            ..Default::default()
        };
        let partitions = indexes.iter().map(row).collect();
        FetchableTopicResponse { topic: name.into(), topic_id, partitions, ..Default::default() }
    }

    #[test]
    fn an_error_takes_precedence_over_a_diverging_epoch() {
        let fenced = ErrorCode::FencedLeaderEpoch;
        for (error_code, end_offset, expected) in [
            (ErrorCode::None, Offset::NONE, PartitionStatus::Batches),
            (ErrorCode::None, Offset::ZERO, PartitionStatus::Diverged(Offset::ZERO)),
            (ErrorCode::OffsetOutOfRange, Offset(7), PartitionStatus::OutOfRange),
            (fenced, Offset(7), PartitionStatus::Failed(fenced)),
        ] {
            let diverging_epoch = EpochEndOffset { end_offset, ..Default::default() };
            let data = PartitionData { error_code, diverging_epoch, ..Default::default() };
            assert_eq!(PartitionStatus::of(&data), expected);
        }
    }

    #[test]
    fn requested_rows_are_matched_in_the_order_of_the_response() {
        let id = TopicId([7; 16]);
        let zero = TopicId::ZERO;
        for (naming, responses) in [
            (TopicNaming::ByName, vec![topic("other", zero, &[0]), topic("a", zero, &[1, 2, 0])]),
            (TopicNaming::ById, vec![topic("", zero, &[0]), topic("", id, &[1, 2, 0])]),
        ] {
            let response = Response::new(FetchResponse { responses, ..Default::default() }, naming);
            let rows = response.into_partitions([("a", id, 0, 'x'), ("a", id, 1, 'y')]);
            let rows = Vec::from_iter(rows.iter().map(|(key, row)| (*key, row.partition_index.0)));
            assert_eq!(rows, [('y', 1), ('x', 0)], "{naming:?}");
        }
    }

    #[test]
    fn only_an_empty_throttled_response_is_withheld() {
        for (throttle_time_ms, responses, delay_ms, is_withheld) in [
            (-1, vec![], 0, false),
            (0, vec![], 0, false),
            (5, vec![], 5, true),
            (5, vec![topic("a", TopicId::ZERO, &[0])], 5, false),
        ] {
            let message = FetchResponse { throttle_time_ms, responses, ..Default::default() };
            let response = Response::new(message, TopicNaming::ByName);
            assert_eq!(response.throttle(), Duration::from_millis(delay_ms));
            assert_eq!(response.is_withheld(), is_withheld);
        }
    }
}
