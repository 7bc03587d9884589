//! The model's state: nodes, the controller's metadata, messages under way, and what was ever
//! committed.

use super::cases::Config;
use super::node::{Life, Node};
use super::planned::Change;
use super::recovery::{Decision, Shutdown};
use super::sights::Seen;
use super::storage::{Storage, Value};
use purlin_base::types::invariant::{EpochLeaders, PartitionImage, Violation};
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{
    BrokerEpoch, DirectoryId, IncarnationId, LeaderEpoch, NodeId, Offset, PartitionEpoch,
    PartitionIndex, TimestampMs, TopicId,
};
use purlin_metadata::state::handover::{ApprovedTransfers, PlannedChange};
use purlin_metadata::state::recovery::{LogReports, Recovery};
use purlin_metadata::state::{
    self, AdmitNode, AlterReassignments, ChangeFencing, Command, CreateTopics, Delta, Endpoint,
    FencingChange, NewTopic, Partition, Reassignment, RegisterBroker, Response, Topic, features,
};
use purlin_replication::replica::{FetchClaim, FetchReply, IsrProposal};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

pub const TOPIC: TopicId = TopicId([7; 16]);
pub const TOPIC_NAME: &str = "t";
pub const PARTITION: PartitionIndex = PartitionIndex(0);

/// The only voter, where the nodes of the model are none. It holds no replica, and never fails.
const OUTSIDE_VOTER: NodeId = NodeId(9);

fn directory(id: NodeId) -> DirectoryId {
    DirectoryId([u8::try_from(id.0).expect("few"); 16])
}

/// One applied state of the metadata, with what the model often asks of it.
#[derive(Debug)]
pub struct Image {
    pub state: state::State,
    pub partition: Partition,
    pub insync_min: usize,
    /// A hash of everything that can change in a run.
    key: u64,
}

impl Image {
    fn of(state: &state::State) -> Option<Self> {
        let topic = state.topic_by_id(TOPIC)?;
        let partition = topic.partition(PARTITION)?.clone();
        let mut hasher = DefaultHasher::new();
        (&partition, topic.bounds(PARTITION).commit, topic.open_risk(PARTITION)).hash(&mut hasher);
        state.metadata_version().hash(&mut hasher);
        for broker in state.brokers() {
            (broker.epoch, broker.fenced, broker.in_controlled_shutdown).hash(&mut hasher);
            state.last_served(broker.id).hash(&mut hasher);
        }
        let insync_min = state.insync_replicas_min(&topic.name, &partition);
        Some(Self { state: state.clone(), partition, insync_min, key: hasher.finish() })
    }

    pub fn topic(&self) -> &Topic {
        self.state.topic_by_id(TOPIC).expect("the topic is never deleted")
    }

    pub fn registration(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.state.broker(node).map(|broker| broker.epoch)
    }

    /// The registration of a broker that is not fenced.
    pub fn unfenced(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.state.broker(node).filter(|broker| !broker.fenced).map(|broker| broker.epoch)
    }

    pub fn for_catalogue(&self) -> PartitionImage<'_> {
        let Partition { replicas, isr, elr, leader, .. } = &self.partition;
        PartitionImage { replicas, isr, elr, leader: *leader, insync_min: self.insync_min }
    }
}

impl PartialEq for Image {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Hash for Image {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key.hash(hasher);
    }
}

/// A leader's call for another ISR.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Alter {
    pub from: NodeId,
    pub call: u8,
    pub broker_epoch: BrokerEpoch,
    pub proposal: IsrProposal,
}

/// Something under way.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Message {
    Fetch {
        to: NodeId,
        claim: FetchClaim,
        flushed: Offset,
    },
    FetchReply {
        to: NodeId,
        incarnation: u8,
        epoch: LeaderEpoch,
        fetch_offset: Offset,
        reply: FetchPayload,
    },
    Report {
        to: NodeId,
        claim: FetchClaim,
        flushed: Offset,
    },
    /// Those of one node reach the controller in the order in which they were sent, each once. A
    /// copy that overtook a later one could be applied after that was refused, and the leader would
    /// not count with it.
    Alter(Alter),
    Refused {
        to: NodeId,
        call: u8,
        partition_epoch: PartitionEpoch,
    },
    Logs(LogReports),
    /// A recovery election on its way into the Raft log.
    Elect(Decision),
}

