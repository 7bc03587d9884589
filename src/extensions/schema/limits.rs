//! Bounds of schemas and their payloads. The depths keep every recursion within a stack of 2 MiB.

/// Bytes of one schema, as sent and as stored.
pub const TEXT_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of a schema and all that it refers to.
pub(crate) const TOTAL_BYTES_MAX: usize = 8 * TEXT_BYTES_MAX;

/// Schemas that one schema refers to, directly or not.
pub const REFERENCES_MAX: usize = 1_000;

/// Length of a chain of references or imports.
pub(crate) const REFERENCE_DEPTH_MAX: usize = 64;

/// Bytes of a type's full name. Each member of a type may hold a copy.
pub(crate) const NAME_BYTES_MAX: usize = 512;

/// Nesting of a JSON document, schema or payload, and of a decoded record.
pub(crate) const DEPTH_MAX: usize = 100;

/// Nesting of the value of a Protobuf option, and parts of its name.
pub(crate) const OPTION_DEPTH_MAX: usize = 32;

/// Bytes that one payload may decode or encode to.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Values that an Avro payload of any size may hold. Nulls and empty records take no bytes.
pub(crate) const VALUES_FREE: usize = 4_096;

/// Further values for each byte of the payload.
pub(crate) const VALUES_PER_BYTE: usize = 64;

/// Steps of encoding a JSON value of any size, with its defaults and the union branches tried.
pub(crate) const ENCODE_STEPS_FREE: usize = 200_000;

/// Digits of an Avro decimal. Converting one takes quadratic time.
pub(crate) const DECIMAL_DIGITS_MAX: usize = 1_000;

/// Steps of comparing two schemas in one direction.
pub(crate) const COMPARE_STEPS_MAX: usize = 2_000_000;

/// Depth of that comparison.
pub(crate) const COMPARE_DEPTH_MAX: usize = 200;

/// Incompatibilities reported for one pair of schemas.
pub(crate) const MESSAGES_MAX: usize = 20;

/// Length of a chain of JSON subschemas that apply to the same value (`$ref`, `allOf`, ...).
pub(crate) const SUBSCHEMA_CHAIN_MAX: usize = 32;

/// JSON subschemas that may apply to one value, counting repeats.
pub(crate) const SUBSCHEMAS_PER_VALUE_MAX: usize = 20_000;

/// JSON subschemas that are being evaluated at once: the payload's depth times the longest chain.
pub(crate) const SUBSCHEMA_STACK_MAX: usize = 500;

/// Steps of finding out why a JSON payload is invalid. Beyond that, it is refused without a cause.
pub(crate) const EXPLAIN_STEPS_MAX: usize = 200_000;

/// Distinct patterns in a JSON Schema.
pub(crate) const PATTERNS_MAX: usize = 500;

/// Bytes of one compiled pattern.
pub(crate) const PATTERN_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Backtracking steps of a pattern with look-around or back references. Others take linear time.
pub(crate) const PATTERN_BACKTRACKS_MAX: usize = 10_000;

/// Lines of both schemas, from the first change to the last, among which a diff looks for common ones.
/// A larger region is shown as replaced.
pub(crate) const DIFF_LINES_MAX: usize = 20_000;

/// Characters of a user's text that a message quotes.
pub(crate) const QUOTED_CHARS_MAX: usize = 80;
