//! Encodes and decodes values in bincode's two layouts. Fields and variants are encoded by
//! position, so reordering them changes the format.
//!
//! Invariant: no length in the input reserves memory before the input is known to be that long.
//!
//! bincode's own serde decoder allocates a string or a byte buffer before it reads it. Its only
//! guard is a limit that is fixed at compile time, and that counts every integer at its full width.
//! This module therefore uses bincode only to encode, and to decode primitives. Its own `Decoder`
//! walks the value, and borrows a string or a byte buffer from the input before it copies it.
//! `Decoder` needs no limit, so it refuses no valid value, and is compiled once per type.

use bincode::config::{self, Config, Configuration, Fixint, LittleEndian, Varint};
use bincode::de::read::{Reader as _, SliceReader};
use bincode::de::{Decoder as _, DecoderImpl};
use bincode::enc::write::SizeWriter;
use bincode::error::DecodeError;
use bincode::{BorrowDecode, Decode};
use serde::Serialize;
use serde::de::value::U32Deserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Visitor};
use std::fmt;

/// Variable-length little-endian integers, zigzag if signed.
pub const VARINT: Configuration<LittleEndian, Varint> = config::standard();

/// Little-endian integers at their full width. A length has 64 bits, and a variant's index 32.
pub const FIXINT: Configuration<LittleEndian, Fixint> = config::legacy();

/// The reason that decoding failed. It is one pointer wide, because every step of a decoding
/// returns it.
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(.0))]
pub struct Error(Box<DecodeError>);

fn describe(error: &DecodeError) -> String {
    match error {
        DecodeError::UnexpectedEnd { .. } => "the bytes end before the value does".to_owned(),
        DecodeError::OtherString(message) => message.clone(),
        other => other.to_string(),
    }
}

impl From<DecodeError> for Error {
    #[cold]
    fn from(error: DecodeError) -> Self {
        Self(Box::new(error))
    }
}

impl de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        DecodeError::OtherString(message.to_string()).into()
    }
}

/// Appends the encoding of a value.
///
/// # Panics
/// If the type cannot be encoded at all, such as a sequence of unknown length.
pub fn append<T: Serialize>(bytes: &mut Vec<u8>, value: &T, layout: impl Config) {
    bincode::serde::encode_into_std_write(value, bytes, layout)
        .expect("invariant: plain values always serialize into memory");
}

/// How many bytes [`append`] would add. `usize::MAX` if it would panic.
#[must_use]
pub fn encoded_bytes<T: Serialize>(value: &T, layout: impl Config) -> usize {
    let mut size = SizeWriter::default();
    let counted = bincode::serde::encode_into_writer(value, &mut size, layout);
    counted.map_or(usize::MAX, |()| size.bytes_written)
}

/// Decodes one value, which must take up all of `bytes`.
///
/// # Errors
/// If they are malformed, or any are left over.
pub fn decode<T: DeserializeOwned>(bytes: &[u8], layout: impl Config) -> Result<T, Error> {
    let mut decoder = Decoder::new(bytes, layout);
    let value = T::deserialize(&mut decoder)?;
    if decoder.has_remaining(1) {
        return Err(de::Error::custom("bytes are left over after the value"));
    }
    Ok(value)
}

/// Decodes the value that `bytes` begin with.
///
/// # Errors
/// If they are malformed.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8], layout: impl Config) -> Result<T, Error> {
    T::deserialize(&mut Decoder::new(bytes, layout))
}

struct Decoder<'de, C: Config>(DecoderImpl<SliceReader<'de>, C, ()>);

impl<'de, C: Config> Decoder<'de, C> {
    fn new(bytes: &'de [u8], layout: C) -> Self {
        Self(DecoderImpl::new(SliceReader::new(bytes), layout, ()))
    }

    #[inline]
    fn has_remaining(&mut self, bytes: usize) -> bool {
        self.0.reader().peek_read(bytes).is_some()
    }

    #[inline]
    fn read_primitive<T: Decode<()>>(&mut self) -> Result<T, Error> {
        Ok(T::decode(&mut self.0)?)
    }

