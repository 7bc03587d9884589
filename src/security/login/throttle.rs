//! Limits the rate of failed logins from one address. Successful logins are not counted.

use crate::env::sync::Mutex;
use crate::limits::login::{LOGIN_ADDRESSES_MAX, LOGIN_FAILURE_INTERVAL_MS, LOGIN_FAILURES_BURST};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const INTERVAL: Duration = Duration::from_millis(LOGIN_FAILURE_INTERVAL_MS);

/// A leaky bucket per address, stored as the time when it will be empty. Addresses that do not fit
/// into the table share the bucket `None`.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<Buckets>);

#[derive(Debug, Default)]
struct Buckets {
    empty_at: HashMap<Option<IpAddr>, Instant>,
    swept: Option<Instant>,
}

/// One IPv6 host usually has a whole /64.
pub(super) fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

impl Buckets {
    fn key(&mut self, address: IpAddr, now: Instant) -> Option<IpAddr> {
        if self.swept.is_none_or(|at| now > at + INTERVAL) {
            self.empty_at.retain(|_, at| *at > now);
            self.swept = Some(now);
        }
        let key = Some(origin(address));
        key.filter(|_| {
            self.empty_at.len() < LOGIN_ADDRESSES_MAX || self.empty_at.contains_key(&key)
        })
    }
}

impl Throttle {
    /// Whether the address may have a credential checked now.
    pub fn admit(&self, address: IpAddr) -> bool {
        self.backlog(address) <= INTERVAL * (LOGIN_FAILURES_BURST - 1)
    }

    /// The time until the address's bucket is empty.
    pub(super) fn backlog(&self, address: IpAddr) -> Duration {
        let mut buckets = self.0.lock();
        let now = Instant::now();
        let key = buckets.key(address, now);
        buckets.empty_at.get(&key).map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }

    pub fn failed(&self, address: IpAddr) {
        let mut buckets = self.0.lock();
        let now = Instant::now();
        let key = buckets.key(address, now);
        let at = buckets.empty_at.entry(key).or_insert(now);
        *at = (*at).max(now) + INTERVAL;
    }
}
