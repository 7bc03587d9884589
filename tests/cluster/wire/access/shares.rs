//! ACLs and quotas of share fetches, beyond the table of rules.

use super::quotas::limited;
use super::*;
use crate::share_delivery::support::{Queue, got, row_of};

#[test]
fn a_revoked_acl_reaches_a_waiting_share_fetch() {
    let mut user = User::new();
    let topic = user.admin.create("jobs", 1, &[]);
    let mut queue = Queue::on(login(node(), "admin").expect("a login"), topic, &[]);
    user.add(ALLOW, &[(READ, GROUP, &queue.group), (READ, TOPIC, &queue.topic.name)]);
    let mut member = queue.member_on(login(node(), &user.name).expect("a login"));
    queue.fill(1, 1);
    assert_eq!(member.fetch(9), [(0..1, 1)]);
    member.begin_fetch(9);
    user.add(DENY, &[(READ, TOPIC, &queue.topic.name)]);
    queue.fill(1, 1);
    let row = row_of(&member.end_fetch());
    assert_eq!((row.error_code, row.records.len()), (ErrorCode::TopicAuthorizationFailed, 0));
}

#[test]
fn share_fetches_are_charged_to_the_fetch_quota() {
    let mut user = limited("consumer_byte_rate", 1000.0);
    let topic = user.admin.create("jobs", 1, &[]);
    let mut queue = Queue::on(login(node(), "admin").expect("a login"), topic, &[]);
    user.add(ALLOW, &[(READ, GROUP, &queue.group)]);
    queue.fill(2, 10_000);
    for expected in [vec![(0..2_000, 1)], vec![]] {
        let mut member = queue.member_on(login(node(), &user.name).expect("a login"));
        let request = member.fetch_request(2_000, 0);
        let response = member.call(&request);
        assert_eq!(got(&response), expected);
        assert!(response.throttle_time_ms > 0);
    }
}
