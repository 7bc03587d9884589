//! Which of a source topic's configs its copy gets.

use super::Result;
use super::source::{Source, Topics};
use crate::backup::Resource;
use crate::backup::copying::{Described, describe_request, described};
use crate::limits::mirror::ROWS_MAX;
use crate::metadata::state::{ConfigMap, State};
use crate::protocol::ErrorCode;
use std::collections::BTreeMap;

/// Set even where the source has its default, since this cluster's may differ.
const PINNED: [&str; 11] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// Prefixes of the configs for replication, durability and tiering, which each cluster decides.
const LOCAL: [&str; 10] = [
    "flush.",
    "follower.replication.",
    "leader.replication.",
    "local.retention.",
    "min.insync.replicas",
    "purlin.remote.",
    "purlin.restore",
    "remote.",
    "unclean.",
    "write.caching",
];

#[derive(Default)]
pub(super) struct Configs {
    pub(super) copied: ConfigMap,
    /// Each as `KEY=VALUE`, with the reason.
    pub(super) left: Vec<String>,
}

/// For a topic whose configs are unknown.
pub(super) fn keep_everything() -> ConfigMap {
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

/// Topics whose configs the mirror's user may not read are left out.
pub(super) async fn read(
    source: &Source,
    topics: &Topics,
    state: &State,
) -> Result<BTreeMap<String, Configs>> {
    let mut all = BTreeMap::new();
    for names in Vec::from_iter(topics.keys().map(String::as_str)).chunks(ROWS_MAX) {
        let mut response =
            source.cluster.ask_any(&describe_request(Resource::Topic, names)).await?;
        response.results.retain(|it| it.error_code != ErrorCode::TopicAuthorizationFailed);
        all.extend(
            described(Resource::Topic, response)?
                .into_iter()
                .map(|(name, it)| (name, sort(it, state))),
        );
    }
    Ok(all)
}

fn sort(Described { own, of_broker, effective }: Described, state: &State) -> Configs {
    let mut configs = Configs::default();
    for (key, value) in effective.into_iter().filter(|(key, _)| {
        PINNED.contains(&key.as_str()) || own.contains_key(key) || of_broker.contains_key(key)
    }) {
        let reason = match () {
            () if LOCAL.iter().any(|it| key.starts_with(it)) => "this cluster decides it",
            () if (&*key, &*value) == ("max.message.bytes", "0") => "it fences the source",
            () if !state.accepts_topic_config(&key, &value) => "Purlin does not support it",
            () => {
                configs.copied.insert(key, value);
                continue;
            }
        };
        configs.left.push(format!("{key}={value}: {reason}"));
    }
    configs
}
