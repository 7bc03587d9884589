//! Writes a log as this controller would, so it can record only the versions that run.

use super::super::{admission, create_topics, registration};
use super::{FORMAT, Item, Log, RELEASED, records_of};
use crate::state::configs::ConfigResource;
use crate::state::handover::{self, ApprovedTransfers};
use crate::state::proposal::{Extension, Proposal};
use crate::state::recovery::Risk;
use crate::state::validated::{self, AddedTopic};
use crate::state::{
    AdmitNode, AllocateProducerIds, AlterConfigs, AlterPartitions, AlterReassignments,
    ChangeFencing, Command, ConfigAlteration, ConfigChange, ConfigMap, ConfigOp, ConfigOpKind,
    CreatePartitions, CreateTopics, DeleteTopics, Delta, ElectLeaders, ElectionKind, FencingChange,
    IsrChange, LeaderRecoveryState, MorePartitions, NewTopic, Partition, Reassignment,
    RegisterBroker, Response, State, Topic, TopicSelector, codec, features, growth, mirror,
    rebalance,
};
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};
use purlin_base::types::{
    BrokerEpoch, LeaderEpoch, NodeId, PartitionIndex, TimestampMs, TopicId, TopicName,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A partition, by its topic's name.
pub(super) type NamedPartition<'a> = (&'a str, PartitionIndex);

#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub(super) state: State,
    /// Whether successors count as behind, so that a clearance names no transfer.
    pub(super) withholds_approval: bool,
    items: Vec<Item>,
    topic_ids_used: u128,
}

impl Recorder {
    /// A cluster of the active nodes 1 to 4 that was created at this version.
    pub(super) fn founded(level: i16) -> Self {
        let mut recorder = Self::default();
        recorder.raise(level);
        (1..=4).for_each(|id| recorder.join(id, id));
        recorder
    }

    /// The same cluster, created at version 1 and then upgraded.
    pub(super) fn upgraded(level: i16) -> Self {
        let mut recorder = Self::founded(1);
        recorder.raise(level);
        recorder
    }

    pub(super) fn finish(self, name: &str) -> Log {
        Log { name: name.to_owned(), items: self.items }
    }

    pub(super) fn level(&self) -> i16 {
        self.state.metadata_version().level()
    }

    pub(super) fn now(&self) -> TimestampMs {
        TimestampMs(1_000 * (1 + self.items.len() as i64))
    }

    pub(super) fn epoch(&self, id: NodeId) -> BrokerEpoch {
        self.state.broker(id).map_or(BrokerEpoch(-1), |broker| broker.epoch)
    }

    pub(super) fn topic(&self, name: &str) -> &Topic {
        self.state.topic_by_name(name).expect(name)
    }

    pub(super) fn partition(&self, (name, index): NamedPartition<'_>) -> &Partition {
        self.topic(name).partition(index).unwrap()
    }

    pub(super) fn next_topic_id(&self) -> TopicId {
        TopicId((self.topic_ids_used + 1).to_be_bytes())
    }

    fn take_topic_id(&mut self) -> TopicId {
        let id = self.next_topic_id();
        self.topic_ids_used += 1;
        id
    }

    fn append(&mut self, item: Item) -> Response {
        let response = item.apply(&mut self.state, self.items.len() as u64);
        self.items.push(item);
        response
    }

    /// Appends an entry with its clearance, unless the metadata version lacks its feature.
    pub(super) fn write(&mut self, proposal: impl Into<Proposal>) -> Response {
        let proposal: Proposal = proposal.into();
        let version = self.state.metadata_version();
        if proposal.feature().is_some_and(|feature| !version.supports(feature)) {
            return Response::Nothing;
        }
        let mut approved_transfers = ApprovedTransfers::default();
        if proposal.may_transfer() && !self.withholds_approval {
            let mut after = self.state.clone();
            let mut delta = Delta::default();
            proposal.clone().apply(&mut after, 0, &mut delta);
            approved_transfers =
                handover::transfers(&self.state, &after, &delta).into_iter().collect();
        }
        let entry = proposal.with_approved_transfers(&self.state, approved_transfers);
        self.append(Item::Entry(codec::encode(FORMAT, &entry)))
    }

    /// Appends a command, or the outcome of its validation.
    pub(super) fn propose(&mut self, command: Command) -> Response {
        if !validated::needs_validation(&command) {
            return self.write(command);
        }
        let (entry, _) = validated::validate(&self.state, &command);
        let entry = growth::with_timestamp(entry, self.now());
        self.write(entry)
    }

