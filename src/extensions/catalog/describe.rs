//! Builds the part of the catalog that comes from the cluster's metadata. The catalog is an object
//! in the bucket of tiered storage, with all that a restore needs besides records.

use purlin_backup::inventory::{INVENTORY, Kind};
use purlin_backup::tier::catalog::{Catalog, CatalogReceipt, CatalogTopic};
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_base::types::tier::TopicFacts;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_client_core::bulk::Resource;
use purlin_metadata::Image;
use purlin_metadata::state::configs::named::NamedResource;
use purlin_metadata::state::configs::share::DEAD_LETTER_AUTHOR;
use purlin_metadata::state::configs::{ConfigLayers, ConfigResource, StaticConfigs};
use purlin_metadata::state::receipts::Coverage;
use purlin_metadata::state::{ConfigMap, INTERNAL_TOPICS, Topic};
use purlin_settings::SingleLayer;
use purlin_settings::broker::KEPT_SETTINGS;
use purlin_settings::topic::CLEANUP_POLICY;
use std::collections::BTreeMap;

/// A mirrored topic that lags by less than this is not marked as lagging, so that its progress does
/// not change the catalog.
const COPY_LAG_MS_MAX: i64 = 600_000;

/// Returns a catalog with the topics, configs, users, memberships of users in access groups, ACLs
/// and quotas of `image`. `statics` are the settings with which `node` started.
pub(super) fn describe(
    image: &Image,
    node: NodeId,
    statics: &StaticConfigs,
    now: TimestampMs,
) -> Catalog {
    let mut catalog = Catalog::default();
    // `INVENTORY` lists every kind of state that is carried to another cluster.
    for kind in INVENTORY {
        match kind {
            Kind::Rights => catalog.set_access(image.state().access()),
            Kind::Settings => add_settings(&mut catalog, image, node, statics),
            Kind::Topics => catalog.topics = topics(image, node, statics, now),
            // `set_access` copies these together with the access rules.
            Kind::Memberships | Kind::Quotas => {}
            // The catalog's `Writer` adds these later, because they are not in the metadata.
            Kind::Schemas | Kind::Groups | Kind::Queues => {}
        }
    }
    // A receipt records a deletion, and whether the deleted records were uploaded first. The
    // catalog gets only the receipts of deleted topics. For a topic that still exists, the offsets
    // show which records are missing.
    let deleted =
        image.state().receipts().iter().filter(|(id, _)| image.topic_by_id(**id).is_none());
    for (id, receipt) in deleted {
        let row = CatalogReceipt {
            name: receipt.name.to_string(),
            created_ms: receipt.created,
            deleted_ms: receipt.at,
            is_saved: receipt.coverage == Coverage::Saved,
            failure: receipt.unsaved_warning(),
        };
        catalog.receipts.insert(id.to_string(), row);
    }
    catalog
}

/// Describes each topic that is not internal, by its id, with the configs that a restore needs.
fn topics(
    image: &Image,
    node: NodeId,
    statics: &StaticConfigs,
    now: TimestampMs,
) -> BTreeMap<String, CatalogTopic> {
    let state = image.state();
    let retention = |layers: &ConfigLayers<'_>| {
        let keys = purlin_settings::TOPIC.iter().filter(|setting| setting.protects_records());
        ConfigMap::of(keys.map(|row| (row.name().to_owned(), layers.topic_text(row))))
    };
    let node_layers = image.config_layers(None, node, statics);
    let no_statics = StaticConfigs::default();
    let restored_defaults =
        retention(&ConfigLayers { broker: None, statics: &no_statics, ..node_layers });
    // A restore does not bring back the nodes' own settings, so it would give a topic
    // `restored_defaults`. Where the value in force differs from that default, it is saved as a
    // config of each topic. A topic whose records are in the bucket has its `retention.*` values
    // saved even if they do not differ.
    let mut in_force = image.in_force(None, node, statics, retention);
    in_force.retain(|key, value| {
        key.starts_with("retention.")
            || key == CLEANUP_POLICY.name
            || restored_defaults.get(key) != Some(value)
    });
    let mut untiered = in_force.clone();
    let mut tiered = in_force.clone();
    untiered.retain(|key, value| restored_defaults.get(key) != Some(value));
    tiered.remove(CLEANUP_POLICY.name);

    let topics = image.topics().filter(|topic| !INTERNAL_TOPICS.contains(&topic.name.as_str()));
    let topics = topics.map(|source| {
        // A topic `has_snapshots` if it is not tiered, but is copied to the bucket for restore
        // points.
        let mut configs = if image.is_tiered(source) {
            &tiered
        } else if image.has_snapshots(source) {
            &in_force
        } else {
            &untiered
        }
        .clone();
        let topic_configs = state.configs(&ConfigResource::Topic(source.name.clone()));
        configs.extend(topic_configs.cloned().unwrap_or_default());
        let synced = state.mirrors().copy_synced_at(source);
        let synced = synced.filter(|time| now.since(*time).0 > COPY_LAG_MS_MAX);
        (source.id.to_string(), topic(source, configs, synced))
    });
    topics.collect_tree()
}

/// Adds the cluster's dynamic configs, except sensitive ones, and the configs of groups and client
/// metrics.
fn add_settings(catalog: &mut Catalog, image: &Image, node: NodeId, statics: &StaticConfigs) {
    let state = image.state();
    let mut values = state.configs(&ConfigResource::BrokerDefault).cloned().unwrap_or_default();
    // `kept` names the cluster configs that an upgrade has stored and that no user has set since.
    // Unlike other cluster configs, they yield to a node's own setting.
    catalog.kept = KEPT_SETTINGS.get(&SingleLayer(Some(&values)));
    if !values.is_empty() {
        let descriptions = image.config_layers(None, node, statics).describe_broker();
        values.retain(|key, _| {
            descriptions.iter().any(|config| config.name == key && !config.sensitive)
        });
    }
    catalog.add_configs(Resource::Cluster, "", values);
    catalog.set_confluent_bytes(state.is_confluent_bytes_enabled());
    for named in state.named_resources() {
        let resource = match named {
            NamedResource::Group(_) => Resource::Group,
            NamedResource::ClientMetrics(_) => Resource::ClientMetrics,
        };
        let mut values = state.named_configs(named).cloned().unwrap_or_default();
        values.remove(DEAD_LETTER_AUTHOR);
        catalog.add_configs(resource, named.name(), values);
    }
}

/// Describes one topic. `synced_ms` is set only for a mirrored topic that lags, and is when it last
/// had all records of its source.
fn topic(topic: &Topic, configs: ConfigMap, synced_ms: Option<TimestampMs>) -> CatalogTopic {
    let tiers =
        topic.partitions().filter_map(|(index, _)| Some((index.0, topic.bounds(index).tier?)));
    // A partition is retired if its tiering was turned off, so that it points to no manifest.
    let (uploaded, retired): (Vec<_>, Vec<_>) = tiers.partition(|(_, tier)| tier.pointer.is_some());
    CatalogTopic {
        facts: TopicFacts {
            name: topic.name.to_string(),
            created: topic.created_at,
            partitions: i32::try_from(topic.partition_count()).unwrap_or(i32::MAX),
            replication_factor: topic.replication_factor_intended(),
            configs,
        },
        uploaded: uploaded.into_iter().map(|(index, _)| index).collect(),
        retired: retired.into_iter().map(|(index, tier)| (index, tier.generation)).collect_tree(),
        synced_ms,
    }
}
