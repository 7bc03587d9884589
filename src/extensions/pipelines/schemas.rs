//! Decodes records to JSON before the transform, and encodes JSON after it.
//!
//! A record that does not fit its schema is a bad record, and keeps the bytes that it had. A
//! failure of the schema registry interrupts the pipeline instead, so no record is rejected because
//! of it.
//!
//! A bad record has its `fault` set to the cause. A `Part` is a record's key or its value.

use super::error::Error;
use super::jq::Program;
use super::record::{Record, WriterSchema};
use super::settings::Settings;
use bytes::Bytes;
use purlin_base::protocol::records::Header;
use purlin_client_core::Cluster;
use purlin_records::schema_client::{self as schemas, ExternalSettings, Registry, Selector};
use purlin_records::typed::{Decoder, Encoder, NumberFormats, Part, WireFormat, csv};
use purlin_schema::{CellFormat, Format, Framed, Input, SchemaId, WorkBudget};
use std::sync::{Arc, Once};

/// The sections `[decode]`, `[encode]` and `[schema_registry]`.
#[derive(Default)]
pub(super) struct Schemas {
    /// An external registry. `None` selects the cluster's own registry.
    external: Option<ExternalSettings>,
    /// The parts that `[decode]` converts to JSON.
    decoded: Vec<Part>,
    /// Whether a key or value that names no schema passes unchanged.
    passes_without_schema: bool,
    /// The parts that `[encode]` encodes with a schema, each with that schema.
    encoded: Vec<Target>,
    /// `key_format` and `value_format` of `[decode]`, for parts that are bare binary numbers.
    decoded_formats: NumberFormats,
    /// The same two settings of `[encode]`.
    encoded_formats: NumberFormats,
    /// How the encoders read the records, if they are CSV rows.
    rows: Option<Rows>,
    /// Whether the source registers schemas itself.
    source_registers_schemas: bool,
}

/// How the encoders read values that are CSV rows, whose cells are text.
struct Rows {
    /// The column that is the key. It is `None` if a transform sets the key.
    key_column: Option<String>,
    /// How the text of the key's cell is read.
    key_format: CellFormat,
    /// How the text of the value's cells is read.
    format: CellFormat,
    /// Whether the value's encoder gets the cells as they were read, and converts them to its
    /// schema's types.
    encoder_types_csv_cells: bool,
}

/// The schema that a key or value is encoded with.
struct Target {
    part: Part,
    subject: String,
    version: Selector,
    /// The name of the message to use, if the schema is a Protobuf schema.
    message: Option<String>,
}

/// The keys of `[encode]` for each part: subject, version and message.
const ENCODE_KEYS: [(Part, [&str; 3]); 2] = [
    (Part::Value, ["subject", "version", "message"]),
    (Part::Key, ["key_subject", "key_version", "key_message"]),
];

impl Schemas {
    /// Reads the three sections, each of which may be absent. `has_typed_sink` and
    /// `source_registers_schemas` say that the sink or the source uses the registry itself.
    pub(super) fn parse(
        decode: Option<Settings<'_>>,
        encode: Option<Settings<'_>>,
        registry: Option<Settings<'_>>,
        has_typed_sink: bool,
        source_registers_schemas: bool,
    ) -> Result<Self, Error> {
        let mut schemas = Self { source_registers_schemas, ..Self::default() };
        if let Some(mut settings) = decode {
            let key = settings.boolean("key")?;
            let value = settings.boolean("value")?;
            let formats = parse_formats(&mut settings)?;
            schemas.decoded_formats = formats;
            let plain = settings.choice("without_schema", &[("reject", false), ("pass", true)])?;
            settings.finish()?;
            for (name, is_on, format) in
                [("key", key, formats.key), ("value", value, formats.value)]
            {
                if is_on == Some(false) && format.is_some() {
                    return Err(
                        settings.invalid(name, format!("cannot be false beside `{name}_format`"))
                    );
                }
            }
            schemas.passes_without_schema = plain.unwrap_or(false);
            schemas.decoded.extend(key.unwrap_or(formats.key.is_some()).then_some(Part::Key));
            schemas.decoded.extend(value.unwrap_or(true).then_some(Part::Value));
            if schemas.decoded.is_empty() {
                return Err(settings.invalid("value", "leaves nothing to decode; set key = true"));
            }
        }
        if let Some(mut settings) = encode {
            schemas.encoded_formats = parse_formats(&mut settings)?;
            schemas.encoded = parse_targets(settings, schemas.encoded_formats)?;
        }
        if let Some(mut settings) = registry {
            schemas.external = Some(parse_external_registry(&mut settings)?);
            if !schemas.decodes()
                && !schemas.encodes()
                && !has_typed_sink
                && !source_registers_schemas
            {
                return Err(settings.invalid("url", "has no effect without [decode] or [encode]"));
            }
        }
        Ok(schemas)
    }

