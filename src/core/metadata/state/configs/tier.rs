//! The configs of tiered storage, and Kafka's rules between them (KIP-405, KIP-950, KIP-1241).
//!
//! The *bucket* is the cluster's object store. A *restore point* is a state of the cluster that is
//! saved there. It can also include a *snapshot* of a topic that is not tiered: an uploaded copy of
//! its records. Configs are looked up in *layers*, from the topic's own down to the defaults.
//! `SingleLayer` has only the topic's own.

use super::super::migration::OldRule;
use super::super::response::{Refusal, RefusalKind};
use super::effective::ConfigLayers;
use super::resource::ConfigMap;
use super::{ConfigResource, defaults, remote_url};
use crate::state::model::{INTERNAL_TOPICS, State};
use purlin_base::types::TopicName;
use purlin_base::types::point::PIPELINES_TOPIC;
use purlin_base::types::restore::RESTORE_CONFIG;
use purlin_base::types::tier::{Retention, TierConfig, TierSettings};
use purlin_settings::broker::{self, REMOTE_URL};
use purlin_settings::topic::{
    REMOTE_LOG_COPY_DISABLE as COPY_DISABLE, REMOTE_LOG_DELETE_ON_DISABLE as DELETE_ON_DISABLE,
    REMOTE_SNAPSHOT_ENABLE as SNAPSHOT, REMOTE_STORAGE_ENABLE as ENABLE,
};
use purlin_settings::{Key, SingleLayer, Topic, topic};

const UNLIMITED: i64 = -1;
/// The value of `local.retention.*` that means "the same as `retention.*`".
const SAME_AS_TOTAL_RETENTION: i64 = -2;

/// Whether a topic with these configs is tiered.
pub(super) fn is_enabled(configs: Option<&ConfigMap>) -> bool {
    ENABLE.get(&SingleLayer(configs))
}

pub(crate) fn is_tiered(state: &State, topic: &TopicName) -> bool {
    is_enabled(state.configs(&ConfigResource::Topic(topic.clone())))
}

/// Whether the topic's records are uploaded, by tiering or as snapshots.
pub(crate) fn uses_bucket(state: &State, topic: &TopicName) -> bool {
    is_tiered(state, topic) || has_snapshots(state, topic)
}

/// Whether restore points include a snapshot of the topic. A tiered topic has none.
pub fn has_snapshots(state: &State, topic: &TopicName) -> bool {
    let configs = state.configs(&ConfigResource::Topic(topic.clone()));
    // The topic in which pipelines keep their state has snapshots unless they are turned off.
    let by_default = topic.as_str() == PIPELINES_TOPIC;
    SNAPSHOT.given(&SingleLayer(configs)).unwrap_or(by_default) && !is_enabled(configs)
}

/// Whether retention also deletes *attached* objects. Another cluster uploaded those, and a restore
/// made them part of this topic.
pub(crate) fn deletes_attached(configs: Option<&ConfigMap>) -> bool {
    topic::REMOTE_DELETE_ATTACHED.get(&SingleLayer(configs))
}

/// A topic's retention limits, either all in milliseconds or all in bytes.
#[derive(Clone, Copy)]
struct RetentionLimits {
    /// The retention of all data, local and remote (`retention.*`).
    total: i64,
    /// The retention of data on local disks (`local.retention.*`).
    local: i64,
    /// How far uploads may lag behind the log (`remote.copy.lag.*`).
    lag: i64,
}

impl RetentionLimits {
    fn read(layers: &ConfigLayers<'_>, [total, local, lag]: LimitKeys) -> Self {
        Self { total: total.get(layers), local: local.get(layers), lag: lag.get(layers) }
    }

    /// Caps `local` at `total`, and `lag` at `local`. Validation does not ensure that order,
    /// because defaults can change after a topic was validated.
    fn resolved(self) -> Self {
        let lower = |a: i64, b: i64| [a, b].into_iter().filter(|limit| *limit >= 0).min();
        let local = lower(self.local, self.total).unwrap_or(UNLIMITED);
        let lag = lower(self.lag, local).unwrap_or(UNLIMITED);
        Self { total: self.total.max(UNLIMITED), local, lag }
    }
}

/// The config keys of the total retention, the local retention and the copy lag, in that order.
type LimitKeys = &'static [Key<i64, Topic>; 3];
const BY_AGE: LimitKeys =
    &[topic::RETENTION_MS, topic::LOCAL_RETENTION_MS, topic::REMOTE_COPY_LAG_MS];
const BY_SIZE: LimitKeys =
    &[topic::RETENTION_BYTES, topic::LOCAL_RETENTION_BYTES, topic::REMOTE_COPY_LAG_BYTES];

/// The configs of a topic that is tiered.
pub(crate) fn config(layers: &ConfigLayers<'_>) -> TierConfig {
    let [ms, bytes] = [BY_AGE, BY_SIZE].map(|keys| RetentionLimits::read(layers, keys).resolved());
    let is_delayed = ms.lag != 0 && bytes.lag != 0 && (ms.lag > 0 || bytes.lag > 0);
    TierConfig {
        total: if topic::CLEANUP_POLICY.has(layers, "delete") {
            Retention { ms: ms.total, bytes: bytes.total }
        } else {
            Retention { ms: UNLIMITED, bytes: UNLIMITED }
        },
        local: Retention { ms: ms.local, bytes: bytes.local },
        copy_lag: is_delayed.then_some(Retention { ms: ms.lag, bytes: bytes.lag }),
        copy_disabled: COPY_DISABLE.get(layers),
    }
}

