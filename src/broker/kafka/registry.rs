//! What the client port needs of the schema registry.

use super::dispatch::{Broker, Call};
use crate::metadata::state::configs::validation::Validation;
use crate::protocol::messages::describe_cluster::DescribeClusterResponse;
use crate::protocol::{ErrorCode, Str};
use crate::security::access::Session;
use crate::types::TopicPartition;
use crate::types::registry::{REGISTRY_TAG, Reply, Request};
use futures::future::BoxFuture;
use std::fmt::Debug;

/// This node's part of the registry.
pub trait Registry: Debug + Send + Sync {
    /// Serves a request of the REST API.
    fn call<'a>(&'a self, session: &'a Session, request: Request) -> BoxFuture<'a, Reply>;

    /// Checks a produced batch.
    fn validate<'a>(
        &'a self,
        partition: &'a TopicPartition,
        rules: Validation,
        batch: &'a [u8],
        decoder: super::Decoder<'a>,
    ) -> BoxFuture<'a, Result<(), Rejection>>;
}

/// Why a batch did not pass validation.
#[derive(Debug)]
pub enum Rejection {
    /// Each record's place in the batch, and the reason.
    Records(Vec<(usize, String)>),
    Malformed(String),
    /// It decompresses to more than this many bytes.
    TooLarge(usize),
    /// The registry did not answer, so the producer should retry.
    Unavailable(String),
}

/// Serves a registry request that arrived in DescribeCluster.
pub(super) async fn serve(broker: &Broker, call: &Call, json: &[u8]) -> DescribeClusterResponse {
    let mut response = DescribeClusterResponse::default();
    match (&broker.hooks.registry, serde_json::from_slice(json)) {
        (Some(registry), Ok(request)) => {
            let reply = registry.call(&call.session, request).await;
            let json = serde_json::to_vec(&reply).expect("invariant: plain data encodes");
            response.unknown_tagged_fields.push(REGISTRY_TAG, json.into());
        }
        (None, _) => {}
        (_, Err(error)) => {
            response.error_code = ErrorCode::InvalidRequest;
            response.error_message = Some(Str::from(format!("not a registry request: {error}")));
        }
    }
    response
}
