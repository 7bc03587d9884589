//! Writes records for `POST /v1/topics/T/records`. Confluent's produce routes share the steps after
//! `input`. The last step, `exchange`, sends the batches to the leaders.
//!
//! ```text
//! input → plan (checks, partitions, batches) → write_queues → exchange
//! ```
//!
//! Invariants:
//! - Nothing is sent until every record has passed the checks that the topic's settings imply.
//! - Every retry of a batch has the producer id and sequence of its first attempt, so the leader
//!   stores the batch only once.
//! - A request's records reach each partition in their order. After one fails, the later records of
//!   that partition are not sent.

mod encoders;
mod exchange;
mod headers;
mod input;
mod key;
mod plan;
mod producers;
mod records;
mod target;
mod write_queues;

pub use crate::topics::{Fault, TopicRules, Topics};
pub(crate) use key::Key;
pub(crate) use records::Records;
pub(crate) use target::{Outcome, Target};

use crate::{Call, Error, Response, json};
use headers::RequestHeaders;
use input::RecordParser;
use std::fmt::Write as _;

/// The query parameters that the route accepts.
const PARAMETERS: [&str; 9] = [
    "key",
    "partition",
    "header",
    "schema",
    "key_schema",
    "delay",
    "input",
    headers::COPY,
    "allow_expired",
];

/// Writes the request's records, and responds with the offset or error of each.
pub(crate) async fn post(call: Call) -> Result<Response, Error> {
    let params = call.params(&PARAMETERS)?;
    // This is the request's `Idempotency-Key`, not a record's key.
    let mut key = Key::of(&call, call.name(0))?;
    let target = Target::open(call.caller(), call.name(0)).await?;
    crate::length::require(&call).await?;
    let request_headers = RequestHeaders::of(call.headers(), &params)?;
    let mut parser = RecordParser::of(&params, &request_headers, target.rules())?;
    if params.has("schema") || params.has("key_schema") {
        parser.encoders = Box::pin(encoders::load(&call, &params)).await?;
    }
    let body = call.body().await?;
    if let Some(key) = &mut key {
        for name in PARAMETERS {
            params.all(name).for_each(|value| key.add_to_digest(name, value));
        }
        request_headers.add_to_digest(key);
        key.add_to_digest("body", &body);
    }
    let mut records = Records::new(body.clone());
    if parser.is_plain() {
        records.push(parser.record(body.clone()))?;
    } else {
        Box::pin(parser.read(&target, &body, &mut records)).await?;
    }
    if !params.flag("allow_expired")? {
        let now = call.host().topics().clock().now();
        plan::refuse_expired(target.rules(), records.list(), now)
            .map_err(|fault| parser.locate(&body, fault))?;
    }
    let reservation = records.reservation();
    let outcomes = target.write(records, key).await.map_err(|fault| parser.locate(&body, fault))?;
    let mut text = offsets(&outcomes);
    let Some(error) = Outcome::decisive_error(&outcomes) else {
        text.push_str("}\n");
        return Ok(json(reservation.attach(text)));
    };
    // The error is appended to the JSON text, because a `Value` of all the offsets would take many
    // times the memory.
    let _ = writeln!(text, r#","error":{}}}"#, error.to_json());
    Ok(error.clone().into_response().map(|_| reservation.attach(text).into()))
}

/// A JSON object with one entry for each record, without its closing brace.
fn offsets(outcomes: &[Outcome]) -> String {
    let mut text = String::with_capacity(16 + 40 * outcomes.len());
    text.push_str(r#"{"offsets":["#);
    for (index, Outcome { partition, result }) in outcomes.iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let _ = write!(text, r#"{comma}{{"partition":{partition},"offset":"#);
        let _ = match result {
            Ok(stored) => write!(text, "{}}}", stored.offset),
            Err(error) => write!(text, r#"null,"error":"{}"}}"#, error.code()),
        };
    }
    text.push(']');
    text
}
