//! Writes a group of records for Confluent's v3 produce route. A group is the records that are
//! written together: a whole request, or what has arrived of a streamed one.
//!
//! The response has one report for each record, in order: a line of JSON with its offset or error.

use super::super::formats::dialect;
use super::fields::{Codec, Field};
use super::{headers, object, timestamp};
use crate::produce::{Key, Outcome, Records, Target};
use crate::{Call, Error};
use bytes::Bytes;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_client_core::ProducerRecord;
use purlin_records::schema_client::Registry;
use purlin_records::typed::Part;
use purlin_schema::{Dialect, WorkBudget};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::fmt::Write as _;

/// An estimate of the memory that one report takes.
const REPORT_BYTES: usize = 512;

/// The most codecs (encoders for one type and schema) that are cached while a group is parsed.
const CODECS_MAX: usize = 32;

/// One record, as the client posted it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Posted<'a> {
    partition_id: Option<i32>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    key: Option<Field<'a>>,
    value: Option<Field<'a>>,
    timestamp: Option<&'a RawValue>,
}

/// The reports on a group's records.
pub(super) struct Reports {
    /// One line for each record.
    pub(super) text: Bytes,
    /// The error of the first record that failed.
    pub(super) failure: Option<Error>,
}

/// The parts of a record's report that are known before the write assigns its partition and offset.
struct ReportFields {
    timestamp_ms: i64,
    /// The JSON text that describes the record's `key` and `value`, each preceded by a comma.
    fields: String,
}

/// Turns the JSON of a group's records into records for the producer.
struct RecordParser<'a> {
    /// The topic that the records are written to.
    target: &'a Target,
    registry: &'a Registry,
    dialect: Dialect,
    /// The codecs that earlier records have used. Failures are cached too, so that an outage of the
    /// registry is waited for once.
    codecs: Vec<(Part, Field<'a>, Result<Codec, Error>)>,
}

impl<'a> RecordParser<'a> {
    async fn read(&mut self, json: &'a [u8]) -> Result<(ProducerRecord, ReportFields), Error> {
        let posted: Posted<'a> = object(json).map_err(Error::bad_request)?;
        let timestamp_ms = timestamp(posted.timestamp).map_err(Error::bad_request)?;
        let timestamp_ms = timestamp_ms.unwrap_or_else(|| SystemClock.now().0);
        let mut report_fields = ReportFields { timestamp_ms, fields: String::new() };
        let mut record = ProducerRecord {
            topic: self.target.rules().name.clone(),
            partition: posted.partition_id,
            timestamp_ms: Some(timestamp_ms),
            key: None,
            value: None,
            headers: headers(posted.headers).map_err(Error::bad_request)?,
        };
        for (part, field) in [(Part::Key, posted.key), (Part::Value, posted.value)] {
            let Some(field) = field else { continue };
            let encoded = self.encode(part, field, json.len()).await;
            let (bytes, description) = encoded.map_err(|error| error.at(part.name()))?;
            *part.pick(&mut record.key, &mut record.value) = bytes;
            let _ = write!(report_fields.fields, r#","{}":{description}"#, part.name());
        }
        self.target.check(&record).await?;
        Ok((record, report_fields))
    }

    /// Encodes a key or a value, as `part` says. Returns its bytes, and its description for the
    /// report.
    async fn encode(
        &mut self,
        part: Part,
        field: Field<'a>,
        json_bytes: usize,
    ) -> Result<(Option<Bytes>, Value), Error> {
        let data = field.data();
        let cached_index = self.codecs.iter().position(|(cached_part, cached_field, _)| {
            *cached_part == part && cached_field.has_same_codec(&field)
        });
        if cached_index.is_none() {
            let codec = field.codec(self.registry, &self.target.rules().name, part).await;
            self.codecs.truncate(CODECS_MAX - 1);
            self.codecs.push((part, field, codec));
        }
        let (.., codec) = &self.codecs[cached_index.unwrap_or(self.codecs.len() - 1)];
        let codec = codec.as_ref().map_err(Error::clone)?;
        let mut bytes = None;
        let mut encode = |budget: &WorkBudget<'_>| {
            bytes = codec.encode(data, self.dialect, budget).map_err(Error::bad_request)?;
            Ok(())
        };
        self.target.compute(codec.has_schema(), json_bytes, &mut encode).await?;
        let description = codec.describe(bytes.as_ref().map_or(0, Bytes::len));
        Ok((bytes, description))
    }
}

/// Whether a group is a whole request or a part of a stream.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// The group is a whole request, so one bad record fails all of them. The value is the
    /// request's idempotency key.
    Request(Option<Key>),
    /// The group is a part of a streamed request. The response's status is sent already, so a bad
    /// record fails alone.
    Stream,
}

/// Parses and writes one group. Each of `objects` is the JSON of one record.
pub(super) async fn write(
    call: &Call,
    target: Target,
    objects: &[Bytes],
    scope: Scope,
) -> Result<Reports, Error> {
    let session = call.session().await?;
    let mut records = Records::new(objects.first().cloned().unwrap_or_default());
    let bytes = objects.iter().map(|json| json.len() + REPORT_BYTES).sum();
    records.reserve(target.memory(), objects.len(), bytes).await?;
    let mut parser = RecordParser {
        target: &target,
        registry: &session.registry,
        dialect: dialect(call.host()),
        codecs: Vec::new(),
    };
    let mut results = Vec::with_capacity(objects.len());
    for json in objects {
        tokio::task::consume_budget().await;
        let read = parser.read(json).await;
        match read.and_then(|(record, report_fields)| records.push(record).map(|()| report_fields))
        {
            Err(error) if matches!(scope, Scope::Request(_)) => {
                return Err(error.at(&format!("record {}", results.len() + 1)));
            }
            result => results.push(result),
        }
    }
    let reservation = records.reservation();
    let key = if let Scope::Request(key) = scope { key } else { None };
    let mut outcomes = target.write(records, key).await.map_err(|fault| fault.error)?.into_iter();
    let cluster = Value::from(call.host().cluster_id());
    let topic = Value::from(call.name(1));
    let head = format!(r#"{{"error_code":200,"cluster_id":{cluster},"topic_name":{topic}"#);
    let mut text = String::new();
    let mut failure = None;
    for result in results {
        let mut outcome = || outcomes.next().expect("invariant: each record has an outcome");
        match result.and_then(|report_fields| report(&head, &report_fields, outcome())) {
            Ok(line) => text.push_str(&line),
            Err(error) => {
                text.push_str(&failure_report(&error));
                failure.get_or_insert(error);
            }
        }
    }
    Ok(Reports { text: reservation.attach(text), failure })
}

/// The report of a record that was written, or the error of its write. `head` is the start of the
/// JSON object, which all reports share.
fn report(
    head: &str,
    report_fields: &ReportFields,
    Outcome { partition, result }: Outcome,
) -> Result<String, Error> {
    let stored = result.map_err(|error| Error::clone(&error))?;
    let ms = stored.append_time.map_or(report_fields.timestamp_ms, |time| time.0);
    let time = Value::from(
        jiff::Timestamp::from_millisecond(ms).ok().map(|timestamp| timestamp.to_string()),
    );
    let offset = stored.offset;
    let fields = &report_fields.fields;
    Ok(format!(
        r#"{head},"partition_id":{partition},"offset":{offset},"timestamp":{time}{fields}}}"#
    ) + "\r\n")
}

pub(super) fn failure_report(error: &Error) -> String {
    format!("{}\r\n", json!({ "error_code": error.confluent_code(), "message": error.message() }))
}
