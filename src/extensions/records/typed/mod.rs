//! The layer between a record's bytes and its values, for `produce`, `consume`, filters, the
//! console and pipelines.
//!
//! A value is JSON. It passes in either direction exactly, or is refused with the field and the
//! cause. Numbers that JSON would round are strings, and [`Numbers`] tells filters where those are.

pub mod csv;
mod decode;
mod encode;
mod encoders;
mod number;
pub mod text;

pub use decode::{Decoded, Decoder, Numbers, Part, WireFormat};
pub use encode::Encoder;
pub use encoders::{Encoders, TypedParts};
pub use number::{NumberFormat, NumberFormats};
