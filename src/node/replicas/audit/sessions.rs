//! Tracks the audits (comparisons of a partition's replicas) that this node takes part in. Each has
//! a session, which keeps the log cleaner from compacting that partition.
//!
//! Invariant: between a successful [`Sessions::open`] and the end of the session, no round of
//! compaction runs on that partition. While the cleaner waits, the audit ignores its rate limit, so
//! that it ends sooner.
//!
//! A *key scan* computes a checksum over each key's latest record in a compacted log, and keeps
//! keys in memory while it runs. It proceeds in *steps*, one for each request.

use super::digest::KeyScan;
use super::messages::AuditId;
use crate::limits::audit::{KEY_BYTES, KEYS_MIN, PAUSE_MS_MAX, SESSION_MS, SESSIONS_MAX};
use purlin_base::env::clock::Clock;
use purlin_base::env::rate::Limiter;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::{Offset, PartitionId};
use purlin_replication::partition::inspect::AuditReadError;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// After the cleaner was turned away from a partition, new audits of it are refused for this many
/// milliseconds, so that the cleaner can run first.
const CLEANER_PRIORITY_MS: i64 = 5_000;

/// The open audit sessions, at most one for each partition.
#[derive(Debug)]
pub(crate) struct Sessions {
    clock: Arc<dyn Clock>,
    /// The number of keys that the key scans of all audits may keep in memory together.
    keys_max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    open: BTreeMap<PartitionId, Session>,
    /// The partition that the cleaner is compacting now.
    compacting: Option<PartitionId>,
    /// When the cleaner was last turned away from a partition.
    cleaner_refused_at_ms: BTreeMap<PartitionId, i64>,
    /// Paces the reads of all audits together. Audits may have different rates, so a read is
    /// charged as `bytes / bytes_per_second` seconds, and the limiter allows one such second per
    /// second.
    read_limiter: Option<Limiter<i64>>,
}

#[derive(Debug)]
struct Session {
    id: AuditId,
    /// Since when the cleaner has been waiting for this audit.
    cleaner_waits_since_ms: Option<i64>,
    expires_at_ms: i64,
    /// The number of keys that this audit may hold. It is zero until it scans keys.
    keys_max: usize,
    /// The key scan in progress, with the number by which requests identify it.
    scan: Option<(u32, KeyScan)>,
}

/// Keeps audits away from a partition until it is dropped.
#[derive(Debug)]
pub(crate) struct Compacting<'a>(&'a Sessions);

impl Drop for Compacting<'_> {
    fn drop(&mut self) {
        self.0.state().compacting = None;
    }
}

impl AuditId {
    pub(super) fn partition_id(&self) -> PartitionId {
        PartitionId::new(self.topic, self.partition)
    }
}

impl State {
    fn renew(&mut self, id: AuditId, now_ms: i64) -> Result<&mut Session, AuditReadError> {
        let session = self.open.get_mut(&id.partition_id()).filter(|session| session.id == id);
        let session =
            session.ok_or_else(|| AuditReadError::Unavailable("has left the audit".into()))?;
        session.expires_at_ms = now_ms + SESSION_MS;
        Ok(session)
    }
}

impl Sessions {
    pub(super) fn new(clock: Arc<dyn Clock>, bytes_max: usize) -> Self {
        Self { clock, keys_max: bytes_max / KEY_BYTES, state: Mutex::default() }
    }

