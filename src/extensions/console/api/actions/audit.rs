//! Writes the audit log's lines for an *action*, a web console request that changes the cluster,
//! and translates its errors. An action gets one line for each *subject*, a thing that it changes.

use crate::api::call::Call;
use crate::error::{Error, describe};
use crate::login::Permissions;
use purlin_base::protocol::ErrorCode;

/// The audit lines of one action. The console writes them itself, with the browser's address. They
/// are written on drop, so that a caller cannot avoid them by disconnecting.
struct AuditEntry<'a> {
    /// The caller's permissions, which know the user and address, and write the lines.
    permissions: &'a Permissions,
    action: &'a str,
    subjects: &'a [String],
    /// The result that the lines report. It says "unknown" until the change has returned.
    outcome: &'a str,
}

impl Drop for AuditEntry<'_> {
    fn drop(&mut self) {
        for subject in self.subjects {
            self.permissions.audit(self.action, subject, self.outcome);
        }
    }
}

/// Makes a change, and audits it. Subjects must not hold record contents, config values or
/// passwords.
pub(super) async fn audited<T>(
    call: &Call<'_>,
    action: &str,
    subjects: &[String],
    change: impl Future<Output = Result<T, purlin_client_core::Error>>,
) -> Result<T, Error> {
    let mut entry = AuditEntry {
        permissions: &call.permissions,
        action,
        subjects,
        outcome: "unknown: the request ended first",
    };
    let result = change.await;
    entry.outcome = match &result {
        Ok(_) => "ok",
        Err(error) if is_outcome_unknown(error) => "unknown: no response",
        Err(error) => error.code().map_or("failed", ErrorCode::name),
    };
    result.map_err(failure)
}

/// Whether a change may have been made, or a record written, in spite of this error.
fn is_outcome_unknown(error: &purlin_client_core::Error) -> bool {
    error.is_outcome_unknown()
        || matches!(error, purlin_client_core::Error::DeliveryTimeout { .. })
        || error.code() == Some(ErrorCode::NotEnoughReplicasAfterAppend)
}

/// Translates the error of a change for the browser.
pub(super) fn failure(error: purlin_client_core::Error) -> Error {
    let message = describe(&error);
    match error.code() {
        _ if is_outcome_unknown(&error) => Error::OutcomeUnknown(message),
        Some(ErrorCode::TopicAlreadyExists | ErrorCode::UnknownMemberId) => {
            Error::Conflict(message)
        }
        Some(ErrorCode::UnknownTopicOrPartition) => Error::NotFound(message),
        Some(ErrorCode::InvalidTopicException) => Error::BadRequest(message),
        _ if error.is_retriable() => Error::Unavailable(message),
        _ => match Error::from(error) {
            Error::Unavailable(_) => Error::BadRequest(message),
            error => error,
        },
    }
}
