//! The configs of tiered storage, and Kafka's rules between them (KIP-405, KIP-950, KIP-1241).

use super::super::capacity::INTERNAL_TOPICS;
use super::super::model::{ConfigMap, State};
use super::super::response::{Refusal, RefusalKind};
use super::effective::ConfigLayers;
use super::{ConfigResource, defaults, remote_url};
use crate::limits::storage::DELETE_GRACE_MS;
use crate::types::TopicName;
use crate::types::point::{PIPELINES_TOPIC, SNAPSHOT_CONFIG};
use crate::types::restore::RESTORE_CONFIG;
use crate::types::tier::{Retention, TierConfig, TierSettings};
use crate::types::version::Feature;

pub const URL: &str = "purlin.remote.url";
pub const INSTANCE_CREDENTIALS: &str = "purlin.remote.instance.credentials";
pub const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
pub const CACHE_BYTES: &str = "purlin.remote.cache.bytes";
pub const UPLOAD_INTERVAL: &str = "purlin.remote.upload.interval.ms";
pub const SWEEP_INTERVAL: &str = "purlin.remote.sweep.interval.ms";
pub const DELETE_GRACE: &str = "purlin.remote.delete.grace.ms";
pub const COPY_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
pub const FETCH_RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";

pub(super) const DELETE_ATTACHED: &str = "purlin.remote.delete.attached";
const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

const UNLIMITED: i64 = -1;
/// A local retention that follows the total one.
const AS_TOTAL: i64 = -2;

