//! ListConfigResources: lists the resources that can be configured (KIP-714, KIP-1142).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(
    ListConfigResourcesRequest => ListConfigResourcesResponse,
    ListConfigResources, 0..=1, flexible 0
);

schema! {
    /// Asks for the resources that can be configured. Version 0 lists only client metrics.
    struct ListConfigResourcesRequest {
        /// The kinds, by Kafka's numbers; empty for all.
        resource_types: Vec<i8>, 1..;
    }

    /// The names and kinds of the resources that can be configured, without their configs.
    struct ListConfigResourcesResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The resources.
        config_resources: Vec<ConfigResource>, 0..;
    }

    /// One resource.
    struct ConfigResource {
        /// Its name.
        resource_name: Str, 0..;
        /// Its kind; 16 stands for client metrics.
        resource_type: i8, 1.., default 16;
    }
}
