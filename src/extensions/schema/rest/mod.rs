//! The JSON forms of keys and values in Confluent's REST API. Avro uses the JSON encoding of its
//! specification.

mod jackson;

use super::{Error, WorkBudget};

/// How a value is spelled where JSON or Protobuf leave a choice. Neither dialect may ever change,
/// because a key with different bytes could hash to a different partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The spelling of Confluent's proxy, and so of the Java libraries that it uses.
    Confluent,
    /// The spelling of Purlin 0.1.3, and of Purlin's own HTTP API: JSON keeps its escapes and
    /// digits, and Protobuf has the field names of the `.proto` file, and sorted maps.
    Native,
}

impl Dialect {
    /// The bytes to store for `json`, which must be one valid JSON value.
    pub fn json(self, json: &str, budget: &WorkBudget<'_>) -> Result<Vec<u8>, Error> {
        match self {
            Self::Confluent => jackson::rewrite(json, budget),
            Self::Native => Ok(without_white_space(json)),
        }
    }
}

fn without_white_space(json: &str) -> Vec<u8> {
    let mut in_string = false;
    let mut is_escaped = false;
    let mut bytes = json.as_bytes().to_vec();
    bytes.retain(|&byte| {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        in_string || !byte.is_ascii_whitespace()
    });
    bytes
}
