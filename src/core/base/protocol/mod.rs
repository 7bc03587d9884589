//! Kafka's wire protocol: primitive types, the messages of each API, and record batches.
//!
//! This module only turns bytes into values and back. It knows nothing of connections or logs, or
//! of what a request means.
//!
//! Invariants: decoding never panics, whatever the bytes. It allocates by a count from the wire
//! only after it has checked that count against the remaining bytes.

mod api_key;
mod error_code;
pub mod header;
pub mod messages;
pub mod primitives;
pub mod records;
pub mod sample;
pub mod schema;
mod str;

pub use api_key::ApiKey;
pub use error_code::ErrorCode;
pub use header::{RequestHeader, ResponseHeader};
pub use messages::{SERVED, ServedApi};
pub use primitives::{DecodeError, Reader, TaggedFields, Writer};
pub use schema::{Message, Request};
pub use str::Str;
