//! Shows replicas to the reference model, and decides when a run is over.
//!
//! After the faults, each partition must take a write within [`WRITABLE_MS`]. Then all replicas
//! must converge, show what the model allows, and be reported as healthy. A finale repeats that
//! without one node, or after a power loss.

use super::super::node::DATA;
use super::super::storage::files_below;
use super::super::{Event, Sim};
use super::port::SimPartitionId;
use super::rare::Rare;
use super::records::{fetch, seen};
use super::reference::{Reach, View};
use super::swarm::{Feature, Finale};
use super::{Step, clients, coordinated};
use bytes::Bytes;
use purlin_base::protocol::records::{BatchIter, Record, decode_records};
use purlin_base::types::invariant::Invariant;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_metadata::state::Partition as Decided;
use purlin_replication::partition::{Isolation, OffsetSpec, Partition};
use purlin_storage::read_small;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

const WRITABLE_MS: i64 = 10_000;
const HEALED_MS: i64 = 20_000;
/// How long an operator watches `replica_failed` before following its advice.
const OPERATOR_MS: i64 = 2_000;
const REVIEW_MS: i64 = 100;

/// The end of a run.
#[derive(Debug, Default)]
pub struct Ending {
    /// When the faults ended, or the finale began.
    since_ms: i64,
    probe: usize,
    in_finale: bool,
    /// The node that the finale stopped.
    absent: Option<NodeId>,
    failed_since_ms: Option<i64>,
    pub is_over: bool,
}

/// What a replica serves, from its log start to its last stable offset.
struct Contents {
    start: i64,
    end: i64,
    records: Vec<(i64, Record)>,
}

impl Sim {
    pub(super) fn decided(&self, partition_id: SimPartitionId) -> Option<&Decided> {
        self.group.newest().topic_by_id(partition_id.id())?.partition(partition_id.index)
    }

    pub(super) fn replica(
        &self,
        id: NodeId,
        partition_id: SimPartitionId,
    ) -> Option<Arc<Partition>> {
        self.node(id).table.by_id(partition_id.id(), partition_id.index)
    }

    fn all_partitions(&self) -> Vec<SimPartitionId> {
        let world = self.world();
        (0..world.swarm.topics.len()).flat_map(|topic| world.partitions_of(topic)).collect()
    }

    /// Reads a replica as a consumer would, without any other event in between.
    fn contents(&self, id: NodeId, partition_id: SimPartitionId) -> Result<Contents, String> {
        let partition = self.replica(id, partition_id).ok_or("it is not open")?;
        let runtime = &self.node(id).process.as_ref().ok_or("the node is starting")?.runtime;
        let offsets = partition.offsets().map_err(|error| error.to_string())?;
        let (start, stable) = (offsets.log_start.0, offsets.last_stable.0);
        let mut contents = Contents { start, end: start, records: Vec::new() };
        while contents.end < stable {
            let is_remote = partition.tiered().is_remote(Offset(contents.end));
            // A follower sends its readers to the leader for those.
            let leader =
                self.decided(partition_id).and_then(|it| self.replica(it.leader?, partition_id));
            let leader = leader.filter(|_| is_remote && !partition.is_leader());
            let (source, bytes_max) = leader.as_ref().map_or((&partition, 1_000), |it| (it, 1));
            let fetched = runtime.block_on(fetch(source, contents.end, bytes_max));
            let fetched = fetched.map_err(|error| error.to_string())?;
            if fetched.next <= contents.end {
                return Err(format!(
                    "a consumer is stuck at {} of {}",
                    contents.end, fetched.stable
                ));
            }
            if is_remote && contents.end == start {
                self.world().count(Rare::RemoteRead);
            }
            if fetched.aborted_batches > 0 {
                self.world().count(Rare::AbortedSkipped);
            }
            contents.records.extend(fetched.records);
            contents.end = fetched.next;
        }
        Ok(contents)
    }

    fn present_to_model(
        &self,
        id: NodeId,
        partition_id: SimPartitionId,
        reach: Reach,
        contents: &Contents,
    ) {
        let world = self.world();
        let leads = self.replica(id, partition_id).is_some_and(|replica| replica.is_leader());
        world.count(if leads { Rare::LeaderView } else { Rare::FollowerView });
        let view = View {
            observer: format!("node {id} ({})", if leads { "leader" } else { "follower" }),
            partition: world.named(partition_id),
            began: world.now(),
            ended: world.now(),
            start: contents.start,
            end: contents.end,
            reach,
            snapshot: true,
            records: contents.records.iter().map(seen).collect(),
        };
        if world.model.borrow().lacks_a_tombstone(&view) {
            world.count(Rare::TombstoneExpired);
        }
        world.observe(view);
    }

