//! A kept config is a cluster config that no user has chosen, but that an upgrade has stored. The
//! config `KEPT_SETTINGS` lists their names. This module makes a restore preserve that list.
//!
//! The distinction matters: a node's own setting overrides a kept config, an AlterConfigs that
//! omits it does not remove it, and mirrors treat it as a default. A backup's snapshot stores the
//! list in a field of its own. If the list were among the snapshot's configs, an older release
//! would restore it like any other config, and the *target* (the cluster that is restored into)
//! would refuse it.

use super::format::Snapshot;
use super::{Error, Session, key_bytes};
use purlin_client_core::bulk::{Change, Described, Resource};
use purlin_settings::SingleLayer;
use purlin_settings::broker::KEPT_SETTINGS;

/// The keys that a broker lists as stored by an upgrade.
pub(super) fn listed(configs: &Described) -> Vec<String> {
    KEPT_SETTINGS.get(&SingleLayer(Some(&configs.own)))
}

/// Extends the restore's planned change of the cluster configs. The target then lists as kept those
/// configs that no user of the backed-up cluster had set.
pub(super) async fn plan(
    session: &Session<'_>,
    snapshot: &Snapshot,
    changes: &mut [Change],
) -> Result<(), Error> {
    if let Some(change) = changes.iter_mut().find(|change| change.resource == Resource::Cluster) {
        add_list(change, snapshot, listed(&key_bytes::broker_configs(session).await?));
    }
    Ok(())
}

/// Adds the new value of `KEPT_SETTINGS` to `change`. That value replaces the target's current
/// `list`, so it repeats the names in `list` that the change does not set.
fn add_list(change: &mut Change, snapshot: &Snapshot, mut list: Vec<String>) {
    let saved = snapshot.configs.iter().find(|saved| saved.resource == Resource::Cluster);
    let was_chosen = |key: &String| {
        saved.is_some_and(|saved| saved.values.contains_key(key)) && !snapshot.kept.contains(key)
    };
    let keys = || change.values.iter().map(|(key, _)| key);
    if keys().all(was_chosen) {
        return;
    }
    list.retain(|kept| keys().all(|key| key != kept));
    list.extend(keys().filter(|key| !was_chosen(key)).cloned());
    change.values.push((KEPT_SETTINGS.name.to_owned(), Some(list.join(","))));
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_client_core::bulk::ResourceConfigs;

    /// The list that a change of these keys gets, in a target that lists `own`.
    fn list_for(keys: &[&str], own: &[&str]) -> Option<String> {
        let values = ["chosen", "stored"].map(|key| (key.to_owned(), "1".to_owned())).into();
        let saved = ResourceConfigs { resource: Resource::Cluster, name: String::new(), values };
        let kept = vec!["stored".to_owned()];
        let snapshot = Snapshot { configs: vec![saved], kept, ..Default::default() };
        let values = keys.iter().map(|key| ((*key).to_owned(), Some("1".to_owned()))).collect();
        let mut change = Change { resource: Resource::Cluster, name: String::new(), values };
        add_list(&mut change, &snapshot, own.iter().copied().map(str::to_owned).collect());
        change.values.into_iter().find(|(key, _)| key == KEPT_SETTINGS.name)?.1
    }

    #[test]
    fn a_restore_lists_what_nobody_chose_and_keeps_the_targets_list() {
        assert_eq!(list_for(&["chosen"], &["own"]), None);
        assert_eq!(list_for(&["chosen", "stored"], &[]).unwrap(), "stored");
        assert_eq!(list_for(&["chosen", "stored"], &["chosen", "own"]).unwrap(), "own,stored");
        // The source had this value as its default.
        assert_eq!(list_for(&["default"], &["default"]).unwrap(), "default");
    }
}
