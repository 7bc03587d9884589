//! Describing, listing and deleting.

use super::*;
use purlin_base::protocol::messages::list_groups::{ListGroupsRequest, ListedGroup};

fn list(fixture: &mut GroupFixture, states: &[&str], types: &[&str]) -> Vec<ListedGroup> {
    let filter = |names: &[&str]| names.iter().map(|name| Str::from(*name)).collect();
    let request = ListGroupsRequest {
        states_filter: filter(states),
        types_filter: filter(types),
        ..Default::default()
    };
    match fixture.script.call(5, Request::ListGroups(request)) {
        Some(Response::ListGroups(groups)) => groups,
        other => panic!("{other:?}"),
    }
}

/// compat-traps 7, describe: an unknown group is dead, and an error from version 6 on; what members
/// said is told while the group is stable.
#[test]
fn trap_7_describe_unknown_group() {
    let mut fixture = GroupFixture::default();
    let dead = fixture.describe(5);
    assert_eq!((dead.error_code, &*dead.group_state), (ErrorCode::None, "Dead"));
    let dead = fixture.describe(6);
    assert_eq!((dead.error_code, &*dead.group_state), (ErrorCode::GroupIdNotFound, "Dead"));
    assert!(dead.error_message.is_some());

    let joined = fixture.form(2);
    let stable = fixture.describe(6);
    assert_eq!((stable.error_code, &*stable.group_state), (ErrorCode::None, "Stable"));
    assert_eq!((&*stable.protocol_type, &*stable.protocol_data), ("consumer", "range"));
    assert_eq!(stable.members[0].member_metadata, subscription(&["t"]));
    assert_eq!(stable.members[0].client_host, "/127.0.0.1");
    assert_eq!(stable.members[0].member_assignment.len(), 1);
    fixture.join(9, consumer(&joined[0].member_id));
    let preparing = fixture.describe(6);
    assert_eq!((&*preparing.group_state, &*preparing.protocol_data), ("PreparingRebalance", ""));
    assert!(preparing.members.iter().all(|member| member.member_metadata.is_empty()));
}

#[test]
fn groups_are_listed_by_state_and_type_whatever_the_case() {
    let mut fixture = GroupFixture::default();
    assert!(list(&mut fixture, &[], &[]).is_empty());
    fixture.form(1);
    let all = list(&mut fixture, &[], &[]);
    assert_eq!(all.len(), 1);
    assert_eq!((&*all[0].group_id, &*all[0].protocol_type), ("g", "consumer"));
    assert_eq!((&*all[0].group_state, &*all[0].group_type), ("Stable", "classic"));
    assert_eq!(list(&mut fixture, &["stable", "empty"], &["Classic"]), all);
    assert!(list(&mut fixture, &["Empty"], &[]).is_empty());
    assert!(list(&mut fixture, &[], &["consumer"]).is_empty());
    assert!(list(&mut fixture, &[], &["nonsense"]).is_empty());
}

/// compat-traps 7, delete: not while there are members, and not what is not there.
#[test]
fn trap_7_delete_codes() {
    let mut fixture = GroupFixture::default();
    let delete =
        |fixture: &mut GroupFixture| match fixture.script.call(2, Request::DeleteGroup("g".into()))
        {
            Some(Response::DeleteGroup(deleted)) => deleted.error_code,
            other => panic!("{other:?}"),
        };
    assert_eq!(delete(&mut fixture), ErrorCode::GroupIdNotFound);
    let joined = fixture.form(1).remove(0);
    assert_eq!(delete(&mut fixture), ErrorCode::NonEmptyGroup);
    fixture.leave(5, &[(&joined.member_id, None)]);
    assert_eq!(delete(&mut fixture), ErrorCode::None);
    assert_eq!(delete(&mut fixture), ErrorCode::GroupIdNotFound);
    fixture.script.fail_over();
    assert_eq!(delete(&mut fixture), ErrorCode::GroupIdNotFound);
}