    pub(super) fn restore(&mut self, state: &State) {
        self.append(Item::Snapshot(records_of(state)));
    }

    pub(super) fn raise(&mut self, level: i16) {
        if level > self.level() {
            self.propose(Command::UpdateFeatures(features::finalize(MetadataVersion(level))));
            assert_eq!(self.level(), level);
        }
    }

    /// Admits and starts a node at the address of the node `host`, which may be itself.
    pub(super) fn join(&mut self, id: i32, host: i32) {
        self.propose(Command::AdmitNode(AdmitNode { rpc: admission(host).rpc, ..admission(id) }));
        self.register(id, true);
        self.unfence(id);
    }

    pub(super) fn register(&mut self, id: i32, is_clean: bool) {
        let Some(rpc) = self.state.node(NodeId(id)).map(|node| node.rpc.clone()) else { return };
        let command = RegisterBroker {
            rpc,
            rack: Some((id % 2).to_string()),
            features: vec![(FEATURE_NAME.to_owned(), RELEASED)],
            now: self.now(),
            ..registration(id, self.items.len() as u8, is_clean)
        };
        self.propose(Command::RegisterBroker(command));
    }

    pub(super) fn change_fencing(&mut self, id: i32, fenced: bool, in_controlled_shutdown: bool) {
        let node_id = NodeId(id);
        let broker_epoch = self.epoch(node_id);
        let changes = vec![FencingChange { node_id, broker_epoch, fenced, in_controlled_shutdown }];
        self.propose(Command::ChangeFencing(ChangeFencing { changes }));
    }

    pub(super) fn fence(&mut self, ids: &[i32]) {
        ids.iter().for_each(|id| self.change_fencing(*id, true, false));
    }

    pub(super) fn unfence(&mut self, id: i32) {
        self.change_fencing(id, false, false);
    }

    pub(super) fn allocate_producer_ids(&mut self, id: i32) -> Response {
        let node_id = NodeId(id);
        let broker_epoch = self.epoch(node_id);
        self.propose(Command::AllocateProducerIds(AllocateProducerIds { node_id, broker_epoch }))
    }

    /// Creates a topic of one partition on these replicas. Without any, two partitions are placed.
    pub(super) fn create(&mut self, name: &str, replicas: &[i32], configs: &[(&str, &str)]) {
        let assignment = (!replicas.is_empty()).then(|| (PartitionIndex(0), nodes(replicas)));
        let config = |(key, value): &(&str, &str)| ((*key).to_owned(), Some((*value).to_owned()));
        let topic = NewTopic {
            name: name.to_owned(),
            id: self.take_topic_id(),
            partitions: -1,
            replication_factor: -1,
            assignments: assignment.into_iter().collect(),
            configs: configs.iter().map(config).collect(),
        };
        self.propose(Command::CreateTopics(CreateTopics {
            partitions_default: 2,
            replication_factor_default: -1,
            ..create_topics(vec![topic], false)
        }));
    }

    /// Adds a topic on node 1, as if it had passed validation.
    pub(super) fn add_validated(&mut self, name: &str, partitions: usize, configs: ConfigMap) {
        let topic = AddedTopic {
            name: TopicName::new(name).unwrap(),
            id: self.take_topic_id(),
            created_at: self.now(),
            replicas: vec![vec![NodeId(1)]; partitions],
            configs,
        };
        self.write(Extension::AddTopics(vec![topic]));
    }

    /// Adds one partition, which is placed unless it has an assignment.
    pub(super) fn grow(&mut self, name: &str, assignment: Option<Vec<NodeId>>) {
        let count = self.topic(name).partition_count() as i32 + 1;
        let assignments = assignment.map(|replicas| vec![replicas]);
        let topics = vec![MorePartitions { name: name.to_owned(), count, assignments }];
        self.propose(Command::CreatePartitions(CreatePartitions { topics, validate_only: false }));
    }

    pub(super) fn delete(&mut self, name: &str) {
        let topics = vec![TopicSelector::Name(name.to_owned())];
        self.propose(Command::DeleteTopics(DeleteTopics { topics }));
    }

    pub(super) fn set(&mut self, resource: ConfigResource, name: &str, value: &str) {
        let op = ConfigOp { name: name.into(), kind: ConfigOpKind::Set, value: Some(value.into()) };
        let change = ConfigChange::Incremental(vec![op]);
        let resources = vec![ConfigAlteration { resource, change }];
        self.propose(Command::AlterConfigs(AlterConfigs { resources, validate_only: false }));
    }

