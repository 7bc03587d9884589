//! Confluent's wire format: the schema's id in a prefix or a header, and Protobuf's message path.

use super::error::Error;
use super::source::{Format, Guid};
use crate::limits::DEPTH_MAX;
use std::fmt;

/// The header that names the schema of a record's key.
pub const KEY_HEADER: &str = "__key_schema_id";

/// The header that names the schema of a record's value.
pub const VALUE_HEADER: &str = "__value_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// By the id in one registry.
    Id(i32),
    /// By its GUID.
    Guid(Guid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Id(id) => write!(f, "id {id}"),
            SchemaId::Guid(guid) => write!(f, "GUID {guid}"),
        }
    }
}

/// A key or value whose schema is identified. Where its payload starts depends on the format.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    /// The schema that it was written with.
    pub id: SchemaId,
    /// The bytes that follow the id, in the header or in the data.
    after_id: &'a [u8],
    /// The payload, if the id came from a header.
    bare: Option<&'a [u8]>,
}

/// A payload without its framing.
#[derive(Clone, Debug)]
pub struct Body<'a> {
    /// The indexes that lead to the Protobuf message within its schema. The path is empty for the
    /// schema's first message, and for other formats.
    pub path: Vec<u32>,
    /// An Avro datum, a Protobuf message or JSON text.
    pub(crate) payload: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Reads the id from `header`, the last [`KEY_HEADER`] or [`VALUE_HEADER`], or else from
    /// `data`.
    pub fn parse(header: Option<&'a [u8]>, data: &'a [u8]) -> Result<Framed<'a>, Error> {
        let location = if header.is_some() { "the schema header" } else { "the data" };
        let bytes = header.unwrap_or(data);
        let parsed = match bytes.split_first() {
            Some((&MAGIC_ID, rest)) => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
            Some((&MAGIC_GUID, rest)) => {
                rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(Guid(*guid)), rest))
            }
            Some((magic, _)) => {
                return Err(Error::Payload(format!(
                    "{location} has no schema id: its first byte is {magic:#04x}, not 0 or 1"
                )));
            }
            None => None,
        };
        let (id, after_id) = parsed.ok_or_else(|| {
            Error::Payload(format!(
                "{location} is too short for a schema id: {} bytes",
                bytes.len()
            ))
        })?;
        Ok(Framed { id, after_id, bare: header.map(|_| data) })
    }

    /// The payload, given the format of the schema that `id` names.
    pub fn body(&self, format: Format) -> Result<Body<'a>, Error> {
        let mut rest = self.after_id;
        let mut path = Vec::new();
        if format == Format::Protobuf && !(rest.is_empty() && self.bare.is_some()) {
            path = read_path(&mut rest).ok_or_else(|| {
                Error::Payload("no valid Protobuf message path follows the schema id".to_owned())
            })?;
        }
        Ok(Body { path, payload: self.bare.unwrap_or(rest) })
    }
}

fn read_path(bytes: &mut &[u8]) -> Option<Vec<u32>> {
    let count = usize::try_from(read_zigzag(bytes)?).ok().filter(|&count| count <= DEPTH_MAX)?;
    (0..count).map(|_| u32::try_from(read_zigzag(bytes)?).ok()).collect()
}

/// Builds the prefix of a payload: the magic byte, the schema id and, for Protobuf, the message
/// path.
pub(super) fn prefix(id: i32, format: Format, path: &[u32]) -> Vec<u8> {
    let mut bytes = [&[MAGIC_ID][..], &id.to_be_bytes()].concat();
    if format == Format::Protobuf {
        let path = if path == [0] { &[] } else { path };
        write_zigzag(&mut bytes, path.len() as i64);
        path.iter().for_each(|&index| write_zigzag(&mut bytes, index.into()));
    }
    bytes
}

/// Takes a zigzag varint from `bytes`. `None` if it is truncated or exceeds 64 bits.
pub(super) fn read_zigzag(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (shift < 63 || byte <= 1)
                .then_some((value >> 1) as i64 ^ -((value & 1) as i64));
        }
    }
    None
}

/// Appends a zigzag varint.
pub(super) fn write_zigzag(bytes: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
}
