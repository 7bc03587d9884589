//! Reads single partitions from a cluster that may throttle its readers (KIP-219).
//!
//! A broker gives a reader that is over its quota no records, and mutes the connection for the time
//! that it names. That is no failure, so it does not count against the time for retries.

use super::request::TopicNaming;
use super::response;
use crate::Error;
use crate::cluster::{Cluster, Purpose};
use crate::error::check;
use bytes::Bytes;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::{FetchRequest, PartitionData};
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How long a reader waits while a quota lets nothing through.
pub const THROTTLED_MAX: Duration = Duration::from_secs(600);

/// The brokers that have throttled one reader.
#[derive(Debug, Default)]
pub struct Quota(Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<ThrottleState>>>>);

/// The state of one broker that throttles. Fetches lock it to take turns, because they would time
/// out if they were queued on a muted connection.
#[derive(Debug, Default)]
struct ThrottleState {
    /// The number of responses in a row without records. `total_delay` is the sum of the delays
    /// that they named.
    empty_responses: u32,
    total_delay: Duration,
}

impl Quota {
    /// Whether any broker has throttled this reader.
    pub fn was_throttled(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Sends a fetch of one partition, and waits out the delay that the response names. `None` if
    /// the quota has withheld the records; ask again then. `what` describes the fetch for an error
    /// message.
    pub async fn fetch(
        &self,
        cluster: &Cluster,
        node: NodeId,
        mut request: FetchRequest,
        what: impl Fn() -> String,
    ) -> Result<Option<PartitionData>, Error> {
        let known = self.0.lock().get(&node).cloned();
        let mut state = match known {
            Some(state) => Some(state.lock_owned().await),
            None => None,
        };
        // The fetch size is halved for each empty response in a row, because Kafka never sends a
        // response that is larger than the quota allows for a whole measurement window. Repeating
        // the same fetch could then fail for ever.
        let halvings = state.as_ref().map_or(0, |state| state.empty_responses.min(30));
        request.max_bytes = (request.max_bytes >> halvings).max(1);
        let (row, delay) = match send(cluster, node, &request, &what).await {
            // The broker began to throttle while this request was in flight, so the request may
            // have timed out on the muted connection. That counts as withheld, not as an error.
            Err(error)
                if error.is_retriable() && state.is_none() && self.0.lock().contains_key(&node) =>
            {
                return Ok(None);
            }
            response => response?,
        };
        if !delay.is_zero() {
            self.0.lock().entry(node).or_default();
            sleep(delay.min(THROTTLED_MAX)).await;
        } else if row.is_none() {
            return Err(Error::refused(what(), ErrorCode::LeaderNotAvailable, None));
        }
        let row = row.filter(|row| delay.is_zero() || !is_withheld(&request, row));
        match state.as_deref_mut() {
            Some(state) if row.is_some() => *state = ThrottleState::default(),
            Some(state) if state.total_delay > THROTTLED_MAX => {
                let cause = "its quota lets no batch through; raise consumer_byte_rate";
                return Err(Error::refused(what(), ErrorCode::PolicyViolation, Some(cause)));
            }
            Some(state) => {
                *state = ThrottleState {
                    empty_responses: state.empty_responses + 1,
                    total_delay: state.total_delay + delay,
                }
            }
            None => {}
        }
        Ok(row)
    }
}

async fn send(
    cluster: &Cluster,
    node: NodeId,
    request: &FetchRequest,
    what: impl Fn() -> String,
) -> Result<(Option<PartitionData>, Duration), Error> {
    let naming = TopicNaming::for_topics(request.topics.iter().map(|topic| topic.topic_id));
    let timeout = Duration::from_millis(cluster.options().request_timeout_ms);
    let connection = cluster.connection(node, Purpose::Fetch).await?;
    let response = response::send(cluster, &connection, request, naming, timeout, Vec::new).await?;
    check(response.error_code(), None, what)?;
    let delay = response.throttle();
    Ok((response.into_only_partition(), delay))
}

/// Whether a quota has withheld the records of `row`. Kafka leaves a throttled partition out of its
/// response, but Purlin leaves out only its records.
fn is_withheld(request: &FetchRequest, row: &PartitionData) -> bool {
    let mut requested = request.topics.iter().flat_map(|topic| &topic.partitions);
    request.min_bytes > 0
        && row.error_code.is_ok()
        && row.records.as_ref().is_none_or(Bytes::is_empty)
        && requested.any(|partition| partition.fetch_offset < row.high_watermark)
}