fn is_set(configs: Option<&ConfigMap>, name: &str) -> bool {
    configs.and_then(|it| it.get(name)).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// Whether a topic with these configs is tiered.
pub(super) fn is_enabled(configs: Option<&ConfigMap>) -> bool {
    is_set(configs, ENABLE)
}

pub(crate) fn is_tiered(state: &State, topic: &TopicName) -> bool {
    is_enabled(state.configs(&ConfigResource::Topic(topic.clone())))
}

pub(crate) fn uses_bucket(state: &State, topic: &TopicName) -> bool {
    is_tiered(state, topic) || has_snapshots(state, topic)
}

/// Whether restore points copy the topic.
pub fn has_snapshots(state: &State, topic: &TopicName) -> bool {
    let configs = state.configs(&ConfigResource::Topic(topic.clone()));
    let by_default = topic.as_str() == PIPELINES_TOPIC
        && configs.is_none_or(|it| !it.contains_key(SNAPSHOT_CONFIG));
    (by_default || is_set(configs, SNAPSHOT_CONFIG)) && !is_enabled(configs)
}

pub(crate) fn deletes_attached(configs: Option<&ConfigMap>) -> bool {
    is_set(configs, DELETE_ATTACHED)
}

fn has_policy(layers: &ConfigLayers<'_>, policy: &str) -> bool {
    defaults::has_policy(&layers.topic_value("cleanup.policy"), policy)
}

/// The three limits by age, or the three by size.
#[derive(Clone, Copy)]
struct Limits {
    total: i64,
    local: i64,
    lag: i64,
}

impl Limits {
    fn read(layers: &ConfigLayers<'_>, [total, local, lag]: Names) -> Self {
        let number = |name| layers.topic_value(name).trim().parse().unwrap_or(UNLIMITED);
        Self { total: number(total), local: number(local), lag: number(lag) }
    }

    /// Defaults can change after a topic was validated, so each limit is capped by the next.
    fn resolved(self) -> Self {
        let lower = |a: i64, b: i64| [a, b].into_iter().filter(|it| *it >= 0).min();
        let local = lower(self.local, self.total).unwrap_or(UNLIMITED);
        let lag = lower(self.lag, local).unwrap_or(UNLIMITED);
        Self { total: self.total.max(UNLIMITED), local, lag }
    }
}

type Names = [&'static str; 3];
const BY_AGE: Names = ["retention.ms", "local.retention.ms", "remote.copy.lag.ms"];
const BY_SIZE: Names = ["retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes"];

/// The configs of a topic that is tiered.
pub(crate) fn config(layers: &ConfigLayers<'_>) -> TierConfig {
    let [ms, bytes] = [BY_AGE, BY_SIZE].map(|names| Limits::read(layers, names).resolved());
    let is_delayed = ms.lag != 0 && bytes.lag != 0 && (ms.lag > 0 || bytes.lag > 0);
    TierConfig {
        total: if has_policy(layers, "delete") {
            Retention { ms: ms.total, bytes: bytes.total }
        } else {
            Retention { ms: UNLIMITED, bytes: UNLIMITED }
        },
        local: Retention { ms: ms.local, bytes: bytes.local },
        copy_lag: is_delayed.then_some(Retention { ms: ms.lag, bytes: bytes.lag }),
        copy_disabled: is_set(layers.topic, COPY_DISABLE),
        deletes_attached: deletes_attached(layers.topic),
    }
}

/// A quota that is not set is `i64::MAX`.
pub(crate) fn settings(state: &State, layers: &ConfigLayers<'_>) -> TierSettings {
    let number = |name| layers.broker_number(name).unwrap_or(i64::MAX).unsigned_abs();
    let url = remote_url::in_force(state).or_else(|| remote_url::own(layers.statics));
    let by_default = state.bucket().has_grace_by_default().then_some(DELETE_GRACE_MS);
    let grace_ms =
        layers.broker_number(DELETE_GRACE).or(by_default).filter(|_| state.claims_bucket());
    TierSettings {
        url: url.map(str::to_owned),
        instance_credentials: layers.broker_flag(INSTANCE_CREDENTIALS) == Some(true),
        cache_bytes: number(CACHE_BYTES),
        upload_interval_ms: number(UPLOAD_INTERVAL),
        sweep_interval_ms: number(SWEEP_INTERVAL),
        grace_ms: grace_ms.map_or(0, i64::unsigned_abs),
        copy_rate_max: number(COPY_RATE),
        fetch_rate_max: number(FETCH_RATE),
    }
}

/// Checks a change of a topic's configs, whose values are valid one by one.
pub(super) fn check(
    state: &State,
    topic: &TopicName,
    current: &ConfigMap,
    next: &ConfigMap,
) -> Result<(), Refusal> {
    let refusal = |message| Refusal::new(RefusalKind::InvalidConfig, message);
    // Older binaries refuse every other spelling, even `FALSE`.
    if next.get(ENABLE).is_some_and(|value| value.trim() != "false") {
        state.metadata_version().require(Feature::Tiering, ENABLE).map_err(refusal)?;
    }
    let conflicts = |configs| defaults::in_cluster(state, configs, conflicts);
    let is_restored =
        [current, next].iter().any(|it| it.get(RESTORE_CONFIG).is_some_and(|it| !it.is_empty()));
    let is_compacted =
        next.get("cleanup.policy").is_some_and(|it| defaults::has_policy(it, "compact"));
    if is_set(Some(next), SNAPSHOT_CONFIG)
        && !is_set(Some(current), SNAPSHOT_CONFIG)
        && !is_restored
    {
        obstacle(state, topic, SNAPSHOT_CONFIG).map(refusal).map_or(Ok(()), Err)?;
    }
    let problem = match (is_enabled(Some(current)), is_enabled(Some(next))) {
        (true, false) if !is_set(Some(next), DELETE_ON_DISABLE) => Some(format!(
            "turning off {ENABLE} deletes the remote data: confirm with {DELETE_ON_DISABLE}=true, \
             or keep the data readable with {ENABLE}=true and {COPY_DISABLE}=true"
        )),
        (_, false) => None,
        (false, true) if obstacle(state, topic, ENABLE).is_some() => obstacle(state, topic, ENABLE),
        // Its source may have got conflicting defaults after the topic was validated.
        (_, true) if is_restored && !is_compacted => None,
        (false, true) => conflicts(next).into_iter().next(),
        // A conflict that came from a later default must not block other changes.
        (true, true) => {
            let known = conflicts(current);
            conflicts(next).into_iter().find(|it| !known.contains(it))
        }
    };
    problem.map(refusal).map_or(Ok(()), Err)
}

/// Why `config` cannot put the topic into the bucket.
fn obstacle(state: &State, topic: &TopicName, config: &str) -> Option<String> {
    if INTERNAL_TOPICS.contains(&topic.as_str()) {
        return Some(format!("{topic} is an internal topic, and cannot have {config}=true"));
    }
    remote_url::in_force(state).is_none().then(|| {
        format!(
            "{config}=true needs an object store: start the nodes with \
             --set {URL}=s3://BUCKET/PREFIX"
        )
    })
}

/// The rules that a tiered topic with these configs breaks.
fn conflicts(layers: &ConfigLayers<'_>) -> Vec<String> {
    let mut found = Vec::new();
    if has_policy(layers, "compact") {
        let whose = if layers.topic_sets("cleanup.policy") { "" } else { "the default " };
        found.push(format!(
            "a topic with {ENABLE}=true cannot be compacted, but {whose}cleanup.policy has \
             compact: set cleanup.policy=delete, or use {SNAPSHOT_CONFIG}=true instead"
        ));
    }
    for names @ [total_name, local_name, lag_name] in [BY_SIZE, BY_AGE] {
        let limits @ Limits { total, local, lag } = Limits::read(layers, names);
        if total >= 0 && (local == UNLIMITED || local > total) {
            found.push(format!(
                "{local_name} cannot be '{local}': it must not keep more than {total_name} ({total})"
            ));
        }
        let kept = limits.resolved().local;
        if (0..lag).contains(&kept) {
            found
                .push(format!("{lag_name} cannot be '{lag}': it is at most {local_name} ({kept})"));
        }
        if is_set(layers.topic, COPY_DISABLE) && ![AS_TOTAL, total].contains(&local) {
            found.push(format!(
                "{local_name} cannot be '{local}' with {COPY_DISABLE}=true, because nothing more \
                 is uploaded: set it to -2, or to {total_name} ({total})"
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests;
