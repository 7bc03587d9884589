//! A node's controlled shutdown. It is pure, and takes time as an input.
//!
//! ```text
//! Draining ─▶ (Moving ─▶ Uploading) ─▶ RequestingStop ─▶ Leaving ─▶ collect
//! ```
//!
//! The node first *seals* the partitions that it leads (stops appending), and *drains* them (lets
//! the followers catch up). A stop cannot be called off, so each partition waits for a follower
//! until the deadline, and then goes to the follower with the longest log. *Uploading* is the last
//! upload to the bucket (the object store). In the last step, the node *collects* (fetches) the
//! newest records of other leaders, in case it is elected after a stop of the whole cluster.

use super::super::{Partition, State};
use super::{Transfer, preparation};
use crate::limits::recovery::BATCH_PARTITIONS_MAX;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionId, PartitionIndex, TopicId};
use std::collections::BTreeMap;

/// After draining for this long, a partition is passed on as soon as one follower has all of its
/// records, without waiting for the other followers.
pub const TRANSFER_AFTER_MS: u64 = 250;
/// How long the controller may take to move leaders, or to show that the node has left.
const CONTROLLER_WAIT_MS: u64 = 2_000;
/// How long the node stays in its ISRs for the last upload, once its leaderships have moved. It is
/// below the 10 s after which `docker stop` kills the process.
const LAST_UPLOAD_WAIT_MS: u64 = 8_000;
/// How long the node waits for followers once the metadata quorum is lost. It is short, because the
/// ISRs can then list followers that have already stopped.
const DRAIN_WITHOUT_QUORUM_MS: u64 = 1_000;
/// Without a quorum, followers that made progress this recently are still awaited.
const RECENT_PROGRESS_MS: u64 = 5_000;

/// How far the followers lag in one partition that the node has sealed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Backlog {
    /// The topic.
    pub topic_id: TopicId,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The sealed leader epoch, and how many offsets each in-sync follower lacks. They are counted
    /// up to the log end at which appends stopped. It is `None` while the replica is busy.
    pub missing: Option<(LeaderEpoch, Vec<(NodeId, i64)>)>,
}

impl Backlog {
    /// Whether every in-sync follower has all records, so that each could lead without a loss.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.missing.as_ref().is_some_and(|(_, all)| all.iter().all(|(_, count)| *count == 0))
    }

    /// The number of offsets that the followers lack, summed over all of them.
    fn total_missing_offsets(&self) -> i64 {
        self.missing.iter().flat_map(|(_, all)| all).map(|(_, count)| count).sum()
    }

    /// The transfer to the furthest follower that may lead, and how many offsets that one lacks.
    fn best_transfer(&self, state: &State, current: &Partition) -> Option<(Transfer, i64)> {
        let (_, missing) =
            self.missing.as_ref().filter(|(epoch, _)| *epoch == current.leader_epoch)?;
        let candidates = current.isr.iter().filter(|id| state.is_active(**id));
        let candidates =
            candidates.filter_map(|id| missing.iter().find(|(follower, _)| follower == id));
        let (successor, count) =
            candidates.min_by_key(|(id, count)| (*count, state.is_avoided(*id)))?;
        Some((Transfer::of(self.topic_id, self.partition, current, *successor)?, *count))
    }
}

/// What the node knows at one moment.
#[derive(Debug, Clone, Copy)]
pub struct StopFacts<'a> {
    /// Its metadata.
    pub state: &'a State,
    /// The voters of the metadata quorum.
    pub voters: &'a [NodeId],
    /// The partitions that it leads and that have other replicas.
    pub backlogs: &'a [Backlog],
    /// False once the node has been without a quorum for a while.
    pub has_quorum: bool,
    /// Whether the controller has allowed the node to stop.
    pub may_stop: bool,
    /// Whether the node's last upload to the bucket has ended, or is not needed.
    pub is_last_upload_done: bool,
}

/// What the node does next.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum StopStep {
    /// Call again after a short pause.
    Wait,
    /// Ask the controller to make these transfers, whose successors this node has chosen.
    PassOn(Vec<Transfer>),
    /// Begin the last upload to the bucket.
    StartLastUpload,
    /// Ask the controller for permission to stop, in every heartbeat from now on.
    RequestStop,
    /// The last step: fetch the newest records from other leaders.
    Collect(Collection),
}

