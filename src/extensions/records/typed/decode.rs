//! Decodes keys and values to JSON, by the schema that they name or by a number format.
//!
//! A key or value names its schema by an id, either in a record header or in a prefix of its bytes.
//! A number format is that of one of Kafka's serializers for numbers, and the user chooses it.

use super::{NumberFormat, NumberFormats};
use crate::schema_client::{Error, Registry};
use bytes::Bytes;
use purlin_base::protocol::records::Header;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_schema::{Dialect, Format, Framed, Json, KEY_HEADER, SchemaId, VALUE_HEADER};

/// The key or the value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        self.pick("key", "value")
    }

    /// Returns the argument that belongs to this part.
    pub fn pick<T>(self, key: T, value: T) -> T {
        if self == Self::Key { key } else { value }
    }

    /// Whether the header names this part's schema.
    pub fn is_named_by(self, header: &Header) -> bool {
        let name = if self == Self::Key { KEY_HEADER } else { VALUE_HEADER };
        header.key == name.as_bytes()
    }

    fn of(self, record: &ConsumerRecord) -> Option<&[u8]> {
        if self == Self::Key { record.key.as_deref() } else { record.value.as_deref() }
    }

    /// Reads the schema id of this part. `None` if neither a header nor a prefix names a schema.
    fn framed<'a>(
        self,
        bytes: &'a [u8],
        headers: &'a [Header],
    ) -> Option<Result<Framed<'a>, Error>> {
        let header = headers.iter().rfind(|header| self.is_named_by(header));
        match header.and_then(|header| header.value.as_deref()) {
            None if !matches!(bytes, [0 | 1, _, _, _, _, ..]) => None,
            None => Framed::parse(None, bytes).ok().map(Ok),
            header => Some(
                Framed::parse(header, bytes).map_err(|error| Error::Invalid(error.to_string())),
            ),
        }
    }
}

/// How a key or value was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WireFormat {
    Schema(SchemaId, Format),
    Number(NumberFormat),
}

#[derive(Debug, Clone)]
pub struct Decoded {
    /// The JSON text, on one line.
    pub json: Bytes,
    /// The byte offsets in `json` of the strings that stand for numbers, such as decimals.
    pub numbers: Vec<u32>,
    /// The schema or number format with which the bytes were decoded.
    pub written: WireFormat,
}

impl Decoded {
    fn new(Json { text, numbers }: Json, written: WireFormat) -> Self {
        Self { json: text.into(), numbers, written }
    }

    /// Replaces the record's key or value by this JSON, and stores in `numbers` which of its
    /// strings stand for numbers.
    pub fn apply(self, part: Part, record: &mut ConsumerRecord, numbers: &mut Numbers) {
        *part.pick(&mut record.key, &mut record.value) = Some(self.json);
        *part.pick(&mut numbers.key, &mut numbers.value) = self.numbers;
    }
}

/// The offsets of the strings that stand for numbers, in the JSON of a record's key and value.
#[derive(Debug, Clone, Default)]
pub struct Numbers {
    pub key: Vec<u32>,
    pub value: Vec<u32>,
}

/// Decodes with the given formats, or else with the schema that each record names.
#[derive(Debug, Clone)]
pub struct Decoder {
    registry: Option<Registry>,
    /// The number formats that the user chose for keys and values, if any.
    formats: NumberFormats,
    /// The most memory that decoding one key or value may take.
    bytes_max: usize,
    /// If set, values are printed as Confluent's REST API prints them, in this dialect.
    standard: Option<Dialect>,
}

impl Decoder {
    pub fn new(registry: Option<Registry>, formats: NumberFormats) -> Self {
        Self { registry, formats, bytes_max: usize::MAX, standard: None }
    }

    /// Refuses a part that takes more memory than `bytes_max` to decode.
    pub fn within(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }

    /// Prints values for Confluent's REST API.
    pub fn standard(self, dialect: Dialect) -> Self {
        Self { standard: Some(dialect), ..self }
    }

    /// Whose conventions the JSON follows: those of Confluent's proxy, or Purlin's own.
    pub fn dialect(&self) -> Dialect {
        self.standard.unwrap_or(Dialect::Native)
    }

    /// Whether the part should be decoded: it has a number format, or seems to name a schema.
    pub fn applies(&self, record: &ConsumerRecord, part: Part) -> bool {
        part.of(record).is_some_and(|bytes| {
            self.formats.of(part).is_some()
                || match part.framed(bytes, &record.headers) {
                    Some(Ok(framed)) => self.registry.is_some() || !is_like_a_number(framed.id),
                    framed => framed.is_some(),
                }
        })
    }

    /// Decodes the key or value. Returns `None` if it is null or names no schema. Fails with
    /// [`Error::Invalid`] for an unknown id or a payload that does not fit, and with
    /// [`Error::Absent`] if there is an id but no registry.
    pub async fn decode(
        &self,
        record: &ConsumerRecord,
        part: Part,
    ) -> Result<Option<Decoded>, Error> {
        match part.of(record) {
            Some(bytes) => self.decode_bytes(part, bytes, &record.headers).await,
            None => Ok(None),
        }
    }

    pub async fn decode_bytes(
        &self,
        part: Part,
        bytes: &[u8],
        headers: &[Header],
    ) -> Result<Option<Decoded>, Error> {
        if let Some(format) = self.formats.of(part) {
            return Ok(Some(Decoded::new(
                format.decode(bytes).map_err(Error::Invalid)?,
                WireFormat::Number(format),
            )));
        }
        let Some(framed) = part.framed(bytes, headers).transpose()? else { return Ok(None) };
        let id = framed.id;
        let schema = match self.registry.as_ref().ok_or(Error::Absent)?.schema(id).await {
            Ok(schema) => schema,
            Err(Error::Refused { .. }) if is_like_a_number(id) => return Ok(None),
            Err(error) if error.is_not_found() => {
                return Err(Error::Invalid(format!("the registry has no schema with {id}")));
            }
            Err(Error::Invalid(cause)) => {
                return Err(Error::Invalid(format!("the schema with {id} is unusable: {cause}")));
            }
            Err(error) => return Err(error),
        };
        let json = framed.body(schema.format()).and_then(|body| match self.standard {
            Some(dialect) => schema.decode_rest_proxy_json(&body, dialect, self.bytes_max),
            None => schema.decode_within(&body, self.bytes_max),
        });
        let json = json.map_err(|error| {
            if let purlin_schema::Error::TooLarge(cause) = error {
                return Error::Invalid(cause);
            }
            Error::Invalid(format!("it does not fit the schema with {id}: {error}"))
        })?;
        Ok(Some(Decoded::new(json, WireFormat::Schema(id, schema.format()))))
    }
}

/// Whether the id is zero or negative. A small big-endian number, which is a common key, begins
/// with bytes that read as a schema prefix with such an id.
fn is_like_a_number(id: SchemaId) -> bool {
    matches!(id, SchemaId::Id(..=0))
}
