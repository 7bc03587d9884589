//! The metadata Raft group's connections to other nodes. Their last errors are kept for messages,
//! and to detect that other nodes refuse this one.

use super::broker::ExitReason;
use super::discovery;
use futures::future::BoxFuture;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_metadata::{Peers, RaftCall, ResponseFuture};
use purlin_rpc::{Disconnected, Payload, Pool, ProbeResponse};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, watch};

/// Calls other nodes over the pool's connections, and records failures.
#[derive(Debug)]
pub(crate) struct PoolPeers {
    pool: Pool,
    /// The last failure of a call to each node, until a call succeeds.
    failures: Arc<Mutex<BTreeMap<NodeId, CallFailure>>>,
    /// The first report of two live processes with one node id.
    duplicate_id_report: watch::Sender<Option<String>>,
}

/// Why calls to a node fail.
#[derive(Debug, Clone)]
struct CallFailure {
    text: String,
    /// What that node said, if it refuses this one rather than being out of reach.
    refused: Option<ExitReason>,
    /// Set if the cluster removed this node, or was recovered without it. A response from a later
    /// generation of the cluster shows such a recovery.
    superseded: Option<ExitReason>,
}

impl PoolPeers {
    pub(crate) fn new(pool: Pool) -> Self {
        Self { pool, failures: Default::default(), duplicate_id_report: watch::Sender::new(None) }
    }

    /// Notes that this process was refused because another live one has its id.
    pub(crate) fn note_duplicate(&self, report: &str) {
        keep_first_report(&self.duplicate_id_report, report);
    }

    /// Subscribes to the first report of two live processes with one node id.
    pub(crate) fn duplicate(&self) -> watch::Receiver<Option<String>> {
        self.duplicate_id_report.subscribe()
    }

    /// Asks the node at `address` for its identity. If this node uses TLS between nodes, the
    /// identity is authenticated.
    pub(crate) async fn identify(
        &self,
        address: &str,
    ) -> Result<purlin_rpc::Identity, purlin_rpc::Error> {
        self.pool.identify(address).await
    }

    /// What other nodes said when they refused this one: that it was removed, or that another
    /// process serves with its id.
    pub(crate) fn refusal(&self) -> Option<ExitReason> {
        let failures = self.failures.lock();
        failures.values().find_map(|failure| failure.refused.clone())
    }

    /// Why this node must stop, if the cluster removed it or was recovered without it.
    pub(crate) fn superseded(&self) -> Option<ExitReason> {
        let failures = self.failures.lock();
        failures.values().find_map(|failure| failure.superseded.clone())
    }

    /// Describes the failed calls to each node, for an error message.
    pub(crate) fn tried(&self) -> String {
        let failures = self.failures.lock();
        let descriptions: Vec<String> = failures
            .iter()
            .map(|(node, failure)| format!("node {node}: {}", failure.text))
            .collect();
        descriptions.join("; ")
    }

    /// Wraps a call to `node`, so that a failure is recorded and a success clears the last failure.
    fn track_failure<T: Send + 'static>(
        &self,
        node: NodeId,
        call: BoxFuture<'static, Result<T, purlin_rpc::Error>>,
    ) -> BoxFuture<'static, Result<T, purlin_rpc::Error>> {
        let failures = Arc::clone(&self.failures);
        let duplicate = self.duplicate_id_report.clone();
        Box::pin(async move {
            let result = call.await;
            // A panic in another thread cannot leave the map half changed.
            let mut failures = failures.lock();
            match &result {
                Ok(_) => {
                    failures.remove(&node);
                }
                Err(error) => {
                    let text = error.to_string();
                    if purlin_rpc::is_duplicate(error) {
                        keep_first_report(&duplicate, &text);
                    }
                    let refused = match error {
                        purlin_rpc::Error::Removed { .. } => {
                            Some(ExitReason::Removed(text.clone()))
                        }
                        purlin_rpc::Error::Refused { .. } => {
                            Some(ExitReason::Temporary(text.clone()))
                        }
                        _ => None,
                    };
                    let superseded = match error {
                        purlin_rpc::Error::OtherCluster { address, theirs, ours } => {
                            discovery::superseded(address, *theirs, *ours)
                        }
                        // A secure cluster may disconnect a removed node before that node has
                        // applied its removal.
                        purlin_rpc::Error::Removed { .. } => refused.clone(),
                        _ => None,
                    };
                    failures.insert(node, CallFailure { text, refused, superseded });
                }
            }
            result
        })
    }
}

fn keep_first_report(reports: &watch::Sender<Option<String>>, report: &str) {
    reports.send_modify(|first| {
        first.get_or_insert_with(|| report.to_owned());
    });
}

impl Peers for PoolPeers {
    fn raft(
        &self,
        node: NodeId,
        address: &str,
        call: RaftCall,
        within: Duration,
    ) -> ResponseFuture {
        self.track_failure(node, Peers::raft(&self.pool, node, address, call, within))
    }

    fn connect(
        &self,
        node: NodeId,
        address: &str,
        within: Duration,
    ) -> BoxFuture<'static, Result<(), purlin_rpc::Error>> {
        self.track_failure(node, Peers::connect(&self.pool, node, address, within))
    }

    fn control(
        &self,
        node: NodeId,
        address: &str,
        call: Payload,
        within: Duration,
    ) -> ResponseFuture {
        self.track_failure(node, Peers::control(&self.pool, node, address, call, within))
    }

    fn probe(&self, address: &str) -> BoxFuture<'static, ProbeResponse> {
        Peers::probe(&self.pool, address)
    }

    fn disconnections(&self) -> Option<broadcast::Receiver<Disconnected>> {
        Peers::disconnections(&self.pool)
    }
}
