//! Whether a node's larger flushes go to the write-ahead log, or sync their segments in groups.
//!
//! These are the two routes. The write-ahead log needs only one sync for all logs, but every byte
//! is written twice. The *second write* comes when a background sync of the segments reclaims the
//! write-ahead log's space.
//!
//! The node stays on the write-ahead log until the second write keeps the device busy. It then runs
//! a trial, in which logs with larger flushes (*streams*) sync their segments instead, and keeps
//! the faster route. A *group* is a set of streams whose segment syncs start together.
//!
//! The second write is deferred, so the write-ahead log looks faster than it is. A trial's first
//! groups also sync the segment bytes that the write-ahead log has left unsynced. Their time is
//! therefore measured as part of the write-ahead log's period.
//!
//! This module reads no clock: callers pass the time since the flusher's start.

use crate::limits::wal::{STREAM_FLUSH_BYTES, STREAMS_MAX};
use std::ops::RangeInclusive;
use std::time::Duration;

/// A sync of the write-ahead log that takes this long counts as *stalled*: it has waited behind
/// other writes.
const STALLED_SYNC_MIN: Duration = Duration::from_millis(20);

/// The device counts as short of bandwidth if the syncs of the write-ahead log compete with the
/// second write for `CONTENDED_TOTAL_MIN` in all, and for `CONTENDED_SHARE_MIN` of the period. Only
/// time in syncs counts, because between them the node waits for clients, which no other route
/// would change.
const CONTENDED_TOTAL_MIN: Duration = Duration::from_millis(500);
const CONTENDED_SHARE_MIN: f64 = 0.4;

/// Stalls give an earlier sign that the device is short of bandwidth. If `STALLED_SHARE_MIN` is
/// reached and `Period::stalled_by_reclaim` is at least this long, `CONTENDED_TOTAL_MIN` need not
/// be reached. Stalls at other times do not count, because they may be transient.
const RECLAIM_STALL_TOTAL_MIN: Duration = Duration::from_millis(200);
/// If stalled syncs take this share of the period, `CONTENDED_SHARE_MIN` need not be reached.
const STALLED_SHARE_MIN: f64 = 0.2;

/// No trial starts below this many bytes per second, because then something other than these
/// flushes keeps the device busy.
const TRIAL_START_RATE_MIN: f64 = 12e6;

/// The shortest and longest period over which the write-ahead log is measured. If possible, a
/// period ends when a background sync ends, so that it holds whole cycles of filling and
/// reclaiming.
const WAL_PERIOD: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(10);

/// How many groups a trial takes to catch up on the second write.
const WARM_UP_GROUPS: u32 = 16;

/// The period over which the rate of streams is measured. A longer gap between syncs means that the
/// clients have paused, and is left out of the measurement.
const STREAM_PERIOD: Duration = Duration::from_secs(1);

/// A trial ends after this long, even if too few flushes came to decide it.
const TRIAL_MAX: Duration = Duration::from_secs(15);

/// Streams cost more CPU, so to win a trial they must reach `1 + MARGIN` times the rate of the
/// write-ahead log. If its stalled syncs took at least `MARGIN` of the period, `1 - MARGIN` times
/// its rate is enough.
const MARGIN: f64 = 0.1;

/// Streams that have won a trial end after this many periods in a row below `POOR_SHARE` of the
/// rate that they had to beat.
const POOR_PERIODS_MAX: u32 = 3;
const POOR_SHARE: f64 = 2.0 / 3.0;

/// The bounds of the pause after streams have lost a trial. It grows with each loss in a row.
const TRIAL_BACKOFF: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(128);
/// The bounds of the time after which streams that have won must win again. It starts short,
/// because a first win may be luck, and grows with each win in a row.
const RETRIAL_INTERVAL: RangeInclusive<Duration> =
    Duration::from_secs(15)..=Duration::from_secs(1_920);

/// How long each route lasts when they alternate.
const ALTERNATION_MS: u128 = 250;

/// One sync of the write-ahead log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WalSync<'a> {
    /// The sizes of the flushes that shared the sync.
    pub(crate) sizes: &'a [u64],
    pub(crate) duration: Duration,
    /// Whether segments were being synced in the background.
    pub(crate) is_reclaiming: bool,
}

