//! The state that all client connections of a node share, which every handler is given.

use super::context::Context;
use super::events::Streaks;
use super::fetch_session::SessionCache;
use super::hooks::Hooks;
use super::producer_ids::ProducerIds;
use super::throttle;
use purlin_base::env::spawn::Handover;
use purlin_base::env::sync::Mutex;
use purlin_base::types::TopicName;
use purlin_security::access::{Meters, Policy};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// What all connections share.
#[derive(Debug)]
pub(crate) struct Broker {
    /// The node's metadata, partitions, coordinators and settings.
    pub(super) context: Context,
    /// The node's other services that handlers call, and its memory pools.
    pub(super) hooks: Hooks,
    /// The incremental fetch sessions (KIP-227).
    pub(super) sessions: SessionCache,

    /// Ids for idempotent producers.
    pub(super) producer_ids: ProducerIds,
    /// Topics that are being created because a Metadata request named them.
    pub(super) auto_creations: Mutex<BTreeSet<TopicName>>,
    /// The settings for authorisation, such as the super users.
    pub(super) policy: Arc<Policy>,
    /// An append may block, so the async worker hands its other tasks to another thread before it
    /// appends. This field predicts whether a request will block many times, and then lets one
    /// handover cover all of the request's appends.
    pub(super) appends: Handover,
    /// The usage that counts against client quotas.
    pub(super) meters: Arc<Meters>,
    /// Tells the programs that keep committing offsets from the tools that reset them.
    pub(super) commit_streaks: Streaks,
}

impl Broker {
    /// Creates the state that all connections share.
    pub(super) fn new(context: Context, hooks: Hooks) -> Self {
        Self {
            policy: Arc::new(context.config.access_policy()),
            context,
            hooks,
            sessions: SessionCache::default(),
            producer_ids: ProducerIds::default(),
            appends: Handover::default(),
            auto_creations: Mutex::default(),
            meters: Arc::default(),
            commit_streaks: Streaks::default(),
        }
    }

    /// Waits for the address's connection quota. False if the new connection must be closed.
    pub(super) async fn admit_connection(&self, peer: IpAddr) -> bool {
        let rules = Arc::clone(self.context.metadata.image().state().access());
        let Some(delay) = throttle::connection_delay(&rules, &self.meters, peer) else {
            purlin_base::debug!(%peer, "closing a connection beyond connection_creation_rate");
            return false;
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        true
    }
}
