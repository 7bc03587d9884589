//! A group of one migrates, also across power cuts.

use super::*;
use crate::state::tests::{Script, admission, create_topics, registration};
use crate::state::{ChangeFencing, Delta, FencingChange, State, apply};
use crate::{
    ControllerOptions, MetadataOptions, NoPeers, RaftTiming, SnapshotOptions, StartAs, start_node,
};
use purlin_base::env::clock::SystemClock;
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::types::ClusterId;
use std::path::Path;
use std::sync::Arc;

const LONG: Duration = Duration::from_secs(60);

async fn open(disk: &MemoryDisk, state_dir: &Path, is_old: bool) -> Result<Handle, Error> {
    let options = MetadataOptions {
        disk: Arc::new(disk.clone()),
        dir: "/data/metadata".into(),
        state_dir: state_dir.to_owned(),
        cluster_id: ClusterId([3; 16]),
        node_id: NodeId(1),
        rpc: "127.0.0.1:9192".to_owned(),
        start_as: StartAs::Founder,
        peers: Arc::new(NoPeers),
        timing: RaftTiming::default(),
        snapshots: SnapshotOptions::default(),
        controller: ControllerOptions::default(),
        clock: Arc::new(SystemClock),
    };
    start_node(options, is_old).await
}

/// The disk of a cluster at version 1, with one broker and one topic.
async fn old_disk(state_dir: &Path) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let handle = open(&disk, state_dir, true).await.expect("starts");
    let write = async |command: Command| {
        handle.0.proposer.write(command, LONG).await.expect("committed").response
    };
    write(Command::AdmitNode(admission(1))).await;
    let response = write(Command::RegisterBroker(registration(1, 1, true))).await;
    let Response::RegisterBroker(Ok(broker_epoch)) = response else { panic!("{response:?}") };
    let change = FencingChange {
        node_id: NodeId(1),
        broker_epoch,
        fenced: false,
        in_controlled_shutdown: false,
    };
    write(Command::ChangeFencing(ChangeFencing { changes: vec![change] })).await;
    let topic = Script::default().new_topic("orders", 2, 1);
    write(Command::CreateTopics(create_topics(vec![topic], false))).await;
    assert_eq!(handle.image().state().topics().count(), 1);
    handle.shutdown().await.expect("stops");
    disk
}

/// Starts, migrates and stops. Returns the state, unless the power went before the snapshot.
async fn migrated(disk: &MemoryDisk, state_dir: &Path) -> Option<State> {
    let handle = open(disk, state_dir, true).await.ok()?;
    let is_done =
        handle.migration().migrate().await.is_ok() && handle.take_snapshot().await.is_ok();
    let state = handle.image().state().clone();
    // After a power cut this fails, but the store's thread still lets go of its files.
    let _ = handle.shutdown().await;
    is_done.then_some(state)
}

#[tokio::test]
async fn a_paused_leader_does_nothing_but_migrate() {
    let folder = tempfile::tempdir().expect("a directory");
    let state_dir = folder.path().join("state");
    let disk = old_disk(&state_dir).await;

    let handle = open(&disk, &state_dir, false).await.expect("starts");
    assert!(handle.migration().is_paused(), "the state is old, whatever the directory says");
    assert_eq!(handle.status().controller, None);
    let call = wire::pack(&ControlCall::Quorum);
    handle.serve_control(&call).await.expect_err("it is no controller");
    assert!(handle.migration().leads_with_whole_log().await);
    handle.migration().migrate().await.expect("committed");
    assert_eq!(handle.image().state().metadata_version(), MetadataVersion::LATEST);
    handle.take_snapshot().await.expect("taken");
    handle.migration().resume();
    assert_eq!(handle.status().controller, Some(NodeId(1)));
    handle.serve_control(&call).await.expect("it is the controller");
    handle.shutdown().await.expect("stops");
    drop(handle);

    let handle = open(&disk, &state_dir, false).await.expect("starts");
    assert!(!handle.migration().is_paused());
    handle.shutdown().await.expect("stops");
}

#[tokio::test]
#[ignore = "tests/tier long"]
async fn a_power_cut_at_each_write_of_the_migration_ends_in_the_same_state() {
    let folder = tempfile::tempdir().expect("a directory");
    let old = old_disk(&folder.path().join("old")).await;
    let whole = old.fork();
    let before = whole.changes();
    let expected = migrated(&whole, &folder.path().join("whole")).await.expect("migrates");
    assert_eq!(expected.metadata_version(), MetadataVersion::LATEST);
    assert_eq!(expected.topics().count(), 1);
    for cut in 0..whole.changes() - before {
        let disk = old.fork();
        let state_dir = folder.path().join(format!("cut-{cut}"));
        disk.cut_power_at(disk.changes() + cut);
        migrated(&disk, &state_dir).await;
        disk.crash(cut);
        assert_eq!(migrated(&disk, &state_dir).await.as_ref(), Some(&expected), "cut {cut}");
    }
}

#[test]
fn the_refusal_to_lower_the_version_names_it_in_both_releases() {
    let of_previous_release = "metadata version 10 is final and cannot be lowered";
    assert_eq!(parse_version_from_refusal(of_previous_release), Some(MetadataVersion(10)));
    assert_eq!(parse_version_from_refusal("the cluster is at metadata version 1 already"), None);

    let mut state = State::default();
    let founding = Command::UpdateFeatures(features::finalize(MetadataVersion::PREVIOUS));
    apply(&mut state, 0, founding, &mut Delta::default());
    let refusal =
        features::check_upgrade(&state, &lowering_request()).expect_err("it is never lowered");
    assert_eq!(parse_version_from_refusal(&refusal.message), Some(MetadataVersion::PREVIOUS));
}
