//! Storage faults on one node: which file, what happens to it, and when.

use super::node::DATA;
use super::state::rare::Rare;
use super::{Event, Sim};
use purlin_base::env::disk::{Disk as _, OpenMode};
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::{LeaderEpoch, NodeId};
use purlin_storage::read_small;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 128;
const TAIL_BYTES: usize = 200;
const EPOCH_BYTE: usize = 15;

/// The files that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    FirstSegment,
    MiddleSegment,
    LastSegment,
    /// The last bytes of the last segment that has any.
    Tail,
    /// The first batch of the newest leader epoch.
    EpochStart,
    /// One file of the node, whatever its name.
    AnyFile,
    /// Every file of one kind that the node has.
    AnyKind,
    /// Every file whose name ends like this.
    Files(&'static str),
    PartitionDirectory,
    Everything,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    BitFlip,
    ZeroedBlock,
    Truncation,
    Deletion,
    /// Restored from the node's backup.
    OlderVersion,
    /// Reads of one byte fail with `EIO`.
    BadSector,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    Running,
    /// Only the bad node is killed, and it is back at once.
    QuickRestart,
    CleanStop,
    KillAll,
    /// All lose power, and the bad node loses it again while it opens its logs.
    KillDuringBoot,
}

/// One storage fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileFault {
    pub node: i32,
    pub target: Target,
    pub harm: Harm,
    pub moment: Moment,
}

impl FileFault {
    /// Every combination on one node.
    pub fn all(node: i32) -> Vec<Self> {
        use {Harm::*, Moment::*, Target::*};
        let files = [
            ".index",
            ".timeindex",
            ".snapshot",
            "leader-epoch-checkpoint",
            "partition.metadata",
            "recovery-point-offset-checkpoint",
            "replication-offset-checkpoint",
            "log-start-offset-checkpoint",
            "replica-checkpoint",
            "durable-offsets",
            "epoch-starts",
            ".wal",
            "recovery-checkpoint",
        ];
        let others = [FirstSegment, MiddleSegment, LastSegment, PartitionDirectory, Everything];
        let mut all = Vec::new();
        for target in others.into_iter().chain(files.map(Files)) {
            for harm in [BitFlip, ZeroedBlock, Truncation, Deletion, OlderVersion] {
                for moment in [Running, QuickRestart, CleanStop, KillAll, KillDuringBoot] {
                    all.push(Self { node, target, harm, moment });
                }
            }
        }
        all
    }
}

pub fn files_below(disk: &MemoryDisk, dir: &Path) -> Vec<PathBuf> {
    let entries = disk.list(dir).unwrap_or_default().into_iter();
    entries
        .flat_map(|entry| {
            let path = dir.join(&entry.name);
            if entry.is_dir { files_below(disk, &path) } else { vec![path] }
        })
        .collect()
}

/// `choice` decides among the candidates of `AnyFile` and `AnyKind`.
fn select(disk: &MemoryDisk, target: Target, partition: &Path, choice: usize) -> Vec<PathBuf> {
    let ending = |dir: &Path, end: &str| {
        let mut files = files_below(disk, dir);
        files.retain(|path| path.to_string_lossy().ends_with(end));
        files
    };
    let segments = ending(partition, ".log");
    let segment = match target {
        Target::FirstSegment => segments.first(),
        Target::MiddleSegment => segments.get(segments.len() / 2),
        Target::LastSegment => segments.last(),
        Target::Tail => segments.iter().rfind(|path| used(&contents(disk, path)) > 0),
        Target::EpochStart => segments
            .iter()
            .min_by_key(|path| Reverse(newest_epoch(&contents(disk, path)).map(|it| it.0))),
        Target::AnyFile | Target::AnyKind => {
            let mut files = ending(Path::new(DATA), "");
            let kind =
                |path: &PathBuf| path.extension().or(path.file_name()).map(ToOwned::to_owned);
            let kinds: BTreeSet<_> = files.iter().map(kind).collect();
            let chosen = kinds.iter().nth(choice % kinds.len().max(1));
            files.retain(|path| Some(&kind(path)) == chosen);
            let one = files.get(choice / 64 % files.len().max(1)).cloned();
            return if target == Target::AnyKind { files } else { one.into_iter().collect() };
        }
        Target::Files(end) => return ending(Path::new(DATA), end),
        Target::PartitionDirectory => return ending(partition, ""),
        Target::Everything => return ending(Path::new(DATA), ""),
    };
    segment.cloned().into_iter().collect()
}

fn contents(disk: &MemoryDisk, path: &Path) -> Vec<u8> {
    read_small(disk, path).ok().flatten().unwrap_or_default()
}

/// Whether the backup's segment is from a deleted topic of the same name. It is no older version of
/// this one, and only the replica audit, which is not simulated, could tell them apart.
fn is_of_another_topic(disk: &MemoryDisk, backup: &MemoryDisk, path: &Path) -> bool {
    let identity = path.with_file_name("partition.metadata");
    path.extension().is_some_and(|it| it == "log")
        && !contents(backup, path).is_empty()
        && contents(disk, &identity) != contents(backup, &identity)
}

/// The length without the preallocated space that follows the last batch of a segment.
fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// A segment's newest epoch, and the bytes of its first batch.
fn newest_epoch(bytes: &[u8]) -> Option<(LeaderEpoch, Range<usize>)> {
    let batches = BatchIter::new(bytes).map_while(Result::ok).scan(0, |end, (header, raw)| {
        *end += raw.len();
        Some((header.leader_epoch, *end - raw.len()..*end))
    });
    batches.min_by_key(|(epoch, _)| Reverse(*epoch))
}

