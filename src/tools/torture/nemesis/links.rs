//! The torture scenario `links`. It cuts a set of links between nodes (a pattern), and checks that
//! the nodes that still form a majority accept writes. Each turn of the scenario uses another
//! pattern. A key is the number by which the test's history identifies a partition.

use super::testbed::Testbed;
use crate::check::{STALL_MAX, UNHEALTHY};
use crate::random_choice::remove_random;
use crate::test_cluster::Error;
use crate::workload;
use crate::workload::minority::writable_keys;
use purlin_base::env::rng::Seeded;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The time after writes have resumed in which leaders may still move to better links.
const LEADER_SETTLE_TIME: Duration = Duration::from_millis(1_500);

/// The most leader changes that one pattern may cause in a partition. Leadership may move to
/// another replica, be lost, return, and move to a replica with better links.
const CHANGES_MAX: i32 = 4;

/// The cut links, as pairs of node numbers. No packet of a pair's first node reaches its second.
pub(super) type Pattern = Vec<(usize, usize)>;

/// The patterns to try among `count` nodes. Up to three nodes, these are all possible patterns. For
/// four or five, there is one for each graph shape, with random nodes and directions. For more,
/// there is a single random pattern.
fn patterns(count: usize, rng: &mut Seeded) -> Vec<Pattern> {
    let mut links = Vec::new();
    for first_node in 0..count {
        links.extend(
            (0..count).filter(|other| count <= 3 || first_node < *other).map(|to| (first_node, to)),
        );
    }
    links.retain(|(first_node, other)| first_node != other);
    let subset = |bits: u32| -> Pattern {
        links.iter().zip(0..).filter(|(_, at)| bits >> at & 1 == 1).map(|(link, _)| *link).collect()
    };
    let mut all = match count {
        ..=3 => (1..1 << links.len()).map(subset).collect(),
        4 | 5 => shapes(count, (1..1 << links.len()).map(subset).collect()),
        _ => vec![links.iter().copied().filter(|_| rng.chance(40)).collect()],
    };
    for pattern in &mut all {
        let mut numbers: Vec<usize> = (1..=count).collect();
        if count > 3 {
            numbers = (0..count).map(|_| remove_random(&mut numbers, rng)).collect();
        }
        for (first_node, other) in std::mem::take(pattern) {
            let first_node = numbers[first_node];
            let other = numbers[other];
            let direction = if count > 3 { rng.below(3) } else { 0 };
            pattern.extend((direction != 1).then_some((first_node, other)));
            pattern.extend((direction != 0).then_some((other, first_node)));
        }
    }
    all
}

/// Removes each graph that differs from an earlier one only in the numbering of its nodes.
fn shapes(count: usize, mut graphs: Vec<Pattern>) -> Vec<Pattern> {
    let mut seen = Vec::new();
    graphs.retain(|graph| {
        // Up to five nodes, the degrees at the ends of the links tell all shapes apart.
        let degree = |node| graph.iter().filter(|(a, b)| *a == node || *b == node).count();
        let mut shape = vec![0; count * count];
        for (first_node, other) in graph {
            let a = degree(*first_node);
            let b = degree(*other);
            shape[a.min(b) * count + a.max(b)] += 1;
        }
        let is_new = !seen.contains(&shape);
        seen.extend(is_new.then_some(shape));
        is_new
    });
    graphs
}

/// The nodes that are connected, directly or not, with a majority of the voters. TCP needs both
/// directions of a link.
fn majority(count: usize, voters: &[usize], cut: &Pattern) -> Vec<usize> {
    for first in voters {
        let mut group = vec![*first];
        let mut at = 0;
        while let Some(&node) = group.get(at) {
            for other in 1..=count {
                let is_cut = cut.contains(&(node, other)) || cut.contains(&(other, node));
                if !is_cut && !group.contains(&other) {
                    group.push(other);
                }
            }
            at += 1;
        }
        if 2 * voters.iter().filter(|voter| group.contains(voter)).count() > voters.len() {
            return group;
        }
    }
    Vec::new()
}

/// A pattern of cut links that is in effect, with the state from before the cut.
pub(super) struct ActivePattern {
    pattern: Pattern,
    /// The numbers of the nodes that remain connected with a majority of the voters, if any.
    majority: Vec<usize>,
    /// The partitions that must stay writable during the cut.
    keys: Vec<crate::history::Key>,
    /// The leader epoch of each partition before the cut.
    epochs: BTreeMap<String, i32>,
}

