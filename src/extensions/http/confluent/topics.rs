//! The routes of Confluent's REST API v2 that describe topics, partitions and brokers.

use super::{MEDIA_TYPE, json};
use crate::listing::{push_array, render, with_partitions};
use crate::read::{find_positions, find_topic};
use crate::{Call, Error, Response, respond};
use axum::http::StatusCode;
use futures::FutureExt as _;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::cluster::{PartitionInfo, TopicInfo};
use purlin_client_core::requests;
use purlin_client_core::{Admin, StartAt, admin};
use purlin_security::access::{Operation, Resource};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long the list of topics waits for this node's metadata to catch up with the quorum.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// `GET /brokers`
pub(crate) async fn brokers(call: Call) -> Result<Response, Error> {
    let session = call.session().await?;
    session.cluster.refresh(Some(&[])).boxed().await?;
    let ids: Vec<i32> = session.cluster.snapshot().brokers.keys().map(|id| id.0).collect();
    Ok(json(&json!({ "brokers": ids })))
}

/// `GET /topics`
pub(crate) async fn list(call: Call) -> Result<Response, Error> {
    // A failure to catch up is ignored, so that the topics that this node knows are still listed
    // when the metadata quorum is unavailable.
    _ = timeout(CATCH_UP_TIMEOUT, call.host().catch_up()).await;
    let session = call.session().await?;
    // This bypasses the session's cache, which would keep all topics for each caller.
    let response = session.cluster.ask_any(&requests::metadata(None, false)).boxed().await?;
    listing(move || {
        let topics = response.topics.iter().filter(|topic| !topic.is_internal);
        let mut names: Vec<&str> = topics.filter_map(|topic| topic.name.as_deref()).collect();
        names.sort_dyn();
        array(names.into_iter().map(Value::from))
    })
    .await
}

/// `GET /topics/T`
pub(crate) async fn topic(call: Call) -> Result<Response, Error> {
    let topic = describe(&call, &[]).await?;
    let admin = Admin::new(Arc::clone(&call.session().await?.cluster));
    let resource = admin::Resource::Topic(topic.name.clone());
    let entries = admin.describe_configs(&resource, false).boxed().await;
    let entries = requests::none_if(ErrorCode::TopicAuthorizationFailed, entries)?;
    let configs: Option<Map<String, Value>> = entries
        .map(|all| all.into_iter().map(|config| (config.name, config.value.into())).collect());
    let other_members = json!({ "name": topic.name, "configs": configs });
    listing(move || with_partitions(&other_members, rows(&topic))).await
}

/// `GET /topics/T/partitions`
pub(crate) async fn partitions(call: Call) -> Result<Response, Error> {
    let topic = describe(&call, &[]).await?;
    listing(move || array(rows(&topic))).await
}

/// `GET /topics/T/partitions/P`
pub(crate) async fn partition(call: Call) -> Result<Response, Error> {
    let number = partition_number(&call)?;
    let topic = describe(&call, &[number]).await?;
    let info = topic
        .partition(number)
        .ok_or_else(|| Error::unavailable("the partition is being created"))?;
    Ok(json(&row((number, info))))
}

/// `GET /topics/T/partitions/P/offsets`
pub(crate) async fn offsets(call: Call) -> Result<Response, Error> {
    let partition_numbers = [partition_number(&call)?];
    let id = describe(&call, &partition_numbers).await?.id;
    let session = call.session().await?;
    let mut body = json!({});
    for (name, start) in [("beginning_offset", StartAt::Earliest), ("end_offset", StartAt::Latest)]
    {
        let read_positions =
            find_positions(&session, &call.name(0).into(), id, &partition_numbers, start).await?;
        body[name] = read_positions.first().map(|read_position| read_position.at.offset.0).into();
    }
    Ok(json(&body))
}

fn partition_number(call: &Call) -> Result<i32, Error> {
    call.name(1).parse().map_err(|_| Error::not_found("a partition is a number").confluent(40402))
}

/// The metadata of the topic that the path names. Fails unless the caller may describe the topic,
/// and it has these `partitions`.
async fn describe(call: &Call, partitions: &[i32]) -> Result<Arc<TopicInfo>, Error> {
    let name = call.name(0);
    call.caller().require(Operation::Describe, Resource::topic(name))?;
    find_topic(call.caller(), name, partitions).await?;
    Ok(call.session().await?.cluster.require_topic(name).boxed().await?)
}

/// Responds with the JSON that `work` renders on a blocking thread.
async fn listing(work: impl FnOnce() -> String + Send + 'static) -> Result<Response, Error> {
    Ok(respond(StatusCode::OK, MEDIA_TYPE, render(work).await?))
}

/// Renders the rows as the text of a JSON array.
fn array(rows: impl Iterator<Item = Value>) -> String {
    let mut text = String::new();
    push_array(&mut text, rows);
    text
}

/// The JSON object of each partition.
fn rows(topic: &TopicInfo) -> impl Iterator<Item = Value> {
    (0..).zip(&topic.partitions).map(row)
}

fn row((number, info): (i32, &PartitionInfo)) -> Value {
    let leader = info.leader.unwrap_or(NodeId::NONE);
    let replica = |id: &NodeId| json!({ "broker": id.0, "leader": *id == leader, "in_sync": info.isr.contains(id) });
    let replicas: Value = info.replicas.iter().map(replica).collect();
    json!({ "partition": number, "leader": leader.0, "replicas": replicas })
}
