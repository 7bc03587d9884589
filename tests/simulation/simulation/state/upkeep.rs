//! A node's background work: retention, compaction, scrub and repair, with other events and power
//! losses in the middle of them.

use super::super::node::{DATA, WALL_MS};
use super::super::storage::files_below;
use super::super::{Event, Sim};
use super::Step;
use super::port::SimPartitionId;
use super::rare::Rare;
use super::swarm::Work;
use purlin_base::types::NodeId;
use purlin_base::types::invariant::Invariant;
use purlin_node::simulated::{HealthFinding, Upkeep};
use purlin_replication::partition::Partition;
use std::path::Path;

/// How far the clock may advance during one step of background work.
const OVERLAP_MS: i64 = 10;
/// Clocks that differ by less count as equal.
const CLOCK_TOLERANCE_MS: i64 = 10_000;

fn is_about_storage(symptom: &HealthFinding) -> bool {
    !symptom.is_notice && !symptom.code.starts_with("clock_")
}

impl Sim {
    /// One tick of background work on a node.
    pub fn keep_up(&mut self, id: NodeId) {
        let Some(upkeep) = self.node(id).host.as_ref().map(|host| host.upkeep()) else { return };
        let (world, boot) = (self.world(), self.node(id).boot);
        let swarm = &world.swarm;
        self.compare_clocks(id);
        if self.has_wrong_clock(id) {
            world.count(Rare::WrongClock);
        }
        let stalls = self.workload().cleaner_stalls.get(&id).is_some_and(|end| *end > self.now_ms);
        let cleans = self
            .rng
            .chance(swarm.cleaner_percent[(id.0 as usize - 1) % swarm.cleaner_percent.len()])
            && !stalls;
        let scrubs = self.is_bad(id) && (self.calm || self.rng.chance(swarm.scrub_percent));
        if self.rng.chance(60) {
            self.retain(id, &upkeep);
        }
        if self.power_is_out(id) {
            return;
        }
        if cleans {
            self.propose_bounds(id, upkeep.horizons());
        }
        type Job = fn(&mut Sim, NodeId, &Upkeep, &Partition);
        let jobs: [(bool, Job); 3] =
            [(cleans, Self::compact), (scrubs, Self::scrub), (true, Self::repair)];
        for partition in self.node(id).table.all() {
            for (_, job) in jobs.iter().filter(|(is_due, _)| *is_due) {
                job(self, id, &upkeep, &partition);
                if !self.node(id).up || self.node(id).boot != boot || self.power_is_out(id) {
                    return;
                }
            }
        }
        if self.rng.chance(30) {
            let synced = upkeep.sync_evidence();
            self.trace(|| format!("  durable offsets: {synced:?}"));
        }
        if self.rng.chance(swarm.checkpoint_percent) {
            self.node(id).host.iter().for_each(|host| host.checkpoint());
        }
        self.follow_metadata(id);
    }

    /// Returns whether the node knows the time. If so, it must not stamp records with an early one.
    pub fn compare_clocks(&mut self, id: NodeId) -> bool {
        let Some(upkeep) = self.node(id).host.as_ref().map(|host| host.upkeep()) else {
            return false;
        };
        let now_ms = self.now_ms;
        self.node_mut(id).set_time(now_ms);
        upkeep.compare_clocks(&|peer| self.reaches(id, peer).then(|| self.node(peer).time(now_ms)));
        let Some(time) = upkeep.time() else { return false };
        let early_ms = WALL_MS + self.world().now() - time.0;
        if early_ms > CLOCK_TOLERANCE_MS {
            self.fail(
                Invariant::LeaderCompleteness,
                format!("EarlyStamp: node {id} is {early_ms} ms behind"),
            );
        }
        true
    }

    pub fn is_bad(&self, id: NodeId) -> bool {
        self.plan.bad_node == Some(id.0)
    }

    pub(super) fn has_wrong_clock(&self, id: NodeId) -> bool {
        self.node(id).time(self.now_ms).0 != WALL_MS + self.world().now()
    }

    /// The node's findings about its replicas, defaults and clock.
    pub fn symptoms(&self, id: NodeId) -> Vec<HealthFinding> {
        self.node(id).host.iter().flat_map(|host| host.upkeep().symptoms()).collect()
    }

    /// Runs `job`, with the power loss that waits for this kind of work.
    fn interruptible<T>(&mut self, id: NodeId, work: Work, job: impl FnOnce(&mut Self) -> T) -> T {
        let node = self.node_mut(id);
        let armed = node.interrupts.iter().position(|(awaited, _)| *awaited == work);
        if let Some(at) = armed.filter(|_| node.power_ends.is_none()) {
            let (_, changes) = node.interrupts.remove(at);
            node.cut_power_after(changes);
        }
        let result = job(self);
        if self.node(id).is_dark() {
            self.world().count(match work {
                Work::Recovery => Rare::StopInRecovery,
                Work::Repair => Rare::StopInRepair,
                Work::Compaction => Rare::StopInCompaction,
                Work::Retention => Rare::StopInRetention,
            });
        }
        result
    }