/// Overwrites the file in place, or removes it, durably.
fn store(disk: &MemoryDisk, path: &Path, bytes: Option<Vec<u8>>) -> std::io::Result<()> {
    let dir = path.parent().expect("a file has a directory");
    if let Some(bytes) = bytes {
        disk.create_dir_all(dir)?;
        let file = disk.open(path, OpenMode::CreateOrTruncate)?;
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
    } else {
        disk.remove_file(path)?;
    }
    disk.sync_dir(dir)
}

impl Sim {
    /// Copies a node's disk, as a snapshot of its volume would.
    pub fn back_up(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        if node.power_ends.is_none() {
            node.backup = Some(node.disk.fork());
        }
    }

    pub fn inject_file_fault(&mut self, file_fault: FileFault, partition: &Path) {
        let bad = NodeId(file_fault.node);
        for id in (1..=self.plan.nodes).map(NodeId) {
            let back_after_ms = 20 + self.below(300);
            let node = self.node_mut(id);
            match file_fault.moment {
                _ if !node.up => {}
                _ if node.power_ends.is_some() => self.lose_power(id, back_after_ms),
                Moment::QuickRestart if id == bad => self.kill(id, 1),
                Moment::Running | Moment::QuickRestart => {}
                Moment::CleanStop => {
                    self.close(id);
                    self.after(back_after_ms, Event::Boot { node: id });
                }
                Moment::KillAll => self.kill(id, back_after_ms),
                Moment::KillDuringBoot => self.lose_power(id, back_after_ms),
            }
        }
        if file_fault.moment == Moment::KillDuringBoot {
            self.node_mut(bad).boot_changes_max = Some(self.rng.below(60));
        }
        self.harm(bad, file_fault, partition);
    }

    fn harm(&mut self, id: NodeId, FileFault { target, harm, .. }: FileFault, dir: &Path) {
        let disk = self.node(id).disk.clone();
        let backup = self.node(id).backup.clone().unwrap_or_default();
        let is_random = matches!(target, Target::AnyFile | Target::AnyKind);
        let choice = if is_random { self.below(1 << 20).unsigned_abs() as usize } else { 0 };
        let mut paths = select(&disk, target, dir, choice);
        disk.set_capacity(1 << 40);
        let whole = matches!(target, Target::PartitionDirectory | Target::Everything);
        if whole && harm == Harm::OlderVersion {
            paths.extend(select(&backup, target, dir, choice));
        }
        for path in paths {
            let mut bytes = contents(&disk, &path);
            let used = used(&bytes);
            let within = match target {
                Target::Tail => used.saturating_sub(TAIL_BYTES)..used,
                Target::EpochStart => newest_epoch(&bytes).map_or(0..used, |it| it.1),
                _ => 0..used,
            };
            let at = within.start
                + usize::try_from(self.below(within.len().max(1) as u64)).expect("small");
            // The checksum omits the leader epoch, so its low byte gets half of the faults.
            let is_epoch = target == Target::EpochStart && at % 2 == 0 && within.len() > EPOCH_BYTE;
            let at = if is_epoch { within.start + EPOCH_BYTE } else { at };
            let bytes = match harm {
                Harm::Deletion => None,
                Harm::OlderVersion if !whole && is_of_another_topic(&disk, &backup, &path) => {
                    continue;
                }
                Harm::OlderVersion => read_small(&backup, &path).ok().flatten(),
                _ if used == 0 => continue,
                Harm::BadSector => {
                    self.trace(|| format!("  {harm:?} in {} at byte {at}", path.display()));
                    disk.make_unreadable(&path, at as u64);
                    self.count(Rare::FileDamaged);
                    continue;
                }
                Harm::BitFlip => {
                    bytes[at] ^= 1 << self.rng.below(8);
                    Some(bytes)
                }
                Harm::ZeroedBlock => {
                    bytes.chunks_mut(BLOCK_BYTES).nth(at / BLOCK_BYTES).expect("in use").fill(0);
                    Some(bytes)
                }
                Harm::Truncation => Some(bytes[..at].to_vec()),
            };
            self.trace(|| format!("  {harm:?} of {} at byte {at} of {used}", path.display()));
            // A sync that was set to fail may hit this write instead.
            let stored = store(&disk, &path, bytes);
            assert!(stored.is_ok() || self.state.is_some(), "{stored:?}");
            self.count(if harm == Harm::OlderVersion { Rare::OldCopy } else { Rare::FileDamaged });
            self.corrupted_files += 1;
        }
        if whole && harm == Harm::Deletion && disk.exists(dir).expect("the disk works") {
            disk.remove_dir_all(dir).expect("the disk works");
            disk.sync_dir(Path::new(DATA)).expect("the disk works");
        }
    }

    /// Scrubs a node's replicas now and then, and repairs them from the peers that it reaches.
    pub fn scrub_and_repair(&mut self, id: NodeId) {
        let scrubs = self.plan.bad_node == Some(id.0) && (self.calm || self.rng.chance(20));
        for partition in self.node(id).table.all() {
            let index = partition.topic_partition().partition;
            let scrubbed = if scrubs { partition.repairs().scrub(&mut |_| true) } else { Ok(()) };
            let repaired = partition.repairs().repair(&mut |request| {
                let reached =
                    |peer: NodeId| peer != id && self.passes(id, peer) && self.passes(peer, id);
                let mut peers = self.nodes.iter().filter(|peer| reached(peer.id));
                peers.find_map(|peer| peer.partition(index)?.repairs().read_range(request).ok())
            });
            if let Err(error) = scrubbed.and(repaired) {
                self.trace(|| format!("  node {id}: {error}"));
            }
        }
    }
}
