//! `produce --schema`: JSON becomes Avro, Protobuf or checked JSON, after its schema's id. Number
//! formats take the place of a schema.

use crate::cli::connect::Connect;
use crate::cli::failure::{Failure, warn};
use crate::cli::formats::FormatArgs;
use crate::cli::json_record::Typed;
use crate::cli::registry::{RegistryFlag, explain};
use crate::client::{Cluster, ProducerRecord};
use crate::limits::CLI_SUBJECT_LOOKUP_MS;
use crate::schema::{Allowance, Encoded, Input};
use crate::schema_client::{Registry, Selector};
use crate::typed::{Encoder, Part};

use serde::de::IgnoredAny;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, clap::Args)]
pub(super) struct SchemaArgs {
    /// Read each value as JSON, and encode it with this subject's schema
    #[arg(long, value_name = "SUBJECT", conflicts_with = "value_format", help_heading = "Schemas")]
    schema: Option<String>,
    /// The version of that subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "schema", help_heading = "Schemas")]
    schema_version: Option<Selector>,
    /// The message of a Protobuf schema [default: the first]
    #[arg(long, value_name = "NAME", requires = "schema", help_heading = "Schemas")]
    message: Option<String>,
    /// The same as --schema, for keys
    #[arg(long, value_name = "SUBJECT", conflicts_with = "key_format", help_heading = "Schemas")]
    key_schema: Option<String>,
    /// The version of the keys' subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "key_schema", help_heading = "Schemas")]
    key_schema_version: Option<Selector>,
    /// The keys' Protobuf message [default: the first]
    #[arg(long, value_name = "NAME", requires = "key_schema", help_heading = "Schemas")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryFlag,
    #[command(flatten)]
    pub(super) formats: FormatArgs,
}

impl SchemaArgs {
    fn is_used(&self) -> bool {
        self.schema.is_some() || self.key_schema.is_some()
    }

    pub(super) fn has_schema(&self) -> bool {
        self.schema.is_some()
    }

    /// Warns if plain JSON enters a topic that has a schema. It is only a hint, so errors are ignored.
    pub(super) async fn warn_of_subject(
        &self,
        connect: &Connect,
        cluster: &Arc<Cluster>,
        topic: &str,
    ) {
        let Ok(outside) = self.registry.outside(connect) else { return };
        let (registry, subject) =
            (outside.unwrap_or_else(|| Registry::through(cluster)), format!("{topic}-value"));
        let limit = Duration::from_millis(CLI_SUBJECT_LOOKUP_MS);
        if let Ok(Ok(_)) = tokio::time::timeout(limit, registry.versions(&subject, false)).await {
            warn(&format!(
                "the values are sent as plain JSON, but '{topic}' has a schema; to encode them, add --schema {subject}"
            ));
        }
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
        let [key, value] =
            [Part::Key, Part::Value].map(|part| self.formats.get().of(part).map(Encoder::from));
        if !self.is_used() {
            return Ok(Encoders { key, value });
        }
        let registry = self.registry.open_beside(connect, cluster).await?;
        let load = async |subject: &Option<String>, version: Option<Selector>, message| {
            let Some(subject) = subject else { return Ok(None) };
            let version = version.unwrap_or(Selector::Latest);
            match Encoder::new(&registry, subject, version, message).await {
                Ok(encoder) => {
                    encoder
                        .warnings()
                        .iter()
                        .for_each(|warning| warn(&format!("subject '{subject}': {warning}")));
                    Ok(Some(encoder))
                }
                Err(error) => Err(explain(&registry, subject, error).await),
            }
        };
        Ok(Encoders {
            key: load(&self.key_schema, self.key_schema_version, self.key_message.as_deref())
                .await?
                .or(key),
            value: load(&self.schema, self.schema_version, self.message.as_deref())
                .await?
                .or(value),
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

    pub(super) fn has_any(&self) -> bool {
        self.key.is_some() || self.has_value()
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

    /// Encodes the key and the value, unless they are null. Returns a warning about them.
    pub(super) fn apply(
        &self,
        record: &mut ProducerRecord,
        csv: Option<&crate::typed::csv::Options>,
    ) -> Result<Option<String>, String> {
        let (mut warning, key_column) = (None, csv.and_then(|csv| csv.key_column.as_deref()));
        let parts = [
            (Part::Key, &self.key, &mut record.key),
            (Part::Value, &self.value, &mut record.value),
        ];
        for (part, encoder, bytes) in parts {
            if let (Some(encoder), Some(json)) = (encoder, bytes) {
                let input = match (part, key_column, csv.map(|csv| &csv.format)) {
                    (Part::Key, Some(name), Some(format)) => {
                        Input::Cell { name, text: &String::from_utf8_lossy(json), format }
                    }
                    (Part::Value, _, Some(format)) => Input::Row { json, key_column, format },
                    _ => Input::Json(json),
                };
                let encoded = encode(encoder, part, input)?;
                (*json, warning) = (encoded.bytes.into(), warning.or(encoded.warning));
                // Readers would prefer such a header to the new prefix.
                record.headers.retain(|header| !part.is_named_by(header));
            }
        }
        Ok(warning)
    }
}

fn encode(encoder: &Encoder, part: Part, input: Input<'_>) -> Result<Encoded, String> {
    let target = if encoder.has_schema() { "schema" } else { "format" };
    let unfit = |cause| format!("the {} does not fit the {target}: {cause}", part.name());
    let (cause, json) = match (encoder.encode(part, input, &Allowance::unlimited()), input) {
        (Err(cause), Input::Json(json))
            if encoder.has_schema() && (part == Part::Value || json.starts_with(b"{")) =>
        {
            (cause, json)
        }
        (result, _) => return result.map_err(unfit),
    };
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
