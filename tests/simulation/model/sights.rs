//! States that a run must sometimes reach. A model in which nothing happens would hold anything.

use super::Cluster;
use super::world::World;
use stateright::Property;

macro_rules! sights {
    ($($name:ident $text:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Sight {
            $($name,)*
        }

        impl Sight {
            pub fn property(self) -> Property<Cluster> {
                match self {
                    $(Self::$name => {
                        let was_seen = |_: &Cluster, world: &World| world.seen.has(Sight::$name);
                        Property::sometimes($text, was_seen)
                    })*
                }
            }
        }
    };
}

sights! {
    TwoCommits "two commits",
    TallyOutcome "a commit with news that waited in a tally",
    Failover "a commit and a failover",
    RecoveryElection "a recovery election after a commit",
    CommitRecorded "a commit of an old epoch in the metadata",
    RollbackNoticed "a node that notices its rollback",
    BadWitnessOutvoted "an election that passes over a witness without the committed records",
    RiskRecorded "an election that loses records, and says so",
    ReopenedElected "the election of a reopened replica after a commit",
    CleanStopReported "a report that a clean stop vouches for",
    UnconfirmedStop "a stop that no controller confirms",
    ResumedWithoutOne "an election after a shutdown, without the last leader",
    Retained "a retained replica",
    Released "the release of a retained replica",
    HandedOver "a handover after a write with acks=1",
    HandoverGivenUp "a handover that is given up",
    UpgradedWithoutLeader "an upgrade while the partition has no leader",
}

/// What a run has reached so far. It is no part of a state's identity.
#[derive(Debug, Clone, Copy, Default)]
pub struct Seen(u32);

impl Seen {
    pub fn note(&mut self, sight: Sight, is_seen: bool) {
        self.0 |= u32::from(is_seen) << sight as u32;
    }

    fn has(self, sight: Sight) -> bool {
        self.0 & (1 << sight as u32) != 0
    }
}
