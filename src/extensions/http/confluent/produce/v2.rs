//! The produce routes of Confluent's REST API v2: `POST /topics/T` and `POST
//! /topics/T/partitions/P`.
//!
//! Unlike Confluent's proxy, this never responds with 200 if a record failed.

use super::super::formats::{Encoder, Format, dialect};
use super::super::{MEDIA_TYPE, error};
use super::{headers, object, timestamp};
use crate::produce::{Fault, Key, Outcome, Records, Target};
use crate::{Call, Error, Response, respond};
use axum::http::StatusCode;
use purlin_base::encoding::without_bom;
use purlin_client_core::ProducerRecord;
use purlin_records::typed::Part;
use purlin_schema::{Dialect, WorkBudget};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::value::RawValue;
use std::fmt::Write as _;

/// The `error_code` of a failed record if a retry cannot succeed.
const KAFKA_ERROR: u32 = 50002;
/// The `error_code` of a failed record if a retry may succeed.
const RETRIABLE_KAFKA_ERROR: u32 = 50003;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<'a> {
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
    #[serde(borrow)]
    records: &'a RawValue,
}

/// One record, as the client posted it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostedRecord<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    value: Option<&'a RawValue>,
    partition: Option<i32>,
    headers: Option<&'a RawValue>,
    timestamp: Option<&'a RawValue>,
}

fn invalid_body(cause: impl Into<String>) -> Error {
    error::confluent_error(error::INVALID_BODY, cause)
}

/// Adds the position of the failed record to `error`.
fn with_record_index(error: Error, index: usize) -> Error {
    error.at(&format!("records[{index}]"))
}

fn format_of(call: &Call) -> Result<Format, Error> {
    let content_type = call.header("content-type").unwrap_or(MEDIA_TYPE);
    let essence = content_type.split(';').next().unwrap_or_default().trim();
    let generic_types =
        [MEDIA_TYPE, "application/vnd.kafka+json", "application/json", "application/octet-stream"];
    let binary = || {
        generic_types
            .iter()
            .any(|media_type| media_type.eq_ignore_ascii_case(essence))
            .then_some(Format::Binary)
    };
    Format::from_media_type(content_type).or_else(binary).ok_or_else(|| {
        let message = "Content-Type must be application/vnd.kafka.FORMAT.v2+json, with json, binary, \
                       avro, protobuf or jsonschema";
        error::confluent_error(StatusCode::UNSUPPORTED_MEDIA_TYPE.as_u16().into(), message)
    })
}

/// The encoder for the keys or the values. It is `None` if the format needs a schema, and the
/// request has none for this part.
async fn encoder(
    call: &Call,
    format: Format,
    body: &Body<'_>,
    part: Part,
) -> Result<Option<Encoder>, Error> {
    let Some(kind) = format.schema_format() else {
        return Ok(Some(if format == Format::Json { Encoder::Json } else { Encoder::Binary }));
    };
    let registry = &call.session().await?.registry;
    let subject = format!("{}-{}", call.name(0), part.name());
    match part
        .pick((body.key_schema_id, &body.key_schema), (body.value_schema_id, &body.value_schema))
    {
        (Some(id), _) => Box::pin(Encoder::by_id(registry, Some(kind), id)).await.map(Some),
        (None, Some(text)) => {
            Box::pin(Encoder::by_text(registry, kind, &subject, text)).await.map(Some)
        }
        (None, None) => Ok(None),
    }
}

/// Parses the records of one request, with the settings that they share.
struct RecordParser<'a> {
    /// The topic to write to.
    target: &'a Target,
    /// Whose spelling of JSON and Protobuf values to use: Confluent's or Purlin's own.
    dialect: Dialect,
    /// The partition in the URL, which overrides that of each record.
    partition: Option<i32>,
    key: Option<Encoder>,
    value: Option<Encoder>,
}