/// Cuts links in one pattern after another.
#[derive(Debug, Default)]
pub(super) struct LinkFaults {
    /// Patterns of broken links that were not drawn yet.
    patterns: Vec<Pattern>,
}

impl LinkFaults {
    /// Cuts the next pattern. Each is drawn once before any is repeated.
    pub(super) async fn cut_links(
        &mut self,
        testbed: &mut Testbed,
    ) -> Result<(String, ActivePattern), Error> {
        let count = testbed.test_cluster.nodes.len();
        if self.patterns.is_empty() {
            self.patterns = patterns(count, &mut testbed.rng);
        }
        let pattern = remove_random(&mut self.patterns, &mut testbed.rng);
        let majority = majority(count, &testbed.voters().await, &pattern);
        let lost =
            testbed.test_cluster.nodes.iter().filter(|node| !majority.contains(&node.number));
        let lost: Vec<NodeId> = lost.map(|node| NodeId(node.id)).collect();
        let keys = writable_keys(&testbed.world, &lost).await.unwrap_or_default();
        let epochs = testbed.leader_epochs().await;
        pattern
            .iter()
            .try_for_each(|(from, to)| testbed.test_cluster.links.drop_packets(*from, *to))?;
        let names: Vec<String> = pattern.iter().map(|(from, to)| format!("{from}>{to}")).collect();
        let what = format!("{}; {} patterns to go", names.join(" "), self.patterns.len());
        Ok((what, ActivePattern { pattern, majority, keys, epochs }))
    }
}

impl ActivePattern {
    /// Checks that writes resume, that leaders then stop changing, and that `purlin cluster health`
    /// reports a broken link. Returns a summary for the progress output.
    pub(super) async fn watch(self, testbed: &Testbed, fault: &str) -> String {
        let report_violation = |what: String| {
            testbed.recorder.fault(UNHEALTHY, format!("{what} during {fault}"), true)
        };
        if self.majority.is_empty() {
            sleep(testbed.plan.interval).await;
            return "no majority is connected".to_owned();
        }
        let began = Instant::now();
        let unwritten = workload::unwritable(&testbed.world, &self.keys, STALL_MAX).await;
        let resumed = began.elapsed();
        sleep(LEADER_SETTLE_TIME).await;
        let settled = testbed.leader_epochs().await;
        sleep(testbed.plan.interval).await;
        let later = workload::unwritable(&testbed.world, &self.keys, STALL_MAX).await;
        if let Some(key) = unwritten.first().or(later.first()) {
            report_violation(format!("key {key} accepted no writes for {STALL_MAX:?}"));
        }
        let mut changes_max = 0;
        for (name, epoch) in testbed.leader_epochs().await {
            let since = |earlier_epochs: &BTreeMap<String, i32>| {
                earlier_epochs.get(&name).map_or(0, |earlier_epoch| epoch - earlier_epoch)
            };
            let changes = since(&self.epochs);
            let late = since(&settled);
            changes_max = changes_max.max(changes);
            // One late change may be the periodic election of preferred leaders.
            if changes > CHANGES_MAX || late > 1 {
                report_violation(format!(
                    "the leader of {name} changed {changes} times, {late} of them late,"
                ));
            }
        }
        let is_inside =
            |(a, b): &(usize, usize)| self.majority.contains(a) && self.majority.contains(b);
        if self.pattern.iter().any(is_inside)
            && !testbed.findings().await.contains(&"link_broken".into())
        {
            report_violation("cluster health named no broken link".to_owned());
        }
        let keys = self.keys.len();
        let resumed_ms = resumed.as_millis();
        format!("{keys} keys writable after {resumed_ms} ms; at most {changes_max} leader changes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_or_shape_is_drawn() {
        let counts = [3, 4, 5].map(|nodes| patterns(nodes, &mut Seeded::new(1)).len());
        // Subsets of six directed links; unlabelled graphs. Each without the empty one.
        assert_eq!(counts, [63, 10, 33]);
    }

    #[test]
    fn a_majority_may_be_connected_through_other_nodes() {
        assert_eq!(majority(3, &[1, 2, 3], &vec![(1, 2)]), [1, 3, 2]);
        assert_eq!(majority(3, &[1, 2, 3], &vec![(1, 2), (3, 1)]), [2, 3]);
        assert!(majority(3, &[1, 2, 3], &vec![(1, 2), (3, 1), (2, 3)]).is_empty());
    }
}
