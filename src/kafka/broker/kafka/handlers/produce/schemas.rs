//! Rejects batches whose records lack a registered schema, on the topics that require one.
//!
//! Validation fails closed: without a registry, the write gets a retriable error.

use crate::kafka::broker::Broker;
use crate::kafka::errors::ProduceFailure;
use crate::kafka::{Decoder, Rejection};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::TopicPartition;
use purlin_metadata::state::configs::validation::Validation;
use purlin_storage::RecordError;

/// Checks one batch by `rules`, the topic's settings for schema validation.
pub(super) async fn validate(
    broker: &Broker,
    rules: Validation,
    name: &TopicPartition,
    batch: &[u8],
    decoder: Decoder<'_>,
) -> Result<(), ProduceFailure> {
    let result = match &broker.hooks.registry {
        Some(registry) => registry.validate(name, rules, batch, decoder).await,
        None => Err(Rejection::Unavailable("this node has none".to_owned())),
    };
    result.map_err(failure)
}

fn failure(rejection: Rejection) -> ProduceFailure {
    let mut records = Vec::new();
    let (code, message) = match rejection {
        Rejection::Records(rejected) => {
            records.extend(rejected.into_iter().map(|(index, message)| RecordError {
                index: i32::try_from(index).unwrap_or(i32::MAX),
                message,
            }));
            let first =
                records.first().map(|error| format!("record {}: {}", error.index, error.message));
            let message = format!("schema validation failed at {}", first.unwrap_or_default());
            (ErrorCode::InvalidRecord, message)
        }
        Rejection::Malformed(cause) => (ErrorCode::InvalidRecord, cause),
        Rejection::TooLarge(max) => {
            (ErrorCode::MessageTooLarge, format!("the batch decompresses to more than {max} bytes"))
        }
        // Every client retries this code, without a metadata refresh.
        Rejection::Unavailable(cause) => {
            (ErrorCode::NotEnoughReplicas, format!("validation needs the schema registry: {cause}"))
        }
    };
    ProduceFailure { message: Some(message), records, ..code.into() }
}
