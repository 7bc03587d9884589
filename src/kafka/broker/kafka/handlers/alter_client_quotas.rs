//! AlterClientQuotas: sets and removes quotas (KIP-546). Either all of an entity's changes apply,
//! or none of them.

use std::collections::BTreeSet;

use super::access_changes::{check_count, commit, outcome};
use super::resources::ResourceError;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ApiKey;
use purlin_base::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntryData, EntryResult,
};
use purlin_security::access::{Change, Entity, Quota, QuotaKind};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let mut seen = BTreeSet::new();
    let checked = request.entries.iter().map(|entry| {
        check_count(request.entries.len())?;
        read(entry, &mut seen).map_err(ResourceError::invalid_request)
    });
    let checked: Vec<Result<Vec<Change>, ResourceError>> = checked.collect();
    let changes = checked.iter().flatten().flatten().filter(|_| !request.validate_only).cloned();
    let changes = changes.collect();
    let committed = commit(broker, call, ApiKey::AlterClientQuotas, changes).await;
    let entries = request.entries.into_iter().zip(checked).map(|(entry, checked)| {
        let (error_code, error_message) = outcome(&checked.and(committed.clone()));
        EntryResult { error_code, error_message, entity: entry.entity, ..Default::default() }
    });
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}

/// Validates one entry, and returns its changes. `seen` has the entities of the earlier entries.
fn read(entry: &EntryData, seen: &mut BTreeSet<Entity>) -> Result<Vec<Change>, String> {
    let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
    let entity = Entity::from_parts(parts)?;
    if !seen.insert(entity.clone()) {
        return Err("the entity is named more than once in the request".to_owned());
    }
    let mut kinds = BTreeSet::new();
    let changes = entry.ops.iter().map(|op| {
        let entity = entity.clone();
        let kind = QuotaKind::from_key(&op.key)?;
        entity.check(kind)?;
        if !kinds.insert(kind) {
            return Err(format!("{} is given twice", kind.key()));
        }
        Ok(match op.remove {
            true => Change::RemoveQuota { entity, kind },
            false => Change::SetQuota(Quota { entity, kind, rate: kind.rate(op.value)? }),
        })
    });
    changes.collect()
}
