//! The HTTP routes that are compatible with Confluent's REST Proxy have two modes of turning a
//! record's key into bytes. This module saves the cluster's mode in a backup. The bytes choose the
//! partition, so a restored cluster needs the same mode for a key to stay in its partition.
//!
//! The mode is set by `purlin.http.confluent.bytes.enable`, whose default was not always `true`. So
//! each snapshot of a backup stores the effective value, even if no config sets it.

use super::{Error, Session};
use purlin_base::protocol::ErrorCode;
use purlin_client_core::bulk::{Described, Resource, described};
use purlin_client_core::requests::none_if;
use purlin_settings::broker::{HTTP_CONFLUENT_BYTES_ENABLE, HTTP_IDEMPOTENCY_MS, KEPT_SETTINGS};
use serde::{Deserialize, Serialize};

pub(super) const SETTING: &str = HTTP_CONFLUENT_BYTES_ENABLE.name;

/// How Confluent's HTTP routes turn a key into the bytes that choose its partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum KeyBytes {
    /// Keys are stored as they were sent. A snapshot without the value is from a cluster that had
    /// no other mode.
    #[default]
    Native,
    /// Keys are converted to the bytes that Confluent's REST Proxy would store.
    Confluent,
    /// The cluster has no such routes, or the user may not read its settings.
    Unknown,
}

impl KeyBytes {
    pub(super) fn of(is_enabled: bool) -> Self {
        if is_enabled { Self::Confluent } else { Self::Native }
    }

    /// The mode that this value of `SETTING` selects.
    pub(super) fn named(value: &str) -> Self {
        Self::of(value.trim().eq_ignore_ascii_case("true"))
    }

    /// The mode of the cluster whose broker has these configs.
    pub(super) fn in_force(configs: &Described) -> Self {
        let values = &configs.effective;
        match values.get(SETTING) {
            Some(value) => Self::named(value),
            None if values.is_empty() => Self::Unknown,
            None => Self::Native,
        }
    }
}

/// One broker's values of `SETTING` and of `KEPT_SETTINGS`, which lists the configs that an upgrade
/// has stored. The result is empty if the user may not read the broker's configs.
pub(super) async fn broker_configs(session: &Session<'_>) -> Result<Described, Error> {
    let describe = async || {
        let brokers = session.admin.describe_cluster().await?.brokers;
        let Some(node) = brokers.iter().find(|broker| !broker.fenced).map(|broker| broker.id)
        else {
            return Ok(Default::default());
        };
        // `HTTP_IDEMPOTENCY_MS` is requested too, because every release with these routes has it.
        // An empty response then means that the routes are missing or the configs are hidden.
        let keys = [SETTING, HTTP_IDEMPOTENCY_MS.name, KEPT_SETTINGS.name];
        let request = Resource::Cluster.request(&[&node.to_string()], Some(&keys));
        described(Resource::Cluster, session.call(node, &request).await?)
    };
    let configs = session.retrying(Some(&[]), describe).await;
    let configs = none_if(ErrorCode::ClusterAuthorizationFailed, configs)?.unwrap_or_default();
    Ok(configs.into_values().next().unwrap_or_default())
}
