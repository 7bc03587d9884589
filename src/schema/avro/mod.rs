//! Avro schemas and data.
//!
//! Avro for Java is the reference for the stored text, defaults and compatibility. `apache-avro`
//! differs from it in all three, and its values are not bounded per payload, so it only checks
//! definitions here.

mod decode;
mod encode;
mod logical;
mod model;
mod parse;
mod print;
mod resolution;

pub(super) use model::Avro;

use super::Allowance;
use super::compatibility::Findings;
use super::document;
use super::error::Error;
use super::source::{Dependency, Printed};

/// The full names that a text uses, but does not define.
pub(super) fn imports(text: &str) -> Vec<String> {
    parse::Parser::undefined(text)
}

impl Avro {
    /// Parses a schema. Unless `strict`, invalid names and defaults pass.
    pub(super) fn parse(
        text: &str,
        dependencies: &[Dependency],
        strict: bool,
    ) -> Result<(Avro, Printed), Error> {
        let mut parser = parse::Parser::default();
        for dependency in dependencies {
            parser.add(&dependency.text, false).map_err(|e| e.in_reference(&dependency.name))?;
        }
        let root = parser.add(text, strict)?;
        let printed = Printed::new(&print::print(&root, false), &print::print(&root, true))?;
        Ok((parser.finish(), printed))
    }

    /// The full name of a named type.
    pub(super) fn record_name(&self) -> Option<String> {
        self.types[self.root].name().map(|name| name.full.clone())
    }

    /// Checks that `payload` is one datum.
    pub(super) fn validate(&self, payload: &[u8], allowance: &Allowance<'_>) -> Result<(), Error> {
        Ok(decode::decode(self, payload, None, allowance)?)
    }

    /// The datum as JSON.
    pub(super) fn decode(&self, payload: &[u8]) -> Result<String, Error> {
        let mut json = String::new();
        decode::decode(self, payload, Some(&mut json), &Allowance::unlimited())?;
        Ok(json)
    }

    /// The datum for a JSON value.
    pub(super) fn encode(&self, json: &[u8]) -> Result<Vec<u8>, Error> {
        let value = document::parse(document::payload_text(json)?).map_err(Error::Payload)?;
        let mut encoder = encode::Encoder::new(self, json.len());
        encoder.value(self.root, &value, encode::Notation::Natural)?;
        Ok(encoder.finish())
    }

    /// Whether this schema reads all data of `writer`.
    pub(super) fn reads(&self, writer: &Avro, findings: &mut Findings) -> bool {
        resolution::reads(self, writer, findings)
    }
}
