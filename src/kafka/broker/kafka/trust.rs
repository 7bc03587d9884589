//! Serves `purlin node token` and `purlin node ca`, which issue tokens for joining the cluster and
//! rotate its certificate authority (CA). This module checks the caller and writes the audit log.
//! The node's trust handler, which only a node in secure mode has, does the work.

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
    // Anonymous clients are refused here, because a join token gives lasting access. The ACLs alone
    // are not enough: while a cluster migrates to access control, they may allow such clients
    // everything.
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
