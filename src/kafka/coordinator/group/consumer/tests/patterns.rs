//! Subscriptions by regular expression.

use super::*;

fn join_by(member: &str, pattern: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(pattern.into()),
        ..join(member, &[])
    }
}

/// Section 8, regex: RE2, whole names, refreshed when topics change.
#[test]
fn trap_8_regex_stands_for_whole_names() {
    let mut script = Script::default();
    for name in ["web", "web-logs", "weblog", "x-web"] {
        script.create_topic(name, 1);
    }
    assert_eq!(script.refused(join_by("a", "web(")), ErrorCode::InvalidRegularExpression);
    let joined = script.beat(join_by("a", "web-?.*"));
    assert_eq!(numbers(&joined.assignment.expect("full")).len(), 3);
    script.fail_over();
    script.create_topic("web-new", 1);
    script.advance(1_000);
    let more = script.beat(beat("a", 1));
    assert_eq!((more.member_epoch, numbers(&more.assignment.expect("one more")).len()), (2, 4));
    script.delete_topic("web");
    script.advance(1_000);
    assert_eq!(numbers(&script.beat(beat("a", 2)).assignment.expect("one less")).len(), 3);
    assert_eq!(script.beat(owning(beat("a", 2), &[])).member_epoch, 3);

    // Another pattern takes the place of the first, which nobody has any more.
    let other = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some("x-.*".into()),
        ..beat("a", 3)
    };
    assert_eq!(numbers(&script.beat(owning(other, &[])).assignment.expect("x-web")), [0]);
    script.fail_over();
    let written = script.log.len();
    script.advance(40_000);
    assert_eq!(script.log.len(), written);
}

/// Many topics are looked at some at a time.
#[test]
fn patterns_are_looked_up_in_steps() {
    let mut script = Script::default();
    for number in 0..20_000 {
        script.topics.create(&format!("topic-{number:05}"), 1);
    }
    let joined = script.beat(join_by("a", "(topic|other|third|fourth)-(0|1|2|3|4|5|6|7|8|9)+9"));
    assert!(numbers(&joined.assignment.expect("full")).is_empty());
    // Not in one go: each step leaves the shard to others for a while.
    script.advance(0);
    assert_eq!(script.beat(beat("a", 1)).assignment, None);
    script.advance(10_000);
    assert_eq!(numbers(&script.beat(beat("a", 1)).assignment.expect("all")).len(), 2_000);
}

#[test]
fn each_of_several_large_patterns_gets_its_own_topics() {
    let mut script = Script::default();
    for number in 0..100 {
        script.topics.create(&format!("left-{number:03}"), 1);
    }
    for number in 0..60 {
        script.topics.create(&format!("right-{number:03}"), 1);
    }
    let left = script.beat(join_by("a", "left-[a-zA-Z0-9._-]{1,245}")).member_epoch;
    let right = script.beat(join_by("b", "right-[a-zA-Z0-9._-]{1,245}")).member_epoch;
    script.advance(10_000);
    assert_eq!(numbers(&script.beat(beat("a", left)).assignment.expect("left")).len(), 100);
    assert_eq!(numbers(&script.beat(beat("b", right)).assignment.expect("right")).len(), 60);
}
