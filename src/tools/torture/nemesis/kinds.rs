//! The kinds of single faults, and what each requires.

use super::FaultTarget;
use crate::disk::FileSystem;
use crate::network;
use crate::test_cluster::{LocalCluster, clock_library};
use std::path::Path;

/// Something that goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum FaultKind {
    /// Processes are killed (SIGKILL)
    Kill,
    /// Processes are told to stop (SIGTERM)
    Stop,
    /// Processes stand still, and go on (SIGSTOP)
    Pause,
    /// Links between nodes are cut, as in one of the `partition-` faults
    Partition,
    /// One node is cut off from all others
    PartitionOne,
    /// Fewer than half of the nodes are cut off from the others
    PartitionMinority,
    /// Each node sees its neighbours only: majorities overlap
    PartitionRing,
    /// Two halves, and one node that sees both
    PartitionBridge,
    /// A leader is cut off from the controller
    PartitionController,
    /// Packets pass between some nodes one way only
    OneWay,
    /// Clients cannot reach some nodes
    Clients,
    /// A node's network is slow
    Slow,
    /// A node's network loses packets
    Lossy,
    /// A disk is full
    DiskFull,
    /// A disk takes its time to sync
    DiskSlow,
    /// A disk fails to sync
    SyncError,
    /// The power goes, and with it what was not synced
    Power,
    /// Bits flip and files end early, on a few nodes that are down
    Corrupt,
    /// Clocks jump
    Clock,
    /// A node joins, and is removed again
    Membership,
    /// A node is drained of its leaderships for a while
    Drain,
    /// A node loses all that it has, and another takes its place
    Wipe,
    /// Leaderships move, and replicas
    Moves,
}

/// How many nodes a fault can hit at one time, so that every acknowledged record survives on some
/// node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MaxTargets {
    /// The fault targets the cluster as a whole, and no particular node.
    NoParticularNode,
    One,
    Minority,
    All,
}

/// What a fault needs from the test cluster's environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Requirement {
    Nothing,
    /// Links between the nodes that can be cut or degraded.
    Network,
    /// Simulated FUSE disks.
    Disks,
    Clock,
}

impl FaultKind {
    /// Every kind of fault.
    pub const ALL: [Self; 23] = [
        Self::Kill,
        Self::Stop,
        Self::Pause,
        Self::Partition,
        Self::PartitionOne,
        Self::PartitionMinority,
        Self::PartitionRing,
        Self::PartitionBridge,
        Self::PartitionController,
        Self::OneWay,
        Self::Clients,
        Self::Slow,
        Self::Lossy,
        Self::DiskFull,
        Self::DiskSlow,
        Self::SyncError,
        Self::Power,
        Self::Corrupt,
        Self::Clock,
        Self::Membership,
        Self::Drain,
        Self::Wipe,
        Self::Moves,
    ];