    /// Whether there is a `[decode]`.
    pub(super) fn decodes(&self) -> bool {
        !self.decoded.is_empty()
    }

    /// Whether `[decode]` reads values by their schemas.
    pub(super) fn decodes_values(&self) -> bool {
        self.decoded.contains(&Part::Value) && self.decoded_formats.value.is_none()
    }

    /// Whether there is an `[encode]`.
    pub(super) fn encodes(&self) -> bool {
        !self.encoded.is_empty() || !self.encoded_formats.is_empty()
    }

    pub(super) fn encodes_key(&self) -> bool {
        self.encoded_formats.key.is_some()
            || self.encoded.iter().any(|encoded| encoded.part == Part::Key)
    }

    /// Tells the encoders that the records are CSV rows, so that they convert the text of each cell
    /// to the type in the schema.
    pub(super) fn set_csv_input(&mut self, csv: &csv::Options, transform: Option<&Program>) {
        let encoder_types_csv_cells = self.encoded.iter().any(|target| target.part == Part::Value)
            && !transform.is_some_and(Program::sets_value);
        self.rows = Some(Rows {
            key_column: csv
                .key_column
                .clone()
                .filter(|_| !transform.is_some_and(Program::sets_key)),
            key_format: csv.format.clone(),
            format: if encoder_types_csv_cells {
                csv.format.clone()
            } else {
                csv.format.converted()
            },
            encoder_types_csv_cells,
        });
    }

    /// Whether the value's encoder converts the CSV cells to its schema's types.
    pub(super) fn encoder_types_csv_cells(&self) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.encoder_types_csv_cells)
    }

    fn uses_registry(&self) -> bool {
        self.source_registers_schemas
            || !self.encoded.is_empty()
            || self.decoded.iter().any(|part| self.decoded_formats.of(*part).is_none())
    }

    /// Returns the client of the schema registry. Fails if `[decode]` or `[encode]` needs the
    /// cluster's registry, and there is none.
    pub(super) async fn registry(&self, cluster: &Arc<Cluster>) -> Result<Registry, Error> {
        Ok(match &self.external {
            Some(external) => Registry::outside(external)?,
            None if !self.uses_registry() => Registry::through(cluster),
            None => Registry::of_cluster(cluster).await?,
        })
    }

    /// Fetches the schemas to encode with. `None` if nothing is decoded or encoded.
    pub(super) async fn open(&self, registry: &Registry) -> Result<Option<Codec<'_>>, Error> {
        if !self.decodes() && !self.encodes() {
            return Ok(None);
        }
        let with_format = |part| Some((part, Encoder::from(self.encoded_formats.of(part)?)));
        let mut encoders: Vec<_> =
            [Part::Key, Part::Value].into_iter().filter_map(with_format).collect();
        for Target { part, subject, version, message } in &self.encoded {
            let encoder = Encoder::new(registry, subject, *version, message.as_deref()).await;
            let encoder = encoder.map_err(|error| match error {
                _ if error.is_not_found() => Error::Fatal(format!(
                    "the schema registry has no version {version} of the subject {subject:?}; \
                     register the schema, or correct [encode]"
                )),
                error => error.into(),
            })?;
            for warning in encoder.warnings() {
                purlin_base::warn!("subject {subject:?}: {warning}");
            }
            encoders.push((*part, encoder));
        }
        Ok(Some(Codec {
            schemas: self,
            decoder: Decoder::new(Some(registry.clone()), self.decoded_formats),
            encoders,
            first_warning: Once::new(),
            last_writer_schemas: [None, None],
        }))
    }

    /// Tests that the registry responds, if [`Self::open`] has made no request to it. Returns one
    /// line for each thing that was verified.
    pub(super) async fn check(&self) -> Result<Vec<String>, Error> {
        if !self.uses_registry() {
            return Ok(Vec::new());
        }
        if let (Some(external), []) = (&self.external, &self.encoded[..]) {
            // A pipeline that only decodes makes no request before its first record. So the
            // registry is tested by asking for id 0, which no schema has.
            if let Err(error) = Registry::outside(external)?.source(SchemaId::Id(0)).await
                && !matches!(error.code().map(|code| code / 100), Some(403 | 404))
            {
                return Err(error.into());
            }
        }
        let findings = self.encoded.iter().map(|Target { subject, version, .. }| {
            format!("subject {subject:?} has a schema at version {version}")
        });
        Ok(["the schema registry responds".to_owned()].into_iter().chain(findings).collect())
    }
}

