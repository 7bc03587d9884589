//! The delegation token APIs. Purlin refuses every such request, with the error that a Kafka broker
//! returns when it has no token secret configured.
//!
//! ApiVersions still lists these APIs, because clients such as franz-go infer Kafka's version from
//! the listed APIs, and would otherwise assume a Kafka older than 1.1.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::delegation_tokens::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use purlin_base::protocol::{ErrorCode, Request, Str};

/// A request about delegation tokens.
pub(in crate::kafka) trait TokenRequest: Request {
    /// Builds the response that refuses this request with `error_code`. `user` is the caller's
    /// name.
    fn refusal(self, error_code: ErrorCode, user: &str) -> Self::Response;
}

/// Handles the request.
pub(in crate::kafka) async fn handle<R: TokenRequest>(
    _: &Broker,
    call: &Call,
    request: R,
) -> R::Response {
    let principal = &call.session.principal;
    // Kafka looks at the login before it looks at whether tokens are enabled.
    let error_code = if principal.is_anonymous() {
        ErrorCode::DelegationTokenRequestNotAllowed
    } else {
        ErrorCode::DelegationTokenAuthDisabled
    };
    request.refusal(error_code, principal.name())
}

impl TokenRequest for CreateDelegationTokenRequest {
    fn refusal(self, error_code: ErrorCode, user: &str) -> CreateDelegationTokenResponse {
        let caller = (Str::from_static("User"), Str::from(user));
        let named = self.owner_principal_type.zip(self.owner_principal_name);
        let owner = named.filter(|(_, name)| !name.is_empty()).unwrap_or_else(|| caller.clone());
        CreateDelegationTokenResponse {
            error_code,
            principal_type: owner.0,
            principal_name: owner.1,
            token_requester_principal_type: caller.0,
            token_requester_principal_name: caller.1,
            ..Default::default()
        }
    }
}

impl TokenRequest for RenewDelegationTokenRequest {
    fn refusal(self, error_code: ErrorCode, _: &str) -> RenewDelegationTokenResponse {
        RenewDelegationTokenResponse { error_code, ..Default::default() }
    }
}

impl TokenRequest for ExpireDelegationTokenRequest {
    fn refusal(self, error_code: ErrorCode, _: &str) -> ExpireDelegationTokenResponse {
        ExpireDelegationTokenResponse { error_code, ..Default::default() }
    }
}

impl TokenRequest for DescribeDelegationTokenRequest {
    fn refusal(self, error_code: ErrorCode, _: &str) -> DescribeDelegationTokenResponse {
        DescribeDelegationTokenResponse { error_code, ..Default::default() }
    }
}
