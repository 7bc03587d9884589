//! What a mirror's threads on one node report about their work. A mirror copies from another
//! cluster, the *source*.
//!
//! The *copier* fetches the records of the partitions that the node leads. The *director* runs on
//! the controller, and copies topics, configs, group offsets, ACLs, users and schemas in periodic
//! *rounds*. It also carries out *cut-overs*, which end the copying.

use crate::api::items::Item;
use purlin_base::types::{LeaderEpoch, PartitionId};
use purlin_metadata::state::mirror::{Checkpoint, Step};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One partition, as its copier sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PartitionProgress {
    /// The leader epoch in which the copier runs.
    pub(crate) epoch: LeaderEpoch,
    /// How far the copying has come.
    pub(crate) checkpoint: Checkpoint,
    /// Whether the copier has checked that the source's log has not diverged from the copy.
    pub(crate) is_current: bool,
    /// What keeps the partition from being copied, if anything.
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
    /// The copying of ACLs and users.
    Access,
    Schemas,
    /// The steps that end the copying.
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
    /// The errors that each of the director's jobs has last reported.
    pub(crate) problems: BTreeMap<DirectorJob, Vec<String>>,
    /// The bytes of records that this node has fetched from the source.
    pub(crate) bytes: u64,
    /// How many times a command has asked the director for an immediate round.
    pub(crate) rounds_requested: u64,
    /// How many of the requests in `rounds_requested` a round has served.
    pub(crate) rounds_completed: u64,
    /// As `rounds_completed`, but only rounds that copy schemas count.
    #[serde(skip)]
    pub(crate) schema_rounds_completed: u64,
    /// The director's latest comparisons with the source.
    #[serde(skip)]
    pub(crate) sections: Sections,
    /// A hash of each group's positions at the source, as of the last round that copied them all.
    #[serde(skip)]
    pub(crate) groups: Option<Arc<BTreeMap<String, u64>>>,
}

impl MirrorProgress {
    /// The metadata command that stores how far the copying of each partition has come.
    pub(crate) fn checkpoint(self) -> Step {
        let rows = self
            .partitions
            .into_iter()
            .map(|(partition_id, progress)| (partition_id, progress.epoch, progress.checkpoint));
        Step::Checkpoint(rows.collect())
    }
}
