//! Heartbeats of a share group's member.

use super::assignor::Assignment;
use super::{MemberLimits, ShareRequest, ShareResponse};
use crate::group::Caller;
use crate::group::share::heartbeat::ASSIGNMENT_REPEAT_MS;
use crate::group::testing::Script;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use purlin_base::types::{PartitionId, PartitionIndex};

/// Returns the member's epoch, and the number of its partitions if the response has them.
fn beat(
    script: &mut Script,
    member: &str,
    epoch: i32,
    backlogs: &Assignment,
) -> (i32, Option<usize>) {
    let request = ShareRequest::Heartbeat {
        caller: Caller {
            version: 1,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            fresh_id: Str::EMPTY,
        },
        request: ShareGroupHeartbeatRequest {
            group_id: "workers".into(),
            member_id: member.into(),
            member_epoch: epoch,
            subscribed_topic_names: (epoch == 0).then(|| vec!["jobs".into()]),
            ..Default::default()
        },
        limits: MemberLimits {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 0,
            members_max: 10,
        },
        backlogs: backlogs.clone(),
    };
    let now = script.now();
    let (_, response) = script.groups.handle_share(now, &script.topics, request);
    let ShareResponse::Heartbeat { response, .. } = response else { panic!("{response:?}") };
    let count =
        response.assignment.map(|assignment| assignment.topic_partitions[0].partitions.len());
    (response.member_epoch, count)
}

#[test]
fn a_change_within_an_epoch_reaches_a_member_that_missed_its_response() {
    let mut script = Script::default();
    let topic = script.create_topic("jobs", 1_000);
    let none = Assignment::new();
    beat(&mut script, "a", 0, &none);
    let (epoch, own) = beat(&mut script, "b", 0, &none);
    assert_eq!(own, Some(500));
    assert_eq!(beat(&mut script, "b", epoch, &none), (epoch, None));

    let all = (0..1_000).map(|index| PartitionId::new(topic, PartitionIndex(index))).collect();
    for expected in [Some(1_000), Some(1_000), None] {
        assert_eq!(beat(&mut script, "b", epoch, &all), (epoch, expected));
    }
    script.advance(ASSIGNMENT_REPEAT_MS);
    assert_eq!(beat(&mut script, "b", epoch, &all), (epoch, Some(1_000)));
}
