//! The JSON encoding of Avro's specification, which Confluent's REST API uses. A union names its
//! branch, logical types have no effect, and bytes are one character each.

use super::decode::decode_as;
use super::encode::{Encoder, Notation};
use super::model::Avro;
use crate::document::Node;
use crate::{Dialect, Error, Json, WorkBudget};

impl Avro {
    /// Encodes `node` from the specification's JSON encoding. `size` is the length of its JSON
    /// text.
    pub(crate) fn encode_rest_proxy_json(
        &self,
        node: &Node,
        size: usize,
    ) -> Result<Vec<u8>, Error> {
        let mut encoder = Encoder::new(self, size);
        encoder.value(self.root, node, Notation::Standard)?;
        Ok(encoder.finish().bytes)
    }

    /// Decodes a binary Avro payload into the specification's JSON encoding.
    pub(crate) fn decode_rest_proxy_json(
        &self,
        payload: &[u8],
        dialect: Dialect,
    ) -> Result<Json, Error> {
        let mut json = Json::default();
        decode_as(self, payload, Some(&mut json), Some(dialect), &WorkBudget::unlimited())?;
        Ok(json)
    }
}
