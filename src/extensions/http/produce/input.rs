//! Parses the body and query parameters of `POST /v1/topics/T/records` into records.

use super::headers::RequestHeaders;
use super::{Fault, Records, Target, TopicRules};
use crate::{Error, Params};
use bytes::Bytes;
use purlin_base::encoding::without_bom;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::records::Header;
use purlin_base::types::delays::DELIVER_AT;
use purlin_base::types::retention::RetentionTime;
use purlin_client_core::ProducerRecord;
use purlin_records::typed::Encoders;
use purlin_records::{json_record, time};
use purlin_schema::WorkBudget;
use serde::de::IgnoredAny;

/// The format of the body, which the parameter `input` selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Input {
    /// The whole body is the value of one record.
    Value,
    /// Each line is the value of one record.
    Lines,
    /// Each line is a JSON object with the fields of one record.
    JsonLines,
    /// The body is a JSON array of objects, each with the fields of one record.
    JsonArray,
}

/// Parses a body into records, as the request's parameters say.
pub(super) struct RecordParser {
    input: Input,
    /// The fields that every record gets.
    template: ProducerRecord,
    /// Whether the request has the parameter `delay`, which replaces each record's own delivery
    /// time.
    has_delay_parameter: bool,
    /// The encoders for the key and value schemas that the request names, if any.
    pub(super) encoders: Encoders,
}

/// Parses the value of a `header=NAME:VALUE` parameter.
fn header(text: &[u8]) -> Result<Header, Error> {
    let colon =
        memchr::memchr(b':', text).filter(|at| *at > 0 && str::from_utf8(&text[..*at]).is_ok());
    let colon = colon
        .ok_or_else(|| Error::bad_request("header must be NAME:VALUE, with a name in UTF-8"))?;
    let text = Bytes::copy_from_slice(text);
    Ok(Header { key: text.slice(..colon), value: Some(text.slice(colon + 1..)) })
}

/// Turns the parameter `delay` into the header that says when a record is due for delivery. It
/// fails if the topic's retention would delete the record before then.
fn delay_header(text: &str, topic: &TopicRules) -> Result<Header, Error> {
    let delay_ms = time::delay(text).map_err(Error::bad_request)?;
    if let Some(RetentionTime { ms }) = topic.retention.filter(|kept| kept.ends_within(delay_ms)) {
        let message = format!(
            "topic '{}' has retention.ms={ms}, and would delete the records before their time",
            topic.name
        );
        return Err(Error::bad_request(message).with_advice("Raise the topic's retention.ms."));
    }
    let due_ms = SystemClock.now().0.saturating_add(delay_ms);
    Ok(Header { key: DELIVER_AT.into(), value: Some(due_ms.to_string().into()) })
}

fn check_json_array(body: &[u8]) -> Result<(), Error> {
    let body = without_bom(body).trim_ascii_start();
    if !body.starts_with(b"[") {
        let message =
            "input=json takes a JSON array of records; for one on each line, use input=jsonl";
        return Err(Error::bad_request(message));
    }
    serde_json::from_slice::<IgnoredAny>(body)
        .map(drop)
        .map_err(|error| Error::bad_request(format!("the body is not JSON: {error}")))
}

/// The items of an array that has passed [`check_json_array`].
fn items(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = without_bom(body);
    std::iter::from_fn(move || {
        // This skips the opening bracket or a comma. The closing bracket is followed by no value.
        let next = rest.trim_ascii_start().get(1..)?.trim_ascii_start();
        let mut values = serde_json::Deserializer::from_slice(next).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let item;
        (item, rest) = next.split_at(values.byte_offset());
        Some(item)
    })
}

impl RecordParser {
    pub(super) fn of(
        params: &Params,
        request_headers: &RequestHeaders,
        topic: &TopicRules,
    ) -> Result<Self, Error> {
        let input = match params.choice("input", &["json", "jsonl", "lines"])? {
            None => Input::Value,
            Some("lines") => Input::Lines,
            Some("json") => Input::JsonArray,
            Some(_) => Input::JsonLines,
        };
        let mut headers = params.all("header").map(header).collect::<Result<Vec<_>, _>>()?;
        headers.extend(request_headers.headers());
        if let Some(text) = params.text("delay")? {
            headers.retain(|header| header.key != DELIVER_AT);
            headers.push(delay_header(text, topic).map_err(|error| error.at("delay"))?);
        }
        let template = ProducerRecord {
            topic: topic.name.clone(),
            partition: params
                .number("partition", 0..=i32::MAX as usize)?
                .map(|partition| partition as i32),
            timestamp_ms: None,
            key: params.bytes("key")?.map(Bytes::copy_from_slice),
            value: None,
            headers,
        };
        Ok(Self {
            input,
            template,
            has_delay_parameter: params.has("delay"),
            encoders: Encoders::default(),
        })
    }

    /// Whether the whole body becomes one record's value, without parsing or encoding.
    pub(super) fn is_plain(&self) -> bool {
        self.input == Input::Value && !self.encoders.has_any()
    }

