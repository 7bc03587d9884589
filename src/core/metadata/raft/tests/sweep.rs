//! Every kind of metadata file, with every kind of damage, at every moment.

use super::super::repair::repair;
use super::super::segments;
use super::mesh::{DIR, Group, Node, wait};
use super::*;
use futures::StreamExt as _;
use purlin_base::env::disk::{OpenMode, RealDisk};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Parts of paths. Of the files that match, the last one is damaged.
const KINDS: [&str; 12] = [
    ".log",
    "/vote",
    "/purged",
    "/flushed",
    "/committed",
    "/snapshots/",
    ".index",
    ".timeindex",
    "leader-epoch",
    "state/db",
    "state/conf",
    "state/snap.",
];

#[derive(Debug, Clone, Copy)]
enum Corruption {
    BitFlip,
    ZeroedBlock,
    Truncation,
    Deletion,
    OlderVersion,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Running,
    CleanStop,
    Kill,
    SecondKillDuringBoot,
}

fn cases() -> impl Iterator<Item = (Corruption, Moment)> {
    use {Corruption::*, Moment::*};
    [BitFlip, ZeroedBlock, Truncation, Deletion, OlderVersion].into_iter().flat_map(|corruption| {
        [Running, CleanStop, Kill, SecondKillDuringBoot].map(|moment| (corruption, moment))
    })
}

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn files(node: &Node) -> Files {
    fn add(disk: &dyn Disk, dir: &Path, files: &mut Files) {
        for entry in disk.list(dir).unwrap_or_default() {
            let path = dir.join(&entry.name);
            if entry.is_dir {
                add(disk, &path, files);
            } else if let Ok(file) = disk.open(&path, OpenMode::Read) {
                let mut bytes = vec![0; file.len().expect("a length") as usize];
                file.read_at(&mut bytes, 0).expect("read");
                files.insert(path, bytes);
            }
        }
    }
    let mut files = Files::new();
    add(&node.disk, Path::new(DIR), &mut files);
    add(&RealDisk, &node.state_dir(), &mut files);
    files
}

fn pick(files: &Files, kind: &str) -> Option<(PathBuf, Vec<u8>)> {
    let matches = |path: &Path| {
        let path = path.to_string_lossy();
        path.contains(kind) && !path.contains("quarantine") && !path.ends_with(".damaged")
    };
    files.iter().rfind(|(path, _)| matches(path)).map(|(path, bytes)| (path.clone(), bytes.clone()))
}

/// Damages a file durably; false if the node has none of this kind.
fn inflict(
    node: &Node,
    kind: &str,
    corruption: Corruption,
    older: &Files,
    dice: &mut Dice,
) -> bool {
    let Some((path, mut bytes)) = pick(&files(node), kind) else { return false };
    let disk: &dyn Disk = if path.starts_with(DIR) { &node.disk } else { &RealDisk };
    bytes.resize(bytes.len().max(1), 0);
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let at = dice.below(written as u64 + 1) as usize;
    match corruption {
        Corruption::BitFlip => bytes[at] ^= 1 << dice.below(8),
        Corruption::ZeroedBlock => bytes.chunks_mut(4096).nth(at / 4096).expect("inside").fill(0),
        Corruption::Truncation => bytes.truncate(at),
        Corruption::OlderVersion => bytes = pick(older, kind).unwrap_or_default().1,
        Corruption::Deletion => {
            disk.remove_file(&path).expect("removed");
            disk.sync_dir(path.parent().expect("a directory")).expect("synced");
            return true;
        }
    }
    let file = disk.open(&path, OpenMode::CreateOrTruncate).expect("opened");
    file.write_all_at(&bytes, 0).and_then(|()| file.sync_data()).expect("written");
    true
}

pub(super) async fn snapshot(node: &Node) {
    let applied = node.handle().image().applied_count().checked_sub(1);
    wait("a snapshot", async || {
        if node.handle().status().snapshot_index >= applied {
            return Some(());
        }
        node.handle().trigger_snapshot().await.expect("asked");
        None
    })
    .await;
}

