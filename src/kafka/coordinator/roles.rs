//! Delays ("holds") a request while the metadata names this node as a partition's leader, but the
//! node has not yet taken up that leadership (a "role").
//!
//! Clients see new metadata at once, but the node still has to open its partitions and become their
//! leader. Coordinators and the schema registry are covered too, because they run on the leaders of
//! internal partitions.
//!
//! Invariants:
//! - Nothing waits for a role that the metadata gives to another node, or that this node has tried
//!   and failed to take.
//! - The timeout runs from when the node fell behind its metadata. Several holds of one request
//!   therefore share one deadline. If a hung disk keeps the node behind past that deadline,
//!   requests are no longer delayed.

use futures::future::{BoxFuture, Either, Ready, ready};
use purlin_base::types::{NodeId, PartitionIndex, TopicId};
use purlin_metadata::{Handle, Image};
use purlin_replication::partition::Table;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The longest hold. It is far below clients' timeouts, because a hold also delays the connection's
/// later requests.
const HOLD_MAX: Duration = Duration::from_secs(2);

/// How often a hold checks its own roles. The node may take or lose one of them before it has
/// caught up with the metadata for all partitions.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The leadership of one partition, as a request names it.
#[derive(Debug, Clone, Copy)]
pub struct Role<'a> {
    name: &'a str,
    id: TopicId,
    index: PartitionIndex,
}

impl<'a> Role<'a> {
    pub fn by_name(name: &'a str, index: PartitionIndex) -> Self {
        Self::by_either(name, TopicId::ZERO, index)
    }

    pub fn by_id(id: TopicId, index: PartitionIndex) -> Self {
        Self::by_either("", id, index)
    }

    /// The name counts only if the id is zero, as in the older versions of a request.
    pub fn by_either(name: &'a str, id: TopicId, index: PartitionIndex) -> Self {
        Self { name, id, index }
    }
}

/// Compares the roles that a node was given with those that it has taken.
#[derive(Debug, Clone, Copy)]
pub struct Roles<'a> {
    node: NodeId,
    metadata: &'a Handle,
    partitions: &'a Table,
}

impl<'a> Roles<'a> {
    pub fn new(node: NodeId, metadata: &'a Handle, partitions: &'a Table) -> Self {
        Self { node, metadata, partitions }
    }

    /// Waits while the node is about to take any of `roles`. Returns false on a timeout. A node
    /// that is up to date neither iterates over `roles` nor allocates.
    pub fn hold<'r: 'a>(
        self,
        roles: impl IntoIterator<Item = Role<'r>>,
    ) -> Either<Ready<bool>, BoxFuture<'a, bool>> {
        let Some(since) = self.metadata.partitions_behind_since() else {
            return Either::Left(ready(true));
        };
        let image = self.metadata.image();
        let pending: Vec<Role<'r>> =
            roles.into_iter().filter(|role| self.is_pending(&image, *role)).collect();
        Either::Right(Box::pin(self.wait(pending, since + HOLD_MAX)))
    }

    async fn wait(self, mut pending: Vec<Role<'a>>, deadline: Instant) -> bool {
        while !pending.is_empty() {
            let now = Instant::now();
            if now >= deadline {
                return false;
            }
            let next_check = deadline.min(now + CHECK_INTERVAL);
            if timeout_at(next_check, self.metadata.wait_partitions_caught_up()).await.is_ok() {
                break;
            }
            let image = self.metadata.image();
            pending.retain(|role| self.is_pending(&image, *role));
        }
        true
    }

    /// Whether the metadata makes this node the leader, in an epoch that the local partition has
    /// not reached yet.
    fn is_pending(self, image: &Image, Role { name, id, index }: Role<'_>) -> bool {
        let topic = if id.is_zero() { image.topic_by_name(name) } else { image.topic_by_id(id) };
        let Some(topic) = topic else { return false };
        let Some(state) = topic.partition(index) else { return false };
        let local_leadership = || self.partitions.by_id(topic.id, index)?.leadership();
        state.leader == Some(self.node)
            && local_leadership().is_none_or(|(epoch, _)| epoch < state.leader_epoch)
    }
}
