//! What goes wrong, and how it is healed.

use super::node::{DATA, dir_of};
use super::plan::FaultKind;
use super::{Event, Sim, TOPIC_NAME};
use purlin_base::env::disk::Disk as _;
use purlin_base::env::disk_memory::OpKind;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_metadata::state::{
    AlterReassignments, Command, ElectLeaders, ElectionKind, Reassignment,
};
use purlin_replication::partition::Partition;
use std::path::Path;
use std::sync::Arc;

/// However few writes there are, a planned power cut comes by then.
const CUT_AT_LAST_MS: i64 = 60;

impl Sim {
    pub fn fault(&mut self, kind: FaultKind) {
        self.trace(|| format!("  fault {kind:?}"));
        let healed_after = match &kind {
            FaultKind::PowerCut { node, changes, .. } => {
                let node = self.node_mut(NodeId(*node));
                if node.up && node.power_ends.is_none() {
                    node.cut_power_after(*changes);
                }
                Some(CUT_AT_LAST_MS)
            }
            FaultKind::Kill { node, back_after_ms } => {
                let id = NodeId(*node);
                if self.node(id).power_ends.is_some() {
                    self.lose_power(id, *back_after_ms);
                } else if self.node(id).up {
                    self.kill(id, *back_after_ms);
                }
                None
            }
            FaultKind::Terminate { node, back_after_ms } => {
                self.terminate(NodeId(*node), Some(*back_after_ms));
                None
            }
            FaultKind::PowerCutAll { back_after_ms } => {
                for id in (1..=self.plan.nodes).map(NodeId) {
                    let back = *back_after_ms + self.below(50);
                    if self.node(id).up {
                        self.lose_power(id, back);
                    }
                }
                None
            }
            FaultKind::Pause { node, for_ms } => {
                let until = self.now_ms + for_ms;
                let node = self.node_mut(NodeId(*node));
                if node.up {
                    node.paused_until_ms = node.paused_until_ms.max(until);
                }
                None
            }
            FaultKind::Cut { for_ms, .. }
            | FaultKind::Isolate { for_ms, .. }
            | FaultKind::Split { for_ms, .. } => {
                for pair in self.pairs(&kind) {
                    *self.cuts.entry(pair).or_default() += 1;
                }
                Some(*for_ms)
            }
            FaultKind::SyncFails { node } => {
                let disk = &self.node(NodeId(*node)).disk;
                disk.fail(OpKind::SyncData, ".log", 0, std::io::ErrorKind::Other);
                None
            }
            FaultKind::DiskFull { node, for_ms } => {
                let disk = &self.node(NodeId(*node)).disk;
                if let Ok(space) = disk.space(Path::new("/")) {
                    disk.set_capacity(space.total_bytes - space.available_bytes + 150);
                }
                Some(*for_ms)
            }
            FaultKind::SyncHangs { node, for_ms } => {
                self.node_mut(NodeId(*node)).hung_until_ms = self.now_ms + for_ms;
                None
            }
            FaultKind::Late { node, for_ms } => {
                self.node_mut(NodeId(*node)).late_until_ms = self.now_ms + for_ms;
                None
            }
            FaultKind::Backup { node } => {
                self.back_up(NodeId(*node));
                None
            }
            FaultKind::FileFault(file_fault) => {
                self.inject_file_fault(*file_fault, &dir_of(PartitionIndex(0)));
                None
            }
            FaultKind::FileFaultIn { log, file_fault } => {
                self.inject_file_fault(*file_fault, &Path::new(DATA).join(log));
                None
            }
            FaultKind::Interrupt { .. }
            | FaultKind::Chore(_)
            | FaultKind::Move { .. }
            | FaultKind::DeleteTopic { .. }
            | FaultKind::UnevenFailover { .. }
            | FaultKind::Writes { .. }
            | FaultKind::DeleteRecords { .. }
            | FaultKind::Quiet { .. }
            | FaultKind::CleanerStalls { .. } => {
                self.state_fault(&kind);
                None
            }
            FaultKind::ControllerChanges => {
                self.group.controller = None;
                None
            }
            FaultKind::SlowMetadata { node, for_ms } => {
                let until = self.now_ms + for_ms;
                self.node_mut(NodeId(*node)).slow_until_ms = until;
                None
            }
            FaultKind::Reassign { partition, replicas } => {
                self.administer(Command::AlterReassignments(AlterReassignments {
                    partitions: vec![Reassignment {
                        topic: TOPIC_NAME.into(),
                        partition: PartitionIndex(*partition),
                        replicas: Some(replicas.iter().copied().map(NodeId).collect()),
                    }],
                    allow_replication_factor_change: true,
                }));
                None
            }
            FaultKind::PreferredLeaders => {
                self.administer(Command::ElectLeaders(ElectLeaders {
                    kind: ElectionKind::Preferred,
                    partitions: None,
                }));
                None
            }
            FaultKind::ClockJump { node, by_ms } => {
                self.node(NodeId(*node)).clock.jump(*by_ms);
                None
            }
        };
        if let Some(for_ms) = healed_after {
            self.after(for_ms, Event::Heal(Box::new(kind)));
        }
    }

