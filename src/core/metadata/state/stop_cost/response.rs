//! The stop check ("can I stop these nodes?"): its request, its response, and their text for users.
//!
//! [`StopCheckRequest`] and [`StopCheckResponse`] travel as JSON between the CLI and a node.
//!
//! A *cost* is a harm that the stop would cause, such as partitions without a leader. It is
//! *unavoidable* if waiting for other nodes to return or catch up would not prevent it.

use super::{Absence, Cost, NodeAvailability, StopCost, StopImpact};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many topics a sentence names.
const TOPICS_NAMED_MAX: usize = 5;

/// What is to stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// These nodes, all together.
    Nodes(Vec<NodeId>),
    /// Every node of this rack.
    Rack(String),
}

/// A request for the stop check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopCheckRequest {
    /// What is to stop.
    pub target: Target,
    /// Other nodes that are about to stop, which only the requester knows.
    #[serde(default)]
    pub leaving: Vec<NodeId>,
}

impl StopCheckRequest {
    /// A request about `target` alone.
    #[must_use]
    pub fn new(target: Target) -> Self {
        Self { target, leaving: Vec::new() }
    }

    /// The nodes that are to stop, given the rack of each registered node.
    ///
    /// # Errors
    /// A sentence that names the unknown node or rack.
    pub fn nodes(&self, racks: &BTreeMap<NodeId, Option<&str>>) -> Result<Vec<NodeId>, String> {
        match &self.target {
            Target::Nodes(ids) if ids.is_empty() => Err("name a node or a rack".to_owned()),
            Target::Nodes(ids) => match ids.iter().find(|id| !racks.contains_key(*id)) {
                Some(id) => Err(format!(
                    "the cluster has no node {id}; it has {}",
                    comma_separated(racks.keys())
                )),
                None => Ok(racks.keys().copied().filter(|id| ids.contains(id)).collect()),
            },
            Target::Rack(name) => {
                let members = racks.iter().filter(|(_, rack)| **rack == Some(name.as_str()));
                let members: Vec<NodeId> = members.map(|(id, _)| *id).collect();
                let known: BTreeSet<&str> = racks.values().flatten().copied().collect_tree();
                match (members.is_empty(), known.is_empty()) {
                    (false, _) => Ok(members),
                    (true, true) => Err(format!("there is no rack '{name}'; no node has a rack")),
                    (true, false) => Err(format!(
                        "there is no rack '{name}'; the racks are {}",
                        comma_separated(known)
                    )),
                }
            }
        }
    }

    /// Returns `availability` with newer facts added. The argument says why each node is absent
    /// according to the metadata. The newer facts are which nodes are `leaving`, and which have
    /// just `responded` to the controller.
    #[must_use]
    pub fn availability(
        &self,
        mut availability: NodeAvailability,
        responded: &[NodeId],
    ) -> NodeAvailability {
        for (id, absence) in &mut availability.0 {
            *absence = match (*absence, responded.contains(id)) {
                // The metadata shows a fenced node as down. If it responds, it counts as catching
                // up instead, because its vote may keep the quorum while the target is stopped.
                (Some(Absence::Down), true) => Some(Absence::CatchingUp),
                (None, _) if self.leaving.contains(id) => Some(Absence::Stopping),
                (None, false) => Some(Absence::Silent),
                (known, _) => known,
            };
        }
        availability
    }
}

/// A node's response to the stop check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopCheckResponse {
    /// The cost is known. It was computed from metadata that a majority of the voters has just
    /// confirmed.
    Known {
        /// The nodes that would stop.
        nodes: Vec<NodeId>,
        /// What that would cost.
        cost: StopCost,
    },
    /// Why the cost cannot be determined now.
    Unknown(String),
    /// Why the request is invalid.
    Invalid(String),
}

/// The response as the CLI and the admin HTTP route show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StopDecision {
    /// Whether the nodes can stop now.
    pub can_stop: bool,
    /// Whether a refusal can turn into an approval as nodes return or catch up.
    pub waiting_helps: bool,
    /// The nodes that would stop, or `None` while the cost is unknown.
    pub nodes: Option<Vec<NodeId>>,
    /// The costs, or `None` while they are unknown.
    pub costs: Option<StopCost>,
    /// The costs as sentences, or why they are unknown.
    pub reasons: Vec<String>,
}

