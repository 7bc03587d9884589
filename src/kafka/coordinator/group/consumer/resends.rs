//! Repeats a member's assignment in ConsumerGroupHeartbeat responses until the member confirms it,
//! by listing exactly those partitions in a heartbeat.
//!
//! The protocol expects a member to send all of its fields after a lost response, which makes the
//! coordinator send the assignment again. But librdkafka repeats a timed-out heartbeat unchanged,
//! also to a new coordinator. Without these resends, it would never learn of an assignment that was
//! in the lost response.

use crate::group::memory::free_if_empty;
use purlin_base::protocol::Str;
use std::collections::BTreeMap;

/// What one heartbeat shows of a member's assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AssignmentReport {
    /// The member reports exactly its current assignment.
    Confirmed,
    /// The response to this heartbeat already carries the assignment, which the member has yet to
    /// confirm.
    Sent,
    /// The heartbeat does not confirm the assignment, and its response does not carry it so far.
    None,
}

#[derive(Debug, Clone, Copy)]
enum AssignmentStatus {
    Confirmed,
    /// The member's confirmation has been awaited since this time, in milliseconds.
    AwaitedSince(i64),
}

/// Tracks which members have confirmed their assignments. It is empty after a coordinator has
/// loaded.
#[derive(Debug, Default)]
pub(super) struct AssignmentResends {
    by_member: BTreeMap<Str, AssignmentStatus>,
}

impl AssignmentResends {
    /// Notes a heartbeat. Returns whether its response should repeat the assignment, which it does
    /// at most once in `pause_ms`.
    pub(super) fn is_due(
        &mut self,
        member: &Str,
        report: AssignmentReport,
        now_ms: i64,
        pause_ms: i64,
    ) -> bool {
        let awaited = AssignmentStatus::AwaitedSince(now_ms);
        let (next, is_due) = match (report, self.by_member.get(member)) {
            (AssignmentReport::Confirmed, _) => (AssignmentStatus::Confirmed, false),
            (AssignmentReport::Sent, _) | (AssignmentReport::None, None) => (awaited, false),
            (AssignmentReport::None, Some(AssignmentStatus::AwaitedSince(since)))
                if now_ms - since >= pause_ms =>
            {
                (awaited, true)
            }
            (AssignmentReport::None, Some(_)) => return false,
        };
        self.by_member.insert(member.clone(), next);
        is_due
    }

    pub(super) fn forget(&mut self, member: &Str) {
        self.by_member.remove(member);
        free_if_empty(&mut self.by_member);
    }
}
