//! Begins and ends the single faults, which are the variants of [`FaultKind`]. Each is one action
//! against the test cluster that is undone later. Nodes are named by their number, which is their
//! position in the test cluster.

use super::testbed::{FULL_DISK_BYTES, IO_ERROR, Testbed};
use super::{FaultKind, corrupt};
use crate::disk::{Fault as DiskFault, PowerCut, RequestKind};
use crate::note::State;
use crate::test_cluster::Error;
use crate::workload;
use purlin_base::types::NodeId;
use purlin_client_core::admin::Move;
use std::time::Duration;

/// How long a sync takes on a slow disk.
const SLOW_SYNC: Duration = Duration::from_millis(50);

/// A fault that is in effect.
#[derive(Debug)]
pub(super) struct ActiveFault {
    pub(super) kind: FaultKind,
    /// The description of the fault for the history and the progress output.
    pub(super) what: String,
    /// The numbers of the affected nodes.
    nodes: Vec<usize>,
}

/// Injects single faults, and remembers which drains have to be undone after a round.
#[derive(Debug, Default)]
pub(super) struct SingleFaults {
    /// The drained nodes, whose drain has yet to be undone.
    drained: Vec<usize>,
}

impl SingleFaults {
    /// Draws a kind of fault that may run together with the `active` ones, if there is any.
    pub(super) fn pick(&self, testbed: &mut Testbed, active: &[ActiveFault]) -> Option<FaultKind> {
        let must_run_alone = |kind: &FaultKind| kind.may_destroy_replica();
        if active.iter().any(|fault| must_run_alone(&fault.kind)) {
            return None;
        }
        let candidates = testbed.plan.kinds.iter().copied().filter(|kind| {
            let is_new = active.iter().all(|fault| fault.kind != *kind);
            // Two network faults would share one set of rules, so they never overlap.
            let is_compatible =
                !kind.needs_network() || active.iter().all(|fault| !fault.kind.needs_network());
            is_new && is_compatible && (active.is_empty() || !must_run_alone(kind))
        });
        let candidates: Vec<FaultKind> = candidates.collect();
        let index = usize::try_from(testbed.rng.below(candidates.len() as u64)).ok()?;
        candidates.get(index).copied()
    }

    /// Chooses the nodes, injects the fault and records it in the history. If the fault is skipped,
    /// the result's `what` starts with "left out".
    pub(super) async fn begin(
        &mut self,
        testbed: &mut Testbed,
        kind: FaultKind,
    ) -> Result<ActiveFault, Error> {
        if kind.may_destroy_replica() && !testbed.wait_in_sync().await {
            // The fault is skipped, because it could destroy the only copy of some records.
            return Ok(ActiveFault {
                kind,
                what: "left out: replicas are missing".to_owned(),
                nodes: Vec::new(),
            });
        }
        let (nodes, who) = testbed.targets(kind).await;
        if nodes.is_empty() {
            return Ok(ActiveFault { kind, what: "left out: no node runs".to_owned(), nodes });
        }
        let target_node = nodes.first().copied().unwrap_or(1);
        let names =
            |nodes: &[usize]| nodes.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
        let what = match kind {
            kind if kind.splits() || kind == FaultKind::OneWay => {
                let Some(what) = testbed.split(kind, target_node).await? else {
                    let what = "left out: whoever leads is the controller".to_owned();
                    return Ok(ActiveFault { kind, what, nodes });
                };
                what
            }
            FaultKind::Membership => format!("node {} joins", testbed.test_cluster.nodes.len() + 1),
            FaultKind::Moves => "leaders and replicas".to_owned(),
            _ => format!("{who}: {}", names(&nodes)),
        };
        // Most faults are recorded before they are injected. These three may be refused or reduced
        // to a kill, so they are recorded only afterwards.
        let is_recorded_before_injection =
            !matches!(kind, FaultKind::Corrupt | FaultKind::Drain | FaultKind::Wipe);
        if is_recorded_before_injection {
            testbed.recorder.fault(kind.name(), &what, true);
        }
        let done = self.inject(testbed, kind, &nodes).await?;
        let Some(kind) = done else {
            return Ok(ActiveFault { kind, what: "left out: it was refused".to_owned(), nodes });
        };
        if !is_recorded_before_injection {
            testbed.recorder.fault(kind.name(), &what, true);
        }
        Ok(ActiveFault { kind, what, nodes })
    }

