//! How a follower and its leader begin a fetch session. Every session is pipelined.
//!
//! Several fetches wait at the leader, and the oldest gets the next records. A fetch that lists a
//! partition with its position only acknowledges what has arrived, and the leader continues after
//! what it has sent. To be served from its own log end again, the follower also lists the partition
//! as forgotten.

/// The epoch of a session's first request. A leader of release 0.1.4 pipelines only after this one.
pub(super) const FIRST_EPOCH: i32 = 1;

/// The id of a leader's session with this positive number. A follower of release 0.1.4 pipelines
/// only if it is negative.
pub(super) fn session_id(number: i32) -> i32 {
    -number
}