    fn retain(&mut self, id: NodeId, upkeep: &Upkeep) {
        let has_lease = self.has_lease(id);
        let commands = self.interruptible(id, Work::Retention, |_| upkeep.retain(has_lease));
        if !commands.is_empty() && !self.node(id).is_dark() {
            self.world().count(Rare::Expired);
            self.propose_bounds(id, commands);
        }
    }

    fn compact(&mut self, id: NodeId, upkeep: &Upkeep, partition: &Partition) {
        if !matches!(partition.compaction().due(), Ok(Some(_))) {
            return;
        }
        let keys_bytes = self.world().swarm.cleaner_keys_bytes;
        let done = self.interruptible(id, Work::Compaction, |sim| {
            upkeep.compact(partition, keys_bytes, &mut |_| sim.overlap(id))
        });
        self.trace(|| format!("  node {id} compacts {}: {done:?}", partition.topic_partition()));
        if done.is_ok_and(|done| done.is_some_and(|done| done.records_removed > 0)) {
            self.world().count(Rare::Compacted);
        }
    }

    /// After a whole pass, health must report a segment that cannot be read.
    pub(super) fn scrub(&mut self, id: NodeId, upkeep: &Upkeep, partition: &Partition) {
        let (name, was_intact) =
            (partition.topic_partition(), partition.integrity().corrupt_from().is_none());
        let scrubbed = partition.repairs().scrub(&mut |_| self.overlap(id));
        if was_intact && partition.integrity().corrupt_from().is_some() {
            self.world().count(Rare::ScrubFound);
        }
        let node = self.node(id);
        if node.is_dark() || partition.offsets().is_err() {
            return;
        }
        let files = files_below(&node.disk, &Path::new(DATA).join(name.to_string()));
        let mut segments =
            files.iter().filter(|path| path.extension().is_some_and(|end| end == "log"));
        let Some(unreadable) = segments.find(|path| node.disk.first_unreadable(path).is_some())
        else {
            return;
        };
        if scrubbed.is_err() && !upkeep.symptoms().iter().any(is_about_storage) {
            let what = format!("node {id} is healthy, but its scrub cannot read {unreadable:?}");
            self.fail(Invariant::EventuallyWritable, format!("SilentHealth: {what}"));
        }
    }

    fn repair(&mut self, id: NodeId, upkeep: &Upkeep, partition: &Partition) {
        if partition.integrity().corrupt_from().is_none() {
            // An index may have to be rebuilt.
            drop(partition.repairs().repair(&mut |_| None));
            return;
        }
        let world = self.world();
        if partition.is_leader() {
            world.count(Rare::DamagedLeader);
        }
        if upkeep.symptoms().iter().any(is_about_storage) {
            world.count(Rare::HealthReported);
        }
        let partition_id =
            SimPartitionId::of(partition.topic_id(), partition.topic_partition().partition);
        let first_peer = self.rng.below(self.nodes.len() as u64) as usize;
        let repaired = self.interruptible(id, Work::Repair, |sim| {
            partition.repairs().repair(&mut |request| {
                sim.overlap(id);
                let mut peers: Vec<_> =
                    sim.nodes.iter().filter(|peer| sim.reaches(id, peer.id)).collect();
                let count = peers.len().max(1);
                peers.rotate_left(first_peer % count);
                let replicas = peers
                    .iter()
                    .filter_map(|peer| peer.table.by_id(partition_id.id(), partition_id.index));
                let mut replicas: Vec<_> = replicas.collect();
                replicas.sort_by_key(|replica| replica.is_leader());
                replicas.iter().find_map(|replica| replica.repairs().read_range(request).ok())
            })
        });
        self.trace(|| format!("  node {id} repairs {}: {repaired:?}", partition.topic_partition()));
        if repaired.is_ok_and(|ranges| ranges > 0) {
            let is_compacted =
                partition.compaction().compacted_offset().is_some_and(|offset| offset.0 > 0);
            world.count(if is_compacted { Rare::RepairedCompacted } else { Rare::Repaired });
        }
    }

    fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        let runs = self.node(to).up && self.node(to).paused_until_ms <= self.now_ms;
        from != to && runs && self.passes(from, to) && self.passes(to, from)
    }

    /// Handles a few events while background work on the node holds no lock. It stops before
    /// anything that could end the process or start more work, because the work's stack survives.
    fn overlap(&mut self, id: NodeId) -> bool {
        let until_ms = self.now_ms + OVERLAP_MS;
        for _ in 0..self.rng.below(6) {
            let Some(next) = self.queue.first_entry() else { break };
            let may_overlap = matches!(
                next.get(),
                Event::Arrive { .. }
                    | Event::Flush { .. }
                    | Event::Wake { .. }
                    | Event::Learn { .. }
                    | Event::Beat { .. }
                    | Event::Commit { .. }
                    | Event::FetchLost { .. }
                    | Event::ReportLost { .. }
                    | Event::State(
                        Step::Request { .. } | Step::Response { .. } | Step::Resume { .. }
                    )
            );
            if !may_overlap || next.key().0 > until_ms || self.node(id).power_ends.is_some() {
                break;
            }
            self.world().count(Rare::WorkOverlapped);
            self.step();
        }
        true
    }
}
