//! How a follower and its leader agree on a pipelined fetch session, in messages that older releases accept.
//!
//! In such a session several fetches wait at the leader, and the oldest gets the next records. Naming a
//! partition only acknowledges it, and the leader continues after what it has sent. To be served from
//! its own end again, the follower also lists the partition as forgotten.

/// The epoch with which a follower begins a session that may be pipelined.
pub(super) const OFFER: i32 = 1;

/// The id of a leader's session with this positive number.
pub(super) fn session_id(number: i32, first_epoch: i32) -> i32 {
    if first_epoch == OFFER { -number } else { number }
}

pub(super) fn is_pipelined(session_id: i32) -> bool {
    session_id < 0
}
