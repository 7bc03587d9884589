//! One Kafka client per user and address, kept between requests.

use super::cached::Cached;
use super::error::Error;
use super::fan_out::{self, Disks};
use super::{Local, login};
use crate::limits::console::{METADATA_AGE_MS, SESSION_IDLE_MS, SESSIONS_MAX};
use purlin_base::env::sync::Mutex;
use purlin_client_core::admin::Moves;
use purlin_client_core::admin::health::Facts;
use purlin_client_core::cluster::Snapshot;
use purlin_client_core::{Admin, Cluster};
use purlin_records::schema_client::Registry;
use purlin_security::trust::{AdminCaller, AdminLogin};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The same for replica sizes, which cost more to collect.
const SIZES_AGE_MS: u64 = 4_000;

/// A user's client, and what it last learned.
pub(super) struct Session {
    pub(super) cluster: Arc<Cluster>,
    pub(super) admin: Admin,
    pub(super) registry: Registry,
    topics: Cached<Snapshot>,
    topics_and_moves: Cached<(Snapshot, Moves)>,
    facts: Cached<Facts>,
    disks: Cached<Disks>,
}

impl Session {
    /// The metadata of all topics that the brokers show this user.
    pub(super) async fn topics(&self) -> Result<Arc<Snapshot>, Error> {
        Ok(self.topics.get(METADATA_AGE_MS, self.admin.all_topics()).await?)
    }

    /// The same topics, with the moves that were in progress at that time.
    pub(super) async fn topics_and_moves(&self) -> Result<Arc<(Snapshot, Moves)>, Error> {
        let load = Box::pin(self.admin.topics_and_moves());
        Ok(self.topics_and_moves.get(METADATA_AGE_MS, load).await?)
    }

    /// After a change, so that the user sees it at once.
    pub(super) async fn forget_topics(&self) {
        self.topics.clear().await;
        self.topics_and_moves.clear().await;
    }

    pub(super) async fn facts(&self) -> Result<Arc<Facts>, Error> {
        Ok(self.facts.get(METADATA_AGE_MS, self.admin.health_facts()).await?)
    }

    pub(super) async fn disks(&self) -> Arc<Disks> {
        let load = async { Ok::<_, Infallible>(fan_out::disks(&self.cluster).await) };
        let Ok(disks) = self.disks.get(SIZES_AGE_MS, load).await;
        disks
    }
}

struct Entry {
    login: Option<AdminLogin>,
    address: IpAddr,
    used: Instant,
    session: Arc<OnceCell<Arc<Session>>>,
}

/// The open sessions, least recently used first.
#[derive(Default)]
pub(super) struct Sessions(Mutex<Vec<Entry>>);

impl Sessions {
    pub(super) async fn open(
        &self,
        local: &Local,
        caller: &AdminCaller,
    ) -> Result<Arc<Session>, Error> {
        let cell = self.cell_of(caller.login.as_ref(), caller.address.ip());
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
        cell.get_or_try_init(connect).await.cloned()
    }

    fn cell_of(&self, login: Option<&AdminLogin>, address: IpAddr) -> Arc<OnceCell<Arc<Session>>> {
        let is_same = |entry: &Entry| match (&entry.login, login) {
            _ if entry.address != address => false,
            (Some(one), Some(other)) => one.user == other.user && one.password == other.password,
            (one, other) => one.is_none() && other.is_none(),
        };
        let mut entries = self.0.lock();
        let known = entries.iter().position(is_same).map(|index| entries.remove(index).session);
        if entries.len() == SESSIONS_MAX {
            entries.remove(0);
        }
        let session = known.unwrap_or_default();
        let login = login.cloned();
        entries.push(Entry { login, address, used: Instant::now(), session: Arc::clone(&session) });
        session
    }

    pub(super) fn close_idle(&self) {
        self.0.lock().retain(|entry| entry.used.elapsed() < Duration::from_millis(SESSION_IDLE_MS));
    }
}
