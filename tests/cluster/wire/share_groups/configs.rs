//! The bounds of group configs, and the internal topics.

use super::*;
use crate::common::msg;
use crate::harness::{batch, create_request, shared};

#[test]
fn group_configs_keep_kafkas_bounds_and_name_the_setting_that_widens_them() {
    let mut group = Group::at(shared(), 1);
    for (name, valid, invalid, hint) in [
        ("share.record.lock.duration.ms", "15000", "14999", "group.share.min.record.lock"),
        ("share.delivery.count.limit", "10", "11", "group.share.max.delivery.count.limit"),
        ("share.partition.max.record.locks", "4000", "4001", "at most 4000"),
        ("share.session.timeout.ms", "60000", "44999", "at least 45000"),
        ("share.heartbeat.interval.ms", "5000", "15001", "at most 15000"),
        ("share.assignment.interval.ms", "0", "15001", "at most 15000"),
        ("share.auto.offset.reset", "by_duration:P1DT2H", "by_duration:1h", "by_duration:PT1H"),
        ("errors.deadletterqueue.topic.name", "dlq.jobs", "__jobs", "'__'"),
        ("purlin.share.ordering", "key", "partition", "none, key"),
        ("purlin.share.retry.backoff.ms", "1000", "-1", "at least 0"),
        ("purlin.share.retry.backoff.max.ms", "1000", "999", "must not exceed"),
    ] {
        assert_eq!(group.configure(name, valid), (OK, String::new()), "{name}");
        let (code, message) = group.configure(name, invalid);
        assert!(code == ErrorCode::InvalidConfig && message.contains(hint), "{name}: {message}");
    }
}

#[test]
fn clients_cannot_write_expire_delete_or_create_the_internal_topics() {
    let mut group = Group::new(1);
    group.heartbeat("a", JOIN);
    let state = Topic { name: "__share_group_state".into(), ..group.topic };
    let refused = group.client.produce(&state, batch(&["x"]));
    assert_eq!(refused.error_code, ErrorCode::InvalidTopicException);

    let resource = msg!(alter_configs::AlterConfigsResource {
        resource_type: 2,
        resource_name: state.name.clone()
    });
    let defaults = msg!(alter_configs::AlterConfigsRequest { resources: vec![resource] });
    assert_eq!(group.client.call(&defaults, 2).responses[0].error_code, ErrorCode::InvalidConfig);
    let delete = msg!(delete_topics::DeleteTopicsRequest { topic_names: vec![state.name] });
    assert_eq!(group.client.call(&delete, 5).responses[0].error_code, ErrorCode::InvalidRequest);
    let create = create_request("__purlin_schemas", 1, &[]);
    assert_eq!(group.client.call(&create, 7).topics[0].error_code, ErrorCode::InvalidRequest);
}
