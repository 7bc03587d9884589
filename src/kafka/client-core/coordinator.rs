//! The broker that coordinates a group or a transactional id: how the client finds it, and follows
//! it when it moves.

use crate::Error;
use crate::cluster::{Backoff, Cluster, Purpose};
use crate::connection::Connection;
use crate::requests::{GROUP_KEY, find_coordinator};
use purlin_base::protocol::{ErrorCode, Request, Str};
use purlin_base::types::NodeId;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Key type of FindCoordinator: a transactional id.
const TRANSACTION_KEY: i8 = 1;

/// The first backoff after CONCURRENT_TRANSACTIONS. It is short, because that error lasts only
/// while the previous transaction's markers are written.
pub(crate) const BUSY_BACKOFF_MS: u64 = 3;

/// Sends requests to a group's coordinator, whichever broker that is at the moment.
#[derive(Debug)]
pub struct Coordinator {
    pub(crate) cluster: Arc<Cluster>,
    /// The group id, or the transactional id.
    pub(crate) group: Str,
    /// FindCoordinator's key type, which says whether `group` is a group id or a transactional id.
    key_type: i8,
    /// The coordinator's node id, if it is cached.
    node: Mutex<Option<NodeId>>,
}

fn has_moved(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
}

impl Coordinator {
    pub fn new(cluster: Arc<Cluster>, group: &str) -> Self {
        Self { cluster, group: Str::from(group), key_type: GROUP_KEY, node: Mutex::default() }
    }

    pub(crate) fn of_transaction(cluster: Arc<Cluster>, transactional_id: &str) -> Self {
        Self { key_type: TRANSACTION_KEY, ..Self::new(cluster, transactional_id) }
    }

    /// The group or transactional id, for messages.
    pub(crate) fn subject(&self) -> String {
        match self.key_type {
            GROUP_KEY => format!("group '{}'", self.group),
            _ => format!("transactional id '{}'", self.group.escape_debug()),
        }
    }

    /// Turns a response's code into a result.
    pub(crate) fn check(&self, what: &str, code: ErrorCode) -> Result<(), Error> {
        if code.is_ok() { Ok(()) } else { Err(self.refusal(what, code)) }
    }

    /// The error for a request that the coordinator refused. `what` names the operation.
    fn refusal(&self, what: &str, code: ErrorCode) -> Error {
        Error::refused(format!("{what} of {}", self.subject()), code, None)
    }

    fn set_node(&self, node: Option<NodeId>) {
        *self.node.lock().expect("invariant: nothing panics under this lock") = node;
    }

    /// The coordinator's node id, which is looked up if it is not cached.
    pub async fn node(&self) -> Result<NodeId, Error> {
        let known = *self.node.lock().expect("invariant: nothing panics under this lock");
        match known {
            Some(node) => Ok(node),
            None => self.find().await,
        }
    }

    async fn find(&self) -> Result<NodeId, Error> {
        let response = self.cluster.ask_any(&find_coordinator(&self.group, self.key_type)).await?;
        // The response has one coordinator up to version 3, and a list from version 4.
        let (code, message, node) = match response.coordinators.first() {
            Some(coordinator) => {
                (coordinator.error_code, &coordinator.error_message, coordinator.node_id)
            }
            None => (response.error_code, &response.error_message, response.node_id),
        };
        if code.is_err() {
            let what = format!("looking for the coordinator of {}", self.subject());
            return Err(Error::refused(what, code, message.as_deref()));
        }
        self.set_node(Some(node));
        Ok(node)
    }

    async fn connection(&self) -> Result<Connection, Error> {
        let node = self.node().await?;
        match self.cluster.connection(node, Purpose::Control).await {
            Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
                self.cluster.refresh(Some(&[])).await?;
                self.cluster.connection(node, Purpose::Control).await
            }
            result => result,
        }
    }

    /// Sends the request once. `code` extracts the response's error code. After an error, or when
    /// the coordinator has moved, the next call looks up the coordinator again.
    pub(crate) async fn send_request<R: Request>(
        &self,
        request: &R,
        versions: RangeInclusive<i16>,
        timeout: Duration,
        code: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, Error> {
        let sending = async {
            let connection = self.connection().await?;
            let version = connection.version_of::<R>(*versions.end());
            if version.is_none_or(|version| version < *versions.start()) {
                let address = connection.address().clone();
                return Err(Error::Unsupported { address, what: R::KEY.name() });
            }
            let response = connection.call_within(request, timeout, *versions.end());
            self.cluster.unless_gone(&connection, Vec::new, response).await
        };
        let response = sending.await;
        if response.as_ref().map_or(true, |response| has_moved(code(response))) {
            self.set_node(None);
        }
        response
    }

    /// Sends the request, and retries after transient errors for up to one request timeout.
    pub async fn call<R: Request>(
        &self,
        what: &str,
        request: &R,
        versions: RangeInclusive<i16>,
        code: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, Error> {
        self.call_noting_in_doubt(what, request, versions, code, &mut false).await
    }

    /// As [`Self::call`]. Sets `is_in_doubt` if an attempt failed in a way that leaves open whether
    /// the coordinator applied it.
    pub(crate) async fn call_noting_in_doubt<R: Request>(
        &self,
        what: &str,
        request: &R,
        versions: RangeInclusive<i16>,
        code: impl Fn(&R::Response) -> ErrorCode,
        is_in_doubt: &mut bool,
    ) -> Result<R::Response, Error> {
        let mut busy_backoff = Backoff::new(BUSY_BACKOFF_MS);
        let timeout = Duration::from_millis(self.cluster.options().request_timeout_ms);
        let mut retry = self.cluster.retry();
        loop {
            let error = match self.send_request(request, versions.clone(), timeout, &code).await {
                Ok(response) => match code(&response) {
                    code if code.is_retriable() => self.refusal(what, code),
                    _ => return Ok(response),
                },
                Err(error) if error.is_retriable() => error,
                Err(error) => return Err(error),
            };
            let is_busy = error.code() == Some(ErrorCode::ConcurrentTransactions);
            *is_in_doubt |= !is_busy;
            if !retry.has_time() {
                return Err(error);
            }
            if is_busy { busy_backoff.wait().await } else { retry.pause().await }
        }
    }
}
