//! At a mirror's failover, extends the retention of its topics by the time that their source was
//! down. The outage is stored in a topic config as a pause: a period that does not count towards
//! the age of records.
//!
//! A mirrored topic deletes nothing while its source is gone, but its own retention applies once it
//! fails over. Without a pause, a failover after an outage longer than `retention.ms` would delete
//! the only copy of every record.

use crate::error::Result;
use crate::node::Task;
use crate::sync::topics;
use purlin_base::types::TimestampMs;
use purlin_base::types::pauses::{PAUSES_CONFIG, Pauses};
use purlin_base::types::retention::RetentionTime;
use purlin_base::types::version::Feature;
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigMap, ConfigOp, ConfigOpKind,
    State, Topic,
};
use purlin_settings::topic::{CLEANUP_POLICY, RETENTION_MS};
use std::collections::BTreeMap;

/// Extends the retention of each topic in `ending`, the topics that fail over, by the time since it
/// last had all records of its source. It must run before the topics accept writes, and can be
/// repeated.
///
/// Returns the topics whose config change was refused, with the causes. They must stay read-only.
pub(crate) async fn record_outages(
    task: &Task,
    ending: &[Topic],
) -> Result<BTreeMap<String, String>> {
    let image = task.node.image();
    let resources =
        Vec::from_iter(ending.iter().filter_map(|topic| outage(image.state(), topic, task.now())));
    if resources.is_empty() {
        return Ok(BTreeMap::new());
    }
    topics::propose(task, Command::AlterConfigs(AlterConfigs { resources, validate_only: false }))
        .await
}

/// Builds the config change that extends the retention of `topic`. Returns `None` if it needs none.
fn outage(state: &State, topic: &Topic, now: TimestampMs) -> Option<ConfigAlteration> {
    let link = state.mirrors().link(topic.id).filter(|link| !link.is_promoted)?;
    let since = link.topic_synced_at(topic);
    let resource = ConfigResource::Topic(topic.name.clone());
    let configs = state.configs(&resource);
    let (name, value) = if state.metadata_version().supports(Feature::RestoredRetention) {
        let mut pauses = configs.map(Pauses::of).unwrap_or_default();
        // A partition's fork is the offset at which its mirrored records end.
        let ends = topic.partitions().map(|(index, _)| link.fork(index).unwrap_or_default());
        pauses.push(since..now, ends.collect());
        (PAUSES_CONFIG, Some(pauses.value()).filter(|value| !value.is_empty())?)
    } else {
        (RETENTION_MS.name, raised_retention(configs?, now.since(since).0)?.to_string())
    };
    let set = ConfigOp { name: name.to_owned(), kind: ConfigOpKind::Set, value: Some(value) };
    Some(ConfigAlteration { resource, change: ConfigChange::Incremental(vec![set]) })
}

/// `retention.ms` plus the outage, which is set instead of a pause if the metadata version does not
/// support pauses. A mirrored topic always has `cleanup.policy` and `retention.ms` from its source.
/// A repeated call adds the outage again, which only keeps records for longer.
fn raised_retention(configs: &ConfigMap, outage_ms: i64) -> Option<i64> {
    let deletes = configs.get(CLEANUP_POLICY.name)?.contains("delete");
    let retention = RetentionTime::of(configs.get(RETENTION_MS.name)?.parse().ok()?, deletes)?;
    retention.is_shortened_by(outage_ms).then(|| retention.ms.saturating_add(outage_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_outage_raises_only_a_limited_retention() {
        let raised = |policy: &str, ms: &str, outage_ms| {
            let values = [(CLEANUP_POLICY.name, policy), (RETENTION_MS.name, ms)];
            let configs = values.map(|(name, value)| (name.to_owned(), value.to_owned()));
            raised_retention(&configs.into(), outage_ms)
        };
        assert_eq!(raised("compact,delete", "7000", 8_000), Some(15_000));
        assert_eq!(raised("delete", "7000", 5), None);
        assert_eq!([raised("delete", "-1", 8_000), raised("compact", "7000", 8_000)], [None, None]);
    }
}
