//! This broker's own view of its session: when the controller last confirmed that it is unfenced.
//!
//! A broker must stop naming itself as leader once the controller may have moved its partitions. It
//! measures its session from when it sent a heartbeat, not from the response, because the
//! controller's count cannot have begun earlier than that. The *lease* is the session as the broker
//! measures it.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// The most by which the controller shortens its own broker session, compared with those of other
/// brokers, in milliseconds.
const CONTROLLER_SESSION_REDUCTION_MS_MAX: u64 = 300;

/// Marks that no heartbeat has been confirmed, or that the last response was "fenced".
const NEVER: i64 = -1;

/// How old a quorum's confirmation of the controller's leadership may be when the controller
/// extends a session. A new controller may have taken over just after that confirmation, and
/// started its own count of the session then. That count can be ahead of the broker's by this much,
/// so each broker shortens its lease by the same amount.
pub(super) fn confirmation_age_ms_max(session_timeout_ms: u64) -> u64 {
    session_timeout_ms / 10
}

/// How much shorter the broker session of the controller's own node is. If that node dies, the next
/// controller can fence it that much sooner, which makes up for part of the time that the election
/// took.
pub(super) fn own_session_reduction_ms(session_timeout_ms: u64) -> u64 {
    (session_timeout_ms / 10 * 3).min(CONTROLLER_SESSION_REDUCTION_MS_MAX)
}

/// The send time of the last heartbeat to which the controller responded "not fenced".
#[derive(Debug)]
pub(super) struct SessionLease {
    sent_ms: AtomicI64,
    /// Whether the controller has unfenced this process at any time.
    ever_confirmed: AtomicBool,
    /// The age of `sent_ms` beyond which the broker counts as cut off: two session timeouts.
    timeout_ms: i64,
    /// The age of `sent_ms` beyond which the controller may have ended the session.
    session_ms: i64,
    /// How much shorter the session is while this node is itself the controller.
    own_reduction_ms: i64,
}

impl SessionLease {
    /// Creates the lease of a broker that has no session yet.
    pub(super) fn new(session_timeout_ms: u64) -> Self {
        // A broker counts as cut off only after two session timeouts, because a busy machine delays
        // heartbeats without harm.
        let timeout_ms = i64::try_from(session_timeout_ms.saturating_mul(2)).unwrap_or(i64::MAX);
        let session_ms = session_timeout_ms - confirmation_age_ms_max(session_timeout_ms);
        let session_ms = i64::try_from(session_ms).unwrap_or(i64::MAX);
        Self {
            sent_ms: AtomicI64::new(NEVER),
            ever_confirmed: AtomicBool::new(false),
            timeout_ms,
            session_ms,
            own_reduction_ms: own_session_reduction_ms(session_timeout_ms).cast_signed(),
        }
    }

    /// Records the response to a heartbeat that was sent at `sent_ms`, on the monotonic clock.
    pub(super) fn note_heartbeat(&self, sent_ms: i64, fenced: bool) {
        self.ever_confirmed.fetch_or(!fenced, Ordering::AcqRel);
        if fenced {
            self.sent_ms.store(NEVER, Ordering::Release);
        } else {
            self.sent_ms.fetch_max(sent_ms, Ordering::AcqRel);
        }
    }

    /// The time to record for a heartbeat that this node sent at `sent_ms` while it was itself the
    /// controller. The time is backdated, because the controller's own session is shorter.
    pub(super) fn own_session_start(&self, sent_ms: i64) -> i64 {
        sent_ms - self.own_reduction_ms
    }

    /// Whether the controller has unfenced this process at any time.
    pub(super) fn was_ever_confirmed(&self) -> bool {
        self.ever_confirmed.load(Ordering::Acquire)
    }

    /// Whether others may have taken over what this node leads.
    pub(super) fn is_lost(&self, now_ms: i64) -> bool {
        self.is_older(self.timeout_ms, now_ms)
    }

    /// Whether the session may have ended already. This is stricter than [`Self::is_lost`], for
    /// responses that must not be stale.
    pub(super) fn may_have_expired(&self, now_ms: i64) -> bool {
        self.is_older(self.session_ms, now_ms)
    }

    /// Whether no confirmed heartbeat was sent within the last `span_ms`.
    fn is_older(&self, span_ms: i64, now_ms: i64) -> bool {
        let sent_ms = self.sent_ms.load(Ordering::Acquire);
        sent_ms == NEVER || now_ms.saturating_sub(sent_ms) > span_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contact_is_lost_with_time_and_by_fencing_and_comes_back() {
        let contact = SessionLease::new(1_000);
        assert!(contact.is_lost(0), "nothing was heard yet");
        contact.note_heartbeat(5_000, false);
        assert!(!contact.may_have_expired(5_900));
        assert!(contact.may_have_expired(5_901));
        assert!(!contact.is_lost(7_000));
        assert!(contact.is_lost(7_001));
        contact.note_heartbeat(6_500, false);
        assert!(!contact.is_lost(8_000));
        contact.note_heartbeat(6_000, false);
        assert!(!contact.is_lost(8_500), "an answer that comes late takes nothing back");
        contact.note_heartbeat(8_500, true);
        assert!(contact.is_lost(8_500), "fenced");
        contact.note_heartbeat(9_000, false);
        assert!(!contact.is_lost(9_000));
        contact.note_heartbeat(contact.own_session_start(10_000), false);
        assert!(contact.may_have_expired(10_000 + 1_000 - own_session_reduction_ms(1_000) as i64));
    }
}
