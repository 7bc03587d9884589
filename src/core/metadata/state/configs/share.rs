//! The effective settings of a share group, and the checks of its configs.
//!
//! The group gives up on a record if it rejects it, or fails to process it within the delivery
//! limit. The record that is then written to another topic is called a dead letter.

use super::ConfigResource;
use super::effective::ConfigLayers;
use super::group_layers::GroupLayers;
use super::resource::ConfigMap;
use crate::state::model::State;
use jiff::fmt::temporal::SpanParser;
use purlin_base::types::TopicName;
use purlin_settings::SingleLayer;
use purlin_settings::broker::{DEAD_LETTER_CREATE, DEAD_LETTER_PREFIX, GROUP_SHARE_MAX_SIZE};
use purlin_settings::group::{self, DEAD_LETTER_TOPIC, SHARE_AUTO_OFFSET_RESET};
use purlin_settings::topic::DEAD_LETTER_TOPIC_FLAG;

/// A hidden group config that names a user. Dead letters are written with that user's rights.
pub const DEAD_LETTER_AUTHOR: &str = "purlin.share.dead.letters.author";

/// The settings in force for one share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareSettings {
    pub lock_duration_ms: i64,
    /// The most times that one record is delivered.
    pub delivery_limit: u16,
    /// The most records of one partition that may be locked at once.
    pub record_locks_max: usize,
    pub offset_reset: OffsetReset,
    pub read_committed: bool,
    /// Whether a consumer may renew its lock on a record.
    pub may_renew: bool,
    /// The delay before the second delivery; 0 for none.
    pub backoff_ms: i64,
    /// The longest delay, which is never below `backoff_ms`.
    pub backoff_ms_max: i64,
    /// Whether at most one record per key and partition is in flight, in log order.
    pub key_order: bool,
    /// Whether a record with the header `purlin-deliver-at` waits until that time.
    pub delays: bool,
    /// Whether the group's own config sets `delays`, as opposed to inheriting it.
    pub has_delay_config: bool,
    pub dead_letters: Option<DeadLetters>,
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    pub members_max: usize,
}

/// Where a group starts in a partition that it has not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this old.
    ByDuration {
        ms: i64,
    },
}

/// Where a group's dead letters go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetters {
    /// The topic's name, which [`Self::check_name`] has yet to check.
    pub topic: String,
    /// Whether a dead letter carries the record's key, value and headers.
    pub copies_record: bool,
    /// The prefix with which the name of every dead-letter topic must start.
    pub(crate) prefix: String,
    /// Whether the topic is created if it does not exist.
    pub auto_create: bool,
    /// The user whose rights the dead letters are written with. It is `None` if they were set up
    /// without ACLs.
    pub author: Option<String>,
}

impl ShareSettings {
    /// Resolves the settings of `group`, which need not exist.
    pub fn of(state: &State, broker: &ConfigLayers<'_>, group: &str) -> Self {
        let layers = &GroupLayers::of(state, broker, group);
        let backoff_ms = group::SHARE_RETRY_BACKOFF_MS.get(layers);
        let offset_reset = OffsetReset::parse(&SHARE_AUTO_OFFSET_RESET.get(layers));
        Self {
            lock_duration_ms: group::SHARE_RECORD_LOCK_DURATION_MS.get(layers),
            delivery_limit: group::SHARE_DELIVERY_COUNT_LIMIT.get(layers),
            record_locks_max: group::SHARE_PARTITION_MAX_RECORD_LOCKS.get(layers),
            offset_reset: offset_reset.unwrap_or(OffsetReset::Latest),
            read_committed: group::SHARE_ISOLATION_LEVEL.has(layers, "read_committed"),
            may_renew: group::SHARE_RENEW_ACKNOWLEDGE_ENABLE.get(layers),
            backoff_ms,
            backoff_ms_max: group::SHARE_RETRY_BACKOFF_MAX_MS.get(layers).max(backoff_ms),
            key_order: group::SHARE_ORDERING.has(layers, "key"),
            delays: group::SHARE_DELAY_ENABLE.get(layers),
            has_delay_config: layers.group_configs.is_some_and(|group_configs| {
                group_configs.contains_key(group::SHARE_DELAY_ENABLE.name)
            }),
            dead_letters: layers
                .group_configs
                .and_then(|group_configs| DeadLetters::of(group_configs, broker)),
            session_timeout_ms: group::SHARE_SESSION_TIMEOUT_MS.get(layers),
            heartbeat_interval_ms: group::SHARE_HEARTBEAT_INTERVAL_MS.get(layers),
            assignment_interval_ms: group::SHARE_ASSIGNMENT_INTERVAL_MS.get(layers),
            members_max: GROUP_SHARE_MAX_SIZE.get(broker),
        }
    }
}

