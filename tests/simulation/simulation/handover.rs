//! Carries the calls of the controller's own [`Preparation`] over the simulated network.

use super::group::NO_CALL;
use super::state::rare::Rare;
use super::{Event, Sim};
use purlin_base::types::{NodeId, TopicId};
use purlin_metadata::state::Command;
use purlin_metadata::state::handover::preparation::{
    HandoverRequest, LeaderCall, Next, Preparation, Readiness,
};
use purlin_metadata::state::handover::{ApprovedTransfers, DueTransfers, PlannedChange, Transfer};
use purlin_node::simulated::readiness;

/// How often the controller looks for postponed moves.
pub const ATTEMPT_MS: i64 = 500;

/// A proposal at the controller.
#[derive(Debug)]
pub struct Pending {
    pub change: PlannedChange,
    progress: Progress,
    /// The ids of the topics that the change creates.
    new_topics: Vec<TopicId>,
}

#[derive(Debug)]
enum Progress {
    Preparing(Preparation),
    /// A postponed move, which is dropped unless a successor is ready.
    Retrying(Preparation),
    Cleared(ApprovedTransfers),
}

impl From<Command> for Pending {
    fn from(command: Command) -> Self {
        // Of the changes of fencing, only a stop waits.
        let is_failover = matches!(&command, Command::ChangeFencing(fencing)
            if fencing.changes.iter().any(|change| change.fenced || !change.in_controlled_shutdown));
        let progress = if is_failover {
            Progress::Cleared(ApprovedTransfers::default())
        } else {
            Progress::Preparing(Preparation::default())
        };
        let new_topics = match &command {
            Command::CreateTopics(creation) => creation.topics.iter().map(|new| new.id).collect(),
            _ => Vec::new(),
        };
        Self { change: command.into(), progress, new_topics }
    }
}

/// What becomes of a proposal after one round of calls.
pub enum Round {
    /// Time passes before the next, also after the last response.
    Again,
    Write(ApprovedTransfers),
    Dropped,
}

impl Sim {
    pub fn prepare(&mut self, controller: NodeId, pending: &mut Pending) -> Round {
        // Each pulse repeats the creation of a missing topic with the same id. A real node draws an
        // id for each request and proposes it once, so no late copy can revive a deleted id.
        if pending.new_topics.iter().any(|id| self.group.has_deleted(*id)) {
            return Round::Dropped;
        }
        let is_retry = matches!(pending.progress, Progress::Retrying(_));
        let preparation = match &mut pending.progress {
            Progress::Cleared(approved_transfers) => {
                return Round::Write(approved_transfers.clone());
            }
            Progress::Preparing(preparation) | Progress::Retrying(preparation) => preparation,
        };
        let index = self.group.log.len() - 1;
        let due = pending.change.dry_run(self.group.newest(), index as u64 + 1);
        let Some(approved_transfers) = self.inquire(controller, index, preparation, &due) else {
            return Round::Again;
        };
        if due.optional.iter().any(|transfer| !approved_transfers.allows(transfer)) {
            self.count(Rare::LeaderStayed);
        }
        if is_retry && approved_transfers.is_empty() {
            Round::Dropped
        } else {
            Round::Write(approved_transfers)
        }
    }

    /// Makes one round of calls for a caller that has applied the entry at `index`. Returns the
    /// clearance once none is needed.
    pub fn inquire(
        &mut self,
        caller: NodeId,
        index: usize,
        preparation: &mut Preparation,
        due: &DueTransfers,
    ) -> Option<ApprovedTransfers> {
        let now_ms = self.now_ms.unsigned_abs();
        let leader_calls = match preparation.next(now_ms, &self.group.log[index].state, due) {
            Next::Query(leader_calls) => leader_calls,
            Next::Write(approved_transfers) => return Some(approved_transfers),
        };
        for LeaderCall { request, transfers, .. } in leader_calls {
            for transfer in transfers {
                if let Some(response) = self.call_leader(caller, index, request, &transfer) {
                    preparation.record_response(now_ms, request, transfer, response);
                }
            }
        }
        None
    }

    fn call_leader(
        &mut self,
        caller: NodeId,
        index: usize,
        request: HandoverRequest,
        transfer: &Transfer,
    ) -> Option<Readiness> {
        let now_ms = self.now_ms;
        let is_reached =
            self.passes(caller, transfer.leader) && self.passes(transfer.leader, caller);
        let node = self.node_mut(transfer.leader);
        if !is_reached || node.paused_until_ms > now_ms {
            return None;
        }
        if !node.up {
            self.count(Rare::StopInHandover);
            return Some(Readiness::Unready);
        }
        node.set_time(now_ms);
        let if_absent = if node.applied >= index { Readiness::Ready } else { Readiness::Pending };
        let response = readiness(&node.table, request, transfer).unwrap_or(if_absent);
        match (request, response) {
            (HandoverRequest::Drain | HandoverRequest::Collect(_), Readiness::Ready) => {
                self.count(Rare::Drained)
            }
            (HandoverRequest::Approach, Readiness::Ready) => {}
            _ => self.count(Rare::SuccessorBehind),
        }
        Some(response)
    }

    pub fn retry_postponed(&mut self) {
        let attempt = usize::try_from(self.now_ms / ATTEMPT_MS).expect("time begins at zero");
        if let Some(change) = PlannedChange::postponed(self.group.newest(), attempt) {
            self.submit(change, Progress::Retrying(Preparation::default()));
        }
    }

    /// A stopping leader's request travels to the controller, and may be lost.
    pub fn pass_on(&mut self, from: NodeId, transfers: &[Transfer]) {
        if self.group.controller.is_some_and(|controller| self.passes(from, controller)) {
            let (change, approved_transfers) =
                PlannedChange::for_stopping_leader(self.group.newest(), transfers);
            self.submit(change, Progress::Cleared(approved_transfers));
        }
    }

    fn submit(&mut self, change: PlannedChange, progress: Progress) {
        let Some(controller) = self.group.controller else { return };
        let delay = 2 + self.below(self.plan.delay_ms_max * 2);
        let term = self.group.term;
        let pending = Box::new(Pending { change, progress, new_topics: Vec::new() });
        let event =
            Event::Commit { controller, term, from: controller, boot: 0, id: NO_CALL, pending };
        self.after(delay, event);
    }
}
