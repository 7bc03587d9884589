//! AlterUserScramCredentials: sets and removes passwords (KIP-554). Either all of a user's changes
//! are applied, or none.
//!
//! As KIP-554 specifies, a request may change several mechanisms of a user, but may not both set
//! and remove them. As an extension of Purlin's, an item with the tagged field `MEMBERSHIP_TAG`
//! instead adds the user to a group of users, or removes the user from one.

use std::collections::BTreeMap;

use super::access_changes::{applied, check_count, commit, latest, outcome};
use super::resources::ResourceError;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_admin_api::tags::{CREDENTIAL_TAG, MEMBERSHIP_TAG};
use purlin_base::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_security::access::{
    Change, Membership, Rules, ScramCredential, ScramMechanism, check_user_name,
};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    // The rules are the ACLs, users and quotas. `applied` returns this node's copy, which may lag.
    // A removal needs `latest`, which includes every acknowledged change.
    let rules = match check_count(request.deletions.len() + request.upsertions.len()) {
        Err(refused) => Err(refused),
        Ok(()) if request.deletions.is_empty() => Ok(applied(broker)),
        Ok(()) => latest(broker).await,
    };
    let rules = || rules.as_deref().map_err(ResourceError::clone);
    let mut users: BTreeMap<&Str, Result<Vec<Change>, ResourceError>> = BTreeMap::new();
    let removals = request
        .deletions
        .iter()
        .map(|deletion| (&deletion.name, rules().and_then(|r| removal(r, deletion))));
    let updates = request
        .upsertions
        .iter()
        .map(|upsertion| (&upsertion.name, rules().and_then(|_| update(upsertion))));
    for (user, change) in removals.chain(updates) {
        let earlier = users.remove(user).unwrap_or(Ok(Vec::new()));
        users.insert(user, earlier.and_then(|earlier| add(earlier, change?)));
    }
    let changes = users.values().flatten().flatten().cloned().collect();
    let committed = commit(broker, call, ApiKey::AlterUserScramCredentials, changes).await;
    let results = users.into_iter().map(|(user, checked)| {
        let (error_code, error_message) = outcome(&checked.and(committed.clone()));
        let user = user.clone();
        AlterUserScramCredentialsResult { user, error_code, error_message, ..Default::default() }
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

fn refused(code: ErrorCode, message: impl Into<String>) -> ResourceError {
    ResourceError { code, message: message.into() }
}

fn unacceptable(message: impl Into<String>) -> ResourceError {
    refused(ErrorCode::UnacceptableCredential, message)
}

/// Appends `change` to one user's `changes`, unless it conflicts with an earlier one.
fn add(mut changes: Vec<Change>, change: Change) -> Result<Vec<Change>, ResourceError> {
    let conflicts = |earlier: &Change| match earlier {
        _ if std::mem::discriminant(earlier) != std::mem::discriminant(&change) => true,
        // A user can join thousands of groups in one request, and repeating one is harmless.
        Change::AddMembership(_) | Change::RemoveMembership(_) => false,
        _ => earlier.removal() == change.removal(),
    };
    if changes.iter().any(conflicts) {
        let message = "a request may set or remove a user's credentials, each once";
        return Err(refused(ErrorCode::DuplicateResource, message));
    }
    changes.push(change);
    Ok(changes)
}

/// Checks the user's name, and returns the SCRAM mechanism with this code.
fn mechanism(user: &str, code: i8) -> Result<ScramMechanism, ResourceError> {
    check_user_name(user).map_err(unacceptable)?;
    ScramMechanism::from_wire(code).ok_or_else(|| {
        refused(ErrorCode::UnsupportedSaslMechanism, format!("unknown SCRAM mechanism {code}"))
    })
}

/// Parses and checks the membership of `user` in the group of users that the tagged field names.
fn membership(user: &str, group: &[u8]) -> Result<Membership, ResourceError> {
    let group = str::from_utf8(group).map_err(|_| "the group's name is not UTF-8".to_owned());
    let group = group.map_err(ResourceError::invalid_request)?;
    let membership = Membership { user: user.to_owned(), group: group.to_owned() };
    membership.check().map_err(ResourceError::invalid_request)?;
    Ok(membership)
}

fn removal(rules: &Rules, item: &ScramCredentialDeletion) -> Result<Change, ResourceError> {
    if let Some(group) = item.unknown_tagged_fields.get(MEMBERSHIP_TAG) {
        return membership(&item.name, group).map(Change::RemoveMembership);
    }
    let mechanism = mechanism(&item.name, item.mechanism)?;
    if rules.credential(&item.name, mechanism).is_none() {
        let message = format!("the user has no {} credential", mechanism.name());
        return Err(refused(ErrorCode::ResourceNotFound, message));
    }
    Ok(Change::RemoveCredential { user: item.name.to_string(), mechanism })
}

fn update(item: &ScramCredentialUpsertion) -> Result<Change, ResourceError> {
    if let Some(group) = item.unknown_tagged_fields.get(MEMBERSHIP_TAG) {
        return membership(&item.name, group).map(Change::AddMembership);
    }
    let mechanism = mechanism(&item.name, item.mechanism)?;
    let iterations = u32::try_from(item.iterations).unwrap_or(0);
    // This tagged field of Purlin's carries an exported credential in place of a salted password.
    let credential = match item.unknown_tagged_fields.get(CREDENTIAL_TAG) {
        Some(exported) => ScramCredential::import(mechanism, iterations, exported),
        None => (item.salted_password.len() == mechanism.key_bytes()).then(|| {
            let salted = &item.salted_password;
            let salt = item.salt.to_vec();
            ScramCredential::from_salted_password(mechanism, salted, salt, iterations)
        }),
    };
    let credential = credential.ok_or_else(|| {
        unacceptable(format!("the salted password must have {} bytes", mechanism.key_bytes()))
    })?;
    credential.check(mechanism).map_err(unacceptable)?;
    Ok(Change::SetCredential { user: item.name.to_string(), mechanism, credential })
}
