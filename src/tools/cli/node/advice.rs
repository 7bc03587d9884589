//! Explains why `purlin node drain` or `node remove` fails, and names the step that resolves it. A
//! drain moves all leaderships off a node.
//!
//! Invariant: the advice starts with a step that clears the named cause, and a command there runs
//! as printed. Alternatives follow, after "or" or "if".

use super::join_first_names;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_metadata::state::plan::removal::RemovalBlocker;
use purlin_metadata::state::plan::{Layout, LayoutBroker};
use purlin_terminal::text::counted;
use std::collections::BTreeSet;

const ADD_A_NODE: &str = "add a node with purlin node join";

/// The most topics for which the advice has a `topic alter` command. The remaining topics are named
/// when the user tries again.
const COMMANDS_MAX: usize = 5;

/// The replication factor that is advised, given enough nodes.
const REPLICAS_ADVISED: usize = 3;

/// Advises on one node of a cluster.
pub(super) struct Adviser<'a> {
    /// The cluster's nodes, and the leader and replicas of each partition.
    layout: &'a Layout,
    /// The nodes that are in maintenance.
    maintenance: &'a [NodeId],
    /// The node that is being drained or removed.
    node: NodeId,
}

impl<'a> Adviser<'a> {
    pub(super) fn new(layout: &'a Layout, maintenance: &'a [NodeId], node: NodeId) -> Self {
        Self { layout, maintenance, node }
    }

    /// Returns the cause of a refused removal and the next step. `blockers` are the reasons for the
    /// refusal, of which only the first kind is explained.
    pub(super) fn on_removal(&self, blockers: &BTreeSet<RemovalBlocker>) -> (String, String) {
        use RemovalBlocker::{Alone, NoSource, TooFewNodes, Unavailable, Unknown};
        let node = self.node;
        let first = blockers.first().unwrap_or(&Unknown);
        let topics = blockers.iter().filter_map(|blocker| match (first, blocker) {
            (NoSource(_), NoSource(topic)) | (TooFewNodes(_), TooFewNodes(topic)) => Some(topic),
            (Unavailable(first_node, _), Unavailable(other, topic)) if first_node == other => {
                Some(topic)
            }
            _ => None,
        });
        let topics: BTreeSet<&str> = topics.map(String::as_str).collect_tree();
        let names =
            join_first_names(&Vec::from_iter(topics.iter().map(|topic| format!("'{topic}'"))));
        match first {
            Unknown => ("the cluster has no such node".to_owned(), "purlin node list".to_owned()),
            Alone => ("no other node is active".to_owned(), self.another_node_advice()),
            NoSource(_) => (
                format!("partitions of {names} have no leader to copy from"),
                "start the nodes that hold them; if those are lost for good, give up their records \
                 with purlin partition elect TOPIC --unclean, or with purlin topic delete TOPIC \
                 where no replica is left"
                    .to_owned(),
            ),
            Unavailable(other, _) => {
                let (state, step) = self.reactivation_advice(*other);
                let mut next = format!("{step}; or {ADD_A_NODE}");
                if !self.is_active(*other) {
                    // If this node is down too, the advice is to lower the replication factor.
                    // Advising the removal of `other` would make two lost nodes each wait for the
                    // removal of the other.
                    let alternative = match self.is_active(node) {
                        true => format!("purlin node remove {other}"),
                        false => alter_commands(&topics, self.usable_nodes().count().max(1)).join(" && "),
                    };
                    next += &format!("; if node {other} is lost for good, first run {alternative}");
                }
                (format!("node {other} is {state}, and is needed for replicas of {names}"), next)
            }
            TooFewNodes(_) => (
                format!(
                    "{} would remain, too few for the replication factor of {names}",
                    counted(self.other_nodes().count(), "node")
                ),
                format!("purlin node remove {node} --lower-replication-factor; or {ADD_A_NODE}"),
            ),
        }
    }

    /// The next step for a drained node that still leads.
    pub(super) fn on_drain(&self) -> String {
        let partitions = &self.layout.partitions;
        let led_partitions =
            || partitions.iter().filter(|partition| partition.leader == Some(self.node));
        let usable_nodes: Vec<NodeId> = self.usable_nodes().map(|broker| broker.id).collect();
        if usable_nodes.is_empty() {
            return self.another_node_advice();
        }
        let single_replica_topics: BTreeSet<&str> = led_partitions()
            .filter(|partition| partition.replicas.len() == 1)
            .map(|partition| partition.topic.as_str())
            .collect_tree();
        if !single_replica_topics.is_empty() {
            let factor = (usable_nodes.len() + 1).min(REPLICAS_ADVISED);
            let lowers_none = partitions.iter().all(|partition| partition.replicas.len() <= factor);
            if single_replica_topics.len() > COMMANDS_MAX && lowers_none {
                return format!("purlin topic alter --all --replication-factor {factor}");
            }
            return alter_commands(&single_replica_topics, factor).join("; ");
        }
        if led_partitions()
            .all(|partition| partition.isr.iter().any(|id| usable_nodes.contains(id)))
        {
            let node = self.node;
            return format!(
                "purlin node drain {node}, to wait again; the followers are behind, and take over once they have caught up"
            );
        }
        let stuck = led_partitions()
            .filter(|partition| !partition.replicas.iter().any(|id| usable_nodes.contains(id)));
        match stuck.flat_map(|partition| &partition.replicas).find(|id| **id != self.node) {
            Some(other) => self.reactivation_advice(*other).1,
            None => {
                "purlin cluster health --until-healthy, while other replicas catch up".to_owned()
            }
        }
    }

    fn other_nodes(&self) -> impl Iterator<Item = &LayoutBroker> {
        self.layout.brokers.iter().filter(|broker| broker.id != self.node)
    }

    /// The other nodes that can lead and take replicas.
    fn usable_nodes(&self) -> impl Iterator<Item = &LayoutBroker> {
        self.other_nodes().filter(|broker| broker.active && !broker.draining)
    }

    fn is_active(&self, node: NodeId) -> bool {
        self.layout.brokers.iter().any(|broker| broker.id == node && broker.active)
    }

    /// The step that makes another node usable: bring one back, or add one.
    fn another_node_advice(&self) -> String {
        let nearest = self.other_nodes().min_by_key(|broker| !broker.active);
        nearest
            .map_or_else(|| ADD_A_NODE.to_owned(), |broker| self.reactivation_advice(broker.id).1)
    }

    /// The state of a node that is not usable, and the step that makes it usable again.
    fn reactivation_advice(&self, node: NodeId) -> (&'static str, String) {
        if !self.is_active(node) {
            ("down", format!("start node {node}"))
        } else if self.maintenance.contains(&node) {
            ("in maintenance", format!("purlin node maintenance {node} --undo"))
        } else {
            ("drained", format!("purlin node drain {node} --undo"))
        }
    }
}

/// The commands that set the replication factor of up to `COMMANDS_MAX` of `topics`.
fn alter_commands(topics: &BTreeSet<&str>, factor: usize) -> Vec<String> {
    let command = |topic| format!("purlin topic alter {topic} --replication-factor {factor}");
    topics.iter().take(COMMANDS_MAX).map(command).collect()
}
