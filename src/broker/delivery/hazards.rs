//! What threatens a share-partition's records: retention, and mistaken delivery times. Pure.

use super::batches::Remarks;
use crate::limits::delivery::INCIDENT_REPORT_MS;
use crate::metadata::state::configs::TopicConfig;
use crate::types::Offset;
use crate::types::queues::Waits;

/// The log from the oldest unfinished record on.
pub(super) struct Backlog {
    pub(super) oldest: Offset,
    pub(super) age_ms: i64,
    pub(super) bytes: u64,
}

/// Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Hazards {
    malformed: Option<(Offset, i64)>,
    longest_delay: Option<(i64, Offset)>,
    risk: Option<String>,
    expired: u64,
    expired_at_ms: Option<i64>,
}

impl Hazards {
    pub(super) fn note(&mut self, remarks: &Remarks, now_ms: i64) {
        self.malformed = remarks.malformed_at.zip(Some(now_ms)).or(self.malformed);
        self.longest_delay = self.longest_delay.max(remarks.longest_delay);
    }

    /// Returns how many of the `total` expired records are new.
    pub(super) fn note_expired(&mut self, total: u64, now_ms: i64) -> u64 {
        let new = total - std::mem::replace(&mut self.expired, total);
        if new > 0 {
            self.expired_at_ms = Some(now_ms);
        }
        new
    }

    /// Warns from three quarters of a limit on.
    pub(super) fn assess(&mut self, config: &TopicConfig, backlog: &Backlog) {
        let oldest = backlog.oldest;
        self.longest_delay.take_if(|(_, offset)| *offset < oldest);
        let (ms, bytes) = (config.retention_ms, config.retention_bytes);
        self.risk = if !config.delete {
            None
        } else if let Some((_, offset)) = self.longest_delay.filter(|it| (0..it.0).contains(&ms)) {
            Some(format!("offset {offset} is delayed beyond retention.ms={ms}"))
        } else if ms >= 0 && backlog.age_ms > ms / 4 * 3 {
            Some(format!("offset {oldest} is near retention.ms={ms}"))
        } else {
            let is_near = u64::try_from(bytes).is_ok_and(|bytes| backlog.bytes > bytes / 4 * 3);
            is_near.then(|| format!("offset {oldest} is near retention.bytes={bytes}"))
        };
    }

    /// Notes that nothing is unfinished.
    pub(super) fn clear_risk(&mut self) {
        self.risk = None;
    }

    pub(super) fn figures(&self, now_ms: i64) -> Waits {
        let is_recent = |at_ms| now_ms - at_ms < INCIDENT_REPORT_MS;
        Waits {
            retention_risk: self.risk.clone(),
            expired: self.expired,
            has_expired_recently: self.expired_at_ms.is_some_and(is_recent),
            malformed_at: self.malformed.filter(|it| is_recent(it.1)).map(|it| it.0.0),
            ..Waits::default()
        }
    }
}
