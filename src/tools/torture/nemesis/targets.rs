//! Selects the nodes that a fault targets.

use super::FaultKind;
use super::testbed::Testbed;
use crate::note::State;
use purlin_base::env::rng::Seeded;
use purlin_base::types::NodeId;

/// Some of the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum FaultTarget {
    /// Any one
    One,
    /// One that leads a partition
    Leader,
    /// The one that decides on the metadata
    Controller,
    /// Fewer than half of them
    Minority,
    /// More than half of them
    Majority,
    /// Every one
    All,
}

impl FaultTarget {
    /// Every kind of target.
    pub const ALL: [Self; 6] =
        [Self::One, Self::Leader, Self::Controller, Self::Minority, Self::Majority, Self::All];

    fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Leader => "a leader",
            Self::Controller => "the controller",
            Self::Minority => "a minority",
            Self::Majority => "a majority",
            Self::All => "all",
        }
    }
}

/// Picks one of the allowed `fault_targets` for a fault. If `All` is among them, a power cut hits
/// all nodes at least half of the time.
fn pick(fault_targets: &[FaultTarget], kind: FaultKind, rng: &mut Seeded) -> FaultTarget {
    if kind == FaultKind::Power && fault_targets.contains(&FaultTarget::All) && rng.chance(50) {
        return FaultTarget::All;
    }
    let candidates = fault_targets.iter().filter(|who| kind.can_hit(**who));
    let candidates: Vec<FaultTarget> = candidates.copied().collect();
    let index = usize::try_from(rng.below(candidates.len() as u64)).unwrap_or_default();
    candidates.get(index).copied().unwrap_or(FaultTarget::One)
}

impl Testbed {
    /// Picks running nodes for the fault. Returns their numbers and a description.
    pub(super) async fn targets(&mut self, kind: FaultKind) -> (Vec<usize>, &'static str) {
        let who = pick(&self.plan.fault_targets, kind, &mut self.rng);
        let up = self.test_cluster.nodes.iter().filter(|node| node.state == State::Up);
        let mut up: Vec<usize> = up.map(|node| node.number).collect();
        for index in (1..up.len()).rev() {
            let other = usize::try_from(self.rng.below(index as u64 + 1)).unwrap_or_default();
            up.swap(index, other);
        }
        let nodes = self.test_cluster.nodes.len();
        let minority = ((nodes - 1) / 2).max(1);
        let count = match who {
            FaultTarget::One => 1,
            FaultTarget::Minority => minority,
            FaultTarget::Majority => nodes - minority.min(nodes - 1),
            FaultTarget::All => nodes,
            FaultTarget::Leader | FaultTarget::Controller => match self.find(who).await {
                Some(number) => return (vec![number], who.name()),
                // No such node is known at the moment, so any running node is picked.
                None => {
                    up.truncate(1);
                    return (up, FaultTarget::One.name());
                }
            },
        };
        up.truncate(count);
        (up, who.name())
    }

    /// The controller, or a node that leads a partition, if it runs.
    pub(super) async fn find(&mut self, who: FaultTarget) -> Option<usize> {
        let admin = self.admin().await?;
        let id = if who == FaultTarget::Controller {
            admin.describe_cluster().await.ok()?.controller?
        } else {
            let topics = admin.all_topics().await.ok()?;
            let leaders = topics.topics.values().flat_map(|topic| &topic.partitions);
            let leaders: Vec<NodeId> = leaders.filter_map(|partition| partition.leader).collect();
            let index = usize::try_from(self.rng.below(leaders.len() as u64)).ok()?;
            *leaders.get(index)?
        };
        let number = self.test_cluster.number_of(id.0)?;
        self.test_cluster.node(number).is_some_and(|node| node.state == State::Up).then_some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_nodes_are_hit_only_by_what_they_come_back_from() {
        let mut rng = Seeded::new(1);
        for _ in 0..100 {
            let who = pick(&FaultTarget::ALL, FaultKind::Corrupt, &mut rng);
            assert!(!matches!(who, FaultTarget::Majority | FaultTarget::All));
            assert_eq!(pick(&[FaultTarget::All], FaultKind::Power, &mut rng), FaultTarget::All);
        }
        assert_eq!(pick(&[FaultTarget::All], FaultKind::Wipe, &mut rng), FaultTarget::One);
        let seen = (0..100).map(|_| pick(&FaultTarget::ALL, FaultKind::Kill, &mut rng));
        assert_eq!(seen.collect::<std::collections::BTreeSet<_>>().len(), FaultTarget::ALL.len());
    }
}
