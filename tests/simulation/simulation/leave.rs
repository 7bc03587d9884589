//! A planned stop, in the steps of `node::handover::leave` and `RunningNode::stop`.

use super::handover::{Drain, HANDOVER_MS_MAX, hands_over};
use super::state::rare::Rare;
use super::{Event, Sim};
use purlin::types::NodeId;

/// A node counts as isolated after two sessions without a controller.
const ISOLATED_MS: i64 = 2_000;
const DRAIN_WITHOUT_QUORUM_MS: i64 = 1_000;
const LEAVE_MS_MAX: i64 = 10_000;

/// The state of a process that got SIGTERM.
#[derive(Debug)]
pub struct Leave {
    stage: Stage,
    /// When the stage began.
    since_ms: i64,
    /// Whether the controller has said that the node may stop.
    pub is_granted: bool,
    back_after_ms: Option<i64>,
}

#[derive(Debug)]
enum Stage {
    /// Its followers catch up.
    Draining,
    /// The controller moves its partitions away.
    Asking,
    /// It catches up with the leaders that stay behind in a minority.
    Collecting(Drain),
    Done,
}

impl Leave {
    pub fn wants_shutdown(&self) -> bool {
        !matches!(self.stage, Stage::Draining)
    }
}

impl Sim {
    /// Sends SIGTERM. With `back_after_ms`, the node starts again so long after its exit.
    pub fn terminate(&mut self, id: NodeId, back_after_ms: Option<i64>) {
        let (stage, since_ms, delay_ms) = (Stage::Draining, self.now_ms, self.below(20));
        let node = self.node_mut(id);
        if node.up && node.leave.is_none() {
            node.leave = Some(Leave { stage, since_ms, is_granted: false, back_after_ms });
            let boot = node.boot;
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
        let next = self.next_stage(id, &mut leave);
        let asks = matches!(next, Some(Stage::Asking));
        if let Some(next) = next {
            (leave.stage, leave.since_ms) = (next, now_ms);
        }
        self.node_mut(id).leave = Some(leave);
        if asks {
            self.send_heartbeat(id);
        }
        let delay_ms = 1 + self.below(10);
        self.after(delay_ms, Event::Leave { node: id, boot });
    }

    fn next_stage(&mut self, id: NodeId, leave: &mut Leave) -> Option<Stage> {
        let waited_ms = self.now_ms - leave.since_ms;
        let isolated_ms = self.now_ms - self.node(id).answered_ms - ISOLATED_MS;
        let state = &self.group.log[self.node(id).applied].state;
        match &mut leave.stage {
            // An older cluster runs an older release, which only asks.
            Stage::Draining if !hands_over(state) => Some(Stage::Asking),
            Stage::Collecting(_) if !hands_over(state) => Some(Stage::Done),
            // The permission runs ahead of the metadata.
            Stage::Collecting(_)
                if leave.is_granted && state.is_active(id) && waited_ms < ISOLATED_MS =>
            {
                None
            }
            Stage::Draining => {
                let mut pending = self.node(id).table.all();
                pending.retain(|partition| !partition.prepare_stop());
                let gives_up = waited_ms >= HANDOVER_MS_MAX
                    || isolated_ms.min(waited_ms) >= DRAIN_WITHOUT_QUORUM_MS;
                (pending.is_empty() || gives_up).then_some(Stage::Asking)
            }
            Stage::Asking => (leave.is_granted || isolated_ms >= 0 || waited_ms >= LEAVE_MS_MAX)
                .then(|| Stage::Collecting(Drain::default())),
            Stage::Collecting(drain) => {
                let due = self.last_transfers_to(id, leave.is_granted && !state.is_active(id));
                self.drain(id, drain, due).then_some(Stage::Done)
            }
            Stage::Done => None,
        }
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
