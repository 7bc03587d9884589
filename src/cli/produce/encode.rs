//! `produce --schema`: JSON becomes Avro, Protobuf or checked JSON, after its schema's id.

use crate::cli::connect::Connect;
use crate::cli::failure::Failure;
use crate::cli::json_record::Typed;
use crate::cli::registry::{RegistryFlag, explain};
use crate::client::{Cluster, ProducerRecord};
use crate::schema_client::{Encoder, Part, Selector};
use bytes::Bytes;
use serde::de::IgnoredAny;
use std::sync::Arc;

#[derive(Debug, clap::Args)]
pub(super) struct SchemaArgs {
    /// Read each value as JSON, and encode it with this subject's schema
    #[arg(long, value_name = "SUBJECT")]
    schema: Option<String>,
    /// The version of that subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "schema")]
    schema_version: Option<Selector>,
    /// The message of a Protobuf schema [default: the first]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// The same as --schema, for keys
    #[arg(long, value_name = "SUBJECT")]
    key_schema: Option<String>,
    /// The version of the keys' subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "key_schema")]
    key_schema_version: Option<Selector>,
    /// The keys' Protobuf message [default: the first]
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryFlag,
}

impl SchemaArgs {
    fn is_used(&self) -> bool {
        self.schema.is_some() || self.key_schema.is_some()
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.registry.is_given() && !self.is_used() {
            let what = "--schema-registry needs --schema SUBJECT or --key-schema SUBJECT";
            return Err(Failure::Usage(what.to_owned()));
        }
        Ok(())
    }

    pub(super) async fn encoders(
        &self,
        connect: &Connect,
        cluster: &Arc<Cluster>,
    ) -> Result<Encoders, Failure> {
        if !self.is_used() {
            return Ok(Encoders::default());
        }
        let registry = self.registry.open_beside(connect, cluster).await?;
        let load = async |subject: &Option<String>, version: Option<Selector>, message| {
            let Some(subject) = subject else { return Ok(None) };
            let version = version.unwrap_or(Selector::Latest);
            match Encoder::new(&registry, subject, version, message).await {
                Ok(encoder) => Ok(Some(encoder)),
                Err(error) => Err(explain(&registry, subject, error).await),
            }
        };
        Ok(Encoders {
            key: load(&self.key_schema, self.key_schema_version, self.key_message.as_deref())
                .await?,
            value: load(&self.schema, self.schema_version, self.message.as_deref()).await?,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Encoders {
    key: Option<Encoder>,
    value: Option<Encoder>,
}

impl Encoders {
    pub(super) fn has_value(&self) -> bool {
        self.value.is_some()
    }

    pub(super) fn typed(&self) -> Typed {
        Typed { key: self.key.is_some(), value: self.value.is_some() }
    }

    /// The bytes of a JSON key at the start of a line. They may contain the key delimiter.
    pub(super) fn key_length(&self, line: &[u8]) -> usize {
        if self.key.is_none() || !matches!(line.trim_ascii_start(), [b'{' | b'[' | b'"', ..]) {
            return 0;
        }
        let mut values = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
        if matches!(values.next(), Some(Ok(_))) { values.byte_offset() } else { 0 }
    }

    /// Encodes the key and the value, unless they are null.
    pub(super) fn apply(&self, record: &mut ProducerRecord) -> Result<(), String> {
        let parts = [
            (Part::Key, &self.key, &mut record.key),
            (Part::Value, &self.value, &mut record.value),
        ];
        for (part, encoder, bytes) in parts {
            if let (Some(encoder), Some(json)) = (encoder, bytes) {
                *json = encode(encoder, part, json)?;
                // Readers would prefer such a header to the new prefix.
                record.headers.retain(|header| !part.is_named_by(header));
            }
        }
        Ok(())
    }
}

fn encode(encoder: &Encoder, part: Part, json: &[u8]) -> Result<Bytes, String> {
    let cause = match encoder.encode(json) {
        Ok(encoded) => return Ok(encoded),
        Err(cause) => cause,
    };
    let unfit = |cause| format!("the {} does not fit the schema: {cause}", part.name());
    // `consume -o jsonl` prints the JSON of a plain topic as a string.
    if let Ok(inner) = serde_json::from_slice::<String>(json) {
        return match encoder.encode(inner.as_bytes()) {
            Err(cause) if inner.starts_with(['{', '[']) => Err(unfit(cause)),
            result => result.map_err(|_| unfit(cause)),
        };
    }
    let is_structured = matches!(json.trim_ascii_start(), [b'{' | b'[' | b'"', ..]);
    // Keys are usually written without quotes.
    if let (Part::Key, false, Ok(text)) = (part, is_structured, std::str::from_utf8(json)) {
        let quoted = serde_json::Value::from(text).to_string();
        return encoder.encode(quoted.as_bytes()).map_err(|_| unfit(cause));
    }
    Err(match serde_json::from_slice::<IgnoredAny>(json) {
        Err(error) => format!("the {} is not JSON: {}", part.name(), syntax_error(json, &error)),
        Ok(_) if json.trim_ascii_start().starts_with(b"[") => {
            format!("{}; for a list of records, try jq -c '.[]'", unfit(cause))
        }
        Ok(_) => unfit(cause),
    })
}

fn syntax_error(json: &[u8], error: &serde_json::Error) -> String {
    let hint = match json.trim_ascii() {
        [b'[', ..] if error.is_eof() => "; write one record per line (try jq -c '.[]')",
        _ if error.is_eof() => "; write one record per line (try jq -c .)",
        text if text.contains(&b'\r') => "; convert the line ends to LF or CRLF",
        _ => "",
    };
    format!("{}{hint}", error.to_string().replace("at line 1 column", "at column"))
}