    /// Judges a random replica while faults go on.
    pub(super) fn inspect(&mut self) {
        let world = self.world();
        self.count_replica_states();
        // Little changes while followers are slow, and that lasts long.
        let rarity = if world.lag.is_slow(self.now_ms) { 20 } else { 1 };
        if !self.rng.chance(world.swarm.inspect_percent / rarity) {
            return;
        }
        let (partition_id, id) =
            (world.any_partition(), NodeId(1 + self.below(self.nodes.len() as u64) as i32));
        self.inspect_replica(id, partition_id);
    }

    pub(super) fn inspect_replica(&mut self, id: NodeId, partition_id: SimPartitionId) {
        let world = self.world();
        let Some(replica) =
            self.replica(id, partition_id).filter(|_| self.workload().copy.is_none())
        else {
            return;
        };
        let node = self.node(id);
        let Some(process) = node.process.as_ref().filter(|_| node.paused_until_ms <= self.now_ms)
        else {
            return;
        };
        let leads_now = replica.leadership().zip(self.decided(partition_id)).is_some_and(
            |((epoch, _), decided)| decided.leader == Some(id) && decided.leader_epoch == epoch,
        );
        let latest = replica.lookups().list_offset(
            OffsetSpec::Latest,
            Isolation::ReadCommitted,
            LeaderEpoch::NONE,
        );
        let reach = match (leads_now, process.runtime.block_on(latest)) {
            (true, Ok(_)) => Reach::Stable,
            (true, Err(_)) => Reach::Prefix,
            _ if replica.is_leader() || world.swarm.has(Feature::FollowerReads) => Reach::Lagging,
            _ => return,
        };
        // A follower that sends readers of earlier records to the leader makes no claim about them.
        let start = replica.offsets().map_or(0, |offsets| offsets.log_start.0);
        if start > 0 && !replica.is_leader() && world.swarm.has(Feature::Tiering) {
            let earlier = process.runtime.block_on(fetch(&replica, start - 1, 1));
            if matches!(earlier, Err(purlin_replication::partition::Error::NotLeader)) {
                return;
            }
        }
        // Any client can ask the leader for its log start.
        if let Some(offsets) = replica.offsets().ok().filter(|_| leads_now) {
            let (name, start) = (world.named(partition_id), offsets.log_start.0);
            world.model.borrow_mut().start_reported(&name, start, world.now());
        }
        match self.contents(id, partition_id) {
            Ok(contents) => self.present_to_model(id, partition_id, reach, &contents),
            Err(why) => {
                self.trace(|| format!("  node {id} does not serve {partition_id:?}: {why}"))
            }
        }
        self.settle(id);
    }

    fn count_replica_states(&self) {
        let world = self.world();
        for partition_id in world.data_partitions() {
            let replicas = self.nodes.iter().filter_map(|node| self.replica(node.id, partition_id));
            let replicas: Vec<_> = replicas.collect();
            let compacted =
                || replicas.iter().filter_map(|replica| replica.compaction().compacted_offset());
            if compacted().min() != compacted().max() {
                world.count(Rare::CompactedUnevenly);
            }
            let offsets = || replicas.iter().filter_map(|replica| replica.offsets().ok());
            if offsets().map(|it| it.log_end).min() < offsets().map(|it| it.log_start).max() {
                world.count(Rare::FollowerBehindStart);
            }
        }
    }

    /// The faults are over.
    pub fn begin_ending(&mut self) {
        let world = self.world();
        world.is_calm.set(true);
        self.nodes.iter_mut().for_each(|node| node.interrupts.clear());
        let probe = self.start_client(Box::pin(clients::probe(world)));
        self.workload_mut().ending =
            Ending { since_ms: self.now_ms.max(self.last_return_ms()), probe, ..Ending::default() };
        self.after(REVIEW_MS, Event::State(Step::Review));
    }

    pub(super) fn review(&mut self) {
        self.after(REVIEW_MS, Event::State(Step::Review));
        self.operate();
        if let Some(copy) = self.workload_mut().copy.take() {
            return self.review_copy(copy);
        }
        if self.now_ms < self.last_return_ms() && self.nodes.iter().any(|node| !node.up) {
            return;
        }
        let workload = self.workload();
        let elapsed_ms = self.now_ms - workload.ending.since_ms;
        let (missing, limit_ms) = if workload.clients[workload.ending.probe].is_some() {
            (Err("Unwritable: a partition takes no write".to_owned()), WRITABLE_MS)
        } else if let Some(client) = workload.clients.iter().position(Option::is_some) {
            (Err(format!("ClientStuck: client {client} cannot finish")), HEALED_MS)
        } else {
            (
                self.converged()
                    .and_then(|()| self.uploaded())
                    .and_then(|()| self.check_replicas()),
                HEALED_MS,
            )
        };
        match missing {
            Ok(()) => self.healed(),
            Err(what) if elapsed_ms > limit_ms => {
                let health: Vec<_> = self.nodes.iter().map(|node| self.symptoms(node.id)).collect();
                let codes = health.iter().map(|all| all.iter().map(|one| &one.code).collect());
                let codes: Vec<Vec<_>> = codes.collect();
                let what =
                    format!("{what}, {elapsed_ms} ms after the last fault; health: {codes:?}");
                self.fail(Invariant::EventuallyWritable, what);
            }
            Err(_) => {}
        }
    }

