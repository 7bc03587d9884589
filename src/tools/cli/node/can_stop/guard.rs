//! The stop check, by which `purlin node drain`, `maintenance` and `remove` ask whether the cluster
//! can spare a node. The *cost* of a stop is the availability that it would lose. The command is
//! refused if waiting would lower that cost, or if the check gets no response.
//!
//! A cost is *avoidable* if it ends once other nodes are back or have caught up. An `Absence` is
//! the reason why such a node is missing.

use super::{name, poll, prerequisite_steps, target_arguments};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::{Admin, Error};
use purlin_metadata::state::stop_cost::{
    Absence, StopCheckRequest, StopCheckResponse, StopCost, Target,
};
use purlin_terminal::failure::Failure;
use std::time::{Duration, Instant};

/// How long the check waits by default, so that a node that has just started can catch up.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the check waits for an uncertain result to clear, as during an election or when a busy
/// node misses a liveness check.
const UNCERTAINTY_MAX: Duration = Duration::from_secs(20);

/// The flag that overrides the check.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct ForceFlag {
    /// Skip the check that the cluster can spare the node
    #[arg(long)]
    force: bool,
}

/// How a command checks that the cluster can spare nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StopGuard {
    is_enabled: bool,
    /// How long the check waits for an avoidable cost to end before it refuses.
    timeout: Duration,
    /// Whether the command itself waits for the partition reassignments that are under way.
    awaits_moves: bool,
}

impl From<ForceFlag> for StopGuard {
    fn from(flag: ForceFlag) -> Self {
        Self { is_enabled: !flag.force, ..Self::ON }
    }
}

impl StopGuard {
    /// Runs the check with the default timeout.
    pub(crate) const ON: Self = Self { is_enabled: true, timeout: TIMEOUT, awaits_moves: false };
    /// Skips the check, as `--force` does.
    pub(crate) const OFF: Self = Self { is_enabled: false, ..Self::ON };

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Ignores costs that end with the ongoing reassignments, so that an interrupted removal can
    /// resume while its own reassignments still run.
    pub(crate) fn awaiting_moves(self) -> Self {
        Self { awaits_moves: true, ..self }
    }

    /// Fails if stopping these nodes has a cost that waiting would avoid, or if the cost is
    /// unknown.
    pub(crate) async fn require(self, admin: &Admin, nodes: &[NodeId]) -> Result<(), Failure> {
        if !self.is_enabled {
            return Ok(());
        }
        let request = StopCheckRequest::new(Target::Nodes(nodes.to_vec()));
        let started_at = Instant::now();
        let wait_reason =
            |response: &StopCheckResponse| self.wait_reason(response, started_at.elapsed());
        let outcome = poll(admin, &request, self.timeout.max(UNCERTAINTY_MAX), &wait_reason).await;
        match self.blocking_cost(&cost_of(&request.target, outcome)?) {
            blocking_cost if blocking_cost.costs.is_empty() => Ok(()),
            blocking_cost => Err(refusal(&request.target, &blocking_cost)),
        }
    }

    /// Returns a refusal if another node went into maintenance since [`Self::require`]. It is
    /// called after `node` has been put into maintenance. Two concurrent commands can both pass
    /// `require`. At least the command that finishes later then sees the other node in maintenance,
    /// and refuses. A command also refuses if this check gets no response.
    pub(crate) async fn concurrent_maintenance(
        self,
        admin: &Admin,
        node: NodeId,
    ) -> Option<Failure> {
        if !self.is_enabled {
            return None;
        }
        let request = StopCheckRequest::new(Target::Nodes(vec![node]));
        let uncertainty = |response: &StopCheckResponse| match response {
            StopCheckResponse::Unknown(cause) => Some(cause.clone()),
            StopCheckResponse::Known { .. } | StopCheckResponse::Invalid(_) => None,
        };
        let outcome = poll(admin, &request, UNCERTAINTY_MAX, &uncertainty).await;
        let cost = match cost_of(&request.target, outcome) {
            Ok(cost) => cost,
            Err(failure) => return Some(failure),
        };
        let has_other_in_maintenance =
            cost.waits_for().any(|(_, absence)| absence == Absence::Maintenance);
        has_other_in_maintenance.then(|| refusal(&request.target, &cost.avoidable()))
    }

    /// Returns the reason to keep waiting, if there is one. An unresponsive node is awaited beyond
    /// the timeout, because it soon either responds or is fenced.
    fn wait_reason(self, response: &StopCheckResponse, waited: Duration) -> Option<String> {
        match response {
            StopCheckResponse::Known { cost, .. } => {
                let blocking_cost = self.blocking_cost(cost);
                let is_uncertain =
                    blocking_cost.waits_for().any(|(_, absence)| absence == Absence::Silent);
                let first = blocking_cost.sentences().into_iter().next();
                first.filter(|_| is_uncertain || waited < self.timeout)
            }
            StopCheckResponse::Unknown(cause) => Some(cause.clone()),
            StopCheckResponse::Invalid(_) => None,
        }
    }

