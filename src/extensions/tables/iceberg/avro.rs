//! Avro container files, as Iceberg uses them: a field is known by its `field-id`, not by its name.

use bytes::{Buf as _, Bytes};
use purlin_base::protocol::records::{Compression, codec};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};

const MAGIC: &[u8] = b"Obj\x01";

/// The sync marker that ends each block. Avro recommends a random marker, so that readers can split
/// a file at it. No reader splits a manifest, so a constant is enough.
const SYNC_MARKER: &[u8; 16] = b"\xf5purlin\x9c\x1b\xe0\x47\xd2\x8a\x36\xb9\x6d";

/// A block is ended at this size.
const BLOCK_BYTES: usize = 256 << 10;

/// The largest block that is read. Some engines write a whole manifest as one block.
const BLOCK_BYTES_MAX: usize = 256 << 20;

/// A value, without its logical type.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Datum {
    Null,
    Boolean(bool),
    Integer(i64),
    /// An Avro `float` or `double`.
    Real(f64),
    /// An Avro `bytes`, `string` or `fixed`.
    Bytes(Bytes),
    List(Vec<Datum>),
    /// A record's values, each with its field id.
    Record(Vec<(i32, Datum)>),
}

impl Datum {
    pub(super) fn string(text: &str) -> Self {
        Self::Bytes(Bytes::copy_from_slice(text.as_bytes()))
    }

    /// A record's field, which is null if it is absent.
    pub(super) fn get(&self, id: i32) -> &Self {
        static NULL: Datum = Datum::Null;
        let Self::Record(fields) = self else { return &NULL };
        fields.iter().find(|(field, _)| *field == id).map_or(&NULL, |(_, value)| value)
    }

    /// Removes a record's field.
    pub(super) fn take(&mut self, id: i32) -> Self {
        let Self::Record(fields) = self else { return Self::Null };
        let entry = fields.iter_mut().find(|(field, _)| *field == id);
        entry.map_or(Self::Null, |(_, value)| std::mem::replace(value, Self::Null))
    }

    pub(super) fn set(&mut self, id: i32, value: Self) {
        if let Self::Record(fields) = self {
            fields.retain(|(field, _)| *field != id);
            fields.push((id, value));
        }
    }

    pub(super) fn integer(&self) -> Option<i64> {
        if let Self::Integer(number) = self { Some(*number) } else { None }
    }

    pub(super) fn bytes(&self) -> Option<&[u8]> {
        if let Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    pub(super) fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    pub(super) fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }
}

/// How the values of an Avro type are encoded.
#[derive(Debug)]
pub(super) enum Encoding {
    Null,
    Boolean,
    Integer,
    Float,
    Double,
    Bytes,
    /// Exactly this many bytes.
    Fixed(usize),
    Union(Vec<Encoding>),
    List(Box<Encoding>),
    /// A record's fields in their encoded order, each with its field id.
    Record(Vec<(i32, Encoding)>),
}

impl Encoding {
    pub(super) fn parse(schema: &[u8]) -> Option<Self> {
        Self::parse_type(&serde_json::from_slice(schema).ok()?, &mut BTreeMap::new())
    }

