//! Searches a topic for the web console, and streams matches and progress as lines of JSON.
//!
//! The brokers see a search as an ordinary consumer, with connections of its own. A search ends at
//! the end of its range, when the client disconnects, or at its limit of matches or time. A later
//! search can continue from its *cursor*, which has the next offset of each unfinished partition.
//! The cursor never moves past a match that the client was not sent.

mod query;
mod scan;

use super::decode::RequestDecoder;
use crate::api::call::Call;
use crate::api::topics;
use crate::error::Error;
use crate::limits::console as limits;
use crate::login::Permissions;
use crate::{Host, Local, fields, login};
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use futures::{FutureExt as _, StreamExt as _};
use purlin_base::env::fair_semaphore::FairPermit;
use purlin_records::schema_client::Registry;
use purlin_security::access::{Operation, Resource};
use purlin_security::trust::AdminCaller;
use query::Query;
use scan::{Lines, Scan, send};
use serde_json::json;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Milliseconds after which a search may be ended to make room for a user who has no search
/// running.
const SEARCH_TURN_MS: u64 = 1_000;
/// Milliseconds after which a search ends. Its cursor lets the user continue.
const SEARCH_MS_MAX: u64 = 60_000;
/// Milliseconds for which a search reads on after it has passed its range of times. The rest of a
/// topic can be terabytes in a bucket, so the user decides whether to continue.
const SEARCH_PAST_RANGE_MS_MAX: u64 = 5_000;
/// Milliseconds between two progress reports of a search.
const SEARCH_PROGRESS_MS: u64 = 250;
/// The most lines that are buffered for a slow reader. Beyond that, the search waits.
const SEARCH_LINES_MAX: usize = 8;

/// Starts a search, and returns the response that streams its lines.
pub(in crate::api) async fn start(
    call: &Call<'_>,
    topic: &str,
    body: Body,
) -> Result<Response, Error> {
    // This refuses a caller to whom the console must not show the contents of records.
    call.check_exposure()?;
    topics::find(call, topic).await?;
    call.permissions.require(Operation::Read, Resource::topic(topic), "read this topic")?;
    let query = Query::parse(topic, &fields::read(body).await?)?;
    let (lines, mut received) = mpsc::channel(SEARCH_LINES_MAX);
    let local = call.local.clone();
    let caller = call.caller.clone();
    let permissions = Permissions::of(&local, call.caller);
    let host = Arc::clone(&call.console.host);
    let turn = call.console.searches.turn(call.user()).await?;
    let search = move || async move {
        tokio::select! {
            () = run(&query, &local, &caller, &permissions, &lines, turn, &*host) => {}
            () = lines.closed() => {}
        }
    };
    call.console.searches.start(Box::new(move || search().boxed_local()))?;
    let first = received.recv().await.ok_or(Error::Internal)?;
    let rest = futures::stream::poll_fn(move |context| received.poll_recv(context));
    let body = Body::from_stream(futures::stream::iter([Ok(first?)]).chain(rest));
    // `x-accel-buffering` keeps an nginx proxy from buffering the lines.
    let kind = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((kind, [("x-accel-buffering", "no")], body).into_response())
}

/// Runs a search to its end, and sends its matches and progress to `lines`. `turn` is the permit to
/// search, which is given up early if another user is waiting for one.
async fn run(
    query: &Query,
    local: &Local,
    caller: &AdminCaller,
    permissions: &Permissions,
    lines: &Lines,
    turn: FairPermit,
    host: &dyn Host,
) {
    let open = async {
        let cluster = login::connect(local, caller).await?;
        let decoding =
            RequestDecoder::new(local, &Registry::through(&cluster), permissions, query.formats);
        Ok::<_, Error>((Scan::open(query, cluster).await?, decoding))
    };
    let (mut scan, search_progress, decoding) = match open.await {
        Ok(((scan, search_progress), decoding)) => (scan, RefCell::new(search_progress), decoding),
        Err(error) => return drop(lines.try_send(Err(error))),
    };
    let report = async {
        loop {
            let line = json!({ "progress": search_progress.borrow().to_json() });
            send(lines, line).await;
            sleep(Duration::from_millis(SEARCH_PROGRESS_MS)).await;
        }
    };
    // A user who continues past the range has asked for the rest.
    let wants_rest = query.after.is_some() && search_progress.borrow().is_past_range();
    let paused = async {
        let mut past_range_ms = 0;
        loop {
            sleep(Duration::from_millis(SEARCH_TURN_MS)).await;
            if !wants_rest && search_progress.borrow().is_past_range() {
                past_range_ms += SEARCH_TURN_MS;
            }
            if turn.is_wanted() || past_range_ms >= SEARCH_PAST_RANGE_MS_MAX {
                break;
            }
        }
    };
    let outcome: Result<&str, Error> = tokio::select! {
        biased;
        () = report => return,
        error = login::user_deleted(host, local, caller) => Err(error),
        _ = timeout(Duration::from_millis(SEARCH_MS_MAX), paused) => Ok("time_limit"),
        outcome = scan.run(query, permissions, &decoding, &search_progress, lines) => outcome,
    };
    drop((scan, turn));
    let last = json!({
        "progress": search_progress.borrow().to_json(),
        "end": outcome.as_ref().unwrap_or(&"failed"),
        "error": outcome.as_ref().err().map(Error::to_json),
    });
    let _ = timeout(Duration::from_millis(limits::NODE_WAIT_MS), send(lines, last)).await;
}
