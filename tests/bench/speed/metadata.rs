//! The metadata of a cluster with 10,000 partitions.

use criterion::Criterion;
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{
    BrokerEpoch, DirectoryId, IncarnationId, NodeId, PartitionIndex, TimestampMs, TopicId,
};
use purlin_metadata::state::{
    AdmitNode, AlterPartitions, ChangeFencing, CreateTopics, Delta, FencingChange, IsrChange,
    LeaderRecoveryState, NewTopic, RegisterBroker, State, apply, features, record,
};
use purlin_metadata::{Command, Response};

const TOPICS: u8 = 10;
const PARTITIONS_OF_TOPIC: i32 = 1000;

struct Cluster {
    state: State,
    index: u64,
}

impl Cluster {
    fn apply(&mut self, command: Command) -> (Response, Delta) {
        let mut delta = Delta::default();
        self.index += 1;
        (apply(&mut self.state, self.index, command, &mut delta), delta)
    }

    fn start_broker(&mut self, id: u8) {
        let (node_id, now) = (NodeId(id.into()), TimestampMs(1));
        let directory = DirectoryId([id; 16]);
        let rpc = format!("host-{id}:9192");
        let admission = AdmitNode { directory, wanted: Some(node_id), rpc: rpc.clone(), now };
        self.apply(Command::AdmitNode(admission));
        self.apply(Command::RegisterBroker(RegisterBroker {
            node_id,
            incarnation: IncarnationId([id; 16]),
            endpoints: Vec::new(),
            rpc,
            rack: None,
            directories: vec![directory],
            clean_shutdown: true,
            features: features::advertised(),
            now,
        }));
        let broker_epoch = self.epoch(node_id);
        let change =
            FencingChange { node_id, broker_epoch, fenced: false, in_controlled_shutdown: false };
        self.apply(Command::ChangeFencing(ChangeFencing { changes: vec![change] }));
    }

    fn epoch(&self, node: NodeId) -> BrokerEpoch {
        self.state.broker(node).expect("registered").epoch
    }

    /// What a leader asks for when a follower leaves the ISR, or comes back.
    fn isr_change(&self) -> Command {
        let topic = self.state.topic_by_name("topic-1").expect("there");
        let partition = topic.partition(PartitionIndex(7)).expect("there");
        let leader = partition.leader.expect("all are there");
        let isr = if partition.isr.len() == 3 { vec![leader] } else { partition.replicas.clone() };
        let change = IsrChange {
            topic_id: topic.id,
            partition: PartitionIndex(7),
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr.into_iter().map(|node| (node, self.epoch(node))).collect(),
            lost: Vec::new(),
            recovery: LeaderRecoveryState::Recovered,
        };
        let broker_epoch = self.epoch(leader);
        Command::AlterPartitions(AlterPartitions {
            node_id: leader,
            broker_epoch,
            changes: vec![change],
        })
    }
}

fn topics(number: std::ops::Range<u8>) -> Command {
    let new = |number: u8| NewTopic {
        name: format!("topic-{number}"),
        id: TopicId([number + 1; 16]),
        partitions: PARTITIONS_OF_TOPIC,
        replication_factor: 3,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    Command::CreateTopics(CreateTopics {
        topics: number.map(new).collect(),
        partitions_default: 1,
        replication_factor_default: 3,
        validate_only: false,
        now: TimestampMs(1),
    })
}

/// A change of one partition, as every member applies it, while readers hold the image before it.
pub(crate) fn changes(criterion: &mut Criterion) {
    let mut cluster = Cluster { state: State::default(), index: 0 };
    cluster.apply(Command::UpdateFeatures(features::finalize(MetadataVersion::LATEST)));
    (1..=3).for_each(|id| cluster.start_broker(id));
    for number in 0..TOPICS {
        cluster.apply(topics(number..number + 1));
    }
    assert_eq!(cluster.state.partition_count(), 10_000);

    let mut group = criterion.benchmark_group("metadata, 10,000 partitions");
    group.bench_function("ISR change", |bencher| {
        bencher.iter(|| {
            let before = cluster.state.clone();
            let command = cluster.isr_change();
            let (_, delta) = cluster.apply(command);
            let changes = record::changes(&before, &cluster.state, &delta);
            assert_eq!(changes.len(), 1);
        });
    });
    group.bench_function("1,000 more", |bencher| {
        bencher.iter(|| {
            let before = cluster.state.clone();
            cluster.apply(topics(TOPICS..TOPICS + 1));
            assert_eq!(cluster.state.partition_count(), 11_000);
            cluster.state = before;
        });
    });
    group.bench_function("snapshot", |bencher| {
        bencher.iter(|| {
            let mut bytes = 0;
            record::visit(&cluster.state, |key, value| bytes += key.len() + value.len());
            bytes
        });
    });
}
