//! Parses the requests to *consumer instances*, the consumers that a node runs for clients of
//! Confluent's REST Proxy API v2.

use crate::confluent::error::{ILLEGAL_STATE, INVALID_BODY, INVALID_CONFIG, confluent_error};
use crate::confluent::formats::Format;
use crate::{Call, Error};
use bytes::Bytes;
use purlin_base::env::rng;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::StartAt;
use purlin_client_core::consumer::AssignedPartition;
use serde_json::{Map, Value};
use std::time::Duration;

/// The largest body. It is small, because a body is parsed into a tree, which takes many times its
/// size.
const BODY_BYTES_MAX: usize = 256 * 1024;
const NAME_BYTES_MAX: usize = 1024;
const METADATA_BYTES_MAX: usize = 4096;
/// The longest time that a poll waits for records.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

type Object = Map<String, Value>;

pub(super) async fn body(call: &Call) -> Result<Bytes, Error> {
    // A body without a declared length is refused, because it would be read as empty, and an empty
    // `POST offsets` commits all positions.
    crate::length::reject_body_without_length(call).await?;
    Some(call.body().await?).filter(|body| body.len() <= BODY_BYTES_MAX).ok_or_else(|| {
        Error::too_large(format!("a consumer's request may have {BODY_BYTES_MAX} bytes"))
    })
}

/// Parses a body as a JSON object, and drops its null members. An empty body gives an empty object.
pub(super) fn object(body: &[u8]) -> Result<Object, Error> {
    let body = purlin_base::encoding::without_bom(body).trim_ascii();
    if matches!(body, b"" | b"null") {
        return Ok(Object::new());
    }
    let mut object: Object = serde_json::from_slice(body)
        .map_err(|error| Error::bad_request(format!("the body is not a JSON object: {error}")))?;
    object.retain(|_, value| !value.is_null());
    Ok(object)
}

pub(super) fn check_name(what: &str, name: &str) -> Result<(), Error> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(confluent_error(
        INVALID_BODY,
        format!("{what} must be a string of 1 to {NAME_BYTES_MAX} bytes"),
    ))
}

/// Returns `value` as a string of valid length. `what` describes it in the error message.
fn name<'a>(what: &str, value: &'a Value) -> Result<&'a str, Error> {
    let name = value.as_str().unwrap_or_default();
    check_name(what, name).map(|()| name)
}

/// A value as lower-case text, because clients write numbers and booleans with and without quotes.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_ascii_lowercase())
}

/// The settings with which a client creates a consumer instance.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) format: Format,
    /// Where to start in a partition without a valid offset (`auto.offset.reset`). `None` stands
    /// for the value `none`.
    pub(super) reset: Option<StartAt>,
    pub(super) auto_commit: bool,
    /// How long a poll waits for records, unless it gives its own timeout.
    pub(super) timeout: Duration,
}

