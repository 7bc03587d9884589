//! The sessions of the HTTP port. A session is a Kafka client that is kept between requests.
//! Requests share a session if they have the same principal and address, and their login tokens
//! list the same user groups.

use crate::session_cache::{Eviction, SessionCache, Slot};
use crate::states::StateMap;
use crate::{Error, Host};
use purlin_client_core::{Cluster, ClusterOptions};
use purlin_records::schema_client::Registry;
use purlin_security::access::{self, Principal, TokenGroups};
use std::any::Any;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The client id that quotas and logs see.
const CLIENT_ID: &str = "purlin-http";

/// How long an unused session stays in the cache.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A caller's client. It stays open while anything holds it.
pub struct Session {
    pub cluster: Arc<Cluster>,
    /// A schema registry client that works through `cluster`.
    pub registry: Registry,
    /// The user groups that the caller's token lists, which the session's connections present to
    /// the brokers for ACL checks.
    pub(crate) groups: TokenGroups,
    /// The values that `state` hands out, one for each type.
    states: StateMap,
}

impl Session {
    /// This session's one value of type `T`, which is created on first use. The value must not hold
    /// an `Arc` of the session, which could then never be dropped.
    pub fn state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.states.get()
    }

    /// Connects a second Kafka client for the same caller. It has its own connections, so its long
    /// polls do not delay the requests of `cluster`.
    pub async fn connect(&self) -> Result<Arc<Cluster>, Error> {
        let options = self.cluster.options();
        let security = self.cluster.security();
        Ok(Cluster::connect_with(options.clone(), security.clone()).await?)
    }
}

/// The sessions of a node.
pub(crate) type Sessions = SessionCache<(Principal, IpAddr, TokenGroups), Session>;

impl Sessions {
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self::new(capacity, IDLE_MAX, Eviction::UnlessHeld)
    }

    /// Returns the caller's session. If there is none, `host` (the node that serves the port)
    /// connects a new client for it.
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
            Ok(Arc::new(Session { cluster, registry, groups, states: StateMap::default() }))
        };
        self.slot_of(caller, Instant::now())?.get_or_try_init(connect).await.cloned()
    }

    /// The cache entry for the caller's session. It is empty until a client has connected.
    fn slot_of(&self, caller: &access::Session, now: Instant) -> Result<Slot<Session>, Error> {
        self.slot((caller.principal.clone(), caller.address, caller.groups.clone()), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_caller_replaces_only_sessions_that_nothing_holds() {
        let sessions = Sessions::with_capacity(2);
        let now = Instant::now();
        let slot = |host: u8| {
            let principal = Principal::anonymous();
            let address = [127, 0, 0, host].into();
            sessions.slot_of(&access::Session::new(principal, address, "http".into()), now)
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
