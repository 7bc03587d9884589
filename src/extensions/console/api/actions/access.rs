//! The web console's requests that create, change and delete users, ACLs and quotas.

use super::audit::audited;
use crate::api::access::acl_row;
use crate::api::call::Call;
use crate::error::Error;
use crate::fields::Fields;
use crate::limits::access::PASSWORD_BYTES_MAX;
use crate::limits::console::PAGE_ROWS_MAX;
use crate::session::Session;
use purlin_client_core::admin::Quotas;
use purlin_client_core::admin::acl_review::AclReview;
use purlin_security::access::{
    Acl, AclFilter, CLUSTER_NAME, Entity, Operation, Principal, QuotaKind, Resource, ResourceType,
    ScramCredential, ScramMechanism, WILDCARD, check_typed_user_name,
};
use purlin_security::limits::access::SCRAM_ITERATIONS;
use purlin_security::tls::Secret;
use purlin_settings::config::units;
use serde_json::{Value, json};

/// Reads and checks the user name in a request's body.
fn user(fields: Fields<'_>) -> Result<&str, Error> {
    let name = fields.required("user")?;
    check_typed_user_name(name).map_err(Error::BadRequest)?;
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

/// Parses the ACLs of a request's body.
fn acls(body: &Value) -> Result<Vec<Acl>, Error> {
    let given = Fields::of(body, &["acls"])?.list("acls")?;
    if !(1..=PAGE_ROWS_MAX).contains(&given.len()) {
        return Err(Error::BadRequest(format!("acls must list 1 to {PAGE_ROWS_MAX} ACLs")));
    }
    given.iter().map(acl).collect()
}

/// Checks an ACL that is to be added. Its principal may be a user's name as `--user` takes it.
fn new_acl(mut acl: Acl) -> Result<Acl, String> {
    if acl.group().is_none() {
        acl.principal = Principal::parse_for_new_acl(&acl.principal)?.to_string();
    }
    acl.check()?;
    acl.check_effect()?;
    Ok(acl)
}

/// Checks and reviews the ACLs in `body`, and creates them if `adds` is set.
pub(super) async fn add_acls(call: &Call<'_>, body: &Value, adds: bool) -> Result<Value, Error> {
    let acls: Result<Vec<Acl>, String> = acls(body)?.into_iter().map(new_acl).collect();
    let acls = acls.map_err(Error::BadRequest)?;
    call.permissions.require(Operation::Alter, Resource::CLUSTER, "manage ACLs")?;
    let admin = &call.session().await?.admin;
    let review = AclReview::of(admin, &acls).await;
    if adds {
        let subjects: Vec<String> = acls.iter().map(Acl::to_string).collect();
        audited(call, "add-acls", &subjects, admin.acls().create(&acls)).await?;
    }
    let duplicates: Vec<Value> = review.duplicates.iter().map(acl_row).collect();
    Ok(json!({ "duplicates": duplicates, "warnings": review.warnings }))
}

/// Deletes the ACLs in `body`. Their names are not checked, so that any stored ACL can be removed.
pub(super) async fn remove_acls(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let acls = acls(body)?;
    call.permissions.require(Operation::Alter, Resource::CLUSTER, "manage ACLs")?;
    let admin = &call.session().await?.admin;
    let stored = admin.acls().list(&AclFilter::default()).await?;
    if !acls.iter().any(|acl| stored.contains(acl)) {
        return Err(Error::NotFound("no ACL matches".to_owned()));
    }
    let subjects: Vec<String> = acls.iter().map(Acl::to_string).collect();
    audited(call, "remove-acls", &subjects, admin.acls().delete(&acls)).await?;
    Ok(json!({}))
}

/// Sets one quota if `sets` is set, and otherwise removes it.
pub(super) async fn change_quota(
    call: &Call<'_>,
    body: &Value,
    sets: bool,
) -> Result<Value, Error> {
    let known: &[&str] = if sets { &["entity", "quota", "value"] } else { &["entity", "quota"] };
    let fields = Fields::of(body, known)?;
    let entity = Entity::from_parts(fields.pairs("entity")?).map_err(Error::BadRequest)?;
    let kind = QuotaKind::from_key(fields.required("quota")?).map_err(Error::BadRequest)?;
    let mut rate = None;
    if sets {
        Quotas::check_user(&entity).map_err(Error::BadRequest)?;
        entity.check(kind).map_err(Error::BadRequest)?;
        let value = units::quota_rate(kind, fields.required("value")?);
        rate = Some(value.map_err(Error::BadRequest)?.get());
    }
    call.permissions.require(Operation::AlterConfigs, Resource::CLUSTER, "manage quotas")?;
    let admin = &call.session().await?.admin;
    if !sets {
        let stored = admin.quotas().list().await?;
        if !stored.iter().any(|quota| quota.entity == entity && quota.kind == kind) {
            return Err(Error::NotFound(format!("there is no such quota for {entity}")));
        }
    }
    let action = if sets { "set-quota" } else { "remove-quota" };
    let subjects = [format!("{entity}: {}", kind.key())];
    let changes = [(entity, vec![(kind, rate)])];
    audited(call, action, &subjects, admin.quotas().alter(&changes)).await?;
    Ok(json!({ "value": rate }))
}
