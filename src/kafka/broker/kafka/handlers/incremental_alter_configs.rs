//! IncrementalAlterConfigs: only the named configs change (KIP-339).

use super::resources::{self, ResourceError, ResourceRequest};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use purlin_metadata::state::{ConfigChange, ConfigOp, ConfigOpKind};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let requested = request.resources.into_iter().map(read).collect();
    let rows = resources::alter(broker, call, requested, request.validate_only).await;
    let rows = rows.into_iter().map(|row| AlterConfigsResourceResponse {
        error_code: row.error_code,
        error_message: row.error_message,
        resource_type: row.resource_type,
        resource_name: row.resource_name,
        ..Default::default()
    });
    IncrementalAlterConfigsResponse { responses: rows.collect(), ..Default::default() }
}

fn read(requested: AlterConfigsResource) -> ResourceRequest {
    let changes: Result<Vec<ConfigOp>, ResourceError> = requested.configs.iter().map(op).collect();
    let change = changes.map(ConfigChange::Incremental);
    ResourceRequest { kind: requested.resource_type, name: requested.resource_name, change }
}

fn op(config: &AlterableConfig) -> Result<ConfigOp, ResourceError> {
    let kind = match config.config_operation {
        0 => ConfigOpKind::Set,
        1 => ConfigOpKind::Delete,
        2 => ConfigOpKind::Append,
        3 => ConfigOpKind::Subtract,
        other => {
            let message = format!("there is no config operation {other}");
            return Err(ResourceError { code: ErrorCode::InvalidRequest, message });
        }
    };
    Ok(ConfigOp {
        name: config.name.as_str().to_owned(),
        kind,
        value: config.value.as_ref().map(|value| value.to_string()),
    })
}