impl StopCheckResponse {
    /// The response when no controller has heard from a majority of the voters.
    #[must_use]
    pub fn without_quorum() -> Self {
        Self::Unknown("no controller with a majority of the voters responds".to_owned())
    }

    /// Decides whether the nodes can stop. An unavoidable outage forbids the stop, unless the
    /// caller `allows_unavoidable`. A partition that is unavoidably left with one in-sync replica
    /// is reported, but does not forbid the stop, because that follows from the topic's replication
    /// factor.
    ///
    /// # Errors
    /// Says why the request is invalid.
    pub fn decision(&self, allows_unavoidable: bool) -> Result<StopDecision, String> {
        match self {
            Self::Invalid(cause) => Err(cause.clone()),
            Self::Unknown(cause) => Ok(StopDecision {
                can_stop: false,
                waiting_helps: true,
                nodes: None,
                costs: None,
                reasons: vec![cause.clone()],
            }),
            Self::Known { nodes, cost } => {
                let is_outage =
                    |cost: &Cost| !cost.waiting_helps && cost.harm != StopImpact::OneCopy;
                let is_forbidden = !allows_unavoidable && cost.costs.iter().any(is_outage);
                Ok(StopDecision {
                    can_stop: !is_forbidden && !cost.waiting_helps(),
                    waiting_helps: !is_forbidden && cost.waiting_helps(),
                    nodes: Some(nodes.clone()),
                    costs: Some(cost.clone()),
                    reasons: cost.sentences(),
                })
            }
        }
    }
}

impl StopCost {
    /// The costs that waiting would avoid.
    #[must_use]
    pub fn avoidable(&self) -> Self {
        Self { costs: self.costs.iter().filter(|cost| cost.waiting_helps).cloned().collect() }
    }

    /// The nodes to wait for, each with its reason. A node can appear several times, with different
    /// reasons.
    pub fn waits_for(&self) -> impl Iterator<Item = (NodeId, Absence)> {
        self.costs.iter().flat_map(|cost| &cost.waits_for).map(|(id, absence)| (*id, *absence))
    }

    /// A sentence for each cost. The sentence that partitions would refuse writes is left out if
    /// they would also lose their leader.
    #[must_use]
    pub fn sentences(&self) -> Vec<String> {
        let is_implied = |cost: &Cost| {
            cost.harm == StopImpact::Writes
                && self.costs.iter().any(|other| {
                    Cost { harm: StopImpact::Writes, ..other.clone() } == *cost
                        && other.harm == StopImpact::Reads
                })
        };
        self.costs.iter().filter(|cost| !is_implied(cost)).map(Cost::sentence).collect()
    }
}

impl Cost {
    fn sentence(&self) -> String {
        let mut topics = comma_separated(self.topics.iter().take(TOPICS_NAMED_MAX));
        if self.topic_count > TOPICS_NAMED_MAX {
            topics += &format!(" and {} more", self.topic_count - TOPICS_NAMED_MAX);
        }
        let plural = if self.partitions == 1 { "" } else { "s" };
        let partitions = format!("{} partition{plural} of {topics}", self.partitions);
        let harm = match self.harm {
            StopImpact::Quorum => "the metadata quorum would lose its majority".to_owned(),
            StopImpact::Reads => format!("{partitions} would have no leader"),
            StopImpact::Writes => format!("{partitions} would refuse writes with acks=all"),
            StopImpact::OneCopy => format!("{partitions} would have one copy"),
        };
        if !self.waiting_helps {
            return format!("{harm}; waiting would not help");
        }
        let awaited =
            |(id, absence): (&NodeId, &Absence)| format!("node {id} ({})", absence.description());
        format!("{harm}; wait for {}", comma_separated(self.waits_for.iter().map(awaited)))
    }
}

impl Absence {
    fn description(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Silent => "not responding",
            Self::Stopping => "stopping",
            Self::Maintenance => "in maintenance",
            Self::CatchingUp => "catching up",
            Self::Receiving => "receiving a replica",
        }
    }
}

fn comma_separated<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
