//! SaslAuthenticate: one message of a SASL exchange (KIP-152, KIP-368).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use bytes::Bytes;

request!(SaslAuthenticateRequest => SaslAuthenticateResponse, SaslAuthenticate, 0..=2, flexible 2);

schema! {
    /// A message of the client.
    struct SaslAuthenticateRequest {
        /// As the mechanism defines it. It may hold a password: never log it.
        auth_bytes: Bytes, 0..;
    }

    /// A message of the broker.
    struct SaslAuthenticateResponse {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Why the login failed.
        error_message: Option<Str>, 0.., nullable 0..;
        /// As the mechanism defines it.
        auth_bytes: Bytes, 0..;
        /// Milliseconds within which the client must authenticate again; 0 for never.
        session_lifetime_ms: i64, 1..;
    }
}
