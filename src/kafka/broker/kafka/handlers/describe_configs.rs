//! DescribeConfigs: every config with its value, source and type (KIP-133, KIP-226, KIP-569).

mod explain;
mod in_force;

use super::estimates::{ROW_BYTES, TEXT_WEIGHT};
use super::resources::{self, ResourceError, Target, loggers, named};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::context::Context;
use crate::kafka::read_only::ReadOnlyMode;
use explain::Explainer;
use purlin_admin_api::tags::EXPLAIN_TAG;
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::restore::{COPY_SYNCED_CONFIG, HIDDEN_CONFIGS, REPLICAS_TARGET_CONFIG};
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::configs::{
    ConfigEntry, ConfigKind, ConfigResource, ConfigSource, ConfigSynonymValue, StaticConfigs,
    canonical,
};
use purlin_settings::broker::KEPT_SETTINGS;
use std::collections::HashMap;

const OUTDATED_MESSAGE: &str =
    "this node restarted without a quorum, so its configs may be outdated";

const TOO_LARGE_MESSAGE: &str =
    "the response would not fit the node's memory; ask for fewer resources";

/// About the length of a config's documentation.
const DOCUMENTATION_BYTES: usize = 160;

/// In the memory estimate, a resource counts as at least this many configs even if the request
/// names fewer, because all of its configs are looked up.
const ESTIMATED_CONFIGS_MIN: usize = 8;

