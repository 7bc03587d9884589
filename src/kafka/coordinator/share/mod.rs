//! The stored delivery state of share groups (KIP-932), in `__share_group_state`.
//!
//! State is sharded by group. `share_state` is the pure state machine, `calls` reaches it from any
//! node, and `admin` combines it with the membership in `crate::group`.
//!
//! A partition leader claims a share-partition to become its owner, and gets a token that its
//! writes must carry. A dead letter is a record that the group has given up on, and that is copied
//! to a dead-letter topic. The job index stores the key hashes and delivery times of waiting
//! records, in pages, so that a new leader need not read them from the log.
//!
//! Invariants:
//! - A share-partition has one owner. A claim, a reset or a deletion fences every earlier token.
//! - An owner's writes apply in the order of their sequence numbers, so a late one undoes nothing.
//! - Leaders can claim a topic only after the group's coordinator has initialised it, so they
//!   cannot revive a deleted group.

mod admin;
mod backlogs;
mod calls;

pub use crate::error::Refusal;
pub use crate::share_state::api::ClaimedState;
pub use crate::share_state::api::DeadLetterMark;
pub use crate::share_state::api::ExpiredCount;
pub use crate::share_state::api::IndexPage;
pub use crate::share_state::api::Key;
pub use crate::share_state::api::Progress;
pub use crate::share_state::api::Range;
pub use crate::share_state::api::RecordState;
pub use crate::share_state::api::StateError;
pub use crate::share_state::api::Token;
pub use crate::share_state::api::Write;
pub(crate) use crate::share_state::api::{Holds, ListedPartition};
pub use crate::share_state::ranges::Ranges;
pub use admin::Reset;

use super::SHARE_STATE_TOPIC;
use super::group::Groups;
use super::network::Network;
use super::runtime::Runtime;
use super::runtime::topic::{Replicas, TopicSpec};
use crate::share_state::api::{Operation, Outcome};
use crate::share_state::machine;
use crate::share_state::store::Store;
use futures::future::join_all;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TopicId};
use purlin_metadata::state::configs::StaticConfigs;
use purlin_metadata::state::configs::share::ShareSettings;
use purlin_settings::config::BrokerConfig;
use purlin_settings::{SingleLayer, broker};
use std::collections::BTreeSet;
use std::sync::Arc;

/// This node's access to share groups.
#[derive(Debug)]
pub struct Shares {
    /// Runs the shards of `__share_group_state` that this node leads.
    pub(super) runtime: Runtime<Store>,
    /// The group coordinator, which has the groups' members.
    groups: Arc<Runtime<Groups>>,
    /// Reaches the shards that other nodes lead.
    network: Option<Arc<Network>>,
    /// The settings that this node was started with.
    statics: StaticConfigs,
    /// The operations that wait to be sent to each shard.
    queues: calls::Queues,
    /// The share-partitions that were recently reported to have a backlog.
    backlogs: backlogs::Backlogs,
}

impl Shares {
    pub(super) fn new(
        groups: Arc<Runtime<Groups>>,
        config: &BrokerConfig,
        network: Option<Arc<Network>>,
    ) -> Self {
        let replicas = broker::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR.get(config);
        let spec = TopicSpec {
            partitions: broker::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS.given(config),
            replicas: Replicas::UpTo(replicas),
            segment_bytes: broker::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES.get(config),
            min_insync_replicas: broker::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR.given(config),
        };
        Self {
            runtime: Runtime::new(groups.local.clone(), spec, Arc::new(machine::StoreDriver)),
            groups,
            network,
            statics: StaticConfigs(config.given().clone()),
            queues: calls::Queues::default(),
            backlogs: backlogs::Backlogs::default(),
        }
    }

    /// The settings in force for a group.
    pub fn settings(&self, group: &str) -> ShareSettings {
        let local = &self.runtime.local;
        let image = local.metadata.image();
        let broker = image.config_layers(None, local.node_id, &self.statics);
        ShareSettings::of(image.state(), &broker, group)
    }

    /// The value of `group.share.max.share.sessions` on this node.
    pub fn sessions_max(&self) -> usize {
        broker::GROUP_SHARE_MAX_SHARE_SESSIONS.get(&SingleLayer(Some(&self.statics.0)))
    }

