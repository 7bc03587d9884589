//! Finds and creates the topics that a pipeline writes to, and reads topics' configs.

use super::error::Error;
use super::retention_configs::Retention;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::restore::{Ancestor, LINEAGE_CONFIG, RESTORE_CONFIG};
use purlin_client_core::admin::{NewTopic, Resource};
use purlin_client_core::requests::{TOPIC_RESOURCE, describe_configs, none_if};
use purlin_client_core::{Admin, Cluster};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A topic, with the settings that decide whether it accepts a record.
#[derive(Debug, Clone)]
pub(super) struct Topic {
    pub(super) name: Arc<str>,
    pub(super) partitions: usize,
    /// `max.message.bytes`.
    pub(super) batch_bytes_max: usize,
    /// Whether the topic is compacted, and so rejects records without a key.
    pub(super) is_compacted: bool,
    /// Whether retention deletes records; unknown without permission to read the settings.
    pub(super) expires: Option<bool>,
    /// The topic's retention. It is `None` without permission to read the configs.
    pub(super) retention: Option<Retention>,
    /// Whether the broker replaces the timestamp of each record with its own time.
    pub(super) sets_timestamps: bool,
}

/// A topic to create with the cluster's defaults.
pub(super) fn plain(name: &str, partitions: Option<i32>) -> NewTopic {
    NewTopic { name: name.to_owned(), partitions, ..NewTopic::default() }
}

/// The topic, if it exists.
pub(super) async fn find(cluster: &Arc<Cluster>, name: &str) -> Result<Option<Topic>, Error> {
    let info = match cluster.require_topic(name).await {
        Err(purlin_client_core::Error::UnknownTopic { .. }) => return Ok(None),
        result => result?,
    };
    let resource = Resource::Topic(name.to_owned());
    let configs = Admin::new(cluster.clone()).describe_configs(&resource, false).await;
    let configs = none_if(ErrorCode::TopicAuthorizationFailed, configs)?.unwrap_or_default();
    let config = |key: &str| configs.iter().find(|entry| entry.name == key)?.value.as_deref();
    let policy = config("cleanup.policy");
    let batch_bytes_max = config("max.message.bytes").and_then(|bytes| bytes.parse().ok());
    Ok(Some(Topic {
        name: Arc::from(name),
        partitions: info.partitions.len(),
        batch_bytes_max: batch_bytes_max
            .unwrap_or(purlin_base::limits::BATCH_BYTES_MAX_DEFAULT as usize),
        is_compacted: policy.is_some_and(|policy| policy.contains("compact")),
        expires: policy.map(|policy| policy.contains("delete")),
        retention: Retention::of(&configs),
        sets_timestamps: config("message.timestamp.type") == Some("LogAppendTime"),
    }))
}

/// The topic, created if it does not exist.
pub(super) async fn open(cluster: &Arc<Cluster>, topic: &NewTopic) -> Result<Topic, Error> {
    if let Some(existing) = find(cluster, &topic.name).await? {
        return Ok(existing);
    }
    let created = Admin::new(cluster.clone()).create_topic(topic, false).await;
    none_if(ErrorCode::TopicAlreadyExists, created)?;
    let pending = || Error::Outage(format!("topic {} is still being created", topic.name));
    find(cluster, &topic.name).await?.ok_or_else(pending)
}

/// Returns the topic's configs among `keys` that have a value, including those that the broker
/// lists only when they are asked for by name. Returns `None` without permission to read them.
pub(super) async fn configs(
    cluster: &Cluster,
    topic: &str,
    keys: &[&'static str],
) -> Result<Option<BTreeMap<String, String>>, Error> {
    let response = cluster.ask_any(&describe_configs(TOPIC_RESOURCE, &[topic], Some(keys))).await?;
    let what = format!("the settings of topic {topic}");
    let result = response.results.first();
    let result = result.ok_or_else(|| Error::Outage(format!("the broker left out {what}")))?;
    match result.error_code {
        ErrorCode::None => {}
        ErrorCode::TopicAuthorizationFailed => return Ok(None),
        code => return Err(purlin_client_core::Error::refused(what, code, None).into()),
    }
    let mut values = BTreeMap::new();
    for config in &result.configs {
        values.extend(
            config.value.as_deref().map(|value| (config.name.to_string(), value.to_owned())),
        );
    }
    Ok(Some(values))
}

/// Returns the topics from which `topic` was restored, or `None` without permission to read its
/// configs.
pub(super) async fn ancestors(
    cluster: &Cluster,
    topic: &str,
) -> Result<Option<Vec<Ancestor>>, Error> {
    let configs = configs(cluster, topic, &[LINEAGE_CONFIG, RESTORE_CONFIG]).await?;
    let Some(configs) = configs else { return Ok(None) };
    let value = |key: &str| configs.get(key).map_or("", String::as_str);
    if !value(RESTORE_CONFIG).is_empty() {
        return Err(Error::Outage(format!("topic {topic} is still being restored")));
    }
    Ok(Some(Ancestor::parse_all(value(LINEAGE_CONFIG))))
}
