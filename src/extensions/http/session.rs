//! One Kafka client for each principal, address and set of a token's groups, kept between requests.

use crate::states::States;
use crate::{Error, Host};
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use purlin_client_core::{Cluster, ClusterOptions};
use purlin_records::schema_client::Registry;
use purlin_security::access::{self, Principal, TokenGroups};
use std::any::Any;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The client id that quotas and logs see.
const CLIENT_ID: &str = "purlin-http";

const IDLE_MAX: Duration = Duration::from_secs(60);

/// A caller's client. It stays open while anything holds it.
pub struct Session {
    pub cluster: Arc<Cluster>,
    pub registry: Registry,
    /// Those with which its connections are stated.
    pub(crate) groups: TokenGroups,
    states: States,
}

impl Session {
    /// This session's value of type `T`, which must not hold the session.
    pub fn state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.states.get()
    }

    /// Another client of the same caller, whose waiting requests do not hold up this one's.
    pub async fn connect(&self) -> Result<Arc<Cluster>, Error> {
        let options = self.cluster.options();
        let security = self.cluster.security();
        Ok(Cluster::connect_with(options.clone(), security.clone()).await?)
    }
}

type Slot = Arc<OnceCell<Arc<Session>>>;

struct Entry {
    slot: Slot,
    used: Instant,
}

impl Entry {
    fn is_held(&self) -> bool {
        Arc::strong_count(&self.slot) > 1
            || self.slot.get().is_some_and(|session| Arc::strong_count(session) > 1)
    }
}

/// The sessions of a node.
pub(crate) struct Sessions {
    entries: Mutex<HashMap<(Principal, IpAddr, TokenGroups), Entry>>,
    capacity: usize,
}

impl Sessions {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { entries: Mutex::default(), capacity }
    }

    pub(crate) fn count(&self) -> usize {
        self.entries.lock().len()
    }

    pub(crate) async fn open(
        &self,
        host: &dyn Host,
        caller: &access::Session,
    ) -> Result<Arc<Session>, Error> {
        let connect = || async {
            let options = ClusterOptions { client_id: CLIENT_ID.to_owned(), ..Default::default() };
            let cluster = host.connect(caller, options).await?;
            let registry = Registry::through(&cluster);
            let groups = caller.groups.clone();
            Ok(Arc::new(Session { cluster, registry, groups, states: States::default() }))
        };
        self.slot(caller, Instant::now())?.get_or_try_init(connect).await.cloned()
    }

    fn slot(&self, caller: &access::Session, now: Instant) -> Result<Slot, Error> {
        let key = (caller.principal.clone(), caller.address, caller.groups.clone());
        let mut entries = self.entries.lock();
        if entries.len() >= self.capacity && !entries.contains_key(&key) {
            let idle = entries.values().filter(|entry| !entry.is_held());
            let mut uses: Vec<Instant> = idle.map(|entry| entry.used).collect();
            uses.sort_dyn();
            // Closes several, so that the next new callers need no search.
            let Some(newest) = uses.get(uses.len() / 16) else {
                return Err(Error::busy(format!("this node serves {} callers", entries.len())));
            };
            entries.retain(|_, entry| entry.used > *newest || entry.is_held());
        }
        let entry =
            entries.entry(key).or_insert_with(|| Entry { slot: Slot::default(), used: now });
        entry.used = now;
        Ok(Arc::clone(&entry.slot))
    }

    pub(crate) fn close_idle(&self, now: Instant) {
        self.entries.lock().retain(|_, entry| entry.is_held() || now - entry.used < IDLE_MAX);
    }

    pub(crate) fn close_all(&self) {
        self.entries.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_caller_replaces_only_sessions_that_nothing_holds() {
        let sessions = Sessions::new(2);
        let now = Instant::now();
        let slot = |host: u8| {
            let principal = Principal::anonymous();
            let address = [127, 0, 0, host].into();
            sessions.slot(&access::Session::new(principal, address, "http".into()), now)
        };
        let first = slot(1).expect("free");
        let second = slot(2).expect("free");
        assert!(slot(3).is_err_and(|error| error.is_retriable()));
        drop(second);
        assert!((3..=255).all(|host| slot(host).is_ok()));
        assert_eq!(sessions.count(), 2);
        sessions.close_idle(now + IDLE_MAX);
        assert_eq!(sessions.count(), 1);
        assert!(Arc::ptr_eq(&first, &slot(1).expect("kept")));
    }
}
