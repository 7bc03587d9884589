//! UnregisterBroker: takes a node out of the cluster for good.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::errors;
use purlin_base::protocol::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_metadata::state::{Command, Response, UnregisterBroker};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let command = Command::UnregisterBroker(UnregisterBroker { node_id: request.broker_id });
    let (error_code, message) = match broker.context.metadata.propose(command).await {
        Ok(Response::UnregisterBroker(Ok(()))) => (ErrorCode::None, None),
        Ok(Response::UnregisterBroker(Err(refusal))) => {
            (errors::refusal_code(refusal.kind), Some(refusal.message))
        }
        Ok(other) => unreachable!("UnregisterBroker returned an unexpected result: {other:?}"),
        Err(error) => (errors::metadata_code(&error), Some(error.to_string())),
    };
    UnregisterBrokerResponse {
        error_code,
        error_message: message.map(Str::from),
        ..Default::default()
    }
}
