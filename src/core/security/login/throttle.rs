//! Limits the rate of failed logins from one address. Successful logins are not counted.

use crate::limits::login::{LOGIN_FAILURE_INTERVAL_MS, LOGIN_FAILURES_BURST};
use purlin_base::env::rate::Limiter;
use purlin_base::env::sync::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The most addresses whose failed logins are tracked separately.
const LOGIN_ADDRESSES_MAX: usize = 16_384;

/// An address's failures are forgotten at the rate of one per this interval, as in a leaky bucket.
pub(super) const INTERVAL: Duration = Duration::from_millis(LOGIN_FAILURE_INTERVAL_MS);

/// A rate limiter for each address. Once the table is full, further addresses share one limiter,
/// whose key is `None`.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<Buckets>);

#[derive(Debug, Default)]
struct Buckets {
    /// The limiters, by the address that `origin` returns.
    by_origin: HashMap<Option<IpAddr>, Limiter>,
    /// When the limiters whose failures are all forgotten were last removed.
    swept_at: Option<Instant>,
}

/// The address under which failures count. For IPv6 it is the /64, which one host usually has.
pub(super) fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

impl Buckets {
    /// The key of the address's limiter, which is `None` if the table has no room for it. This also
    /// removes idle limiters, at most once per `INTERVAL`.
    fn key(&mut self, address: IpAddr, now: Instant) -> Option<IpAddr> {
        if self.swept_at.is_none_or(|at| now > at + INTERVAL) {
            self.by_origin.retain(|_, limiter| !limiter.delay(now).is_zero());
            self.swept_at = Some(now);
        }
        let key = Some(origin(address));
        key.filter(|_| {
            self.by_origin.len() < LOGIN_ADDRESSES_MAX || self.by_origin.contains_key(&key)
        })
    }
}

impl Throttle {
    /// Whether the address may have a credential checked now.
    pub fn admit(&self, address: IpAddr) -> bool {
        self.backlog(address) <= INTERVAL * (LOGIN_FAILURES_BURST - 1)
    }

    /// The time until the address's failures are forgotten.
    pub(super) fn backlog(&self, address: IpAddr) -> Duration {
        let mut buckets = self.0.lock();
        let now = tokio::time::Instant::now().into_std();
        let key = buckets.key(address, now);
        buckets.by_origin.get(&key).map_or(Duration::ZERO, |limiter| limiter.delay(now))
    }

    /// Counts a failed login from `address`.
    pub fn failed(&self, address: IpAddr) {
        let mut buckets = self.0.lock();
        let now = tokio::time::Instant::now().into_std();
        let key = buckets.key(address, now);
        let unused = Limiter::new(INTERVAL.as_secs_f64().recip(), now);
        buckets.by_origin.entry(key).or_insert(unused).spend(1.0, now);
    }
}
