//! Followers that stay in sync, but copy so slowly that `acks=1` writes are far ahead of them.
//!
//! An election, a move or a drain may lose none of those writes. A stop may cut some, but only if its
//! time ran out, no follower was fast, and the node has saved and reported the records.

use super::super::super::Sim;
use super::super::port::SimPartitionId;
use super::super::rare::Rare;
use super::super::records::seen;
use super::super::reference::Time;
use bytes::Bytes;
use purlin_base::env::disk::Disk as _;
use purlin_base::protocol::records::{BatchIter, decode_records};
use purlin_base::types::NodeId;
use purlin_node::limits::STOP_MS_MAX;
use purlin_rpc::replica::{FetchRequest, FetchResponse};
use purlin_storage::read_small;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

const BYTES_PER_SECOND: i64 = 250;
/// A slow follower needs a little longer than this for an average batch.
pub const BATCH_MS: i64 = 400;
/// A follower that lacks so many records is several seconds behind.
const FAR_BEHIND: i64 = 20;

/// The link on which a node receives records from its leaders.
#[derive(Debug, Default)]
pub struct Downlink {
    slow_until_ms: i64,
    busy_until_ms: i64,
}

impl Downlink {
    /// When the node may fetch again, if it is still paying for earlier responses.
    pub fn resumes_at_ms(&self, now_ms: i64) -> Option<i64> {
        Some(self.busy_until_ms.min(self.slow_until_ms)).filter(|at_ms| *at_ms > now_ms)
    }

    /// A slow link carries one batch at a time.
    pub fn limit(&self, request: &mut FetchRequest, now_ms: i64) {
        if self.is_slow(now_ms) {
            request.bytes_max = 1;
        }
    }

    pub fn receive(&mut self, response: &FetchResponse, now_ms: i64) {
        if self.is_slow(now_ms) {
            let bytes: usize = response.records.iter().map(Bytes::len).sum();
            let span_ms = bytes as i64 * 1_000 / BYTES_PER_SECOND;
            self.busy_until_ms = self.busy_until_ms.max(now_ms) + span_ms;
        }
    }

    fn is_slow(&self, now_ms: i64) -> bool {
        now_ms < self.slow_until_ms
    }
}

/// A write that only its leader has acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct Receipt {
    pub partition_id: SimPartitionId,
    pub id: u64,
    pub offset: i64,
}

/// The state of a chore with slow followers.
#[derive(Debug, Default)]
pub struct Lag {
    since_ms: Cell<i64>,
    until_ms: Cell<i64>,
    has_seen_a_stop: Cell<bool>,
    /// Set until the chore ends. The model cannot forget an acknowledgement, so it hears of these
    /// only once it is known which were rightly cut.
    withheld: RefCell<Option<Vec<Receipt>>>,
    /// For each stop under way, the partitions that no fast follower could take over.
    exposed: RefCell<BTreeMap<NodeId, Vec<SimPartitionId>>>,
    /// The partitions that were exposed in a stop whose time ran out.
    overdue: RefCell<BTreeSet<SimPartitionId>>,
}

impl Lag {
    pub fn until_ms(&self) -> i64 {
        self.until_ms.get()
    }

    pub fn is_slow(&self, now_ms: i64) -> bool {
        now_ms < self.until_ms.get()
    }

    pub fn has_seen_a_stop(&self) -> bool {
        self.has_seen_a_stop.get()
    }

    /// Whether the followers are still behind after the time that a stop has. By default, that is
    /// also when they leave the ISR, and a stop no longer waits for them.
    fn is_overlong(&self, now_ms: i64) -> bool {
        self.is_slow(now_ms) && now_ms - self.since_ms.get() >= STOP_MS_MAX as i64
    }

    /// Notes the stops whose time has run out. Such a node may truncate before it exits.
    pub fn review_stops(&self, now_ms: i64) {
        if self.is_overlong(now_ms) {
            self.overdue.borrow_mut().extend(self.exposed.borrow().values().flatten().copied());
        }
    }

    /// Whether health may report a loss.
    pub fn may_have_cut(&self) -> bool {
        !self.overdue.borrow().is_empty()
    }

    /// Returns false if the model must hear of the write now.
    pub fn withhold(&self, receipt: Receipt) -> bool {
        self.withheld.borrow_mut().as_mut().map(|withheld| withheld.push(receipt)).is_some()
    }
}