impl OffsetReset {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => return Some(Self::Earliest),
            "latest" => return Some(Self::Latest),
            _ => {}
        }
        let span = SpanParser::new().parse_span(text.strip_prefix("by_duration:")?).ok()?;
        let is_calendar = span.get_years() != 0 || span.get_months() != 0 || span.get_weeks() != 0;
        if is_calendar || span.is_negative() {
            return None;
        }
        // A span's units are bounded to 20,000 years, so this cannot overflow.
        let hours = i64::from(span.get_days()) * 24 + i64::from(span.get_hours());
        let seconds = (hours * 60 + span.get_minutes()) * 60 + span.get_seconds();
        Some(Self::ByDuration { ms: seconds * 1000 + span.get_milliseconds() })
    }
}

impl DeadLetters {
    pub(super) fn of(group_configs: &ConfigMap, broker: &ConfigLayers<'_>) -> Option<Self> {
        let layers = &GroupLayers { group_configs: Some(group_configs), broker };
        Some(DeadLetters {
            topic: DEAD_LETTER_TOPIC.given(layers).filter(|name| !name.is_empty())?,
            copies_record: group::DEAD_LETTER_COPY.get(layers),
            prefix: DEAD_LETTER_PREFIX.get(broker),
            author: group_configs.get(DEAD_LETTER_AUTHOR).cloned(),
            auto_create: DEAD_LETTER_CREATE.get(broker),
        })
    }

    /// Checks the rules for the topic's name, which hold with or without ACLs.
    pub fn check_name(&self) -> Result<(), String> {
        let Self { topic, prefix, .. } = self;
        check_not_reserved(topic)?;
        TopicName::new(topic).map_err(|error| format!("{DEAD_LETTER_TOPIC}: {error}"))?;
        if !topic.starts_with(prefix) {
            return Err(format!(
                "the dead-letter topic '{topic}' must start with '{prefix}' ({DEAD_LETTER_PREFIX})"
            ));
        }
        Ok(())
    }
}

fn check_not_reserved(topic: &str) -> Result<(), String> {
    if topic.starts_with("__") {
        return Err(format!("{DEAD_LETTER_TOPIC} cannot start with '__', as internal topics do"));
    }
    Ok(())
}

/// Whether the topic allows dead letters to be written to it, by setting [`DEAD_LETTER_TOPIC_FLAG`]
/// to true.
pub fn accepts_dead_letters(state: &State, topic: &TopicName) -> bool {
    dead_letter_flag(state, topic) == Some(true)
}

/// The topic's own value of [`DEAD_LETTER_TOPIC_FLAG`].
pub fn dead_letter_flag(state: &State, topic: &TopicName) -> Option<bool> {
    DEAD_LETTER_TOPIC_FLAG.given(&SingleLayer(state.configs(&ConfigResource::Topic(topic.clone()))))
}

/// Checks the share configs that differ from `before`. The caller has checked their types.
pub(super) fn check(layers: &GroupLayers<'_>, before: &ConfigMap) -> Result<(), String> {
    let timeouts = [group::SHARE_SESSION_TIMEOUT_MS, group::SHARE_HEARTBEAT_INTERVAL_MS];
    layers.check_changes(before, "share.", &timeouts)?;
    let reset = layers.new_value(before, SHARE_AUTO_OFFSET_RESET.row);
    if let Some(text) = reset.filter(|text| OffsetReset::parse(text).is_none()) {
        return Err(format!(
            "{SHARE_AUTO_OFFSET_RESET} cannot be '{text}': it is earliest, latest, or by_duration: \
             with an ISO 8601 duration, such as by_duration:PT1H"
        ));
    }
    let first = group::SHARE_RETRY_BACKOFF_MS;
    let longest = group::SHARE_RETRY_BACKOFF_MAX_MS;
    if first.given(layers).zip(longest.given(layers)).is_some_and(|(min, max)| min > max) {
        return Err(format!("{first} must not exceed {longest}"));
    }
    layers.new_value(before, DEAD_LETTER_TOPIC.row).map_or(Ok(()), check_not_reserved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_java() {
        let ms = |text: &str| match OffsetReset::parse(&format!("by_duration:{text}")) {
            Some(OffsetReset::ByDuration { ms }) => Some(ms),
            _ => None,
        };
        assert_eq!(ms("PT1H"), Some(3_600_000));
        assert_eq!(ms("P2DT3M0.25S"), Some(2 * 86_400_000 + 180_250));
        for invalid in ["", "1h", "P1M", "P1W", "-PT1H", "PT"] {
            assert_eq!(ms(invalid), None, "{invalid}");
        }
    }
}
