//! Requests about join tokens and the built-in certificate authority.

use super::{Admin, check};
use crate::{Error, requests};
use purlin_admin_api::tags::CONTROL_TAG;
use purlin_base::protocol::messages::update_features::UpdateFeaturesRequest;
use purlin_security::trust::control::{Request, Response};

impl Admin {
    /// Sends the request to any broker. Returns `None` if that is Kafka, or an older release.
    #[doc(hidden)]
    pub async fn trust(&self, what: &str, requested: Request) -> Result<Option<Response>, Error> {
        let mut request = UpdateFeaturesRequest { validate_only: true, ..Default::default() };
        request.unknown_tagged_fields.push(CONTROL_TAG, requests::json(&requested));
        let response = self.cluster.any_connection().await?.call(&request).await?;
        check(what.to_owned(), response.error_code, response.error_message.as_deref())?;
        let json = response.unknown_tagged_fields.get(CONTROL_TAG);
        Ok(json.and_then(|json| serde_json::from_slice(json).ok()))
    }
}
