//! Decodes record keys and values (a record's two *parts*) to JSON for the web console. A part is
//! decoded if the request gives a binary number format for it, or if it names a schema that the
//! caller may read.

use crate::Local;
use crate::error::Error;
use crate::fan_out::NODE_WAIT;
use crate::login::Permissions;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::schema_client::{self as schemas, Registry};
use purlin_records::typed::{Decoded, Decoder, NumberFormats, Numbers, Part, WireFormat};
use purlin_schema::{Format, SchemaId};
use purlin_security::access::{Operation, Resource, ResourceType};

use purlin_base::env::sync::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The most schemas whose subjects one record request or search remembers.
const DECODED_SCHEMAS_MAX: usize = 1_000;

/// The schema of a decoded key or value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct SchemaInfo {
    /// The schema's id. A record names either this or the `guid`.
    id: Option<i32>,
    guid: Option<String>,
    format: Format,
    subject: Option<String>,
    version: Option<i32>,
}

/// The result of decoding a key or value: `None` if it needs no decoding, and otherwise its JSON or
/// the cause of the failure.
pub(super) type Outcome = Option<Result<(Decoded, Option<SchemaInfo>), String>>;

/// The outcomes for a record's key and value.
#[derive(Default)]
pub(super) struct DecodedParts {
    pub(super) key: Outcome,
    pub(super) value: Outcome,
}

impl DecodedParts {
    /// A copy of the record with its decoded key and value, for a search's conditions and jq filter
    /// to test.
    pub(super) fn apply(self, record: &ConsumerRecord) -> (ConsumerRecord, Numbers) {
        let mut record = record.clone();
        let mut numbers = Numbers::default();
        for (part, outcome) in [(Part::Key, self.key), (Part::Value, self.value)] {
            if let Some(Ok((decoded, _))) = outcome {
                decoded.apply(part, &mut record, &mut numbers);
            }
        }
        (record, numbers)
    }

    /// The first part that could not be decoded, and the cause.
    pub(super) fn failure(&self) -> Option<(Part, &String)> {
        [(Part::Key, &self.key), (Part::Value, &self.value)]
            .into_iter()
            .find_map(|(part, outcome)| Some((part, outcome.as_ref()?.as_ref().err()?)))
    }
}

/// Reads `key_format` and `value_format`.
pub(super) fn formats(key: Option<&str>, value: Option<&str>) -> Result<NumberFormats, Error> {
    let parse = |name, text: Option<&str>| {
        text.map(str::parse)
            .transpose()
            .map_err(|cause| Error::BadRequest(format!("{name} {cause}")))
    };
    Ok(NumberFormats { key: parse("key_format", key)?, value: parse("value_format", value)? })
}

/// The decoder of one request.
pub(super) struct RequestDecoder<'a> {
    registry: Registry,
    decoder: Decoder,
    permissions: &'a Permissions,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The schemas that were looked up, by id and the part's name. The value is `None` for a schema
    /// that the caller may not read.
    schema_infos: BTreeMap<(SchemaId, &'static str), Option<SchemaInfo>>,
    /// The time spent on keys and values that could not be decoded. Once it reaches `NODE_WAIT`,
    /// `decode_with_timeout` decodes no more.
    failed_time: Duration,
}

impl<'a> RequestDecoder<'a> {
    pub(super) fn new(
        local: &Local,
        registry: &Registry,
        permissions: &'a Permissions,
        formats: NumberFormats,
    ) -> Self {
        let decoder = Decoder::new(local.has_schemas.then(|| registry.clone()), formats)
            .within(crate::limits::console::DECODING_BYTES_MAX);
        Self { registry: registry.clone(), decoder, permissions, state: Mutex::default() }
    }

    /// Whether the record's key or value may need decoding.
    pub(super) fn needs_decoding(&self, record: &ConsumerRecord) -> bool {
        self.decoder.applies(record, Part::Key) || self.decoder.applies(record, Part::Value)
    }

    /// Decodes the key and the value. Fails if the registry is unavailable, since a search would
    /// then miss records.
    pub(super) async fn decode_or_fail(
        &self,
        record: &ConsumerRecord,
    ) -> Result<DecodedParts, Error> {
        if !self.needs_decoding(record) {
            return Ok(DecodedParts::default());
        }
        let key = self.part(record, Part::Key).await?;
        Ok(DecodedParts { key, value: self.part(record, Part::Value).await? })
    }

