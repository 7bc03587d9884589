//! Renders records for HTTP responses, as the JSON objects that `purlin consume -o jsonl` prints.

use crate::Error;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::json_record::{self, Schemas};
use purlin_records::schema_client::{self, Registry};
use purlin_records::typed::{Decoded, Decoder, NumberFormats, Part};

/// Memory that decoding one key or value may take.
const DECODE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Creates a decoder that turns keys and values into JSON by their schemas in `registry`.
pub(crate) fn decoder(registry: Registry) -> Decoder {
    Decoder::new(Some(registry), NumberFormats::default()).within(DECODE_BYTES_MAX)
}

/// Writes records as JSON. It has a decoder only if a schema registry was given.
pub(crate) struct Renderer(Option<Decoder>);

impl Renderer {
    /// Creates a renderer. With a registry, keys and values that name a schema are decoded.
    pub(crate) fn new(registry: Option<Registry>) -> Self {
        Self(registry.map(decoder))
    }

    /// Appends one JSON object without a line break, or nothing if the registry fails.
    pub(crate) async fn write(
        &self,
        mut record: ConsumerRecord,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let mut schemas = Schemas::default();
        for part in [Part::Key, Part::Value] {
            if let Some(decoded) = self.decode(&record, part).await? {
                *part.pick(&mut schemas.key, &mut schemas.value) = Some(decoded.written);
                *part.pick(&mut record.key, &mut record.value) = Some(decoded.json);
                record.headers.retain(|header| !part.is_named_by(header));
            }
        }
        json_record::write(&record, schemas, out)
            .map_err(|error| Error::internal(error.to_string()))
    }

    /// Whether the key is `wanted`, as bytes or as the JSON or the string that it decodes to.
    pub(super) async fn has_key(
        &self,
        record: &ConsumerRecord,
        wanted: &[u8],
    ) -> Result<bool, Error> {
        if record.key.as_deref() == Some(wanted) {
            return Ok(true);
        }
        let Some(key) = self.decode(record, Part::Key).await? else { return Ok(false) };
        let text = serde_json::from_slice::<String>(&key.json);
        Ok(key.json == wanted || text.is_ok_and(|text| text.as_bytes() == wanted))
    }

    /// Decodes a key or a value. One that cannot be decoded stays as it is, so that one bad record
    /// stops no reader.
    async fn decode(&self, record: &ConsumerRecord, part: Part) -> Result<Option<Decoded>, Error> {
        let Some(decoder) = self.0.as_ref().filter(|decoder| decoder.applies(record, part)) else {
            return Ok(None);
        };
        match Box::pin(decoder.decode(record, part)).await {
            Err(schema_client::Error::Invalid(_)) => Ok(None),
            decoded => Ok(decoded?),
        }
    }
}