/// Where larger flushes go at present.
#[derive(Debug, Default, Clone, Copy)]
enum Route {
    #[default]
    Wal,
    /// Streams have begun, but this many more groups count towards the write-ahead log's period.
    WarmingUp(u32),
    /// Streams are being measured, and must reach `rate_min` bytes per second.
    Trial { rate_min: f64 },
    /// Streams have won their trial. `poor_periods` counts the periods in a row in which they were
    /// below `rate_min`.
    Streams { rate_min: f64, poor_periods: u32 },
}

/// The measurements of one observation period.
#[derive(Debug, Default)]
struct Period {
    began: Duration,
    /// The bytes of the flushes that could be a stream's.
    bytes: u64,
    /// The time in syncs that stalled, or that overlapped a background sync of the segments.
    contended: Duration,
    /// The time in syncs that took at least `STALLED_SYNC_MIN`.
    stalled: Duration,
    /// The part of `stalled` that overlapped a background sync.
    stalled_by_reclaim: Duration,
}

impl Period {
    fn new(began: Duration) -> Self {
        Self { began, ..Self::default() }
    }

    fn elapsed(&self, now: Duration) -> Duration {
        now.saturating_sub(self.began).max(Duration::from_micros(1))
    }

    /// Bytes per second.
    fn rate(&self, now: Duration) -> f64 {
        self.bytes as f64 / self.elapsed(now).as_secs_f64()
    }

    fn is_short_of_bandwidth(&self, now: Duration) -> bool {
        let share = |time: Duration| time.div_duration_f64(self.elapsed(now));
        let is_stalled = share(self.stalled) >= STALLED_SHARE_MIN;
        let has_lasted = self.contended >= CONTENDED_TOTAL_MIN
            || (is_stalled && self.stalled_by_reclaim >= RECLAIM_STALL_TOTAL_MIN);
        has_lasted
            && (is_stalled || share(self.contended) >= CONTENDED_SHARE_MIN)
            && self.rate(now) >= TRIAL_START_RATE_MIN
    }

    /// The rate that streams must reach to replace the write-ahead log of this period.
    fn rate_to_beat(&self, now: Duration) -> f64 {
        let has_stalled = self.stalled.div_duration_f64(self.elapsed(now)) >= MARGIN;
        self.rate(now) * if has_stalled { 1.0 - MARGIN } else { 1.0 + MARGIN }
    }
}

/// Measures the current route, and decides when to change it.
#[derive(Debug, Default)]
pub(super) struct StreamPolicy {
    route: Route,
    /// When streams end at the latest. Never in the future while the route is the write-ahead log.
    streams_end: Duration,
    period: Period,
    /// When the last sync on the current route ended.
    last_sync: Duration,
    /// Whether the last sync of the write-ahead log competed with the second write.
    was_contended: bool,
    /// The earliest time at which another trial may start.
    next_trial: Duration,
    /// The current pause between the end of streams and the next trial (see `TRIAL_BACKOFF`).
    backoff: Duration,
    /// How long streams last after their latest win (see `RETRIAL_INTERVAL`).
    retrial_interval: Duration,
    /// Whether the routes alternate at a fixed interval, for failure tests.
    alternates: bool,
}

fn quadrupled(length: Duration, bounds: RangeInclusive<Duration>) -> Duration {
    (4 * length).clamp(*bounds.start(), *bounds.end())
}

impl StreamPolicy {
    /// For failure tests: the route changes four times a second, whatever the load.
    pub(super) fn alternating() -> Self {
        Self { alternates: true, ..Self::default() }
    }

    /// Whether a flush of `bytes` should now sync its segment as a stream.
    pub(super) fn admits(&self, bytes: u64, now: Duration) -> bool {
        if self.alternates {
            return bytes > 0 && (now.as_millis() / ALTERNATION_MS).is_multiple_of(2);
        }
        now < self.streams_end && STREAM_FLUSH_BYTES.contains(&bytes)
    }