    pub(super) fn record(&self, value: Bytes) -> ProducerRecord {
        ProducerRecord { value: Some(value), ..self.template.clone() }
    }

    /// Reserves memory for the body's records, and parses them into `records`. `target` is the
    /// topic that they are produced to.
    pub(super) async fn read(
        &self,
        target: &Target,
        body: &Bytes,
        records: &mut Records,
    ) -> Result<(), Error> {
        if self.input == Input::JsonArray {
            check_json_array(body)?;
        }
        let count = self.record_texts(body).take(Records::COUNT_MAX + 1).count();
        let copied_bytes = if self.is_json() { body.len() } else { 0 };
        let bytes = copied_bytes + count * Records::memory_bytes(&self.template);
        records.reserve(target.memory(), count, bytes).await?;
        let mut parse = |budget: &WorkBudget<'_>| {
            records.clear();
            self.record_texts(body).try_for_each(|(line, record_text)| {
                let record = self.parse(body.slice_ref(record_text), budget);
                records.push(record.map_err(|cause| self.at(line, Error::bad_request(cause)))?)
            })
        };
        target.compute(self.encoders.has_any(), copied_bytes, &mut parse).await
    }

    /// Whether each record's text is JSON, because of the format or because a schema encodes the
    /// value.
    fn is_json(&self) -> bool {
        matches!(self.input, Input::JsonLines | Input::JsonArray) || self.encoders.has_value()
    }

    /// The text of each record, with the number of its line, or its position in the array.
    fn record_texts<'a>(&self, body: &'a [u8]) -> Box<dyn Iterator<Item = (usize, &'a [u8])> + 'a> {
        match self.input {
            Input::JsonArray => Box::new((1..).zip(items(body))),
            _ => Box::new(self.lines(body)),
        }
    }

    /// Splits the body into numbered lines, unless it is one value. Blank lines between JSON
    /// records are skipped.
    fn lines<'a>(&self, body: &'a [u8]) -> impl Iterator<Item = (usize, &'a [u8])> + use<'a> {
        let is_whole = self.input == Input::Value;
        let is_json = self.is_json();
        let breaks = memchr::memchr_iter(b'\n', if is_whole { &[] } else { body });
        let has_tail = is_whole || body.last().is_some_and(|last| *last != b'\n');
        let mut start = 0;
        let record_texts = breaks.chain(has_tail.then_some(body.len())).map(move |end| {
            let record_text = &body[std::mem::replace(&mut start, end + 1)..end];
            if is_json { without_bom(record_text).trim_ascii() } else { record_text }
        });
        (1..)
            .zip(record_texts)
            .filter(move |(_, record_text)| is_whole || !is_json || !record_text.is_empty())
    }

    fn parse(&self, record_text: Bytes, budget: &WorkBudget<'_>) -> Result<ProducerRecord, String> {
        let mut record = match self.input {
            Input::JsonLines | Input::JsonArray => self.parse_json(&record_text)?,
            Input::Value | Input::Lines => self.record(record_text),
        };
        self.encoders.apply(&mut record, None, budget)?;
        Ok(record)
    }

    fn parse_json(&self, line: &[u8]) -> Result<ProducerRecord, String> {
        let read = json_record::read_with_headers_limit(
            line,
            self.encoders.typed(),
            Records::HEADERS_BYTES_MAX,
        );
        let mut read = read.map_err(|cause| match line {
            [b'[', ..] if self.input == Input::JsonLines => {
                "a list, not a JSON object; for a JSON array of records, use input=json".to_owned()
            }
            _ => cause.replace("leave out -i jsonl", "use input=lines"),
        })?;
        if let Some(part) = read.part_with_ignored_schema_id {
            let name = part.name();
            let parameter = part.pick("key_schema", "schema");
            return Err(format!(
                "the {name} was decoded with a schema; add {parameter}=SUBJECT to encode it again, \
                 or remove '{name}_schema_id' to store it as text"
            ));
        }
        read.headers.retain(|header| !self.has_delay_parameter || header.key != DELIVER_AT);
        read.headers.extend_from_slice(&self.template.headers);
        Ok(ProducerRecord {
            topic: self.template.topic.clone(),
            partition: self.template.partition.or(read.partition),
            timestamp_ms: read.timestamp_ms,
            key: read.key.or_else(|| self.template.key.clone()),
            value: read.value,
            headers: read.headers,
        })
    }

    /// Returns the error of a failed produce. If one record caused it, the error is prefixed with
    /// that record's line or array position in `body`.
    pub(super) fn locate(&self, body: &[u8], Fault { record, error }: Fault) -> Error {
        match record.and_then(|index| self.record_texts(body).nth(index)) {
            Some((line, _)) => self.at(line, error),
            None => error,
        }
    }

    /// Prefixes `error` with the record's line or array position, unless the body is one value.
    fn at(&self, line: usize, error: Error) -> Error {
        match self.input {
            Input::Value => error,
            Input::JsonArray => error.at(&format!("record {line}")),
            Input::Lines | Input::JsonLines => error.at(&format!("line {line}")),
        }
    }
}
