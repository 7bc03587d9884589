//! Bounds of schemas and their payloads. The depths keep every recursion within a stack of 2 MiB.

/// The most bytes of one schema, as sent and as stored.
pub const TEXT_BYTES_MAX: usize = 1024 * 1024;

/// The most schemas that one schema refers to, directly or not.
pub const REFERENCES_MAX: usize = 1_000;

/// The longest chain of references or imports.
pub(crate) const REFERENCE_DEPTH_MAX: usize = 64;

/// The most bytes of a type's full name. It is limited because each member of the type may hold a
/// copy of the name.
pub(crate) const NAME_BYTES_MAX: usize = 512;

/// The deepest nesting of a JSON document, schema or payload, and of a decoded record.
pub(crate) const DEPTH_MAX: usize = 100;

/// The most bytes that one payload may decode or encode to.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How many more values may be decoded, or encoding steps taken, for each byte of Avro input, on
/// top of a fixed allowance.
pub(crate) const VALUES_PER_BYTE: usize = 64;

/// The most digits of an Avro decimal, because converting one takes quadratic time.
pub(crate) const DECIMAL_DIGITS_MAX: usize = 1_000;

/// The most incompatibilities that are reported for one pair of schemas.
pub(crate) const MESSAGES_MAX: usize = 20;

/// The most characters of a user's text that a message quotes.
pub(crate) const QUOTED_CHARS_MAX: usize = 80;
