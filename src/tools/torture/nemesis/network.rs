//! Injects the different forms of network partition into a torture run's cluster.

use super::testbed::Testbed;
use super::{FaultKind, FaultTarget};
use crate::test_cluster::{Error, Links};
use purlin_base::env::rng::Seeded;
use std::io;

/// How many partition leaders are picked at random to find one that is not the controller.
const LEADERS_TRIED: usize = 10;

/// Draws a form of partition that `count` nodes allow. The commonest isolates one node.
fn random_partition_kind(count: usize, rng: &mut Seeded) -> FaultKind {
    match rng.below(100) {
        0..20 => FaultKind::PartitionController,
        20..36 if count > 4 => FaultKind::PartitionMinority,
        36..52 if count > 3 => FaultKind::PartitionRing,
        20..68 if count > 2 => FaultKind::PartitionBridge,
        _ => FaultKind::PartitionOne,
    }
}

impl Testbed {
    /// Splits the network around `target_node`, and describes how. The form `PartitionController`
    /// instead cuts the link between a partition leader and the controller, and returns `None` if
    /// it finds no leader on another node than the controller.
    pub(super) async fn split(
        &mut self,
        kind: FaultKind,
        target_node: usize,
    ) -> Result<Option<String>, Error> {
        let count = self.test_cluster.nodes.len();
        let partition_kind = match kind {
            FaultKind::Partition => random_partition_kind(count, &mut self.rng),
            kind => kind,
        };
        if partition_kind != FaultKind::PartitionController {
            return Ok(Some(split(
                &self.test_cluster.links,
                count,
                target_node,
                partition_kind,
                &mut self.rng,
            )?));
        }
        let controller = self.find(FaultTarget::Controller).await;
        for _ in 0..LEADERS_TRIED {
            let leader = self.find(FaultTarget::Leader).await;
            let distinct_nodes =
                leader.zip(controller).filter(|(leader, controller)| leader != controller);
            if let Some((leader, controller)) = distinct_nodes {
                self.test_cluster.links.cut(leader, controller)?;
                let what =
                    format!("node {leader}, which leads, from the controller, node {controller}");
                return Ok(Some(what));
            }
        }
        Ok(None)
    }
}

/// Splits the network of `count` nodes around node `target_node`, and says how.
fn split(
    links: &Links,
    count: usize,
    target_node: usize,
    partition_kind: FaultKind,
    rng: &mut Seeded,
) -> io::Result<String> {
    let others: Vec<usize> = (1..=count).filter(|other| *other != target_node).collect();
    match partition_kind {
        FaultKind::OneWay => {
            let from = rng.chance(50);
            for other in &others {
                let (from, to) = if from { (target_node, *other) } else { (*other, target_node) };
                links.drop_packets(from, to)?;
            }
            let direction_text = if from { "nobody hears" } else { "nothing reaches" };
            Ok(format!("{direction_text} node {target_node}"))
        }
        FaultKind::PartitionMinority => {
            let (minority, majority) = others.split_at((count - 1) / 2 - 1);
            let minority: Vec<usize> = minority.iter().copied().chain([target_node]).collect();
            for node in &minority {
                majority.iter().try_for_each(|other| links.cut(*node, *other))?;
            }
            let names: Vec<String> = minority.iter().map(usize::to_string).collect();
            Ok(format!("nodes {} from the others", names.join(", ")))
        }
        FaultKind::PartitionRing => {
            // Each node reaches only its two neighbours, so every node sees a different part of the
            // cluster, and those parts overlap.
            for node in 1..=count {
                for other in (node + 1)..=count {
                    let distance = (other - node).min(count - (other - node));
                    if distance > 1 {
                        links.cut(node, other)?;
                    }
                }
            }
            Ok("a ring".to_owned())
        }
        FaultKind::PartitionBridge => {
            let (left, right) = others.split_at(others.len() / 2);
            for node in left {
                right.iter().try_for_each(|other| links.cut(*node, *other))?;
            }
            Ok(format!("two halves that only node {target_node} sees"))
        }
        _ => {
            others.iter().try_for_each(|other| links.cut(target_node, *other))?;
            Ok(format!("node {target_node} alone"))
        }
    }
}
