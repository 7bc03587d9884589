//! Begins and ends the single faults, which are the variants of [`FaultKind`].

use super::testbed::{FULL_DISK_BYTES, IO_ERROR, Testbed};
use super::{FaultKind, corrupt};
use crate::disk::{Cut, Fault as DiskFault, On};
use crate::note::State;
use crate::site::Error;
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
    pub(super) what: String,
    nodes: Vec<usize>,
}

/// Injects single faults, and remembers what has to be undone after a round.
#[derive(Debug, Default)]
pub(super) struct SingleFaults {
    /// The drained nodes, whose drain has yet to be undone.
    drained: Vec<usize>,
}

impl SingleFaults {
    pub(super) fn pick(&self, testbed: &mut Testbed, broken: &[ActiveFault]) -> Option<FaultKind> {
        let is_alone = |kind: &FaultKind| kind.may_destroy_replica();
        if broken.iter().any(|one| is_alone(&one.kind)) {
            return None;
        }
        let free = testbed.plan.kinds.iter().copied().filter(|kind| {
            let is_new = broken.iter().all(|one| one.kind != *kind);
            // Two network faults would share one set of rules, so they never overlap.
            let is_compatible =
                !kind.needs_network() || broken.iter().all(|one| !one.kind.needs_network());
            is_new && is_compatible && (broken.is_empty() || !is_alone(kind))
        });
        let free: Vec<FaultKind> = free.collect();
        let index = usize::try_from(testbed.chance.below(free.len() as u64)).ok()?;
        free.get(index).copied()
    }

