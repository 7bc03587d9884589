//! Records to JSON, and JSON to records.

use super::{Error, Registry, Selector};
use crate::client::consumer::ConsumerRecord;
use crate::protocol::records::Header;
use crate::schema::{Format, Framed, KEY_HEADER, Schema, SchemaId, VALUE_HEADER};
use bytes::Bytes;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Whether the header names this part's schema.
    pub fn is_named_by(self, header: &Header) -> bool {
        let name = if self == Self::Key { KEY_HEADER } else { VALUE_HEADER };
        header.key == name.as_bytes()
    }

    fn of(self, record: &ConsumerRecord) -> Option<&[u8]> {
        if self == Self::Key { record.key.as_deref() } else { record.value.as_deref() }
    }

    /// `None` if neither a header nor a prefix names a schema.
    fn framed<'a>(
        self,
        bytes: &'a [u8],
        headers: &'a [Header],
    ) -> Option<Result<Framed<'a>, Error>> {
        let header = headers.iter().rfind(|header| self.is_named_by(header));
        match header.and_then(|header| header.value.as_deref()) {
            None if !matches!(bytes, [0 | 1, _, _, _, _, ..]) => None,
            None => Framed::parse(None, bytes).ok().map(Ok),
            header => {
                Some(Framed::parse(header, bytes).map_err(|it| Error::Invalid(it.to_string())))
            }
        }
    }

    /// Whether decoding this part would involve a schema.
    pub fn names_schema(self, record: &ConsumerRecord) -> bool {
        self.of(record).is_some_and(|bytes| self.framed(bytes, &record.headers).is_some())
    }
}

/// The schema that a key or value was written with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    pub id: SchemaId,
    pub format: Format,
}

#[derive(Debug, Clone)]
pub struct Decoded {
    /// One line.
    pub json: Bytes,
    pub schema: Written,
}

/// Decodes with the schema that each record names.
#[derive(Debug, Clone)]
pub struct Decoder {
    registry: Registry,
    bytes_max: usize,
}

impl Decoder {
    pub fn new(registry: Registry) -> Self {
        Self::within(registry, usize::MAX)
    }

    /// Refuses a part that takes more memory than `bytes_max` to decode.
    pub fn within(registry: Registry, bytes_max: usize) -> Self {
        Self { registry, bytes_max }
    }

    /// `None` for a part that is null or names no schema. [`Error::Invalid`] for an unknown id, or
    /// a payload that does not fit its schema.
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

    pub(crate) async fn decode_bytes(
        &self,
        part: Part,
        bytes: &[u8],
        headers: &[Header],
    ) -> Result<Option<Decoded>, Error> {
        let Some(framed) = part.framed(bytes, headers).transpose()? else { return Ok(None) };
        let id = framed.id;
        let schema = match self.registry.schema(id).await {
            Ok(schema) => schema,
            // Small big-endian numbers, which are common keys, start like this.
            Err(Error::Refused { .. }) if matches!(id, SchemaId::Id(..=0)) => return Ok(None),
            Err(error) if error.is_not_found() => {
                return Err(Error::Invalid(format!("the registry has no schema with {id}")));
            }
            Err(Error::Invalid(cause)) => {
                return Err(Error::Invalid(format!("the schema with {id} is unusable: {cause}")));
            }
            Err(error) => return Err(error),
        };
        let json = framed
            .body(schema.format())
            .and_then(|body| schema.decode_within(&body, self.bytes_max));
        let json = json.map_err(|error| {
            if let crate::schema::Error::TooLarge(cause) = error {
                return Error::Invalid(cause);
            }
            Error::Invalid(format!("it does not fit the schema with {id}: {error}"))
        })?;
        Ok(Some(Decoded {
            json: Bytes::from(json),
            schema: Written { id, format: schema.format() },
        }))
    }
}

/// Encodes with one version of a subject.
#[derive(Debug, Clone)]
pub struct Encoder {
    schema: Schema,
    id: i32,
    /// Of the Protobuf message.
    path: Vec<u32>,
}

impl Encoder {
    /// `message` names a Protobuf message; by default it is the first one.
    pub async fn new(
        registry: &Registry,
        subject: &str,
        version: Selector,
        message: Option<&str>,
    ) -> Result<Self, Error> {
        let version = registry.version(subject, version, false).await?;
        let schema = registry.parse(subject, &version.source).await?;
        let path = message.map(|name| schema.message_path(name)).transpose();
        let path = path.map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Self { schema, id: version.id, path: path.unwrap_or_default() })
    }

    /// The id's prefix and the payload. The error names the field and the cause.
    pub fn encode(&self, json: &[u8]) -> Result<Bytes, String> {
        let encoded = self.schema.encode_framed(self.id, json, &self.path);
        encoded.map(Bytes::from).map_err(|error| error.to_string())
    }
}