impl RecordParser<'_> {
    fn parse_record(
        &self,
        json: &RawValue,
        budget: &WorkBudget<'_>,
    ) -> Result<ProducerRecord, Error> {
        let posted: PostedRecord<'_> = object(json.get().as_bytes()).map_err(invalid_body)?;
        let encode = |part: Part| {
            let Some(json) = part.pick(posted.key, posted.value) else { return Ok(None) };
            let name = part.name();
            let encoder = part.pick(&self.key, &self.value).as_ref().ok_or_else(|| {
                let code = part.pick(error::KEY_SCHEMA_MISSING, error::VALUE_SCHEMA_MISSING);
                error::confluent_error(
                    code,
                    format!("a {name} needs {name}_schema or {name}_schema_id"),
                )
            })?;
            let format_error = |cause| {
                error::confluent_error(error::CONVERSION_FAILED, format!("{name}: {cause}"))
            };
            encoder.encode(json.get(), self.dialect, budget).map_err(format_error)
        };
        Ok(ProducerRecord {
            topic: self.target.rules().name.clone(),
            partition: self.partition.or(posted.partition),
            timestamp_ms: timestamp(posted.timestamp).map_err(invalid_body)?,
            key: encode(Part::Key)?,
            value: encode(Part::Value)?,
            headers: headers(posted.headers).map_err(invalid_body)?,
        })
    }

    /// Parses `list`, the body's `records` array, into `records`. The array is known to be valid
    /// JSON.
    async fn parse_all(&self, list: &str, records: &mut Records) -> Result<(), Error> {
        let mut parse = |budget: &WorkBudget<'_>| {
            records.clear();
            let all: Vec<&RawValue> =
                serde_json::from_str(list).map_err(|error| invalid_body(error.to_string()))?;
            all.iter().enumerate().try_for_each(|(index, json)| {
                records.push(
                    self.parse_record(json, budget)
                        .map_err(|error| with_record_index(error, index))?,
                )
            })
        };
        self.target.compute(self.schema_ids() != [None; 2], list.len(), &mut parse).await
    }

    fn schema_ids(&self) -> [Option<i32>; 2] {
        [&self.key, &self.value].map(|encoder| encoder.as_ref()?.schema_id())
    }
}

/// Handles both produce routes.
pub(crate) async fn post(call: Call) -> Result<Response, Error> {
    let format = format_of(&call)?;
    // `key` is the request's idempotency key, if it has one. `call.name(0)` is the topic in the
    // URL, and `call.name(1)` the partition.
    let mut key = Key::of(&call, call.name(0))?;
    let target = Target::open(call.caller(), call.name(0)).await?;
    let partition = Some(call.name(1)).filter(|text| !text.is_empty()).map(str::parse).transpose();
    let partition =
        partition.map_err(|_| Error::not_found("a partition is a number").confluent(40402))?;
    let bytes = call.body().await?;
    if let Some(key) = &mut key {
        key.add_to_digest("partition", call.name(1).as_bytes());
        key.add_to_digest(format.name(), &bytes);
    }
    let json = without_bom(&bytes);
    let body: Body<'_> =
        object(json).map_err(|cause| match serde_json::from_slice::<IgnoredAny>(json) {
            Ok(_) => invalid_body(cause),
            Err(error) => Error::bad_request(format!("the body is not JSON: {error}")),
        })?;
    let list = body.records.get();
    let count = serde_json::from_str::<Vec<IgnoredAny>>(list).map_or(0, |all| all.len());
    if count == 0 {
        return Err(invalid_body("records must be a list of at least one record"));
    }
    let mut records = Records::new(bytes.clone());
    records.reserve(target.memory(), count, list.len()).await?;
    let parser = RecordParser {
        target: &target,
        dialect: dialect(call.host()),
        partition,
        key: encoder(&call, format, &body, Part::Key).await?,
        value: encoder(&call, format, &body, Part::Value).await?,
    };
    parser.parse_all(list, &mut records).await?;
    let ids = parser.schema_ids();
    let reservation = records.reservation();
    let outcomes = target.write(records, key).await;
    let outcomes = outcomes
        .map_err(|Fault { record, error }| record.into_iter().fold(error, with_record_index))?;
    let failure = Outcome::decisive_error(&outcomes);
    let text = reservation.attach(render(&outcomes, ids, failure));
    Ok(match failure {
        None => respond(StatusCode::OK, MEDIA_TYPE, text),
        Some(error) => error.clone().into_confluent_response(MEDIA_TYPE).map(|_| text.into()),
    })
}

/// Builds the response body. `failure` is the error that decides the response's status.
fn render(outcomes: &[Outcome], schema_ids: [Option<i32>; 2], failure: Option<&Error>) -> String {
    let mut text = r#"{"offsets":["#.to_owned();
    for Outcome { partition, result } in outcomes {
        let _ = match result {
            Ok(stored) => write!(
                text,
                r#"{{"partition":{partition},"offset":{},"error_code":null,"error":null}},"#,
                stored.offset
            ),
            Err(error) => {
                let code = if error.is_retriable() { RETRIABLE_KAFKA_ERROR } else { KAFKA_ERROR };
                let message = Value::from(error.message());
                write!(
                    text,
                    r#"{{"partition":null,"offset":null,"error_code":{code},"error":{message}}},"#
                )
            }
        };
    }
    text.truncate(text.trim_end_matches(',').len());
    let [key, value] = schema_ids.map(Value::from);
    let _ = write!(text, r#"],"key_schema_id":{key},"value_schema_id":{value}"#);
    if let Some(error) = failure {
        let code = error.confluent_code();
        let message = Value::from(error.message());
        let _ = write!(text, r#","error_code":{code},"message":{message}"#);
    }
    text + "}"
}
