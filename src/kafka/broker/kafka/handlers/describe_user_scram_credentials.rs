//! DescribeUserScramCredentials: users and their SCRAM mechanisms (KIP-554).
//!
//! Purlin extends the request with two tagged fields. With `CREDENTIAL_TAG`, which a backup sends,
//! the response also carries the stored credentials. With `MEMBERSHIP_TAG`, it instead lists which
//! users belong to which access-control groups.

use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeMap;

use super::access_changes::applied;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_admin_api::tags::{CREDENTIAL_TAG, MEMBERSHIP_TAG};
use purlin_base::protocol::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_security::access::{MembershipList, Rules, ScramMechanism, audit};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    if request.unknown_tagged_fields.get(MEMBERSHIP_TAG).is_some() {
        return memberships(broker);
    }
    // These are the users and ACLs as this node has applied them, which may lag the controller.
    let rules = applied(broker);
    let exports = request.unknown_tagged_fields.get(CREDENTIAL_TAG).is_some();
    if exports && rules.has_users() {
        let api = ApiKey::DescribeUserScramCredentials.name();
        audit::changed(&call.session, api, "export stored credentials");
    }
    let mut times_named: BTreeMap<&str, usize> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        *times_named.entry(&user.name).or_default() += 1;
    }
    if times_named.is_empty() {
        times_named = rules.credentials().map(|(user, ..)| (user, 1)).collect_tree();
    }
    let results = times_named.into_iter().map(|(user, times)| {
        let infos = credentials(&rules, user, exports);
        let (error_code, message, credential_infos) = match times {
            2.. => (ErrorCode::DuplicateResource, Some("the user is named more than once"), vec![]),
            _ if infos.is_empty() => (ErrorCode::ResourceNotFound, Some("no such user"), infos),
            _ => (ErrorCode::None, None, infos),
        };
        DescribeUserScramCredentialsResult {
            user: user.into(),
            error_code,
            error_message: message.map(Str::from_static),
            credential_infos,
            ..Default::default()
        }
    });
    DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

/// Lists which users are in which access-control groups, and whether this node enforces the ACLs
/// that name such groups.
fn memberships(Broker { context, .. }: &Broker) -> DescribeUserScramCredentialsResponse {
    let image = context.metadata.image();
    let mut response = DescribeUserScramCredentialsResponse::default();
    let list = MembershipList {
        is_enforced: image.applies_groups(context.node_id, &context.config),
        memberships: image.state().access().memberships().iter().cloned().collect(),
    };
    let json = serde_json::to_vec(&list).expect("invariant: plain data encodes");
    response.unknown_tagged_fields.push(MEMBERSHIP_TAG, json.into());
    response
}

/// One entry for each mechanism that `user` has. With `exports`, each entry also carries the stored
/// credential.
fn credentials(rules: &Rules, user: &str, exports: bool) -> Vec<CredentialInfo> {
    let info = |mechanism| {
        let stored = rules.credential(user, mechanism)?;
        let iterations = stored.iterations.cast_signed();
        let mut info =
            CredentialInfo { mechanism: mechanism as i8, iterations, ..Default::default() };
        if exports {
            info.unknown_tagged_fields.push(CREDENTIAL_TAG, stored.export().into());
        }
        Some(info)
    };
    ScramMechanism::ALL.into_iter().filter_map(info).collect()
}
