//! Notices JSON that is produced without the schema that its topic has.

use super::Part;
use crate::schema_client::Registry;
use purlin_client_core::ProducerRecord;
use std::time::Duration;

/// How long a producer waits to learn whether a topic has a schema.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

/// Whether the record's value starts like a JSON object, and no header names a schema for it.
pub fn is_in(record: &ProducerRecord) -> bool {
    record.value.as_ref().is_some_and(|value| value.trim_ascii_start().starts_with(b"{"))
        && !record.headers.iter().any(|header| Part::Value.is_named_by(header))
}

/// The warning for plain JSON in `topic`, if the subject `TOPIC-value` has a schema. It is only a
/// hint, so an error gives none.
pub async fn warning(registry: &Registry, topic: &str) -> Option<String> {
    let subject = format!("{topic}-value");
    tokio::time::timeout(LOOKUP_TIME_MAX, registry.versions(&subject, false)).await.ok()?.ok()?;
    Some(format!(
        "the values are sent as plain JSON, but '{topic}' has a schema; to encode them, add --schema {subject}"
    ))
}
