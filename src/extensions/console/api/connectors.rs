//! Lists the connector pipelines for the web console, by reading the topic that holds their state.

use super::call::{Call, to_json};
use crate::error::Error;
use purlin_security::access::{Operation, Resource};
use serde_json::json;

pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "skip", "limit"])?;
    let state = Resource::topic(purlin_pipelines::STATE_TOPIC);
    call.permissions.require(Operation::Read, state, "read the pipelines' state topic")?;
    let session = call.session().await?;
    let listed = purlin_pipelines::list(&session.cluster).await;
    let mut all = listed.map_err(|error| Error::Unavailable(error.to_string()))?;
    let matches = params.search();
    all.retain(|connector| matches(&connector.name));
    // Errors are hidden from a caller who may not see record contents, because an error may quote
    // the record that caused it.
    if call.check_exposure().is_err() {
        for error in all.iter_mut().filter_map(|connector| connector.last_error.as_mut()) {
            "hidden, as record contents are".clone_into(error);
        }
    }
    to_json(&json!({ "connectors": params.page(all)? }))
}
