//! Sends administrative requests to the controller, and follows it when it moves.

use crate::connection::Connection;
use crate::{Cluster, Error};
use purlin_base::protocol::{ErrorCode, Request};
use std::sync::Arc;

/// How many times an administrative request is sent again because the controller moved.
const CONTROLLER_ATTEMPTS_MAX: u32 = 20;

/// The timeout that a request gives the broker.
pub(super) fn timeout_ms(cluster: &Cluster) -> i32 {
    i32::try_from(cluster.options().request_timeout_ms).unwrap_or(i32::MAX)
}

/// Sends a request to the controller, and repeats it while `should_retry` finds in the response
/// that the controller has moved. A request whose outcome is unknown is not repeated.
pub(super) async fn call<R: Request>(
    cluster: &Arc<Cluster>,
    request: &R,
    should_retry: impl Fn(&R::Response) -> bool,
) -> Result<R::Response, Error> {
    let mut backoff = cluster.backoff();
    loop {
        let connection = connect(cluster).await?;
        let response = cluster.unless_gone(&connection, Vec::new, connection.call(request)).await?;
        if !should_retry(&response) || backoff.attempts() >= CONTROLLER_ATTEMPTS_MAX {
            return Ok(response);
        }
        backoff.wait().await;
        cluster.refresh(Some(&[])).await?;
    }
}

/// Connects to the controller or, if it cannot be reached, to any broker, since brokers pass
/// requests on.
async fn connect(cluster: &Arc<Cluster>) -> Result<Connection, Error> {
    match cluster.controller().await {
        Err(error) if error.is_retriable() => cluster.any_connection().await,
        result => result,
    }
}

/// Whether the code says that another node is the controller now.
pub(super) fn is_not_controller(code: ErrorCode) -> bool {
    code == ErrorCode::NotController
}
