//! Nodes on disks that forget.

use crate::common::cluster::Cluster;
use crate::common::{Node, NodeLocation, scratch, setting};
use purlin_torture::disk::{Losses, PowerCut, PowerDisk};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long anything may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Each test has a cluster of its own; several at once would only be slower.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The nodes, each on a disk of its own. The processes end before the disks are unmounted.
pub(crate) struct Bench {
    pub(crate) cluster: Cluster,
    pub(crate) disks: Vec<PowerDisk>,
    _folder: tempfile::TempDir,
    _turn: MutexGuard<'static, ()>,
}

impl Bench {
    /// Starts a cluster whose nodes get these arguments.
    pub(crate) fn start(nodes: usize, extra: &[&str]) -> Self {
        Self::start_within(nodes, extra, &[])
    }

    /// Starts nodes whose flushes alternate between the write-ahead log and the segments.
    pub(crate) fn alternating(nodes: usize) -> Self {
        let variable = purlin_base::development::ALTERNATE_FLUSHES_VARIABLE;
        Self::start_within(nodes, &[], &["env".to_owned(), format!("{variable}=1")])
    }

    fn start_within(nodes: usize, extra: &[&str], within: &[String]) -> Self {
        let turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        let folder = scratch("power-");
        let disk = |number: usize| {
            let below = |name: &str| {
                let path = folder.path().join(format!("{name}-{number}"));
                std::fs::create_dir(&path).expect("made");
                path
            };
            PowerDisk::mount(&below("store"), &below("disk")).unwrap_or_else(|e| panic!("{e}"))
        };
        let disks: Vec<PowerDisk> = (1..=nodes).map(disk).collect();
        let location = |disk: &PowerDisk| NodeLocation {
            within: within.to_vec(),
            ..NodeLocation::loopback(&disk.path().join("data"))
        };
        let locations = disks.iter().map(location).collect();
        let direct =
            (setting("PURLIN_POWER_DIRECT", 0) > 0).then_some("--set=purlin.direct.writes=all");
        let extra = extra.iter().chain(&direct).map(|word| (*word).to_owned()).collect();
        let cluster = Cluster::at(locations).flags(extra).start_cluster();
        Self { cluster, disks, _folder: folder, _turn: turn }
    }

    /// Makes a topic with as many replicas as there are nodes, three at most.
    pub(crate) fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let replicas = i32::try_from(self.disks.len().min(3)).expect("at most three");
        self.cluster.create_topic(name, partitions, replicas, configs);
    }

    /// The disk of the node with this id.
    pub(crate) fn disk_of(&mut self, id: i32) -> &mut PowerDisk {
        let index = self.cluster.ids().iter().position(|found| *found == id);
        &mut self.disks[index.expect("a node of this cluster")]
    }

    /// Kills all nodes at the same time, drops what the cut takes, and starts them again.
    pub(crate) fn power_cycle(&mut self, cut: impl Fn(u64) -> PowerCut) -> Losses {
        let nodes = self.cluster.nodes_mut();
        nodes.iter_mut().for_each(Node::kill_soon);
        nodes.iter_mut().for_each(Node::kill_nine);
        let mut all = Losses::default();
        for (disk, number) in self.disks.iter_mut().zip(0..) {
            let losses = disk.power_cycle(cut(number)).expect("cut and mounted again");
            all.writes += losses.writes;
            all.unsynced_writes += losses.unsynced_writes;
            all.names += losses.names;
            all.unsynced_names += losses.unsynced_names;
        }
        self.cluster.restart_all();
        all
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        // A node in a hung sync cannot be reaped.
        self.disks.iter().for_each(|disk| disk.hang_syncs(false));
    }
}