    #[inline]
    fn read_borrowed<T: BorrowDecode<'de, ()>>(&mut self) -> Result<T, Error> {
        Ok(T::borrow_decode(&mut self.0)?)
    }

    /// The items of a tuple or a struct, whose `count` comes from the type and so can be trusted.
    #[inline]
    fn fixed_items(&mut self, count: usize) -> Items<'_, 'de, C> {
        Items { decoder: self, remaining: count, is_count_plausible: true }
    }

    /// The items of a sequence or a map, whose count comes from the input.
    #[inline]
    fn length_prefixed_items(&mut self) -> Result<Items<'_, 'de, C>, Error> {
        let count = self.read_primitive()?;
        let is_count_plausible = self.has_remaining(count);
        Ok(Items { decoder: self, remaining: count, is_count_plausible })
    }
}

macro_rules! primitives {
    ($($method:ident => $visit:ident,)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.read_primitive()?)
        }
    )*};
}

impl<'de, C: Config> de::Deserializer<'de> for &mut Decoder<'de, C> {
    type Error = Error;

    primitives! {
        deserialize_bool => visit_bool,
        deserialize_char => visit_char,
        deserialize_f32 => visit_f32,
        deserialize_f64 => visit_f64,
        deserialize_i8 => visit_i8,
        deserialize_i16 => visit_i16,
        deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
        deserialize_u8 => visit_u8,
        deserialize_u16 => visit_u16,
        deserialize_u32 => visit_u32,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
    }

    serde::forward_to_deserialize_any!(identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(de::Error::custom("the type needs a format that describes itself"))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.read_borrowed()?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.read_borrowed::<&str>()?.to_owned())
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_bytes(self.read_borrowed()?)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(self.read_borrowed::<&[u8]>()?.to_vec())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.read_primitive()? { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.length_prefixed_items()?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.length_prefixed_items()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fixed_items(count))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fixed_items(count))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fixed_items(names.len()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de, C: Config> de::EnumAccess<'de> for &mut Decoder<'de, C> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let index = U32Deserializer::<Error>::new(self.read_primitive()?);
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de, C: Config> de::VariantAccess<'de> for &mut Decoder<'de, C> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fixed_items(count))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fixed_items(names.len()))
    }
}

/// The fields of a value, the elements of a sequence, or the entries of a map.
struct Items<'a, 'de, C: Config> {
    decoder: &'a mut Decoder<'de, C>,
    remaining: usize,
    /// Whether the input has a byte for each item. Only then may a collection reserve capacity.
    is_count_plausible: bool,
}

impl<'de, C: Config> de::SeqAccess<'de> for Items<'_, 'de, C> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.remaining == 0 {
            return Ok(None);
        }
        self.remaining -= 1;
        Ok(Some(seed.deserialize(&mut *self.decoder)?))
    }

    fn size_hint(&self) -> Option<usize> {
        self.is_count_plausible.then_some(self.remaining)
    }
}

