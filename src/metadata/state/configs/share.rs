//! The effective settings of a share group, and the checks of its configs.

use super::super::model::{ConfigMap, State};
use super::ConfigResource;
use super::effective::ConfigLayers;
use super::group_layers::{ASSIGNMENT_INTERVAL, GroupLayers, HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use super::named::Named;
use crate::types::TopicName;
use crate::types::version::{Feature, MetadataVersion};
use jiff::fmt::temporal::SpanParser;

pub(super) const BACKOFF: &str = "purlin.share.retry.backoff.ms";
pub(super) const BACKOFF_MAX: &str = "purlin.share.retry.backoff.max.ms";
pub(super) const ORDERING: &str = "purlin.share.ordering";
pub(super) const DELAYS: &str = "purlin.share.delay.enable";
pub(super) const OFFSET_RESET: &str = "share.auto.offset.reset";
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
pub(super) const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
pub(super) const DEAD_LETTER_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
/// Stored with a group's configs, and never shown: see [`DeadLetters::author`].
pub const DEAD_LETTER_AUTHOR: &str = "purlin.share.dead.letters.author";

/// The topic config that lets share groups write dead letters to a topic.
pub const DEAD_LETTER_TOPIC_FLAG: &str = "errors.deadletterqueue.group.enable";

const BACKOFF_MAX_DEFAULT_MS: i64 = 300_000;

const DELIVERY_LIMIT: &str = "delivery.count.limit";
const LOCK_DURATION: &str = "record.lock.duration.ms";
const RECORD_LOCKS: &str = "partition.max.record.locks";
const BOUNDED: [&str; 6] = [
    ASSIGNMENT_INTERVAL,
    DELIVERY_LIMIT,
    HEARTBEAT_INTERVAL,
    LOCK_DURATION,
    RECORD_LOCKS,
    SESSION_TIMEOUT,
];

/// The settings in force for one share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareSettings {
    pub lock_duration_ms: i64,
    pub delivery_limit: u16,
    pub record_locks_max: usize,
    pub offset_reset: OffsetReset,
    pub read_committed: bool,
    pub may_renew: bool,
    /// The delay before the second delivery; 0 for none.
    pub backoff_ms: i64,
    /// Never below `backoff_ms`.
    pub backoff_ms_max: i64,
    pub key_order: bool,
    pub delays: bool,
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
    /// Unchecked: see [`Self::check_name`].
    pub topic: String,
    pub copies_record: bool,
    /// The prefix that the cluster requires of such topics.
    pub(crate) prefix: String,
    pub auto_create: bool,
    /// Whose rights the letters are written with. `None` if they were set up without a check.
    pub author: Option<String>,
}

impl ShareSettings {
    /// Resolves the settings of `group`, which need not exist.
    pub fn of(state: &State, broker: &ConfigLayers<'_>, group: &str) -> Self {
        let own = state.named_configs(&Named::Group(group.to_owned()));
        let layers = GroupLayers::new("share", own, broker);
        let int = |setting| i32::try_from(layers.bounded(setting)).unwrap_or(i32::MAX);
        let backoff_ms = layers.number(BACKOFF).unwrap_or(0);
        let offset_reset = layers.text(OFFSET_RESET).and_then(OffsetReset::parse);
        Self {
            lock_duration_ms: layers.bounded(LOCK_DURATION),
            delivery_limit: u16::try_from(layers.bounded(DELIVERY_LIMIT)).unwrap_or(u16::MAX),
            record_locks_max: usize::try_from(layers.bounded(RECORD_LOCKS)).unwrap_or(0),
            offset_reset: offset_reset.unwrap_or(OffsetReset::Latest),
            read_committed: layers.text("share.isolation.level") == Some("read_committed"),
            may_renew: layers.flag("share.renew.acknowledge.enable").unwrap_or(true),
            backoff_ms,
            backoff_ms_max: (layers.number(BACKOFF_MAX).unwrap_or(BACKOFF_MAX_DEFAULT_MS))
                .max(backoff_ms),
            key_order: layers.text(ORDERING) == Some("key"),
            delays: layers.flag(DELAYS).unwrap_or(false),
            dead_letters: own.and_then(|own| DeadLetters::of(own, broker)),
            session_timeout_ms: int(SESSION_TIMEOUT),
            heartbeat_interval_ms: int(HEARTBEAT_INTERVAL),
            assignment_interval_ms: int(ASSIGNMENT_INTERVAL),
            members_max: usize::try_from(layers.of_broker("max.", "size")).unwrap_or(0),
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
    pub(super) fn of(own: &ConfigMap, broker: &ConfigLayers<'_>) -> Option<Self> {
        let layers = GroupLayers::new("share", Some(own), broker);
        let topic = layers.text(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())?;
        Some(DeadLetters {
            topic: topic.to_owned(),
            copies_record: layers.flag(DEAD_LETTER_COPY).unwrap_or(false),
            prefix: dead_letter_prefix(broker),
            author: own.get(DEAD_LETTER_AUTHOR).cloned(),
            auto_create: broker.broker_flag(DEAD_LETTER_CREATE).unwrap_or(false),
        })
    }

    /// The rules that hold with or without ACLs.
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

/// Whether the topic sets [`DEAD_LETTER_TOPIC_FLAG`].
pub fn accepts_dead_letters(state: &State, topic: &TopicName) -> bool {
    dead_letter_flag(state, topic) == Some(true)
}

/// The topic's own value of [`DEAD_LETTER_TOPIC_FLAG`].
pub fn dead_letter_flag(state: &State, topic: &TopicName) -> Option<bool> {
    let flag = state.configs(&ConfigResource::Topic(topic.clone()))?.get(DEAD_LETTER_TOPIC_FLAG)?;
    Some(flag.trim().eq_ignore_ascii_case("true"))
}

/// What the name of a dead-letter topic must start with.
pub fn dead_letter_prefix(broker: &ConfigLayers<'_>) -> String {
    broker.broker_value(DEAD_LETTER_PREFIX).unwrap_or_default().trim().to_owned()
}

/// Checks the share configs that differ between `before` and `after`. Their types are checked.
pub(super) fn check(
    version: MetadataVersion,
    broker: &ConfigLayers<'_>,
    before: &ConfigMap,
    after: &ConfigMap,
) -> Result<(), String> {
    let layers = GroupLayers::new("share", Some(after), broker);
    let is_changed = |name: &str| before.get(name) != after.get(name);
    let new = |name: &str| layers.text(name).filter(|_| is_changed(name));
    for name in [BACKOFF, BACKOFF_MAX, ORDERING].into_iter().filter(|name| new(name).is_some()) {
        version.require(Feature::ShareGroups, name)?;
    }
    if new(DELAYS).is_some() {
        version.require(Feature::WaitingJobs, DELAYS)?;
    }
    layers.check_bounds(before, &BOUNDED)?;
    if let Some(text) = new(OFFSET_RESET).filter(|text| OffsetReset::parse(text).is_none()) {
        return Err(format!(
            "{OFFSET_RESET} cannot be '{text}': it is earliest, latest, or by_duration: with an \
             ISO 8601 duration, such as by_duration:PT1H"
        ));
    }
    if layers.number(BACKOFF).zip(layers.number(BACKOFF_MAX)).is_some_and(|(min, max)| min > max) {
        return Err(format!("{BACKOFF} must not exceed {BACKOFF_MAX}"));
    }
    new(DEAD_LETTER_TOPIC).map_or(Ok(()), check_not_reserved)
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
