//! Counts the faults that the application under test has experienced in `purlin dev --chaos`, from
//! the responses and connections that the nodes report. A node fault is a kill, a stop or a move of
//! all leaders.

use super::{report, report_client_fault};
use purlin_terminal::failure::warn;
use purlin_terminal::output::printable;
use purlin_terminal::text::counted;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The most group members that are tracked. A member that has left its group is still tracked until
/// that group is found empty.
const MEMBERS_MAX: usize = 10_000;

/// A member of one of the application's groups.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::dev) struct Member {
    pub(super) group: String,
    pub(super) id: String,
}

/// Something that happened to one of the application's connections.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::dev) enum Event {
    Connected,
    Disconnected {
        /// Whether the node was shutting down when the connection closed.
        by_stop: bool,
    },
    /// The node dropped its response to a request of `api`, from the client with the id `client`.
    Lost {
        api: String,
        client: String,
    },
    /// A response said that a leader or coordinator has moved.
    Redirected,
    /// A group member received an assignment, in which it owns the partitions or tasks `owned`.
    Assigned {
        member: Member,
        owned: BTreeSet<String>,
    },
    /// The member was told to join its group again.
    Displaced(Member),
}

#[derive(Default)]
struct FaultCounts {
    /// Whether the first node fault has been announced on stderr.
    has_first_fault: bool,
    /// Reports of lost responses that are held back until the first node fault is announced, so
    /// that runs with the same `--seed` begin with the same output. The wait is short, because the
    /// first lost response ends the pause before that fault (see `wait_for_first_use`).
    deferred_lines: Vec<String>,
    /// Whether the application has ever connected to a node.
    has_connected: bool,
    /// Whether a group member of the application has ever got an assignment.
    has_had_members: bool,
    /// The members that have an assignment, each with the partitions or tasks that it owns.
    members: BTreeMap<Member, BTreeSet<String>>,
    /// How many responses were dropped, by Kafka API.
    lost_responses: BTreeMap<String, usize>,
    /// How many connections ended because their node was stopped or killed.
    broken_connections: usize,
    /// How many responses said that a leader or coordinator has moved.
    redirections: usize,
    /// How often a member lost partitions or tasks, or had to join its group again.
    rebalances: usize,
}

impl FaultCounts {
    fn record(&mut self, node: usize, event: Event) {
        match event {
            Event::Connected => self.has_connected = true,
            Event::Disconnected { by_stop } => self.broken_connections += usize::from(by_stop),
            Event::Lost { api, client } => {
                let client = printable(&client);
                let line = format!("node {node} loses its {api} response to client '{client}'");
                if self.has_first_fault {
                    report_client_fault(&line);
                } else {
                    self.deferred_lines.push(line);
                }
                *self.lost_responses.entry(api).or_default() += 1;
            }
            // A redirection before the first fault is not counted, because it only concerns a topic
            // that is being created.
            Event::Redirected => self.redirections += usize::from(self.has_first_fault),
            Event::Assigned { member, owned } => {
                let has_lost_partitions =
                    self.members.get(&member).is_some_and(|before| !before.is_subset(&owned));
                self.rebalances += usize::from(has_lost_partitions);
                self.has_had_members = true;
                if self.members.len() >= MEMBERS_MAX {
                    self.members.pop_first();
                }
                self.members.insert(member, owned);
            }
            Event::Displaced(member) => {
                self.rebalances += usize::from(self.members.remove(&member).is_some());
            }
        }
    }

    fn summary(&self) -> String {
        let lost_responses = counted(self.lost_responses.values().sum(), "lost response");
        let apis: Vec<_> =
            self.lost_responses.iter().map(|(api, count)| format!("{count} {api}")).collect();
        let apis = if apis.is_empty() { String::new() } else { format!(" ({})", apis.join(", ")) };
        format!(
            "the application met {lost_responses}{apis}, {} to nodes that went down, {} to a new leader or \
             coordinator, and {}",
            counted(self.broken_connections, "broken connection"),
            counted(self.redirections, "redirection"),
            counted(self.rebalances, "rebalance"),
        )
    }

    /// The warning for a run that tested too little, if this is one.
    fn warning(&self) -> Option<&'static str> {
        if !self.has_connected {
            Some(
                "the application met no fault, because it did not use the cluster; check that it \
                 takes its brokers from KAFKA_BOOTSTRAP_SERVERS",
            )
        } else if self.lost_responses.is_empty()
            && self.broken_connections + self.redirections + self.rebalances == 0
        {
            Some(
                "the application met no fault, so this run shows nothing about failures; let it \
                 produce or consume, or run for longer",
            )
        } else if self.has_had_members && self.rebalances == 0 {
            Some("the application met no rebalance; keep a consumer in its group for ten seconds")
        } else {
            None
        }
    }
}

