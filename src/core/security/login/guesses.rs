//! Limits password guesses without locking out the other users of an address.
//!
//! A valid password cannot be told from a lucky guess, so once an address is over its limit, its
//! valid logins must wait too. Two rules keep clients with an outdated password from pushing their
//! address over the limit. Refusals are delayed, so a client that waits for its response retries no
//! faster than the limit. And the last few failures that an address is allowed are reserved for
//! user names that have not failed recently.

use super::throttle::{INTERVAL, Throttle, origin};
use crate::limits::login::LOGIN_FAILURES_BURST;
use purlin_base::env::sync::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// The extra failures that an address is allowed for user names that have not failed recently.
pub(crate) const LOGIN_FAILURES_RESERVED: u32 = 20;
/// How long a failed login counts against its name, at its address.
const LOGIN_FAILURE_MEMORY_MS: u64 = 60_000;
/// How long after a successful login the same user and address may try again without throttling.
const LOGIN_SUCCESS_MEMORY_MS: u64 = 3_600_000;
/// The most pairs of address and user name whose last login is remembered.
const LOGIN_NAMES_MAX: usize = 65_536;

const FAILURE_MEMORY: Duration = Duration::from_millis(LOGIN_FAILURE_MEMORY_MS);

/// Counts the failed logins of one port, and decides who may try again.
#[derive(Debug)]
pub struct GuessLimiter {
    /// The failures of each address, as a *backlog*: the time until all of them are forgotten.
    addresses: Throttle,
    /// How many failures with a delayed refusal an address is allowed, after the first
    /// `LOGIN_FAILURES_BURST`, which are refused at once. Each of them adds one `INTERVAL` (the
    /// time in which one failure is forgotten) to the delay, so this also limits the delay.
    delayed_max: u32,
    /// Hashes an address and a user name to a key of `names`.
    hasher: RandomState,
    names: Mutex<LastLogins>,
}

/// The last login of each address and name, keyed by a hash of the two.
#[derive(Debug, Default)]
struct LastLogins {
    last: HashMap<u64, LastLogin>,
    /// When expired entries were last removed.
    swept_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
struct LastLogin {
    succeeded: bool,
    expires_at: Instant,
}

impl GuessLimiter {
    pub fn new(delayed_max: u32) -> Self {
        let (addresses, hasher, names) = Default::default();
        Self { addresses, delayed_max, hasher, names }
    }

    /// Whether the password of `user` may be checked now.
    pub fn admit(&self, address: IpAddr, user: &str) -> bool {
        let last = self.names.lock().last.get(&self.key(address, user)).copied();
        let allowed = LOGIN_FAILURES_BURST + self.delayed_max;
        let allowed = match last.filter(|last| last.expires_at > Instant::now()) {
            // The limit is skipped after a successful login. The user's next failure at this
            // address ends the exemption, so a guesser gains only one attempt for each login of the
            // real user.
            Some(LastLogin { succeeded: true, .. }) => return true,
            Some(_) => allowed,
            None => allowed + LOGIN_FAILURES_RESERVED,
        };
        self.addresses.backlog(address) <= INTERVAL * (allowed - 1)
    }

    /// Records a successful login, which exempts this user and address from the limit for a while.
    pub fn succeeded(&self, address: IpAddr, user: &str) {
        let expires_at = Instant::now() + Duration::from_millis(LOGIN_SUCCESS_MEMORY_MS);
        self.record_login(address, user, LastLogin { succeeded: true, expires_at });
    }

    /// Counts a failure, and returns how long to delay its refusal.
    pub fn failed(&self, address: IpAddr, user: &str) -> Duration {
        let expires_at = Instant::now() + FAILURE_MEMORY;
        self.record_login(address, user, LastLogin { succeeded: false, expires_at });
        self.addresses.failed(address);
        let delay = self.addresses.backlog(address).saturating_sub(INTERVAL * LOGIN_FAILURES_BURST);
        delay.min(INTERVAL * self.delayed_max)
    }

    fn record_login(&self, address: IpAddr, user: &str, login: LastLogin) {
        let key = self.key(address, user);
        let now = Instant::now();
        let mut names = self.names.lock();
        if names.swept_at.is_none_or(|at| now > at + FAILURE_MEMORY) {
            names.last.retain(|_, last| last.expires_at > now);
            names.swept_at = Some(now);
        }
        if names.last.len() < LOGIN_NAMES_MAX || names.last.contains_key(&key) {
            names.last.insert(key, login);
        }
    }

    fn key(&self, address: IpAddr, user: &str) -> u64 {
        self.hasher.hash_one((origin(address), user))
    }
}
