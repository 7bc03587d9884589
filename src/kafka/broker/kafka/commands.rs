//! Purlin's own commands. Each travels as JSON in a tagged field of a Kafka request, its *carrier*,
//! and its reply in the same field of the response. Kafka and older releases ignore the field.

use super::broker::Broker;
use super::call::Call;
use super::errors;
use super::tiered_storage::TierError;
use futures::future::BoxFuture;
use purlin_admin_api::{audit, rebalance};
use purlin_base::protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use purlin_base::protocol::messages::update_features::UpdateFeaturesRequest;
use purlin_base::protocol::{ApiKey, ErrorCode, Request, Str, TaggedFields};
use purlin_security::access::{Operation, Resource};
use serde::Serialize;

/// One command: how it travels, who may send it, and its handler. `apis::COMMANDS` lists them all.
pub(super) struct Command {
    /// The Kafka API whose requests carry the command.
    pub(super) carrier: ApiKey,
    /// The number of the tagged field that holds the command and its reply.
    pub(super) tag: u32,
    /// Who may send the command.
    pub(super) rule: Rule,
    /// Whether the response also has the carrier's normal content.
    pub(super) reply: Reply,
    pub(super) serve: for<'a> fn(Input<'a>) -> BoxFuture<'a, Outcome>,
}

/// Who may send a command. The sender must also be authorised for the carrier request itself.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// A principal with Alter on the cluster.
    Administrator,
    /// The required right depends on the command's content, so the handler checks it.
    InHandler,
    /// A principal with Describe on the cluster.
    Observer,
}

/// Whether the carrier's own handler runs too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reply {
    /// The response has only the command's reply.
    CommandOnly,
    /// If the command succeeds, the response also has the carrier's normal content.
    WithCarrier,
}

/// The arguments of a command's handler.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) broker: &'a Broker,
    pub(super) call: &'a Call,
    pub(super) json: &'a [u8],
    is_dry_run: bool,
}

/// A handler's result, which is the reply as JSON or an error. With `Ok(None)`, the response has no
/// reply, as if this broker did not know the command.
pub(super) type Outcome = Result<Option<Vec<u8>>, (ErrorCode, String)>;

pub(super) fn reply(value: &impl Serialize) -> Outcome {
    Ok(Some(serde_json::to_vec(value).expect("invariant: plain data encodes")))
}

/// A request that can carry a command.
pub(super) trait Carrier: Request {
    /// Returns the request's tagged fields, and whether it asks for a dry run.
    fn contents(&self) -> (&TaggedFields, bool);

    /// Puts the command's reply into the field `tag`, or its error into the response's error
    /// fields.
    fn respond(response: &mut Self::Response, tag: u32, outcome: Outcome);
}

macro_rules! carriers {
    ($($request:ty $(, $dry_run:ident)?;)*) => {$(
        impl Carrier for $request {
            fn contents(&self) -> (&TaggedFields, bool) {
                (&self.unknown_tagged_fields, false $(|| self.$dry_run)?)
            }

            fn respond(response: &mut Self::Response, tag: u32, outcome: Outcome) {
                match outcome {
                    Ok(Some(json)) => response.unknown_tagged_fields.push(tag, json.into()),
                    Ok(None) => {}
                    Err((code, message)) => {
                        (response.error_code, response.error_message) = (code, Some(Str::from(message)));
                    }
                }
            }
        }
    )*};
}

carriers! {
    AlterPartitionReassignmentsRequest;
    DescribeClusterRequest;
    ListPartitionReassignmentsRequest;
    UpdateFeaturesRequest, validate_only;
}

/// Authorises and serves the command in `request`. A request without a command goes to the
/// carrier's `handler`.
pub(super) async fn serve<R: Carrier<Response: Default>, F: Future<Output = R::Response>>(
    table: &[Command],
    broker: &Broker,
    call: &Call,
    request: R,
    handler: impl FnOnce(R) -> F,
) -> R::Response {
    const DENIED: ErrorCode = ErrorCode::ClusterAuthorizationFailed;
    let (fields, is_dry_run) = request.contents();
    let mut rows = table.iter().filter(|command| command.carrier == R::KEY);
    let Some((command, json)) = rows.find_map(|command| Some((command, fields.get(command.tag)?)))
    else {
        return handler(request).await;
    };
    let lacks = |operation| !call.access.may(operation, Resource::CLUSTER);
    let outcome = match command.rule {
        Rule::Administrator if lacks(Operation::Alter) => {
            Err((DENIED, "it needs Alter on the cluster".to_owned()))
        }
        Rule::Observer if lacks(Operation::Describe) => Err((DENIED, DENIED.message().to_owned())),
        _ => (command.serve)(Input { broker, call, json, is_dry_run }).await,
    };
    let mut response = match command.reply == Reply::WithCarrier && outcome.is_ok() {
        true => handler(request).await,
        false => R::Response::default(),
    };
    R::respond(&mut response, command.tag, outcome);
    response
}

