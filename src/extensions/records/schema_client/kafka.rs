//! Sends requests to the cluster's own schema registry over the Kafka port, in a tagged field of
//! DescribeCluster.

use super::Error;
use super::transport::AttemptError;
use crate::limits::schema_client::ATTEMPT_MS_MAX;
use purlin_admin_api::registry::{Reply, Request};
use purlin_admin_api::tags::REGISTRY_TAG;
use purlin_client_core::connection::Connection;
use purlin_client_core::{Address, Cluster, requests};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The transport that carries registry requests over a Kafka connection.
pub(super) struct Kafka {
    cluster: Arc<Cluster>,
    /// A dedicated connection. Responses arrive in order, so a registry request that waits for a
    /// failover would delay others on a shared one.
    connection: Mutex<Option<Connection>>,
}

impl Kafka {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, connection: Mutex::default() }
    }

    /// Returns the addresses to try: those of the known brokers, or else the bootstrap addresses.
    pub(super) fn nodes(&self) -> Vec<String> {
        let brokers = self.cluster.snapshot().brokers;
        if brokers.is_empty() {
            return self.cluster.options().bootstrap.iter().map(Address::to_string).collect();
        }
        brokers.values().map(|broker| broker.address.to_string()).collect()
    }

    /// Refreshes the brokers' addresses. An error is ignored, because the known addresses can be
    /// tried again.
    pub(super) async fn refresh(&self) {
        let _ = self.cluster.refresh(Some(&[])).await;
    }

    pub(super) async fn send(&self, node: &str, request: &Request) -> Result<Reply, AttemptError> {
        let connection = self.connection(node).await?;
        let describe_cluster = requests::command(REGISTRY_TAG, request);
        let limit = Duration::from_millis(ATTEMPT_MS_MAX);
        let response = match connection.call_within(&describe_cluster, limit, i16::MAX).await {
            Ok(response) => response,
            Err(purlin_client_core::Error::Unsupported { .. }) => {
                return Err(AttemptError::Final(Error::Absent));
            }
            Err(error) => return Err(AttemptError::Interrupted(error.to_string())),
        };
        // Kafka and earlier releases ignore the field.
        let json = response.unknown_tagged_fields.get(REGISTRY_TAG);
        serde_json::from_slice(json.ok_or(AttemptError::Final(Error::Absent))?)
            .map_err(|error| AttemptError::Interrupted(format!("a malformed reply: {error}")))
    }

    async fn connection(&self, node: &str) -> Result<Connection, AttemptError> {
        // The address is looked up among the known ones before it is parsed, because a client that
        // runs inside a node has broker addresses that cannot be parsed from text.
        let brokers = self.cluster.snapshot().brokers;
        let mut known =
            brokers.values().map(|broker| &broker.address).chain(&self.cluster.options().bootstrap);
        let known = known.find(|address| address.to_string() == node).cloned();
        let address = known
            .map_or_else(|| Address::parse(node), Ok)
            .map_err(|error| AttemptError::Unreachable(error.to_string()))?;
        let mut slot = self.connection.lock().await;
        match &*slot {
            Some(open) if !open.is_closed() && *open.address() == address => Ok(open.clone()),
            _ => match self.cluster.open(&address).await {
                Ok(opened) => Ok(slot.insert(opened).clone()),
                // A rejected login is not retried, because the broker would throttle this client's
                // address.
                Err(error @ purlin_client_core::Error::Refused { .. }) => {
                    Err(AttemptError::Final(Error::Refused {
                        code: 40101,
                        message: error.to_string(),
                    }))
                }
                Err(error) => Err(AttemptError::Unreachable(error.to_string())),
            },
        }
    }
}
