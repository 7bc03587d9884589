//! The client side of replica audits, in which a partition's leader compares its replicas. The
//! requests are Purlin's own, and travel in a tagged field of DescribeCluster.

use super::errors::check;
use crate::partition::TopicPartition;
use crate::{Cluster, Error, requests};
use purlin_admin_api::audit::{Outcome, Reply, Request, Status, Target, TierCheck};
use purlin_admin_api::tags::VERIFY_TAG;
use purlin_base::env::rng;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Milliseconds that `cluster verify` tries to reach a partition's leader.
const LEADER_WAIT_MS: u64 = 15_000;

/// The name of the operation, for error messages.
const SUBJECT: &str = "verifying replicas";

/// Compares the replicas of partitions, and lets an operator clear a node's reports of lost
/// records.
#[derive(Debug, Clone, Copy)]
pub struct Audits<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Audits<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// The partitions of one topic, or of all. Empty for an unknown topic.
    pub async fn targets(self, topic: Option<&str>) -> Result<Vec<Target>, Error> {
        let request = request_for(&Request::List { topic: topic.map(str::to_owned) });
        match reply_of(SUBJECT, &self.cluster.ask_any(&request).await?)? {
            Reply::Partitions(targets) => Ok(targets),
            _ => Err(unexpected(SUBJECT)),
        }
    }

    /// Has the partition's leader audit it, and asks the new leader if the leadership moves. `tier`
    /// says how the data in object storage is checked. `progress` gets the bytes read so far.
    pub async fn verify(
        self,
        target: &Target,
        bytes_per_second: Option<u64>,
        tier: TierCheck,
        progress: &dyn Fn(u64),
    ) -> Result<Outcome, Error> {
        let Target { topic, partition, mut leader } = target.clone();
        // The request is repeated until the audit is done, each time with this same token.
        let token = u64::from(rng::positive_i32().unsigned_abs());
        let request =
            request_for(&Request::Verify { topic, partition, token, bytes_per_second, tier });
        let incomplete = |why: String| Ok(Outcome::bare(Status::Incomplete, Some(why)));
        let mut backoff = self.cluster.backoff();
        let mut last_progress = Instant::now();
        loop {
            let Some(node) = leader else { return incomplete("it has no leader".to_owned()) };
            let why = match self.query_node(SUBJECT, node, &request).await {
                Ok(Reply::Done(outcome)) => return Ok(outcome),
                Ok(Reply::Running { bytes }) => {
                    progress(bytes);
                    last_progress = Instant::now();
                    continue;
                }
                Ok(_) => format!("node {node} no longer leads it"),
                Err(error) if error.is_retriable() => error.to_string(),
                Err(error) => return Err(error),
            };
            if last_progress.elapsed() >= Duration::from_millis(LEADER_WAIT_MS) {
                return incomplete(why);
            }
            backoff.wait().await;
            let current = self.targets(Some(&target.topic)).await?;
            let Some(current) = current.iter().find(|listed| listed.partition == partition) else {
                return incomplete("the topic was deleted".to_owned());
            };
            leader = current.leader.or(leader);
            // The leader may be a broker that this client has not heard of.
            self.cluster.refresh(Some(&[])).await?;
        }
    }

    /// Clears one node's reports of lost records in these partitions, or in all with `None`.
    /// Returns the partitions that had such a report.
    pub async fn acknowledge_loss(
        self,
        node: NodeId,
        partitions: Option<BTreeMap<String, Vec<i32>>>,
    ) -> Result<Vec<TopicPartition>, Error> {
        const SUBJECT: &str = "acknowledging a loss";
        let request = request_for(&Request::AcknowledgeLoss { partitions });
        match self.query_node(SUBJECT, node, &request).await? {
            Reply::Acknowledged(cleared) => Ok(cleared),
            _ => Err(unexpected(SUBJECT)),
        }
    }

    async fn query_node(
        self,
        subject: &str,
        node: NodeId,
        request: &DescribeClusterRequest,
    ) -> Result<Reply, Error> {
        reply_of(subject, &self.cluster.broker(node).await?.call(request).await?)
    }
}

fn request_for(request: &Request) -> DescribeClusterRequest {
    requests::command(VERIFY_TAG, request)
}

/// Extracts the reply from the response's tagged field. `subject` names the operation in errors.
fn reply_of(subject: &str, response: &DescribeClusterResponse) -> Result<Reply, Error> {
    let refused = |code, message: &str| Error::refused(subject.to_owned(), code, Some(message));
    check(subject.to_owned(), response.error_code, response.error_message.as_deref())?;
    let unsupported = |message| refused(ErrorCode::UnsupportedVersion, message);
    let json = response.unknown_tagged_fields.get(VERIFY_TAG).ok_or_else(|| {
        unsupported(
            "this broker has no replica audit; upgrade every node, then run `purlin cluster \
             upgrade finalize`",
        )
    })?;
    match serde_json::from_slice(json) {
        Ok(Reply::Refused(message)) => Err(refused(ErrorCode::InvalidRequest, &message)),
        Ok(reply) => Ok(reply),
        Err(_) => Err(unsupported("the response is not understood; upgrade this tool")),
    }
}

fn unexpected(subject: &str) -> Error {
    Error::refused(subject, ErrorCode::UnknownServerError, Some("the broker sent another response"))
}
