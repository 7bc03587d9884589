//! Charges requests to their sender's quotas, and mutes the connection while it is over one.
//!
//! The response goes out at once and names the delay. No request is read until that has passed, so
//! a client that ignores `throttle_time_ms` is slowed down too (KIP-219).
//!
//! A *meter* tracks how much of a quota is used. A sender that is over its quota must wait until
//! the meter is back within it, and that time is its *debt*.

use super::activity::Trace;
use purlin_base::env::sync::Mutex;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use purlin_base::metrics;
use purlin_base::protocol::Str;
use purlin_security::access::{Limit, Meters, QuotaKind, Rules, Session};

/// One fetch may return the bytes that its quota allows in this many milliseconds.
const QUOTA_MS_PER_FETCH: u64 = 250;
/// The debt in milliseconds beyond which a fetch gets no records. A smaller debt still allows
/// records, so that the connections that share a quota take turns.
const FETCH_DEBT_MS_MAX: u64 = 2000;
/// Longest wait of a new connection for its quota, in milliseconds. A connection that would have to
/// wait longer is closed.
const CONNECTION_DELAY_MS_MAX: u64 = 1000;

/// The request quota's unit: 100 is one thread for one second.
const QUOTA_UNITS_PER_THREAD_SECOND: f64 = 100.0;

/// The end of a connection's mute.
#[derive(Debug, Default)]
pub(super) struct MuteDeadline(Mutex<Option<Instant>>);

impl MuteDeadline {
    /// The time that is left.
    pub(super) fn remaining(&self) -> Option<Duration> {
        self.0.lock().and_then(|until| until.checked_duration_since(Instant::now()))
    }

    /// Mutes the connection until at least `delay` from now. Returns the time that this adds.
    fn extend(&self, kind: QuotaKind, delay: Duration) -> Duration {
        // A delay below 1 ms mutes nothing, because a response cannot name it. The debt stays on
        // the meter.
        if delay < Duration::from_millis(1) {
            return Duration::ZERO;
        }
        metrics::throttled(kind.key(), delay);
        let now = Instant::now();
        let mut until = self.0.lock();
        let earlier = until.map_or(now, |until| until.max(now));
        *until = Some(earlier.max(now + delay));
        (now + delay).saturating_duration_since(earlier)
    }
}

/// The quotas of one request. The default has none.
#[derive(Debug, Clone, Default)]
pub(super) struct Quotas(Option<Arc<QuotaContext>>);

/// What is needed to find and charge the quotas of one request's sender.
#[derive(Debug)]
struct QuotaContext {
    /// The cluster's access rules, which include the configured quotas.
    rules: Arc<Rules>,
    meters: Arc<Meters>,
    mute: Arc<MuteDeadline>,
    /// The connection's login, whose user selects the quota together with `client_id`.
    session: Arc<Session>,
    client_id: Str,
    trace: Trace,
}

impl QuotaContext {
    /// Adds `amount` to the quota's meter, and returns the sender's debt.
    fn charge(&self, limit: &Limit, amount: f64) -> Duration {
        self.meters.charge(limit, amount, Instant::now())
    }
}

impl Quotas {
    pub(super) fn new(
        rules: &Arc<Rules>,
        meters: &Arc<Meters>,
        mute: &Arc<MuteDeadline>,
        session: &Arc<Session>,
        client_id: Option<&Str>,
        trace: &Trace,
    ) -> Self {
        Self(rules.has_quotas().then(|| {
            Arc::new(QuotaContext {
                rules: Arc::clone(rules),
                meters: Arc::clone(meters),
                mute: Arc::clone(mute),
                session: Arc::clone(session),
                client_id: client_id.cloned().unwrap_or_default(),
                trace: trace.clone(),
            })
        }))
    }

    fn limit(&self, kind: QuotaKind) -> Option<(&QuotaContext, Limit)> {
        let this = self.0.as_deref()?;
        let limit =
            this.rules.client_limit(kind, this.session.principal.name(), &this.client_id)?;
        Some((this, limit))
    }

    /// Charges bytes or partitions, and mutes the connection if they exceed the quota.
    pub(super) fn charge(&self, kind: QuotaKind, amount: usize) {
        if let Some((this, limit)) = self.limit(kind) {
            this.trace.throttled(this.mute.extend(kind, this.charge(&limit, amount as f64)));
        }
    }

    /// Whether earlier requests have used up a quota.
    pub(super) fn is_exceeded(&self, kind: QuotaKind) -> bool {
        self.limit(kind).is_some_and(|(this, limit)| !this.charge(&limit, 0.0).is_zero())
    }

    /// The bytes that this fetch may return; 0 if its sender is far over the quota.
    pub(super) fn fetch_bytes_max(&self) -> usize {
        let Some((this, limit)) = self.limit(QuotaKind::Fetch) else { return usize::MAX };
        if this.charge(&limit, 0.0) > Duration::from_millis(FETCH_DEBT_MS_MAX) {
            return 0;
        }
        (limit.rate * Duration::from_millis(QUOTA_MS_PER_FETCH).as_secs_f64()).ceil() as usize
    }

    /// The value of a response's `throttle_time_ms`. It includes the debt for the thread time that
    /// earlier requests have used.
    pub(super) fn throttle_time_ms(&self) -> i32 {
        let Some(this) = &self.0 else { return 0 };
        self.charge(QuotaKind::Request, 0);
        let left = this.mute.remaining().unwrap_or_default();
        i32::try_from(left.as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
    }

    /// Runs a handler, and charges the time that it occupies a thread. Waiting is free.
    pub(super) async fn timed<T>(&self, handler: impl Future<Output = T>) -> T {
        let Some((this, limit)) = self.limit(QuotaKind::Request) else { return handler.await };
        let mut handler = pin!(handler);
        std::future::poll_fn(|context| {
            let began = Instant::now();
            let polled = handler.as_mut().poll(context);
            this.charge(&limit, began.elapsed().as_secs_f64() * QUOTA_UNITS_PER_THREAD_SECOND);
            polled
        })
        .await
    }
}

/// Applies `connection_creation_rate`: the wait before a new connection is served, or `None` if it
/// must be closed (KIP-612).
pub(super) fn connection_delay(rules: &Rules, meters: &Meters, peer: IpAddr) -> Option<Duration> {
    let limit = rules.has_quotas().then(|| rules.connection_limit(peer)).flatten();
    let Some(limit) = limit else { return Some(Duration::ZERO) };
    let delay_max = Duration::from_millis(CONNECTION_DELAY_MS_MAX);
    let delay = meters.charge_within(&limit, 1.0, delay_max, Instant::now());
    if !delay.is_zero() {
        metrics::throttled(limit.kind.key(), delay);
    }
    (delay <= delay_max).then_some(delay)
}