    pub fn heal(&mut self, kind: &FaultKind) {
        match kind {
            FaultKind::PowerCut { node, back_after_ms, .. } => {
                let id = NodeId(*node);
                if self.node(id).up && self.node(id).power_ends.is_some() {
                    self.lose_power(id, *back_after_ms);
                }
            }
            FaultKind::Cut { .. } | FaultKind::Isolate { .. } | FaultKind::Split { .. } => {
                for pair in self.pairs(kind) {
                    if let Some(cuts) = self.cuts.get_mut(&pair) {
                        *cuts = cuts.saturating_sub(1);
                    }
                }
            }
            FaultKind::DiskFull { node, .. } => {
                self.node(NodeId(*node)).disk.set_capacity(1 << 40);
                self.settle(NodeId(*node));
            }
            _ => {}
        }
    }

    /// Faults are over: whatever is broken is repaired as an operator would.
    pub fn calm_down(&mut self) {
        self.calm = true;
        self.cuts.clear();
        for id in (1..=self.plan.nodes).map(NodeId) {
            let now_ms = self.now_ms;
            let node = self.node_mut(id);
            node.slow_until_ms = now_ms;
            node.disk.set_capacity(1 << 40);
            if node.power_ends.is_some() && node.up {
                self.lose_power(id, 50);
                continue;
            }
            if !self.node(id).up {
                self.after(50, Event::Boot { node: id });
            }
        }
        self.replace_disks();
        if self.state.is_some() {
            self.begin_ending();
        }
        for producer in 0..self.producers.len() {
            self.after(1, Event::ProducerTick { producer });
        }
    }

    /// What an operator does about replicas whose storage failed: the disk is replaced, or its
    /// cable, and the node started again.
    pub fn replace_disks(&mut self) {
        if self.plan.bad_node.is_some() {
            // Corruption and rollback must heal unattended.
            return;
        }
        for id in (1..=self.plan.nodes).map(NodeId) {
            let node = self.node(id);
            let failed =
                |one: &Arc<Partition>| one.failure().is_some() && !one.health().can_reopen();
            if node.table.all().iter().any(failed) && node.power_ends.is_none() {
                self.kill(id, 50);
            }
        }
    }

    /// Kills a process. Its page cache survives.
    pub fn kill(&mut self, id: NodeId, back_after_ms: i64) {
        self.node_mut(id).clean = false;
        self.stop(id);
        self.after(back_after_ms, Event::Boot { node: id });
    }

    fn pairs(&self, kind: &FaultKind) -> Vec<(i32, i32)> {
        let all = 1..=self.plan.nodes;
        match kind {
            FaultKind::Cut { from, to, .. } => vec![(*from, *to)],
            FaultKind::Isolate { node, .. } => all
                .filter(|other| other != node)
                .flat_map(|other| [(*node, other), (other, *node)])
                .collect(),
            FaultKind::Split { side, .. } => {
                let others: Vec<i32> = all.filter(|id| !side.contains(id)).collect();
                let pairs = side.iter().flat_map(|a| others.iter().map(move |b| (*a, *b)));
                pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether the disk has reached the write at which the power was to go; then it goes.
    pub fn power_is_out(&mut self, id: NodeId) -> bool {
        let out = self.node(id).is_dark();
        if out {
            let back_after_ms = self.plan.faults.iter().find_map(|fault| match &fault.kind {
                FaultKind::PowerCut { node, back_after_ms, .. } if *node == id.0 => {
                    Some(*back_after_ms)
                }
                _ => None,
            });
            self.lose_power(id, back_after_ms.unwrap_or(50));
        }
        out
    }

    pub fn lose_power(&mut self, id: NodeId, back_after_ms: i64) {
        let seed = self.rng.next_u64();
        let node = self.node_mut(id);
        node.clean = false;
        self.stop(id);
        self.node(id).disk.crash(seed);
        self.after(back_after_ms, Event::Boot { node: id });
    }
}
