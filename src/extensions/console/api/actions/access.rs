//! The web console's requests that create, change and delete users and ACLs.

use super::audit::audited;
use crate::api::call::Call;
use crate::error::Error;
use crate::fields::Fields;
use crate::limits::access::PASSWORD_BYTES_MAX;
use crate::limits::console::PAGE_ROWS_MAX;
use crate::session::Session;
use purlin_security::access::{
    Acl, CLUSTER_NAME, Operation, Resource, ResourceType, ScramCredential, ScramMechanism,
    WILDCARD, check_user_name,
};
use purlin_security::limits::access::SCRAM_ITERATIONS;
use purlin_security::tls::Secret;
use serde_json::{Value, json};

/// Reads and checks the user name in a request's body.
fn user(fields: Fields<'_>) -> Result<&str, Error> {
    let name = fields.required("user")?;
    if name.starts_with("User:") {
        return Err(Error::BadRequest("give the name without User:".to_owned()));
    }
    check_user_name(name).map_err(Error::BadRequest)?;
    Ok(name)
}

/// The SCRAM mechanisms for which the user has a password. It is empty if there is no such user.
async fn mechanisms(session: &Session, user: &str) -> Result<Vec<ScramMechanism>, Error> {
    let all = session.admin.users().list().await?;
    Ok(all
        .iter()
        .filter(|credential| credential.user == user)
        .map(|credential| credential.mechanism)
        .collect())
}

/// The error for a user that does not exist.
fn unknown(user: &str) -> Error {
    Error::NotFound(format!("user '{user}' does not exist"))
}

/// Creates a user if `creates` is set, and otherwise changes an existing user's password. The
/// response has the password only if it was generated.
pub(super) async fn set_password(
    call: &Call<'_>,
    body: &Value,
    creates: bool,
) -> Result<Value, Error> {
    let fields = Fields::of(body, &["user", "password"])?;
    let user = user(fields)?;
    let given = fields.text("password")?;
    let password = match given {
        Some(text) if text.len() > PASSWORD_BYTES_MAX || text.contains(char::is_control) => {
            let rule = format!("the password must be one line of up to {PASSWORD_BYTES_MAX} bytes");
            return Err(Error::BadRequest(rule));
        }
        Some(text) => Secret::new(text),
        None => ScramCredential::random_password(),
    };
    call.permissions.require(Operation::Alter, Resource::CLUSTER, "manage users")?;
    let session = call.session().await?;
    let action = match (creates, mechanisms(&session, user).await?.is_empty()) {
        (true, true) => "create-user",
        (true, false) => return Err(Error::Conflict(format!("user '{user}' already exists"))),
        (false, true) => return Err(unknown(user)),
        (false, false) => "set-password",
    };
    let set =
        session.admin.users().set_password(user, password.expose(), *SCRAM_ITERATIONS.start());
    audited(call, action, &[format!("user {user}")], set).await?;
    Ok(json!({ "password": given.is_none().then(|| password.expose()) }))
}

pub(super) async fn delete_user(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let user = user(Fields::of(body, &["user"])?)?;
    call.permissions.require(Operation::Alter, Resource::CLUSTER, "manage users")?;
    // Callers cannot delete themselves, because they may be the only super user.
    if call.caller.login.as_ref().is_some_and(|login| login.user == user) {
        let cause = "you are logged in as this user; log in as another administrator to delete it";
        return Err(Error::Conflict(cause.to_owned()));
    }
    let session = call.session().await?;
    let mechanisms = mechanisms(&session, user).await?;
    if mechanisms.is_empty() {
        return Err(unknown(user));
    }
    let delete = session.admin.users().delete(user, &mechanisms);
    audited(call, "delete-user", &[format!("user {user}")], delete).await?;
    Ok(json!({}))
}

/// Parses one ACL of a request's body.
fn acl(value: &Value) -> Result<Acl, Error> {
    let known =
        ["permission", "principal", "operation", "resource_type", "pattern_type", "name", "host"];
    let fields = Fields::of(value, &known)?;
    let resource_type = fields.required("resource_type")?.parse().map_err(Error::BadRequest)?;
    let name = match resource_type {
        ResourceType::Cluster => fields.text("name")?.unwrap_or(CLUSTER_NAME),
        _ => fields.required("name")?,
    };
    let pattern_type = fields.text("pattern_type")?.unwrap_or("Literal");
    Ok(Acl {
        resource_type,
        pattern_type: pattern_type.parse().map_err(Error::BadRequest)?,
        name: name.to_owned(),
        principal: fields.required("principal")?.to_owned(),
        host: fields.text("host")?.unwrap_or(WILDCARD).to_owned(),
        operation: fields.required("operation")?.parse().map_err(Error::BadRequest)?,
        permission: fields.required("permission")?.parse().map_err(Error::BadRequest)?,
    })
}

/// Creates the ACLs in `body` if `adds` is set, and otherwise deletes them.
pub(super) async fn change_acls(call: &Call<'_>, body: &Value, adds: bool) -> Result<Value, Error> {
    let given = Fields::of(body, &["acls"])?.list("acls")?;
    if !(1..=PAGE_ROWS_MAX).contains(&given.len()) {
        return Err(Error::BadRequest(format!("acls must list 1 to {PAGE_ROWS_MAX} ACLs")));
    }
    let acls: Vec<Acl> = given.iter().map(acl).collect::<Result<_, _>>()?;
    for acl in acls.iter().filter(|_| adds) {
        acl.check().and_then(|()| acl.check_effect()).map_err(Error::BadRequest)?;
    }
    call.permissions.require(Operation::Alter, Resource::CLUSTER, "manage ACLs")?;
    let admin = &call.session().await?.admin;
    let subjects: Vec<String> = acls.iter().map(Acl::to_string).collect();
    if adds {
        audited(call, "add-acls", &subjects, admin.acls().create(&acls)).await?;
    } else {
        audited(call, "remove-acls", &subjects, admin.acls().delete(&acls)).await?;
    }
    Ok(json!({}))
}
