//! Serves `GET /v1/topics/T/records` as a stream of server-sent events. Each event's id is a
//! cursor, from which a client that reconnects continues.
//!
//! Each stream has its own task, so that it can free its fetched records while the client does not
//! read. The task sends one chunk of events at a time, and waits until the connection has taken it.

use super::Wait;
use super::query::{Query, Scan};
use crate::{Caller, Error, Response, streamed};
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use purlin_base::env::spawn;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// The bytes of records that a stream asks for in one fetch.
const FETCH_BYTES: usize = 128 * 1024;

/// A chunk ends with the event that takes it beyond this.
const CHUNK_BYTES: usize = 16 * 1024;

/// How often a stream sends a `position` event, which has the current cursor and no record.
const POSITION_INTERVAL: Duration = Duration::from_secs(15);

/// How often an idle stream looks for new partitions.
const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// How often a stream whose client does not read checks whether other requests are waiting for
/// memory. If they are, it frees its fetched records.
const BLOCKED_STEP: Duration = Duration::from_millis(50);
/// The number of such checks after which the stream frees its records anyway.
const BLOCKED_STEPS_MAX: usize = 40;

pub(crate) fn wants_events(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    lists
        .flat_map(|list| list.split([',', ';']))
        .any(|media_type| media_type.trim().eq_ignore_ascii_case(EVENT_STREAM))
}

/// The last chunk of a stream that an error has ended. A retriable error is sent only as an SSE
/// comment, since the client reconnects by itself.
fn error_chunk(error: &Error) -> Bytes {
    let json = error.to_json();
    match error.is_retriable() {
        true => format!(": {json}\n").into(),
        false => format!("event: error\ndata: {json}\n\n").into(),
    }
}

/// Formats a `position` event with the scan's current cursor.
fn position(scan: &Scan) -> Bytes {
    format!("event: position\nid: {}\ndata: {{}}\n\n", scan.cursor()).into()
}

pub(super) async fn open(caller: &Caller, query: Query) -> Result<Response, Error> {
    let scan = query.open(caller, FETCH_BYTES, CHUNK_BYTES).await?;
    // The channel has room for the first position, one chunk, and the reason for the end.
    let (chunks, mut body) = mpsc::channel(3);
    // The first position is queued before the task starts, so that it is sent even if the node
    // stops at once. Without an event id, a browser would reconnect at the log's new end, and miss
    // the records in between.
    _ = chunks.try_send(position(&scan));
    let caller = caller.clone();
    let task = async move {
        let mut stream = Stream { caller: &caller, query: &query, chunks: &chunks, scan };
        let rights = query.rights();
        let error = tokio::select! {
            biased;
            () = chunks.closed() => None,
            // This completes if the caller loses its login or these rights, or the node stops.
            error = caller.ended(&rights) => Some(error),
            result = stream.run() => result.err(),
        };
        if let Some(error) = error {
            _ = chunks.try_send(error_chunk(&error));
        }
    };
    drop(spawn::spawn("http-stream", task.boxed()));
    Ok(streamed(EVENT_STREAM, futures::stream::poll_fn(move |cx| body.poll_recv(cx)).boxed()))
}

/// Bytes of a stream. Dropping them tells the stream that the connection is done with them.
struct Chunk {
    bytes: Bytes,
    /// Its drop wakes the stream's task.
    _sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

struct Stream<'a> {
    caller: &'a Caller,
    query: &'a Query,
    /// The channel to the response's body.
    chunks: &'a mpsc::Sender<Bytes>,
    /// The reader of the topic's records, which also keeps the cursor.
    scan: Scan,
}

impl Stream<'_> {
    async fn run(&mut self) -> Result<(), Error> {
        let mut records_left = self.query.limit.unwrap_or(usize::MAX);
        let mut position_due = Instant::now() + POSITION_INTERVAL;
        let mut last_record = Instant::now();
        while records_left > 0 {
            if Instant::now() >= position_due {
                self.send(position(&self.scan)).await;
                position_due = Instant::now() + POSITION_INTERVAL;
            }
            self.scan
                .first_fetch_error
                .take()
                .filter(|error| !error.is_out_of_memory())
                .map_or(Ok(()), Err)?;
            self.scan.add_new_partitions(self.caller, self.query)?;
            let idle_end = self.query.wait.map(|wait| last_record + wait);
            let until = position_due.min(Instant::now() + PARTITION_CHECK_INTERVAL);
            let wait = Wait::Until(idle_end.map_or(until, |end| end.min(until)));
            let next = match self.scan.reader.peek(wait).await {
                // The 200 status is already sent, so the stream waits for memory instead of
                // failing.
                Err(error) if error.is_out_of_memory() => continue,
                next => next?,
            };
            if next.is_none() {
                if idle_end.is_some_and(|end| Instant::now() >= end) {
                    // A last position is sent. A client that filters for a rare key would otherwise
                    // keep resuming from an old cursor, until retention deletes its offsets.
                    if self.query.key.is_some() {
                        self.send(position(&self.scan)).await;
                    }
                    break;
                }
                continue;
            }
            let mut out = Vec::new();
            let filled = self.fill(&mut records_left, &mut out).boxed().await;
            if !out.is_empty() {
                // The caller's rights are checked again. They may have been revoked since the last
                // periodic check, and before these records were written.
                self.caller.check(&self.query.rights())?;
                let bytes = self.scan.reader.reserve_output(out);
                self.send(bytes).await;
                last_record = Instant::now();
            }
            filled?;
        }
        Ok(())
    }

    /// Appends events for already fetched records to `out`, up to one chunk or `records_left`.
    async fn fill(&mut self, records_left: &mut usize, out: &mut Vec<u8>) -> Result<(), Error> {
        let mut next = self.scan.reader.peek_fetched()?;
        while let Some(record) = next.filter(|_| *records_left > 0 && out.len() < CHUNK_BYTES) {
            let is_written = self.scan.consume(self.query, record, "data: ", out).await?;
            // Peeking moves the cursor past any transaction markers after the record. It happens
            // before the event's id is written, so that the id lies beyond them.
            let following = self.scan.reader.peek_fetched();
            if is_written {
                out.extend_from_slice(format!("\nid: {}\n\n", self.scan.cursor()).as_bytes());
                *records_left -= 1;
            }
            next = following?;
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    /// Sends a chunk, and waits until the connection has taken it. If that takes long, the fetched
    /// records are freed meanwhile.
    async fn send(&mut self, bytes: Bytes) {
        let (sender, mut sent) = oneshot::channel();
        _ = self.chunks.send(Bytes::from_owner(Chunk { bytes, _sent: sender })).await;
        for _ in 0..BLOCKED_STEPS_MAX {
            if timeout(BLOCKED_STEP, &mut sent).await.is_ok() {
                return;
            }
            if self.caller.port().memory().responses().has_waiters() {
                break;
            }
        }
        self.scan.reader.release();
        _ = sent.await;
    }
}