/// A shared handle to the counts of the faults that the application has experienced.
#[derive(Clone)]
pub(in crate::dev) struct FaultTracker(watch::Sender<FaultCounts>);

impl FaultTracker {
    pub(in crate::dev) fn new() -> Self {
        Self(watch::Sender::new(FaultCounts::default()))
    }

    /// Records an event on `node`. Nodes are numbered from 1.
    pub(in crate::dev) fn record(&self, node: usize, event: Event) {
        self.0.send_modify(|counts| counts.record(node, event));
    }

    /// Counts the application's `connections` to a node that was killed as broken.
    pub(in crate::dev) fn add_broken_connections(&self, connections: usize) {
        self.0.send_modify(|counts| counts.broken_connections += connections);
    }

    /// Prints the deferred lines. Call it after announcing each node fault.
    pub(super) fn mark_fault_announced(&self) {
        self.0.send_modify(|counts| {
            counts.has_first_fault = true;
            counts.deferred_lines.drain(..).for_each(|line| report_client_fault(&line));
        });
    }

    /// Waits until the application has had a group member or has lost a response.
    pub(super) async fn wait_for_first_use(&self) {
        self.wait_until(|counts| counts.has_had_members || !counts.lost_responses.is_empty()).await;
    }

    /// The APIs of which a response was lost.
    pub(in crate::dev) fn lost_apis(&self) -> Vec<String> {
        self.0.borrow().lost_responses.keys().cloned().collect()
    }

    /// Waits until the first node fault has been announced and a tracked member belongs to a group
    /// outside `known`. Returns that group.
    pub(super) async fn wait_for_new_group(&self, known: &BTreeSet<String>) -> String {
        let mut new_group = None;
        self.wait_until(|counts| {
            let mut groups = counts.members.keys().map(|member| &member.group);
            new_group = groups.find(|group| !known.contains(*group)).cloned();
            counts.has_first_fault && new_group.is_some()
        })
        .await;
        new_group.expect("invariant: the wait ends only with a group")
    }

    async fn wait_until(&self, condition: impl FnMut(&FaultCounts) -> bool) {
        // The wait fails only if no sender is left, and `self` is one.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    /// The tracked members of a group, including those that have left.
    pub(super) fn members_of(&self, group: &str) -> Vec<Member> {
        self.0.borrow().members.keys().filter(|member| member.group == group).cloned().collect()
    }

    /// Stops tracking these group members.
    pub(super) fn forget(&self, members: &[Member]) {
        self.0.send_modify(|counts| {
            members.iter().for_each(|member| _ = counts.members.remove(member))
        });
    }

    /// Prints the counts at the end of the run, and warns if the run tested too little.
    pub(in crate::dev) fn summarise(&self) {
        self.mark_fault_announced();
        let counts = self.0.borrow();
        report(&counts.summary());
        counts.warning().into_iter().for_each(warn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> Member {
        Member { group: "g".to_owned(), id: "m".to_owned() }
    }

    fn assigned(owned: &[&str]) -> Event {
        Event::Assigned {
            member: member(),
            owned: owned.iter().map(|partition| (*partition).into()).collect(),
        }
    }

    fn counts(events: impl IntoIterator<Item = Event>) -> FaultCounts {
        let mut counts = FaultCounts::default();
        counts.record(1, Event::Connected);
        events.into_iter().for_each(|event| counts.record(1, event));
        counts
    }

    #[test]
    fn an_ordinary_start_and_end_are_no_fault() {
        let end = Event::Disconnected { by_stop: false };
        let counts = counts([Event::Redirected, assigned(&[]), assigned(&["t-0", "t-1"]), end]);
        assert!(counts.warning().is_some_and(|warning| warning.contains("shows nothing")));
    }

    #[test]
    fn a_rebalance_counts_once_for_each_assignment_that_it_disturbs() {
        let displaced = || Event::Displaced(member());
        assert_eq!(counts([displaced(), assigned(&[]), displaced(), displaced()]).rebalances, 1);
        let both = || assigned(&["t-0", "t-1"]);
        let revoked = counts([both(), assigned(&["t-0"]), assigned(&["t-0"]), both()]);
        assert_eq!((revoked.rebalances, revoked.warning()), (1, None));
    }
}