    /// Parses one type. `fixed_sizes` collects the `fixed` types by name, since Iceberg refers to
    /// no other type by name.
    fn parse_type<'a>(
        schema: &'a Value,
        fixed_sizes: &mut BTreeMap<&'a str, usize>,
    ) -> Option<Self> {
        if let Some(members) = schema.as_array() {
            return members
                .iter()
                .map(|member| Self::parse_type(member, fixed_sizes))
                .collect::<Option<_>>()
                .map(Self::Union);
        }
        Some(match schema.as_str().or_else(|| schema["type"].as_str())? {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" | "long" | "enum" => Self::Integer,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" | "string" => Self::Bytes,
            "fixed" => {
                let size = usize::try_from(schema["size"].as_u64()?).ok()?;
                fixed_sizes.insert(schema["name"].as_str()?, size);
                Self::Fixed(size)
            }
            "array" => Self::List(Box::new(Self::parse_type(&schema["items"], fixed_sizes)?)),
            "record" => {
                let mut fields = Vec::new();
                for field in schema["fields"].as_array()? {
                    let id = i32::try_from(field["field-id"].as_i64()?).ok()?;
                    fields.push((id, Self::parse_type(&field["type"], fixed_sizes)?));
                }
                Self::Record(fields)
            }
            name => Self::Fixed(*fixed_sizes.get(name)?),
        })
    }

    fn decode(&self, input: &mut Input) -> Option<Datum> {
        Some(match self {
            Self::Null => Datum::Null,
            Self::Boolean => Datum::Boolean(input.take(1)?[0] != 0),
            Self::Integer => Datum::Integer(input.integer()?),
            Self::Float => Datum::Real(input.take(4)?.get_f32_le().into()),
            Self::Double => Datum::Real(input.take(8)?.get_f64_le()),
            Self::Bytes => Datum::Bytes(input.bytes()?),
            Self::Fixed(size) => Datum::Bytes(input.take(*size)?),
            Self::Union(members) => members.get(input.integer()? as usize)?.decode(input)?,
            Self::List(item) => {
                let mut items = Vec::new();
                while let count @ 1.. = input.block_item_count()? {
                    for _ in 0..count {
                        items.push(item.decode_item(input)?);
                    }
                }
                Datum::List(items)
            }
            Self::Record(fields) => {
                let mut values = Vec::with_capacity(fields.len());
                for (id, field) in fields {
                    values.push((*id, field.decode(input)?));
                }
                Datum::Record(values)
            }
        })
    }

    /// Decodes one item of a list or block. An item that takes no bytes is refused, so that a
    /// corrupt count cannot yield more items than the input has bytes.
    fn decode_item(&self, input: &mut Input) -> Option<Datum> {
        let start = input.at;
        self.decode(input).filter(|_| input.at > start)
    }

    /// Encodes `datum`, or returns `None` if it does not fit. A union must be null and one other
    /// type, in that order.
    pub(super) fn encode(&self, datum: &Datum, out: &mut Vec<u8>) -> Option<()> {
        match (self, datum) {
            (Self::Union(_), Datum::Null) => put_integer(0, out),
            (Self::Union(members), _) => {
                put_integer(1, out);
                members.get(1)?.encode(datum, out)?;
            }
            (Self::Boolean, Datum::Boolean(value)) => out.push(u8::from(*value)),
            (Self::Integer, Datum::Integer(number)) => put_integer(*number, out),
            (Self::Float, Datum::Real(number)) => {
                out.extend_from_slice(&(*number as f32).to_le_bytes())
            }
            (Self::Double, Datum::Real(number)) => out.extend_from_slice(&number.to_le_bytes()),
            (Self::Bytes, Datum::Bytes(bytes)) => put_bytes(bytes, out),
            (Self::Fixed(size), Datum::Bytes(bytes)) => {
                // Only a decimal can be shorter than its type. Its sign is extended.
                let sign = if *bytes.first()? < 0x80 { 0 } else { 0xff };
                out.resize(out.len() + size.checked_sub(bytes.len())?, sign);
                out.extend_from_slice(bytes);
            }
            (Self::List(item), Datum::List(items)) => {
                if !items.is_empty() {
                    put_integer(items.len() as i64, out);
                }
                for value in items {
                    item.encode(value, out)?;
                }
                put_integer(0, out);
            }
            (Self::Record(fields), Datum::Record(_)) => {
                for (id, field) in fields {
                    field.encode(datum.get(*id), out)?;
                }
            }
            _ => return None,
        }
        Some(())
    }
}

