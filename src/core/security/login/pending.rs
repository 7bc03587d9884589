//! Bounds the connections that have not authenticated yet.
//!
//! At the limit, the address with the most unauthenticated connections loses its oldest one. That
//! connection is *evicted*, which means that it is told to close. Refusing new connections instead
//! would let one idle peer lock everyone out.

use super::throttle::origin;
use purlin_base::env::sync::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// The unauthenticated connections of a node.
#[derive(Debug)]
pub struct PendingLogins {
    count_max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The sender that evicts each connection, by origin and serial number. An origin is an IPv4
    /// address or an IPv6 /64 prefix.
    by_origin: HashMap<IpAddr, BTreeMap<u64, watch::Sender<bool>>>,
    count: usize,
    /// The serial number of the newest connection.
    serial: u64,
}

/// A guard that counts one connection as unauthenticated until the guard is dropped.
#[derive(Debug)]
pub struct PendingLogin {
    /// The set in which the connection is counted.
    logins: Arc<PendingLogins>,
    /// The connection's origin and serial number.
    key: (IpAddr, u64),
    /// Becomes `true` when the connection must close.
    evicted: watch::Receiver<bool>,
}

impl State {
    fn remove(&mut self, (origin, serial): (IpAddr, u64)) -> Option<watch::Sender<bool>> {
        let of_origin = self.by_origin.get_mut(&origin)?;
        let removed = of_origin.remove(&serial)?;
        if of_origin.is_empty() {
            self.by_origin.remove(&origin);
        }
        self.count -= 1;
        Some(removed)
    }

    /// The key of the oldest connection of the origin that has the most connections.
    fn to_evict(&self) -> Option<(IpAddr, u64)> {
        let oldest = self.by_origin.iter().filter_map(|(origin, connections)| {
            Some((connections.len(), std::cmp::Reverse(*connections.keys().next()?), *origin))
        });
        oldest.max().map(|(_, serial, origin)| (origin, serial.0))
    }
}

impl PendingLogins {
    pub fn new(count_max: usize) -> Arc<Self> {
        Arc::new(Self { count_max, state: Mutex::default() })
    }

    /// Counts a new connection from `address`. At the limit, this first evicts another connection.
    pub fn add(self: &Arc<Self>, address: IpAddr) -> PendingLogin {
        let mut state = self.state.lock();
        if state.count >= self.count_max
            && let Some(to_evict) = state.to_evict().and_then(|key| state.remove(key))
        {
            to_evict.send_replace(true);
        }
        let (sender, evicted) = watch::channel(false);
        state.serial += 1;
        state.count += 1;
        let key = (origin(address), state.serial);
        state.by_origin.entry(key.0).or_default().insert(key.1, sender);
        PendingLogin { logins: Arc::clone(self), key, evicted }
    }
}

impl PendingLogin {
    /// Resolves to `true` when the connection must close, and to `false` once `self` is dropped.
    pub fn eviction(&self) -> impl Future<Output = bool> + use<> {
        let mut evicted = self.evicted.clone();
        async move { evicted.wait_for(|evicted| *evicted).await.is_ok() }
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.logins.state.lock().remove(self.key);
    }
}
