//! The layer between a record's bytes and its values, for `produce`, `consume`, filters, the
//! console and pipelines.
//!
//! A decoded value is JSON. Encoding and decoding either preserve a value exactly, or fail with the
//! field and the cause. Numbers that JSON would round are written as strings, and [`Numbers`] tells
//! filters where those strings are.

pub mod csv;
mod decode;
mod encode;
mod encoders;
mod number;
pub mod plain_json;
pub(crate) mod text;

pub use decode::{Decoded, Decoder, Numbers, Part, WireFormat};
pub use encode::Encoder;
pub use encoders::{Encoders, TypedParts};
pub use number::{NumberFormat, NumberFormats};
