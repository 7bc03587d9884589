//! What a mirror's threads on one node report about their work. The copier fetches the records of
//! the partitions that the node leads. The director, on the controller, copies everything else in
//! periodic rounds, and carries out cut-overs, which end the copying.

use crate::api::items::Item;
use purlin_base::types::{LeaderEpoch, PartitionId};
use purlin_metadata::state::mirror::{Checkpoint, Step};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One partition, as its copier sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PartitionProgress {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) checkpoint: Checkpoint,
    /// Whether the copier has checked that the source's log has not diverged from the copy.
    pub(crate) is_current: bool,
    pub(crate) problem: Option<String>,
}

/// A part of the director's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum DirectorJob {
    /// The connection to the source.
    Source,
    Topics,
    Configs,
    Groups,
    Access,
    Schemas,
    CutOver,
    /// The search for writes and new topics at the source after a cut-over.
    Watch,
}

/// The director's latest results, by the job that produced them. Each item tells how one topic,
/// group, ACL or the like compares with the source. Once the whole mirror is cut over, only the
/// entry for `DirectorJob::Watch` is kept current.
pub(crate) type Sections = BTreeMap<DirectorJob, Arc<[Item]>>;

/// What a mirror's threads on one node have last reported.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct MirrorProgress {
    pub(crate) partitions: BTreeMap<PartitionId, PartitionProgress>,
    pub(crate) problems: BTreeMap<DirectorJob, Vec<String>>,
    /// The bytes of records that this node has fetched from the source.
    pub(crate) bytes: u64,
    /// How many times a command has asked the director for an immediate round.
    pub(crate) rounds_requested: u64,
    /// How many of those requests a round has served.
    pub(crate) rounds_completed: u64,
    /// How many of the requests a round of schemas has served.
    #[serde(skip)]
    pub(crate) schema_rounds_completed: u64,
    #[serde(skip)]
    pub(crate) sections: Sections,
    /// A hash of each group's positions at the source, as of the last round that copied them all.
    #[serde(skip)]
    pub(crate) groups: Option<Arc<BTreeMap<String, u64>>>,
}

impl MirrorProgress {
    /// The step that stores how far each partition has come.
    pub(crate) fn checkpoint(self) -> Step {
        let rows = self
            .partitions
            .into_iter()
            .map(|(partition_id, progress)| (partition_id, progress.epoch, progress.checkpoint));
        Step::Checkpoint(rows.collect())
    }
}
