//! Decides whether a restore gives the target cluster the source's value of
//! `purlin.http.confluent.bytes.enable`. That setting says how the Confluent-compatible HTTP routes
//! turn a record's key into bytes, and so decides the key's partition. The source is the cluster
//! that was backed up, and a snapshot is one backup of it.

use super::format::Snapshot;
use super::key_bytes::{KeyBytes, SETTING, broker_configs};
use super::{Error, Session, kept};
use purlin_client_core::bulk::{Change, Described, Resource};

/// The key encoding of the snapshot's cluster, and whether a config of that cluster set it.
fn of_source(snapshot: &Snapshot) -> (KeyBytes, bool) {
    let saved = snapshot.configs.iter().find_map(|saved| saved.values.get(SETTING));
    (saved.map_or(snapshot.key_bytes, |value| KeyBytes::named(value)), saved.is_some())
}

/// Whether the cluster's value was set by a user, rather than stored by an upgrade.
fn is_chosen(configs: &Described) -> bool {
    // When a default changes, an upgrade can store the old default as a config, so that the cluster
    // behaves as before. `kept::listed` names those configs.
    configs.own.contains_key(SETTING) && !kept::listed(configs).iter().any(|name| name == SETTING)
}

/// The change that gives the target the source's setting. A target keeps its own value if it has
/// other topics, or if a user has chosen that value.
pub(super) async fn plan(
    session: &Session<'_>,
    snapshot: &Snapshot,
    target_cluster: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<Change>, Error> {
    let (wanted, was_set) = of_source(snapshot);
    // If no config in the snapshot set the value, `wanted` may be wrong. Older releases of the
    // backup tool do not save the key encoding, so their snapshots read as `Native` even if the
    // cluster used `Confluent`. A restore into that same cluster therefore leaves the setting
    // alone.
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
    // The change is validated first, because the user may not be allowed to make it, or the target
    // may not know the setting.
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
    use purlin_settings::broker::KEPT_SETTINGS;
    use serde::Deserialize as _;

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
        assert_eq!(of_source(&read(&json)), (KeyBytes::Confluent, false));

        assert!(json.as_object_mut().unwrap().remove("key_bytes").is_some());
        assert_eq!(of_source(&read(&json)), (KeyBytes::Native, false));

        // A migration stores the value, which counts even if the backup could not read the one in
        // force.
        let values = [(SETTING.to_owned(), "false".to_owned())].into();
        let stored = ResourceConfigs { resource: Resource::Cluster, name: String::new(), values };
        let of_migrated =
            Snapshot { key_bytes: KeyBytes::Unknown, configs: vec![stored], ..Default::default() };
        assert_eq!(of_source(&of_migrated), (KeyBytes::Native, true));
    }
}
