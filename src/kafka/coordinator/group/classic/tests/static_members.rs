//! Members with a name that outlives them (KIP-345).

use super::*;

fn ids(joined: &[JoinGroupResponse]) -> Vec<Str> {
    joined.iter().map(|joined| joined.member_id.clone()).collect()
}

/// compat-traps 7, static: who comes back under its name takes its old membership and assignment,
/// and disturbs nobody. That survives a failover.
#[test]
fn trap_7_static_replacement() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.settle(vec![named("a"), named("b")]);
    let old = ids(&joined);
    let instance = |id: &Str| if id.starts_with("a-") { "a" } else { "b" };

    // The leader comes back, and is told to leave the assignment as it is.
    let records = fixture.script.log.len();
    let leader = fixture.join_now(9, named(instance(&old[0])));
    assert_eq!((leader.error_code, leader.generation_id), (ErrorCode::None, 1));
    assert_ne!(leader.member_id, old[0]);
    assert_eq!((&leader.leader, leader.skip_assignment), (&leader.member_id, true));
    assert_eq!(leader.members.len(), 2);
    assert_eq!(fixture.script.log.len(), records + 1);
    fixture.script.fail_over();
    let ticket = fixture.sync(&leader, &[]);
    assert_eq!(fixture.synced(ticket).expect("an answer").assignment, "0");
    assert_eq!(fixture.beat(&old[1], 1), ErrorCode::None);

    // Before version 9 it cannot be told, and so is told that another one leads.
    let again = fixture.join_now(8, named(instance(&old[0])));
    assert_eq!((&again.leader, again.skip_assignment), (&leader.member_id, false));
    assert!(again.members.is_empty());
    let ticket = fixture.sync(&again, &[]);
    assert_eq!(fixture.synced(ticket).expect("an answer").assignment, "0");

    // A follower is told who leads.
    let follower = fixture.join_now(9, named(instance(&old[1])));
    assert_eq!((&follower.leader, follower.skip_assignment), (&again.member_id, false));
    assert!(follower.members.is_empty());

    // While the assignment is being made, the leader knows the old id: all begin anew.
    let ticket = fixture.join(9, named(instance(&old[0])));
    let leader = fixture.joined(ticket).expect("stable, so at once");
    let ticket = fixture.join(9, consumer_as(&leader.member_id, instance(&old[0])));
    let other = fixture.join(9, consumer_as(&follower.member_id, instance(&old[1])));
    let second = fixture.joined(ticket).expect("all have come");
    assert_eq!(second.generation_id, 2);
    assert!(fixture.joined(other).is_some());
    let third = fixture.join(9, named(instance(&old[1])));
    assert_eq!(fixture.joined(third), None);
    assert_eq!(fixture.beat(&leader.member_id, 2), ErrorCode::RebalanceInProgress);
}

fn consumer_as(member_id: &Str, instance: &str) -> JoinGroupRequest {
    JoinGroupRequest { member_id: member_id.clone(), ..named(instance) }
}

/// compat-traps 7, static: a name that now belongs to another id is fenced, before anybody asks
/// whether the id is known.
#[test]
fn trap_7_static_fencing() {
    let mut fixture = GroupFixture::default();
    let old = fixture.settle(vec![named("a")]).remove(0);
    let new = fixture.join_now(9, named("a"));
    assert_eq!(fixture.beat_as(&old.member_id, Some("a"), 1), ErrorCode::FencedInstanceId);
    assert_eq!(fixture.beat_as(&old.member_id, None, 1), ErrorCode::UnknownMemberId);
    assert_eq!(fixture.beat_as(&new.member_id, Some("b"), 1), ErrorCode::UnknownMemberId);
    assert_eq!(fixture.beat_as(&new.member_id, Some("a"), 1), ErrorCode::None);
    let zombie = fixture.join_now(9, consumer_as(&old.member_id, "a"));
    assert_eq!(zombie.error_code, ErrorCode::FencedInstanceId);
    let zombie = fixture.leave(5, &[(&old.member_id, Some("a"))]);
    assert_eq!(zombie.members[0].error_code, ErrorCode::FencedInstanceId);

    // One that waits is fenced at once.
    let waiting = fixture.join(9, consumer_as(&new.member_id, "a"));
    let joined = fixture.joined(waiting).expect("it is alone");
    let other = fixture.join(9, named("b"));
    let waiting = fixture.join(9, consumer_as(&joined.member_id, "a"));
    assert!(fixture.joined(waiting).is_some() && fixture.joined(other).is_some());
    let third = fixture.join(9, named("c"));
    let waiting = fixture.join(9, consumer_as(&joined.member_id, "a"));
    let newest = fixture.join(9, named("a"));
    let fenced = fixture.joined(waiting).expect("another has its name");
    assert_eq!(fenced.error_code, ErrorCode::FencedInstanceId);
    fixture.script.advance(i64::from(REBALANCE_MS));
    assert!(fixture.joined(newest).is_some() && fixture.joined(third).is_some());
}

