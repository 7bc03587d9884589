//! Serves `GET /v1/topics/T/records` as a page: one response with records, and a cursor from which
//! the client's next request continues.

use super::Wait;
use super::query::{Query, Scan};
use super::reader::GRACE_PERIOD;
use crate::{Caller, Error, Response, json};
use tokio::time::Instant;

/// The most records in a page, if the request has no `limit`.
const LIMIT_DEFAULT: usize = 100;

/// A page ends with the record that takes it beyond this size. The limit is lower while memory is
/// short.
const PAGE_BYTES: usize = 1024 * 1024;

/// The bytes fetched for each requested record. What is fetched beyond a page is dropped, but
/// counts against the caller's quota.
const FETCH_BYTES_PER_RECORD: usize = 1024;

const BODY_PREFIX: &[u8] = br#"{"records":["#;

pub(super) async fn read(caller: &Caller, query: &Query) -> Result<Response, Error> {
    let until = Instant::now() + query.wait.unwrap_or_default();
    let limit = query.limit.unwrap_or(LIMIT_DEFAULT);
    let fetch_bytes = if query.key.is_some() { PAGE_BYTES } else { limit * FETCH_BYTES_PER_RECORD };
    let mut scan = Box::pin(query.open(caller, fetch_bytes.min(PAGE_BYTES), PAGE_BYTES)).await?;
    if let Some(error) = scan.first_fetch_error.take().filter(|_| Instant::now() >= until) {
        return Err(error);
    }
    let mut out = BODY_PREFIX.to_vec();
    let rights = query.rights();
    let filled = tokio::select! {
        biased;
        filled = fill(&mut scan, query, limit, until, &mut out) => filled,
        // A retriable error, as when the node stops, only ends the wait. The page is still sent,
        // because a client that started at `latest` needs its cursor.
        error = caller.ended(&rights) => if error.is_retriable() { Ok(()) } else { Err(error) },
    };
    // If the page has records, it is sent, and the error is left for the next request to meet. An
    // empty page is sent too if the read started at `latest` and the error is retriable. That
    // client needs the cursor, or its retry would start at the log's new end and skip what was
    // written meanwhile.
    let needs_cursor = query.starts_at_latest() && filled.as_ref().is_err_and(Error::is_retriable);
    if out == BODY_PREFIX && !needs_cursor {
        filled?;
    }
    // The caller's rights are checked again. They may have been revoked since the last periodic
    // check, and these records may have been written after that.
    caller.check(&rights)?;
    out.extend_from_slice(format!(r#"],"after":"{}"}}"#, scan.cursor()).as_bytes());
    Ok(json(scan.reader.reserve_output(out)))
}

/// Appends up to `limit` records to `out`. It waits until `until` for the first record, and does
/// not wait for further ones.
async fn fill(
    scan: &mut Scan,
    query: &Query,
    limit: usize,
    until: Instant,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut count = 0;
    // `GRACE_PERIOD` limits how long the scan goes on after the wait has ended, or after the first
    // record was found.
    let mut deadline = until.max(Instant::now()) + GRACE_PERIOD;
    while count < limit && scan.reader.has_capacity(out.len()) {
        let (wait, prefix) = if count == 0 { (Wait::Until(until), "") } else { (Wait::No, ",") };
        let Some(record) = scan.reader.peek(wait).await? else { break };
        count += usize::from(scan.consume(query, record, prefix, out).await?);
        let now = Instant::now();
        if now >= deadline {
            break;
        } else if count > 0 {
            deadline = deadline.min(now + GRACE_PERIOD);
        }
    }
    // This moves the cursor past any transaction markers after the last record. A cursor before
    // such a marker would be refused with 410 Gone once retention deletes the marker.
    scan.reader.peek_fetched().map(drop)
}
