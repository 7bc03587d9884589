//! Measures clients against their quotas, with one token bucket per quota owner.
//!
//! An *owner* is the user, client id, pair of both, or address whose clients share a quota.
//!
//! Work is charged after it is done, so a bucket can go into debt. The client is then delayed until
//! the debt is repaid, which holds its long-run rate at the quota.

use super::{Limit, QuotaKind};
use purlin_base::env::rate::Limiter;
use purlin_base::env::sync::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

/// The burst that a new client is allowed, in milliseconds' worth of its quota.
const QUOTA_BURST_MS: u64 = 1000;
/// How many milliseconds of unused byte or request quota a client can accumulate beyond the burst.
/// Together, the two make the ten seconds that Kafka lets an idle client use at once.
const QUOTA_SAVINGS_MS: u64 = 9000;
/// The burst of controller mutations, in milliseconds' worth of the quota, as in Kafka.
const MUTATION_BURST_MS: u64 = 11_000;
/// Longest delay of a throttled client, in milliseconds. Further debt is forgiven.
const THROTTLE_MS_MAX: u64 = 300_000;
/// The longest delay for the request quota. It is short, because a long delay after one slow
/// request would hold up the client's heartbeats and expire its consumer group session.
const REQUEST_THROTTLE_MS_MAX: u64 = 1000;
/// The most quota owners that a node meters separately.
pub(crate) const METERS_MAX: usize = 65_536;

/// The usage of all quota owners on one node.
#[derive(Debug, Default)]
pub struct Meters {
    /// Owners are stored as hashes, because clients can choose ids of any length.
    hasher: RandomState,
    buckets: Mutex<Buckets>,
}

#[derive(Debug, Default)]
struct Buckets {
    /// The token buckets, by the hash of the quota's kind and owner.
    by_owner: HashMap<u64, Limiter>,
    /// When the buckets without debt were last removed to make room.
    swept_at: Option<Instant>,
}

impl Meters {
    /// Records `amount` in the quota's unit, and returns the delay that repays the owner's debt.
    pub fn charge(&self, limit: &Limit, amount: f64, now: Instant) -> Duration {
        self.charge_within(limit, amount, Duration::MAX, now)
    }

    /// As [`Self::charge`], but records nothing if the delay would exceed `delay_max`.
    pub fn charge_within(
        &self,
        limit: &Limit,
        amount: f64,
        delay_max: Duration,
        now: Instant,
    ) -> Duration {
        let [burst, savings_max, debt_max] = match limit.kind {
            QuotaKind::Produce | QuotaKind::Fetch => {
                [QUOTA_BURST_MS, QUOTA_SAVINGS_MS, THROTTLE_MS_MAX]
            }
            QuotaKind::Request => [QUOTA_BURST_MS, QUOTA_SAVINGS_MS, REQUEST_THROTTLE_MS_MAX],
            QuotaKind::Mutation => [MUTATION_BURST_MS, 0, THROTTLE_MS_MAX],
            _ => [QUOTA_BURST_MS, 0, THROTTLE_MS_MAX],
        }
        .map(Duration::from_millis);
        let mut key = self.hasher.hash_one((limit.kind, &limit.owner));
        let mut buckets = self.buckets.lock();
        if !buckets.has_capacity_for(key, now) {
            // Once there are `METERS_MAX` buckets, new owners share one bucket per kind of quota
            // rather than go unmetered.
            key = self.hasher.hash_one(limit.kind);
        }
        let existing = buckets.by_owner.get(&key).copied();
        let mut bucket =
            existing.unwrap_or_else(|| Limiter::new(limit.rate, now).saving(savings_max));
        bucket.set_rate(limit.rate, now);
        bucket.spend(amount, now);
        bucket.forgive_beyond(burst + debt_max);
        let delay = bucket.delay(now).saturating_sub(burst);
        if (amount > 0.0 || existing.is_some()) && delay <= delay_max {
            buckets.by_owner.insert(key, bucket);
        }
        delay
    }
}

impl Buckets {
    /// Whether `key` has a bucket or can get one. If the map is full, the buckets without debt are
    /// removed, at most once per `QUOTA_BURST_MS`.
    fn has_capacity_for(&mut self, key: u64, now: Instant) -> bool {
        if self.by_owner.len() < METERS_MAX || self.by_owner.contains_key(&key) {
            return true;
        }
        if self.swept_at.is_none_or(|at| now >= at + Duration::from_millis(QUOTA_BURST_MS)) {
            self.swept_at = Some(now);
            self.by_owner.retain(|_, bucket| bucket.balance(now) < 0.0);
        }
        self.by_owner.len() < METERS_MAX
    }
}
