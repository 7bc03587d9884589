//! Finds where the last N records of each partition begin, for an HTTP read that starts there.
//!
//! Offsets have gaps, so the records have to be read and counted. A [`Reader`] does that, so
//! counting uses fetch permits, memory and quota like any other read.

use super::start::{find_ends, find_positions};
use super::{Position, ReadPosition, Reader, Wait};
use crate::{Caller, Error, Session};
use axum::http::StatusCode;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::StartAt;
use purlin_client_core::consumer::{Count, Search};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time limit for counting. It is shorter than the time after which the HTTP connection would
/// be closed as idle, without a response.
const COUNT_TIME_MAX: Duration = Duration::from_secs(100);

/// How many partitions are counted at once. It is half of a session's concurrent fetches, which
/// leaves the rest to its other readers.
const PARTITIONS_AT_ONCE: usize = 4;

/// The largest fetch that counting makes.
const FETCH_BYTES_MAX: usize = 1024 * 1024;
/// The assumed size of a record, from which the size of a fetch is estimated.
const FETCH_BYTES_PER_RECORD: usize = 1024;

/// The position that lies `record_count` records before the end of each partition, or its start if
/// it has fewer.
pub(super) async fn find_last(
    caller: &Caller,
    session: &Arc<Session>,
    topic: &Arc<str>,
    topic_id: TopicId,
    partitions: &[i32],
    record_count: i64,
) -> Result<Vec<ReadPosition>, Error> {
    let starts = find_positions(session, topic, topic_id, partitions, StartAt::Earliest).await?;
    let ends = find_ends(session, topic, partitions).await?;
    let mut searches = Vec::new();
    for start in starts {
        let end = ends.get(&start.at.partition).copied().unwrap_or(start.at.offset);
        let search = Search::new(start.at.offset..end, record_count);
        searches.push(run(caller, session, start, search).boxed());
    }
    let read_positions = stream::iter(searches).buffered(PARTITIONS_AT_ONCE).try_collect().boxed();
    timeout(COUNT_TIME_MAX, read_positions).await.map_err(|_| {
        Error::unavailable(format!(
            "counting the last {record_count} records of '{topic}' takes too long"
        ))
        .with_advice("Begin at an offset or a time, or name fewer partitions.")
    })?
}

/// Counts in one range of offsets after another until `search` has found where the last records of
/// one partition begin. Returns `read_position`, moved to that offset.
async fn run(
    caller: &Caller,
    session: &Arc<Session>,
    mut read_position: ReadPosition,
    mut search: Search,
) -> Result<ReadPosition, Error> {
    // `known` returns the result if the search needs no more counting.
    let mut start_offset = search.known();
    loop {
        if let Some(offset) = start_offset {
            read_position.at.offset = offset;
            return Ok(read_position);
        }
        start_offset = match count(caller, session, &read_position, &search).await {
            Ok(count) => search.advance(count),
            // The records were deleted meanwhile, so the search goes on from the log's new start.
            Err(error) if error.status() == StatusCode::GONE => {
                let ReadPosition { topic, topic_id, at } = &read_position;
                let starts =
                    find_positions(session, topic, *topic_id, &[at.partition], StartAt::Earliest)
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

/// Counts the records in the search's window, which is the range of offsets that it examines next,
/// in the partition of `read_position`.
async fn count(
    caller: &Caller,
    session: &Arc<Session>,
    read_position: &ReadPosition,
    search: &Search,
) -> Result<Count, Error> {
    let window = search.window();
    let width = usize::try_from(window.end.since(window.start)).unwrap_or(usize::MAX);
    let fetch_bytes = width.saturating_mul(FETCH_BYTES_PER_RECORD).min(FETCH_BYTES_MAX);
    let mut reader = Reader::new(caller, session, fetch_bytes, 0);
    reader.add(ReadPosition {
        at: Position::new(read_position.at.partition, window.start),
        ..read_position.clone()
    });
    let position =
        |reader: &Reader| reader.read_positions().next().map_or(Offset::NONE, |at| at.at.offset);
    let mut count = Count::default();
    while position(&reader) < window.end {
        let before = position(&reader);
        let next = match reader.peek_fetched()? {
            None => reader.peek(Wait::Until(Instant::now())).await?,
            fetched => fetched,
        };
        match next {
            Some(record) if record.offset < window.end => search.note(&mut count, record.offset),
            // No record came, but the position moved, so the reader is still crossing a long gap in
            // the offsets.
            None if position(&reader) > before => {}
            _ => break,
        }
        reader.advance();
        tokio::task::consume_budget().await;
    }
    Ok(count)
}
