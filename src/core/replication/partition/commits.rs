//! Finds the advances of the high watermark that the cluster metadata has to store as a `Commit`.
//! An election compares the leader epochs in the replicas' logs, and these advances leave no trace
//! there.
//!
//! There are two such cases. First, a leader commits records of an older leader epoch. Unlike a
//! Raft leader, it appends no no-op entry, so no log shows that its own epoch committed them.
//! Second, a leader deletes every committed record, so that its log no longer shows their epoch.

use super::{Inner, Partition};
use purlin_base::types::Offset;
use purlin_base::types::bounds::Commit;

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
        self.0.lock().log_trust.configure(records_commits, missed_election);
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
        commit_upto(&inner, start).filter(|_| empties && inner.log_trust.records_commits())
    }
}

/// The commit of all records below `end`, or `None` if the last one's leader epoch is unknown.
fn commit_upto(leader: &Inner, end: Offset) -> Option<Commit> {
    let last_epoch = leader.log.as_ref()?.epochs().epoch_for(end.plus(-1))?;
    Some(Commit { leader_epoch: leader.replica.leader_epoch(), end, last_epoch })
}
