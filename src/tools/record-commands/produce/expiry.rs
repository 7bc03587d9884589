//! Makes `purlin produce` refuse records that are older than their topic's retention. The cluster
//! would acknowledge them, and delete them within minutes.

use purlin_admin_api::span;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::TimestampMs;
use purlin_base::types::retention::RetentionTime;
use purlin_client_core::admin::Resource;
use purlin_client_core::bulk::{Bulk, Configs};
use purlin_client_core::{Admin, Error};
use purlin_records::time::unit_mistaken_for_ms;
use purlin_settings::topic::{CLEANUP_POLICY, MESSAGE_TIMESTAMP_TYPE, RETENTION_MS};
use purlin_terminal::failure::Failure;

/// Kafka's default of `retention.ms`, which is assumed for a topic whose configs cannot be read.
const DEFAULT_RETENTION: RetentionTime = RetentionTime { ms: 7 * 24 * 3_600_000 };

/// Where the retention was found.
#[derive(Debug, Clone, Copy)]
pub(super) enum RetentionSource {
    /// The topic exists, and its configs were read.
    Topic,
    /// The topic is yet to be created, with the cluster's defaults.
    Defaults,
    /// The topic's retention could not be read, so `DEFAULT_RETENTION` is used.
    Assumed,
}

/// The age at which a topic deletes records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expiry {
    retention: RetentionTime,
    source: RetentionSource,
}

impl Expiry {
    /// Reads the topic's retention. Returns `None` if old timestamps do no harm, because the topic
    /// does not delete by age, or replaces timestamps with the log append time.
    pub(super) async fn of(bulk: &Bulk, topic: &str) -> Result<Option<Self>, Error> {
        let read = async || configs(&bulk.admin, topic).await;
        let (configs, source) = match bulk.retrying(Some(&[]), read).await {
            Err(error) if !error.is_retriable() => (Configs::new(), RetentionSource::Assumed),
            result => result?,
        };
        if !configs.contains_key(RETENTION_MS.name) {
            return Ok(Some(Self {
                retention: DEFAULT_RETENTION,
                source: RetentionSource::Assumed,
            }));
        }
        let kind = configs.get(MESSAGE_TIMESTAMP_TYPE.name);
        let keeps_timestamps = kind.is_none_or(|kind| kind != "LogAppendTime");
        let retention = retention(&configs).filter(|_| keeps_timestamps);
        Ok(retention.map(|retention| Self { retention, source }))
    }

    /// Fails if a record with this timestamp is already older than the retention.
    pub(super) fn check(self, topic: &str, timestamp_ms: i64) -> Result<(), Failure> {
        let now = SystemClock.now();
        if !self.retention.has_expired(TimestampMs(timestamp_ms), now) {
            return Ok(());
        }
        let age = span::rounded(now.0 - timestamp_ms);
        let retention = span::rounded(self.retention.ms);
        let (effect, remedy) = match self.source {
            RetentionSource::Topic => (
                format!("'{topic}' deletes records after {retention}"),
                format!("purlin topic alter {topic} -c retention.ms=-1 to keep such records"),
            ),
            RetentionSource::Defaults => (
                format!("a new topic deletes records after {retention}"),
                format!("purlin topic create {topic} -c retention.ms=-1 to keep such records"),
            ),
            RetentionSource::Assumed => (
                format!("'{topic}' may delete records after the usual {retention}"),
                "a login with DescribeConfigs on the topic, to check its retention".to_owned(),
            ),
        };
        let mut cause = format!("the timestamp {timestamp_ms} is {age} old, and {effect}");
        if let Some((unit, intended_ms)) = unit_mistaken_for_ms(timestamp_ms) {
            cause += &format!("; it looks like {unit}, which are {intended_ms} in milliseconds");
        }
        let next = format!(
            "{remedy}; or --timestamp -0s to give them the present time; or --allow-expired to send \
             them anyway"
        );
        Err(Failure::new(cause, next))
    }
}

/// The retention of a topic with these configs, or `None` if it does not delete records by age.
pub(super) fn retention(configs: &Configs) -> Option<RetentionTime> {
    let deletes = configs.get(CLEANUP_POLICY.name)?.contains("delete");
    RetentionTime::of(configs.get(RETENTION_MS.name)?.parse().ok()?, deletes)
}

/// The configs that the topic has, or that it would get.
pub(super) async fn configs(
    admin: &Admin,
    topic: &str,
) -> Result<(Configs, RetentionSource), Error> {
    match admin.describe_configs(&Resource::Topic(topic.to_owned()), false).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            match admin.configs_if_created(topic).await {
                // The topic exists, but the broker that was asked first does not know it yet. Its
                // error is returned, so that the caller can retry.
                Err(exists) if exists.code() == Some(ErrorCode::TopicAlreadyExists) => Err(error),
                configs => Ok((configs?, RetentionSource::Defaults)),
            }
        }
        entries => {
            let set = entries?.into_iter().filter_map(|entry| Some((entry.name, entry.value?)));
            Ok((set.collect_tree(), RetentionSource::Topic))
        }
    }
}
