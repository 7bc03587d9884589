//! DescribeClientQuotas: the quotas of the entities that match a filter (KIP-546).

use std::collections::BTreeMap;

use super::access_changes::{applied, outcome};
use super::resources::ResourceError;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData,
    EntryData, ValueData,
};
use purlin_security::access::{Entity, EntityName, EntityType, Rules};

/// The wire values of a filter component's match type: an exact name, the default entity, or any.
const MATCH_NAME: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// The parts (user, client id or IP address) that a matching entity must have, each with its
/// required name. `None` accepts any name, and also the default entity.
type Filter = BTreeMap<EntityType, Option<EntityName>>;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let filter = read(&request.components).map_err(ResourceError::invalid_request);
    let (error_code, error_message) = outcome(&filter);
    let entries = filter.ok().map(|filter| list(&applied(broker), &filter, request.strict));
    DescribeClientQuotasResponse { error_code, error_message, entries, ..Default::default() }
}

fn read(components: &[ComponentData]) -> Result<Filter, String> {
    let mut filter = Filter::new();
    for component in components {
        let kind = EntityType::from_key(&component.entity_type)?;
        let name = match (component.match_type, component._match.as_deref()) {
            (MATCH_NAME, name @ Some(_)) | (MATCH_DEFAULT, name @ None) => Some(kind.name(name)?),
            (MATCH_ANY, None) => None,
            _ => return Err("match type 0 needs a name; types 1 and 2 take none".to_owned()),
        };
        if filter.insert(kind, name).is_some() {
            return Err(format!("entity type {} is given twice", kind.key()));
        }
    }
    if filter.len() > 1 && filter.contains_key(&EntityType::Ip) {
        return Err("an ip filter cannot be combined with user or client-id".to_owned());
    }
    Ok(filter)
}

/// The matching entities with their quotas. With `is_strict`, an entity must have no part that the
/// filter does not name.
fn list(rules: &Rules, filter: &Filter, is_strict: bool) -> Vec<EntryData> {
    let matches = |entity: &Entity| {
        EntityType::ALL.into_iter().all(|kind| match (filter.get(&kind), entity.part(kind)) {
            (None, part) => part.is_none() || !is_strict,
            (Some(wanted), Some(name)) => wanted.as_ref().is_none_or(|wanted| wanted == name),
            (Some(_), None) => false,
        })
    };
    let mut values_by_entity: BTreeMap<&Entity, Vec<ValueData>> = BTreeMap::new();
    for (entity, kind, rate) in rules.quotas().filter(|(entity, ..)| matches(entity)) {
        let key = Str::from_static(kind.key());
        values_by_entity.entry(entity).or_default().push(ValueData {
            key,
            value: rate.get(),
            ..Default::default()
        });
    }
    let part = |(kind, name): (&str, Option<&str>)| EntityData {
        entity_type: kind.into(),
        entity_name: name.map(Str::from),
        ..Default::default()
    };
    let entries = values_by_entity.into_iter().map(|(entity, values)| EntryData {
        entity: entity.parts().map(part).collect(),
        values,
        ..Default::default()
    });
    entries.collect()
}
