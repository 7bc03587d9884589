//! Runs a call on the leader, and holds its response back until what it read is committed.

use crate::body::response_too_large;
use crate::call::{Call, ForwardResponse};
use crate::limits::RESPONSE_BYTES_MAX;
use crate::lookup::find;
use crate::route::{Needs, Op, Route};
use crate::state::{Error, View};
use crate::task::Task;
use crate::work::Work;
use purlin_broker::handles::Handles;
use tokio::time::Instant;

pub(super) async fn execute(
    host: &Handles,
    work: &Work,
    view: &View,
    call: &Call,
    deadline: Instant,
) -> Result<ForwardResponse, Error> {
    let (caller, request) = match call {
        Call::Api { caller, request } | Call::ApiWithGroups { caller, request, .. } => {
            (caller, request)
        }
        Call::Lookup(lookup) => {
            let found = view.read(|store| find(store, lookup));
            // A miss is certain only on the current leader.
            let is_hit = found.as_ref().is_ok_and(|found| lookup.is_settled_by(found));
            view.confirm(!is_hit).await?;
            return found.map(ForwardResponse::Found);
        }
    };
    let route = Route::parse(&request.method, &request.path)?;
    let rights = caller.rights(&host.metadata);
    let task = Task {
        view,
        work,
        route: &route,
        rights,
        user: caller.user(),
        coordinators: &host.coordinators,
        body: &request.body,
        deadline,
    };
    let result = task.run().await;
    match (&result, &route.op) {
        (Err(error), _) if error.status() >= 500 => {}
        // An id never changes its meaning, so consumers can read it without a quorum.
        (Ok(_), Op::SchemaById { .. } | Op::SchemaByGuid(_)) => view.confirm(false).await?,
        (Ok(_), _) if route.needs() == Needs::Deletion => {}
        _ => view.confirm(true).await?,
    }
    let body = result?;
    if body.len() > RESPONSE_BYTES_MAX {
        return Err(response_too_large());
    }
    Ok(ForwardResponse::Body(body))
}
