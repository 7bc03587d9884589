//! What to do about each problem (*reason*) in the cluster's health. A *finding* is a problem that
//! a node reports about itself, and its remedy (*cure*) comes from the table in `findings`.

use super::{Cause, Health};
use purlin_admin_api::findings::{self, Code};
use purlin_admin_api::health::Impact;
use purlin_base::types::NodeId;
use serde::Serialize;

/// The kind of a problem, with its remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// The problem's name for programs, such as `node_down`.
    pub code: String,
    /// `warning`, `degraded` or `impaired`.
    pub severity: &'static str,
    /// The node that has the problem, if it concerns a single node.
    pub node: Option<NodeId>,
    /// What to do next. It is absent if the problem's own message already says so, or if the
    /// finding comes from a later release and is unknown here.
    pub next: Option<String>,
    /// A command line that helps with the remedy.
    pub command: Option<&'static str>,
}

impl Advice {
    fn new(code: &str, severity: &'static str) -> Self {
        Self { code: code.to_owned(), severity, node: None, next: None, command: None }
    }

    fn of_code(code: Code, severity: &'static str) -> Self {
        Self::new(code.name, severity).with_cure_of(code)
    }

    fn with_cure_of(self, code: Code) -> Self {
        Self { next: code.cure(), command: code.command(), ..self }
    }

    fn cure(self, next: &str, command: Option<&'static str>) -> Self {
        Self { next: Some(next.to_owned()), command, ..self }
    }

    fn on_node(self, node: NodeId) -> Self {
        Self { node: Some(node), ..self }
    }
}

impl Cause {
    pub fn advice(&self) -> Advice {
        const NODES: Option<&str> = Some("purlin node list");
        let degraded = |code| Advice::new(code, "degraded");
        let impaired = |code| Advice::new(code, "impaired");
        match self {
            Self::Finding(node, finding) => {
                let severity = match finding.impact {
                    Impact::Notice => "warning",
                    Impact::Degraded | Impact::Unready => "degraded",
                    Impact::Impaired | Impact::Unwritable => "impaired",
                };
                let advice = Advice::new(&finding.code, severity).on_node(*node);
                Code::named(&finding.code).into_iter().fold(advice, Advice::with_cure_of)
            }
            Self::NoController => Advice::of_code(findings::NO_CONTROLLER, "impaired"),
            Self::Offline => Advice::of_code(findings::OFFLINE, "impaired"),
            Self::ReadOnly => Advice::of_code(findings::READ_ONLY, "impaired"),
            Self::BelowMinIsr => Advice::of_code(findings::BELOW_MIN_ISR, "impaired"),
            Self::UnderReplicated => Advice::of_code(findings::UNDER_REPLICATED, "degraded"),
            Self::Stalled => impaired("stalled")
                .cure("Check the nodes that the writes wait for, and the quorum.", None),
            Self::NodeDown(node) => degraded("node_down").on_node(*node).cure(
                "Restart the node with its data directory, and it catches up. If it is gone for \
                 good, join a new node and remove this one.",
                Some("purlin node start --data-dir DIR"),
            ),
            Self::NodeDiverged(node) => {
                degraded("node_down").on_node(*node).with_cure_of(findings::HISTORY_FORKED)
            }
            Self::NodeFenced(node) => {
                degraded("node_fenced").on_node(*node).with_cure_of(findings::FENCED)
            }
            Self::NodeUnreachable(node) => degraded("node_unreachable").on_node(*node).cure(
                "Check that the node runs, and that its advertised address is reachable.",
                NODES,
            ),
            Self::LeaderUnreachable => impaired("leader_unreachable").cure(
                "With a quorum, another replica takes over within seconds. Otherwise start the \
                 leader.",
                None,
            ),
            Self::DiskBlocked => {
                impaired("disk_blocked").cure("Free space on that disk, or stop its node.", NODES)
            }
            Self::VoterMissing => degraded("voter_missing")
                .cure("Do not stop another voter until this one is back.", None),
            Self::SingleReplica => Advice::new("single_replica", "warning"),
            Self::NodeReplaced(node) => Advice::new("node_replaced", "warning").on_node(*node),
            Self::Maintenance(node) => Advice::new("maintenance", "warning").on_node(*node),
        }
    }
}

/// The advice for the reasons, then for the warnings, and then for findings that are only notices.
/// Entries without a remedy are left out.
pub(super) fn of(health: &Health) -> Vec<Advice> {
    let from_reasons =
        health.reasons.iter().chain(&health.warnings).map(|reason| reason.cause.advice());
    let notices =
        health.findings.iter().filter(|reported| reported.finding.impact == Impact::Notice);
    let notices =
        notices.map(|reported| Cause::Finding(reported.node, reported.finding.clone()).advice());
    from_reasons.chain(notices).filter(|advice| advice.next.is_some()).collect()
}