    /// Does what health advises for a failed replica, if the disk did fail: fix it and restart.
    /// Corruption and old copies must heal unattended.
    fn operate(&mut self) {
        let swarm = &self.world().swarm;
        let disk_failed = swarm.has(Feature::ReadErrors) || swarm.has(Feature::SlowOrFullDisk);
        for id in (1..=self.plan.nodes).map(NodeId) {
            if self.node(id).up && self.node(id).power_ends.is_some() {
                self.lose_power(id, 50);
            }
        }
        let bad = NodeId(self.plan.bad_node.expect("each run has one"));
        let is_reported = self.symptoms(bad).iter().any(|symptom| symptom.code == "replica_failed");
        let now_ms = self.now_ms;
        let since_ms = &mut self.workload_mut().ending.failed_since_ms;
        *since_ms = (disk_failed && is_reported).then(|| since_ms.unwrap_or(now_ms));
        if since_ms.is_some_and(|since_ms| now_ms - since_ms >= OPERATOR_MS) {
            self.world().count(Rare::OperatorRestart);
            self.node(bad).disk.make_readable();
            self.kill(bad, 50);
        }
    }

    fn present(&self, replicas: &[NodeId]) -> Vec<NodeId> {
        let absent = self.workload().ending.absent;
        replicas.iter().copied().filter(|id| Some(*id) != absent).collect()
    }

    /// Whether all replicas are in sync, with no open transaction, and health says so.
    pub(super) fn converged(&self) -> Result<(), String> {
        if self.nodes.iter().any(|node| node.leave.is_some()) {
            return Err("NotHealed: a node is still stopping".to_owned());
        }
        for partition_id in self.all_partitions() {
            let name = self.world().named(partition_id);
            let decided = self.decided(partition_id).ok_or("NotHealed: a topic is missing")?;
            let replicas = self.present(&decided.replicas);
            let is_full = replicas.iter().all(|id| decided.isr.contains(id));
            let Some(leader) = decided.leader.filter(|_| is_full && !decided.is_reassigning())
            else {
                return Err(format!("NotHealed: {name:?} is {decided:?}"));
            };
            let offsets =
                |id| self.replica(id, partition_id).and_then(|replica| replica.offsets().ok());
            let wanted = offsets(leader).ok_or("NotHealed: a leader's log is not open")?;
            if wanted.last_stable < wanted.high_watermark {
                return Err(format!("HangingTransaction: {name:?} has {wanted:?}"));
            }
            for id in replicas {
                let found = offsets(id);
                let is_equal = found.is_some_and(|found| {
                    (found.last_stable, found.log_end) == (wanted.log_end, wanted.log_end)
                        && found.log_start >= wanted.log_start
                });
                if !is_equal {
                    return Err(format!(
                        "NotConverged: {name:?} has {wanted:?}, node {id} {found:?}"
                    ));
                }
            }
        }
        self.nodes.iter().filter(|node| node.up).try_for_each(|node| self.is_honest(node.id))
    }

    /// Health reports a wrong clock and differing settings, which last, and nothing else.
    fn is_honest(&self, id: NodeId) -> Result<(), String> {
        let (symptoms, world) = (self.symptoms(id), self.world());
        let differ = world.swarm.has(Feature::OtherSettings);
        let is_off = self.has_wrong_clock(id);
        for (code, is_so) in [("defaults_differ", differ), ("clock_wrong", is_off)] {
            if symptoms.iter().any(|symptom| symptom.code == code) != is_so {
                return Err(format!("WrongHealth: {code} should be {is_so} on node {id}"));
            }
        }
        match symptoms.iter().find(|symptom| !symptom.is_notice && symptom.code != "clock_wrong") {
            Some(symptom) => Err(format!("Unhealthy: node {id}: {}", symptom.message)),
            None => Ok(()),
        }
    }

