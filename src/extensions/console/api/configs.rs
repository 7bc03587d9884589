//! The web console's API for the configs of topics and nodes. The brokers explain each value, and
//! withhold those of secrets.

use super::call::{Call, to_json};
use super::topics;
use crate::error::Error;
use crate::session::Session;
use purlin_client_core::admin;
use purlin_client_core::admin::configs::ExplainedConfig;
use purlin_security::access::{Operation, Resource};
use serde_json::json;

pub(super) async fn of_topic(call: &Call<'_>, name: &str) -> Result<String, Error> {
    call.params(&[])?;
    let (session, ..) = topics::find(call, name).await?;
    let action = "describe this topic's configs";
    call.permissions.require(Operation::DescribeConfigs, Resource::topic(name), action)?;
    list(&session, &admin::Resource::Topic(name.to_owned())).await
}

pub(super) async fn of_node(call: &Call<'_>, id: &str) -> Result<String, Error> {
    call.params(&[])?;
    let action = "describe broker configs";
    call.permissions.require(Operation::DescribeConfigs, Resource::CLUSTER, action)?;
    let node =
        call.local.image.brokers().map(|broker| broker.id).find(|node| node.to_string() == id);
    let node = node.ok_or_else(|| Error::NotFound("there is no such node".to_owned()))?;
    let session = call.session().await?;
    list(&session, &admin::Resource::Broker(Some(node))).await
}

async fn list(session: &Session, resource: &admin::Resource) -> Result<String, Error> {
    let configs = session.admin.configs().explain(resource).await?;
    let rows = configs.iter().map(|ExplainedConfig { entry, explanation }| {
        json!({
            "name": entry.name,
            "value": entry.value,
            "source": entry.source,
            "read_only": entry.read_only,
            "documentation": entry.documentation,
            "origin": explanation.origin,
            "in_force": explanation.in_force,
            "note": explanation.note,
            "meaning": explanation.meaning,
        })
    });
    to_json(&json!({ "configs": rows.collect::<Vec<_>>() }))
}
