//! The web console's *sessions*: one Kafka client per user and address, kept between requests.

use super::cached::Cached;
use super::error::Error;
use super::fan_out::{self, DiskUsage};
use super::{Local, login};
use crate::limits::console::{METADATA_AGE_MS, SESSION_IDLE_MS, SESSIONS_MAX};
use purlin_client_core::admin::Moves;
use purlin_client_core::admin::health::Facts;
use purlin_client_core::cluster::Snapshot;
use purlin_client_core::{Admin, Cluster};
use purlin_http::{Eviction, SessionCache};
use purlin_records::schema_client::Registry;
use purlin_security::trust::{AdminCaller, AdminLogin};
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long replica sizes are reused. They cost more to collect than metadata.
const SIZES_AGE_MS: u64 = 4_000;

/// A user's Kafka client, with the cached results of its recent requests.
pub(super) struct Session {
    pub(super) cluster: Arc<Cluster>,
    pub(super) admin: Admin,
    /// The client of the cluster's schema registry.
    pub(super) registry: Registry,
    topics: Cached<Snapshot>,
    topics_and_moves: Cached<(Snapshot, Moves)>,
    /// The responses from which the cluster's health is judged.
    facts: Cached<Facts>,
    disks: Cached<DiskUsage>,
}

impl Session {
    /// The metadata of all topics that the brokers show this user.
    pub(super) async fn topics(&self) -> Result<Arc<Snapshot>, Error> {
        Ok(self.topics.get(METADATA_AGE_MS, self.admin.all_topics()).await?)
    }

    /// The same topics, with the replica reassignments that were in progress at that time.
    pub(super) async fn topics_and_moves(&self) -> Result<Arc<(Snapshot, Moves)>, Error> {
        let load = Box::pin(self.admin.replicas().topics_and_moves());
        Ok(self.topics_and_moves.get(METADATA_AGE_MS, load).await?)
    }

    /// Clears the cached metadata after a change, so that the user sees it at once.
    pub(super) async fn invalidate_topics(&self) {
        self.topics.clear().await;
        self.topics_and_moves.clear().await;
    }

    /// The metadata, quorum state and node reports from which the cluster's health is judged.
    pub(super) async fn facts(&self) -> Result<Arc<Facts>, Error> {
        Ok(self.facts.get(METADATA_AGE_MS, self.admin.health().facts()).await?)
    }

    /// The disk usage that the brokers report, which includes the sizes of replicas.
    pub(super) async fn disks(&self) -> Arc<DiskUsage> {
        let load = async { Ok::<_, Infallible>(fan_out::disks(&self.cluster).await) };
        let Ok(disks) = self.disks.get(SIZES_AGE_MS, load).await;
        disks
    }
}

/// Requests share a session if they have the same address, user and password.
struct Key {
    login: Option<AdminLogin>,
    address: IpAddr,
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        match (&self.login, &other.login) {
            _ if self.address != other.address => false,
            (Some(left), Some(right)) => left.user == right.user && left.password == right.password,
            (left, right) => left.is_none() && right.is_none(),
        }
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.address, self.login.as_ref().map(|login| &login.user)).hash(state);
    }
}

/// The open sessions.
pub(super) struct Sessions(SessionCache<Key, Session>);

impl Sessions {
    pub(super) fn new() -> Self {
        let idle_max = Duration::from_millis(SESSION_IDLE_MS);
        Self(SessionCache::new(SESSIONS_MAX, idle_max, Eviction::Always))
    }

    /// Returns the caller's session, and connects to the cluster first if there is none.
    pub(super) async fn open(
        &self,
        local: &Local,
        caller: &AdminCaller,
    ) -> Result<Arc<Session>, Error> {
        let key = Key { login: caller.login.clone(), address: caller.address.ip() };
        // An error is not expected here, because a full cache evicts a session instead of refusing.
        let slot = self.0.slot(key, Instant::now()).map_err(|_| Error::Internal)?;
        let connect = || async {
            let cluster = login::connect(local, caller).await?;
            Ok::<_, Error>(Arc::new(Session {
                admin: Admin::new(Arc::clone(&cluster)),
                registry: Registry::through(&cluster),
                cluster,
                topics: Cached::default(),
                topics_and_moves: Cached::default(),
                facts: Cached::default(),
                disks: Cached::default(),
            }))
        };
        slot.get_or_try_init(connect).await.cloned()
    }

    pub(super) fn close_idle(&self) {
        self.0.close_idle(Instant::now());
    }
}