    /// The state, without expired sessions.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let now_ms = self.clock.monotonic_ms();
        state.open.retain(|_, session| session.expires_at_ms > now_ms);
        state.cleaner_refused_at_ms.retain(|_, at_ms| now_ms - *at_ms < CLEANER_PRIORITY_MS);
        state
    }

    /// Frees the memory of audits whose leader is gone.
    pub(super) fn expire(&self) {
        drop(self.state());
    }

    /// Returns the bytes that the open sessions have reserved for keys, and whether the cleaner is
    /// compacting a partition.
    pub(crate) fn memory(&self) -> (usize, bool) {
        let state = self.state();
        (
            state.open.values().map(|session| session.keys_max * KEY_BYTES).sum(),
            state.compacting.is_some(),
        )
    }

    /// Lets the cleaner work on a partition. Returns `None` while an audit of it runs. Once the
    /// cleaner has waited for `wait_ms`, this ends the audit instead. An audit for `cluster verify`
    /// is ended only if `wait_ms` is 0.
    pub(crate) fn begin_compaction(
        &self,
        partition_id: PartitionId,
        wait_ms: i64,
    ) -> Option<Compacting<'_>> {
        let mut state = self.state();
        let now_ms = self.clock.monotonic_ms();
        if let Some(session) = state.open.get_mut(&partition_id) {
            let waited_ms = now_ms - *session.cleaner_waits_since_ms.get_or_insert(now_ms);
            if waited_ms < wait_ms || (session.id.is_requested && wait_ms > 0) {
                state.cleaner_refused_at_ms.insert(partition_id, now_ms);
                return None;
            }
        }
        state.cleaner_refused_at_ms.remove(&partition_id);
        state.open.remove(&partition_id);
        state.compacting = Some(partition_id);
        Some(Compacting(self))
    }

    /// Begins or renews a session. If the partition is being compacted, this returns `Busy` but
    /// still creates the session, so that no further round of compaction starts.
    pub(super) fn open(&self, id: AuditId) -> Result<(), AuditReadError> {
        let busy = |why: &str| Err(AuditReadError::Busy(why.to_owned()));
        let rank = |id: AuditId| (id.leader_epoch, id.is_requested);
        let mut state = self.state();
        match state.open.get(&id.partition_id()).map(|session| session.id) {
            Some(other) if other == id => {}
            Some(other) if rank(other) >= rank(id) => return busy("is in another audit"),
            None if state.cleaner_refused_at_ms.contains_key(&id.partition_id()) => {
                return busy("is about to be compacted");
            }
            None if state.open.len() >= SESSIONS_MAX => return busy("is in too many audits"),
            _ => {
                let session = Session {
                    id,
                    cleaner_waits_since_ms: None,
                    expires_at_ms: 0,
                    keys_max: 0,
                    scan: None,
                };
                state.open.insert(id.partition_id(), session);
            }
        }
        state.renew(id, self.clock.monotonic_ms())?;
        if state.compacting == Some(id.partition_id()) {
            busy("is being compacted")
        } else {
            Ok(())
        }
    }

    /// Whether the cleaner waits for this audit.
    pub(super) fn is_cleaner_waiting(&self, id: AuditId) -> bool {
        self.state()
            .open
            .get(&id.partition_id())
            .is_some_and(|session| session.cleaner_waits_since_ms.is_some())
    }

    /// Extends a session, or fails if it has ended.
    pub(super) fn renew(&self, id: AuditId) -> Result<(), AuditReadError> {
        self.state().renew(id, self.clock.monotonic_ms()).map(drop)
    }

    /// Takes the key scan `number` out of its session, so that the caller can run a step of it. If
    /// the session has no such scan, this starts one over `range`.
    pub(super) fn take_scan(
        &self,
        id: AuditId,
        number: u32,
        range: Range<Offset>,
    ) -> Result<KeyScan, AuditReadError> {
        let mut state = self.state();
        let taken: usize = state.open.values().map(|session| session.keys_max).sum();
        let session = state.renew(id, self.clock.monotonic_ms())?;
        if session.keys_max == 0 {
            session.keys_max = (self.keys_max.saturating_sub(taken) / 2).max(KEYS_MIN);
        }
        let running = session.scan.take().filter(|(running, _)| *running == number);
        Ok(running.map_or_else(|| KeyScan::new(range, session.keys_max), |(_, scan)| scan))
    }

    /// Stores a scan in its session after a step, unless the session has ended.
    pub(super) fn put_scan(&self, id: AuditId, number: u32, scan: KeyScan) {
        if let Ok(session) = self.state().renew(id, self.clock.monotonic_ms()) {
            session.scan = Some((number, scan));
        }
    }

    /// Ends a session. False if it had ended before.
    pub(super) fn close(&self, id: AuditId) -> bool {
        let mut state = self.state();
        state.renew(id, 0).is_ok() && state.open.remove(&id.partition_id()).is_some()
    }

    /// Counts work against the node's rate, which all audits share. Returns the milliseconds until
    /// more may follow.
    pub(super) fn charge(&self, bytes: u64, bytes_per_second: u64) -> u64 {
        let now_ms = self.clock.monotonic_ms();
        let mut state = self.state();
        let read_limiter = state.read_limiter.get_or_insert(Limiter::new(1.0, now_ms));
        read_limiter.spend(bytes as f64 / bytes_per_second.max(1) as f64, now_ms);
        read_limiter.forgive_beyond(std::time::Duration::from_millis(PAUSE_MS_MAX));
        read_limiter.delay(now_ms).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::background::cleaner::COMPACTION_PAUSE_MS_MAX;
    use purlin_base::env::clock::ManualClock;
    use purlin_base::types::{LeaderEpoch, PartitionIndex, TopicId};

    const ID: AuditId = AuditId {
        topic: TopicId([1; 16]),
        partition: PartitionIndex(0),
        leader_epoch: LeaderEpoch(3),
        is_requested: false,
        number: 1,
    };

    #[test]
    fn an_audit_and_the_cleaner_exclude_each_other_until_the_session_expires() {
        let clock = ManualClock::default();
        let sessions = Sessions::new(Arc::new(clock.clone()), 0);
        let round = sessions.begin_compaction(ID.partition_id(), COMPACTION_PAUSE_MS_MAX);
        assert!(matches!(sessions.open(ID), Err(AuditReadError::Busy(_))));
        drop(round);
        assert!(
            sessions.begin_compaction(ID.partition_id(), COMPACTION_PAUSE_MS_MAX).is_none(),
            "the audit is next"
        );
        assert_eq!(sessions.open(ID), Ok(()));
        clock.advance(SESSION_MS);
        assert!(sessions.begin_compaction(ID.partition_id(), COMPACTION_PAUSE_MS_MAX).is_some());
        assert!(sessions.renew(ID).is_err() && !sessions.close(ID));
    }

    #[test]
    fn a_long_background_audit_gives_way_to_the_cleaner() {
        let clock = ManualClock::default();
        let sessions = Sessions::new(Arc::new(clock.clone()), 0);
        assert_eq!(sessions.open(ID), Ok(()));
        while sessions.begin_compaction(ID.partition_id(), COMPACTION_PAUSE_MS_MAX).is_none() {
            assert!(clock.monotonic_ms() < COMPACTION_PAUSE_MS_MAX);
            clock.advance(SESSION_MS / 2);
            assert_eq!(sessions.renew(ID), Ok(()));
        }
        assert_eq!(clock.monotonic_ms(), COMPACTION_PAUSE_MS_MAX);
        assert!(sessions.renew(ID).is_err());
    }

    #[test]
    fn a_requested_audit_displaces_the_background_audit() {
        let sessions = Sessions::new(Arc::new(ManualClock::default()), 0);
        let requested = AuditId { is_requested: true, number: 2, ..ID };
        assert_eq!((sessions.open(ID), sessions.open(requested)), (Ok(()), Ok(())));
        assert!(sessions.open(ID).is_err() && !sessions.close(ID));
        assert!(sessions.open(AuditId { number: 3, ..requested }).is_err());
        assert!(sessions.close(requested));
    }

    #[test]
    fn all_audits_of_a_node_share_the_rate() {
        let clock = ManualClock::default();
        let sessions = Sessions::new(Arc::new(clock.clone()), 0);
        assert_eq!([sessions.charge(500, 1_000), sessions.charge(500, 1_000)], [500, 1_000]);
        clock.advance(60_000);
        assert_eq!(sessions.charge(500, 1_000), 500, "idle time is not saved up");
    }
}
