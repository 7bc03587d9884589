//! SaslHandshake: a client chooses a SASL mechanism (KIP-43).
//!
//! After version 0, the mechanism's messages follow with only a length. After version 1, they
//! travel in SaslAuthenticate.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(SaslHandshakeRequest => SaslHandshakeResponse, SaslHandshake, 0..=1, flexible i16::MAX);

schema! {
    /// Begins a login.
    struct SaslHandshakeRequest {
        /// The mechanism that the client wants.
        mechanism: Str, 0..;
    }

    /// Whether the login may continue.
    struct SaslHandshakeResponse {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// The mechanisms of this listener.
        mechanisms: Vec<Str>, 0..;
    }
}
