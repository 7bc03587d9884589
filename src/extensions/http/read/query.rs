//! Parses the parameters of `GET /v1/topics/T/records`, and opens a reader at the requested start.
//!
//! A cursor is a token that encodes a position in each partition. A client sends it back to
//! continue a read.

use super::cursor::{Cursor, PARTITIONS_MAX};
use super::last::find_last;
use super::start::{find_available_positions, find_positions, find_topic};
use super::{Position, ReadPosition, Reader, Renderer, Wait, wants_events};
use crate::tickets::Scope;
use crate::{Call, Caller, Error, Session};
use axum::http::StatusCode;
use futures::FutureExt as _;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::StartAt;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::time::start_at;
use purlin_security::access::{Operation, Resource};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const LIMIT_MAX: usize = 10_000;

/// The most times that a start is looked up. A lookup is repeated if retention deletes the offset
/// that it found before the first fetch.
const START_LOOKUPS_MAX: usize = 3;

/// Where a read begins.
enum Start {
    /// At the place that the `offset` parameter names.
    At(StartAt),
    /// At the cursor from an earlier response or event.
    After(Cursor),
}

/// The parsed parameters of a read.
pub(super) struct Query {
    topic: Arc<str>,
    start: Start,
    /// The partitions to read, in ascending order. An empty list means all.
    partitions: Vec<i32>,
    /// If set, only the records with this key are returned.
    pub(super) key: Option<Vec<u8>>,
    /// Whether keys and values that have a schema are decoded to JSON.
    decodes: bool,
    /// The most records to return.
    pub(super) limit: Option<usize>,
    /// How long to wait for records, if the request says so.
    pub(super) wait: Option<Duration>,
}

/// Decodes the cursor in the parameter or header called `name`.
fn parse_cursor(name: &str, text: &str) -> Result<Start, Error> {
    Cursor::decode(text).map(Start::After).ok_or_else(|| {
        Error::bad_request(format!("{name} is not a cursor")).with_advice(
            "Pass a response's `after` or an event's id unchanged. An offset goes in `offset`.",
        )
    })
}

/// Fails if `count` is more partitions than one read may cover.
fn check_partition_count(topic: &str, count: usize) -> Result<(), Error> {
    if count <= PARTITIONS_MAX {
        return Ok(());
    }
    let message =
        format!("a read covers at most {PARTITIONS_MAX} partitions of '{topic}', not {count}");
    Err(Error::bad_request(message).with_advice("Name some of them, as in partition=0,1,2."))
}

impl Query {
    pub(super) fn parse(call: &Call) -> Result<Self, Error> {
        let params = call.params(&[
            "offset",
            "after",
            "partition",
            "key",
            "decode",
            "limit",
            "wait",
            "ticket",
        ])?;
        let resumed = call.header("last-event-id");
        let resumed = resumed.filter(|id| !id.is_empty() && wants_events(call.headers()));
        let start = match (resumed, params.text("after")?, params.text("offset")?) {
            (Some(id), ..) => parse_cursor("Last-Event-ID", id)?,
            (_, Some(_), Some(_)) => {
                return Err(Error::bad_request("give offset or after, not both"));
            }
            (_, Some(cursor), None) => parse_cursor("after", cursor)?,
            (_, None, offset) => start_at(offset.unwrap_or("latest"), SystemClock.now())
                .map(Start::At)
                .map_err(|cause| Error::bad_request(cause).at("offset"))?,
        };
        let mut partitions = Vec::new();
        for text in params.texts("partition")?.into_iter().flat_map(|list| list.split(',')) {
            let number = text.trim().parse().ok().filter(|number: &i32| *number >= 0);
            let invalid = || Error::bad_request("partition must be numbers from 0, as in 0,1,2");
            partitions.push(number.ok_or_else(invalid)?);
        }
        partitions.sort_dyn();
        partitions.dedup();
        check_partition_count(call.name(0), partitions.len())?;
        let Scope { topic, key, decodes } = Scope::of(call, &params)?;
        Ok(Self {
            topic: topic.into(),
            start,
            partitions,
            key,
            decodes,
            limit: params.number("limit", 1..=LIMIT_MAX)?,
            wait: params.has("wait").then_some(params.wait()?),
        })
    }

    pub(super) fn starts_at_latest(&self) -> bool {
        matches!(self.start, Start::At(StartAt::Latest))
    }

