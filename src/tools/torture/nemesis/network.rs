//! Injects the different forms of network partition.

use super::testbed::Testbed;
use super::{FaultKind, Who};
use crate::site::{Error, Links};
use purlin_base::env::rng::Seeded;
use std::io;

/// How many leaders are drawn to find one that is not the controller.
const LEADERS_TRIED: usize = 10;

/// Draws a form of partition that `count` nodes allow. The commonest isolates one node.
fn any(count: usize, chance: &mut Seeded) -> FaultKind {
    match chance.below(100) {
        0..20 => FaultKind::PartitionController,
        20..36 if count > 4 => FaultKind::PartitionMinority,
        36..52 if count > 3 => FaultKind::PartitionRing,
        20..68 if count > 2 => FaultKind::PartitionBridge,
        _ => FaultKind::PartitionOne,
    }
}

impl Testbed {
    /// Splits the network around node `one`, and describes the split. Returns `None` if it needs a
    /// leader other than the controller and finds none.
    pub(super) async fn split(
        &mut self,
        kind: FaultKind,
        one: usize,
    ) -> Result<Option<String>, Error> {
        let count = self.site.nodes.len();
        let way = match kind {
            FaultKind::Partition => any(count, &mut self.chance),
            kind => kind,
        };
        if way != FaultKind::PartitionController {
            return Ok(Some(split(&self.site.links, count, one, way, &mut self.chance)?));
        }
        let controller = self.find(Who::Controller).await;
        for _ in 0..LEADERS_TRIED {
            let leader = self.find(Who::Leader).await;
            let apart = leader.zip(controller).filter(|(leader, controller)| leader != controller);
            if let Some((leader, controller)) = apart {
                self.site.links.cut(leader, controller)?;
                let what =
                    format!("node {leader}, which leads, from the controller, node {controller}");
                return Ok(Some(what));
            }
        }
        Ok(None)
    }
}

/// Splits the network of `count` nodes around node `one`, and says how.
fn split(
    links: &Links,
    count: usize,
    one: usize,
    way: FaultKind,
    chance: &mut Seeded,
) -> io::Result<String> {
    let others: Vec<usize> = (1..=count).filter(|other| *other != one).collect();
    match way {
        FaultKind::OneWay => {
            let from = chance.chance(50);
            for other in &others {
                let (from, to) = if from { (one, *other) } else { (*other, one) };
                links.drop_packets(from, to)?;
            }
            let which = if from { "nobody hears" } else { "nothing reaches" };
            Ok(format!("{which} node {one}"))
        }
        FaultKind::PartitionMinority => {
            let (few, most) = others.split_at((count - 1) / 2 - 1);
            let few: Vec<usize> = few.iter().copied().chain([one]).collect();
            for node in &few {
                most.iter().try_for_each(|other| links.cut(*node, *other))?;
            }
            let names: Vec<String> = few.iter().map(usize::to_string).collect();
            Ok(format!("nodes {} from the others", names.join(", ")))
        }
        FaultKind::PartitionRing => {
            // Each sees its neighbours, so that majorities overlap and none agrees with another.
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
            Ok(format!("two halves that only node {one} sees"))
        }
        _ => {
            others.iter().try_for_each(|other| links.cut(one, *other))?;
            Ok(format!("node {one} alone"))
        }
    }
}
