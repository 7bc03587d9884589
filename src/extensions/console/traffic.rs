//! The nodes' recent traffic, for the console's charts. A node keeps its own samples only in memory,
//! so those that it has reported are remembered here for when it dies or restarts.

use purlin_admin_api::health::Sample;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_client_core::admin::health::Facts;
use std::collections::BTreeMap;

/// How far a remembered sample may lie behind the newest one. It is as long as a node keeps its own.
const SPAN_MS: i64 = 5 * 60 * 1_000;

/// Each node's samples, with the oldest first.
#[derive(Default)]
pub(super) struct Traffic(Mutex<BTreeMap<NodeId, Vec<Sample>>>);

impl Traffic {
    /// Remembers the samples in the nodes' reports.
    pub(super) fn record(&self, facts: &Facts) {
        let reported = |node: NodeId| {
            let activity = facts.reports.get(&node).and_then(|report| report.activity.as_ref());
            (node, activity.map_or(&[][..], |activity| &activity.samples))
        };
        let nodes = facts.cluster.brokers.iter().map(|broker| reported(broker.id));
        self.merge(&nodes.collect::<Vec<_>>());
    }

    /// `nodes` has every node of the cluster, with no samples for one that is silent.
    fn merge(&self, nodes: &[(NodeId, &[Sample])]) {
        let latest = nodes.iter().filter_map(|(_, samples)| samples.last());
        let Some(newest) = latest.map(|sample| sample.0).max() else { return };
        let mut remembered = self.0.lock();
        remembered.retain(|known, _| nodes.iter().any(|(node, _)| node == known));
        for (node, reported) in nodes {
            let first_reported = reported.first().map_or(i64::MAX, |sample| sample.0);
            let samples = remembered.entry(*node).or_default();
            samples.retain(|sample| sample.0 > newest - SPAN_MS && sample.0 < first_reported);
            samples.extend_from_slice(reported);
        }
    }

    pub(super) fn of(&self, node: NodeId) -> Vec<Sample> {
        self.0.lock().get(&node).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    fn at(times: &[i64]) -> Vec<Sample> {
        times.iter().map(|time| Sample(*time, 1, 2, 3)).collect()
    }

    #[test]
    fn samples_outlast_their_node_until_they_are_old() {
        let traffic = Traffic::default();
        traffic.merge(&[(ONE, &at(&[2, 4])), (TWO, &at(&[2, 4]))]);
        traffic.merge(&[(ONE, &at(&[2, 4, 6])), (TWO, &[])]);
        assert_eq!(traffic.of(ONE), at(&[2, 4, 6]));
        assert_eq!(traffic.of(TWO), at(&[2, 4]), "it died");

        traffic.merge(&[(ONE, &at(&[2, 4, 6, 8])), (TWO, &at(&[8]))]);
        assert_eq!(traffic.of(TWO), at(&[2, 4, 8]), "it restarted");

        traffic.merge(&[(ONE, &at(&[SPAN_MS + 4])), (TWO, &[])]);
        assert_eq!(traffic.of(TWO), at(&[8]));

        traffic.merge(&[(ONE, &at(&[SPAN_MS + 4]))]);
        assert_eq!(traffic.of(TWO), at(&[]), "it was removed");
    }
}
