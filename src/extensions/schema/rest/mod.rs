//! Keys and values as Confluent's REST API has them in JSON. Avro has its specification's JSON encoding.

mod jackson;

use super::{Body, Error, Input, Json, Model, Schema, WorkBudget, document, wire};

/// How a value is spelled where JSON or Protobuf leave a choice. The bytes of a key choose its
/// partition, so neither dialect may ever change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// That of Confluent's proxy, and so of the Java libraries that it uses.
    Confluent,
    /// That of release 0.1.3, and of the native routes: JSON keeps its escapes and digits, and
    /// Protobuf has the file's field names and sorted maps.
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

impl Schema {
    /// As [`Self::encode_within`], for a valid JSON value of the REST API.
    pub fn encode_standard(
        &self,
        id: i32,
        json: &str,
        dialect: Dialect,
        budget: &WorkBudget<'_>,
    ) -> Result<Vec<u8>, Error> {
        let node = || document::parse_payload(json.as_bytes());
        let payload = match (&self.0.model, dialect) {
            (Model::Avro(avro), _) => avro.encode_standard(&node()?, json.len())?,
            (Model::Protobuf(protobuf), _) => protobuf.encode(&node()?, &[], dialect)?,
            (Model::Json(schema), Dialect::Confluent) => {
                let bytes = dialect.json(json, budget)?;
                let result = schema.validate(&bytes, budget);
                budget.check().and(result)?;
                bytes
            }
            (Model::Json(_), Dialect::Native) => {
                let input = Input::Json(json.as_bytes());
                return Ok(self.encode_within(id, input, &[], budget)?.bytes);
            }
        };
        Ok([wire::prefix(id, self.format(), &[]), payload].concat())
    }

    /// As [`Self::decode_within`], for the REST API.
    pub fn decode_standard(
        &self,
        body: &Body<'_>,
        dialect: Dialect,
        bytes_max: usize,
    ) -> Result<Json, Error> {
        match &self.0.model {
            Model::Avro(avro) => avro.decode_standard(body.payload, dialect),
            Model::Protobuf(protobuf) => {
                protobuf.decode(body, dialect, &WorkBudget::new(bytes_max, &|| false))
            }
            Model::Json(_) => self.decode_within(body, bytes_max),
        }
    }
}
