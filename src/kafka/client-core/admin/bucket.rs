//! Resolves a conflict in which the bucket is ahead of its cluster's metadata.

use super::{Admin, check};
use crate::{Error, requests};
use purlin_admin_api::tags::RESOLUTION_TAG;
use purlin_base::protocol::messages::update_features::UpdateFeaturesRequest;
use purlin_base::types::tier::{Effects, Resolution};

impl Admin {
    /// Adopts or leaves the bucket, and returns the effects. Returns `None` if the broker is Kafka,
    /// or an older release.
    #[doc(hidden)]
    pub async fn resolve_bucket(
        &self,
        choice: Resolution,
        validate_only: bool,
    ) -> Result<Option<Effects>, Error> {
        let mut request = UpdateFeaturesRequest { validate_only, ..Default::default() };
        request.unknown_tagged_fields.push(RESOLUTION_TAG, requests::json(&choice));
        let response = self.cluster.any_connection().await?.call(&request).await?;
        check("the bucket".to_owned(), response.error_code, response.error_message.as_deref())?;
        let json = response.unknown_tagged_fields.get(RESOLUTION_TAG);
        Ok(json.and_then(|json| serde_json::from_slice(json).ok()))
    }
}
