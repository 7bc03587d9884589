//! Serves HTTP reads of a topic, either as server-sent events or as pages. A page is one response
//! with records and a cursor, the text from which the next request continues. A position is how far
//! a reader has got in one partition.
//!
//! ```text
//! page, stream → Reader ─ behind ────→ Fetcher: a fetch that does not wait
//!                       └ caught up ─→ LongPolls: one long poll for each session and leader
//! ```
//!
//! Invariants:
//! - A position moves only past records that were put in a response, filtered out, or never
//!   committed.
//! - A read fails with 410 Gone only on current evidence that its position no longer exists. That
//!   evidence comes from the partition's leader, or from metadata that has caught up with the
//!   quorum.
//! - A reader that waits holds no records and no connection of its own.

mod cursor;
mod fetcher;
mod gone;
mod last;
mod long_polls;
mod page;
mod query;
mod reader;
mod render;
mod reservation;
mod start;
mod stream;

pub(crate) use cursor::Position;
pub(crate) use fetcher::ReadPosition;
pub(crate) use reader::{Reader, Wait};
pub(crate) use render::{Renderer, decoder};
pub(crate) use reservation::Reservation;
pub(crate) use start::{find_available_positions, find_positions, find_topic};
pub(crate) use stream::{EVENT_STREAM, wants_events};

use crate::{Call, Error, Response};
use query::Query;

/// `GET /v1/topics/T/records`
pub(crate) async fn get(call: Call) -> Result<Response, Error> {
    let query = Query::parse(&call)?;
    if wants_events(call.headers()) {
        Box::pin(stream::open(call.caller(), query)).await
    } else {
        Box::pin(page::read(call.caller(), &query)).await
    }
}
