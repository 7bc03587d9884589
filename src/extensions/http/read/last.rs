//! Finds where the last N records of partitions begin.
//!
//! That means reading them, because offsets have gaps. A [`Reader`] does it, so the count takes turns,
//! memory and quota like any other read.

use super::start::{find_ends, find_places};
use super::{Place, Position, Reader, Wait};
use crate::{Caller, Error, Session};
use axum::http::StatusCode;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::StartAt;
use purlin_client_core::consumer::{Count, Search};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Ends before the connection counts as idle, and is closed without a response.
const COUNT_TIME_MAX: Duration = Duration::from_secs(100);

/// Half of a session's turns, which leaves the others to its other readers.
const PARTITIONS_AT_ONCE: usize = 4;

const FETCH_BYTES_MAX: usize = 1024 * 1024;
const FETCH_BYTES_PER_RECORD: usize = 1024;

/// The place of the `wanted`th record before the end of each partition, or its start if it has fewer.
pub(super) async fn find_last(
    caller: &Caller,
    session: &Arc<Session>,
    topic: &Arc<str>,
    topic_id: TopicId,
    partitions: &[i32],
    wanted: i64,
) -> Result<Vec<Place>, Error> {
    let starts = find_places(session, topic, topic_id, partitions, StartAt::Earliest).await?;
    let ends = find_ends(session, topic, partitions).await?;
    let mut searches = Vec::new();
    for start in starts {
        let end = ends.get(&start.at.partition).copied().unwrap_or(start.at.offset);
        let search = Search::new(start.at.offset..end, wanted);
        searches.push(run(caller, session, start, search).boxed());
    }
    let places = stream::iter(searches).buffered(PARTITIONS_AT_ONCE).try_collect().boxed();
    timeout(COUNT_TIME_MAX, places).await.map_err(|_| {
        Error::unavailable(format!(
            "counting the last {wanted} records of '{topic}' takes too long"
        ))
        .next("Begin at an offset or a time, or name fewer partitions.")
    })?
}

async fn run(
    caller: &Caller,
    session: &Arc<Session>,
    mut place: Place,
    mut search: Search,
) -> Result<Place, Error> {
    let mut found = search.known();
    loop {
        if let Some(offset) = found {
            place.at.offset = offset;
            return Ok(place);
        }
        found = match count(caller, session, &place, &search).await {
            Ok(count) => search.advance(count),
            Err(error) if error.status() == StatusCode::GONE => {
                let Place { topic, topic_id, at } = &place;
                let starts =
                    find_places(session, topic, *topic_id, &[at.partition], StartAt::Earliest)
                        .await?;
                if !starts.iter().any(|start| search.skip_to(start.at.offset)) {
                    return Err(error);
                }
                search.known()
            }
            Err(error) => return Err(error),
        };
    }
}

/// Reads the search's window in the partition of `place`.
async fn count(
    caller: &Caller,
    session: &Arc<Session>,
    place: &Place,
    search: &Search,
) -> Result<Count, Error> {
    let window = search.window();
    let width = usize::try_from(window.end.since(window.start)).unwrap_or(usize::MAX);
    let fetch_bytes = width.saturating_mul(FETCH_BYTES_PER_RECORD).min(FETCH_BYTES_MAX);
    let mut reader = Reader::new(caller, session, fetch_bytes, 0);
    reader.add(Place { at: Position::new(place.at.partition, window.start), ..place.clone() });
    let position = |reader: &Reader| reader.places().next().map_or(Offset::NONE, |at| at.at.offset);
    let mut count = Count::default();
    while position(&reader) < window.end {
        let before = position(&reader);
        let next = match reader.peek_fetched()? {
            None => reader.peek(Wait::Until(Instant::now())).await?,
            fetched => fetched,
        };
        match next {
            Some(record) if record.offset < window.end => search.note(&mut count, record.offset),
            // The reader is still crossing a long gap.
            None if position(&reader) > before => {}
            _ => break,
        }
        reader.advance();
        tokio::task::consume_budget().await;
    }
    Ok(count)
}
