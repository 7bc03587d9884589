//! The rules and defaults of the tiering configs.

use super::super::super::tests::{Script, versions::upgraded};
use super::super::StaticConfigs;
use super::*;
use purlin_base::types::NodeId;

fn map(words: &str) -> ConfigMap {
    let pairs = words.split(' ').filter_map(|word| word.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Publishes the settings of nodes 1 to 3, in the two rounds that inheritance takes.
fn publish(script: &mut Script, settings: [&str; 3]) {
    for (id, words) in (1..).zip(settings).cycle().take(6) {
        let statics = StaticConfigs(map(words));
        if let Some(command) = defaults::publication(&script.state, NodeId(id), &statics) {
            script.apply(command);
        }
    }
}

#[test]
fn references_are_resolved_over_the_defaults_that_keep_more() {
    let mut script = upgraded();
    publish(
        &mut script,
        ["log.local.retention.ms=5", "log.local.retention.ms=7", "log.local.retention.ms=6"],
    );
    let of = |words| defaults::with_cluster_wide_layers(&script.state, &map(words), config);
    let limit = |ms, bytes| Retention { ms, bytes };
    assert_eq!(of("retention.bytes=9").local, limit(7, 9));
    assert_eq!(of("retention.ms=3").local, limit(3, -1));
    assert_eq!(of("remote.copy.lag.bytes=9").copy_lag, None);
    assert_eq!(of("remote.copy.lag.ms=-1").copy_lag, Some(limit(7, -1)));
    assert_eq!(of("remote.copy.lag.ms=-1 local.retention.ms=-2 retention.ms=-1").copy_lag, None);
    for kept in [of("cleanup.policy="), of("cleanup.policy=compact")] {
        assert_eq!((kept.total, kept.local), (limit(-1, -1), limit(7, -1)));
    }
}

#[test]
fn the_most_common_url_applies_and_stays_while_a_topic_needs_it() {
    let a = "purlin.remote.url=s3://a";
    let b = "purlin.remote.url=s3://b";
    let mut script = upgraded();
    for (settings, url) in [
        ([a, b, "purlin.remote.url=s3://b/"], Some("s3://b")),
        (["", a, b], Some("s3://a")),
        (["", "", ""], None),
        (["", b, a], Some("s3://b")),
    ] {
        publish(&mut script, settings);
        assert_eq!(remote_url::in_force(&script.state), url, "{settings:?}");
    }
    publish(&mut script, ["", b, ""]);
    script.by_hand("t", &[&[1]], &[(ENABLE.name, "true")]);
    publish(&mut script, ["", "", ""]);
    assert_eq!(remote_url::in_force(&script.state), Some("s3://b"));
}

#[test]
fn tiering_needs_the_metadata_version_and_a_url() {
    let topic = TopicName::new("t").expect("a valid name");
    let old = Script::with_brokers(1).state;
    let new = upgraded().state;
    let set = |state, value| check(state, &topic, &map(""), &map(&format!("{ENABLE}={value}")));
    assert!(
        set(&old, "false").is_ok() && set(&old, "FALSE").is_err() && set(&new, "FALSE").is_ok()
    );
    assert!(set(&old, "true").unwrap_err().message.contains("metadata version"));
    assert!(set(&new, "true").unwrap_err().message.contains(REMOTE_URL.name));
}
