//! Decides from the digests of an audit which of a partition's replicas differ from the majority.
//! In an audit, each replica hashes its log range by range, and a replica's digest of a range is
//! its *vote*. This module does no I/O.

use purlin_base::types::{NodeId, Offset};
use std::collections::BTreeSet;
use std::ops::Range;

/// The differences that an audit has found so far.
#[derive(Debug)]
pub(super) struct Tally {
    /// The number of the partition's replicas, including those absent from the audit. A majority is
    /// more than half of this number.
    voters: usize,
    /// The replicas that were not in the majority in some range where replicas differed.
    outvoted: BTreeSet<NodeId>,
    /// Whether the replicas differed in some range without a majority.
    is_split: bool,
    /// From the first to the last range with a difference.
    differing: Option<Range<Offset>>,
}

/// The result of a [`Tally`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TallyResult {
    /// The replicas agreed on every range.
    Equal,
    /// These replicas differ within the range, and a majority agrees everywhere.
    Minority(BTreeSet<NodeId>, Range<Offset>),
    /// The replicas differ within the range, and no majority of them agrees everywhere.
    NoMajority(Range<Offset>),
}

impl TallyResult {
    /// Adjusts the result for a partition whose leader was elected at the risk of losing records.
    /// The majority may consist of that leader and the followers that copied from it, while the
    /// minority has the lost records. Such a result therefore counts as having no majority.
    pub(super) fn unconfirmed(self) -> Self {
        match self {
            Self::Minority(_, range) => Self::NoMajority(range),
            other => other,
        }
    }
}

/// Whether all replicas show the same.
pub(super) fn is_unanimous<T: PartialEq>(votes: &[(NodeId, T)]) -> bool {
    votes.windows(2).all(|pair| pair[0].1 == pair[1].1)
}

impl Tally {
    pub(super) fn new(voters: usize) -> Self {
        Self { voters, outvoted: BTreeSet::new(), is_split: false, differing: None }
    }

    pub(super) fn is_majority(&self, count: usize) -> bool {
        2 * count > self.voters
    }

    /// Counts what each replica shows for one range. Returns what a majority shows.
    pub(super) fn count<'a, T: PartialEq>(
        &mut self,
        range: Range<Offset>,
        votes: &'a [(NodeId, T)],
    ) -> Option<&'a T> {
        let shown = || votes.iter().map(|(_, vote)| vote);
        let winner = shown().find(|a| self.is_majority(shown().filter(|b| a == b).count()));
        if !is_unanimous(votes) {
            let losers = votes.iter().filter(|(_, vote)| Some(vote) != winner);
            self.outvoted.extend(losers.map(|(node, _)| *node));
            self.is_split |= winner.is_none();
            let start = self.differing.as_ref().map_or(range.start, |earlier| earlier.start);
            self.differing = Some(start..range.end);
        }
        winner
    }

    /// The overall result. `compared` are the replicas that took part to the end. A minority is
    /// named only if a majority of all the partition's replicas took part to the end, and was never
    /// outvoted in any range. Otherwise each replica may hold the only good copy of some range.
    pub(super) fn result(&self, compared: &[NodeId]) -> TallyResult {
        let Some(range) = self.differing.clone() else { return TallyResult::Equal };
        let never_outvoted = compared.iter().filter(|node| !self.outvoted.contains(node)).count();
        if self.is_split || !self.is_majority(never_outvoted) {
            return TallyResult::NoMajority(range);
        }
        TallyResult::Minority(self.outvoted.clone(), range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each text has one range's digests, a letter per replica.
    fn result(voters: usize, ranges: &[&str]) -> TallyResult {
        let mut tally = Tally::new(voters);
        let mut compared = Vec::new();
        for (start, digests) in (0..).zip(ranges) {
            let votes: Vec<(NodeId, char)> = (1..).map(NodeId).zip(digests.chars()).collect();
            tally.count(Offset(start)..Offset(start + 1), &votes);
            compared = votes.iter().map(|(node, _)| *node).collect();
        }
        tally.result(&compared)
    }

    #[test]
    fn only_a_majority_of_all_replicas_that_agrees_everywhere_decides() {
        let minority = |nodes: &[i32], start, end| {
            let nodes = nodes.iter().copied().map(NodeId).collect();
            TallyResult::Minority(nodes, Offset(start)..Offset(end))
        };
        assert_eq!(result(3, &["aaa", "bb"]), TallyResult::Equal);
        assert_eq!(result(3, &["aaa", "xbb", "ccc"]), minority(&[1], 1, 2));
        assert_eq!(result(5, &["aaaax", "bxbbb"]), minority(&[2, 5], 0, 2));
        assert_eq!(
            minority(&[1], 1, 2).unconfirmed(),
            TallyResult::NoMajority(Offset(1)..Offset(2))
        );
        let undecided: [(usize, &[&str]); 7] = [
            (2, &["ab"]),
            (3, &["ab"]),
            (3, &["abc"]),
            (4, &["aabb"]),
            (5, &["aab"]),
            (3, &["xaa", "bxb"]),
            (3, &["xaa", "bb"]),
        ];
        for (voters, ranges) in undecided {
            assert!(matches!(result(voters, ranges), TallyResult::NoMajority(_)), "{ranges:?}");
        }
    }
}