    /// Reads every replica of a converged cluster. A read may still find damage, which must heal.
    fn check_replicas(&mut self) -> Result<(), String> {
        let mut read = Vec::new();
        for partition_id in self.all_partitions() {
            for id in self.present(&self.decided(partition_id).expect("converged").replicas) {
                let contents = self.contents(id, partition_id);
                self.settle(id);
                read.push((
                    id,
                    partition_id,
                    contents.map_err(|why| format!("Unreadable: node {id}: {why}"))?,
                ));
            }
        }
        let mut states = BTreeMap::new();
        for (id, partition_id, contents) in read {
            if !self.world().swarm.topics[partition_id.topic].is_internal() {
                self.present_to_model(id, partition_id, Reach::Final, &contents);
                continue;
            }
            // Clients cannot tell the model what coordinators write, but replicas must agree on it.
            let mut state: BTreeMap<_, _> = contents
                .records
                .into_iter()
                .map(|(_, record)| (record.key, record.value))
                .collect();
            state.retain(|_, value| value.is_some());
            let (other, known) = states.entry(partition_id).or_insert_with(|| (id, state.clone()));
            if *known != state {
                let name = self.world().named(partition_id).topic;
                let what = format!("InternalDiverged: {name} differs on nodes {other} and {id}");
                self.fail(Invariant::LogMatching, what);
            }
        }
        Ok(())
    }

    fn healed(&mut self) {
        let world = self.world();
        let check_all = world.model.borrow().check_all();
        world.anomalies.borrow_mut().extend(check_all);
        self.nodes
            .iter_mut()
            .for_each(|node| node.late_until_ms = node.late_until_ms.min(self.now_ms));
        if self.start_copy() {
            return;
        }
        let mut absent = None;
        match world.swarm.finale {
            Finale::Lose(node) if !self.workload().ending.in_finale => {
                absent = Some(NodeId(node));
                self.stop(NodeId(node));
            }
            Finale::PowerLoss if !self.workload().ending.in_finale => {
                (1..=self.plan.nodes).for_each(|node| self.lose_power(NodeId(node), 50));
            }
            _ => return self.workload_mut().ending.is_over = true,
        }
        for client in coordinated::of_run(&world) {
            self.start_client(client);
        }
        self.begin_finale(absent);
    }

    pub(super) fn begin_finale(&mut self, absent: Option<NodeId>) {
        let probe = self.start_client(Box::pin(clients::probe(self.world())));
        self.workload_mut().ending =
            Ending { since_ms: self.now_ms, probe, in_finale: true, absent, ..Ending::default() };
    }

    pub fn is_absent(&self, id: NodeId) -> bool {
        self.state.as_ref().is_some_and(|workload| workload.ending.absent == Some(id))
            || !self.members().contains(&id)
    }

    /// The metadata, files and batches of every replica, for the trace of a failed run.
    pub fn describe_replicas(&self) -> String {
        let mut text = String::new();
        for partition_id in self.all_partitions() {
            let name = self.world().named(partition_id);
            let _ = writeln!(text, "\n{name:?}: {:?}", self.decided(partition_id));
            for node in &self.nodes {
                let replica = self.replica(node.id, partition_id);
                let state = replica
                    .map(|it| (it.offsets().ok(), it.integrity().log_summary(), it.failure()));
                let _ = writeln!(text, " node {}: {state:?} {:?}", node.id, self.symptoms(node.id));
                let dir = Path::new(DATA).join(format!("{}-{}", name.topic, name.index));
                for path in files_below(&node.disk, &dir) {
                    let bytes = read_small(&node.disk, &path).ok().flatten().unwrap_or_default();
                    let is_segment = path.extension().is_some_and(|end| end == "log");
                    let _ = write!(text, "  {}: {} bytes", path.display(), bytes.len());
                    let _ = writeln!(
                        text,
                        "{}",
                        if is_segment { batches(bytes.into()) } else { String::new() }
                    );
                }
            }
        }
        text
    }
}

fn batches(bytes: Bytes) -> String {
    let mut text = String::new();
    for (header, raw) in BatchIter::new(&bytes).map_while(Result::ok) {
        let (base, epoch) = (header.base_offset, header.leader_epoch);
        let _ = write!(text, "\n    {base}..{} epoch {epoch}", header.next_offset());
        if header.is_transactional() {
            let _ =
                write!(text, " transaction of {}/{}", header.producer_id, header.producer_epoch);
        }
        let records = decode_records(&bytes.slice_ref(raw), 1 << 20).into_iter().flatten();
        for record in records.map_while(Result::ok) {
            if header.is_control() {
                let _ = write!(text, " marker {:?}", record.key);
                continue;
            }
            let one = seen(&(base.0 + i64::from(record.offset_delta), record));
            let value = if one.tombstone { "=null" } else { "" };
            let _ = write!(text, " [{}] {}:k{}{value}", one.offset, one.id as i64, one.key as i64);
        }
    }
    text
}
