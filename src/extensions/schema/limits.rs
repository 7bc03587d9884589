//! Bounds of schemas and their payloads. The depths keep every recursion within a stack of 2 MiB.

/// Bytes of one schema, as sent and as stored.
pub const TEXT_BYTES_MAX: usize = 1024 * 1024;

/// Schemas that one schema refers to, directly or not.
pub const REFERENCES_MAX: usize = 1_000;

/// Length of a chain of references or imports.
pub(crate) const REFERENCE_DEPTH_MAX: usize = 64;

/// Bytes of a type's full name. Each member of a type may hold a copy.
pub(crate) const NAME_BYTES_MAX: usize = 512;

/// Nesting of a JSON document, schema or payload, and of a decoded record.
pub(crate) const DEPTH_MAX: usize = 100;

/// Bytes that one payload may decode or encode to.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The values or encoding steps that each byte of Avro input adds to a fixed base limit.
pub(crate) const VALUES_PER_BYTE: usize = 64;

/// Digits of an Avro decimal. Converting one takes quadratic time.
pub(crate) const DECIMAL_DIGITS_MAX: usize = 1_000;

/// Incompatibilities reported for one pair of schemas.
pub(crate) const MESSAGES_MAX: usize = 20;

/// Characters of a user's text that a message quotes.
pub(crate) const QUOTED_CHARS_MAX: usize = 80;
