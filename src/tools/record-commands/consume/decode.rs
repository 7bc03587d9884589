//! Turns keys and values into JSON before `purlin consume` filters and prints them. `--decode` uses
//! their registered schemas. `--key-format` and `--value-format` decode binary numbers.

use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::json_record::Schemas;
use purlin_records::schema_client::{Error, Registry};
use purlin_records::typed::{Decoder, NumberFormats, Numbers, Part};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::text::counted;

/// Decodes keys and values, and counts the records for which that fails.
pub(super) struct Decoding {
    decoder: Decoder,
    /// Which of a record's two parts, the key and the value, are decoded.
    parts: Vec<Part>,
    /// The number of records whose key or value could not be decoded.
    failed: usize,
}

impl Decoding {
    /// Returns `None` if neither keys nor values are to be decoded.
    pub(super) fn new(registry: Option<Registry>, formats: NumberFormats) -> Option<Self> {
        let mut parts = vec![Part::Key, Part::Value];
        parts.retain(|part| registry.is_some() || formats.of(*part).is_some());
        (!parts.is_empty()).then(|| Self {
            decoder: Decoder::new(registry, formats),
            parts,
            failed: 0,
        })
    }

    /// Decodes the key and the value in place. A part that cannot be decoded stays as it is, so
    /// that one bad record does not stop the command. Returns the schemas that the parts were
    /// written with, and the positions of the strings in their JSON that stand for numbers.
    pub(super) async fn apply(
        &mut self,
        record: &mut ConsumerRecord,
    ) -> Result<(Schemas, Numbers), Failure> {
        let mut schemas = Schemas::default();
        let mut has_failed = false;
        let mut numbers = Numbers::default();
        for &part in &self.parts {
            match self.decoder.decode(record, part).await {
                Ok(None) => {}
                Ok(Some(decoded)) => {
                    *part.pick(&mut schemas.key, &mut schemas.value) = Some(decoded.written);
                    decoded.apply(part, record, &mut numbers);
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
        Ok((schemas, numbers))
    }

    /// Reports how many records could not be decoded. A single failure needs no summary, because
    /// `apply` has reported the first one.
    pub(super) fn finish(&self) {
        if self.failed > 1 {
            warn(&format!("{} could not be decoded", counted(self.failed, "record")));
        }
    }
}
