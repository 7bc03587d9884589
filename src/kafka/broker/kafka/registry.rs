//! What the client port, the server for Kafka clients, needs of the schema registry.

use futures::future::BoxFuture;
use purlin_admin_api::registry::{Reply, Request};
use purlin_base::types::TopicPartition;
use purlin_metadata::state::configs::validation::Validation;
use purlin_security::access::Session;
use std::fmt::Debug;

/// This node's part of the registry.
pub trait Registry: Debug + Send + Sync {
    /// Serves a request of the REST API.
    fn call<'a>(&'a self, session: &'a Session, request: Request) -> BoxFuture<'a, Reply>;

    /// Checks that a produced batch's records have the registered schemas that `rules` require.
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
    /// Some records are invalid. Each entry has the record's index in the batch, and the reason.
    Records(Vec<(usize, String)>),
    /// The batch cannot be decoded, for this reason.
    Malformed(String),
    /// The batch decompresses to more than this many bytes.
    TooLarge(usize),
    /// The registry did not respond, so the producer should retry.
    Unavailable(String),
}
