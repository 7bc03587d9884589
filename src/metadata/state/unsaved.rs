//! Deletions that went ahead although their records were not all in the bucket. They are stored
//! from `Feature::SavedDeletions` on, so the order of fields and variants is a format.

use super::model::State;
use crate::types::{PartitionIndex, TimestampMs, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Beyond so many topics, the oldest entry is dropped.
const TOPICS_MAX: usize = 10_000;

/// The latest such deletion in each topic.
pub type UnsavedDeletions = BTreeMap<TopicId, Unsaved>;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Unsaved {
    pub name: TopicName,
    /// The first partition that was not saved.
    pub index: PartitionIndex,
    pub obstacle: Obstacle,
    pub deletes_topic: bool,
    pub at: TimestampMs,
}

/// What keeps a partition's records from the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Obstacle {
    NoLeader,
    Upload,
    RestorePoint,
    OpenTransaction,
    CopyDisabled,
    BucketAhead,
    /// Its earlier tier may still be in the bucket. Only restores report this.
    TieringOff,
}

impl Obstacle {
    /// Whether only an operator can remove it.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::CopyDisabled | Self::BucketAhead)
    }
}

impl fmt::Display for Unsaved {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, index, obstacle, .. } = self;
        let cause = match obstacle {
            Obstacle::NoLeader => "had no working leader",
            Obstacle::Upload => "was not uploaded in time",
            Obstacle::RestorePoint => "got no restore point in time",
            Obstacle::OpenTransaction => "had an open transaction",
            Obstacle::CopyDisabled => "had remote.log.copy.disable=true",
            Obstacle::BucketAhead => "could not be uploaded to a bucket that is ahead",
            Obstacle::TieringOff => "was no longer tiered",
        };
        write!(out, "the bucket may lack the last records of '{name}': partition {index} {cause}")
    }
}

impl State {
    /// Those within their grace period.
    #[doc(hidden)]
    pub fn unsaved_deletions(&self) -> &UnsavedDeletions {
        &self.unsaved
    }
}

pub(super) fn note(state: &mut State, deletions: UnsavedDeletions) {
    let all = Arc::make_mut(&mut state.unsaved);
    all.extend(deletions);
    let mut by_age = Vec::from_iter(all.iter().map(|(id, deletion)| (deletion.at, *id)));
    by_age.sort_unstable();
    for (_, id) in by_age.iter().rev().skip(TOPICS_MAX) {
        all.remove(id);
    }
}

pub(super) fn forget_until(state: &mut State, time: TimestampMs) {
    Arc::make_mut(&mut state.unsaved).retain(|_, deletion| deletion.at > time);
}