/// The last step of a stop, in which the node fetches the newest records from other leaders. When
/// the whole cluster stops, those leaders stop later, and cannot hand over to this node any more.
/// If the cluster then restarts without them, this node may be elected, and needs those records.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Collection {
    /// The partitions to fetch, as transfers to this node. Their logs are drained to it, but no
    /// change of leader is written to the metadata.
    pub transfers: Vec<Transfer>,
    /// How long that may take.
    pub within_ms: u64,
    /// Whether the node must announce its stop to the other nodes itself. That is needed if the
    /// metadata does not show that it has left, because the stop would then look like a crash.
    pub must_announce: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    /// The followers catch up.
    Draining,
    /// The leaderships move to other nodes. The node stays in the ISRs until after its upload,
    /// because the upload saves a restore point of the cluster, which needs full ISRs.
    Moving,
    /// The node makes its last upload to the bucket.
    Uploading,
    /// The controller takes the node out of its ISRs, and moves what it still leads.
    RequestingStop,
    /// The controller has allowed the stop, but the node's metadata may not show that yet.
    Leaving,
}

/// The progress of one stop.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StopSequence {
    node: NodeId,
    /// When the node stops waiting for followers.
    deadline_ms: u64,
    /// How long the node waits for the controller's permission to stop.
    permission_wait_ms_max: u64,
    stage: Stage,
    /// When the stage began.
    since_ms: u64,
    /// Since when the node has been without a metadata quorum.
    quorum_lost_at_ms: Option<u64>,
    /// How many offsets the followers lacked in total at the last step.
    missing: i64,
    /// When `missing` last fell.
    last_progress_at_ms: Option<u64>,
    /// The leader epoch in which each partition was first passed on. A partition that comes back
    /// from another stopping node is not passed on again before the deadline, or the two nodes
    /// would pass it back and forth.
    transferred_in_epoch: BTreeMap<PartitionId, LeaderEpoch>,
}

impl StopSequence {
    /// Gives followers `drain_ms_max` from now, and then the controller `permission_wait_ms_max`.
    #[must_use]
    pub fn new(node: NodeId, now_ms: u64, drain_ms_max: u64, permission_wait_ms_max: u64) -> Self {
        // A `Mutant` is a deliberate bug that tests turn on, to prove that they would detect it.
        let is_cut_short = Mutant::StopCutShort.is_active();
        Self {
            node,
            deadline_ms: now_ms + if is_cut_short { TRANSFER_AFTER_MS } else { drain_ms_max },
            permission_wait_ms_max,
            stage: Stage::Draining,
            since_ms: now_ms,
            quorum_lost_at_ms: None,
            missing: 0,
            last_progress_at_ms: None,
            transferred_in_epoch: BTreeMap::new(),
        }
    }

    /// Decides the next step. Call it until it returns [`StopStep::Collect`].
    pub fn next(&mut self, now_ms: u64, facts: &StopFacts<'_>) -> StopStep {
        let waited_ms = now_ms.saturating_sub(self.since_ms);
        let may_wait = |ms_max: u64| facts.has_quorum && waited_ms < ms_max;
        match self.stage {
            Stage::Draining => self.next_drain_step(now_ms, facts).unwrap_or_else(|| {
                if facts.is_last_upload_done {
                    return self.enter(Stage::RequestingStop, now_ms, StopStep::RequestStop);
                }
                self.enter(Stage::Moving, now_ms, StopStep::Wait)
            }),
            Stage::Moving => match self.take_due_transfers(facts, false) {
                transfers if !transfers.is_empty() && may_wait(CONTROLLER_WAIT_MS) => {
                    StopStep::PassOn(transfers)
                }
                _ => self.enter(Stage::Uploading, now_ms, StopStep::StartLastUpload),
            },
            Stage::Uploading
                if !facts.is_last_upload_done
                    && facts.state.can_hand_over()
                    && may_wait(LAST_UPLOAD_WAIT_MS) =>
            {
                StopStep::Wait
            }
            Stage::Uploading => self.enter(Stage::RequestingStop, now_ms, StopStep::RequestStop),
            Stage::RequestingStop if facts.may_stop => {
                self.enter(Stage::Leaving, now_ms, StopStep::Wait)
            }
            Stage::RequestingStop if may_wait(self.permission_wait_ms_max) => StopStep::Wait,
            Stage::RequestingStop => self.plan_collection(now_ms, facts, false),
            Stage::Leaving
                if facts.state.is_active(self.node) && waited_ms < CONTROLLER_WAIT_MS =>
            {
                StopStep::Wait
            }
            Stage::Leaving => {
                self.plan_collection(now_ms, facts, !facts.state.is_active(self.node))
            }
        }
    }

    fn enter(&mut self, stage: Stage, now_ms: u64, step: StopStep) -> StopStep {
        self.stage = stage;
        self.since_ms = now_ms;
        step
    }

