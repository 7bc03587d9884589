//! Replaying a log of metadata version 1 gives the result of release 4cae6ba, for ever.
//!
//! The expected values come from building this file against that release, so its seeds never
//! change. If a test here fails, gate the new rule, limit or config on a metadata version.

use purlin_base::env::rng::Seeded;
use purlin_base::types::PartitionId;
use purlin_base::types::*;
use purlin_metadata::limits;
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::*;
use purlin_settings::{BROKER, TOPIC, listed};

const NOW: TimestampMs = TimestampMs(1);

fn digest(state: &State) -> u64 {
    let mut sum = 0u64;
    record::visit(state, |key, value| sum = sum.wrapping_add(record::fingerprint(&key, &value)));
    sum
}

fn admit(node: NodeId) -> Command {
    let directory = DirectoryId([node.0 as u8; 16]);
    Command::AdmitNode(AdmitNode { directory, wanted: Some(node), rpc: "h:1".into(), now: NOW })
}

fn register(node_id: NodeId, random: &mut Seeded) -> Command {
    Command::RegisterBroker(RegisterBroker {
        node_id,
        incarnation: IncarnationId([random.below(256) as u8; 16]),
        endpoints: Vec::new(),
        rpc: "h:1".into(),
        rack: random.chance(50).then(|| random.below(2).to_string()),
        directories: vec![DirectoryId([node_id.0 as u8; 16])],
        clean_shutdown: random.chance(50),
        features: Vec::new(),
        now: NOW,
    })
}

fn set(resource: ConfigResource, name: &str, value: &str) -> Command {
    let op = ConfigOp { name: name.into(), kind: ConfigOpKind::Set, value: Some(value.into()) };
    let resources =
        vec![ConfigAlteration { resource, change: ConfigChange::Incremental(vec![op]) }];
    Command::AlterConfigs(AlterConfigs { resources, validate_only: false })
}

fn command(state: &State, random: &mut Seeded) -> Option<Command> {
    let epoch = |id: NodeId| state.broker(id).map_or(BrokerEpoch(0), |broker| broker.epoch);
    let node_id = NodeId(1 + random.below(5) as i32);
    let broker_epoch = epoch(node_id);
    let name = format!("t{}", random.below(3));
    let topic = state.topic_by_name(&name);
    let partition = PartitionIndex(random.below(2) as i32);
    let (flag, count) = (random.chance(50), 1 + random.below(3) as i16);
    let topic_config =
        |key, value: String| Some(set(ConfigResource::Topic(topic?.name.clone()), key, &value));
    Some(match random.below(26) {
        0 => admit(node_id),
        1 | 2 => register(node_id, random),
        3..=9 => {
            let (fenced, in_controlled_shutdown) = (random.chance(25), random.chance(15));
            let change = FencingChange { node_id, broker_epoch, fenced, in_controlled_shutdown };
            Command::ChangeFencing(ChangeFencing { changes: vec![change] })
        }
        10 | 11 => Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name,
                id: TopicId([random.below(256) as u8; 16]),
                partitions: -1,
                replication_factor: if flag { count } else { -1 },
                assignments: Vec::new(),
                configs: Vec::new(),
            }],
            partitions_default: 2,
            replication_factor_default: -1,
            validate_only: false,
            now: NOW,
        }),
        12 if flag => {
            Command::DeleteTopics(DeleteTopics { topics: vec![TopicSelector::Name(name)] })
        }
        12 => {
            let topics =
                vec![MorePartitions { name, count: 2 + i32::from(count), assignments: None }];
            Command::CreatePartitions(CreatePartitions { topics, validate_only: false })
        }
        13 => topic_config("min.insync.replicas", count.to_string())?,
        14 => topic_config("write.caching", flag.to_string())?,
        15 => topic_config("unclean.leader.election.enable", flag.to_string())?,
        16 => set(ConfigResource::Broker(node_id), "purlin.drain", &flag.to_string()),
        17 if random.chance(5) => Command::UnregisterBroker(UnregisterBroker { node_id }),
        17 => Command::AllocateProducerIds(AllocateProducerIds { node_id, broker_epoch }),
        18 => {
            let kind = if flag { ElectionKind::Preferred } else { ElectionKind::Unclean };
            Command::ElectLeaders(ElectLeaders { kind, partitions: None })
        }
        19 => {
            let replicas =
                flag.then(|| (1..=5).map(NodeId).filter(|_| random.chance(50)).collect());
            let partitions = vec![Reassignment { topic: name, partition, replicas }];
            Command::AlterReassignments(AlterReassignments {
                partitions,
                allow_replication_factor_change: true,
            })
        }
        20 => {
            let partitions = vec![PartitionId::new(topic?.id, partition)];
            Command::ReplicasFailed(ReplicasFailed {
                node_id,
                broker_epoch,
                partitions,
                usable: flag,
            })
        }
        _ => {
            let now = topic?.partition(partition)?;
            let leader = now.leader?;
            let isr = now.replicas.iter().filter(|id| **id == leader || random.chance(70));
            let changes = vec![IsrChange {
                topic_id: topic?.id,
                partition,
                leader_epoch: now.leader_epoch,
                partition_epoch: now.partition_epoch,
                isr: isr.map(|id| (*id, epoch(*id))).collect(),
                lost: flag.then_some(node_id).into_iter().collect(),
                recovery: LeaderRecoveryState::Recovered,
            }];
            Command::AlterPartitions(AlterPartitions {
                node_id: leader,
                broker_epoch: epoch(leader),
                changes,
            })
        }
    })
}