impl Settings {
    /// Parses the body that creates an instance, and returns the instance's name and settings.
    pub(super) fn parse(body: &Object) -> Result<(String, Self), Error> {
        let mut instance = format!("rest-consumer-{}", TopicId(rng::id_bytes()));
        let reset = Some(StartAt::Latest);
        let timeout = Duration::from_secs(1);
        let mut this = Self { format: Format::Binary, reset, auto_commit: true, timeout };
        for (key, value) in body {
            if matches!(key.as_str(), "name" | "id") {
                name(key, value)?.clone_into(&mut instance);
            } else {
                let invalid = |cause| confluent_error(INVALID_CONFIG, format!("{key:.60} {cause}"));
                this.set(key, &text(value)).map_err(invalid)?;
            }
        }
        Ok((instance, this))
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        match (key, value) {
            ("format", _) => {
                self.format = Format::from_name(value)
                    .ok_or("must be binary, json, avro, protobuf or jsonschema")?;
            }
            ("auto.offset.reset", "earliest" | "smallest") => self.reset = Some(StartAt::Earliest),
            ("auto.offset.reset", "latest" | "largest") => self.reset = Some(StartAt::Latest),
            ("auto.offset.reset", "none") => self.reset = None,
            ("auto.offset.reset", _) => return Err("must be earliest, latest or none"),
            ("auto.commit.enable", _) => {
                self.auto_commit = value.parse().or(Err("must be true or false"))?
            }
            ("consumer.request.timeout.ms", _) => {
                let ms = value.parse().or(Err("must be a whole number from 0"))?;
                self.timeout = Duration::from_millis(ms).min(TIMEOUT_MAX);
            }
            // The value is ignored, because a poll returns with the first records anyway.
            ("fetch.min.bytes", _) => _ = value.parse::<i64>().or(Err("must be a whole number"))?,
            ("isolation.level", "read_committed") => {}
            ("isolation.level", _) => return Err("can only be read_committed"),
            ("enable.auto.commit", _) => {
                return Err("is Strimzi's spelling, whose clients would skip records here; write \
                     auto.commit.enable, and commit the offset of the last record, not the next one");
            }
            _ => {
                return Err("is unknown; the settings are name, format, auto.offset.reset, \
                     auto.commit.enable, fetch.min.bytes and consumer.request.timeout.ms");
            }
        }
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) topics: Vec<String>,
    pub(super) pattern: Option<String>,
}

/// The parameters of `GET records`.
pub(super) struct Poll {
    pub(super) timeout: Option<Duration>,
    /// The most bytes of keys and values, before they are encoded.
    pub(super) bytes_max: usize,
    /// The record formats, such as Avro or binary, that the `Accept` header names.
    pub(super) accepted: Vec<Format>,
}

/// An offset to commit for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Commit {
    /// The topic's id. For an offset that a client has posted, it is zero until the instance has
    /// looked the topic up.
    pub(super) topic_id: TopicId,
    pub(super) partition: AssignedPartition,
    /// The next offset to read.
    pub(super) offset: Offset,
    pub(super) metadata: String,
}

/// A request to an existing consumer instance.
pub(super) enum Command {
    /// Deletes the instance.
    Delete,
    Subscribe(Subscription),
    /// Asks for the subscribed topics.
    Subscription,
    Unsubscribe,
    Assign(Vec<AssignedPartition>),
    /// Asks for the assigned partitions.
    Assignment,
    Poll(Poll),
    /// `HEAD records`, which must not consume any records.
    HeadRecords(Poll),
    /// Commits these offsets, or with `None` the positions after all records that were returned.
    Commit(Option<Vec<Commit>>),
    /// Asks for the group's committed offsets in these partitions.
    Committed(Vec<AssignedPartition>),
    Seek(Vec<(AssignedPartition, StartAt)>),
}

impl Command {
    /// Whether the command neither moves nor commits a position.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::Subscription | Self::Assignment | Self::Committed(_) | Self::HeadRecords(_)
        )
    }

    pub(super) fn parse(call: &Call, body: &Object) -> Result<Self, Error> {
        // The resource is the path after /consumers/G/instances/I/.
        let resource = call.uri().path().splitn(6, '/').nth(5).unwrap_or_default();
        let partitions =
            || list(body, "partitions")?.iter().map(partition).collect::<Result<Vec<_>, _>>();
        let seek = |start| {
            Ok::<_, Error>(Self::Seek(
                partitions()?.into_iter().map(|partition| (partition, start)).collect(),
            ))
        };
        Ok(match (call.method().as_str(), resource.trim_end_matches('/')) {
            ("DELETE", "") => Self::Delete,
            ("POST", "subscription") => subscribe(body)?,
            ("GET" | "HEAD", "subscription") => Self::Subscription,
            ("DELETE", "subscription") => Self::Unsubscribe,
            ("POST", "assignments") => Self::Assign(partitions()?),
            ("GET" | "HEAD", "assignments") => Self::Assignment,
            ("GET", "records") => Self::Poll(poll(call)?),
            ("HEAD", "records") => Self::HeadRecords(poll(call)?),
            ("POST", "offsets") if body.is_empty() => Self::Commit(None),
            ("POST", "offsets") => Self::Commit(Some(
                list(body, "offsets")?.iter().map(commit).collect::<Result<_, _>>()?,
            )),
            ("GET" | "HEAD", "offsets") => Self::Committed(partitions()?),
            ("POST", "positions") => {
                Self::Seek(list(body, "offsets")?.iter().map(position).collect::<Result<_, _>>()?)
            }
            ("POST", "positions/beginning") => seek(StartAt::Earliest)?,
            ("POST", "positions/end") => seek(StartAt::Latest)?,
            _ => return Err(Error::not_found("a consumer has no such resource")),
        })
    }
}

