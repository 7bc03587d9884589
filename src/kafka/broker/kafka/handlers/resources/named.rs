//! Describes and alters the configs of groups and client metrics subscriptions, which together are
//! called *named resources*.

use super::ResourceError;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::context::Context;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use purlin_metadata::Image;
use purlin_metadata::state::configs::named::{self, NamedResource};
use purlin_metadata::state::configs::{ConfigSource, canonical};
use purlin_metadata::state::{ConfigChange, ConfigMap, RefusalKind};
use purlin_settings::Setting;

/// Kafka's numbers for the sources of these configs.
const SOURCE_CLIENT_METRICS: i8 = 7;
const SOURCE_GROUP: i8 = 8;

/// The most attempts at one change. A change is validated against this node's metadata, which may
/// be stale, so a conflict is retried with newer metadata.
const ATTEMPTS_MAX: usize = 5;

/// Every config of the resource, with its synonyms and documentation.
pub(in super::super) fn describe(
    context: &Context,
    image: &Image,
    resource: &NamedResource,
) -> Vec<DescribeConfigsResourceResult> {
    let unset = ConfigMap::new();
    let set = image.state().named_configs(resource).unwrap_or(&unset);
    let resource_source = if matches!(resource, NamedResource::Group(_)) {
        SOURCE_GROUP
    } else {
        SOURCE_CLIENT_METRICS
    };
    let statics = context.statics();
    let broker = image.config_layers(None, context.node_id, &statics).describe_broker();
    let row = |definition: &'static Setting| {
        let synonym = |name, value: Option<&str>, source| DescribeConfigsSynonym {
            name: Str::from_static(name),
            value: value.map(|value| Str::from(canonical(definition.kind, value))),
            source,
            ..Default::default()
        };
        let value = set
            .get(definition.name())
            .map(|value| synonym(definition.name(), Some(value), resource_source));
        let inherited = broker
            .iter()
            .filter(|entry| definition.synonyms.iter().any(|synonym| synonym.name == entry.name))
            .flat_map(|entry| &entry.synonyms)
            .map(|layer| synonym(layer.name, layer.value.as_deref(), layer.source as i8));
        let synonyms: Vec<_> = value.into_iter().chain(inherited).collect();
        let default = synonym(definition.name(), definition.default, ConfigSource::Default as i8);
        let in_force = synonyms.first().cloned().unwrap_or(default);
        DescribeConfigsResourceResult {
            name: Str::from_static(definition.name()),
            value: in_force.value,
            config_source: in_force.source,
            synonyms,
            config_type: definition.kind.wire(),
            documentation: Some(Str::from_static(definition.doc)),
            ..Default::default()
        }
    };
    resource.definitions(set).map(row).collect()
}

/// Checks that the caller may configure one more group or subscription. `count` is the number that
/// have configs already. Once it exceeds three quarters of `RESOURCES_MAX`, users who have added
/// many are refused.
fn check_may_add_resource(node: &Broker, call: &Call, count: usize) -> Result<(), ResourceError> {
    let is_nearly_full = count > named::RESOURCES_MAX / 4 * 3;
    if node.context.coordinators.admit(call.owner(&call.client_host), 0, is_nearly_full) {
        return Ok(());
    }
    let message = "this user may configure no more groups; delete unused configs".to_owned();
    Err(ResourceError { code: purlin_base::protocol::ErrorCode::PolicyViolation, message })
}

/// Applies the changes, and returns one outcome for each.
pub(super) async fn alter(
    node: &Broker,
    call: &Call,
    changes: &[(NamedResource, ConfigChange)],
    validate_only: bool,
) -> Vec<Result<(), ResourceError>> {
    let context = &node.context;
    let mut outcomes = vec![Ok(()); changes.len()];
    let mut pending: Vec<usize> = (0..changes.len()).collect();
    for _ in 0..ATTEMPTS_MAX {
        let image = context.metadata.image();
        let statics = context.statics();
        let broker = image.config_layers(None, context.node_id, &statics);
        let mut indexes = Vec::new();
        let mut updates = Vec::new();
        let count = image.state().named_resources().count();
        for index in std::mem::take(&mut pending) {
            let (resource, change) = &changes[index];
            let checked = async {
                let mut update = named::validate(image.state(), &broker, resource, change)?;
                if update.creates_resource() && !validate_only && call.access.is_restricted() {
                    check_may_add_resource(node, call, count + updates.len())?;
                }
                // A share group can have a topic for dead letters, the records that it gives up on.
                // The "author" is the user with whose rights they are written.
                let letters = update.dead_letters(&broker);
                update.set_author(
                    super::dead_letters::author(node, call, resource.name(), change, letters)
                        .await?,
                );
                Ok(update)
            };
            match checked.await {
                Ok(update) => {
                    indexes.push(index);
                    updates.push(update);
                }
                Err(refusal) => outcomes[index] = Err(refusal),
            }
        }
        if validate_only || updates.is_empty() {
            break;
        }
        match context.metadata.set_named_configs(updates).await {
            Ok(results) => {
                for (index, result) in indexes.into_iter().zip(results) {
                    if result.as_ref().is_err_and(|why| why.kind == RefusalKind::NotAttempted) {
                        pending.push(index);
                    }
                    outcomes[index] = result.map_err(ResourceError::from);
                }
            }
            Err(error) => {
                let refused = ResourceError::from(error);
                indexes.into_iter().for_each(|index| outcomes[index] = Err(refused.clone()));
            }
        }
    }
    outcomes
}