/// The node's settings for tiering. A quota that is not set is `i64::MAX`.
pub(crate) fn settings(state: &State, layers: &ConfigLayers<'_>) -> TierSettings {
    let url = remote_url::in_force(state).or_else(|| remote_url::local_url(layers.statics));
    let by_default =
        state.bucket().has_grace_by_default.then(|| broker::REMOTE_DELETE_GRACE_MS.default());
    let grace_ms = broker::REMOTE_DELETE_GRACE_MS.given(layers).or(by_default);
    TierSettings {
        url: url.map(str::to_owned),
        instance_credentials: broker::REMOTE_INSTANCE_CREDENTIALS.get(layers),
        cache_bytes: broker::REMOTE_CACHE_BYTES.get(layers),
        upload_interval_ms: broker::REMOTE_UPLOAD_INTERVAL_MS.get(layers),
        sweep_interval_ms: broker::REMOTE_SWEEP_INTERVAL_MS.get(layers),
        grace_ms: grace_ms.map_or(0, i64::unsigned_abs),
        copy_rate_max: broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND.get(layers),
        fetch_rate_max: broker::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND.get(layers),
    }
}

/// Checks the rules between a topic's configs when they change from `current` to `next`. Each value
/// has already been validated on its own.
pub(super) fn check(
    state: &State,
    topic: &TopicName,
    current: &ConfigMap,
    next: &ConfigMap,
) -> Result<(), Refusal> {
    let refusal = |message| Refusal::new(RefusalKind::InvalidConfig, message);
    // Earlier metadata versions refused tiering, and that rule holds until the cluster's metadata
    // version is raised.
    if state.old_rules().has(OldRule::TieringRefused)
        && next.get(ENABLE.name).is_some_and(|value| value.trim() != "false")
    {
        return Err(refusal(format!("{ENABLE} needs a later metadata version")));
    }
    let conflicts = |configs| defaults::with_cluster_wide_layers(state, configs, conflicts);
    let is_restored = [current, next]
        .iter()
        .any(|configs| configs.get(RESTORE_CONFIG).is_some_and(|value| !value.is_empty()));
    let is_compacted = topic::CLEANUP_POLICY.has(&SingleLayer(Some(next)), "compact");
    if SNAPSHOT.get(&SingleLayer(Some(next)))
        && !SNAPSHOT.get(&SingleLayer(Some(current)))
        && !is_restored
    {
        upload_refusal(state, topic, SNAPSHOT.name).map(refusal).map_or(Ok(()), Err)?;
    }
    let problem = match (is_enabled(Some(current)), is_enabled(Some(next))) {
        (true, false) if !DELETE_ON_DISABLE.get(&SingleLayer(Some(next))) => Some(format!(
            "turning off {ENABLE} deletes the remote data: confirm with {DELETE_ON_DISABLE}=true, \
             or keep the data readable with {ENABLE}=true and {COPY_DISABLE}=true"
        )),
        (_, false) => None,
        (false, true) if upload_refusal(state, topic, ENABLE.name).is_some() => {
            upload_refusal(state, topic, ENABLE.name)
        }
        // Conflicts between limits are accepted for a topic that is being restored. In its source
        // cluster, they may have come from defaults that changed after it was validated.
        (_, true) if is_restored && !is_compacted => None,
        (false, true) => conflicts(next).into_iter().next(),
        // Only new conflicts are refused, so that one caused by a changed default does not block
        // unrelated changes.
        (true, true) => {
            let existing = conflicts(current);
            conflicts(next).into_iter().find(|conflict| !existing.contains(conflict))
        }
    };
    problem.map(refusal).map_or(Ok(()), Err)
}

/// Why `config`, which uploads the topic to the bucket, cannot be enabled.
fn upload_refusal(state: &State, topic: &TopicName, config: &str) -> Option<String> {
    if INTERNAL_TOPICS.contains(&topic.as_str()) {
        return Some(format!("{topic} is an internal topic, and cannot have {config}=true"));
    }
    remote_url::in_force(state).is_none().then(|| {
        format!(
            "{config}=true needs an object store: start the nodes with \
             --set {REMOTE_URL}=s3://BUCKET/PREFIX"
        )
    })
}

/// The rules that a tiered topic with these configs breaks.
fn conflicts(layers: &ConfigLayers<'_>) -> Vec<String> {
    let mut problems = Vec::new();
    if topic::CLEANUP_POLICY.has(layers, "compact") {
        let is_set_on_topic = topic::CLEANUP_POLICY.given(&SingleLayer(layers.topic)).is_some();
        let whose = if is_set_on_topic { "" } else { "the default " };
        problems.push(format!(
            "a topic with {ENABLE}=true cannot be compacted, but {whose}cleanup.policy has \
             compact: set cleanup.policy=delete, or use {SNAPSHOT}=true instead"
        ));
    }
    for keys @ [total_name, local_name, lag_name] in [BY_SIZE, BY_AGE] {
        let limits @ RetentionLimits { total, local, lag } = RetentionLimits::read(layers, keys);
        if total >= 0 && (local == UNLIMITED || local > total) {
            problems.push(format!(
                "{local_name} cannot be '{local}': it must not keep more than {total_name} ({total})"
            ));
        }
        let local_limit = limits.resolved().local;
        if (0..lag).contains(&local_limit) {
            problems.push(format!(
                "{lag_name} cannot be '{lag}': it is at most {local_name} ({local_limit})"
            ));
        }
        if COPY_DISABLE.get(layers) && ![SAME_AS_TOTAL_RETENTION, total].contains(&local) {
            problems.push(format!(
                "{local_name} cannot be '{local}' with {COPY_DISABLE}=true, because nothing more \
                 is uploaded: set it to -2, or to {total_name} ({total})"
            ));
        }
    }
    problems
}

#[cfg(test)]
mod tests;
