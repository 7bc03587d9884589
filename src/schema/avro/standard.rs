//! The JSON encoding of Avro's specification, which Confluent's REST API uses. A union names its
//! branch, logical types have no effect, and bytes are one character each.

use super::decode::decode_as;
use super::encode::{Encoder, Notation};
use crate::schema::{Allowance, Body, Error, Format, Input, Json, Model, Schema, document, wire};

impl Schema {
    /// As [`Self::encode_within`], but Avro is read in its specification's JSON encoding.
    pub fn encode_standard(
        &self,
        id: i32,
        json: &[u8],
        allowance: &Allowance<'_>,
    ) -> Result<Vec<u8>, Error> {
        let Model::Avro(avro) = &self.0.model else {
            return Ok(self.encode_within(id, Input::Json(json), &[], allowance)?.bytes);
        };
        let mut encoder = Encoder::new(avro, json.len());
        encoder.value(avro.root, &document::parse_payload(json)?, Notation::Standard)?;
        Ok([wire::prefix(id, Format::Avro, &[]), encoder.finish().bytes].concat())
    }

    /// As [`Self::decode_within`], but Avro is printed in its specification's JSON encoding.
    pub fn decode_standard(&self, body: &Body<'_>, bytes_max: usize) -> Result<Json, Error> {
        let Model::Avro(avro) = &self.0.model else { return self.decode_within(body, bytes_max) };
        let mut json = Json::default();
        decode_as(
            avro,
            body.payload,
            Some(&mut json),
            Notation::Standard,
            &Allowance::unlimited(),
        )?;
        Ok(json)
    }
}
