//! The *consumer instances* of Confluent's REST Proxy API v2: consumers that a node runs on behalf
//! of HTTP clients.
//!
//! An instance belongs to the user who created it. It runs on its group's coordinator, so that
//! every node knows where to forward its requests. It is a task with a group membership and the
//! next offset in each partition. Records are fetched only while a request waits for them.

mod instance;
mod instances;
mod offsets;
mod positions;
mod records;
mod requests;

use super::json;
use crate::coordinator::{COORDINATOR_WAIT, coordinator};
use crate::{Call, Error, Response};
use instances::{InstanceKey, Instances};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use purlin_security::access::{Operation, Resource};
use requests::{Command, Settings};
use serde_json::json;

const PATH_SEGMENT_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Serves every route under `/consumers/G`.
pub(crate) async fn serve(call: Call) -> Result<Response, Error> {
    let caller = call.caller();
    let group = call.name(0);
    requests::check_name("the group", group)?;
    caller.require(Operation::Read, Resource::group(group))?;
    let body = requests::body(&call).await?;
    let session = call.session().await?;
    let node = coordinator(&session, group, COORDINATOR_WAIT).await?;
    if node != call.host().node_id() {
        return call.forward(node, body).await;
    }
    let instances = call.port().state::<Instances>();
    let key = |name: &str| InstanceKey {
        user: caller.principal().clone(),
        group: group.into(),
        name: name.into(),
    };
    if !call.name(1).is_empty() {
        let command = Command::parse(&call, &requests::object(&body)?)?;
        return instances.send_request(&key(call.name(1)), &call, command).await;
    }
    let (name, settings) = Settings::parse(&requests::object(&body)?)?;
    instances.create(key(&name), caller.port(), session, settings)?;
    let [group, instance] =
        [group, &name].map(|text| utf8_percent_encode(text, PATH_SEGMENT_ESCAPES));
    let uri = format!("{}/consumers/{group}/instances/{instance}", call.base_url());
    Ok(json(&json!({ "instance_id": name, "base_uri": uri })))
}
