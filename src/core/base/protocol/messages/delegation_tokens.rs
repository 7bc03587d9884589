//! The four APIs of delegation tokens (KIP-48, KIP-373). Purlin has no such tokens, and responds as
//! a Kafka in which they are disabled.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use bytes::Bytes;

request!(
    CreateDelegationTokenRequest => CreateDelegationTokenResponse,
    CreateDelegationToken, 1..=3, flexible 2
);
request!(
    RenewDelegationTokenRequest => RenewDelegationTokenResponse,
    RenewDelegationToken, 1..=2, flexible 2
);
request!(
    ExpireDelegationTokenRequest => ExpireDelegationTokenResponse,
    ExpireDelegationToken, 1..=2, flexible 2
);
request!(
    DescribeDelegationTokenRequest => DescribeDelegationTokenResponse,
    DescribeDelegationToken, 1..=3, flexible 2
);

schema! {
    /// An owner or a renewer of a token.
    struct TokenPrincipal {
        /// Such as `User`.
        principal_type: Str, 0..;
        /// The name without its type.
        principal_name: Str, 0..;
    }

    /// Asks for a new token.
    struct CreateDelegationTokenRequest {
        /// The type of the owner; null for the caller.
        owner_principal_type: Option<Str>, 3.., nullable 3..;
        /// The name of the owner; null for the caller.
        owner_principal_name: Option<Str>, 3.., nullable 3..;
        /// Who may renew the token.
        renewers: Vec<TokenPrincipal>, 0..;
        /// The token's longest lifetime; -1 for the broker's default.
        max_lifetime_ms: i64, 0..;
    }

    /// The new token.
    struct CreateDelegationTokenResponse {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// The type of the owner.
        principal_type: Str, 0..;
        /// The name of the owner.
        principal_name: Str, 0..;
        /// The type of the caller.
        token_requester_principal_type: Str, 3..;
        /// The name of the caller.
        token_requester_principal_name: Str, 3..;
        /// When the token was issued.
        issue_timestamp_ms: i64, 0..;
        /// When it expires unless it is renewed.
        expiry_timestamp_ms: i64, 0..;
        /// When it expires in any case.
        max_timestamp_ms: i64, 0..;
        /// Its id.
        token_id: Str, 0..;
        /// Its secret.
        hmac: Bytes, 0..;
        /// Milliseconds that a quota makes the client wait.
        throttle_time_ms: i32, 0..;
    }

    /// Extends a token's life.
    struct RenewDelegationTokenRequest {
        /// The token's secret.
        hmac: Bytes, 0..;
        /// Milliseconds from now until it expires.
        renew_period_ms: i64, 0..;
    }

    /// The token's new expiry.
    struct RenewDelegationTokenResponse {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// When the token expires.
        expiry_timestamp_ms: i64, 0..;
        /// Milliseconds that a quota makes the client wait.
        throttle_time_ms: i32, 0..;
    }

    /// Shortens a token's life.
    struct ExpireDelegationTokenRequest {
        /// The token's secret.
        hmac: Bytes, 0..;
        /// Milliseconds from now until it expires.
        expiry_time_period_ms: i64, 0..;
    }

    /// The token's new expiry.
    struct ExpireDelegationTokenResponse {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// When the token expires.
        expiry_timestamp_ms: i64, 0..;
        /// Milliseconds that a quota makes the client wait.
        throttle_time_ms: i32, 0..;
    }

    /// Lists tokens.
    struct DescribeDelegationTokenRequest {
        /// The owners whose tokens are listed; null for all.
        owners: Option<Vec<TokenPrincipal>>, 0.., nullable 0..;
    }

    /// The tokens that the caller may see.
    struct DescribeDelegationTokenResponse {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// The tokens.
        tokens: Vec<DescribedDelegationToken>, 0..;
        /// Milliseconds that a quota makes the client wait.
        throttle_time_ms: i32, 0..;
    }

    /// One token.
    struct DescribedDelegationToken {
        /// The type of the owner.
        principal_type: Str, 0..;
        /// The name of the owner.
        principal_name: Str, 0..;
        /// The type of the principal that asked for the token.
        token_requester_principal_type: Str, 3..;
        /// The name of that principal.
        token_requester_principal_name: Str, 3..;
        /// When the token was issued.
        issue_timestamp: i64, 0..;
        /// When it expires unless it is renewed.
        expiry_timestamp: i64, 0..;
        /// When it expires in any case.
        max_timestamp: i64, 0..;
        /// Its id.
        token_id: Str, 0..;
        /// Its secret.
        hmac: Bytes, 0..;
        /// Who may renew it.
        renewers: Vec<TokenPrincipal>, 0..;
    }
}
