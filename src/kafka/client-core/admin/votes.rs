//! Moves a vote of the metadata quorum, or the controller's role.

use super::{Admin, check};
use crate::{Error, requests};
use purlin_admin_api::quorum::{ControllerMove, ControllerOutcome, MoveOutcome, VoteMove};
use purlin_admin_api::tags::{CONTROLLER_TAG, VOTE_TAG};
use purlin_base::protocol::messages::update_features::UpdateFeaturesRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[doc(hidden)]
impl Admin {
    /// Moves a vote to another node. Returns `None` if the broker is Kafka, or an older release.
    pub async fn move_vote(
        &self,
        order: VoteMove,
        validate_only: bool,
    ) -> Result<Option<MoveOutcome>, Error> {
        self.order_quorum("moving a vote", VOTE_TAG, order, validate_only).await
    }

    /// Moves the controller's role. Returns `None` if the broker is Kafka, or an older release.
    pub async fn move_controller(
        &self,
        order: ControllerMove,
        validate_only: bool,
    ) -> Result<Option<ControllerOutcome>, Error> {
        self.order_quorum("moving the controller", CONTROLLER_TAG, order, validate_only).await
    }

    async fn order_quorum<T: DeserializeOwned>(
        &self,
        what: &str,
        tag: u32,
        order: impl Serialize,
        validate_only: bool,
    ) -> Result<Option<T>, Error> {
        let mut request = UpdateFeaturesRequest { validate_only, ..Default::default() };
        request.unknown_tagged_fields.push(tag, requests::json(&order));
        let response = self.cluster.any_connection().await?.call(&request).await?;
        check(what.to_owned(), response.error_code, response.error_message.as_deref())?;
        let json = response.unknown_tagged_fields.get(tag);
        Ok(json.and_then(|json| serde_json::from_slice(json).ok()))
    }
}
