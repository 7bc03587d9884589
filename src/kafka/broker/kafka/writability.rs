//! Refuses ordinary writes to a topic that a mirror or a restore is filling. Both write records at
//! their original offsets, which any other append would shift.

use super::errors::ProduceFailure;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::TopicName;
use purlin_metadata::Image;

/// Rejects an ordinary produce to a topic that is read-only.
pub(super) fn check_writable(image: &Image, topic: &TopicName) -> Result<(), ProduceFailure> {
    if let Some(message) = image.state().read_only_reason(topic.as_str()) {
        return Err(policy_violation(message));
    }
    if image.running_restore(topic).is_none() {
        return Ok(());
    }
    let message = format!("topic '{topic}' is read-only until `purlin cluster restore` finishes");
    Err(policy_violation(message))
}

fn policy_violation(message: String) -> ProduceFailure {
    ProduceFailure { message: Some(message), ..ErrorCode::PolicyViolation.into() }
}
