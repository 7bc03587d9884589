//! One response with records, and the cursor after them.

use super::Wait;
use super::query::{Query, Scan};
use super::reader::GRACE_PERIOD;
use crate::{Caller, Error, Response, json};
use tokio::time::Instant;

const LIMIT_DEFAULT: usize = 100;

/// A page ends with the record that takes it beyond this, or beyond less if memory is short.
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
        // A node that stops ends the wait early, and a reader of `latest` still needs its cursor.
        error = caller.ended(&rights) => if error.is_retriable() { Ok(()) } else { Err(error) },
    };
    // The next request meets the error instead, if this one has records, or if a retry of it would
    // look up a later end and skip what was written meanwhile.
    let needs_cursor = query.starts_at_latest() && filled.as_ref().is_err_and(Error::is_retriable);
    if out == BODY_PREFIX && !needs_cursor {
        filled?;
    }
    // The records may be newer than a revocation that the next recheck would have noticed.
    caller.check(&rights)?;
    out.extend_from_slice(format!(r#"],"after":"{}"}}"#, scan.cursor()).as_bytes());
    Ok(json(scan.reader.reserve_output(out)))
}

async fn fill(
    scan: &mut Scan,
    query: &Query,
    limit: usize,
    until: Instant,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut count = 0;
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
    // A cursor before a final marker would get 410 once retention deletes that marker.
    scan.reader.peek_fetched().map(drop)
}