/// Configs that are computed rather than set. Tools that copy a topic request them by name, and
/// they are not listed otherwise.
const DERIVED_CONFIGS: [&str; 3] = [REPLICAS_TARGET_CONFIG, COPY_SYNCED_CONFIG, KEPT_SETTINGS.name];

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let image = broker.context.metadata.image();
    let is_outdated =
        ReadOnlyMode::of(broker, call).is_some_and(|mode| mode.has_outdated_metadata());
    let explains = request.unknown_tagged_fields.get(EXPLAIN_TAG).is_some();
    let explainer = explains.then(|| Explainer::new(&broker.context, &image, call));
    let trim = |mut row: DescribeConfigsResourceResult| {
        if !request.include_synonyms {
            row.synonyms = Vec::new();
        }
        row.documentation.take_if(|_| !request.include_documentation);
        row
    };
    // The results for resources other than topics share a memory budget. Any name is a valid group
    // with configs, so a request could ask for any number of them. Topics need no budget, because
    // their number in the cluster is bounded.
    let mut bytes_left = broker.hooks.pools.responses.bytes();
    let results = request.resources.iter().map(|resource| {
        let mut result = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        if resource.resource_type != resources::TOPIC {
            if bytes_left == 0 {
                result.error_code = ErrorCode::PolicyViolation;
                result.error_message = Some(Str::from_static(TOO_LARGE_MESSAGE));
                return result;
            }
            bytes_left = bytes_left.saturating_sub(resource_bytes(
                &broker.context,
                &image,
                &request,
                resource,
            ));
        }
        match describe_resource(&broker.context, &image, resource, explainer.as_ref()) {
            // A node that restarted without a quorum only serves reads, and its configs may be
            // outdated. It still describes a broker's configs, because tools read those to identify
            // the node.
            _ if is_outdated && resource.resource_type != resources::BROKER => {
                result.error_code = ErrorCode::LeaderNotAvailable;
                result.error_message = Some(Str::from_static(OUTDATED_MESSAGE));
            }
            Ok(rows) => {
                let wanted = rows.into_iter().filter(|row| is_wanted(resource, &row.name));
                result.configs = wanted.map(trim).collect();
                result.configs.shrink_to_fit();
            }
            Err(refused) => {
                result.error_code = refused.code;
                result.error_message = Some(Str::from(refused.message));
            }
        }
        result
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

/// Merges the entries of a request that name the same resource into one, which asks for all their
/// keys.
pub(super) fn merge_repeats(requested: &mut Vec<DescribeConfigsResource>) {
    let mut indexes: HashMap<(i8, Str), usize> = HashMap::new();
    for resource in std::mem::take(requested) {
        let key = (resource.resource_type, resource.resource_name.clone());
        let index = *indexes.entry(key).or_insert(requested.len());
        let Some(first) = requested.get_mut(index) else {
            requested.push(resource);
            continue;
        };
        match (&mut first.configuration_keys, resource.configuration_keys) {
            (Some(keys), Some(more)) if !keys.is_empty() && !more.is_empty() => keys.extend(more),
            (keys, _) => *keys = None,
        }
    }
}

/// About the memory that the result for one resource takes.
pub(super) fn resource_bytes(
    context: &Context,
    image: &Image,
    request: &DescribeConfigsRequest,
    requested: &DescribeConfigsResource,
) -> usize {
    let state = image.state();
    let (count, stored) = match resolve_target(context, requested) {
        Ok(Target::Standard(resource)) => match &resource {
            ConfigResource::Topic(name) if image.topic_by_name(name.as_str()).is_none() => {
                return ROW_BYTES;
            }
            ConfigResource::Topic(_) => (purlin_settings::TOPIC.len(), state.configs(&resource)),
            _ => (purlin_settings::BROKER.len(), state.configs(&resource)),
        },
        // A "named" resource is a group or a client metrics subscription.
        Ok(Target::Named(resource)) => {
            (purlin_settings::GROUP.len(), state.named_configs(&resource))
        }
        Ok(Target::Loggers) => (purlin_settings::BROKER.len(), None),
        Err(_) => return ROW_BYTES,
    };
    let count = match requested.configuration_keys.as_ref().map_or(0, Vec::len) {
        0 => count,
        keys => keys.max(ESTIMATED_CONFIGS_MIN).min(count),
    };
    let values: usize = stored.into_iter().flat_map(|set| set.values()).map(String::len).sum();
    let copies = if request.include_synonyms { 2 } else { 1 };
    let documentation = if request.include_documentation { count * DOCUMENTATION_BYTES } else { 0 };
    copies * (count * ROW_BYTES + values * TEXT_WEIGHT) + documentation * TEXT_WEIGHT
}

/// Resolves the type and name of a requested resource.
fn resolve_target(
    context: &Context,
    requested: &DescribeConfigsResource,
) -> Result<Target, ResourceError> {
    let local_node = context.node_id;
    let standard = |kind, name: &str| resources::parse_resource_to_describe(kind, name, local_node);
    resources::target(requested.resource_type, &requested.resource_name, local_node, standard)
}

/// Whether the request asks for this config. Without keys, it asks for all but the hidden ones.
fn is_wanted(resource: &DescribeConfigsResource, name: &Str) -> bool {
    match &resource.configuration_keys {
        Some(keys) if !keys.is_empty() => keys.contains(name),
        _ => !HIDDEN_CONFIGS.iter().chain(&DERIVED_CONFIGS).any(|hidden| *hidden == &**name),
    }
}

fn describe_resource(
    context: &Context,
    image: &Image,
    requested: &DescribeConfigsResource,
    explainer: Option<&Explainer<'_>>,
) -> Result<Vec<DescribeConfigsResourceResult>, ResourceError> {
    Ok(match resolve_target(context, requested)? {
        Target::Standard(resource) => match explainer {
            Some(explainer) => {
                explainer.rows(&resource, entries(context, image, resource.clone())?)
            }
            None => entries(context, image, resource)?.into_iter().map(to_response_row).collect(),
        },
        Target::Named(resource) => named::describe(context, image, &resource),
        Target::Loggers => loggers::describe(),
    })
}

fn entries(
    context: &Context,
    image: &Image,
    resource: ConfigResource,
) -> Result<Vec<ConfigEntry>, ResourceError> {
    let statics = context.statics();
    let layers = |topic| image.config_layers(topic, context.node_id, &statics);
    match resource {
        ConfigResource::Topic(name) => {
            let topic = image.topic_by_name(name.as_str()).ok_or_else(|| {
                let message = format!("there is no topic '{name}'");
                ResourceError { code: ErrorCode::UnknownTopicOrPartition, message }
            })?;
            let mut entries =
                image.in_force(Some(topic), context.node_id, &statics, |all| all.describe_topic());
            entries.extend(
                replicas_target_entry(topic).into_iter().chain(copy_synced_entry(image, topic)),
            );
            Ok(entries)
        }
        ConfigResource::Broker(_) => {
            let mut entries = layers(None).describe_broker();
            entries.iter_mut().for_each(|entry| in_force::correct(context, image, entry));
            entries.extend(kept_settings_entry(image));
            Ok(entries)
        }
        // Of the defaults of all brokers, only what was set is listed.
        ConfigResource::BrokerDefault => {
            // A node's own static setting overrides a cluster-wide default that an upgrade has
            // stored. This node's static settings are left out, so that such a default is still
            // listed.
            let none = StaticConfigs::default();
            let all = image.config_layers(None, context.node_id, &none).describe_broker();
            Ok(all.into_iter().filter_map(cluster_default).collect())
        }
    }
}

/// The config that reports the replication factor that the topic grows to, if it has one.
fn replicas_target_entry(topic: &Topic) -> Option<ConfigEntry> {
    let doc = "The replication factor that the topic grows to as nodes join.";
    Some(derived_entry(REPLICAS_TARGET_CONFIG, topic.replenish_to()?.into(), doc))
}

/// The config that reports when a mirrored topic last had all records of its source.
fn copy_synced_entry(image: &Image, topic: &Topic) -> Option<ConfigEntry> {
    let synced = image.state().upstream_synced_at(topic)?;
    let doc = "When the copy last had all records of its source.";
    Some(derived_entry(COPY_SYNCED_CONFIG, synced.0, doc))
}

/// The config that lists the settings which an upgrade has stored, if there are any.
fn kept_settings_entry(image: &Image) -> Option<ConfigEntry> {
    let list = image.state().configs(&ConfigResource::BrokerDefault)?.get(KEPT_SETTINGS.name)?;
    Some(ConfigEntry {
        name: KEPT_SETTINGS.name,
        value: Some(list.clone()),
        source: ConfigSource::BrokerDefault,
        kind: ConfigKind::List,
        read_only: true,
        sensitive: false,
        doc: "The configs that an upgrade has stored and no user has set since.",
        synonyms: Vec::new(),
    })
}

/// Builds a read-only topic config with a computed value.
fn derived_entry(name: &'static str, value: i64, doc: &'static str) -> ConfigEntry {
    ConfigEntry {
        name,
        value: Some(value.to_string()),
        source: ConfigSource::Topic,
        kind: ConfigKind::Long,
        read_only: true,
        sensitive: false,
        doc,
        synonyms: Vec::new(),
    }
}

/// The entry with its cluster-wide default value, or `None` if no such default was set.
fn cluster_default(mut entry: ConfigEntry) -> Option<ConfigEntry> {
    entry.synonyms.retain(|synonym| synonym.source == ConfigSource::BrokerDefault);
    let set = entry.synonyms.first()?;
    entry.value = if entry.sensitive { None } else { set.value.clone() };
    entry.source = ConfigSource::BrokerDefault;
    Some(entry)
}

fn to_response_row(entry: ConfigEntry) -> DescribeConfigsResourceResult {
    let shown = |value: Option<String>| value.map(|value| Str::from(canonical(entry.kind, &value)));
    let synonym = |synonym: ConfigSynonymValue| DescribeConfigsSynonym {
        name: Str::from_static(synonym.name),
        value: shown(synonym.value),
        source: synonym.source as i8,
        ..Default::default()
    };
    DescribeConfigsResourceResult {
        name: Str::from_static(entry.name),
        value: shown(entry.value.filter(|_| !entry.sensitive)),
        read_only: entry.read_only,
        config_source: entry.source as i8,
        is_sensitive: entry.sensitive,
        synonyms: entry.synonyms.into_iter().map(synonym).collect(),
        config_type: entry.kind.wire(),
        documentation: Some(Str::from_static(entry.doc)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(resource_type: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResource {
        DescribeConfigsResource {
            resource_type,
            resource_name: Str::from(name),
            configuration_keys: keys.map(|keys| keys.iter().copied().map(Str::from).collect()),
            ..Default::default()
        }
    }

    #[test]
    fn a_resource_is_described_once_with_all_keys_that_were_asked_for() {
        let mut named = vec![
            requested(resources::TOPIC, "a", Some(&["x"])),
            requested(resources::GROUP, "a", Some(&["x"])),
            requested(resources::TOPIC, "a", Some(&["y"])),
            requested(resources::GROUP, "a", Some(&[])),
            requested(resources::GROUP, "a", Some(&["z"])),
        ];
        merge_repeats(&mut named);
        let topic = requested(resources::TOPIC, "a", Some(&["x", "y"]));
        assert_eq!(named, [topic, requested(resources::GROUP, "a", None)]);
    }
}