    /// Notes a sync of the write-ahead log that has just ended.
    pub(super) fn note_wal_sync(&mut self, sync: WalSync<'_>, now: Duration) {
        let large = sync.sizes.iter().filter(|bytes| STREAM_FLUSH_BYTES.contains(bytes));
        let bytes = if large.clone().count() <= STREAMS_MAX { large.sum() } else { 0 };
        if now < self.streams_end {
            // Streams are active, so these flushes grew to a stream's size after they were routed.
            self.period.bytes += bytes;
            return;
        }
        let began = now.saturating_sub(sync.duration);
        if !matches!(self.route, Route::Wal) || began > self.last_sync + STREAM_PERIOD {
            (self.route, self.period, self.last_sync) = (Route::Wal, Period::new(began), began);
        }
        self.last_sync = now;
        let stalled =
            if sync.duration >= STALLED_SYNC_MIN { sync.duration } else { Duration::ZERO };
        // The kernel may do the second write by itself, which shows only as stalls.
        let contended = if sync.is_reclaiming { sync.duration } else { stalled };
        self.period.bytes += bytes;
        self.period.contended += contended;
        self.period.stalled += stalled;
        self.period.stalled_by_reclaim += stalled * u32::from(sync.is_reclaiming);
        let ends_cycle = self.was_contended && contended.is_zero();
        self.was_contended = !contended.is_zero();
        let length = if ends_cycle { WAL_PERIOD.start() } else { WAL_PERIOD.end() };
        if now >= self.next_trial && self.period.is_short_of_bandwidth(now) {
            (self.route, self.streams_end) = (Route::WarmingUp(WARM_UP_GROUPS), now + TRIAL_MAX);
        } else if self.period.elapsed(now) >= *length {
            self.period = Period::new(now);
        }
    }

    /// Counts a flush that has synced its segment outside a group. A flush can be too large for the
    /// write-ahead log and still be within `STREAM_FLUSH_BYTES`. Streams would count its bytes, so
    /// the write-ahead log's period must count them too, or the two rates could not be compared.
    pub(super) fn note_ungrouped_flush(&mut self, bytes: u64) {
        if STREAM_FLUSH_BYTES.contains(&bytes) {
            self.period.bytes += bytes;
        }
    }

    /// Notes the end of a stream's sync.
    pub(super) fn note_synced(&mut self, now: Duration) {
        self.last_sync = now;
    }

    /// Notes the start of a group of streams. Returns the rate of the streams if they have won a
    /// trial.
    pub(super) fn note_group(&mut self, bytes: u64, now: Duration) -> Option<f64> {
        if now >= self.streams_end {
            return None;
        }
        let is_after_pause = now.saturating_sub(self.last_sync) > STREAM_PERIOD;
        let was_trial = matches!(self.route, Route::Trial { .. });
        self.period.bytes += bytes;
        let rate = self.period.rate(now);
        self.route = match self.route {
            Route::Wal => return None,
            // The clients have paused, so the trial is abandoned. The pause would lower the rate of
            // only one route, and the load after it may be different.
            Route::WarmingUp(_) | Route::Trial { .. } if is_after_pause => {
                self.streams_end = now;
                Route::Wal
            }
            Route::WarmingUp(0) => Route::Trial { rate_min: self.period.rate_to_beat(now) },
            Route::WarmingUp(left) => {
                self.route = Route::WarmingUp(left - 1);
                return None;
            }
            route if is_after_pause => route,
            _ if self.period.elapsed(now) < STREAM_PERIOD => return None,
            Route::Trial { rate_min } if rate >= rate_min => {
                (self.retrial_interval, self.backoff) =
                    (quadrupled(self.retrial_interval, RETRIAL_INTERVAL), Duration::ZERO);
                self.streams_end = now + self.retrial_interval;
                Route::Streams { rate_min: rate_min * POOR_SHARE, poor_periods: 0 }
            }
            Route::Trial { .. } => {
                self.backoff = quadrupled(self.backoff, TRIAL_BACKOFF);
                self.end_streams(now)
            }
            Route::Streams { rate_min, poor_periods } => {
                match if rate < rate_min { poor_periods + 1 } else { 0 } {
                    POOR_PERIODS_MAX => self.end_streams(now),
                    poor_periods => Route::Streams { rate_min, poor_periods },
                }
            }
        };
        self.period = Period::new(now);
        (was_trial && matches!(self.route, Route::Streams { .. })).then_some(rate)
    }

    fn end_streams(&mut self, now: Duration) -> Route {
        (self.streams_end, self.next_trial, self.retrial_interval) =
            (now, now + self.backoff, Duration::ZERO);
        Route::Wal
    }
}