    /// Decodes the key and the value, but gives up on a slow registry, so that a page still shows
    /// its records.
    pub(super) async fn decode_with_timeout(&self, record: &ConsumerRecord) -> DecodedParts {
        let key = self.part_with_timeout(record, Part::Key).await;
        DecodedParts { key, value: self.part_with_timeout(record, Part::Value).await }
    }

    async fn part_with_timeout(&self, record: &ConsumerRecord, part: Part) -> Outcome {
        if !self.decoder.applies(record, part) {
            return None;
        }
        let timed_out = || Some(Err("the schema registry did not respond in time".to_owned()));
        let started = Instant::now();
        let time_left = NODE_WAIT.saturating_sub(self.state.lock().failed_time);
        if time_left.is_zero() {
            return timed_out();
        }
        let outcome = match tokio::time::timeout(time_left, self.part(record, part)).await {
            Ok(outcome) => outcome.unwrap_or_else(|error| Some(Err(error.to_string()))),
            Err(_) => timed_out(),
        };
        if !matches!(outcome, Some(Ok(_))) {
            self.state.lock().failed_time += started.elapsed();
        }
        outcome
    }

    /// Decodes the key or the value. Only a retriable failure of the registry is returned as an
    /// error, and any other failure is in the outcome.
    async fn part(&self, record: &ConsumerRecord, part: Part) -> Result<Outcome, schemas::Error> {
        if !self.decoder.applies(record, part) {
            return Ok(None);
        }
        let decoded = async {
            let Some(decoded) = self.decoder.decode(record, part).await? else { return Ok(None) };
            let WireFormat::Schema(id, format) = decoded.written else {
                return Ok(Some(Ok((decoded, None))));
            };
            Ok(Some(match self.schema_info(&record.topic, part, id, format).await? {
                None => Err(format!("you may not read the schema with {id}")),
                schema_info => Ok((decoded, schema_info)),
            }))
        };
        match decoded.await {
            Err(schemas::Error::Absent) => Ok(Some(Err(
                "it starts like a schema id, but this cluster has no schemas".to_owned(),
            ))),
            Err(error) if !error.is_retriable() => Ok(Some(Err(error.to_string()))),
            result => result,
        }
    }

    /// The schema's subject and version, or `None` if the caller may not read it. This is looked up
    /// again in each request, because the ACLs may have changed since the session cached the
    /// schema.
    async fn schema_info(
        &self,
        topic: &str,
        part: Part,
        id: SchemaId,
        format: Format,
    ) -> Result<Option<SchemaInfo>, schemas::Error> {
        if let Some(known) = self.state.lock().schema_infos.get(&(id, part.name())) {
            return Ok(known.clone());
        }
        let (subject_versions, is_allowed) = match self.registry.subject_versions(id).await {
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) if error.is_forbidden() => (Vec::new(), false),
            Ok(mut subject_versions) if !subject_versions.is_empty() => {
                subject_versions.retain(|(name, _)| {
                    self.permissions.allows(Operation::Read, Resource::subject(name))
                });
                let is_allowed = !subject_versions.is_empty();
                (subject_versions, is_allowed)
            }
            _ => (Vec::new(), self.permissions.allows_any(Operation::Read, ResourceType::Subject)),
        };
        let default_subject = format!("{topic}-{}", part.name());
        let subject_version = subject_versions
            .iter()
            .rfind(|(name, _)| *name == default_subject)
            .or(subject_versions.first());
        let (number, guid) = match id {
            SchemaId::Id(number) => (Some(number), None),
            SchemaId::Guid(guid) => (None, Some(guid.to_string())),
        };
        let schema_info = is_allowed.then(|| SchemaInfo {
            id: number,
            guid,
            format,
            subject: subject_version.map(|(name, _)| name.clone()),
            version: subject_version.map(|(_, version)| *version),
        });
        let mut state = self.state.lock();
        if state.schema_infos.len() >= DECODED_SCHEMAS_MAX {
            state.schema_infos.clear();
        }
        state.schema_infos.insert((id, part.name()), schema_info.clone());
        Ok(schema_info)
    }
}
