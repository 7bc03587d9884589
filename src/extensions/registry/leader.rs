//! Runs a schema registry request on the registry's leader, and delays the response until the state
//! that it read is committed.
//!
//! A `View` gives access to the registry's state, and `View::confirm` waits for the commit.
//! `confirm(true)` also checks the leadership: it fails if another node may lead by now.

use crate::body::response_too_large;
use crate::call::{Call, ForwardResponse};
use crate::limits::RESPONSE_BYTES_MAX;
use crate::lookup::find;
use crate::route::{CallKind, Op, Route};
use crate::state::{Error, View};
use crate::task::RequestHandler;
use crate::work::WorkerPools;
use purlin_broker::handles::Handles;
use tokio::time::Instant;

pub(super) async fn execute(
    host: &Handles,
    work: &WorkerPools,
    view: &View,
    call: &Call,
    deadline: Instant,
) -> Result<ForwardResponse, Error> {
    let (caller, request) = match call {
        Call::Api { caller, request } | Call::ApiWithGroups { caller, request, .. } => {
            (caller, request)
        }
        Call::Lookup(lookup) => {
            let response = view.read(|store| find(store, lookup));
            // Brokers look up schemas to validate produced records. If the response could make a
            // broker reject a record, the leadership is checked, because a newer leader may have
            // registered the schema.
            let is_hit = response.as_ref().is_ok_and(|response| lookup.is_settled_by(response));
            view.confirm(!is_hit).await?;
            return response.map(ForwardResponse::Found);
        }
    };
    let route = Route::parse(&request.method, &request.path)?;
    let rights = caller.rights(&host.metadata);
    let task = RequestHandler {
        view,
        work,
        route: &route,
        rights,
        user: caller.user(),
        record: &|draft| host.metadata.record(caller.cause(), draft),
        coordinators: &host.coordinators,
        body: &request.body,
        deadline,
    };
    let result = task.run().await;
    match (&result, &route.op) {
        (Err(error), _) if error.status() >= 500 => {}
        // Leadership is not checked, because an id never changes its meaning. So consumers can read
        // schemas without a quorum.
        (Ok(_), Op::SchemaById { .. } | Op::SchemaByGuid(_)) => view.confirm(false).await?,
        // A successful deletion has already waited for its own write to commit.
        (Ok(_), _) if route.call_kind() == CallKind::Deletion => {}
        _ => view.confirm(true).await?,
    }
    let body = result?;
    if body.len() > RESPONSE_BYTES_MAX {
        return Err(response_too_large());
    }
    Ok(ForwardResponse::Body(body))
}
