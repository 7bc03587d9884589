//! UnregisterBroker: takes a broker out of the cluster for good. KIP-500.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::NodeId;

request!(
    UnregisterBrokerRequest => UnregisterBrokerResponse,
    UnregisterBroker, 0..=0, flexible 0
);

schema! {
    /// Takes a broker out.
    struct UnregisterBrokerRequest {
        /// The broker.
        broker_id: NodeId, 0..;
    }

    /// Whether it is out.
    struct UnregisterBrokerResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The error message, if any.
        error_message: Option<Str>, 0.., nullable 0..;
    }
}