    /// Its name in histories and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::PartitionOne => "partition-one",
            Self::PartitionMinority => "partition-minority",
            Self::PartitionRing => "partition-ring",
            Self::PartitionBridge => "partition-bridge",
            Self::PartitionController => "partition-controller",
            Self::OneWay => "one-way",
            Self::Clients => "clients",
            Self::Slow => "slow",
            Self::Lossy => "lossy",
            Self::DiskFull => "disk-full",
            Self::DiskSlow => "disk-slow",
            Self::SyncError => "sync-error",
            Self::Power => "power",
            Self::Corrupt => "corrupt",
            Self::Clock => "clock",
            Self::Membership => "membership",
            Self::Drain => "drain",
            Self::Wipe => "wipe",
            Self::Moves => "moves",
        }
    }

    fn requirement(self) -> Requirement {
        match self {
            kind if kind.splits() => Requirement::Network,
            Self::OneWay | Self::Clients | Self::Slow | Self::Lossy => Requirement::Network,
            Self::DiskFull | Self::DiskSlow | Self::SyncError | Self::Power => Requirement::Disks,
            Self::Clock => Requirement::Clock,
            _ => Requirement::Nothing,
        }
    }

    /// Whether it needs the simulated disks, which can fail or lose power.
    #[must_use]
    pub fn needs_disks(self) -> bool {
        self.requirement() == Requirement::Disks
    }

    /// Whether it is a network fault.
    #[must_use]
    pub fn needs_network(self) -> bool {
        self.requirement() == Requirement::Network
    }

    /// Whether it partitions the network, in both directions.
    #[must_use]
    pub fn splits(self) -> bool {
        matches!(
            self,
            Self::Partition
                | Self::PartitionOne
                | Self::PartitionMinority
                | Self::PartitionRing
                | Self::PartitionBridge
                | Self::PartitionController
        )
    }

    /// Whether it is injected by default. [`Self::Partition`] stands for all forms of partition,
    /// and clock faults need a library that few machines have.
    #[must_use]
    pub fn is_usual(self) -> bool {
        self == Self::Partition || !(self.splits() || self.needs_clocks())
    }

    /// Whether it needs clocks that can be set.
    #[must_use]
    pub fn needs_clocks(self) -> bool {
        self.requirement() == Requirement::Clock
    }

    /// Whether it may destroy a replica, so that all others must be in sync until that is repaired.
    pub(super) fn may_destroy_replica(self) -> bool {
        matches!(self, Self::Corrupt | Self::SyncError | Self::Membership | Self::Wipe)
    }

    fn max_targets(self) -> MaxTargets {
        match self {
            Self::Membership | Self::Moves => MaxTargets::NoParticularNode,
            kind if kind.splits() => MaxTargets::One,
            Self::OneWay | Self::Drain | Self::Wipe | Self::Clock => MaxTargets::One,
            Self::Corrupt | Self::DiskFull => MaxTargets::Minority,
            _ => MaxTargets::All,
        }
    }

    /// Whether it may target the nodes that `who` selects.
    #[must_use]
    pub fn can_hit(self, who: FaultTarget) -> bool {
        let max_targets = self.max_targets();
        match who {
            FaultTarget::One | FaultTarget::Leader | FaultTarget::Controller => {
                max_targets >= MaxTargets::One
            }
            FaultTarget::Minority => max_targets >= MaxTargets::Minority,
            FaultTarget::Majority | FaultTarget::All => max_targets >= MaxTargets::All,
        }
    }

    /// The requirement that this cluster does not meet, if any.
    #[must_use]
    pub fn lacks(self, local_cluster: &LocalCluster) -> Option<String> {
        let nodes = match self {
            Self::PartitionMinority => 5,
            Self::PartitionRing => 4,
            Self::Wipe | Self::PartitionBridge => 3,
            kind if kind.splits() => 2,
            Self::OneWay | Self::Corrupt | Self::Drain | Self::Moves => 2,
            _ => 1,
        };
        if local_cluster.nodes < nodes {
            return Some(format!("{nodes} nodes"));
        }
        let works_under_file_system = matches!(self, Self::Power | Self::DiskSlow);
        match self.requirement() {
            Requirement::Disks if !local_cluster.uses_namespaces => {
                let needs_namespaces = || "a run without --unprivileged".to_owned();
                Some(network::missing().unwrap_or_else(needs_namespaces))
            }
            Requirement::Disks if !Path::new(FUSE).exists() => {
                Some(format!("{FUSE} (modprobe fuse)"))
            }
            // Only power cuts and slow syncs work if a real file system is mounted on the simulated
            // disk. When such a file system runs out of blocks or cannot flush, it fails as a
            // whole, including the node's metadata.
            Requirement::Disks if !works_under_file_system => {
                local_cluster.file_system.map(FileSystem::requirement_text)
            }
            Requirement::Clock if clock_library().is_none() => {
                Some("a clock that can be set (apt-get install libfaketime)".to_owned())
            }
            _ => None,
        }
    }
}

/// The FUSE device, which the simulated disks need.
const FUSE: &str = "/dev/fuse";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_happen_says_what_it_lacks() {
        let local_cluster = |nodes| LocalCluster {
            nodes,
            settings: Vec::new(),
            mutant: None,
            uses_namespaces: false,
            file_system: None,
        };
        assert!(FaultKind::Power.lacks(&local_cluster(3)).is_some());
        assert_eq!(FaultKind::Wipe.lacks(&local_cluster(2)).as_deref(), Some("3 nodes"));
        assert_eq!(FaultKind::Wipe.lacks(&local_cluster(3)), None);
        assert_eq!(FaultKind::Kill.lacks(&local_cluster(1)), None);
    }
}
