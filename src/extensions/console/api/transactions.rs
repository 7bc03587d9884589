//! The web console's API for transactional ids, and for *hanging* transactions, which are open in a
//! partition although no coordinator tracks them.

use super::call::{Call, to_json};
use crate::error::Error;
use crate::fan_out;
use crate::login::Permissions;
use futures::future::join_all;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, TransactionState,
};
use purlin_base::protocol::messages::list_transactions::ListTransactionsRequest;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::NodeId;
use purlin_client_core::admin::TransactionListing;
use purlin_client_core::holds::{Description, Rights};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::collections::BTreeMap;

impl Rights for Permissions {
    fn may_read(&self, topic: &str) -> bool {
        self.allows(Operation::Read, Resource::topic(topic))
    }

    fn may_describe(&self, transactional_id: &str) -> bool {
        self.allows(Operation::Describe, Resource::transactional_id(transactional_id))
    }
}

fn is_open(listing: &TransactionListing) -> bool {
    listing.state == "Ongoing" || listing.state.starts_with("Prepare")
}

pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "open", "skip", "limit"])?;
    let matches = params.search();
    let only_open = params.flag("open")?;
    let session = call.session().await?;
    let snapshot = session.topics().await?;
    let nodes: Vec<NodeId> = snapshot.brokers.keys().copied().collect();
    let request = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
    let lists = nodes
        .iter()
        .map(|node| fan_out::within_node_timeout(session.admin.transactions_of(*node, &request)));
    let mut by_id = BTreeMap::new();
    let mut missing = snapshot.absent_transaction_coordinators();
    for (node, list) in nodes.iter().zip(join_all(lists).await) {
        match list {
            Some(list) => by_id.extend(
                list.into_iter()
                    .map(|transaction| (transaction.transactional_id.clone(), transaction)),
            ),
            None => _ = missing.insert(*node),
        }
    }
    by_id.retain(|id, transaction| {
        matches(id) && (!only_open || is_open(transaction)) && call.permissions.may_describe(id)
    });
    let mut all: Vec<TransactionListing> = by_id.into_values().collect();
    all.sort_dyn_by_key(|transaction| !is_open(transaction));
    let page = params.page(all)?;

    let mut requests: BTreeMap<NodeId, DescribeTransactionsRequest> = BTreeMap::new();
    for transaction in &page.items {
        let request = requests.entry(transaction.coordinator).or_default();
        request.transactional_ids.push(Str::from(transaction.transactional_id.as_str()));
    }
    let calls = requests
        .iter()
        .map(|(node, request)| fan_out::send_request(&session.cluster, *node, request));
    let responses = join_all(calls).await;
    let states = responses.iter().flatten().flat_map(|response| &response.transaction_states);
    let states: BTreeMap<&str, &TransactionState> = states
        .filter(|transaction| transaction.error_code.is_ok())
        .map(|transaction| (&*transaction.transactional_id, transaction))
        .collect_tree();
    let page = page.map(|transaction| {
        row(call, &transaction, states.get(transaction.transactional_id.as_str()).copied())
    });
    to_json(&json!({ "transactions": page, "missing_nodes": missing }))
}

fn row(call: &Call<'_>, listing: &TransactionListing, state: Option<&TransactionState>) -> Value {
    let topics = state.iter().flat_map(|state| &state.topics);
    let topics = topics.filter(|topic| call.permissions.can_see_topic(&topic.topic));
    let topics =
        topics.map(|topic| json!({ "topic": &*topic.topic, "partitions": topic.partitions }));
    json!({
        "id": listing.transactional_id,
        "state": state.map_or(listing.state.as_str(), |state| &*state.transaction_state),
        "coordinator": listing.coordinator,
        "producer_id": listing.producer_id.0,
        "producer_epoch": state.map(|state| state.producer_epoch.0),
        "timeout_ms": state.map(|state| state.transaction_timeout_ms),
        "started_ms": state.map(|state| state.transaction_start_time_ms).filter(|ms| *ms >= 0),
        "topics": topics.collect::<Vec<_>>(),
    })
}

/// Serves one transactional id, and one page of the partitions of its open transaction.
pub(super) async fn show(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["id", "skip", "limit"])?;
    let id = params.text("id").ok_or_else(|| Error::BadRequest("id is required".to_owned()))?;
    let action = "describe this transaction";
    call.permissions.require(Operation::Describe, Resource::transactional_id(id), action)?;
    let session = call.session().await?;
    let mut info = match session.admin.describe_transaction(id).await {
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {
            return Err(Error::NotFound("there is no such transactional id".to_owned()));
        }
        described => described?,
    };
    info.partitions.retain(|(topic, _)| call.permissions.can_see_topic(topic));
    let topics = Vec::from_iter(info.partitions.iter().map(|(topic, _)| topic.as_str()));
    let topic_count = topics.chunk_by(|a, b| a == b).count();
    let finder = session.admin.holds().within(&call.permissions);
    let mut description = Description::of(info, finder).await;
    let held: Option<i64> = description.partitions.iter().map(|row| row.held_offsets).sum();
    let partitions = params.page(std::mem::take(&mut description.partitions))?;
    let mut body = json!(description);
    body["topics"] = json!(topic_count);
    body["held_offsets"] = json!(held);
    body["partitions"] = json!(partitions);
    to_json(&body)
}

/// Finds hanging transactions. This asks the leader of every partition, so the web page calls it
/// only when the user asks for it.
pub(super) async fn hanging(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["skip", "limit"])?;
    let mut all = call.session().await?.admin.hanging_transactions(None).await?;
    all.retain(|transaction| call.permissions.may_read(&transaction.topic));
    let page = params.page(all)?.map(|transaction| {
        json!({
            "topic": transaction.topic,
            "partition": transaction.partition,
            "start_offset": transaction.start_offset.0,
            "producer_id": transaction.producer_id.0,
            "last_timestamp_ms": transaction.last_timestamp.map(|time| time.0),
        })
    });
    to_json(&json!({ "hanging": page }))
}
