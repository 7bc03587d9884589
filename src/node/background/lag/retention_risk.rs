//! Decides whether retention is about to delete the next record that a consumer group has to read.
//! This module does no I/O.

use super::leader::Extent;
use purlin_admin_api::lag::GroupPosition;
use purlin_metadata::state::configs::TopicConfig;
use purlin_settings::topic::{RETENTION_BYTES, RETENTION_MS};

/// A retention limit (time or size) of which a group's unread records have used more than three
/// quarters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RetentionRisk {
    /// The name of the topic config.
    pub(crate) limit: &'static str,
    /// The time until the limit is reached, if the group makes no progress.
    pub(crate) left_ms: Option<i64>,
}

impl RetentionRisk {
    /// The risk for a group at `position` in a log whose offsets and size are `extent`. Returns
    /// `None` if no limit is near, or if the topic does not delete by retention.
    pub(super) fn of(
        config: &TopicConfig,
        extent: &Extent,
        position: GroupPosition,
    ) -> Option<Self> {
        let limits = config.delete.then_some((config.retention_ms, config.retention_bytes))?;
        Self::within(limits, extent, position)
    }

    /// The risk under the given `retention.ms` and `retention.bytes`. A negative limit means none.
    fn within(
        (ms_max, bytes_max): (i64, i64),
        extent: &Extent,
        position: GroupPosition,
    ) -> Option<Self> {
        let lag = position.lag.filter(|lag| *lag > 0)?;
        let is_near = |used: i64, limit: i64| limit >= 0 && used > limit / 4 * 3;
        let by_time = position.age_ms.filter(|age_ms| is_near(*age_ms, ms_max)).map(|age_ms| {
            Self { limit: RETENTION_MS.name, left_ms: Some((ms_max - age_ms).max(0)) }
        });
        // Two values are estimated: the backlog's bytes from its share of the offsets, and the
        // write rate from the backlog's age.
        let backlog =
            extent.bytes as f64 * lag as f64 / extent.end.since(extent.start).max(1) as f64;
        let has_record = position.age_ms != Some(0);
        let by_size = (has_record && is_near(backlog as i64, bytes_max)).then(|| {
            let left =
                |age_ms| ((bytes_max as f64 / backlog - 1.0).max(0.0) * age_ms as f64) as i64;
            Self { limit: RETENTION_BYTES.name, left_ms: position.age_ms.map(left) }
        });
        Self::sooner(by_time, by_size)
    }

    /// The risk with less time left. An unknown time counts as the longest.
    pub(super) fn sooner(first: Option<Self>, second: Option<Self>) -> Option<Self> {
        first
            .into_iter()
            .chain(second)
            .min_by_key(|retention_risk| retention_risk.left_ms.unwrap_or(i64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::Offset;

    /// In a log of 100 offsets and 1,000 bytes.
    fn retention_risk(
        limits: (i64, i64),
        lag: i64,
        age_ms: Option<i64>,
    ) -> Option<(&'static str, Option<i64>)> {
        let extent = Extent {
            start: Offset(100),
            last_stable: Offset(200),
            end: Offset(200),
            compacted: Offset::ZERO,
            bytes: 1_000,
        };
        let position = GroupPosition { lag: Some(lag), age_ms, ..GroupPosition::default() };
        RetentionRisk::within(limits, &extent, position)
            .map(|retention_risk| (retention_risk.limit, retention_risk.left_ms))
    }

    #[test]
    fn the_sooner_limit_warns_with_the_time_that_is_left() {
        assert_eq!(retention_risk((1_000, -1), 5, Some(800)), Some(("retention.ms", Some(200))));
        assert_eq!(retention_risk((1_000, -1), 5, Some(9_000)), Some(("retention.ms", Some(0))));
        assert_eq!(
            retention_risk((-1, 1_000), 80, Some(400)),
            Some(("retention.bytes", Some(100)))
        );
        assert_eq!(retention_risk((500, 1_000), 80, Some(440)), Some(("retention.ms", Some(60))));
        assert_eq!(retention_risk((500, 1_000), 80, None), Some(("retention.bytes", None)));
    }

    #[test]
    fn a_group_that_keeps_up_or_has_only_markers_left_is_safe() {
        assert_eq!(retention_risk((1_000, 1_000), 50, Some(700)), None);
        assert_eq!(retention_risk((-1, -1), 100, Some(i64::MAX)), None);
        assert_eq!(retention_risk((0, 0), 100, Some(0)), None);
    }
}