    /// Injects the fault. Returns the kind that took place, which may be a plain kill instead, or
    /// `None` if the cluster refused.
    async fn inject(
        &mut self,
        testbed: &mut Testbed,
        kind: FaultKind,
        nodes: &[usize],
    ) -> Result<Option<FaultKind>, Error> {
        let target_node = nodes.first().copied().unwrap_or(1);
        match kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Pause => {
                testbed.signal(kind, nodes).await?
            }
            FaultKind::Clients => {
                for number in nodes {
                    testbed.test_cluster.links.drop_packets_of_clients(*number)?;
                }
            }
            FaultKind::Slow => {
                nodes
                    .iter()
                    .try_for_each(|node| testbed.test_cluster.links.slow_down(*node, 200))?;
            }
            FaultKind::Lossy => {
                nodes
                    .iter()
                    .try_for_each(|node| testbed.test_cluster.links.lose_packets(*node, 20))?;
            }
            FaultKind::DiskFull => testbed
                .test_cluster
                .on_disks(nodes, |disk| disk.set_capacity(Some(FULL_DISK_BYTES))),
            FaultKind::DiskSlow => testbed.slow_disks(nodes, SLOW_SYNC),
            FaultKind::SyncError => {
                // Only partition data fails, because a node exits if it cannot sync its metadata.
                let on = RequestKind::Sync;
                let skip = 0;
                let times = u64::MAX;
                let errno = IO_ERROR;
                testbed.test_cluster.on_disks(nodes, |disk| {
                    for path_part in ["logs/torture-", ".wal"].map(str::to_owned) {
                        disk.inject(DiskFault { on, path_part, skip, times, errno });
                    }
                });
            }
            FaultKind::Power => {
                // Slow syncs leave more unsynced data at the cut, on some disks more than on
                // others.
                let slows_one_disk = testbed.rng.chance(60);
                let is_slow = |number: &usize| {
                    if slows_one_disk { *number == target_node } else { testbed.rng.chance(50) }
                };
                let slow: Vec<usize> = nodes.iter().copied().filter(is_slow).collect();
                testbed.slow_disks(&slow, SLOW_SYNC);
                tokio::time::sleep(4 * SLOW_SYNC).await;
                let seed = testbed.rng.next_u64();
                let cut = |number: usize| match seed % 3 {
                    0 => PowerCut::Everything,
                    _ => PowerCut::Seeded(seed.wrapping_add(number as u64)),
                };
                testbed.test_cluster.cut_power(nodes, cut).await?;
                testbed.slow_disks(nodes, Duration::ZERO);
            }
            FaultKind::Corrupt => {
                testbed.test_cluster.kill(nodes).await?;
                // The files are corrupted only if every partition has an in-sync replica on another
                // node. `begin` has waited for that, but a replica may have fallen behind just
                // before the kill.
                if !testbed.has_isr_outside(nodes).await {
                    return Ok(Some(FaultKind::Kill));
                }
                for number in nodes {
                    if let Some(node) = testbed.test_cluster.node(*number) {
                        corrupt::inject(&node.data, &mut testbed.rng)?;
                    }
                }
            }
            FaultKind::Clock => {
                let skew_seconds_max = 3_600;
                let seconds =
                    i64::try_from(testbed.rng.below(2 * skew_seconds_max)).unwrap_or_default();
                testbed.test_cluster.set_clock(
                    target_node,
                    seconds - i64::try_from(skew_seconds_max).unwrap_or_default(),
                )?;
            }
            FaultKind::Membership => {
                testbed.test_cluster.add(testbed.test_cluster.nodes.len() + 1).await?
            }
            FaultKind::Drain => {
                self.drained.push(target_node);
                if !testbed
                    .run_forced(&["node", "drain", &testbed.node_id_text(target_node)])
                    .await?
                {
                    return Ok(None);
                }
            }
            FaultKind::Wipe => {
                let quorum_survives = testbed.quorum_survives_without(target_node).await;
                testbed.test_cluster.kill(&[target_node]).await?;
                if !quorum_survives {
                    return Ok(Some(FaultKind::Kill));
                }
                if let Some(node) = testbed.test_cluster.node(target_node) {
                    std::fs::remove_dir_all(&node.data)?;
                }
            }
            FaultKind::Moves => self.move_replicas(testbed).await,
            // `begin` has already split the network.
            _ => {}
        }
        Ok(Some(kind))
    }

    /// Undoes a fault, for example by restarting its nodes or healing the network.
    pub(super) async fn end(
        &self,
        testbed: &mut Testbed,
        active: &ActiveFault,
    ) -> Result<(), Error> {
        let ActiveFault { kind, what, nodes } = active;
        match *kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Power | FaultKind::Corrupt => {
                testbed.launch(nodes).await?;
            }
            FaultKind::Pause => testbed.test_cluster.on_nodes(nodes, |node| {
                if node.state == State::Paused { node.resume() } else { Ok(()) }
            })?,
            FaultKind::SyncError => {
                // The power is cut, so that unsynced data is lost, as it is after a real sync
                // failure.
                testbed.test_cluster.cut_power(nodes, |_| PowerCut::Everything).await?;
                testbed.launch(nodes).await?;
            }
            FaultKind::DiskFull => {
                testbed.test_cluster.on_disks(nodes, |disk| disk.set_capacity(None))
            }
            FaultKind::DiskSlow => testbed.slow_disks(nodes, Duration::ZERO),
            FaultKind::Clock => {
                for number in nodes {
                    testbed.test_cluster.set_clock(*number, 0)?;
                }
            }
            FaultKind::Wipe => {
                for number in nodes {
                    let old = testbed.node_id(*number);
                    testbed.test_cluster.replace(*number).await?;
                    if let Some(run) = workload::state::StateWorkload::of(&testbed.world) {
                        run.operator().replace_node(old, testbed.node_id(*number));
                    }
                    testbed.run_command(&["node", "remove", &old.to_string()]).await?;
                }
            }
            FaultKind::Membership if what.ends_with("joins") => testbed.remove_last().await?,
            kind if kind.needs_network() => testbed.test_cluster.links.heal()?,
            _ => {}
        }
        Ok(())
    }

    /// Undoes the drains. The cluster must be reachable.
    pub(super) async fn undo_drains(&mut self, testbed: &mut Testbed) -> Result<(), Error> {
        for number in std::mem::take(&mut self.drained) {
            testbed
                .run_command(&["node", "drain", "--undo", &testbed.node_id_text(number)])
                .await?;
        }
        Ok(())
    }

    /// Reassigns some partitions to other nodes, and elects the preferred leaders. Errors are
    /// ignored.
    async fn move_replicas(&self, testbed: &mut Testbed) {
        let Some(admin) = testbed.admin().await else { return };
        let Ok(topics) = admin.all_topics().await else { return };
        let ids: Vec<NodeId> =
            testbed.test_cluster.nodes.iter().map(|node| NodeId(node.id)).collect();
        let mut moves = Vec::new();
        for (name, topic) in topics.topics.iter().filter(|(name, _)| name.starts_with("torture-")) {
            for (number, partition) in (0..).zip(&topic.partitions) {
                if !testbed.rng.chance(30) {
                    continue;
                }
                let first =
                    usize::try_from(testbed.rng.below(ids.len() as u64)).unwrap_or_default();
                let replicas = ids.iter().cycle().skip(first).take(partition.replicas.len());
                moves.push(Move {
                    topic: name.to_string(),
                    partition: number,
                    replicas: Some(replicas.copied().collect()),
                });
            }
        }
        let _ = admin.reassign(&moves).await;
        let _ = admin.elect_preferred(None).await;
    }
}