/// Appends an Avro `long`, which is a zigzag varint.
fn put_integer(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_integer(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// Encoded bytes, and the position up to which they have been read.
struct Input {
    all: Bytes,
    at: usize,
}

impl Input {
    fn is_empty(&self) -> bool {
        self.at == self.all.len()
    }

    fn take(&mut self, length: usize) -> Option<Bytes> {
        let end = self.at.checked_add(length).filter(|end| *end <= self.all.len())?;
        Some(self.all.slice(std::mem::replace(&mut self.at, end)..end))
    }

    fn integer(&mut self) -> Option<i64> {
        let all = &*self.all;
        let mut zigzag = 0_u64;
        let mut shift = 0;
        while shift < 64 && self.at < all.len() {
            let byte = all[self.at];
            self.at += 1;
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
            shift += 7;
        }
        None
    }

    fn bytes(&mut self) -> Option<Bytes> {
        let length = usize::try_from(self.integer()?).ok()?;
        self.take(length)
    }

    /// Reads the number of items in the next block of a list or map. A negative count is followed
    /// by a size.
    fn block_item_count(&mut self) -> Option<u64> {
        let count = self.integer()?;
        if count < 0 {
            self.integer()?;
        }
        Some(count.unsigned_abs())
    }
}

/// Passes each record to `visit`. Returns `None` if the file is corrupt, or if `visit` does.
pub(super) fn read(file: Bytes, visit: &mut dyn FnMut(Datum) -> Option<()>) -> Option<()> {
    let mut input = Input { all: file, at: 0 };
    input.take(MAGIC.len()).filter(|magic| *magic == MAGIC)?;
    let mut encoding = None;
    let mut codec = Bytes::from_static(b"null");
    while let count @ 1.. = input.block_item_count()? {
        for _ in 0..count {
            match (&*input.bytes()?, input.bytes()?) {
                (b"avro.schema", schema) => encoding = Encoding::parse(&schema),
                (b"avro.codec", name) => codec = name,
                _ => {}
            }
        }
    }
    let encoding = encoding?;
    let marker = input.take(SYNC_MARKER.len())?;
    while !input.is_empty() {
        let count = input.integer()?;
        let mut block = Input { all: decompress(&codec, input.bytes()?)?, at: 0 };
        for _ in 0..count {
            visit(encoding.decode_item(&mut block)?)?;
        }
        input.take(marker.len()).filter(|candidate| *candidate == marker && block.is_empty())?;
    }
    Some(())
}

fn decompress(codec: &[u8], block: Bytes) -> Option<Bytes> {
    let plain = match codec {
        b"null" => return Some(block),
        b"deflate" => {
            let mut plain = Vec::new();
            let decoder = flate2::bufread::DeflateDecoder::new(&*block);
            decoder.take(BLOCK_BYTES_MAX as u64).read_to_end(&mut plain).ok()?;
            plain
        }
        b"snappy" => {
            let (packed, checksum) = block.split_last_chunk()?;
            let plain = codec::decompress(Compression::Snappy, packed, BLOCK_BYTES_MAX).ok()?;
            let mut crc = flate2::Crc::new();
            crc.update(&plain);
            (crc.sum() == u32::from_be_bytes(*checksum)).then_some(plain)?
        }
        b"zstandard" => codec::decompress(Compression::Zstd, &block, BLOCK_BYTES_MAX).ok()?,
        _ => return None,
    };
    Some(plain.into())
}

/// An Avro file that is being written. It uses deflate, which every reader supports.
pub(super) struct Container {
    /// The header and the finished blocks.
    file: Vec<u8>,
    /// The encoded records of the current block, not yet compressed.
    block: Vec<u8>,
    /// The number of records in `block`.
    count: i64,
}

impl Container {
    pub(super) fn new(schema: &str, header: &[(&str, &str)]) -> Self {
        let mut file = MAGIC.to_vec();
        put_integer(header.len() as i64 + 2, &mut file);
        for (key, value) in
            [("avro.schema", schema), ("avro.codec", "deflate")].iter().chain(header)
        {
            put_bytes(key.as_bytes(), &mut file);
            put_bytes(value.as_bytes(), &mut file);
        }
        put_integer(0, &mut file);
        file.extend_from_slice(SYNC_MARKER);
        Self { file, block: Vec::new(), count: 0 }
    }

    /// Adds an encoded record.
    pub(super) fn push(&mut self, record: &[u8]) {
        self.block.extend_from_slice(record);
        self.count += 1;
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        let mut encoder =
            flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::new(2));
        let packed = encoder.write_all(&self.block).and_then(|()| encoder.finish());
        put_integer(std::mem::take(&mut self.count), &mut self.file);
        put_bytes(&packed.expect("invariant: deflate into memory does not fail"), &mut self.file);
        self.file.extend_from_slice(SYNC_MARKER);
        self.block.clear();
    }

    pub(super) fn finish(mut self) -> Bytes {
        if self.count > 0 {
            self.end_block();
        }
        self.file.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;

    const SCHEMA: &str = r#"{"type":"record","name":"r","fields":[
        {"name":"a","field-id":1,"type":["null",{"type":"array","items":"long"}]},
        {"name":"b","field-id":2,"type":{"type":"fixed","name":"f","size":2}},
        {"name":"c","field-id":3,"type":["null","f"]},
        {"name":"d","field-id":4,"type":"float"}]}"#;

    fn sample() -> (Datum, Vec<u8>) {
        let list = Datum::List([i64::MIN, -1, 64, i64::MAX].map(Datum::Integer).into());
        let record = Datum::Record(vec![
            (1, list),
            (2, Datum::string("ab")),
            (3, Datum::Null),
            (4, Datum::Real(0.5)),
        ]);
        let mut encoded = Vec::new();
        Encoding::parse(SCHEMA.as_bytes())
            .and_then(|encoding| encoding.encode(&record, &mut encoded))
            .expect("it fits");
        (record, encoded)
    }

    fn records(file: Bytes) -> Option<Vec<Datum>> {
        let mut all = Vec::new();
        read(file, &mut |record| {
            all.push(record);
            Some(())
        })?;
        Some(all)
    }

    #[test]
    fn a_file_of_several_blocks_reads_back() {
        let (record, encoded) = sample();
        let mut container = Container::new(SCHEMA, &[]);
        let count = BLOCK_BYTES / encoded.len() + 2;
        (0..count).for_each(|_| container.push(&encoded));
        assert!(records(container.finish()) == Some(vec![record; count]));
    }

    #[test]
    fn other_codecs_are_read() {
        let zstd = codec::compress(Compression::Zstd, b"123456789");
        let snappy = b"\x09\x20123456789\xcb\xf4\x39\x26".to_vec();
        for (codec, mut block) in [("zstandard", zstd), ("snappy", snappy)] {
            assert_eq!(
                decompress(codec.as_bytes(), block.clone().into()),
                Some("123456789".into())
            );
            block[2] ^= 1;
            assert_eq!(decompress(codec.as_bytes(), block.into()), None);
        }
    }

    #[test]
    fn corrupt_input_is_refused_without_a_panic() {
        let seed = purlin_base::testing::seed::get(1);
        let mut rng = Seeded::new(seed);
        let (_, encoded) = sample();
        let mut corrupt = |mut bytes: Vec<u8>| {
            let at = rng.below(2 * bytes.len() as u64) as usize;
            if let Some(byte) = bytes.get_mut(at) {
                *byte = rng.next_u64() as u8;
            }
            bytes
        };
        for _ in 0..500 {
            let mut container = Container::new(SCHEMA, &[]);
            container.push(&corrupt(encoded.clone()));
            let decoded = records(corrupt(container.finish().into()).into());
            assert!(decoded.is_none_or(|all| all.len() == 1), "PURLIN_TEST_SEED={seed}");
        }
    }
}
