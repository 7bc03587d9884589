//! The web console's *actions*: the POST requests that change the cluster.
//!
//! Each action validates its fields, checks the ACLs for the browser's address, and then makes its
//! change as the caller, within [`audit::audited`].

mod access;
mod audit;
mod encode;
mod groups;
mod offsets;
mod produce;
mod topics;

use super::call::{Call, to_json};
use crate::error::Error;
use crate::fields;
use crate::login::Permissions;
use axum::body::Body;
use purlin_settings::broker::CONSOLE_ACTIONS_ENABLE;

/// Fails unless actions are enabled. By default, they are enabled only for a caller who has logged
/// in.
pub(super) fn check_enabled(call: &Call<'_>) -> Result<(), Error> {
    let has_login = call.caller.login.is_some();
    let is_enabled = CONSOLE_ACTIONS_ENABLE.get(&call.local.config).unwrap_or(has_login);
    if is_enabled { Ok(()) } else { Err(Error::ActionsDisabled) }
}

/// Runs the action called `name` with the fields in `body`, and returns its result as JSON.
pub(super) async fn run(call: &Call<'_>, name: &str, body: Body) -> Result<String, Error> {
    check_enabled(call)?;
    let permissions = Permissions::for_action(&call.local, call.caller);
    let call = &Call { permissions, local: call.local.clone(), ..*call };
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
        "preview-acls" => access::add_acls(call, body, false).await?,
        "add-acls" => access::add_acls(call, body, true).await?,
        "remove-acls" => access::remove_acls(call, body).await?,
        "set-quota" => access::change_quota(call, body, true).await?,
        "remove-quota" => access::change_quota(call, body, false).await?,
        _ => return Err(Error::NotFound("there is no such action".to_owned())),
    })
}