impl<'de, C: Config> de::MapAccess<'de> for Items<'_, 'de, C> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }

    fn size_hint(&self) -> Option<usize> {
        de::SeqAccess::size_hint(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use serde::Deserialize;
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(i16),
        Tuple(u8, bool),
        Struct { wide: u64, signed: i64 },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        text: String,
        buffer: Bytes,
        shapes: Vec<Shape>,
        map: BTreeMap<u32, Option<char>>,
        /// Its form tells whether the format counts as readable by humans.
        address: Ipv4Addr,
        ratio: f32,
    }

    fn sample() -> Sample {
        Sample {
            text: "t".to_owned(),
            buffer: Bytes::from_static(b"b"),
            shapes: vec![
                Shape::Unit,
                Shape::Newtype(-2),
                Shape::Tuple(255, true),
                Shape::Struct { wide: 1 << 32, signed: -300 },
            ],
            map: BTreeMap::from([(250, None), (65_536, Some('é'))]),
            address: Ipv4Addr::LOCALHOST,
            ratio: 1.0,
        }
    }

    fn encode<T: Serialize>(value: &T, layout: impl Config) -> Vec<u8> {
        let mut bytes = Vec::new();
        append(&mut bytes, value, layout);
        assert_eq!(encoded_bytes(value, layout), bytes.len());
        bytes
    }

    fn check_golden(layout: impl Config, golden: &[u8]) {
        assert_eq!(encode(&sample(), layout), golden);
        assert_eq!(decode::<Sample>(golden, layout).unwrap(), sample());
        for length in 0..golden.len() {
            assert!(decode::<Sample>(&golden[..length], layout).is_err());
        }
        let longer = [golden, &[0]].concat();
        assert!(decode::<Sample>(&longer, layout).is_err());
        assert_eq!(decode_first::<Sample>(&longer, layout).unwrap(), sample());
    }

    /// These are also the bytes of bincode 1.3, which the releases up to 0.1.4 use.
    #[test]
    fn golden_bytes_of_both_layouts() {
        check_golden(
            VARINT,
            b"\x01t\x01b\
              \x04\x00\x01\x03\x02\xff\x01\x03\xfd\0\0\0\0\x01\0\0\0\xfb\x57\x02\
              \x02\xfa\x00\xfc\0\0\x01\0\x01\xc3\xa9\
              \x7f\0\0\x01\0\0\x80\x3f",
        );
        check_golden(
            FIXINT,
            b"\x01\0\0\0\0\0\0\0t\x01\0\0\0\0\0\0\0b\
              \x04\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\xfe\xff\x02\0\0\0\xff\x01\
              \x03\0\0\0\0\0\0\0\x01\0\0\0\xd4\xfe\xff\xff\xff\xff\xff\xff\
              \x02\0\0\0\0\0\0\0\xfa\0\0\0\x00\0\0\x01\0\x01\xc3\xa9\
              \x7f\0\0\x01\0\0\x80\x3f",
        );
    }

    /// Reserves whatever the size hint says, as some collections do.
    struct Trusting;

    impl<'de> Visitor<'de> for Trusting {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, items: A) -> Result<Vec<u8>, A::Error> {
            Ok(Vec::with_capacity(items.size_hint().unwrap_or(0)))
        }
    }

    fn check_length(length: u64, layout: impl Config) {
        let bytes = encode(&(length, [0u8; 4]), layout);
        assert!(decode::<String>(&bytes, layout).is_err());
        assert!(decode::<Bytes>(&bytes, layout).is_err());
        assert!(decode::<Vec<u64>>(&bytes, layout).is_err());
        assert!(decode::<BTreeMap<u8, u8>>(&bytes, layout).is_err());
        let decoder = &mut Decoder::new(&bytes, layout);
        assert_eq!(de::Deserializer::deserialize_seq(decoder, Trusting).unwrap().capacity(), 0);
    }

    /// An allocation of the larger lengths would end the process.
    #[test]
    fn a_length_beyond_the_input_reserves_nothing() {
        for length in [5, 1 << 30, 1 << 62, u64::MAX] {
            check_length(length, VARINT);
            check_length(length, FIXINT);
        }
    }

    #[test]
    fn a_value_may_be_much_larger_in_memory_than_its_bytes() {
        let zeros = vec![0u128; 100_000];
        let bytes = encode(&zeros, VARINT);
        assert_eq!(bytes.len(), 5 + zeros.len());
        assert_eq!(decode::<Vec<u128>>(&bytes, VARINT).unwrap(), zeros);
    }

    #[test]
    fn invalid_tags_and_text_are_errors() {
        assert!(decode::<bool>(&[2], VARINT).is_err());
        assert!(decode::<Option<u8>>(&[2, 0], VARINT).is_err());
        assert!(decode::<String>(&[1, 0xff], VARINT).is_err());
        assert!(decode::<u16>(&[0xfc, 0, 0, 1, 0], VARINT).is_err());
        let unknown = decode::<Shape>(&[4], VARINT).unwrap_err().to_string();
        assert!(unknown.contains("variant index"), "{unknown}");
    }
}
