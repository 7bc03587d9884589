//! Passes the requests of `node token` and `node ca` to the node. They arrive in UpdateFeatures,
//! which the API table has authorised.

use super::dispatch::{Broker, Call};
use crate::protocol::messages::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use crate::protocol::{ErrorCode, Str};
use crate::security::access::{Principal, audit};
use crate::security::trust::control::{CONTROL_TAG, Request, Response};

/// `None` for an ordinary UpdateFeatures request.
pub(super) async fn handle(
    broker: &Broker,
    call: &Call,
    request: &UpdateFeaturesRequest,
) -> Option<UpdateFeaturesResponse> {
    let json = request.unknown_tagged_fields.get(CONTROL_TAG)?;
    let mut response = UpdateFeaturesResponse::default();
    match carry_out(broker, call, json).await {
        Ok(outcome) => {
            let json = serde_json::to_vec(&outcome).expect("invariant: plain data encodes");
            response.unknown_tagged_fields.push(CONTROL_TAG, json.into());
        }
        Err((code, message)) => {
            (response.error_code, response.error_message) = (code, Some(Str::from(message)));
        }
    }
    Some(response)
}

async fn carry_out(
    broker: &Broker,
    call: &Call,
    json: &[u8],
) -> Result<Response, (ErrorCode, String)> {
    let refuse = |code, message: &str| Err((code, message.to_owned()));
    let Some(handler) = broker.hooks.trust.clone() else {
        let text = "this node is not secure, so it has no CA, and nodes join without a token; see \
                    --secure in docs/securing/SECURITY.md";
        return refuse(ErrorCode::SecurityDisabled, text);
    };
    // During a migration anonymous clients may do all else, but a token gives access for good.
    if call.session.principal == Principal::anonymous() {
        let text = "this needs a login; pass --command-config with admin.properties";
        return refuse(ErrorCode::ClusterAuthorizationFailed, text);
    }
    let Ok(request) = serde_json::from_slice(json) else {
        return refuse(
            ErrorCode::InvalidRequest,
            "this node does not know that request; upgrade it",
        );
    };
    let outcome =
        handler.handle(request).await.map_err(|text| (ErrorCode::InvalidRequest, text))?;
    match (&outcome, request) {
        (Response::Token(token), _) => {
            let subject = format!("token {}, until {}", token.id, token.expires);
            audit::changed(&call.session, "CreateJoinToken", subject);
        }
        (_, Request::BeginRotation) => audit::changed(&call.session, "RotateCa", "begun"),
        (_, Request::FinishRotation) => audit::changed(&call.session, "RotateCa", "finished"),
        _ => {}
    }
    Ok(outcome)
}
