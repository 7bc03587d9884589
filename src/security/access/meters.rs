//! Measures clients against their quotas, with one token bucket per quota owner.
//!
//! Work is charged after it is done, so a bucket can go into debt. The client is then delayed until
//! the debt is repaid, which holds its long-run rate at the quota.

use super::{Limit, QuotaKind};
use crate::env::sync::Mutex;
use crate::limits::access::{
    METERS_MAX, MUTATION_BURST_MS, QUOTA_BURST_MS, QUOTA_SAVINGS_MS, REQUEST_THROTTLE_MS_MAX,
    THROTTLE_MS_MAX,
};
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

/// The usage of all quota owners on one node.
#[derive(Debug, Default)]
pub struct Meters {
    /// Owners are stored as hashes, because clients choose their ids and the length of them.
    hasher: RandomState,
    buckets: Mutex<Buckets>,
}

#[derive(Debug, Default)]
struct Buckets {
    by_owner: HashMap<u64, Bucket>,
    swept_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    /// Usage that has not drained yet, in the quota's unit. Savings are negative.
    used: f64,
    rate: f64,
    at: Instant,
}

impl Bucket {
    fn used_at(self, now: Instant) -> f64 {
        self.used - now.saturating_duration_since(self.at).as_secs_f64() * self.rate
    }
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
        .map(|ms| Duration::from_millis(ms).as_secs_f64());
        let mut key = self.hasher.hash_one((limit.kind, &limit.owner));
        let mut buckets = self.buckets.lock();
        if !buckets.has_room_for(key, now) {
            // Beyond the bound, new owners share a bucket rather than go unmetered.
            key = self.hasher.hash_one(limit.kind);
        }
        let before = buckets.by_owner.get(&key).map_or(0.0, |bucket| bucket.used_at(now));
        let used =
            (before.max(-savings_max * limit.rate) + amount).min((burst + debt_max) * limit.rate);
        let delay = Duration::try_from_secs_f64(used / limit.rate - burst).unwrap_or_default();
        if (amount > 0.0 || before != 0.0) && delay <= delay_max {
            buckets.by_owner.insert(key, Bucket { used, rate: limit.rate, at: now });
        }
        delay
    }
}

impl Buckets {
    fn has_room_for(&mut self, key: u64, now: Instant) -> bool {
        if self.by_owner.len() < METERS_MAX || self.by_owner.contains_key(&key) {
            return true;
        }
        if self.swept_at.is_none_or(|at| now >= at + Duration::from_millis(QUOTA_BURST_MS)) {
            self.swept_at = Some(now);
            self.by_owner.retain(|_, bucket| bucket.used_at(now) > 0.0);
        }
        self.by_owner.len() < METERS_MAX
    }
}