fn parse_formats(settings: &mut Settings<'_>) -> Result<NumberFormats, Error> {
    Ok(NumberFormats {
        key: settings.parsed("key_format", str::parse)?,
        value: settings.parsed("value_format", str::parse)?,
    })
}

fn parse_targets(mut settings: Settings<'_>, formats: NumberFormats) -> Result<Vec<Target>, Error> {
    let mut targets = Vec::new();
    let mut lacking = None;
    for (part, [subject_key, version_key, message_key]) in ENCODE_KEYS {
        let version = settings.integer(version_key, 1..=i32::MAX as u64)?;
        let message = settings.string(message_key)?;
        match settings.string(subject_key)? {
            Some(_) if formats.of(part).is_some() => {
                return Err(settings.invalid(
                    subject_key,
                    format!("cannot be used with `{}_format`", part.name()),
                ));
            }
            Some(subject) => {
                let version = version.map_or(Selector::Latest, |n| Selector::Number(n as i32));
                targets.push(Target { part, subject, version, message });
            }
            None if version.is_some() || message.is_some() => lacking = Some(subject_key),
            None => {}
        }
    }
    settings.finish()?;
    match lacking.or((targets.is_empty() && formats.is_empty()).then_some("subject")) {
        Some(key) => Err(settings.missing(key, &format!("{key} = \"orders-value\""))),
        None => Ok(targets),
    }
}

fn parse_external_registry(settings: &mut Settings<'_>) -> Result<ExternalSettings, Error> {
    let url = settings.secret("url")?;
    let mut external = ExternalSettings {
        urls: String::new(),
        user_info: settings.secret("user_info")?,
        token: settings.secret("token")?,
        ca: settings.path("ca_file")?,
        certificate: settings.path("certificate_file")?,
        key: settings.path("key_file")?,
    };
    settings.finish()?;
    let url = url.ok_or_else(|| settings.missing("url", "url = \"http://registry:8081\""))?;
    external.urls = url.expose().to_owned();
    Registry::outside(&external)
        .map_err(|error| settings.invalid("url", format!("cannot be used: {error}")))?;
    Ok(external)
}

impl From<schemas::Error> for Error {
    fn from(error: schemas::Error) -> Self {
        match error {
            schemas::Error::Unavailable(_) => Self::Outage(error.to_string()),
            schemas::Error::Absent => Self::Fatal(format!(
                "{error}; start its nodes with --schema-registry, or give a url in [schema_registry]"
            )),
            _ => Self::Fatal(format!("schema registry: {error}")),
        }
    }
}

/// A pipeline's decoder and encoders. They are opened again after each outage.
pub(super) struct Codec<'a> {
    schemas: &'a Schemas,
    decoder: Decoder,
    encoders: Vec<(Part, Encoder)>,
    /// Ensures that only the first warning from encoding a record is logged.
    first_warning: Once,
    /// The schemas of the last key and value, which the next ones most likely share.
    last_writer_schemas: [Option<Arc<WriterSchema>>; 2],
}

