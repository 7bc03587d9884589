//! A pipeline's position, and the rules for changing the stored one. This module does no I/O.
//!
//! The *position* is how far a pipeline has copied its topics, and is stored in the destination,
//! such as a table. A *writer* is a running instance of the pipeline. It claims a new epoch before
//! it commits, which fences the earlier writers.

use super::Bug;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, TopicId};
use purlin_pipelines::{Advance, Basis, Bookmark, Partition, StoredTopics};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The version of the JSON form of a position.
const FORMAT_VERSION: u64 = 1;

/// A pipeline's stored progress: the instance that writes, and the offsets that it has reached. The
/// default, with epoch 0, stands for a pipeline that has never written.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Position {
    /// The writer's epoch. It grows with each claim, and each time that the offsets are dropped.
    epoch: u64,
    /// The id of the writer that holds the epoch.
    owner: u64,
    /// The id of the last commit. A writer that does not know whether its commit succeeded looks
    /// for this random id in the stored position. The offsets alone would not tell, because a
    /// commit may move none.
    commit: i64,
    topics: BTreeMap<TopicId, Topic>,
    /// What the sink has stored with its offsets.
    state: Value,
}

/// The progress in one topic.
#[derive(Debug, Clone, Default, PartialEq)]
struct Topic {
    name: String,
    /// The offset that was reached, by partition index.
    offsets: BTreeMap<i32, Offset>,
    /// By partition, what was known of the log when the offset was stored, such as its leader
    /// epoch.
    bases: BTreeMap<i32, Basis>,
}

/// Why a writer cannot go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// Another instance has taken over.
    Fenced,
    /// The position is not where this writer left it, and must be read again.
    Moved,
    /// Somebody has removed the position. Starting again would repeat every row.
    Erased,
}

impl Position {
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) fn is_owned_by(&self, owner: u64) -> bool {
        self.epoch > 0 && self.owner == owner
    }

    /// The id of the last commit. In a table, it is also the id of that commit's snapshot.
    pub(crate) fn commit(&self) -> i64 {
        self.commit
    }

    /// What the sink has stored with its offsets.
    pub(crate) fn state(&self) -> &Value {
        &self.state
    }

    pub(crate) fn topics(&self) -> StoredTopics {
        self.topics.iter().map(|(id, topic)| (*id, Some(topic.name.clone()))).collect_tree()
    }

    pub(crate) fn offset(&self, partition: &Partition) -> Option<Offset> {
        self.topics.get(&partition.topic_id)?.offsets.get(&partition.index).copied()
    }

    /// The partition's offset, together with what was known of the log when it was stored.
    pub(crate) fn bookmark(&self, partition: &Partition) -> Option<Bookmark> {
        let basis = self.topics.get(&partition.topic_id)?.bases.get(&partition.index).copied();
        Some(Bookmark { offset: self.offset(partition)?, basis })
    }

    /// Returns an empty position in the next epoch, without offsets or state.
    pub(super) fn empty_in_next_epoch(&self, owner: u64, commit: i64) -> Self {
        Self { epoch: self.epoch + 1, owner, commit, ..Self::default() }
    }

    /// Compares this position, which the writer committed last, with the `stored` one. Fails if the
    /// writer may not continue.
    pub(crate) fn check(&self, stored: &Self) -> Result<(), StopReason> {
        // `Bug` names deliberate bugs, which only tests can enable ("plant").
        if (stored.commit, &stored.topics) == (self.commit, &self.topics)
            || (Bug::IgnoreEpoch.is_planted() && stored.topics == self.topics)
        {
            Ok(())
        } else if stored.epoch == 0 {
            Err(StopReason::Erased)
        } else if stored.epoch >= self.epoch && stored.owner != self.owner {
            Err(StopReason::Fenced)
        } else {
            Err(StopReason::Moved)
        }
    }

    /// Fails if the offsets in `later`, a position of a newer epoch, differ from those in this one.
    pub(crate) fn check_same_offsets(&self, later: &Self) -> Result<(), StopReason> {
        if later.topics == self.topics { Ok(()) } else { Err(StopReason::Moved) }
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut topics = Map::new();
        for (id, Topic { name, offsets, bases }) in &self.topics {
            let offsets: Map<_, _> = offsets
                .iter()
                .map(|(index, offset)| (index.to_string(), offset.0.into()))
                .collect();
            topics.insert(
                id.to_string(),
                json!({ "name": name, "offsets": offsets, "bases": bases }),
            );
        }
        json!({
            "format": FORMAT_VERSION,
            "epoch": self.epoch,
            "owner": format!("{:016x}", self.owner),
            "commit": self.commit,
            "topics": topics,
            "state": self.state,
        })
    }

    /// Parses a stored position. Returns `None` if `json` is malformed, or has a newer format.
    pub(crate) fn from_json(json: &Value) -> Option<Self> {
        let mut topics = BTreeMap::new();
        for (id, topic) in
            json["topics"].as_object().filter(|_| json["format"] == FORMAT_VERSION)?
        {
            let mut offsets = BTreeMap::new();
            for (index, offset) in topic["offsets"].as_object()? {
                offsets.insert(index.parse().ok()?, Offset(offset.as_i64()?));
            }
            let bases = Option::deserialize(&topic["bases"]).ok()?.unwrap_or_default();
            topics.insert(
                TopicId::parse(id)?,
                Topic { name: topic["name"].as_str()?.to_owned(), offsets, bases },
            );
        }
        Some(Self {
            epoch: json["epoch"].as_u64().filter(|epoch| (1..u64::MAX).contains(epoch))?,
            owner: u64::from_str_radix(json["owner"].as_str()?, 16).ok()?,
            commit: json["commit"].as_i64()?,
            topics,
            state: json["state"].clone(),
        })
    }
}

