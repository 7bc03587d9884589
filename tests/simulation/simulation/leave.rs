//! A planned stop: carries out the steps of the node's own [`StopSequence`].

use super::state::rare::Rare;
use super::{Event, Sim};
use purlin_base::types::NodeId;
use purlin_metadata::state::handover::DueTransfers;
use purlin_metadata::state::handover::preparation::Preparation;
use purlin_metadata::state::handover::stop::{StopFacts, StopSequence, StopStep};
use purlin_node::simulated::{Backlogs, stop_sequence};

/// A node counts as isolated after two sessions without a controller.
const ISOLATED_MS: i64 = 2_000;

/// The state of a process that got SIGTERM.
#[derive(Debug)]
pub struct Leave {
    stage: Stage,
    has_requested: bool,
    is_last_upload_done: bool,
    /// Whether the controller has said that the node may stop.
    pub is_granted: bool,
    back_after_ms: Option<i64>,
}

#[derive(Debug)]
enum Stage {
    HandingOver(StopSequence),
    /// It catches up with the leaders that stay behind in a minority.
    Collecting(Preparation, DueTransfers),
    Done,
}

impl Leave {
    pub fn wants_shutdown(&self) -> bool {
        self.has_requested
    }
}

impl Sim {
    /// Sends SIGTERM. With `back_after_ms`, the node starts again so long after its exit.
    pub fn terminate(&mut self, id: NodeId, back_after_ms: Option<i64>) {
        let stage = Stage::HandingOver(stop_sequence(id, self.now_ms.unsigned_abs()));
        let delay_ms = self.below(20);
        let node = self.node_mut(id);
        if node.up && node.leave.is_none() {
            let boot = node.boot;
            // Every other stop takes the steps of one with a last upload.
            let is_last_upload_done = boot % 2 == 1;
            node.leave = Some(Leave {
                stage,
                has_requested: false,
                is_last_upload_done,
                is_granted: false,
                back_after_ms,
            });
            self.after(delay_ms, Event::Leave { node: id, boot });
        }
    }

    /// Ends the process once it has handed over, or has given up on that.
    pub fn go_on_leaving(&mut self, id: NodeId, boot: u32) {
        let now_ms = self.now_ms;
        let node = self.node_mut(id);
        let Some(mut leave) = node.leave.take_if(|_| node.boot == boot) else { return };
        node.set_time(now_ms);
        let is_done = node.host.is_none() || matches!(leave.stage, Stage::Done);
        if is_done && node.hung_until_ms <= now_ms {
            self.count(if leave.is_granted { Rare::HandedOver } else { Rare::StoppedAlone });
            self.close(id);
            self.group.controller.take_if(|controller| *controller == id);
            if let Some(delay_ms) = leave.back_after_ms {
                self.after(delay_ms, Event::Boot { node: id });
            }
            return;
        }
        let step = self.next_step(id, &mut leave);
        let mut delay_ms = 1 + self.below(10);
        let requests_stop = step == StopStep::RequestStop;
        match step {
            StopStep::Wait => {}
            StopStep::PassOn(transfers) => {
                self.pass_on(id, &transfers);
                // The node waits for the response.
                delay_ms += self.below(self.plan.delay_ms_max * 4);
            }
            StopStep::StartLastUpload => leave.is_last_upload_done = true,
            StopStep::RequestStop => leave.has_requested = true,
            StopStep::Collect(collection) => {
                let due = DueTransfers { optional: Vec::new(), forced: collection.transfers };
                leave.stage = Stage::Collecting(Preparation::collecting(collection.within_ms), due);
            }
        }
        self.node_mut(id).leave = Some(leave);
        if requests_stop {
            self.send_heartbeat(id);
        }
        self.after(delay_ms, Event::Leave { node: id, boot });
    }

    fn next_step(&mut self, id: NodeId, leave: &mut Leave) -> StopStep {
        let node = self.node(id);
        let applied = node.applied;
        match &mut leave.stage {
            Stage::HandingOver(sequence) => {
                let state = &self.group.log[applied].state;
                let backlogs = Backlogs::of(&node.table).poll();
                let facts = StopFacts {
                    state,
                    voters: self.group.voters(),
                    backlogs: &backlogs,
                    has_quorum: self.now_ms - node.responded_ms < ISOLATED_MS,
                    may_stop: leave.is_granted,
                    is_last_upload_done: leave.is_last_upload_done,
                };
                return sequence.next(self.now_ms.unsigned_abs(), &facts);
            }
            Stage::Collecting(preparation, due) => {
                if self.inquire(id, applied, preparation, due).is_some() {
                    leave.stage = Stage::Done;
                }
            }
            Stage::Done => {}
        }
        StopStep::Wait
    }

    /// Closes the logs, and ends the process. A pending power loss may interrupt that.
    pub fn close(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        node.process = None;
        node.clean = node.host.take().is_some_and(|host| host.close().is_ok());
        match node.power_ends {
            Some(_) => self.lose_power(id, 50),
            None => self.stop(id),
        }
    }
}
