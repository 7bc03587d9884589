//! The checks by which the node supervises a replica: whether its writes stall, whether its leader
//! has stopped responding, and whether reopening it would make it work again.

use super::Partition;
use super::progress::Stall;
use super::waiters::Outcome;
use purlin_storage::Log;

/// The signs that a replica makes no progress.
#[derive(Debug, Clone, Copy)]
pub struct Health<'a>(&'a Partition);

impl Partition {
    /// Gives access to the signs that a replica makes no progress.
    #[must_use]
    pub fn health(&self) -> Health<'_> {
        Health(self)
    }
}

impl Health<'_> {
    /// How long this leader's writes have waited to commit, and for which replicas. Returns `None`
    /// if the wait is shorter than `waited_ms_min`, or if the ISR is below its minimum size,
    /// because new writes are then rejected instead.
    pub fn stall(&self, waited_ms_min: i64) -> Option<Stall> {
        let inner = self.0.lock();
        inner
            .progress
            .stall(&inner.replica, self.0.clock.monotonic_ms(), self.0.node, waited_ms_min)
            .filter(|_| inner.replica.has_enough_replicas())
    }

    /// Fails the requests that have waited at least `waited_ms_min` for followers, so that their
    /// clients look for another leader. The records may still commit.
    pub fn release_stalled(&self, waited_ms_min: i64) {
        let mut inner = self.0.lock();
        let stall = inner.progress.stall(
            &inner.replica,
            self.0.clock.monotonic_ms(),
            self.0.node,
            waited_ms_min,
        );
        if stall.is_some_and(|stall| !stall.awaited.contains(&self.0.node)) {
            inner.waiters.fail_all(Outcome::NotLeader);
        }
    }

    /// Whether this follower has had no response from its leader for `SILENCE_MS`. The result means
    /// nothing on a leader.
    #[must_use]
    pub fn has_lost_its_leader(&self) -> bool {
        self.0.leader_contact.is_silent(self.0.clock.monotonic_ms())
    }

    /// Whether the replica has stopped after a failure although its disk works, so that reopening
    /// it makes it work again.
    #[must_use]
    pub fn can_reopen(&self) -> bool {
        let inner = self.0.lock();
        let works = |log: &Log| {
            log.log_dir().is_reopenable()
                || (inner.condition.is_disk_healthy() && log.failure().is_none())
        };
        inner.condition.failure().is_some() && inner.log.as_ref().is_some_and(works)
    }
}
