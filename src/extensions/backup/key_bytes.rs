//! Keeps the keys of Confluent's HTTP routes in their partitions after a restore.
//!
//! The default of `purlin.http.confluent.bytes.enable` was not always `true`. So a snapshot has the value
//! in force, besides the configs that are set.

use super::format::Snapshot;
use super::plan::Job;
use super::{Error, Session, kept};
use purlin_base::protocol::ErrorCode;
use purlin_client_core::bulk::{Change, Described, Resource, described};
use purlin_client_core::requests::none_if;
use purlin_settings::broker::{HTTP_CONFLUENT_BYTES_ENABLE, HTTP_IDEMPOTENCY_MS, KEPT_SETTINGS};
use serde::{Deserialize, Serialize};

pub(super) const SETTING: &str = HTTP_CONFLUENT_BYTES_ENABLE.name;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum KeyBytes {
    /// As they were sent. A snapshot without the value is from a cluster that had no other.
    #[default]
    Native,
    Confluent,
    /// The cluster has no such routes, or the user may not read its settings.
    Unknown,
}

impl KeyBytes {
    pub(super) fn of(is_enabled: bool) -> Self {
        if is_enabled { Self::Confluent } else { Self::Native }
    }

    fn named(value: &str) -> Self {
        Self::of(value.trim().eq_ignore_ascii_case("true"))
    }

    /// Those of the snapshot's cluster, and whether a config of that cluster set them.
    fn of_source(snapshot: &Snapshot) -> (Self, bool) {
        let saved = snapshot.configs.iter().find_map(|saved| saved.values.get(SETTING));
        (saved.map_or(snapshot.key_bytes, |value| Self::named(value)), saved.is_some())
    }

    /// Those of the cluster whose broker has these configs.
    pub(super) fn in_force(configs: &Described) -> Self {
        let values = &configs.effective;
        match values.get(SETTING) {
            Some(value) => Self::named(value),
            None if values.is_empty() => Self::Unknown,
            None => Self::Native,
        }
    }
}

/// What one broker says about the setting, and about what an upgrade has stored. It is empty if the
/// user may not read that.
pub(super) async fn broker_configs(session: &Session<'_>) -> Result<Described, Error> {
    let describe = async || {
        let brokers = session.admin.describe_cluster().await?.brokers;
        let Some(node) = brokers.iter().find(|broker| !broker.fenced).map(|broker| broker.id)
        else {
            return Ok(Default::default());
        };
        // Every release with these routes has the second.
        let keys = [SETTING, HTTP_IDEMPOTENCY_MS.name, KEPT_SETTINGS.name];
        let request = Resource::Cluster.request(&[&node.to_string()], Some(&keys));
        described(Resource::Cluster, session.call(node, &request).await?)
    };
    let found = session.retrying(Some(&[]), describe).await;
    let found = none_if(ErrorCode::ClusterAuthorizationFailed, found)?.unwrap_or_default();
    Ok(found.into_values().next().unwrap_or_default())
}

/// Whether a user has set the cluster's value, and not an upgrade.
fn is_chosen(configs: &Described) -> bool {
    configs.own.contains_key(SETTING) && !kept::listed(configs).iter().any(|name| name == SETTING)
}

/// The change that gives the target the source's bytes. A target with keys of its own keeps its bytes.
pub(super) async fn plan(
    job: &Job<'_>,
    target_cluster: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<Change>, Error> {
    let session = job.session;
    let snapshot = job.snapshot;
    let (wanted, was_set) = KeyBytes::of_source(snapshot);
    // An older command's backup of a new cluster lacks the value, so the cluster itself knows better.
    if wanted == KeyBytes::Unknown || (!was_set && snapshot.cluster == target_cluster) {
        return Ok(None);
    }
    let configs = broker_configs(session).await?;
    if [wanted, KeyBytes::Unknown].contains(&KeyBytes::in_force(&configs)) {
        return Ok(None);
    }
    let value = (wanted == KeyBytes::Confluent).to_string();
    let values = vec![(SETTING.to_owned(), Some(value.clone()))];
    let change = Change { resource: Resource::Cluster, name: String::new(), values };
    let target = session.retrying(Some(&[]), async || session.all_topics().await).await?;
    let is_restored = |name: &str| snapshot.topics.iter().any(|topic| topic.name == name);
    let is_new = target.topics.values().all(|topic| topic.internal || is_restored(&topic.name));
    // The user may lack the right, or the target the setting.
    if is_new
        && !is_chosen(&configs)
        && session.alter(std::slice::from_ref(&change), true).await.is_ok()
    {
        warnings.push(format!(
            "the target gets {SETTING}={value}, so that the keys of Confluent's HTTP routes keep their partitions"
        ));
        return Ok(Some(change));
    }
    warnings.push(format!(
        "the source had {SETTING}={value}, so keys that are written through Confluent's HTTP routes \
         can go to other partitions here"
    ));
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_client_core::bulk::ResourceConfigs;

    #[test]
    fn a_value_that_an_upgrade_stored_was_not_chosen() {
        let mut configs = Described::default();
        assert!(!is_chosen(&configs));
        configs.own.insert(SETTING.to_owned(), "false".to_owned());
        assert!(is_chosen(&configs));
        configs.own.insert(KEPT_SETTINGS.name.to_owned(), format!("another,{SETTING}"));
        assert!(!is_chosen(&configs));
    }

    #[test]
    fn a_snapshot_means_the_value_of_its_source_whatever_the_default_is() {
        let of_new = Snapshot { key_bytes: KeyBytes::of(true), ..Default::default() };
        let mut json = serde_json::to_value(&of_new).unwrap();
        let read = |json: &serde_json::Value| Snapshot::deserialize(json).unwrap();
        assert_eq!(KeyBytes::of_source(&read(&json)), (KeyBytes::Confluent, false));

        assert!(json.as_object_mut().unwrap().remove("key_bytes").is_some());
        assert_eq!(KeyBytes::of_source(&read(&json)), (KeyBytes::Native, false));

        // A migration stores the value, which counts even if the backup could not read the one in force.
        let values = [(SETTING.to_owned(), "false".to_owned())].into();
        let stored = ResourceConfigs { resource: Resource::Cluster, name: String::new(), values };
        let of_migrated =
            Snapshot { key_bytes: KeyBytes::Unknown, configs: vec![stored], ..Default::default() };
        assert_eq!(KeyBytes::of_source(&of_migrated), (KeyBytes::Native, true));
    }
}
