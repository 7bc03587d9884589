//! The topic configs that make a leader check records against the schema registry.

use super::super::model::State;
use super::ConfigResource;
use purlin_base::types::TopicName;
use purlin_settings::{Key, SingleLayer, Topic, topic};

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
    /// The topic's validation, or `None` if it validates neither keys nor values.
    pub fn of(state: &State, topic: &TopicName) -> Option<Self> {
        let configs = &SingleLayer(Some(state.configs(&ConfigResource::Topic(topic.clone()))?));
        let strategy_if_enabled = |flag: Key<bool, Topic>, strategy: Key<String, Topic>| {
            flag.get(configs).then(|| {
                // The list has three spellings of each strategy, in the order of the enum's
                // variants.
                match topic::SUBJECT_STRATEGIES.iter().position(|name| strategy.has(configs, name))
                {
                    Some(3..=5) => SubjectStrategy::RecordName,
                    Some(6..) => SubjectStrategy::TopicRecordName,
                    _ => SubjectStrategy::TopicName,
                }
            })
        };
        let key = strategy_if_enabled(
            topic::CONFLUENT_KEY_SCHEMA_VALIDATION,
            topic::CONFLUENT_KEY_SUBJECT_NAME_STRATEGY,
        );
        let value = strategy_if_enabled(
            topic::CONFLUENT_VALUE_SCHEMA_VALIDATION,
            topic::CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY,
        );
        key.or(value).map(|_| Self {
            key,
            value,
            is_full: topic::SCHEMA_VALIDATION_MODE.has(configs, "full"),
        })
    }
}
