//! ListConfigResources: lists the resources that have configs (KIP-1142). Version 0 lists only the
//! subscriptions to client metrics (KIP-714).

use super::resources::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_metadata::state::configs::named::NamedResource;

/// The resource types that can be listed.
const KINDS: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
/// First version whose request names resource types.
const KINDS_SINCE: i16 = 1;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let kinds = match &request.resource_types[..] {
        _ if call.version < KINDS_SINCE => &[CLIENT_METRICS],
        [] => &KINDS[..],
        kinds => kinds,
    };
    if !kinds.iter().all(|kind| KINDS.contains(kind)) {
        let error_code = ErrorCode::UnsupportedVersion;
        return ListConfigResourcesResponse { error_code, ..Default::default() };
    }
    let image = broker.context.metadata.image();
    let mut config_resources = Vec::new();
    let mut list = |resource_type, name: &str| {
        if kinds.contains(&resource_type) {
            let resource_name = Str::from(name);
            config_resources.push(ConfigResource {
                resource_name,
                resource_type,
                ..Default::default()
            });
        }
    };
    image.topics().for_each(|topic| list(TOPIC, topic.name.as_str()));
    for broker in image.brokers() {
        list(BROKER, &broker.id.to_string());
        list(BROKER_LOGGER, &broker.id.to_string());
    }
    for resource in image.state().named_resources() {
        let kind = if matches!(resource, NamedResource::Group(_)) { GROUP } else { CLIENT_METRICS };
        list(kind, resource.name());
    }
    ListConfigResourcesResponse { config_resources, ..Default::default() }
}
