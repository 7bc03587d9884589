//! Members that arrive from a mirror's source, where they joined their group.
//!
//! They fetch here before they learn that they are unknown. If they were fenced, their last commit would fail, and
//! records would be handled twice. So they are asked to revoke their partitions, and nobody joins until they have.

use super::api::{Request, Response};
use crate::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatResponse, MemberAssignment,
};
use crate::protocol::messages::heartbeat::HeartbeatResponse;
use crate::protocol::{ErrorCode, Str};
use std::collections::BTreeMap;

/// A handover ends this long after the last request of an arriving member. It is the default heartbeat interval.
const QUIET_MS: i64 = 5_000;
const DURATION_MS_MAX: i64 = 30_000;
/// An ended handover is remembered, so that a stuck member cannot keep the others out.
const KEPT_MS: i64 = 300_000;
const HEARTBEAT_MS: i32 = 500;

/// Where all offsets of a group without members came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Local,
    Promotion,
    /// A member may have read past the fork, and its commit would skip records.
    Failover,
}

#[derive(Debug)]
struct Handover {
    started_ms: i64,
    until_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct Handovers(BTreeMap<Str, Handover>);

impl Handovers {
    /// Answers in place of a group without members, or lets a commit pass as nobody's. `origin` is `None` for other groups.
    pub(super) fn intercept(
        &mut self,
        now_ms: i64,
        request: &mut Request,
        origin: impl FnOnce(&Str) -> Option<Origin>,
    ) -> Option<Response> {
        let (group, is_arrival) = match &*request {
            Request::JoinGroup(it) if it.member_id.is_empty() => (&it.group_id, false),
            Request::Heartbeat(it) => (&it.group_id, true),
            Request::ConsumerGroupHeartbeat(it) if it.member_epoch >= 0 => {
                (&it.group_id, it.member_epoch > 0)
            }
            Request::OffsetCommit(it) => (&it.group_id, it.generation_id_or_member_epoch > 0),
            _ => return None,
        };
        let origin = origin(group)?;
        if is_arrival && origin != Origin::Local {
            self.0.retain(|_, it| now_ms < it.started_ms + KEPT_MS);
            let until_ms = now_ms + if origin == Origin::Promotion { QUIET_MS } else { 0 };
            self.0.entry(group.detach()).or_insert(Handover { started_ms: now_ms, until_ms });
        }
        let handover = self.0.get_mut(group)?;
        let is_open = now_ms < handover.until_ms;
        if is_open && is_arrival {
            handover.until_ms = (now_ms + QUIET_MS).min(handover.started_ms + DURATION_MS_MAX);
        }
        let refuse = |error_code| {
            Response::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                error_code,
                ..Default::default()
            })
        };
        Some(match request {
            Request::ConsumerGroupHeartbeat(it) if is_arrival => {
                // Clients take GROUP_ID_NOT_FOUND as fatal.
                if !is_open
                    || it
                        .topic_partitions
                        .as_ref()
                        .is_some_and(|owned| owned.iter().all(|it| it.partitions.is_empty()))
                {
                    return Some(refuse(ErrorCode::UnknownMemberId));
                }
                Response::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                    member_id: Some(it.member_id.clone()),
                    member_epoch: it.member_epoch,
                    heartbeat_interval_ms: HEARTBEAT_MS,
                    assignment: Some(MemberAssignment::default()),
                    ..Default::default()
                })
            }
            _ if !is_open => return None,
            Request::OffsetCommit(it) => {
                (it.member_id, it.group_instance_id, it.generation_id_or_member_epoch) =
                    (Str::default(), None, -1);
                return None;
            }
            Request::Heartbeat(_) => Response::Heartbeat(HeartbeatResponse {
                error_code: ErrorCode::RebalanceInProgress,
                ..Default::default()
            }),
            Request::JoinGroup(it) => {
                super::classic::refused(&it.member_id, ErrorCode::CoordinatorLoadInProgress)
            }
            _ => refuse(ErrorCode::CoordinatorLoadInProgress),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::messages::join_group::JoinGroupRequest;
    use crate::protocol::messages::offset_commit::OffsetCommitRequest;

    fn commits(handovers: &mut Handovers, now_ms: i64, origin: Origin) -> bool {
        let mut request = Request::OffsetCommit(OffsetCommitRequest {
            generation_id_or_member_epoch: 3,
            ..Default::default()
        });
        handovers.intercept(now_ms, &mut request, |_| Some(origin));
        matches!(request, Request::OffsetCommit(it) if it.generation_id_or_member_epoch == -1)
    }

    #[test]
    fn unknown_members_commit_only_after_a_promotion_and_not_forever() {
        assert!(!commits(&mut Handovers::default(), 0, Origin::Local));
        assert!(!commits(&mut Handovers::default(), 0, Origin::Failover));
        let mut handovers = Handovers::default();
        for now_ms in (0..60_000).step_by(1_000) {
            assert_eq!(commits(&mut handovers, now_ms, Origin::Promotion), now_ms < 30_000);
            let join = handovers.intercept(
                now_ms,
                &mut Request::JoinGroup(JoinGroupRequest::default()),
                |_| Some(Origin::Local),
            );
            assert_eq!(join.is_some(), now_ms < 30_000);
        }
    }
}