    /// The partition's leader, if it has one, asks for this ISR.
    pub(super) fn set_isr(
        &mut self,
        topic_partition: NamedPartition<'_>,
        isr: &[NodeId],
        lost: &[NodeId],
    ) {
        let partition = self.partition(topic_partition);
        let Some(node_id) = partition.leader else { return };
        let changes = vec![IsrChange {
            topic_id: self.topic(topic_partition.0).id,
            partition: topic_partition.1,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr.iter().map(|id| (*id, self.epoch(*id))).collect(),
            lost: lost.to_vec(),
            recovery: LeaderRecoveryState::Recovered,
        }];
        let broker_epoch = self.epoch(node_id);
        self.propose(Command::AlterPartitions(AlterPartitions { node_id, broker_epoch, changes }));
    }

    pub(super) fn elect(&mut self, kind: ElectionKind) {
        self.propose(Command::ElectLeaders(ElectLeaders { kind, partitions: None }));
    }

    /// Ends a recovery election in which only the replicas on active nodes took part.
    pub(super) fn elect_recovered(
        &mut self,
        topic_partition: NamedPartition<'_>,
        leader: NodeId,
        risk: Option<Risk>,
    ) {
        let partition = self.partition(topic_partition);
        let mut absent = partition.replicas.clone();
        absent.retain(|id| !self.state.is_active(*id));
        let topic = self.topic(topic_partition.0).id;
        let epoch = partition.partition_epoch;
        let election = (topic, topic_partition.1, epoch, leader, self.epoch(leader), risk, absent);
        let command = from_fields(&(vec![election], self.now()));
        self.write(Extension::ElectRecovered(command));
    }

    /// A reassignment of the cluster's own, which pins nothing. `None` cancels one.
    pub(super) fn reassign(
        &mut self,
        topic_partition: NamedPartition<'_>,
        replicas: Option<&[i32]>,
    ) -> Response {
        self.propose(Command::AlterReassignments(reassignment(topic_partition, replicas)))
    }

    /// An operator's reassignment.
    pub(super) fn assign(&mut self, topic_partition: NamedPartition<'_>, replicas: Option<&[i32]>) {
        self.rebalance(rebalance::Change::Assign(reassignment(topic_partition, replicas)));
    }

    /// Starts a move of self-healing.
    pub(super) fn heal(&mut self, topic_partition: NamedPartition<'_>, to: Vec<NodeId>) {
        let fields = (
            self.topic(topic_partition.0).id,
            topic_partition.1,
            self.partition(topic_partition).target(),
            to,
            0u64,
        );
        self.rebalance(rebalance::Change::Heal(rebalance::Heal::Moves(vec![from_fields(&fields)])));
    }

    pub(super) fn rebalance(&mut self, change: rebalance::Change) {
        self.write(Extension::Rebalance(change));
    }

    /// A step of the mirror `m`.
    pub(super) fn mirror(&mut self, step: mirror::Step) {
        self.write(Extension::Mirror(mirror::Change { mirror: "m".to_owned(), step }));
    }

    /// Makes the next topic a copy of the mirror `m`, whose source has no topic ids.
    pub(super) fn link_next_topic(&mut self) {
        self.mirror(mirror::Step::Create(Box::default(), Vec::new()));
        let origin = mirror::Origin {
            local_id: self.next_topic_id(),
            source_id: TopicId::ZERO,
            lineage: Default::default(),
            leader_epoch: LeaderEpoch(3),
            config_keys: Default::default(),
        };
        let now = self.now();
        self.mirror(mirror::Step::Link(vec![origin], now));
    }
}

pub(super) fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

pub(super) fn topic_resource(name: &str) -> ConfigResource {
    ConfigResource::Topic(TopicName::new(name).unwrap())
}

/// Builds a stored type whose fields are private, from a tuple of them in their stored order.
pub(super) fn from_fields<T: DeserializeOwned>(fields: &impl Serialize) -> T {
    codec::decode(FORMAT, &codec::encode(FORMAT, fields)).unwrap()
}

fn reassignment(
    (topic, partition): NamedPartition<'_>,
    replicas: Option<&[i32]>,
) -> AlterReassignments {
    let wanted = Reassignment { topic: topic.to_owned(), partition, replicas: replicas.map(nodes) };
    AlterReassignments { partitions: vec![wanted], allow_replication_factor_change: true }
}