/// A proposed change of the position. It stays the same through all attempts to commit it.
#[derive(Debug)]
pub(crate) enum Proposal {
    /// Takes the next epoch. `seen_epoch` is the epoch that this instance last held, or the stored
    /// one if it has held none. The claim fails as fenced if another instance has stored a higher
    /// one since.
    Claim { owner: u64, commit: i64, seen_epoch: u64 },
    /// Takes the next epoch, drops the offsets, and drops the sink's state unless `keeps_state`.
    Forget { owner: u64, commit: i64, keeps_state: bool },
    /// Moves the offsets within an epoch, provided that `from` is still the stored position.
    Advance { from: Position, to: Position },
}

/// What a writer does next.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// The writer stores this position, on condition that the destination has not changed since it
    /// was read.
    Write(Position),
    /// Nothing needs to be written, because the proposal has taken effect or has nothing to change.
    Done,
}

impl Proposal {
    /// Proposes to apply `advances` to `from`, and to replace the sink's state if `state` is given.
    /// Fails if an advance does not start at the offset that `from` has.
    pub(crate) fn advance(
        from: &Position,
        commit: i64,
        advances: &[Advance],
        state: Option<Value>,
    ) -> Result<Self, StopReason> {
        assert!(from.epoch > 0, "invariant: a writer claims an epoch before it commits");
        let mut to = Position { commit, ..from.clone() };
        for Advance { partition, from: expected, to: next, basis } in advances {
            if from.offset(partition) != *expected {
                return Err(StopReason::Moved);
            }
            let topic = to.topics.entry(partition.topic_id).or_default();
            topic.name = partition.topic.to_string();
            topic.offsets.insert(partition.index, *next);
            topic.bases.remove(&partition.index);
            topic.bases.extend(basis.map(|basis| (partition.index, basis)));
        }
        to.state = state.unwrap_or(to.state);
        Ok(Self::Advance { from: from.clone(), to })
    }

    /// Decides from the stored position what to do, before the first attempt and after each
    /// failure.
    pub(super) fn step(&self, stored: &Position) -> Result<Step, StopReason> {
        let next_epoch =
            |owner, commit| Position { epoch: stored.epoch + 1, owner, commit, ..stored.clone() };
        match *self {
            Self::Claim { commit, .. } | Self::Forget { commit, .. } if stored.commit == commit => {
                Ok(Step::Done)
            }
            Self::Claim { owner, seen_epoch, .. }
                if stored.epoch > seen_epoch && stored.owner != owner =>
            {
                Err(StopReason::Fenced)
            }
            Self::Claim { seen_epoch, .. } if stored.epoch == 0 && seen_epoch > 0 => {
                Err(StopReason::Erased)
            }
            Self::Claim { owner, commit, .. } => Ok(Step::Write(next_epoch(owner, commit))),
            Self::Forget { .. } if stored.epoch == 0 => Ok(Step::Done),
            Self::Forget { owner, commit, keeps_state } => {
                let state = if keeps_state { stored.state.clone() } else { Value::Null };
                Ok(Step::Write(Position {
                    topics: BTreeMap::new(),
                    state,
                    ..next_epoch(owner, commit)
                }))
            }
            Self::Advance { ref to, .. } if stored.commit == to.commit => {
                Ok(if Bug::RetryWithoutLooking.is_planted() {
                    Step::Write(to.clone())
                } else {
                    Step::Done
                })
            }
            Self::Advance { ref from, ref to } => {
                from.check(stored).map(|()| Step::Write(to.clone()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(proposal: &Proposal, stored: &Position) -> Position {
        let Ok(Step::Write(next)) = proposal.step(stored) else {
            panic!("{proposal:?} writes nothing")
        };
        assert_eq!(proposal.step(&next), Ok(Step::Done));
        assert_eq!(Position::from_json(&next.to_json()).as_ref(), Some(&next));
        next
    }

    #[test]
    fn the_stored_position_decides() {
        let partition = Partition { topic: "orders".into(), topic_id: TopicId([1; 16]), index: 2 };
        let basis = Some(Basis { leader_epoch: 3, partitions: 4, tombstones_from: 0 });
        let advances = [Advance { partition: partition.clone(), from: None, to: Offset(5), basis }];
        let first =
            written(&Proposal::Claim { owner: 1, commit: 1, seen_epoch: 0 }, &Position::default());
        let append = Proposal::advance(&first, 2, &advances, Some(json!(7))).expect("at the start");
        let second = written(&append, &first);
        assert_eq!(Proposal::advance(&second, 3, &advances, None).err(), Some(StopReason::Moved));
        assert_eq!(append.step(&Position::default()), Err(StopReason::Erased));
        assert_eq!(second.check(&first), Err(StopReason::Moved));

        let taken = written(&Proposal::Claim { owner: 2, commit: 4, seen_epoch: 1 }, &second);
        assert_eq!((taken.epoch, taken.offset(&partition)), (2, Some(Offset(5))));
        assert_eq!(append.step(&taken), Err(StopReason::Fenced));
        assert_eq!(
            Proposal::Claim { owner: 1, commit: 5, seen_epoch: 1 }.step(&taken),
            Err(StopReason::Fenced)
        );
        // A claim whose response was lost does not fence its own instance.
        assert_eq!(
            written(&Proposal::Claim { owner: 2, commit: 6, seen_epoch: 1 }, &taken).epoch,
            3
        );

        let gone = written(&Proposal::Forget { owner: 3, commit: 7, keeps_state: false }, &taken);
        assert_eq!((gone.epoch, gone.offset(&partition), gone.state), (3, None, Value::Null));
    }
}
