//! Purlin's own operations on a whole cluster, which travel as JSON in tagged fields of
//! UpdateFeatures. Each returns `None` if the broker is Kafka, or an older release.

use super::errors::check;
use crate::{Cluster, Error, requests};
use purlin_admin_api::quorum::{ControllerMove, ControllerOutcome, MoveOutcome, VoteMove};
use purlin_admin_api::tags::{CONTROL_TAG, CONTROLLER_TAG, RESOLUTION_TAG, VOTE_TAG};
use purlin_base::protocol::messages::update_features::UpdateFeaturesRequest;
use purlin_base::types::tier::{Effects, Resolution};
use purlin_security::trust::control::{Request, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// Changes the metadata quorum and the certificate authority, and resolves a conflict with the
/// cluster's object store (its *bucket*).
#[derive(Debug, Clone, Copy)]
pub struct Operations<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Operations<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// Makes another node a voter of the metadata quorum, in place of a current voter.
    pub async fn move_vote(
        self,
        command: VoteMove,
        validate_only: bool,
    ) -> Result<Option<MoveOutcome>, Error> {
        self.send("moving a vote", VOTE_TAG, command, validate_only).await
    }

    /// Makes another node the controller.
    pub async fn move_controller(
        self,
        command: ControllerMove,
        validate_only: bool,
    ) -> Result<Option<ControllerOutcome>, Error> {
        self.send("moving the controller", CONTROLLER_TAG, command, validate_only).await
    }

    /// Sends a request about join tokens or the built-in certificate authority. `what` names the
    /// request in an error.
    pub async fn trust(self, what: &str, request: Request) -> Result<Option<Response>, Error> {
        self.send(what, CONTROL_TAG, request, true).await
    }

    /// Resolves a conflict in which the bucket holds uploads that are newer than the cluster's
    /// metadata. Depending on `choice`, the cluster continues from those uploads, or writes under a
    /// new prefix. Returns what the choice changes.
    pub async fn resolve_bucket(
        self,
        choice: Resolution,
        validate_only: bool,
    ) -> Result<Option<Effects>, Error> {
        self.send("the bucket", RESOLUTION_TAG, choice, validate_only).await
    }

    /// Sends `command` to any broker in the tagged field `tag`, and decodes that field of the
    /// response. `what` names the operation in an error.
    async fn send<T: DeserializeOwned>(
        self,
        what: &str,
        tag: u32,
        command: impl Serialize,
        validate_only: bool,
    ) -> Result<Option<T>, Error> {
        let mut request = UpdateFeaturesRequest { validate_only, ..Default::default() };
        request.unknown_tagged_fields.push(tag, requests::json(&command));
        let response = self.cluster.any_connection().await?.call(&request).await?;
        check(what.to_owned(), response.error_code, response.error_message.as_deref())?;
        let json = response.unknown_tagged_fields.get(tag);
        Ok(json.and_then(|json| serde_json::from_slice(json).ok()))
    }
}
