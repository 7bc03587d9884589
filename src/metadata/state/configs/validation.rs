//! The topic configs that make a leader check records against the schema registry.

use super::super::model::State;
use super::ConfigResource;
use crate::settings::SUBJECT_STRATEGIES;
use crate::types::TopicName;

pub(super) const KEY_VALIDATION: &str = "confluent.key.schema.validation";
pub(super) const KEY_STRATEGY: &str = "confluent.key.subject.name.strategy";
pub(super) const VALUE_VALIDATION: &str = "confluent.value.schema.validation";
pub(super) const VALUE_STRATEGY: &str = "confluent.value.subject.name.strategy";
pub(super) const MODE: &str = "purlin.schema.validation.mode";

/// How the subject of a record's schema is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    TopicName,
    /// The full name of the record type.
    RecordName,
    /// `TOPIC-` and the full name of the record type.
    TopicRecordName,
}

/// What a topic validates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validation {
    /// `None` if keys are not validated.
    pub key: Option<SubjectStrategy>,
    /// `None` if values are not validated.
    pub value: Option<SubjectStrategy>,
    /// Whether payloads are decoded, besides the check of their schema id.
    pub is_full: bool,
}

impl Validation {
    /// `None` if the topic validates neither keys nor values.
    pub fn of(state: &State, topic: &TopicName) -> Option<Self> {
        let configs = state.configs(&ConfigResource::Topic(topic.clone()))?;
        let text = |name: &str| configs.get(name).map_or("", |text| text.trim());
        let part = |flag: &str, strategy: &str| {
            text(flag).eq_ignore_ascii_case("true").then(|| {
                match SUBJECT_STRATEGIES.iter().position(|name| *name == text(strategy)) {
                    Some(3..=5) => SubjectStrategy::RecordName,
                    Some(6..) => SubjectStrategy::TopicRecordName,
                    _ => SubjectStrategy::TopicName,
                }
            })
        };
        let key = part(KEY_VALIDATION, KEY_STRATEGY);
        let value = part(VALUE_VALIDATION, VALUE_STRATEGY);
        key.or(value).map(|_| Self { key, value, is_full: text(MODE) == "full" })
    }
}