fn list<'a>(body: &'a Object, key: &str) -> Result<&'a Vec<Value>, Error> {
    let missing = || confluent_error(INVALID_BODY, format!("the body needs a list named {key}"));
    body.get(key).and_then(Value::as_array).ok_or_else(missing)
}

fn number(row: &Value, key: &str, min: i64, max: i64) -> Result<i64, Error> {
    let number = text(&row[key]).parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| {
        confluent_error(INVALID_BODY, format!("{key} must be a whole number from {min}"))
    })
}

fn partition(row: &Value) -> Result<AssignedPartition, Error> {
    Ok((name("topic", &row["topic"])?.into(), number(row, "partition", 0, i32::MAX.into())? as i32))
}

/// Parses the partition and the offset of a seek.
fn position(row: &Value) -> Result<(AssignedPartition, StartAt), Error> {
    Ok((partition(row)?, StartAt::Offset(Offset(number(row, "offset", 0, i64::MAX)?))))
}

/// Parses a posted offset. A client posts the offset of its last record, so the offset to commit is
/// one higher.
fn commit(row: &Value) -> Result<Commit, Error> {
    let offset = Offset(number(row, "offset", -1, i64::MAX - 1)? + 1);
    let metadata = row["metadata"].as_str().unwrap_or_default().to_owned();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(confluent_error(
            INVALID_BODY,
            format!("metadata may have {METADATA_BYTES_MAX} bytes"),
        ));
    }
    Ok(Commit { topic_id: TopicId::ZERO, partition: partition(row)?, offset, metadata })
}

fn subscribe(body: &Object) -> Result<Command, Error> {
    let pattern =
        body.get("topic_pattern").map(|pattern| name("topic_pattern", pattern)).transpose()?;
    let mut topics = Vec::new();
    if pattern.is_none() || body.contains_key("topics") {
        for topic in list(body, "topics")? {
            topics.push(name("a topic", topic)?.to_owned());
        }
    }
    topics.sort_dyn();
    topics.dedup();
    match (topics.is_empty(), pattern.map(str::to_owned)) {
        (true, None) => Ok(Command::Unsubscribe),
        (false, Some(_)) => {
            Err(confluent_error(ILLEGAL_STATE, "give topics or topic_pattern, not both"))
        }
        (_, pattern) => Ok(Command::Subscribe(Subscription { topics, pattern })),
    }
}

/// Parses the query parameters and the `Accept` header of `GET records`.
fn poll(call: &Call) -> Result<Poll, Error> {
    let params = call.params(&["timeout", "max_bytes"])?;
    // Clients ask for the default with -1.
    let number = |name| match params.text(name)? {
        Some("-1") => Ok(None),
        _ => params.number(name, 0..=usize::MAX),
    };
    let accepted = call.header("accept").unwrap_or_default().split(',');
    Ok(Poll {
        timeout: number("timeout")?.map(|ms| Duration::from_millis(ms as u64).min(TIMEOUT_MAX)),
        bytes_max: number("max_bytes")?.filter(|bytes| *bytes > 0).unwrap_or(usize::MAX),
        accepted: accepted.filter_map(Format::from_media_type).collect(),
    })
}