impl Codec<'_> {
    /// Replaces the parts that `[decode]` names with their JSON, or sets the record's fault.
    pub(super) async fn decode(
        &mut self,
        record: &mut Record,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let mut results = [None, None];
        for &part in &self.schemas.decoded {
            let Some(bytes) = convertible_bytes(record, part) else { continue };
            let cause = match self.decoder.decode_bytes(part, bytes, &record.headers).await {
                Ok(Some(decoded)) if decoded.json.len() <= bytes_max => {
                    let slot = part.pick(0, 1);
                    results[slot] = Some((part, decoded.json));
                    if let WireFormat::Schema(id, format) = decoded.written {
                        let message = message_path(part, format, bytes, &record.headers);
                        let schema = WriterSchema { id, message: message.unwrap_or_default() };
                        let last = &mut self.last_writer_schemas[slot];
                        if last.as_deref() != Some(&schema) {
                            *last = Some(Arc::new(schema));
                        }
                        part.pick(&mut record.key_schema, &mut record.value_schema)
                            .clone_from(last);
                    }
                    if part == Part::Value {
                        record.numbers = decoded.numbers;
                    }
                    continue;
                }
                Ok(None) if self.schemas.passes_without_schema => continue,
                Ok(None) => "it has no schema id; to let such records through, set \
                             without_schema = \"pass\" in [decode]"
                    .to_owned(),
                Ok(Some(_)) => format!("its JSON is larger than max_record_bytes ({bytes_max})"),
                Err(schemas::Error::Invalid(cause)) => cause,
                Err(error) => return Err(error.into()),
            };
            record.fault = Some(format!("cannot decode the {}: {cause}", part.name()).into());
            return Ok(());
        }
        replace_parts(record, results.into_iter().flatten());
        Ok(())
    }

    /// Replaces the parts that `[encode]` names with their encoding, or sets the record's fault.
    pub(super) fn encode(&self, record: &mut Record) {
        let mut results = Vec::new();
        for (part, encoder) in &self.encoders {
            let Some(json) = convertible_bytes(record, *part) else { continue };
            let input = match (part, &self.schemas.rows) {
                (Part::Key, Some(Rows { key_column: Some(name), key_format, .. })) => {
                    Input::Cell { name, text: &String::from_utf8_lossy(json), format: key_format }
                }
                (Part::Value, Some(Rows { key_column, format, .. })) => {
                    Input::Row { json, key_column: key_column.as_deref(), format }
                }
                _ => Input::Json(json),
            };
            match encoder.encode(*part, input, &WorkBudget::unlimited()) {
                Ok(encoded) => {
                    if let Some(warning) = encoded.warning {
                        self.first_warning
                            .call_once(|| purlin_base::warn!("{}: {warning}", record.origin));
                    }
                    results.push((*part, encoded.bytes.into()));
                }
                Err(cause) => {
                    record.fault =
                        Some(format!("cannot encode the {}: {cause}", part.name()).into());
                    return;
                }
            }
        }
        replace_parts(record, results);
    }
}

/// Returns the indexes that select the message type of a Protobuf key or value within its schema.
/// Returns `None` for the schema's first message, and for other formats.
fn message_path(part: Part, format: Format, bytes: &[u8], headers: &[Header]) -> Option<Vec<u32>> {
    if format != Format::Protobuf {
        return None;
    }
    let header = headers.iter().rfind(|header| part.is_named_by(header));
    let framed = Framed::parse(header.and_then(|header| header.value.as_deref()), bytes).ok()?;
    Some(framed.body(format).ok()?.path).filter(|path| path[..] != [0])
}

/// The key or value, unless it is null or the record is bad already.
fn convertible_bytes(record: &Record, part: Part) -> Option<&[u8]> {
    let bytes = if part == Part::Key { &record.key } else { &record.value };
    bytes.as_deref().filter(|_| record.fault.is_none())
}

/// Sets these parts of the record to their new bytes.
fn replace_parts(record: &mut Record, parts: impl IntoIterator<Item = (Part, Bytes)>) {
    for (part, bytes) in parts {
        // A header that names the former schema is removed, because readers prefer it to the schema
        // id at the start of the bytes.
        record.headers.retain(|header| !part.is_named_by(header));
        *if part == Part::Key { &mut record.key } else { &mut record.value } = Some(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::Origin;

    #[test]
    fn a_replaced_part_loses_only_its_own_schema_header() {
        let mut record = Record::new(None, None, Origin::File { path: "f".into(), byte: 0 });
        let header = |key: &'static str| Header { key: key.into(), value: None };
        record.headers = ["__value_schema_id", "__key_schema_id", "trace"].map(header).into();
        replace_parts(&mut record, vec![(Part::Value, "1".into())]);
        assert_eq!(record.headers, ["__key_schema_id", "trace"].map(header));
        assert_eq!(record.value, Some("1".into()));
    }
}
