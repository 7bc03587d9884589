//! How a follower and its leader begin a fetch session. Every session is pipelined.
//!
//! In a pipelined session, several fetches wait at the leader, and the oldest gets the next
//! records. A partition's fetch offset only acknowledges the records that the follower has
//! received. The leader does not read from that offset, but continues after the last record that it
//! has sent. A follower that needs the leader to resend from the fetch offset names the partition
//! twice in one fetch: as a partition to fetch, and as a forgotten partition (KIP-227).

/// The session epoch of a session's first request. A leader that runs Purlin 0.1.4 pipelines a
/// session only if it began with this epoch.
pub(super) const FIRST_EPOCH: i32 = 1;

/// Turns a leader's positive session counter into a session id. The id is negative, because a
/// follower that runs Purlin 0.1.4 pipelines only such sessions.
pub(super) fn session_id(number: i32) -> i32 {
    -number
}
