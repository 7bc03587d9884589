//! The torture test's scenarios, each composed of several faults, and what each requires.

use super::FaultKind;
use crate::test_cluster::LocalCluster;

/// Several faults in a fixed order, with checks of availability and health while they last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// All nodes crash, and files of one are corrupted, truncated or deleted
    OutageCorrupt,
    /// All nodes crash, and one is restored from an older copy
    OutageRollback,
    /// All nodes crash, and some crash again while they start
    BootKill,
    /// Syncs hang on one node; writes must continue
    DiskHang,
    /// Syncs take 250 ms to 2 s on one node; writes must continue
    DiskCrawl,
    /// The disk of one node is full; writes must continue
    DiskFill,
    /// One node is killed, paused or isolated; writes must continue
    NodeLoss,
    /// A minority is isolated; it serves only committed records, and its clients must find the majority
    IsolatedMinority,
    /// Links are cut in one pattern after another; a connected majority must accept writes
    Links,
    /// Round trips between nodes take 70 to 200 ms; writes must continue
    Latency,
    /// Files of one running node are corrupted, truncated or deleted; writes must continue
    LiveCorrupt,
    /// One node compacts further than the others, and its oldest segments are corrupted
    CompactedCorrupt,
    /// One node appends after the others have crashed, stops, and bits flip in those records
    TailCorrupt,
    /// Reads of some files fail on one node; writes must continue
    ReadError,
    /// One node is restored from a copy that is older than the expired tombstones
    LiveRollback,
    /// Records are deleted while one node is down, and then all nodes crash
    OutageDelete,
    /// The clock of one node is wrong by 10 minutes to 21 hours; health must report it
    WrongClock,
    /// One node has other retention or cleanup defaults; health must report it
    WrongSettings,
    /// Requests to the bucket fail, hang or return corrupt data, also during other faults; writes must continue
    Bucket,
    /// One node is lost for good and a new one joins; the cluster must heal by itself (only by name)
    NodeDeath,
    /// One node is behind, one is damaged in an outage, and the third returns up to 2 minutes late (only by name)
    LateReplica,
    /// After an outage, a replaced voter and an older copy of another start first (only by name)
    ReplacedVoter,
    /// After an outage, one node boots with a clock that is days off while another is down (only by name)
    BootClock,
    /// The only node with unlimited retention is lost, and removed as health advises (only by name)
    NodeRemoval,
}

impl Scenario {
    /// Its name in histories and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::OutageCorrupt => "outage-corrupt",
            Self::OutageRollback => "outage-rollback",
            Self::BootKill => "boot-kill",
            Self::DiskHang => "disk-hang",
            Self::DiskCrawl => "disk-crawl",
            Self::DiskFill => "disk-fill",
            Self::NodeLoss => "node-loss",
            Self::IsolatedMinority => "isolated-minority",
            Self::Links => "links",
            Self::Latency => "latency",
            Self::LiveCorrupt => "live-corrupt",
            Self::CompactedCorrupt => "compacted-corrupt",
            Self::TailCorrupt => "tail-corrupt",
            Self::ReadError => "read-error",
            Self::LiveRollback => "live-rollback",
            Self::OutageDelete => "outage-delete",
            Self::WrongClock => "wrong-clock",
            Self::WrongSettings => "wrong-settings",
            Self::Bucket => "bucket",
            Self::NodeDeath => "node-death",
            Self::LateReplica => "late-replica",
            Self::ReplacedVoter => "replaced-voter",
            Self::BootClock => "boot-clock",
            Self::NodeRemoval => "node-removal",
        }
    }

    /// The kind of single fault that requires the same of the test cluster as this scenario.
    fn equivalent_fault(self) -> FaultKind {
        match self {
            Self::DiskHang | Self::DiskCrawl => FaultKind::DiskSlow,
            Self::DiskFill => FaultKind::DiskFull,
            Self::ReadError => FaultKind::SyncError,
            Self::WrongClock | Self::BootClock => FaultKind::Clock,
            Self::LateReplica => FaultKind::Power,
            _ => FaultKind::Kill,
        }
    }

    /// Whether it needs the nodes' data on FUSE file systems, which inject disk faults.
    pub(crate) fn needs_disks(self) -> bool {
        self.equivalent_fault().needs_disks()
    }

    /// Whether it needs clocks that can be set.
    pub(crate) fn needs_clocks(self) -> bool {
        self.equivalent_fault().needs_clocks()
    }

    /// Whether the scenario writes to a *canary*, a topic of its own, to check that retention does
    /// not delete records early.
    pub(crate) fn has_canary(self) -> bool {
        matches!(self, Self::BootClock | Self::NodeRemoval)
    }

    /// Whether it is aimed at the topics of the workload `state`, and so needs that workload.
    fn needs_state(self) -> bool {
        matches!(
            self,
            Self::LiveCorrupt
                | Self::CompactedCorrupt
                | Self::TailCorrupt
                | Self::ReadError
                | Self::LiveRollback
                | Self::OutageDelete
                | Self::WrongClock
                | Self::WrongSettings
        )
    }

    /// Whether the fault selections `composed` and `swarm` include this scenario. Those that
    /// replace a node are excluded, because other faults and the workload `state` rely on stable
    /// node ids or pin partitions. Those in which a node stays down for long are excluded as too
    /// slow.
    pub fn is_usual(self) -> bool {
        !matches!(
            self,
            Self::NodeDeath
                | Self::LateReplica
                | Self::ReplacedVoter
                | Self::BootClock
                | Self::NodeRemoval
        )
    }

    /// The command-line flag that the scenario needs and the run lacks, if any. `has_state` says
    /// whether the run includes the workload `state`.
    pub fn missing_flag(self, is_tiered: bool, has_state: bool) -> Option<String> {
        if self == Self::Bucket && !is_tiered {
            return Some("--tiered".to_owned());
        }
        (self.needs_state() && !has_state).then(|| "--workload state".to_owned())
    }

    /// The requirement that this cluster does not meet, if any.
    pub fn lacks(self, local_cluster: &LocalCluster) -> Option<String> {
        if local_cluster.nodes < 4 && self == Self::ReplacedVoter {
            return Some("4 nodes".to_owned());
        }
        if local_cluster.nodes < 3 && !matches!(self, Self::BootKill | Self::Bucket) {
            return Some("3 nodes".to_owned());
        }
        self.equivalent_fault().lacks(local_cluster)
    }
}
