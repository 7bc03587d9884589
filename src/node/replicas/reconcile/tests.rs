//! The first start on a migrated directory, whose logs no process has opened since.

use crate::simulated::Host;
use purlin_base::env::clock::{Clock, ManualClock};
use purlin_base::env::disk::Disk;
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{
    ClusterId, DirectoryId, IncarnationId, LeaderEpoch, NodeId, PartitionIndex, TimestampMs,
    TopicId,
};
use purlin_metadata::state::{
    self, AdmitNode, ChangeFencing, CreateTopics, Endpoint, FencingChange, NewTopic,
    RegisterBroker, State, features,
};
use purlin_metadata::{Command, Delta};
use purlin_replication::partition::Table;
use purlin_settings::config::BrokerConfig;
use purlin_storage::checkpoint::MetaProperties;
use purlin_storage::flush::Flusher;
use purlin_storage::{Log, LogConfig, OpenHints, Origin, prepare_old_logs};
use std::path::Path;
use std::sync::Arc;

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const TOPIC: TopicId = TopicId([5; 16]);
const INCARNATION: IncarnationId = IncarnationId([7; 16]);
const NOW: TimestampMs = TimestampMs(1_700_000_000_000);
const LOGS: &str = "/logs";

/// A cluster of two running nodes, whose only partition has these replicas.
fn cluster(replicas: &[NodeId]) -> State {
    let mut state = State::default();
    let mut index = 0;
    let mut apply = |state: &mut State, command| {
        index += 1;
        state::apply(state, index, command, &mut Delta::default());
    };
    apply(&mut state, Command::UpdateFeatures(features::finalize(MetadataVersion::LATEST)));
    for (node_id, directory) in [(ME, DirectoryId([1; 16])), (PEER, DirectoryId([2; 16]))] {
        let rpc = format!("host-{node_id}:9192");
        let admission = AdmitNode { directory, wanted: Some(node_id), rpc: rpc.clone(), now: NOW };
        apply(&mut state, Command::AdmitNode(admission));
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: format!("host-{node_id}"),
            port: 9092,
            security_protocol: 0,
        };
        let registration = RegisterBroker {
            node_id,
            incarnation: INCARNATION,
            endpoints: vec![endpoint],
            rpc,
            rack: None,
            directories: vec![directory],
            clean_shutdown: false,
            features: features::advertised(),
            now: NOW,
        };
        apply(&mut state, Command::RegisterBroker(registration));
        let broker_epoch = state.broker(node_id).expect("registered").epoch;
        let change =
            FencingChange { node_id, broker_epoch, fenced: false, in_controlled_shutdown: false };
        apply(&mut state, Command::ChangeFencing(ChangeFencing { changes: vec![change] }));
    }
    let topic = NewTopic {
        name: "t".to_owned(),
        id: TOPIC,
        partitions: -1,
        replication_factor: -1,
        assignments: vec![(PartitionIndex(0), replicas.to_vec())],
        configs: Vec::new(),
    };
    let creation = CreateTopics {
        topics: vec![topic],
        partitions_default: 1,
        replication_factor_default: 1,
        validate_only: false,
        now: NOW,
    };
    apply(&mut state, Command::CreateTopics(creation));
    assert!(state.topic_by_id(TOPIC).is_some());
    state
}

/// Migrates a directory of `version` whose log has one record and `topic_id`, and starts its node.
/// Returns the names of the partition directories that are left.
fn first_start(version: i16, topic_id: Option<TopicId>, state: &State) -> Vec<String> {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(NOW));
    let hints = OpenHints { topic_id, ..OpenHints::default() };
    let dir = Path::new(LOGS).join("t-0");
    let config = LogConfig::default();
    let opened = Log::open(Arc::clone(&disk), &dir, config, Arc::clone(&clock), hints);
    let mut log = opened.expect("opens").0;
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(NOW, None, Some(b"value".as_slice()), &[]);
    log.append_as_leader(batch.build(), LeaderEpoch(0), Origin::Client).expect("appended");
    log.close().expect("closes");

    let root = Path::new("/");
    let identity = MetaProperties {
        node_id: ME,
        cluster_id: ClusterId([0; 16]),
        directory_id: DirectoryId([1; 16]),
    };
    identity.write_versioned(&disk, root, MetadataVersion(version)).expect("written");
    prepare_old_logs(&disk, root).expect("prepared");

    let host = Host::start(
        (ME, INCARNATION),
        (Arc::clone(&disk), Path::new(LOGS)),
        clock,
        Flusher::manual(),
        Arc::new(Table::new()),
        BrokerConfig::default(),
        state,
    );
    host.tick();
    let entries = disk.list(Path::new(LOGS)).expect("listed").into_iter();
    entries.map(|entry| entry.name).filter(|name| name.starts_with("t-0")).collect()
}

#[test]
fn a_log_without_its_topic_id_is_set_aside_only_if_its_version_had_other_proof() {
    let state = cluster(&[ME, PEER]);
    assert_eq!(first_start(2, None, &state), ["t-0"]);
    let names = first_start(3, None, &state);
    assert!(names.contains(&format!("t-0.{}.stray", TopicId::ZERO)), "{names:?}");
}

#[test]
fn a_moved_replica_is_kept_if_its_version_recorded_no_risky_elections() {
    let state = cluster(&[PEER]);
    assert_eq!(first_start(2, Some(TOPIC), &state), [format!("t-0.{TOPIC}.stray")]);
    assert_eq!(first_start(3, Some(TOPIC), &state), [] as [String; 0]);
}