/// Damages each kind of file in turn. Returns the kinds that were present.
async fn sweep(
    nodes: i32,
    role: usize,
    (corruption, moment): (Corruption, Moment),
    seed: u64,
) -> Vec<&'static str> {
    let mut dice = Dice(seed);
    let mut group = Group::with_entries_kept(nodes, 3, 0).await;
    if dice.below(2) == 0 {
        group.finalize().await;
    }
    let older: BTreeMap<NodeId, Files> = group.alive().map(|node| (node.id, files(node))).collect();
    let mesh = group.mesh.clone();
    let mut present = Vec::new();
    for kind in KINDS {
        let case = format!("{kind} {corruption:?} {moment:?}, role {role} of {nodes}");
        let _say = SayCase(&case);
        let roles = if nodes == 1 { vec![NodeId(1)] } else { group.roles().await.to_vec() };
        let victim = roles[role];
        snapshot(group.node(victim.0)).await;
        let mut hit = false;
        if moment == Moment::Running {
            group.commit(victim).await;
            hit = inflict(group.node(victim.0), kind, corruption, &older[&victim], &mut dice);
        } else if let Some(lagging) = roles.get(2) {
            // The victim then holds one of only two copies of the last entry.
            group.node_mut(*lagging).halt(&mesh, moment == Moment::CleanStop).await;
        }
        let committed = group.commit(victim).await;
        let stopped = if moment == Moment::Running { vec![victim] } else { roles.clone() };
        for id in &stopped {
            group.node_mut(*id).halt(&mesh, moment == Moment::CleanStop).await;
        }
        let node = group.node_mut(victim);
        if moment != Moment::Running {
            hit = inflict(node, kind, corruption, &older[&victim], &mut dice);
        }
        present.extend(hit.then_some(kind));
        if moment == Moment::SecondKillDuringBoot {
            node.disk.cut_power_at(node.disk.changes() + dice.below(50));
            let _ = node.start(&mesh, 3).await;
            node.kill(&mesh, Some(dice.next())).await;
        }
        let before = files(node);
        if let Err(refusal) = node.start(&mesh, 3).await {
            assert!(nodes == 1 && refusal.to_string().contains("purlin log repair"), "{refusal}");
            let planned = repair_node(node, false);
            assert!(files(node) == before, "a refusal and a dry run change nothing");
            assert_eq!((planned, repair_node(node, true)), (0, 0), "nothing is lost");
            node.start(&mesh, 3).await.expect("starts after the repair");
        }
        for id in stopped.into_iter().rev().filter(|id| *id != victim) {
            group.restart(id).await;
        }
        assert!(group.commit(victim).await > committed, "a committed entry was lost");
        group.recovered().await;
    }
    group.stop().await;
    present
}

struct SayCase<'a>(&'a str);

impl Drop for SayCase<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("in flight (the first one failed): {}", self.0);
        }
    }
}

/// Returns the number of lost entries.
fn repair_node(node: &Node, apply: bool) -> u64 {
    let disk: Arc<dyn Disk> = Arc::new(node.disk.clone());
    let report = repair(&disk, Path::new(DIR), &node.state_dir(), node.owner(), apply);
    let report = report.expect("repairable");
    assert!(!report.faults.is_empty() && !report.actions.is_empty(), "{report:?}");
    report.lost_entries
}

async fn sweep_all(nodes: i32, role: usize) {
    let seed = purlin_base::testing::seed::get(1);
    let _say = SaySeed(seed, "raft::tests::sweep");
    let mut dice = Dice(seed);
    let sweeps = cases().map(|case| sweep(nodes, role, case, dice.next()));
    let present = futures::stream::iter(sweeps).buffer_unordered(10).concat().await;
    for kind in KINDS {
        assert!(present.contains(&kind), "no {kind} file was damaged");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "tests/tier long"]
async fn a_leader_recovers_any_file_from_its_peers() {
    sweep_all(3, 0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tests/tier long"]
async fn a_follower_recovers_any_file_from_its_peers() {
    sweep_all(3, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "tests/tier long"]
async fn a_sole_voter_recovers_any_file_or_refuses_until_it_is_repaired() {
    sweep_all(1, 0).await;
}

#[tokio::test]
async fn without_the_state_store_repair_corrects_any_flipped_bit_and_reports_other_loss() {
    let mut group = Group::new(1, 1).await;
    group.commit(NodeId(1)).await;
    let mesh = group.mesh.clone();
    let node = group.node_mut(NodeId(1));
    node.halt(&mesh, false).await;
    std::fs::remove_dir_all(node.state_dir()).expect("removed");
    let path = segments::path(Path::new(DIR), 0);
    let written = files(node)[&path].iter().rposition(|byte| *byte != 0).expect("entries") as u64;
    for at in 0..=written {
        node.disk.flip_bit(&path, at, (at % 8) as u8);
        assert_eq!(repair_node(node, false), 0, "byte {at}");
        node.disk.flip_bit(&path, at, (at % 8) as u8);
    }
    node.disk.open(&path, OpenMode::Write).and_then(|file| file.set_len(written)).expect("cut");
    node.start(&mesh, 1).await.expect_err("an entry is gone");
    assert_eq!(repair_node(node, true), 1);
    node.start(&mesh, 1).await.expect("starts");
    assert!(node.handle().image().broker(node.id).is_some());
    group.stop().await;
}
