//! Finds the advances of the high watermark that the cluster metadata has to store as a `Commit`.
//! An election compares the leader epochs in the replicas' logs, and these advances leave no trace
//! there.
//!
//! There are two such cases. First, a leader commits records of an older leader epoch. Unlike a
//! Raft leader, it appends no no-op entry, so no log shows that its own epoch committed them.
//! Second, a leader deletes every committed record, so that its log no longer shows their epoch.
//!
//! A commit is *withheld* if the leader must have the metadata record it before the high watermark
//! advances.

use super::{Inner, Partition};
use crate::replica;
use purlin_base::types::bounds::Commit;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::Log;
use std::ops::Range;

/// What the node has told this replica about commits that its log does not show.
///
/// Invariant: only [`Commits::set_log_trust`] changes it. No commit is withheld unless the node
/// proposes such commits, because the high watermark would otherwise wait for ever.
#[derive(Debug, Default)]
pub(super) struct CommitPolicy {
    /// Whether the node proposes withheld commits to the metadata.
    records_commits: bool,
    /// Whether a leader that may lack acknowledged records was elected while this replica was
    /// absent.
    missed_election: bool,
}

impl CommitPolicy {
    /// Whether records that the leader lacks may have been acknowledged.
    pub(super) fn missed_election(&self) -> bool {
        self.missed_election
    }

    /// The range of offsets whose commit the leader of `epoch` must withhold. Its records are at
    /// least two leader epochs old, and the metadata has no commit for them yet. `recorded` is the
    /// last commit that the metadata has recorded.
    pub(super) fn barrier(
        &self,
        log: &Log,
        epoch: LeaderEpoch,
        recorded: Option<Commit>,
    ) -> Range<Offset> {
        if !self.records_commits {
            return Range::default();
        }
        let end_of = |last| log.epochs().first_after(last).unwrap_or(log.log_end_offset());
        replica::unrecorded(epoch, recorded, end_of, |end| log.epochs().epoch_for(end.plus(-1)))
    }
}

/// Access to the commits that the metadata has to record.
#[derive(Debug)]
pub struct Commits<'a>(&'a Partition);

impl Partition {
    /// Gives access to the commits that the metadata has to record.
    #[must_use]
    pub fn commits(&self) -> Commits<'_> {
        Commits(self)
    }
}

impl Commits<'_> {
    /// Sets the facts that decide how far this replica's log can be trusted in an election. Must be
    /// called before [`Partition::assign`]. `records_commits` is true if the node proposes each
    /// [`Self::withheld_commit`] to the metadata. `missed_election` says that a leader was elected
    /// at the risk of losing records while this replica was absent.
    pub fn set_log_trust(&self, records_commits: bool, missed_election: bool) {
        self.0.lock().commit_policy = CommitPolicy { records_commits, missed_election };
    }

    /// The commit that the metadata has to record before this leader's high watermark advances.
    pub fn withheld_commit(&self) -> Option<Commit> {
        let inner = self.0.lock();
        commit_upto(&inner, inner.replica.withheld()?)
    }

    /// The commit that the metadata has to record together with the log start `start`, if that
    /// start deletes every committed record. No log will show those records' epoch any more.
    pub fn commit_deleted_by(&self, start: Offset) -> Option<Commit> {
        let inner = self.0.lock();
        let empties =
            inner.replica.knows_high_watermark() && start == inner.replica.high_watermark();
        commit_upto(&inner, start).filter(|_| empties && inner.commit_policy.records_commits)
    }
}

/// The commit of all records below `end`, or `None` if the last one's leader epoch is unknown.
fn commit_upto(leader: &Inner, end: Offset) -> Option<Commit> {
    let last_epoch = leader.log.as_ref()?.epochs().epoch_for(end.plus(-1))?;
    Some(Commit { leader_epoch: leader.replica.leader_epoch(), end, last_epoch })
}
