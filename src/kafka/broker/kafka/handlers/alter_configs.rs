//! AlterConfigs: the given configs replace all that were set (KIP-133).

use super::resources::{self, ResourceRequest};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};
use purlin_metadata::state::ConfigChange;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let requested = request.resources.into_iter().map(read).collect();
    let rows = resources::alter(broker, call, requested, request.validate_only).await;
    let rows = rows.into_iter().map(|row| AlterConfigsResourceResponse {
        error_code: row.error_code,
        error_message: row.error_message,
        resource_type: row.resource_type,
        resource_name: row.resource_name,
        ..Default::default()
    });
    AlterConfigsResponse { responses: rows.collect(), ..Default::default() }
}

/// Converts one resource of the request into a change that replaces all of its configs.
fn read(requested: AlterConfigsResource) -> ResourceRequest {
    let configs = requested.configs.iter().map(|config| {
        (config.name.as_str().to_owned(), config.value.as_ref().map(|value| value.to_string()))
    });
    let change = Ok(ConfigChange::Replace(configs.collect()));
    ResourceRequest { kind: requested.resource_type, name: requested.resource_name, change }
}
