//! `purlin acl check`: says whether a request would be allowed, by running the nodes' authorization
//! code locally on the cluster's ACLs and settings.

use super::Row;
use super::flags::{OperationFlags, ResourceFlags};
use crate::user::groups::{group_name, warn_unless_enforced};
use purlin_client_core::{Admin, admin};
use purlin_security::access::{
    Acl, AclFilter, Change, Decision, EnforcedRules, Operation, Policy, Principal, Resource,
    ResourceType, Rules, Session, TokenGroups, WILDCARD, check_topic_pattern,
};
use purlin_settings::broker::ACL_GROUPS_ENABLE;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::{Failure, warn};
use serde::Serialize;
use std::net::{IpAddr, Ipv4Addr};

/// Flags of `acl check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin acl check --user alice --operation write --topic orders\n  \
    purlin acl check --user carol --user-group devs --operation read --topic logs\n  \
    purlin acl check --user bob --consumer --topic logs --group bob --host 10.0.0.7")]
pub(crate) struct CheckArgs {
    /// The user who sends the request
    #[arg(short = 'u', long, value_name = "NAME", value_parser = Principal::parse)]
    user: Principal,
    /// A group that the user's token lists; may be repeated. Stored memberships always count
    #[arg(long, value_name = "NAME", value_parser = group_name)]
    user_group: Vec<String>,
    #[command(flatten)]
    resources: ResourceFlags,
    #[command(flatten)]
    operations: OperationFlags,
    /// The client's address [default: one that no ACL names]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// One row of the output: whether one operation on one resource is allowed.
#[derive(Serialize)]
struct AccessDecision<'a> {
    allowed: bool,
    operation: &'static str,
    resource_type: &'static str,
    name: &'a str,
    reason: String,
    /// The ACL that decided the request, if one did.
    acl: Option<Row<'a>>,
}

pub(super) async fn run(args: CheckArgs) -> Result<(), Failure> {
    let mut requests = Vec::new();
    for (kind, name) in args.resources.all() {
        if kind == ResourceType::Topic {
            check_topic_pattern(name).map_err(Failure::Usage)?;
        }
        let operations = args.operations.for_resource(kind, false).map_err(Failure::Usage)?;
        requests
            .extend(operations.into_iter().map(|operation| (operation, Resource { kind, name })));
    }
    if requests.is_empty() || requests.iter().any(|(operation, _)| *operation == Operation::All) {
        let usage = "name a --topic, --group, --transactional-id, --subject or --cluster, and specific operations";
        return Err(Failure::Usage(usage.to_owned()));
    }
    let admin = args.cluster.admin().await?;
    let policy = policy(&admin).await?;
    let (rules, applies_groups) =
        if policy.is_enabled() { rules(&admin).await? } else { Default::default() };
    let enforced = EnforcedRules { rules: &rules, applies_groups };
    let session = Session {
        principal: args.user.clone(),
        address: args.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        listener: "".into(),
        groups: TokenGroups::new(args.user_group.iter().map(String::as_str), false),
    };
    super::warn_of_groups_as_users(std::slice::from_ref(&args.user));
    let applies_to_user = |acl: &Acl| match acl.group() {
        Some(group) => applies_groups && enforced.is_member(&session, group),
        None => [args.user.as_str(), "User:*"].contains(&&*acl.principal),
    };
    if args.host.is_none()
        && rules.acls().iter().any(|acl| acl.host != WILDCARD && applies_to_user(acl))
    {
        warn("some of this user's ACLs depend on the client's address; add --host");
    }
    let decisions = requests.into_iter().map(|(operation, resource)| {
        let decision = decide(&policy, enforced, &session, operation, resource);
        AccessDecision {
            allowed: decision.is_allowed(),
            operation: operation.name(),
            resource_type: resource.kind.name(),
            name: resource.name,
            reason: decision.reason(),
            acl: if let Decision::Acl(acl) = decision { Some(acl.into()) } else { None },
        }
    });
    let decisions: Vec<AccessDecision<'_>> = decisions.collect();
    let columns = ["allowed", "operation", "resource_type", "name", "reason"];
    args.cluster.output.rows(&columns, &decisions)?;
    match decisions.iter().find(|access| !access.allowed) {
        None => Ok(()),
        Some(denied) => Err(Failure::new(
            format!(
                "{} is denied {} on {} '{}'",
                args.user, denied.operation, denied.resource_type, denied.name
            ),
            match (denied.acl.is_some(), applies_groups) {
                (true, true) => {
                    "purlin acl remove --deny; or if the Deny is a group's, purlin user group remove GROUP USER"
                }
                (true, false) => "purlin acl remove --deny",
                (false, _) => "purlin acl add",
            },
        )),
    }
}

/// Reads the ACLs, and which users belong to which user groups. The returned flag says whether the
/// cluster enforces ACLs for user groups. It is false if no ACL names a user group.
async fn rules(admin: &Admin) -> Result<(Rules, bool), Failure> {
    let mut rules = Rules::default();
    for acl in admin.acls().list(&AclFilter::default()).await? {
        rules.apply(Change::AddAcl(acl));
    }
    if !rules.acls().has_groups() {
        return Ok((rules, false));
    }
    let stored = admin.users().memberships().await?;
    warn_unless_enforced(stored.as_ref());
    let stored = stored.unwrap_or_default();
    for membership in stored.memberships {
        rules.apply(Change::AddMembership(membership));
    }
    Ok((rules, stored.is_enforced))
}

/// Decides one request. Create or Delete on the cluster covers every topic.
fn decide<'a>(
    policy: &Policy,
    enforced: EnforcedRules<'a>,
    session: &Session,
    operation: Operation,
    resource: Resource<'_>,
) -> Decision<'a> {
    let on_cluster = policy.decide(enforced, session, operation, Resource::CLUSTER);
    let is_covered = resource.kind == ResourceType::Topic
        && matches!(operation, Operation::Create | Operation::Delete)
        && on_cluster.is_allowed();
    if is_covered { on_cluster } else { policy.decide(enforced, session, operation, resource) }
}

/// Reads the controller's authorizer settings. Each node decides by its own settings, so this warns
/// of nodes that differ.
async fn policy(admin: &Admin) -> Result<Policy, Failure> {
    let cluster = admin.describe_cluster().await?;
    let read_settings = async |node| {
        let configs = admin.describe_configs(&admin::Resource::Broker(Some(node)), false).await?;
        let value = |name: &str| configs.iter().find(|entry| entry.name == name)?.value.as_deref();
        let applies_groups =
            value(ACL_GROUPS_ENABLE.name).is_some_and(|text| text.eq_ignore_ascii_case("true"));
        Ok::<_, Failure>((Policy::from_settings(value), applies_groups))
    };
    let nodes = || cluster.brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id);
    let no_node = || Failure::new("the cluster lists no node", "purlin cluster health");
    let controller = cluster.controller.or(nodes().next()).ok_or_else(no_node)?;
    let settings = read_settings(controller).await?;
    for node in nodes().filter(|node| *node != controller) {
        if read_settings(node).await.is_ok_and(|other| other != settings) {
            warn(&format!(
                "node {node} has other authorizer settings than node {controller}, whose are used here"
            ));
        }
    }
    Ok(settings.0)
}
