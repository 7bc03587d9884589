//! Passes the requests of `node token` and `node ca` to the node.

use super::commands::{Input, Outcome, reply};
use purlin_base::protocol::ErrorCode;
use purlin_security::access::{Principal, audit};
use purlin_security::trust::control::{Request, Response};

pub(super) async fn serve(Input { broker, call, json, .. }: Input<'_>) -> Outcome {
    let refuse = |code, message: &str| Err((code, message.to_owned()));
    let Some(handler) = broker.hooks.trust.clone() else {
        let text = "this node is not secure, so it has no CA, and nodes join without a token; see \
                    --secure in docs/securing/SECURITY.md";
        return refuse(ErrorCode::SecurityDisabled, text);
    };
    // During a migration, anonymous clients may do everything else. But a token gives lasting
    // access.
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
    reply(&outcome)
}