    /// Decides the next step of the stage `Draining`. Returns `None` once there is nothing more to
    /// wait for.
    fn next_drain_step(&mut self, now_ms: u64, facts: &StopFacts<'_>) -> Option<StopStep> {
        let pending = || self.led_partitions(facts).filter(|(backlog, _)| !backlog.is_drained());
        pending().next()?;
        let missing: i64 = pending().map(|(backlog, _)| backlog.total_missing_offsets()).sum();
        if missing < std::mem::replace(&mut self.missing, missing) {
            self.last_progress_at_ms = Some(now_ms);
        }
        self.quorum_lost_at_ms =
            (!facts.has_quorum).then(|| self.quorum_lost_at_ms.unwrap_or(now_ms));
        let has_elapsed = |since_ms: u64, span_ms: u64| now_ms >= since_ms + span_ms;
        let is_abandoned =
            self.quorum_lost_at_ms.is_some_and(|at| has_elapsed(at, DRAIN_WITHOUT_QUORUM_MS))
                && self.last_progress_at_ms.is_none_or(|at| has_elapsed(at, RECENT_PROGRESS_MS));
        if is_abandoned || has_elapsed(self.deadline_ms, CONTROLLER_WAIT_MS) {
            return None;
        }
        if !has_elapsed(self.since_ms, TRANSFER_AFTER_MS) {
            return Some(StopStep::Wait);
        }
        let is_late = now_ms >= self.deadline_ms;
        match self.take_due_transfers(facts, is_late) {
            transfers if transfers.is_empty() => (!is_late).then_some(StopStep::Wait),
            transfers => Some(StopStep::PassOn(transfers)),
        }
    }

    /// The backlogs of the partitions that this node leads according to the metadata.
    fn led_partitions<'a>(
        &self,
        facts: &StopFacts<'a>,
    ) -> impl Iterator<Item = (&'a Backlog, &'a Partition)> + use<'a> {
        let node = self.node;
        let state = facts.state;
        facts.backlogs.iter().filter_map(move |backlog| {
            let current = state.topic_by_id(backlog.topic_id)?.partition(backlog.partition)?;
            (current.leader == Some(node)).then_some((backlog, current))
        })
    }

    /// The transfers whose successors have all records. Once the deadline has passed (`is_late`),
    /// each partition goes to its furthest follower, even if that one lacks records.
    fn take_due_transfers(&mut self, facts: &StopFacts<'_>, is_late: bool) -> Vec<Transfer> {
        // `can_hand_over` means that the cluster has another broker that leaders can drain to.
        let can_transfer = facts.has_quorum && facts.state.can_hand_over();
        if !can_transfer || Mutant::StopIgnoresFurthest.is_active() {
            return Vec::new();
        }
        let best_transfer = self
            .led_partitions(facts)
            .filter_map(|(backlog, current)| backlog.best_transfer(facts.state, current));
        let mut is_due = |transfer: &Transfer, missing: i64| {
            let first = self
                .transferred_in_epoch
                .entry(PartitionId::new(transfer.topic_id, transfer.partition));
            is_late
                || (missing == 0
                    && *first.or_insert(transfer.leader_epoch) == transfer.leader_epoch)
        };
        let due = best_transfer.filter(|(transfer, missing)| is_due(transfer, *missing));
        due.map(|(transfer, _)| transfer).take(BATCH_PARTITIONS_MAX).collect()
    }

    /// Chooses the partitions whose newest records this node fetches before it stops. If the quorum
    /// ends with this stop, or the metadata does not show the stop (`has_left` is false), it
    /// chooses all that it could inherit. Otherwise it chooses only partitions whose remaining ISR
    /// is a minority of the replicas.
    fn plan_collection(&self, now_ms: u64, facts: &StopFacts<'_>, has_left: bool) -> StopStep {
        let StopFacts { state, voters, .. } = *facts;
        let staying = voters.iter().filter(|id| **id != self.node && state.is_active(**id));
        let keeps_quorum = has_left && 2 * staying.count() > voters.len();
        let mut transfers = inheritable_transfers(state, self.node);
        transfers.retain(|transfer| {
            state.can_hand_over()
                && !Mutant::LastRecordsNotCollected.is_active()
                && (!keeps_quorum
                    || state.is_left_in_minority(transfer.topic_id, transfer.partition))
        });
        StopStep::Collect(Collection {
            transfers,
            within_ms: self.deadline_ms.saturating_sub(now_ms).max(preparation::FORCED_MS),
            must_announce: !has_left && state.can_hand_over(),
        })
    }
}

/// The leaderships that `node` could inherit after a stop of the whole cluster.
#[must_use]
pub fn inheritable_transfers(state: &State, node: NodeId) -> Vec<Transfer> {
    let all = state.topics().flat_map(|topic| {
        let eligible = (topic.partitions())
            .filter(move |(_, current)| current.isr.contains(&node) || current.elr.contains(&node));
        eligible.filter_map(move |(index, current)| Transfer::of(topic.id, index, current, node))
    });
    all.collect()
}