    /// The permissions that the caller needs for this read.
    pub(super) fn rights(&self) -> [(Operation, Resource<'_>); 1] {
        [(Operation::Read, Resource::topic(&self.topic))]
    }

    /// Opens a scan at the query's start. It also fetches once, so that a position that no longer
    /// exists fails with 410 before the response begins.
    pub(super) async fn open(
        &self,
        caller: &Caller,
        fetch_bytes: usize,
        output_bytes: usize,
    ) -> Result<Scan, Error> {
        caller.check(&self.rights())?;
        let session = caller.reading_session(&self.topic, self.decodes).await?;
        let is_fixed = matches!(self.start, Start::After(Cursor { start: None, .. }));
        let mut attempts_left = if is_fixed { 1 } else { START_LOOKUPS_MAX };
        loop {
            let Cursor { topic_id, covers_all_partitions, turn, start, positions } =
                self.resolve_start(caller, &session).await?;
            let mut reader = Reader::new(caller, &session, fetch_bytes, output_bytes);
            // `turn` is the index of the partition that is served first, so that partitions take
            // turns.
            reader.set_turn(turn);
            reader.set_start(start);
            for at in positions {
                reader.add(ReadPosition { topic: Arc::clone(&self.topic), topic_id, at });
            }
            let renderer = Renderer::new(self.decodes.then(|| session.registry.clone()));
            let mut scan =
                Scan { reader, renderer, topic_id, covers_all_partitions, first_fetch_error: None };
            scan.add_new_partitions(caller, self)?;
            attempts_left -= 1;
            match scan.reader.peek(Wait::Until(Instant::now())).await {
                Err(error) if error.status() == StatusCode::GONE && attempts_left > 0 => {}
                Err(error) if !error.is_retriable() => return Err(error),
                first => return Ok(Scan { first_fetch_error: first.err(), ..scan }),
            }
        }
    }

    /// Resolves the query's start to a position in each selected partition.
    async fn resolve_start(
        &self,
        caller: &Caller,
        session: &Arc<Session>,
    ) -> Result<Cursor, Error> {
        let Self { topic, partitions, .. } = self;
        let start = match &self.start {
            Start::At(start) => *start,
            Start::After(cursor) => {
                let mut narrow = cursor.clone();
                narrow.narrow(partitions).map_err(|partition| {
                    Error::bad_request(format!("the cursor does not cover partition {partition}"))
                })?;
                if narrow.positions.iter().any(|position| !cursor.positions.contains(position)) {
                    find_topic(caller, topic, partitions).await?;
                }
                return Ok(narrow);
            }
        };
        let (topic_id, count) = find_topic(caller, topic, partitions).await?;
        let covers_all_partitions = partitions.is_empty();
        let selected_partitions =
            if covers_all_partitions { (0..count as i32).collect() } else { partitions.clone() };
        check_partition_count(topic, selected_partitions.len())?;
        let read_positions = match start {
            // All partitions must be looked up now. If an unavailable partition's end were looked
            // up later, the read would skip what was written since this request.
            StartAt::Latest => {
                find_positions(session, topic, topic_id, &selected_partitions, start).await?
            }
            StartAt::Tail(wanted) => {
                find_last(caller, session, topic, topic_id, &selected_partitions, wanted)
                    .boxed()
                    .await?
            }
            _ => {
                find_available_positions(session, topic, topic_id, &selected_partitions, start)
                    .boxed()
                    .await?
            }
        };
        Ok(Cursor {
            topic_id,
            covers_all_partitions,
            turn: 0,
            start: Some(start),
            positions: read_positions.iter().map(|partition| partition.at).collect(),
        })
    }
}

/// A query that is being read.
pub(super) struct Scan {
    pub(super) reader: Reader,
    /// Why the first fetch failed, if a retry may help.
    pub(super) first_fetch_error: Option<Error>,
    renderer: Renderer,
    topic_id: TopicId,
    /// Whether the scan also reads partitions that are added to the topic later.
    covers_all_partitions: bool,
}

impl Scan {
    /// Encodes the cursor from which a later request can continue this scan.
    pub(super) fn cursor(&self) -> String {
        let positions =
            self.reader.read_positions().map(|read_position| read_position.at).collect();
        let Self { topic_id, covers_all_partitions, .. } = *self;
        Cursor {
            topic_id,
            covers_all_partitions,
            turn: self.reader.turn(),
            start: self.reader.start(),
            positions,
        }
        .encode()
    }

    /// If the scan covers all partitions, adds those that the topic has gained, from offset 0.
    pub(super) fn add_new_partitions(
        &mut self,
        caller: &Caller,
        query: &Query,
    ) -> Result<(), Error> {
        let topic_info = caller.port().host().topic(&query.topic);
        let count = topic_info
            .filter(|topic| self.covers_all_partitions && topic.id == self.topic_id)
            .map_or(0, |topic| topic.partitions);
        check_partition_count(&query.topic, count)?;
        let known = self.reader.read_positions().len();
        for partition in known..count {
            let at = Position::new(partition as i32, Offset::ZERO);
            self.reader.add(ReadPosition {
                topic: Arc::clone(&query.topic),
                topic_id: self.topic_id,
                at,
            });
        }
        Ok(())
    }

    /// Moves past the reader's next `record`. If it passes the query's key filter, this appends
    /// `prefix` and the record to `out`, and returns true.
    pub(super) async fn consume(
        &mut self,
        query: &Query,
        record: ConsumerRecord,
        prefix: &str,
        out: &mut Vec<u8>,
    ) -> Result<bool, Error> {
        let is_wanted = match &query.key {
            Some(key) => self.renderer.has_key(&record, key).await?,
            None => true,
        };
        if is_wanted {
            let start = out.len();
            self.renderer.write(record, out).await.inspect_err(|_| out.truncate(start))?;
            // The prefix is inserted only after the await, so that `out` has no stray prefix if
            // this future is dropped.
            out.extend_from_slice(prefix.as_bytes());
            out[start..].rotate_right(prefix.len());
        }
        self.reader.advance();
        Ok(is_wanted)
    }
}