    pub(super) async fn begin(
        &mut self,
        testbed: &mut Testbed,
        kind: FaultKind,
    ) -> Result<ActiveFault, Error> {
        if kind.may_destroy_replica() && !testbed.wait_in_sync().await {
            // The fault could destroy the only copy of some records.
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
        let one = nodes.first().copied().unwrap_or(1);
        let names =
            |nodes: &[usize]| nodes.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
        let what = match kind {
            kind if kind.splits() || kind == FaultKind::OneWay => {
                let Some(what) = testbed.split(kind, one).await? else {
                    let what = "left out: whoever leads is the controller".to_owned();
                    return Ok(ActiveFault { kind, what, nodes });
                };
                what
            }
            FaultKind::Membership => format!("node {} joins", testbed.site.nodes.len() + 1),
            FaultKind::Moves => "leaders and replicas".to_owned(),
            _ => format!("{who}: {}", names(&nodes)),
        };
        // These may be refused or reduced to a kill, so they are recorded only afterwards.
        let is_sure = !matches!(kind, FaultKind::Corrupt | FaultKind::Drain | FaultKind::Wipe);
        if is_sure {
            testbed.recorder.fault(kind.name(), &what, true);
        }
        let done = self.inject(testbed, kind, &nodes).await?;
        let Some(kind) = done else {
            return Ok(ActiveFault { kind, what: "left out: it was refused".to_owned(), nodes });
        };
        if !is_sure {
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
        let one = nodes.first().copied().unwrap_or(1);
        match kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Pause => {
                testbed.signal(kind, nodes).await?
            }
            FaultKind::Clients => {
                for number in nodes {
                    testbed.site.links.drop_packets_of_clients(*number)?;
                }
            }
            FaultKind::Slow => {
                nodes.iter().try_for_each(|node| testbed.site.links.slow_down(*node, 200))?;
            }
            FaultKind::Lossy => {
                nodes.iter().try_for_each(|node| testbed.site.links.lose_packets(*node, 20))?;
            }
            FaultKind::DiskFull => {
                testbed.site.on_disks(nodes, |disk| disk.set_capacity(Some(FULL_DISK_BYTES)))
            }
            FaultKind::DiskSlow => testbed.slow_disks(nodes, SLOW_SYNC),
            FaultKind::SyncError => {
                // Only partition data fails, because a node exits if it cannot sync its metadata.
                let on = On::Sync;
                let skip = 0;
                let times = u64::MAX;
                let errno = IO_ERROR;
                testbed.site.on_disks(nodes, |disk| {
                    for path_part in ["logs/torture-", ".wal"].map(str::to_owned) {
                        disk.inject(DiskFault { on, path_part, skip, times, errno });
                    }
                });
            }
            FaultKind::Power => {
                // Slow syncs leave more unsynced data at the cut, on some disks more than on
                // others.
                let alone = testbed.chance.chance(60);
                let is_slow =
                    |number: &usize| if alone { *number == one } else { testbed.chance.chance(50) };
                let slow: Vec<usize> = nodes.iter().copied().filter(is_slow).collect();
                testbed.slow_disks(&slow, SLOW_SYNC);
                tokio::time::sleep(4 * SLOW_SYNC).await;
                let seed = testbed.chance.next_u64();
                let cut = |number: usize| match seed % 3 {
                    0 => Cut::Everything,
                    _ => Cut::Seeded(seed.wrapping_add(number as u64)),
                };
                testbed.site.cut_power(nodes, cut).await?;
                testbed.slow_disks(nodes, Duration::ZERO);
            }
            FaultKind::Corrupt => {
                testbed.site.kill(nodes).await?;
                // A replica may have fallen behind in the last moment.
                if !testbed.has_isr_outside(nodes).await {
                    return Ok(Some(FaultKind::Kill));
                }
                for number in nodes {
                    if let Some(node) = testbed.site.node(*number) {
                        corrupt::inject(&node.data, &mut testbed.chance)?;
                    }
                }
            }
            FaultKind::Clock => {
                let most = 3_600;
                let seconds = i64::try_from(testbed.chance.below(2 * most)).unwrap_or_default();
                testbed.site.set_clock(one, seconds - i64::try_from(most).unwrap_or_default())?;
            }
            FaultKind::Membership => testbed.site.add(testbed.site.nodes.len() + 1).await?,
            FaultKind::Drain => {
                self.drained.push(one);
                if !testbed.run_forced(&["node", "drain", &testbed.id_of(one)]).await? {
                    return Ok(None);
                }
            }
            FaultKind::Wipe => {
                let is_survived = testbed.quorum_survives_without(one).await;
                testbed.site.kill(&[one]).await?;
                if !is_survived {
                    return Ok(Some(FaultKind::Kill));
                }
                if let Some(node) = testbed.site.node(one) {
                    std::fs::remove_dir_all(&node.data)?;
                }
            }
            FaultKind::Moves => self.move_replicas(testbed).await,
            // `begin` has already split the network.
            _ => {}
        }
        Ok(Some(kind))
    }

    pub(super) async fn end(
        &self,
        testbed: &mut Testbed,
        broken: &ActiveFault,
    ) -> Result<(), Error> {
        let ActiveFault { kind, what, nodes } = broken;
        match *kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Power | FaultKind::Corrupt => {
                testbed.launch(nodes).await?;
            }
            FaultKind::Pause => testbed.site.on_nodes(nodes, |node| {
                if node.state == State::Paused { node.resume() } else { Ok(()) }
            })?,
            FaultKind::SyncError => {
                // What was never synced is gone with the page cache, as after a real failure.
                testbed.site.cut_power(nodes, |_| Cut::Everything).await?;
                testbed.launch(nodes).await?;
            }
            FaultKind::DiskFull => testbed.site.on_disks(nodes, |disk| disk.set_capacity(None)),
            FaultKind::DiskSlow => testbed.slow_disks(nodes, Duration::ZERO),
            FaultKind::Clock => {
                for number in nodes {
                    testbed.site.set_clock(*number, 0)?;
                }
            }
            FaultKind::Wipe => {
                for number in nodes {
                    let old = testbed.node_id(*number);
                    testbed.site.replace(*number).await?;
                    if let Some(run) = workload::state::StateWorkload::of(&testbed.world) {
                        run.operator().replace_node(old, testbed.node_id(*number));
                    }
                    testbed.run_command(&["node", "remove", &old.to_string()]).await?;
                }
            }
            FaultKind::Membership if what.ends_with("joins") => testbed.remove_last().await?,
            kind if kind.needs_network() => testbed.site.links.heal()?,
            _ => {}
        }
        Ok(())
    }

    /// Undoes the drains. The cluster must be reachable.
    pub(super) async fn undo_drains(&mut self, testbed: &mut Testbed) -> Result<(), Error> {
        for number in std::mem::take(&mut self.drained) {
            testbed.run_command(&["node", "drain", "--undo", &testbed.id_of(number)]).await?;
        }
        Ok(())
    }

    /// Moves replicas of some partitions elsewhere, and leaderships back. Refusals are fine.
    async fn move_replicas(&self, testbed: &mut Testbed) {
        let Some(admin) = testbed.admin().await else { return };
        let Ok(topics) = admin.all_topics().await else { return };
        let ids: Vec<NodeId> = testbed.site.nodes.iter().map(|node| NodeId(node.id)).collect();
        let mut moves = Vec::new();
        for (name, topic) in topics.topics.iter().filter(|(name, _)| name.starts_with("torture-")) {
            for (number, partition) in (0..).zip(&topic.partitions) {
                if !testbed.chance.chance(30) {
                    continue;
                }
                let first =
                    usize::try_from(testbed.chance.below(ids.len() as u64)).unwrap_or_default();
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