impl Sim {
    /// Makes these nodes copy slowly for so long.
    pub(super) fn begin_lag(&mut self, nodes: &[NodeId], span_ms: i64) {
        let until_ms = self.now_ms + span_ms;
        let world = self.world();
        world.lag.since_ms.set(self.now_ms);
        world.lag.until_ms.set(until_ms);
        world.lag.has_seen_a_stop.set(false);
        world.lag.withheld.replace(Some(Vec::new()));
        for node in self.nodes.iter_mut().filter(|node| nodes.contains(&node.id)) {
            node.downlink.slow_until_ms = until_ms;
        }
    }

    /// Counts the followers that are in sync, but lack much of the burst.
    pub(super) fn count_lagging(&self) {
        for partition_id in self.world().data_partitions() {
            let isr = self.decided(partition_id).into_iter().flat_map(|decided| &decided.isr);
            let ends =
                isr.filter_map(|id| Some(self.replica(*id, partition_id)?.offsets().ok()?.log_end));
            let ends: Vec<_> = ends.collect();
            let is_behind = |end: i64| ends.iter().any(|other| other.0 - end > FAR_BEHIND);
            if ends.iter().any(|end| is_behind(end.0)) {
                self.count(Rare::FarBehind);
            }
        }
    }

    pub(super) fn note_stop_begun(&self, id: NodeId) {
        let world = self.world();
        let is_exposed = |partition_id: &SimPartitionId| {
            self.decided(*partition_id).is_some_and(|decided| {
                let is_fast = |other: &NodeId| {
                    self.runs(*other) && !self.node(*other).downlink.is_slow(self.now_ms)
                };
                let mut followers = decided
                    .isr
                    .iter()
                    .filter(|other| **other != id && Some(**other) != decided.leader);
                decided.replicas.contains(&id) && !followers.any(is_fast)
            })
        };
        world.lag.has_seen_a_stop.set(true);
        let exposed = world.data_partitions().into_iter().filter(is_exposed).collect();
        world.lag.exposed.borrow_mut().insert(id, exposed);
    }

    pub(super) fn note_stop_ended(&self, id: NodeId) {
        let world = self.world();
        world.lag.review_stops(self.now_ms);
        let exposed = world.lag.exposed.borrow_mut().remove(&id);
        if exposed.is_some() && world.lag.is_overlong(self.now_ms) {
            self.count(Rare::StopOverdue);
        }
    }

    /// Tells the model of every withheld write, except those that were rightly cut.
    pub(super) fn end_lag(&mut self) {
        let world = self.world();
        let overdue = world.lag.overdue.take();
        let mut saved = BTreeSet::new();
        if !overdue.is_empty() {
            saved.extend(self.members().into_iter().flat_map(|id| self.take_reported_losses(id)));
        }
        for Receipt { partition_id, id, offset } in world.lag.withheld.take().unwrap_or_default() {
            if overdue.contains(&partition_id) && saved.contains(&id) {
                self.count(Rare::CutAndSaved);
            } else {
                world.model.borrow_mut().acknowledged(id, offset, Time::MAX);
            }
        }
    }

    /// Empties the quarantine of the losses that health names, and returns the writes in them.
    fn take_reported_losses(&self, id: NodeId) -> Vec<u64> {
        let node = self.node(id);
        let upkeep = node.host.as_ref().expect("the cluster is whole").upkeep();
        let symptoms = upkeep.symptoms();
        let mut writes = Vec::new();
        for file in upkeep.integrity().quarantined {
            if !symptoms.iter().any(|symptom| symptom.message.contains(&file.log)) {
                continue;
            }
            let bytes = read_small(&node.disk, &file.path).expect("the disk works");
            writes.extend(writes_in(&bytes.unwrap_or_default().into()));
            node.disk.remove_file(&file.path).expect("the disk works");
        }
        upkeep.sync_evidence().expect("the disk works");
        writes
    }
}

fn writes_in(bytes: &Bytes) -> Vec<u64> {
    let mut writes = Vec::new();
    for (_, raw) in BatchIter::new(bytes).map_while(Result::ok) {
        let records = decode_records(&bytes.slice_ref(raw), 1 << 20).into_iter().flatten();
        writes.extend(records.map_while(Result::ok).map(|record| seen(&(0, record)).id));
    }
    writes
}