/// Applies a random log, and shows the state after every entry that changed it.
fn replay(seed: u64, mut changed: impl FnMut(&State)) {
    let (mut state, mut random) = (State::default(), Seeded::new(seed));
    for index in 0..1_500 {
        let Some(command) = command(&state, &mut random) else { continue };
        let mut delta = Delta::default();
        apply(&mut state, index, command, &mut delta);
        if !delta.is_empty() {
            changed(&state);
        }
    }
}

#[test]
fn random_logs_give_the_released_states() {
    let (mut changes, mut sum) = (0, 0u64);
    for seed in 0..20 {
        replay(seed, |state| (changes, sum) = (changes + 1, sum.rotate_left(1) ^ digest(state)));
    }
    assert_eq!((changes, sum), (11_396, 14_145_819_641_869_100_792));
}

#[test]
fn exactly_the_released_configs_are_accepted() {
    let mut base = State::default();
    replay(0, |state| base = if state.topic_count() > 0 { state.clone() } else { base.clone() });
    let resources = [
        ConfigResource::Topic(base.topics().next().unwrap().name.clone()),
        ConfigResource::Broker(base.brokers().next().unwrap().id),
        ConfigResource::BrokerDefault,
    ];
    let values = [
        "",
        "-2",
        "-1",
        "0",
        "1",
        "0.5",
        "1024",
        "1048576",
        "4294967296",
        "true",
        "compact",
        "zstd",
        "*",
    ];
    let (mut accepted, mut sum) = (0, 0u64);
    for config in listed(TOPIC).chain(listed(BROKER)) {
        for value in values.into_iter().chain(config.default) {
            for resource in &resources {
                let (mut state, mut delta) = (base.clone(), Delta::default());
                apply(&mut state, 0, set(resource.clone(), config.name(), value), &mut delta);
                if !delta.is_empty() {
                    (accepted, sum) = (accepted + 1, sum.wrapping_add(digest(&state)));
                }
            }
        }
    }
    assert_eq!((accepted, sum), (566, 11_672_561_493_666_966_853));
}

#[test]
fn the_limits_that_apply_reads_are_the_released_ones() {
    assert_eq!((limits::TOPICS_MAX, purlin_base::limits::PARTITIONS_MAX), (100_000, 200_000));
    assert_eq!((limits::PARTITIONS_PER_TOPIC_MAX, limits::REASSIGNMENTS_MAX), (50_000, 20_000));
    assert_eq!(
        (purlin_base::limits::METADATA_BROKERS_MAX, limits::METADATA_NODES_EVER_MAX),
        (1_000, 100_000)
    );
    assert_eq!(
        (
            purlin_base::limits::CONFIG_VALUE_BYTES_MAX,
            purlin_metadata::state::features::FEATURES_MAX
        ),
        (16_384, 1_000)
    );
}
