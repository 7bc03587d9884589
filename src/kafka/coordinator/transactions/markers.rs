//! Delivers a decided transaction's markers to the leaders of its partitions.

use crate::OFFSETS_TOPIC;
use crate::group::Groups;
use crate::limits::txn::MARKER_COMMIT_MS;
use crate::network::attempts::{Attempt, Attempts};
use crate::network::{Network, PeerRequest};
use crate::roles::Role;
use crate::runtime::topics::ImageTopics;
use crate::runtime::{Driver, Runtime};
use crate::txn::{Completion, Config, Request, TxnShard};
use futures::future::{BoxFuture, join_all};
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::env::backoff::Backoff;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, TopicPartition};
use purlin_metadata::{Cause, Draft, Image};
use purlin_replication::partition::late::Moment;
use purlin_replication::partition::{self, Marker, Partition};
use purlin_storage::AppendError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// First delay between attempts to write a marker, in milliseconds. It doubles.
const MARKER_BACKOFF_MS_MIN: u64 = 10;
/// Longest delay between attempts to write a marker, in milliseconds.
const MARKER_BACKOFF_MS_MAX: u64 = 500;

/// Writes markers on this node and on others.
#[derive(Debug)]
pub(super) struct Markers {
    /// The group coordinator, through which markers for the offsets topic are appended. Its `local`
    /// gives access to this node's metadata and partitions.
    pub(super) groups: Arc<Runtime<Groups>>,
    /// Calls other nodes. Without it, only this node's partitions can be written.
    pub(super) network: Option<Arc<Network>>,
    pub(super) config: Config,
    /// Numbers the calls that carry markers. A receiver can thus reject a delayed call that its
    /// sender has given up on.
    pub(super) attempts: Attempts,
}

impl Driver<TxnShard> for Markers {
    fn create(&self) -> TxnShard {
        TxnShard::new(self.config, Moment::now())
    }

    fn perform(&self, completion: Completion, epoch: LeaderEpoch) -> BoxFuture<'_, Request> {
        let Completion { id, producer, commit, bumps_epoch, mut partitions, exceeded_timeout_ms } =
            completion;
        // A `Mutant` is a deliberate bug that tests turn on, to prove that they would detect it.
        let marker = Marker {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            commit: commit || Mutant::AbortMarkedAsCommit.is_active(),
            coordinator_epoch: epoch.0,
            bumps_epoch,
        };
        Box::pin(async move {
            if let Some(timeout_ms) = exceeded_timeout_ms {
                let reason =
                    format!("its producer did not end it within its timeout of {timeout_ms} ms");
                let draft = Draft::new(kind::TRANSACTION_TIMED_OUT, SubjectKind::Transaction, &id)
                    .detail(format!("producer {}", producer.id));
                self.groups.local.metadata.record(Cause::rule(reason), draft);
            }
            if Mutant::CommitTorn.is_active() && partitions.len() > 1 {
                let torn = partitions.split_off(partitions.len() - 1);
                self.deliver(&Marker { commit: false, ..marker }, torn).await;
            }
            self.deliver(&marker, partitions).await;
            purlin_base::metrics::transaction_ended(commit);
            Request::MarkersWritten(id)
        })
    }
}

impl Markers {
    /// Returns once every partition has replicated the marker or no longer exists.
    async fn deliver(&self, marker: &Marker, mut partitions: Vec<TopicPartition>) {
        let mut backoff = Backoff::between(MARKER_BACKOFF_MS_MIN, MARKER_BACKOFF_MS_MAX);
        loop {
            let image = self.groups.local.metadata.image();
            let mut by_leader: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
            for name in std::mem::take(&mut partitions) {
                // A partition that the metadata lacks needs no marker. The topic existed when this
                // coordinator or an earlier one added it to the transaction, and this image is at
                // least as new as theirs was. The topic must therefore have been deleted.
                match image.partition(&name).map(|state| state.leader) {
                    Some(Some(leader)) => by_leader.entry(leader).or_default().push(name),
                    Some(None) => partitions.push(name),
                    None => {}
                }
            }
            let sends = by_leader
                .into_iter()
                .map(|(node, names)| self.send_to_leader(&image, node, marker, names));
            partitions.extend(join_all(sends).await.into_iter().flatten());
            if partitions.is_empty() {
                return;
            }
            backoff.wait().await;
        }
    }

