//! Prefers metadata from a node with a quorum to that of a read-only node, which is cut off from
//! the majority and serves reads from its own, possibly outdated, replicas.

use super::Cluster;
use crate::connection::Connection;
use crate::{Address, Error};
use futures::future::select_ok;
use purlin_admin_api::tags::NO_QUORUM_TAG;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long the client searches for a broker with a quorum, after it got metadata from a read-only
/// node.
const CLIENT_SEARCH_MS: u64 = 1_000;

/// Milliseconds after a failed search for a broker with a quorum, before the next one.
const CLIENT_SEARCH_PAUSE_MS: u64 = 2_000;

/// Whether the response is from a node without a quorum, whose metadata may be of any age.
pub(super) fn lacks_quorum(response: &MetadataResponse) -> bool {
    response.unknown_tagged_fields.get(NO_QUORUM_TAG).is_some()
}

/// Whether the response is from a read-only node. Such a node may show that by listing a
/// partition's leader as offline.
fn is_read_only(response: &MetadataResponse) -> bool {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    lacks_quorum(response)
        || partitions.any(|partition| partition.offline_replicas.contains(&partition.leader_id))
}

impl Cluster {
    /// Refreshes all topics, for a caller that acts on the absence of a topic. Fails retriably
    /// unless the broker has a quorum.
    #[doc(hidden)]
    pub async fn refresh_from_quorum(&self) -> Result<(), Error> {
        if lacks_quorum(&self.request_metadata(None, false).await?) {
            let why = "the broker has no quorum, so it may not know all of them";
            return Err(Error::refused("the topics", ErrorCode::LeaderNotAvailable, Some(why)));
        }
        Ok(())
    }

    /// Returns `response`, unless it is from a read-only node and another broker has a quorum.
    pub(super) async fn prefer_majority(
        &self,
        request: &MetadataRequest,
        response: MetadataResponse,
    ) -> MetadataResponse {
        let pause = Duration::from_millis(CLIENT_SEARCH_PAUSE_MS);
        if !is_read_only(&response)
            || self.lock().quorum_search_failed_at.is_some_and(|at| at.elapsed() < pause)
        {
            return response;
        }
        let listed = response.brokers.iter().filter_map(|broker| {
            Some(Address::new(broker.host.to_string(), u16::try_from(broker.port).ok()?))
        });
        let mut addresses = self.options.bootstrap.clone();
        for address in listed.take(crate::limits::CLIENT_BROKERS_MAX) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        // `select_ok` panics on an empty list. This one is never empty, because `connect` refuses
        // an empty bootstrap list.
        let attempts =
            addresses.iter().map(|address| Box::pin(self.query_if_current(address, request)));
        match timeout(Duration::from_millis(CLIENT_SEARCH_MS), select_ok(attempts)).await {
            Ok(Ok(((connection, current), _))) if current.cluster_id == response.cluster_id => {
                // `any` is the connection for requests that any broker can serve.
                self.lock().any = Some(connection);
                current
            }
            _ => {
                self.lock().quorum_search_failed_at = Some(Instant::now());
                response
            }
        }
    }

    /// Asks one broker for metadata. Fails if the broker does not respond or is read-only.
    async fn query_if_current(
        &self,
        address: &Address,
        request: &MetadataRequest,
    ) -> Result<(Connection, MetadataResponse), ()> {
        let connection = self.open(address).await.map_err(drop)?;
        let response = connection.call(request).await.map_err(drop)?;
        if is_read_only(&response) { Err(()) } else { Ok((connection, response)) }
    }
}
