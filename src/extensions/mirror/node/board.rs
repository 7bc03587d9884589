//! What a mirror's threads on one node report about their work.

use crate::api::items::Item;
use purlin_base::types::LeaderEpoch;
use purlin_metadata::state::mirror::{Checkpoint, PartitionId, Step};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One partition, as its copier sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) known: Checkpoint,
    /// Whether the source's log is known to continue the copied one.
    pub(crate) is_current: bool,
    pub(crate) problem: Option<String>,
}

/// A part of the director's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum DirectorJob {
    Source,
    Topics,
    Configs,
    Groups,
    Access,
    Schemas,
    CutOver,
    Watch,
}

/// The director's items, by the duty that produced them. Once the whole mirror is cut over, only
/// the section `Duty::Watch` is kept current.
pub(crate) type Sections = BTreeMap<DirectorJob, Arc<[Item]>>;

/// What a mirror's threads on one node have last reported.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct MirrorProgress {
    pub(crate) partitions: BTreeMap<PartitionId, Progress>,
    pub(crate) problems: BTreeMap<DirectorJob, Vec<String>>,
    pub(crate) bytes: u64,
    /// `asked` counts the requests for a round of the director, and `served` those that a round has
    /// completed.
    pub(crate) asked: u64,
    pub(crate) served: u64,
    /// How many of the requests a round of schemas has served.
    #[serde(skip)]
    pub(crate) schemas_served: u64,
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
            .map(|(partition_id, progress)| (partition_id, progress.epoch, progress.known));
        Step::Checkpoint(rows.collect())
    }
}