    /// One attempt on one leader. Returns the partitions to retry.
    async fn send_to_leader(
        &self,
        image: &Image,
        leader: NodeId,
        marker: &Marker,
        names: Vec<TopicPartition>,
    ) -> Vec<TopicPartition> {
        let codes = if leader == self.groups.local.node_id {
            join_all(names.iter().map(|name| self.write_local(marker, name, None))).await
        } else {
            let Some(network) = &self.network else { return names };
            // If this node was removed from the cluster, it sends nothing, because it is about to
            // stop coordinating.
            let Some(local_broker) = image.broker(self.groups.local.node_id) else { return names };
            let with_epoch = |name: &TopicPartition| {
                let state = image.partition(name);
                (name.clone(), state.map_or(LeaderEpoch::NONE, |state| state.leader_epoch))
            };
            let request = |reply| PeerRequest::WriteFencedMarkers {
                marker: *marker,
                attempt: self.attempts.current(local_broker.id, local_broker.epoch),
                partitions: names.iter().map(with_epoch).collect(),
                reply,
            };
            let codes = tokio::select! {
                biased;
                codes = network.call(leader, request) => codes,
                () = self.wait_until_fenced(leader) => None,
            };
            if codes.is_none() {
                self.attempts.abandon();
            }
            codes.into_iter().flatten().map(ErrorCode::from_i16).collect()
        };
        // INVALID_PRODUCER_EPOCH means that a later epoch has written, so this transaction has
        // ended.
        let is_done = |code| matches!(code, ErrorCode::None | ErrorCode::InvalidProducerEpoch);
        let mut codes = codes.into_iter();
        names.into_iter().filter(|_| !codes.next().is_some_and(is_done)).collect()
    }

    /// Resolves once a node has lost its leaderships, so that a call need not run to its deadline.
    async fn wait_until_fenced(&self, node: NodeId) {
        loop {
            sleep(Duration::from_millis(MARKER_BACKOFF_MS_MAX)).await;
            if !self.groups.local.metadata.image().is_alive(node) {
                return;
            }
        }
    }

    /// Appends a marker to a partition that this node leads, and waits until it is replicated. If
    /// the marker comes from another node, `sent` has the call's attempt number, and the leader
    /// epoch that the sender expected. They let the append reject a delayed call that its sender
    /// has given up on.
    pub(super) async fn write_local(
        &self,
        marker: &Marker,
        name: &TopicPartition,
        sent: Option<(Attempt, LeaderEpoch)>,
    ) -> ErrorCode {
        use partition::Error as E;
        let local = &self.groups.local;
        // This waits if the node is just about to become the partition's leader.
        local.hold(&[Role::by_name(name.topic.as_str(), name.partition)]).await;
        let image = local.metadata.image();
        let topic = image.topic_by_name(name.topic.as_str());
        let Some(topic) = topic.filter(|topic| topic.partition(name.partition).is_some()) else {
            return ErrorCode::UnknownTopicOrPartition;
        };
        // A topic that is copied from another cluster needs no marker. The transaction is from
        // before the topic became a copy again (a failback), and the other cluster has ended it.
        if ImageTopics(&image).is_being_copied(topic.id) {
            return ErrorCode::None;
        }
        let Some(partition) = local.partitions.by_id(topic.id, name.partition) else {
            return ErrorCode::NotLeaderOrFollower;
        };
        match self.append(marker, &partition, sent).await {
            Ok(()) => ErrorCode::None,
            Err(E::Append(AppendError::InvalidProducerEpoch(_))) => ErrorCode::InvalidProducerEpoch,
            Err(E::Append(AppendError::CoordinatorFenced(_))) => {
                ErrorCode::TransactionCoordinatorFenced
            }
            Err(E::Append(_) | E::Storage(_)) => ErrorCode::KafkaStorageError,
            Err(E::Timeout) => ErrorCode::RequestTimedOut,
            Err(E::NotEnoughReplicas) => ErrorCode::NotEnoughReplicas,
            Err(E::NotEnoughReplicasAfterAppend) => ErrorCode::NotEnoughReplicasAfterAppend,
            Err(_) => ErrorCode::NotLeaderOrFollower,
        }
    }

    async fn append(
        &self,
        marker: &Marker,
        partition: &Partition,
        sent: Option<(Attempt, LeaderEpoch)>,
    ) -> Result<(), partition::Error> {
        let is_current = |epoch: LeaderEpoch| {
            sent.is_none_or(|(attempt, sent_to)| sent_to == epoch && self.attempts.admit(attempt))
        };
        let name = partition.topic_partition();
        let appended = if name.topic.as_str() == OFFSETS_TOPIC {
            // The marker goes through the group shard, which must apply it in log order.
            let shard = self.groups.loaded_shard(name.partition).await;
            shard.map_err(|_| partition::Error::NotLeader)?.append_marker(marker, &is_current)?
        } else {
            partition.transactions().append_marker(marker, LeaderEpoch::NONE, &is_current)?
        };
        partition
            .committed(&appended, Instant::now() + Duration::from_millis(MARKER_COMMIT_MS))
            .await
    }
}
