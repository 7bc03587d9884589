//! Tracks what threatens a share-partition's records: retention, an unreadable bucket, and mistaken
//! delivery times. It does no I/O. A record is unfinished until the share group has acknowledged it
//! or given it up. Its producer may give it a delivery time, before which no consumer gets it. The
//! bucket is that of tiered storage.

use super::batches::DelayAnomalies;
use purlin_admin_api::queues::Waits;
use purlin_base::types::{Offset, TimestampMs};
use purlin_coordinator::share::ExpiredCount;
use purlin_metadata::state::configs::TopicConfig;

/// How long health reports deleted records, and malformed delivery times.
const INCIDENT_REPORT_MS: i64 = 3_600_000;

/// The log from the oldest unfinished record on.
pub(super) struct Backlog {
    pub(super) oldest: Offset,
    /// The age of the record at `oldest`.
    pub(super) age_ms: i64,
    pub(super) bytes: u64,
}

/// The threats to one share-partition's records, as the health report shows them.
#[derive(Debug, Default)]
pub(super) struct RiskTracker {
    /// The latest offset with a malformed delivery time, and the monotonic time when it was seen.
    malformed: Option<(Offset, i64)>,
    /// Why the next record cannot be downloaded from the bucket.
    unreadable: Option<String>,
    /// The longest delivery delay in milliseconds, and the offset of its record.
    longest_delay: Option<(i64, Offset)>,
    /// The message that says which record retention is about to delete.
    risk: Option<String>,
    /// The records that were deleted while unfinished, including those under earlier leaders.
    expired: ExpiredCount,
    /// How many of the records that expired under this leader were added to `expired`.
    expired_counted: u64,
    /// How many of the records in `expired_counted` were reported in the node's log.
    expired_logged: u64,
}

impl RiskTracker {
    pub(super) fn new(expired: ExpiredCount, longest_delay: Option<(i64, Offset)>) -> Self {
        Self { expired, longest_delay, ..Self::default() }
    }

    pub(super) fn longest_delay(&self) -> Option<(i64, Offset)> {
        self.longest_delay
    }

    pub(super) fn set_unreadable(&mut self, why: Option<String>) {
        self.unreadable = why;
    }

    /// Notes a malformed delivery time and the longest delay among records that were just read.
    pub(super) fn record_anomalies(&mut self, anomalies: &DelayAnomalies, now_ms: i64) {
        self.malformed = anomalies.malformed_at.zip(Some(now_ms)).or(self.malformed);
        self.longest_delay = self.longest_delay.max(anomalies.longest_delay);
    }

    /// Updates the count of unfinished records that were deleted. `total` is how many this leader
    /// has lost so far. The result also includes the losses of earlier leaders, and the caller
    /// stores it in the share coordinator.
    pub(super) fn record_expired(&mut self, total: u64, now: TimestampMs) -> ExpiredCount {
        let new = total - std::mem::replace(&mut self.expired_counted, total);
        if new > 0 {
            self.expired =
                ExpiredCount { count: self.expired.count.saturating_add(new), at_ms: now.0 };
        }
        self.expired
    }

    /// Returns how many records have expired since the last call, for a log message.
    pub(super) fn take_unlogged(&mut self) -> u64 {
        self.expired_counted - std::mem::replace(&mut self.expired_logged, self.expired_counted)
    }

    /// Notes a risk if a record's delivery is delayed beyond the retention time, or the backlog
    /// exceeds three quarters of a retention limit.
    pub(super) fn assess(&mut self, config: &TopicConfig, backlog: &Backlog) {
        let oldest = backlog.oldest;
        self.longest_delay.take_if(|(_, offset)| *offset < oldest);
        let ms = config.retention_ms;
        let bytes = config.retention_bytes;
        self.risk = if !config.delete {
            None
        } else if let Some((_, offset)) =
            self.longest_delay.filter(|delay| (0..delay.0).contains(&ms))
        {
            Some(format!("offset {offset} is delayed beyond retention.ms={ms}"))
        } else if ms >= 0 && backlog.age_ms > ms / 4 * 3 {
            Some(format!("offset {oldest} is near retention.ms={ms}"))
        } else {
            let is_near = u64::try_from(bytes).is_ok_and(|bytes| backlog.bytes > bytes / 4 * 3);
            is_near.then(|| format!("offset {oldest} is near retention.bytes={bytes}"))
        };
    }

    pub(super) fn is_at_risk(&self) -> bool {
        self.risk.is_some()
    }

    /// Notes that nothing is unfinished.
    pub(super) fn clear_risk(&mut self) {
        self.risk = None;
    }

    /// The fields of the queue's metrics that report these risks.
    pub(super) fn figures(&self, now_ms: i64, now: TimestampMs) -> Waits {
        let is_recent = |at_ms| now_ms - at_ms < INCIDENT_REPORT_MS;
        Waits {
            retention_risk: self.risk.clone(),
            expired: self.expired.count,
            // The difference is absolute, because an earlier leader's clock may have been ahead.
            has_expired_recently: self.expired.count > 0
                && now.0.abs_diff(self.expired.at_ms) < INCIDENT_REPORT_MS.unsigned_abs(),
            malformed_at: self
                .malformed
                .filter(|incident| is_recent(incident.1))
                .map(|incident| incident.0.0),
            unreadable: self.unreadable.clone(),
            ..Waits::default()
        }
    }
}
