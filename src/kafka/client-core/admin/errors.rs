//! Turns the error codes and omissions of administrative responses into errors.

use crate::Error;
use purlin_base::protocol::ErrorCode;

/// Fails if `code` is an error. `what` names the request in the error, and `message` is the
/// broker's explanation.
pub(super) fn check(what: String, code: ErrorCode, message: Option<&str>) -> Result<(), Error> {
    crate::error::check(code, message, || what)
}

/// The error for a response that lacks the requested item.
pub(super) fn omitted_error(what: String) -> Error {
    let message = Some("the broker's response omits it");
    Error::refused(what, ErrorCode::UnknownServerError, message)
}
