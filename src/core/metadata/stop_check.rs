//! Answers "can I stop these nodes?" from metadata that is known to be current.
//!
//! A controller that has lost its majority goes on describing the quorum, and a node that has just
//! died is still listed in the ISRs. So each check first confirms which members are alive: a member
//! counts only if it responds to the controller after the check began.

use super::state::State;
use super::state::stop_cost::{
    NodeAvailability, StopCheckRequest, StopCheckResponse, StopCostBuilder,
};
use super::{Handle, Quorum};
use futures::future::BoxFuture;
use purlin_base::env::spawn;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long members get to respond to the controller.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(30);
/// The time limit for finding out which members are alive. It is below the five seconds after which
/// a client asks another node.
const LIVENESS_CHECK_TIME_MAX: Duration = Duration::from_secs(3);
/// How long this node may take to apply the entries that the controller has applied.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// The quorum, as its controller describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The controller.
    pub leader: NodeId,
    /// Its term.
    pub term: u64,
    /// How many entries it has applied.
    pub applied_count: u64,
    /// The members that vote.
    pub voters: Vec<NodeId>,
    /// When it last heard from each member, by its own clock. The controller's own entry is its
    /// current time.
    pub heard_at_ms: BTreeMap<NodeId, i64>,
}

impl Description {
    fn of(quorum: &Quorum) -> Self {
        let members = quorum.voters.iter().chain(&quorum.learners);
        Self {
            leader: quorum.leader,
            term: quorum.term,
            applied_count: quorum.high_watermark,
            voters: quorum.voters.iter().map(|member| member.node_id).collect(),
            heard_at_ms: members
                .map(|member| (member.node_id, member.last_fetch_ms))
                .collect_tree(),
        }
    }

    /// Returns the members that have responded since the description `first` was taken. Returns
    /// `None` if the controller has changed, or if they include no majority of the voters.
    fn responded_since(&self, first: &Self) -> Option<Vec<NodeId>> {
        let began_ms = *first.heard_at_ms.get(&first.leader)?;
        let responders = self.heard_at_ms.iter().filter(|(_, at_ms)| **at_ms >= began_ms);
        let responders: Vec<NodeId> = responders.map(|(id, _)| *id).collect();
        let votes = self.voters.iter().filter(|id| responders.contains(id)).count();
        let is_same = self.leader == first.leader && self.term == first.term;
        (is_same && 2 * votes > self.voters.len()).then_some(responders)
    }
}

/// The members that responded to the controller after the check began.
#[derive(Debug)]
pub struct LivenessCheck {
    /// The controller's last description of the quorum during the check.
    pub quorum: Description,
    /// The members that the controller has heard from, itself included.
    pub responded: Vec<NodeId>,
}

impl LivenessCheck {
    /// Calls `describe` repeatedly until a majority and all `expected` nodes have responded, or the
    /// time is up. Returns `None` without a majority.
    pub async fn take<F: Future<Output = Option<Description>>>(
        expected: &[NodeId],
        describe: impl Fn() -> F,
    ) -> Option<Self> {
        let call = async move {
            let first = describe().await?;
            let deadline = Instant::now() + RESPONSE_WAIT_MAX;
            loop {
                let quorum = describe().await?;
                let responded = quorum.responded_since(&first);
                let all_responded =
                    |responders: &Vec<NodeId>| expected.iter().all(|id| responders.contains(id));
                if responded.as_ref().is_some_and(all_responded) || Instant::now() >= deadline {
                    return Some(Self { quorum, responded: responded? });
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(LIVENESS_CHECK_TIME_MAX, call).await.ok().flatten()
    }
}

fn active_nodes(state: &State) -> Vec<NodeId> {
    state.brokers().filter(|broker| broker.is_active()).map(|broker| broker.id).collect()
}

impl Handle {
    /// What stopping some nodes would cost. It takes about one Raft heartbeat, and four seconds at
    /// most.
    pub fn stop_check(&self, request: StopCheckRequest) -> BoxFuture<'_, StopCheckResponse> {
        Box::pin(async move {
            let expected = active_nodes(self.image().state());
            let describe = || {
                let handle = self.clone();
                async move { Some(Description::of(&handle.quorum().await.ok()?)) }
            };
            let Some(call) = LivenessCheck::take(&expected, describe).await else {
                return StopCheckResponse::without_quorum();
            };
            if !self
                .wait_applied_beyond(call.quorum.applied_count.saturating_sub(1), CATCH_UP_MAX)
                .await
            {
                return StopCheckResponse::Unknown(
                    "the node that was asked is behind the controller".to_owned(),
                );
            }
            let image = self.image();
            let evaluate = move || {
                let state = image.state();
                let racks = state.brokers().map(|broker| (broker.id, broker.rack.as_deref()));
                let nodes = match request.nodes(&racks.collect_tree()) {
                    Ok(nodes) => nodes,
                    Err(cause) => return StopCheckResponse::Invalid(cause),
                };
                let roster = request.availability(NodeAvailability::of(state), &call.responded);
                let cost = StopCostBuilder::new(&nodes, roster)
                    .cost_for_all_topics(state, &call.quorum.voters);
                StopCheckResponse::Known { nodes, cost }
            };
            let response = spawn::blocking("stop check", evaluate).await;
            response.unwrap_or_else(|| {
                StopCheckResponse::Unknown("the check failed on this node".to_owned())
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads three voters and the learner 4.
    fn described(term: u64, heard_at_ms: [i64; 4]) -> Description {
        Description {
            leader: NodeId(1),
            term,
            applied_count: 7,
            voters: [1, 2, 3].map(NodeId).to_vec(),
            heard_at_ms: (1..).map(NodeId).zip(heard_at_ms).collect(),
        }
    }

    #[test]
    fn only_a_majority_that_responds_after_the_question_confirms_the_controller() {
        let first = described(5, [100, 99, 99, 99]);
        let since = |term, heard_at_ms| described(term, heard_at_ms).responded_since(&first);
        assert_eq!(since(5, [160, 150, 99, 150]), Some([1, 2, 4].map(NodeId).to_vec()));
        assert_eq!(since(5, [160, 99, 99, 150]), None, "a learner has no vote");
        assert_eq!(since(6, [160, 150, 150, 150]), None, "another may have led in between");
    }
}
