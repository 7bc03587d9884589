//! How a follower and its leader begin a fetch session. Every session is pipelined.
//!
//! Several fetches wait at the leader, and the oldest gets the next records. When a fetch lists a
//! partition, the offset in it only acknowledges the records that have arrived, and does not say
//! where to read. The leader continues after the last record that it has sent. To make the leader
//! resend from the follower's log end, the fetch also names the partition in its list of forgotten
//! partitions (KIP-227).

/// The session epoch of a session's first request. A leader that runs Purlin 0.1.4 pipelines a
/// session only if it began with this epoch.
pub(super) const FIRST_EPOCH: i32 = 1;

/// Turns a leader's positive session counter into a session id. The id is negative, because a
/// follower that runs Purlin 0.1.4 pipelines only such sessions.
pub(super) fn session_id(number: i32) -> i32 {
    -number
}
