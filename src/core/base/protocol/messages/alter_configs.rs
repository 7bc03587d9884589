//! AlterConfigs: replace all settings of topics and brokers. Superseded by IncrementalAlterConfigs.
//! KIP-133.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(AlterConfigsRequest => AlterConfigsResponse, AlterConfigs, 0..=2, flexible 2);

schema! {
    /// Replaces settings.
    struct AlterConfigsRequest {
        /// The topics and brokers.
        resources: Vec<AlterConfigsResource>, 0..;
        /// Check only, and change nothing.
        validate_only: bool, 0..;
    }

    /// A topic or broker to change.
    struct AlterConfigsResource {
        /// 2: topic; 4: broker; others by Kafka's numbers.
        resource_type: i8, 0..;
        /// The topic's name or the broker's id.
        resource_name: Str, 0..;
        /// The settings.
        configs: Vec<AlterableConfig>, 0..;
    }

    /// A setting.
    struct AlterableConfig {
        /// The name.
        name: Str, 0..;
        /// The value.
        value: Option<Str>, 0.., nullable 0..;
    }

    /// The result for each resource.
    struct AlterConfigsResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// The results, in the order of the request.
        responses: Vec<AlterConfigsResourceResponse>, 0..;
    }

    /// The result for one resource.
    struct AlterConfigsResourceResponse {
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The error message, if any.
        error_message: Option<Str>, 0.., nullable 0..;
        /// 2: topic; 4: broker; others by Kafka's numbers.
        resource_type: i8, 0..;
        /// The topic's name or the broker's id.
        resource_name: Str, 0..;
    }
}
