//! Counts the faults that the application has experienced, from the responses and connections that
//! the nodes report.

use super::{report, report_for_clients};
use purlin_terminal::failure::warn;
use purlin_terminal::output::printable;
use purlin_terminal::text::counted;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The most members that are tracked. A member that has left stays until its group is found empty.
const MEMBERS_MAX: usize = 10_000;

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
        by_stop: bool,
    },
    Lost {
        api: String,
        client: String,
    },
    /// A response said that a leader or coordinator has moved.
    Redirected,
    Assigned {
        member: Member,
        owned: BTreeSet<String>,
    },
    /// The member was told to join its group again.
    Displaced(Member),
}

#[derive(Default)]
struct Tally {
    /// Whether the first node fault has been announced.
    has_begun: bool,
    /// Lines that are held back until then, so that the output of a seed always begins the same
    /// way. The first lost response also brings that fault forward.
    held_back: Vec<String>,
    has_connected: bool,
    has_had_members: bool,
    /// The members that have an assignment, each with the partitions or tasks that it owns.
    members: BTreeMap<Member, BTreeSet<String>>,
    lost: BTreeMap<String, usize>,
    broken: usize,
    redirected: usize,
    rebalanced: usize,
}

impl Tally {
    fn record(&mut self, node: usize, event: Event) {
        match event {
            Event::Connected => self.has_connected = true,
            Event::Disconnected { by_stop } => self.broken += usize::from(by_stop),
            Event::Lost { api, client } => {
                let client = printable(&client);
                let line = format!("node {node} loses its {api} response to client '{client}'");
                if self.has_begun {
                    report_for_clients(&line);
                } else {
                    self.held_back.push(line);
                }
                *self.lost.entry(api).or_default() += 1;
            }
            // A redirection before any fault only concerns a topic that is being created.
            Event::Redirected => self.redirected += usize::from(self.has_begun),
            Event::Assigned { member, owned } => {
                let has_lost =
                    self.members.get(&member).is_some_and(|before| !before.is_subset(&owned));
                self.rebalanced += usize::from(has_lost);
                self.has_had_members = true;
                if self.members.len() >= MEMBERS_MAX {
                    self.members.pop_first();
                }
                self.members.insert(member, owned);
            }
            Event::Displaced(member) => {
                self.rebalanced += usize::from(self.members.remove(&member).is_some());
            }
        }
    }

    fn summary(&self) -> String {
        let lost = counted(self.lost.values().sum(), "lost response");
        let apis: Vec<_> = self.lost.iter().map(|(api, count)| format!("{count} {api}")).collect();
        let apis = if apis.is_empty() { String::new() } else { format!(" ({})", apis.join(", ")) };
        format!(
            "the application met {lost}{apis}, {} to nodes that went down, {} to a new leader or \
             coordinator, and {}",
            counted(self.broken, "broken connection"),
            counted(self.redirected, "redirection"),
            counted(self.rebalanced, "rebalance"),
        )
    }

    fn warning(&self) -> Option<&'static str> {
        if !self.has_connected {
            Some(
                "the application met no fault, because it did not use the cluster; check that it \
                 takes its brokers from KAFKA_BOOTSTRAP_SERVERS",
            )
        } else if self.lost.is_empty() && self.broken + self.redirected + self.rebalanced == 0 {
            Some(
                "the application met no fault, so this run shows nothing about failures; let it \
                 produce or consume, or run for longer",
            )
        } else if self.has_had_members && self.rebalanced == 0 {
            Some("the application met no rebalance; keep a consumer in its group for ten seconds")
        } else {
            None
        }
    }
}

/// A shared handle to the tally of faults that the application has met.
#[derive(Clone)]
pub(in crate::dev) struct Met(watch::Sender<Tally>);

impl Met {
    pub(in crate::dev) fn new() -> Self {
        Self(watch::Sender::new(Tally::default()))
    }

    /// Records an event on `node`. Nodes are numbered from 1.
    pub(in crate::dev) fn record(&self, node: usize, event: Event) {
        self.0.send_modify(|tally| tally.record(node, event));
    }

    /// Counts the application's `connections` to a node that was killed as broken.
    pub(in crate::dev) fn add_broken(&self, connections: usize) {
        self.0.send_modify(|tally| tally.broken += connections);
    }

    /// Prints the lines that were held back. Call it after announcing each node fault.
    pub(super) fn begin(&self) {
        self.0.send_modify(|tally| {
            tally.has_begun = true;
            tally.held_back.drain(..).for_each(|line| report_for_clients(&line));
        });
    }

    /// Waits until the application has had a group member or has lost a response.
    pub(super) async fn first_use(&self) {
        self.until(|tally| tally.has_had_members || !tally.lost.is_empty()).await;
    }

    /// The APIs of which a response was lost.
    pub(in crate::dev) fn lost_apis(&self) -> Vec<String> {
        self.0.borrow().lost.keys().cloned().collect()
    }

    /// Waits for a further group that has, or had, a member with an assignment.
    pub(super) async fn group_other_than(&self, known: &BTreeSet<String>) -> String {
        let mut found = None;
        self.until(|tally| {
            let mut groups = tally.members.keys().map(|member| &member.group);
            found = groups.find(|group| !known.contains(*group)).cloned();
            tally.has_begun && found.is_some()
        })
        .await;
        found.expect("invariant: the wait ends only with a group")
    }

    async fn until(&self, condition: impl FnMut(&Tally) -> bool) {
        // The wait fails only if no sender is left, and `self` is one.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    /// The tracked members of a group, including those that have left.
    pub(super) fn members_of(&self, group: &str) -> Vec<Member> {
        self.0.borrow().members.keys().filter(|member| member.group == group).cloned().collect()
    }

    pub(super) fn forget(&self, members: &[Member]) {
        self.0.send_modify(|tally| {
            members.iter().for_each(|member| _ = tally.members.remove(member))
        });
    }

    pub(in crate::dev) fn summarise(&self) {
        self.begin();
        let tally = self.0.borrow();
        report(&tally.summary());
        tally.warning().into_iter().for_each(warn);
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

    fn tally(events: impl IntoIterator<Item = Event>) -> Tally {
        let mut tally = Tally::default();
        tally.record(1, Event::Connected);
        events.into_iter().for_each(|event| tally.record(1, event));
        tally
    }

    #[test]
    fn an_ordinary_start_and_end_are_no_fault() {
        let end = Event::Disconnected { by_stop: false };
        let tally = tally([Event::Redirected, assigned(&[]), assigned(&["t-0", "t-1"]), end]);
        assert!(tally.warning().is_some_and(|warning| warning.contains("shows nothing")));
    }

    #[test]
    fn a_rebalance_counts_once_for_each_assignment_that_it_disturbs() {
        let displaced = || Event::Displaced(member());
        assert_eq!(tally([displaced(), assigned(&[]), displaced(), displaced()]).rebalanced, 1);
        let both = || assigned(&["t-0", "t-1"]);
        let revoked = tally([both(), assigned(&["t-0"]), assigned(&["t-0"]), both()]);
        assert_eq!((revoked.rebalanced, revoked.warning()), (1, None));
    }
}