/// What a leader answers to a fetch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum FetchPayload {
    Records { high_watermark: Offset, records: Vec<(LeaderEpoch, Value)> },
    Diverging { epoch: LeaderEpoch, end: Offset },
    OutOfRange { start: Offset, end: Offset },
}

impl FetchPayload {
    pub fn reply(&self, storage: &Storage) -> FetchReply {
        match self {
            Self::Records { high_watermark, .. } => {
                FetchReply::Records { high_watermark: *high_watermark, log_start: Offset::ZERO }
            }
            Self::Diverging { epoch, end } => FetchReply::Diverging {
                epoch: *epoch,
                end: *end,
                log_start: Offset::ZERO,
                local: storage.epoch_end(*epoch),
            },
            Self::OutOfRange { start, end } => FetchReply::OutOfRange { start: *start, end: *end },
        }
    }
}

/// How often each bounded thing has happened.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Spent {
    pub values: Value,
    pub crashes: u8,
    pub fences: u8,
    pub shrinks: u8,
    pub losses: u8,
    pub repeats: u8,
    pub unclean: u8,
    pub reassigned: bool,
    pub stops: u8,
    pub failures: u8,
    pub preferred: u8,
    pub elapses: u8,
    /// Whether a stop has waited in vain.
    pub has_timed_out: bool,
    /// The nodes whose stop has, until they start again.
    pub overdue: BTreeSet<NodeId>,
    /// The one node whose disk was copied or damaged.
    pub bad_node: Option<NodeId>,
    pub is_corrupt: bool,
}

impl Spent {
    /// Whether a node has failed, or seemed to.
    pub fn has_faults(&self) -> bool {
        self.crashes + self.fences + self.shrinks + self.failures > 0
            || self.is_corrupt
            || self.has_timed_out
    }
}

/// What clients were promised, and what has excused a loss since.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Promises {
    /// Every record that was ever below a leader's high watermark.
    pub committed: Vec<Value>,
    /// The records that were acknowledged with `acks=1` since the last failure.
    pub acknowledged: Vec<Value>,
    /// The last leader epoch that a fence has ended. Its leader may not know that.
    pub fenced_epoch: Option<LeaderEpoch>,
    /// Whether an election was unclean, or has reported that records may be lost.
    pub is_loss_accepted: bool,
    /// Replicas that lost what had been counted, and have not caught up since.
    pub lossy: BTreeSet<NodeId>,
    /// Whether a leader had a follower taken out of what may be elected, for a loss or for a
    /// repeated old fetch that looked like one. Sessions keep the latter from happening to nodes;
    /// it costs nothing but the choice of leaders.
    pub has_excluded: bool,
    pub shutdown: Shutdown,
}

/// Everything.
#[derive(Debug, Clone)]
pub struct World {
    pub nodes: Vec<Node>,
    pub metadata: Arc<state::State>,
    /// The Raft index of the last registration: other commands leave no trace of theirs.
    pub index: u64,
    pub images: Vec<Arc<Image>>,
    pub network: Vec<Message>,
    /// The controller's reports.
    pub recovery: Recovery,
    /// The planned changes that the controller prepares.
    pub changes: Vec<Change>,
    /// The clock of seals, handovers and stops.
    pub planned_ms: u32,
    pub spent: Spent,
    pub promises: Promises,
    pub leaders: EpochLeaders,
    pub seen: Seen,
    pub violation: Option<Violation>,
    /// Counts the steps of a random walk, which may come by a state twice; stays zero in a search.
    pub steps: u32,
}

impl PartialEq for World {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.identity().hash(hasher);
    }
}

impl World {
    fn identity(&self) -> impl PartialEq + Hash {
        let controller = (&self.images, &self.recovery, &self.changes);
        let history = (&self.spent, &self.promises, &self.violation, self.planned_ms, self.steps);
        (&self.nodes, &self.network, controller, history)
    }

