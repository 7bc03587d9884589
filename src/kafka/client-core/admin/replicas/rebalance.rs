//! Purlin's own requests to the controller's rebalancer, which spreads replicas over the nodes.
//! They travel in tagged fields of the reassignment APIs. A *pinned* partition is one that a
//! rebalance leaves alone.

use crate::admin::controller::{self, is_not_controller};
use crate::admin::errors::check;
use crate::requests::json;
use crate::{Cluster, Error};
use purlin_admin_api::rebalance::{Order, Preview, Query, Reply, Status};
use purlin_admin_api::tags::REBALANCE_TAG;
use purlin_base::protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use purlin_base::protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use purlin_base::protocol::{ErrorCode, TaggedFields};
use std::sync::Arc;

/// How errors name a request to the rebalancer.
const SUBJECT: &str = "the request";

/// Reads the state of the controller's rebalancer, and sends it commands.
#[derive(Debug, Clone, Copy)]
pub struct Rebalancer<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Rebalancer<'a> {
    pub(crate) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    pub async fn status(self) -> Result<Status, Error> {
        match self.query(&Query::Status).await? {
            Reply::Status(status) => Ok(status),
            other => Err(refusal_error(other)),
        }
    }

    /// What a rebalance would do now. Nothing is moved.
    pub async fn preview(self) -> Result<Preview, Error> {
        match self.query(&Query::Plan).await? {
            Reply::Plan(preview) => Ok(preview),
            other => Err(refusal_error(other)),
        }
    }

    /// The partitions of a topic that a rebalance leaves alone.
    pub async fn pins(self, topic: &str) -> Result<Vec<i32>, Error> {
        match self.query(&Query::Pins { topic: topic.to_owned() }).await? {
            Reply::Pins(pins) => Ok(pins),
            other => Err(refusal_error(other)),
        }
    }

    /// The pinned partitions among [`Self::pins`] whose replicas the controller may still move, to
    /// rebuild lost ones or to relieve a node.
    pub async fn soft_pins(self, topic: &str) -> Result<Vec<i32>, Error> {
        match self.query(&Query::SoftPins { topic: topic.to_owned() }).await? {
            Reply::Pins(pins) => Ok(pins),
            other => Err(refusal_error(other)),
        }
    }

    /// Sends a command (an `Order`) to the rebalancer, and returns the status after it took effect.
    pub async fn submit(self, order: &Order) -> Result<Status, Error> {
        let timeout_ms = controller::timeout_ms(self.cluster);
        let mut request = AlterPartitionReassignmentsRequest { timeout_ms, ..Default::default() };
        request.unknown_tagged_fields.push(REBALANCE_TAG, json(order));
        let response = controller::call(self.cluster, &request, |response| {
            is_not_controller(response.error_code)
        })
        .await?;
        check(SUBJECT.to_owned(), response.error_code, response.error_message.as_deref())?;
        match parse_reply(&response.unknown_tagged_fields)? {
            Reply::Status(status) => Ok(status),
            other => Err(refusal_error(other)),
        }
    }

    async fn query(self, query: &Query) -> Result<Reply, Error> {
        let mut request = ListPartitionReassignmentsRequest {
            timeout_ms: controller::timeout_ms(self.cluster),
            topics: Some(Vec::new()),
            ..Default::default()
        };
        request.unknown_tagged_fields.push(REBALANCE_TAG, json(query));
        let response = controller::call(self.cluster, &request, |response| {
            is_not_controller(response.error_code)
        })
        .await?;
        check(SUBJECT.to_owned(), response.error_code, response.error_message.as_deref())?;
        parse_reply(&response.unknown_tagged_fields)
    }
}

fn parse_reply(fields: &TaggedFields) -> Result<Reply, Error> {
    let unsupported = |message: &str| {
        Error::refused(SUBJECT.to_owned(), ErrorCode::UnsupportedVersion, Some(message))
    };
    let json = fields.get(REBALANCE_TAG).ok_or_else(|| {
        unsupported(
            "this broker cannot rebalance; upgrade every node, then run `purlin cluster upgrade \
             finalize`",
        )
    })?;
    serde_json::from_slice(json)
        .map_err(|_| unsupported("the response is not understood; upgrade this tool"))
}

/// The error for a reply that is a refusal, or that is not of the expected kind.
fn refusal_error(reply: Reply) -> Error {
    let message = match reply {
        Reply::Refused(message) => message,
        _ => "the broker responded to another request".to_owned(),
    };
    Error::refused(SUBJECT.to_owned(), ErrorCode::InvalidRequest, Some(&message))
}
