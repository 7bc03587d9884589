//! The replicated state of rebalancing and self-healing, as plain data.
//!
//! The order of fields and variants is the stored format. The modules `run`, `heal` and `pins`
//! change this state.
//!
//! Self-healing moves replicas off dead nodes and full disks. A *pin* marks a partition whose
//! replicas were assigned explicitly. A rebalance leaves it alone, and a *hard* pin, unlike a
//! *soft* one, also stops self-healing.

use purlin_admin_api::rebalance::{Phase, Work};
use purlin_base::types::{NodeId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The latest rebalance, and what starts the next one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rebalancing {
    /// Whether a node's joining the cluster starts a rebalance by default. See
    /// [`super::super::migration`].
    pub(in crate::state) auto_by_default: bool,
    /// The nodes over which the replicas were last balanced. A usable node that is not in this set
    /// is new, so a rebalance is needed to give it replicas.
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) run: Run,
}

/// The latest rebalance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Run {
    /// Identifies the rebalance. Each one has a higher number than the one before.
    pub(super) number: u64,
    pub(super) phase: Phase,
    /// Whether a node's join started it, rather than an operator.
    pub(super) automatic: bool,
    /// The rate at which this rebalance copies replicas, in bytes per second, if it has its own.
    pub(super) throttle: Option<u64>,
    /// The amount of work that is finished.
    pub(super) done: Work,
    /// The amount of work that has not started yet.
    pub(super) queued: Work,
    /// The moves in progress.
    pub(super) moving: Vec<Move>,
}

/// A change of one partition's replicas. If `from` equals `to`, only its leader changes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Move {
    pub(super) topic: TopicId,
    pub(super) partition: PartitionIndex,
    pub(super) from: Vec<NodeId>,
    pub(super) to: Vec<NodeId>,
    /// The size of one replica.
    pub(super) bytes: u64,
}

/// What self-healing knows of the nodes' downtimes and disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::state) struct Healing {
    /// Whether self-healing is on by default. See [`super::super::migration`].
    pub(in crate::state) on_by_default: bool,
    /// How long each node that is down has been down.
    pub(super) absences: BTreeMap<NodeId, Downtime>,
    pub(super) disks: BTreeMap<NodeId, Disk>,
}

/// How long a node has been down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Downtime {
    /// The node has been down for at least this many milliseconds, by the controllers' monotonic
    /// clocks.
    Down(u64),
    /// The node has been down for longer than self-healing's timeout, or a new node has taken over
    /// its address. It is being replaced.
    Dead,
}

/// One node's disk, as it last reported it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Disk {
    /// The disk's size, or zero if the file system does not report it. Such a disk sets no limit.
    pub(super) total_bytes: u64,
    pub(super) available_bytes: u64,
    /// The part of the used bytes that is replicas.
    pub log_bytes: u64,
    /// The usage above which the disk becomes `crowded`.
    pub(super) threshold_percent: u64,
    /// Whether self-healing moves replicas off this disk while `crowded` is set.
    pub(super) sheds: bool,
    /// Whether the usage has passed the threshold, and has not fallen to
    /// [`Self::low_watermark_bytes`] since.
    pub(super) crowded: bool,
}

/// The pins of one topic. A partition can have both kinds; the hard one then decides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(in crate::state) struct Pins {
    pub(in crate::state) hard: PinMap,
    pub(in crate::state) soft: PinMap,
}

/// The stored form of one kind of pins.
pub(in crate::state) type PinMap = BTreeMap<PartitionIndex, Pin>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::state) struct Pin {
    /// The target of the reassignment that set this pin. Cancelling that reassignment removes the
    /// pin.
    pub(super) set_by: Option<Vec<NodeId>>,
}

impl Healing {
    /// The node's disk, if its size is known.
    pub(super) fn disk(&self, id: NodeId) -> Option<&Disk> {
        self.disks.get(&id).filter(|disk| disk.total_bytes > 0)
    }

    pub(in crate::state) fn disk_size(&self, id: NodeId) -> Option<u64> {
        self.disk(id).map(|disk| disk.total_bytes)
    }

    /// Whether the node's disk has passed its threshold.
    pub(in crate::state) fn is_crowded(&self, id: NodeId) -> bool {
        self.disk(id).is_some_and(|disk| disk.crowded)
    }
}

impl Rebalancing {
    /// Whether a join starts a rebalance, given the configured value, if there is one.
    pub(crate) fn starts_on_join(&self, setting: Option<bool>) -> bool {
        setting.unwrap_or(self.auto_by_default)
    }

    /// The rate at which the running rebalance copies replicas, if it has its own.
    pub fn throttle(&self) -> Option<u64> {
        let run = &self.run;
        run.throttle.filter(|_| run.phase == Phase::Running)
    }
}
