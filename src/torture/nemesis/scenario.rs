//! The composed faults, and what each requires.

use super::FaultKind;
use crate::torture::Own;

/// Several faults in a fixed order, with checks of availability and health while they last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Scenario {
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
    /// Round trips between nodes take 70 to 200 ms; writes must continue
    Latency,
}

impl Scenario {
    /// Its name in histories and on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::OutageCorrupt => "outage-corrupt",
            Self::OutageRollback => "outage-rollback",
            Self::BootKill => "boot-kill",
            Self::DiskHang => "disk-hang",
            Self::DiskCrawl => "disk-crawl",
            Self::DiskFill => "disk-fill",
            Self::NodeLoss => "node-loss",
            Self::IsolatedMinority => "isolated-minority",
            Self::Latency => "latency",
        }
    }

    /// The single fault that has the same requirements.
    fn basis(self) -> FaultKind {
        match self {
            Self::DiskHang | Self::DiskCrawl => FaultKind::DiskSlow,
            Self::DiskFill => FaultKind::DiskFull,
            _ => FaultKind::Kill,
        }
    }

    /// Whether it needs the FUSE disks.
    pub(in crate::torture) fn needs_disks(self) -> bool {
        self.basis().needs_disks()
    }

    /// The requirement that this cluster does not meet, if any.
    pub(crate) fn lacks(self, own: &Own) -> Option<String> {
        if own.nodes < 3 && self != Self::BootKill {
            return Some("3 nodes".to_owned());
        }
        self.basis().lacks(own)
    }
}