/// Returns the health report. It names topics, so the command requires Describe on the cluster.
pub(super) async fn report(Input { broker, .. }: Input<'_>) -> Outcome {
    let Some(reporter) = broker.hooks.reporter.clone() else { return Ok(None) };
    reply(&reporter.report().await)
}

/// Answers a read-only query about the rebalancing of replicas across nodes.
pub(super) async fn rebalance_query(Input { broker, json, .. }: Input<'_>) -> Outcome {
    reply(&match serde_json::from_slice(json) {
        Ok(query) => broker.context.metadata.rebalance().query(query).await,
        Err(_) => rebalance::Reply::not_understood(),
    })
}

/// Serves `purlin cluster verify`.
pub(super) async fn verify(Input { broker, json, .. }: Input<'_>) -> Outcome {
    reply(&match (&broker.hooks.reporter, serde_json::from_slice(json)) {
        (Some(reporter), Ok(request)) => reporter.verify(request).await,
        _ => audit::Reply::Refused(
            "this broker does not understand the request; upgrade it".to_owned(),
        ),
    })
}

/// Checks whether nodes can be stopped safely.
pub(super) async fn stop_check(Input { broker, json, .. }: Input<'_>) -> Outcome {
    let request = serde_json::from_slice(json)
        .map_err(|error| (ErrorCode::InvalidRequest, format!("not a stop check: {error}")))?;
    reply(&broker.context.metadata.stop_check(request).await)
}

/// Passes a request to the schema registry.
pub(super) async fn registry(Input { broker, call, json, .. }: Input<'_>) -> Outcome {
    let Some(registry) = &broker.hooks.registry else { return Ok(None) };
    let request = serde_json::from_slice(json)
        .map_err(|error| (ErrorCode::InvalidRequest, format!("not a registry request: {error}")))?;
    reply(&registry.call(&call.session, request).await)
}

/// Passes a command to one of the node's extensions, such as mirroring.
pub(super) async fn extension(Input { broker, call, json, .. }: Input<'_>) -> Outcome {
    let Some(node) = &broker.hooks.reporter else { return Ok(None) };
    Ok(Some(node.extension_command(call.session.clone(), json).await))
}

/// Passes an order about the rebalancing of replicas to the controller.
pub(super) async fn rebalance(Input { broker, json, .. }: Input<'_>) -> Outcome {
    let Ok(order) = serde_json::from_slice(json) else {
        return reply(&rebalance::Reply::not_understood());
    };
    let result = broker.context.metadata.rebalance().order(order).await;
    reply(&result.map_err(|error| (errors::metadata_code(&error), error.to_string()))?)
}

/// Moves a vote in the metadata quorum from one node to another.
pub(super) async fn move_vote(Input { broker, json, is_dry_run, .. }: Input<'_>) -> Outcome {
    let order = serde_json::from_slice(json)
        .map_err(|error| (ErrorCode::InvalidRequest, format!("not a move of a vote: {error}")))?;
    let result = broker.context.metadata.handover().move_vote(order, is_dry_run).await;
    reply(&result.map_err(|error| (errors::metadata_code(&error), error.to_string()))?)
}

/// Hands the controller's role over to another node.
pub(super) async fn move_controller(Input { broker, json, is_dry_run, .. }: Input<'_>) -> Outcome {
    let order = serde_json::from_slice(json).map_err(|error| {
        (ErrorCode::InvalidRequest, format!("not a move of the controller: {error}"))
    })?;
    let result = broker.context.metadata.handover().move_controller(order, is_dry_run).await;
    reply(&result.map_err(|error| (errors::metadata_code(&error), error.to_string()))?)
}

/// Saves the cluster's current state in its object store (the bucket), and replies whether that
/// succeeded.
pub(super) async fn restore_point(Input { broker, .. }: Input<'_>) -> Outcome {
    let Some(tiering) = &broker.hooks.tiering else { return Ok(None) };
    reply(&tiering.take_restore_point().await)
}

/// Serves `purlin cluster bucket`, which settles a conflict with another copy of the cluster that
/// uses the same bucket.
pub(super) async fn bucket(Input { broker, json, is_dry_run, .. }: Input<'_>) -> Outcome {
    let (Some(tiering), Ok(choice)) = (&broker.hooks.tiering, serde_json::from_slice(json)) else {
        return Err((ErrorCode::InvalidRequest, "this node does not know that choice".to_owned()));
    };
    match tiering.resolve(choice, is_dry_run).await {
        Ok(effects) => reply(&serde_json::json!(effects)),
        Err(TierError::Retriable(cause)) => Err((ErrorCode::KafkaStorageError, cause)),
        Err(TierError::Refused(cause)) => Err((ErrorCode::PolicyViolation, cause)),
    }
}
