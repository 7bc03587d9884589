//! The messages of OAUTHBEARER (RFC 7628).

use super::exchange::Rejection;
use super::scram::split_gs2;
use crate::tls::Secret;

/// Separates the fields. A client acknowledges `ERROR_CHALLENGE` with a message of only this
/// character.
pub(super) const SEPARATOR: char = '\u{1}';

/// The challenge that tells a client that its token was rejected.
pub(super) const ERROR_CHALLENGE: &[u8] = br#"{"status":"invalid_token"}"#;

/// The token of a client's first message, and the user that it wants to act as. Extensions are
/// ignored.
pub(super) fn parse(message: &[u8]) -> Result<(Secret, Option<String>), Rejection> {
    let parse = || {
        let (acting_as, rest) = split_gs2(std::str::from_utf8(message).ok()?)?;
        let fields = rest.strip_prefix(SEPARATOR)?.strip_suffix("\u{1}\u{1}")?;
        let value = fields.split(SEPARATOR).find_map(|field| field.strip_prefix("auth="))?;
        let (scheme, token) = value.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| (Secret::new(token.trim()), acting_as))
    };
    parse().ok_or_else(|| Rejection::malformed("the OAUTHBEARER message is malformed"))
}

/// A client's first message.
pub(super) fn first_message(token: &Secret, extensions: &[String]) -> Vec<u8> {
    let extensions: String = extensions.iter().map(|pair| format!("{pair}{SEPARATOR}")).collect();
    format!("n,,{SEPARATOR}auth=Bearer {}{SEPARATOR}{extensions}{SEPARATOR}", token.expose())
        .into_bytes()
}
