//! `consume --decode`: keys and values become JSON before they are filtered and printed.

use crate::cli::failure::{Failure, warn};
use crate::cli::json_record::Schemas;
use crate::cli::text::counted;
use crate::client::consumer::ConsumerRecord;
use crate::schema_client::{Decoder, Error, Part, Registry};

pub(super) struct Decoding {
    decoder: Decoder,
    /// Records with a part that names a schema, but could not be decoded.
    failed: usize,
}

impl Decoding {
    pub(super) fn new(registry: Registry) -> Self {
        Self { decoder: Decoder::new(registry), failed: 0 }
    }

    /// A part that cannot be decoded stays as it is, so that one bad record stops no reader.
    pub(super) async fn apply(&mut self, record: &mut ConsumerRecord) -> Result<Schemas, Failure> {
        let (mut schemas, mut has_failed) = (Schemas::default(), false);
        for part in [Part::Key, Part::Value] {
            match self.decoder.decode(record, part).await {
                Ok(None) => {}
                Ok(Some(decoded)) => {
                    let (bytes, schema) = match part {
                        Part::Key => (&mut record.key, &mut schemas.key),
                        Part::Value => (&mut record.value, &mut schemas.value),
                    };
                    (*bytes, *schema) = (Some(decoded.json), Some(decoded.schema.id));
                    // In a copy of the output, it would describe bytes that are gone.
                    record.headers.retain(|header| !part.is_named_by(header));
                }
                Err(Error::Invalid(cause)) if self.failed == 0 && !has_failed => {
                    has_failed = true;
                    let ConsumerRecord { topic, partition, offset, .. } = &*record;
                    warn(&format!(
                        "{topic}-{partition} at offset {offset}: the {} is left as it is: {cause}",
                        part.name()
                    ));
                }
                Err(Error::Invalid(_)) => has_failed = true,
                Err(error) => return Err(error.into()),
            }
        }
        self.failed += usize::from(has_failed);
        Ok(schemas)
    }

    pub(super) fn finish(&self) {
        if self.failed > 1 {
            warn(&format!("{} could not be decoded", counted(self.failed, "record")));
        }
    }
}
