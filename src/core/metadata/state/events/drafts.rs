//! Collects the events of one Raft entry, and bounds their number.

use super::draft::Draft;
use purlin_admin_api::events::SubjectKind;
use std::collections::BTreeMap;

/// The most events of one kind that an entry lists. One summary stands for the rest.
const LISTED_PER_KIND_MAX: usize = 100;

/// The events of one entry.
#[derive(Debug, Default)]
pub(super) struct Drafts {
    listed: Vec<Draft>,
    tallies: BTreeMap<&'static str, Tally>,
}

/// Counts the events of one kind.
#[derive(Debug, Default)]
struct Tally {
    listed: usize,
    omitted: usize,
    /// The partitions that the omitted events concern.
    omitted_partitions: usize,
    omits_topics: bool,
}

impl Drafts {
    /// Adds an event. `describe` completes it, unless it is only counted.
    pub(super) fn add(
        &mut self,
        kind: &'static str,
        subject: (SubjectKind, &str),
        describe: impl FnOnce(Draft) -> Draft,
    ) {
        self.add_for_partitions(kind, subject, 0, describe);
    }

    /// As [`Self::add`], for an event that concerns this many partitions.
    pub(super) fn add_for_partitions(
        &mut self,
        kind: &'static str,
        (subject, name): (SubjectKind, &str),
        partitions: usize,
        describe: impl FnOnce(Draft) -> Draft,
    ) {
        let tally = self.tallies.entry(kind).or_default();
        if tally.listed == LISTED_PER_KIND_MAX {
            tally.omitted += 1;
            tally.omitted_partitions += partitions;
            tally.omits_topics |= subject == SubjectKind::Topic;
            return;
        }
        let draft = describe(Draft::new(kind, subject, name));
        // A request may name one item twice.
        if !self.listed.contains(&draft) {
            tally.listed += 1;
            self.listed.push(draft);
        }
    }

    /// The listed events, followed by a summary for each kind that had more.
    pub(super) fn finish(self) -> Vec<Draft> {
        let overflows = self.tallies.into_iter().filter(|(_, tally)| tally.omitted > 0);
        let summaries = overflows.map(|(kind, tally)| {
            let detail = match tally.omitted_partitions {
                0 => format!("{} further changes, which are not listed", tally.omitted),
                partitions => format!("{partitions} further partitions, which are not listed"),
            };
            let draft = Draft::new(kind, SubjectKind::Cluster, "").detail(detail);
            Draft { summarises_topics: tally.omits_topics, ..draft }
        });
        self.listed.into_iter().chain(summaries).collect()
    }
}