/// compat-traps 7, static: no rebalance as long as what was chosen suits the member.
#[test]
fn a_static_member_that_changes_the_choice_begins_a_rebalance() {
    let mut fixture = GroupFixture::default();
    let both = [("a", subscription(&["t"])), ("b", subscription(&["t"]))];
    let with = |instance: &str, protocols: &[(&str, Bytes)]| JoinGroupRequest {
        group_instance_id: Some(instance.into()),
        ..with_protocols(&Str::EMPTY, "consumer", protocols)
    };
    fixture.settle(vec![with("x", &both), with("y", &both)]);
    let chosen = fixture.group().protocol.clone().expect("a protocol");
    let other = both.iter().find(|(name, _)| *name != &*chosen).expect("another").clone();
    let ticket = fixture.join(9, with("x", &[other]));
    assert_eq!(fixture.joined(ticket), None);
    assert_eq!(fixture.group().state.name(), "PreparingRebalance");
}

#[test]
fn static_members_keep_their_place_through_a_rebalance_that_they_miss() {
    let mut fixture = GroupFixture::default();
    let patient = |member_id: &Str, instance: &str| JoinGroupRequest {
        session_timeout_ms: 600_000,
        ..consumer_as(member_id, instance)
    };
    let joined = fixture.settle(vec![patient(&Str::EMPTY, "a"), patient(&Str::EMPTY, "b")]);
    let leader = &joined[0].member_id;
    let ticket = fixture.join(9, patient(leader, if leader.starts_with("a-") { "a" } else { "b" }));
    fixture.script.advance(i64::from(REBALANCE_MS));
    let again = fixture.joined(ticket).expect("the time to join is over");
    assert_eq!((again.generation_id, again.members.len()), (2, 2));
    // It has to fetch its new assignment in time, though.
    fixture.sync(&again, &[]);
    fixture.script.advance(i64::from(REBALANCE_MS));
    assert_eq!(fixture.group().members().len(), 1);
}

#[test]
fn static_members_that_return_together_are_stored_together() {
    let mut fixture = GroupFixture::default();
    let names: Vec<String> = (0..200).map(|index| format!("i{index}")).collect();
    let old = fixture.settle(names.iter().map(|name| named(name)).collect());
    let records = fixture.script.log.len();
    let tickets: Vec<Ticket> = names.iter().map(|name| fixture.join(9, named(name))).collect();
    assert!(fixture.joined(tickets[0]).is_some(), "the first need not wait");
    assert_eq!(fixture.joined(tickets[1]), None);
    // One gives up, and comes again.
    let again = fixture.join(9, named(&names[1]));
    fixture.script.fail_over();
    assert_eq!(fixture.beat(&old[1].member_id, 1), ErrorCode::None, "nothing of it was stored");

    let tickets: Vec<Ticket> = names.iter().map(|name| fixture.join(9, named(name))).collect();
    fixture.script.advance(1_000);
    assert_eq!(fixture.joined(again), None, "it waited for a node that is gone");
    for ticket in &tickets {
        let joined = fixture.joined(*ticket).expect("it is stored");
        assert_eq!((joined.error_code, joined.generation_id), (ErrorCode::None, 1));
        assert_eq!(fixture.beat(&joined.member_id, 1), ErrorCode::None);
    }
    assert!(fixture.script.log.len() <= records + 3);
    assert_eq!(fixture.group().state.name(), "Stable");
}