    pub fn new(config: &Config) -> Self {
        let mut world = Self {
            nodes: (1..=config.nodes).map(|id| Node::new(NodeId(id))).collect(),
            metadata: Arc::default(),
            index: 0,
            images: Vec::new(),
            network: Vec::new(),
            recovery: Recovery::default(),
            changes: Vec::new(),
            planned_ms: 0,
            spent: Spent::default(),
            promises: Promises::default(),
            leaders: EpochLeaders::default(),
            seen: Seen::default(),
            violation: None,
            steps: 0,
        };
        world.finalize(config.version);
        let outside = (!config.are_voters).then_some(OUTSIDE_VOTER);
        for id in (1..=config.nodes).map(NodeId).chain(outside) {
            world.apply(Command::AdmitNode(AdmitNode {
                directory: directory(id),
                wanted: Some(id),
                rpc: "h:2".into(),
                now: TimestampMs(0),
            }));
            world.register(id, true);
            world.change_fencing(&[id], false);
        }
        let insync_min = config.insync_min.map(|min| ("min.insync.replicas", min.to_string()));
        let caching = config.write_caching.then(|| ("write.caching", "true".to_owned()));
        let configs = insync_min.into_iter().chain(caching);
        let create = Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name: TOPIC_NAME.into(),
                id: TOPIC,
                partitions: -1,
                replication_factor: -1,
                assignments: vec![(
                    PARTITION,
                    config.replicas.iter().copied().map(NodeId).collect(),
                )],
                configs: configs.map(|(name, value)| (name.into(), Some(value))).collect(),
            }],
            partitions_default: 1,
            replication_factor_default: 1,
            validate_only: false,
            now: TimestampMs(0),
        });
        let made = world.apply(create);
        assert!(
            matches!(&made, Response::CreateTopics(made) if made[0].outcome.is_ok()),
            "{made:?}"
        );
        world
    }

    /// For replicas, time stands still but for the moments at which followers have lagged for too long.
    pub fn now_ms(&self) -> i64 {
        i64::from(self.spent.shrinks) * 1_000_000
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[usize::try_from(id.0 - 1).expect("a node of the model")]
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[usize::try_from(id.0 - 1).expect("a node of the model")]
    }

    /// What the controller has applied.
    pub fn newest(&self) -> &Arc<Image> {
        self.images.last().expect("the topic exists")
    }

    /// What a node has applied.
    pub fn image_of(&self, id: NodeId) -> Arc<Image> {
        Arc::clone(&self.images[self.node(id).image])
    }

    /// Whether a node has applied all that the controller has.
    pub fn is_current(&self, node: &Node) -> bool {
        node.image + 1 == self.images.len()
    }

    pub fn partition(&self) -> &Partition {
        &self.newest().partition
    }

    pub fn voters(&self, config: &Config) -> Vec<NodeId> {
        if config.are_voters {
            self.nodes.iter().map(|node| node.id).collect()
        } else {
            vec![OUTSIDE_VOTER]
        }
    }

    /// Whether there is a controller.
    pub fn has_quorum(&self, config: &Config) -> bool {
        let running = self.nodes.iter().filter(|node| node.life != Life::Down);
        !config.are_voters || 2 * running.count() > self.nodes.len()
    }

    /// Applies the next entry of the metadata log.
    pub fn write<T>(&mut self, entry: impl FnOnce(&mut state::State, &mut Delta) -> T) -> T {
        let response = entry(Arc::make_mut(&mut self.metadata), &mut Delta::default());
        let image = Image::of(&self.metadata);
        let is_new = |image: &Image| self.images.last().is_none_or(|last| **last != *image);
        if let Some(image) = image.filter(is_new) {
            self.images.push(Arc::new(image));
        }
        response
    }

    /// Applies a command for which no leader was drained.
    pub fn apply(&mut self, command: Command) -> Response {
        self.index += u64::from(matches!(command, Command::RegisterBroker(_)));
        self.apply_cleared(command.into(), ApprovedTransfers::default())
    }

    pub fn apply_cleared(
        &mut self,
        change: PlannedChange,
        approved_transfers: ApprovedTransfers,
    ) -> Response {
        let index = self.index;
        self.write(|state, delta| change.apply(approved_transfers, state, index, delta))
    }

    pub fn finalize(&mut self, version: MetadataVersion) {
        self.apply(Command::UpdateFeatures(features::finalize(version)));
        assert_eq!(self.metadata.metadata_version(), version);
    }

    /// A process announces itself.
    pub fn register(&mut self, id: NodeId, clean_shutdown: bool) {
        let incarnation = if id == OUTSIDE_VOTER { 0 } else { self.node(id).incarnation };
        let response = self.apply(Command::RegisterBroker(RegisterBroker {
            node_id: id,
            incarnation: IncarnationId([incarnation + 1; 16]),
            endpoints: vec![Endpoint {
                listener: "PLAINTEXT".into(),
                host: "h".into(),
                port: 1,
                security_protocol: 0,
            }],
            rpc: "h:2".into(),
            rack: None,
            directories: vec![directory(id)],
            clean_shutdown,
            features: features::advertised(),
            now: TimestampMs(0),
        }));
        let Response::RegisterBroker(Ok(epoch)) = response else {
            panic!("a registration was refused: {response:?}");
        };
        if id != OUTSIDE_VOTER {
            let node = self.node_mut(id);
            node.broker_epoch = epoch;
            node.life = Life::Registered;
        }
    }

    /// Fences or unfences these brokers in one command.
    pub fn change_fencing(&mut self, ids: &[NodeId], fenced: bool) {
        let brokers = ids.iter().map(|id| self.metadata.broker(*id).expect("registered"));
        let changes = brokers.map(|broker| FencingChange {
            node_id: broker.id,
            broker_epoch: broker.epoch,
            fenced,
            in_controlled_shutdown: broker.in_controlled_shutdown,
        });
        self.apply(Command::ChangeFencing(ChangeFencing { changes: changes.collect() }));
    }

    /// One line, for people.
    pub fn summary(&self) -> String {
        let partition = self.partition();
        let ids = |ids: &[NodeId]| ids.iter().map(ToString::to_string).collect::<String>();
        let mut text = format!(
            "{}.{} leader {} isr {} elr {} |",
            partition.leader_epoch,
            partition.partition_epoch,
            partition.leader.unwrap_or(NodeId::NONE),
            ids(&partition.isr),
            ids(&partition.elr)
        );
        for node in &self.nodes {
            let records: Vec<String> = node
                .storage
                .records
                .iter()
                .map(|(epoch, value)| format!("{epoch}:{value}"))
                .collect();
            let role = match node.replica() {
                None => "-".to_owned(),
                Some(replica) => match replica.leader() {
                    Some(leader) => {
                        let maximal: Vec<NodeId> = leader.isr_maximal().into_iter().collect();
                        format!("L{} of {}", leader.epoch(), ids(&maximal))
                    }
                    None => format!("F{}", replica.leader_epoch()),
                },
            };
            let high_watermark = node.high_watermark();
            let _ = write!(
                text,
                " {}{} {role} [{}] flushed {} hw {high_watermark} image -{} |",
                node.id,
                match node.life {
                    Life::Down => " down",
                    _ if node.process.stop.is_some() => " stopping",
                    _ => "",
                },
                records.join(" "),
                node.storage.flushed,
                self.images.len() - 1 - node.image
            );
        }
        let Promises { committed, acknowledged, .. } = &self.promises;
        let _ = write!(text, " committed {committed:?} acknowledged {acknowledged:?}");
        text
    }

    /// Forgets outdated reports, and images that every node is past, so that equal worlds look equal.
    pub fn tidy(&mut self) {
        if self.partition().leader.is_some() {
            self.recovery = Recovery::default();
        }
        let oldest = self.nodes.iter().map(|node| node.image).min().unwrap_or(0);
        if oldest > 0 {
            self.images.drain(..oldest);
            for node in &mut self.nodes {
                node.image -= oldest;
            }
        }
    }
}

/// The command that moves the partition, or with `None` cancels that.
pub fn reassignment(replicas: Option<Vec<NodeId>>) -> Command {
    Command::AlterReassignments(AlterReassignments {
        partitions: vec![Reassignment { topic: TOPIC_NAME.into(), partition: PARTITION, replicas }],
        allow_replication_factor_change: true,
    })
}
