//! The requests that change the cluster.
//!
//! Each action validates its fields, checks the ACLs for the browser's address, and then makes its
//! change as the caller, within [`audited`].

mod access;
mod encode;
mod groups;
mod offsets;
mod produce;
mod topics;

use super::{Call, Error, to_json};
use crate::fields;
use crate::login::Permissions;
use axum::body::Body;
use purlin_base::protocol::ErrorCode;
use purlin_settings::broker::CONSOLE_ACTIONS_ENABLE;

/// Fails unless actions are enabled. By default, they are only for a caller with a login.
pub(super) fn check_enabled(call: &Call<'_>) -> Result<(), Error> {
    let has_login = call.caller.login.is_some();
    let is_enabled = CONSOLE_ACTIONS_ENABLE.get(&call.local.config).unwrap_or(has_login);
    if is_enabled { Ok(()) } else { Err(Error::ActionsDisabled) }
}

pub(super) async fn run(call: &Call<'_>, name: &str, body: Body) -> Result<String, Error> {
    check_enabled(call)?;
    let body = &fields::read(body).await?;
    to_json(&match name {
        "produce" => produce::produce(call, body).await?,
        "create-topic" => topics::create(call, body).await?,
        "alter-topic" => topics::alter(call, body).await?,
        "delete-topic" => topics::delete(call, body).await?,
        "preview-offsets" => offsets::preview(call, body).await?,
        "reset-offsets" => offsets::reset(call, body).await?,
        "delete-group" => groups::delete(call, body).await?,
        "redrive" => groups::redrive(call, body).await?,
        "create-user" => access::set_password(call, body, true).await?,
        "set-password" => access::set_password(call, body, false).await?,
        "delete-user" => access::delete_user(call, body).await?,
        "add-acls" => access::change_acls(call, body, true).await?,
        "remove-acls" => access::change_acls(call, body, false).await?,
        _ => return Err(Error::NotFound("there is no such action".to_owned())),
    })
}

/// Audit lines with the browser's address, which the brokers do not see. They are written on drop,
/// so that a caller cannot avoid them by disconnecting.
struct Entry<'a> {
    may: &'a Permissions,
    action: &'a str,
    subjects: &'a [String],
    outcome: &'a str,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        for subject in self.subjects {
            self.may.audit(self.action, subject, self.outcome);
        }
    }
}

/// Makes a change, and audits it. Subjects must not hold record contents, config values or
/// passwords.
async fn audited<T>(
    call: &Call<'_>,
    action: &str,
    subjects: &[String],
    change: impl Future<Output = Result<T, purlin_client_core::Error>>,
) -> Result<T, Error> {
    let mut entry =
        Entry { may: &call.may, action, subjects, outcome: "unknown: the request ended first" };
    let result = change.await;
    entry.outcome = match &result {
        Ok(_) => "ok",
        Err(error) if is_unknown(error) => "unknown: no response",
        Err(error) => error.code().map_or("failed", ErrorCode::name),
    };
    result.map_err(failure)
}

/// Whether a change may have been made, or a record written, in spite of this error.
fn is_unknown(error: &purlin_client_core::Error) -> bool {
    error.is_outcome_unknown()
        || matches!(error, purlin_client_core::Error::DeliveryTimeout { .. })
        || error.code() == Some(ErrorCode::NotEnoughReplicasAfterAppend)
}

fn failure(error: purlin_client_core::Error) -> Error {
    let message = error.to_string();
    match error.code() {
        _ if is_unknown(&error) => Error::OutcomeUnknown(message),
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