    /// Reads a share-partition, and becomes its only writer.
    pub async fn claim(
        self: &Arc<Self>,
        key: Key,
        leader_epoch: LeaderEpoch,
    ) -> Result<(ClaimedState, ExpiredCount), StateError> {
        match self.run(Operation::Load { key, leader_epoch }).await? {
            Outcome::Loaded(claimed, expired) => Ok((claimed, expired)),
            _ => Err(StateError::Unavailable),
        }
    }

    /// The partition's leader epoch from when the group first read its topic, if that is known.
    pub async fn initial_epoch(
        self: &Arc<Self>,
        key: &Key,
    ) -> Result<Option<LeaderEpoch>, StateError> {
        match self.run(Operation::InitialEpoch { key: key.clone() }).await? {
            Outcome::InitialEpoch(epoch) => Ok(epoch),
            _ => Err(StateError::Unavailable),
        }
    }

    /// The pages of a share-partition's job index, in ascending order.
    pub async fn read_index(
        self: &Arc<Self>,
        key: &Key,
        token: Token,
    ) -> Result<Vec<IndexPage>, StateError> {
        let mut all = Vec::new();
        let mut rest = Some(Offset::ZERO);
        while let Some(from) = rest {
            let outcome = self.run(Operation::ReadIndex { key: key.clone(), token, from }).await?;
            let Outcome::Index { pages, next } = outcome else {
                return Err(StateError::Unavailable);
            };
            all.extend(pages);
            rest = next;
        }
        Ok(all)
    }

    /// Stores a change, and waits until it is replicated. Returns whether the job index had space
    /// for all `pages`. `expired` counts the records that left the log before the group finished
    /// them.
    pub async fn write(
        self: &Arc<Self>,
        write: Write,
        expired: ExpiredCount,
        pages: Vec<IndexPage>,
    ) -> Result<bool, StateError> {
        let operation = if !pages.is_empty() {
            Operation::WriteIndex(write, expired, pages)
        } else if expired.count > 0 {
            Operation::Expire(write, expired)
        } else {
            Operation::Write(write)
        };
        Ok(self.run(operation).await? == Outcome::Done)
    }

    /// Verifies that `token` still owns the share-partition.
    pub async fn check(self: &Arc<Self>, key: Key, token: Token) -> Result<(), StateError> {
        self.run(Operation::Check { key, token }).await.map(drop)
    }

    /// The offset ranges of the records that wait for their dead letters, in ascending order. Only
    /// those within `first..=last` are sure to be included. Fails unless the owner with `token` may
    /// write those letters to `topic` now.
    pub async fn due_letters(
        self: &Arc<Self>,
        key: Key,
        token: Token,
        topic: TopicId,
        [first, last]: [Offset; 2],
    ) -> Result<Vec<Range>, StateError> {
        match self.run(Operation::DueLettersIn { key, token, topic, first, last }).await? {
            Outcome::DueLetters(ranges) => Ok(ranges),
            _ => Err(StateError::Unavailable),
        }
    }

    /// Asks each shard from which offsets the dead-letter partitions must be kept from deletion and
    /// compaction. The next owner of a share-partition may search from there for the dead letters
    /// that its predecessor wrote, so that it does not write them twice. Returns `None` unless all
    /// shards respond. The caller bounds the wait.
    pub async fn holds(self: &Arc<Self>) -> Option<Vec<Holds>> {
        let image = self.runtime.local.metadata.image();
        let Some(topic) = image.topic_by_name(SHARE_STATE_TOPIC) else { return Some(Vec::new()) };
        let calls: Vec<_> =
            topic.partitions().map(|(shard, _)| self.submit(shard, Operation::Holds)).collect();
        let holds = |outcome| match outcome {
            Ok(Outcome::Holds(holds)) => Some(holds),
            _ => None,
        };
        join_all(calls).await.into_iter().map(holds).collect()
    }

    /// The share-partitions whose partitions this node leads, from the shards that respond.
    pub async fn list_led_here(self: &Arc<Self>) -> Vec<ListedPartition> {
        let image = self.runtime.local.metadata.image();
        let Some(topic) = image.topic_by_name(SHARE_STATE_TOPIC) else { return Vec::new() };
        let nodes: BTreeSet<NodeId> =
            topic.partitions().filter_map(|(_, partition)| partition.leader).collect_tree();
        let lists = join_all(nodes.into_iter().map(|node| self.list_from(node))).await;
        lists.into_iter().flatten().collect()
    }
}

/// The state machine alone, for the simulation of delivery.
pub mod pure {
    pub use crate::share_state::api::{Operation, Outcome};
    pub use crate::share_state::store::{Batch, Store};
}
