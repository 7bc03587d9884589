//! Keeps this node a member of a share group while HTTP callers receive records from that group.
//!
//! The node is one member of the group, which all its callers share. A heartbeat for that member is
//! sent on behalf of each caller, with the caller's rights and the topic that the caller receives
//! from. The member never leaves explicitly: its session expires once no caller sends heartbeats.

use purlin_admin_api::receipts::MEMBER_SESSION_MS;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::coordinator::Coordinator;
use purlin_client_core::receipts::Source;
use purlin_client_core::{Cluster, Error};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the member stays in the group without a heartbeat.
pub(super) const SESSION: Duration = Duration::from_millis(MEMBER_SESSION_MS as u64);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(6);

/// Keeps the member alive on behalf of one caller and one topic.
pub(super) struct Membership {
    /// The share group, and the topic that the caller receives from.
    source: Source,
    coordinator: Coordinator,
    /// The member id, which is the same for all callers on this node.
    id: String,
    /// When the last heartbeat began; `None` if the next one has to join.
    last_heartbeat: Mutex<Option<Instant>>,
    /// Is held during a join, so that concurrent requests wait for it instead of joining too.
    joining: tokio::sync::Mutex<()>,
}

impl Membership {
    pub(super) fn new(cluster: Arc<Cluster>, source: Source, node: NodeId) -> Arc<Self> {
        Arc::new(Self {
            coordinator: Coordinator::new(cluster, &source.group),
            source,
            id: format!("http-node-{node}"),
            last_heartbeat: Mutex::default(),
            joining: tokio::sync::Mutex::default(),
        })
    }

    /// Joins the group, or sends a heartbeat if one is due. Only a join is awaited. A heartbeat
    /// runs in the background, so that callers still receive records while the coordinator fails
    /// over.
    pub(super) async fn keep_alive(self: &Arc<Self>) -> Result<(), Error> {
        let _join_guard = self.joining.lock().await;
        let now = Instant::now();
        let last_heartbeat = *self.last_heartbeat.lock();
        match last_heartbeat.map(|at| now - at) {
            Some(age) if age < HEARTBEAT_INTERVAL => {}
            Some(age) if age < SESSION => {
                *self.last_heartbeat.lock() = Some(now);
                drop(spawn::spawn("http share heartbeat", Arc::clone(self).renew()));
            }
            _ => {
                self.send(true).await?;
                *self.last_heartbeat.lock() = Some(now);
            }
        }
        Ok(())
    }

    /// Makes the next heartbeat join again if `error` says that the group does not know this
    /// member, or has no delivery state for the topic.
    pub(super) fn handle_error(&self, error: &Error) {
        use ErrorCode::{GroupIdNotFound, UnknownMemberId, UnknownTopicOrPartition};
        if matches!(error.code(), Some(GroupIdNotFound | UnknownMemberId | UnknownTopicOrPartition))
        {
            *self.last_heartbeat.lock() = None;
        }
    }

    /// Sends a heartbeat as an existing member, and passes a failure to `handle_error`.
    async fn renew(self: Arc<Self>) {
        if let Err(error) = self.send(false).await {
            self.handle_error(&error);
        }
    }

    async fn send(&self, joins: bool) -> Result<(), Error> {
        Box::pin(self.source.heartbeat(&self.coordinator, &self.id, joins, HEARTBEAT_TIMEOUT)).await
    }
}