    /// The part of `cost` for which the command is refused.
    fn blocking_cost(self, cost: &StopCost) -> StopCost {
        let mut blocking_cost = cost.avoidable();
        if self.awaits_moves {
            // `Receiving` means that a reassignment is still copying a replica to the node.
            let is_other = |absence: &Absence| *absence != Absence::Receiving;
            blocking_cost.costs.retain(|entry| entry.waits_for.values().any(is_other));
        }
        blocking_cost
    }
}

/// The cost that the check found. Fails if the check could not determine it.
fn cost_of(
    target: &Target,
    outcome: Result<StopCheckResponse, Error>,
) -> Result<StopCost, Failure> {
    let unknown = |cause: &str, next: &str| {
        let target = name(target);
        Failure::new(
            format!(
                "cannot tell whether the cluster can spare {target}: {cause} (nothing was changed)"
            ),
            format!("{next}; or add --force"),
        )
    };
    match outcome {
        Ok(StopCheckResponse::Known { cost, .. }) => Ok(cost),
        Ok(StopCheckResponse::Unknown(cause)) => Err(unknown(&cause, "purlin cluster health")),
        Ok(StopCheckResponse::Invalid(cause)) => Err(Failure::new(cause, "purlin node list")),
        Err(error) => {
            let next = match error.code() {
                Some(ErrorCode::ClusterAuthorizationFailed) => {
                    "have an administrator grant this user Describe on the cluster"
                }
                // Only the fallback check for older clusters reads the topics' configs.
                Some(ErrorCode::TopicAuthorizationFailed) => {
                    "have an administrator grant this user DescribeConfigs on the topics"
                }
                _ => "purlin cluster health",
            };
            Err(unknown(&error.to_string(), next))
        }
    }
}

/// The error that lists why the cluster cannot spare the nodes now, and what to do first.
fn refusal(target: &Target, cost: &StopCost) -> Failure {
    Failure::new(
        format!(
            "the cluster cannot spare {} now (nothing was changed):\n{}",
            name(target),
            cost.sentences().join("\n")
        ),
        format!(
            "{}purlin node can-stop {} --wait --allow-unavoidable, and then this command again; \
             or add --force",
            prerequisite_steps(cost),
            target_arguments(target)
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_metadata::state::stop_cost::{Cost, StopImpact};

    fn cost(waits_for: &[Absence]) -> StopCost {
        let cost = Cost {
            harm: StopImpact::Reads,
            waiting_helps: !waits_for.is_empty(),
            partitions: 1,
            topic_count: 1,
            topics: vec!["t".to_owned()],
            waits_for: (1..).map(NodeId).zip(waits_for.iter().copied()).collect(),
        };
        StopCost { costs: vec![cost] }
    }

    #[test]
    fn a_check_without_an_answer_stops_the_command_and_names_the_way_on() {
        let target = Target::Nodes(vec![NodeId(2)]);
        let refused = |code| Err(Error::refused("the stop check", code, None));
        for (outcome, advice) in [
            (refused(ErrorCode::ClusterAuthorizationFailed), "Describe on the cluster"),
            (refused(ErrorCode::TopicAuthorizationFailed), "DescribeConfigs on the topics"),
            (refused(ErrorCode::UnsupportedVersion), "purlin cluster health"),
            (refused(ErrorCode::RequestTimedOut), "purlin cluster health"),
            (Ok(StopCheckResponse::without_quorum()), "purlin cluster health"),
        ] {
            let Err(Failure::Failed { cause, next: Some(next) }) = cost_of(&target, outcome) else {
                panic!("the command would go on without {advice}");
            };
            assert!(
                cause.contains("node 2") && cause.ends_with("(nothing was changed)"),
                "{cause}"
            );
            assert!(next.contains(advice) && next.ends_with("or add --force"), "{next}");
        }
        let known = StopCheckResponse::Known { nodes: Vec::new(), cost: cost(&[]) };
        assert_eq!(cost_of(&target, Ok(known)).ok(), Some(cost(&[])));
    }

    #[test]
    fn a_doubt_is_waited_out_for_longer_than_a_refusal() {
        let waits = |response: StopCheckResponse, waited: Duration| {
            StopGuard::ON.wait_reason(&response, waited).is_some()
        };
        let known = |absence: Absence| StopCheckResponse::Known {
            nodes: Vec::new(),
            cost: cost(&[absence]),
        };
        assert!(waits(known(Absence::Down), Duration::ZERO));
        assert!(!waits(known(Absence::Down), TIMEOUT));
        assert!(waits(known(Absence::Silent), TIMEOUT));
        assert!(waits(StopCheckResponse::without_quorum(), TIMEOUT));
    }

    #[test]
    fn only_what_waiting_avoids_blocks_and_a_removal_waits_for_moves_itself() {
        let blocks = |guard: StopGuard, waits_for: &[Absence]| {
            !guard.blocking_cost(&cost(waits_for)).costs.is_empty()
        };
        assert!(!blocks(StopGuard::ON, &[]));
        assert!(blocks(StopGuard::ON, &[Absence::Receiving]));
        assert!(!blocks(StopGuard::ON.awaiting_moves(), &[Absence::Receiving]));
        assert!(blocks(StopGuard::ON.awaiting_moves(), &[Absence::Receiving, Absence::Down]));
    }
}
