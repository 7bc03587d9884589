//! `purlin acl`: adds, removes, lists and checks ACLs.

mod check;
mod flags;

use super::confirm::{self, Confirm};
use super::user::groups::warn_unless_enforced;
use flags::AclFlags;
use purlin_admin_api::risks::{self, Risk};
use purlin_client_core::Admin;
use purlin_client_core::admin::acl_review::AclReview;
use purlin_security::access::{Acl, AclFilter, GROUP_PREFIX, NameMatch, Permission, Principal};
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::Output;
use purlin_terminal::text::counted;
use serde::Serialize;

/// The command that shows the current state, which error messages suggest.
const SHOW_COMMAND: &str = "purlin acl list";

/// Commands about ACLs.
#[derive(Debug, clap::Subcommand)]
pub(super) enum AclCommand {
    /// Allow or deny operations on topics, groups, transactional ids or the cluster
    Add(AddArgs),
    /// Remove the ACLs that match all given flags
    Remove(RemoveArgs),
    /// List ACLs; a resource also shows the prefixes and wildcards that cover it
    #[command(after_help = "Examples:\n  \
        purlin acl list --topic orders\n  \
        purlin acl list --user alice --inherited")]
    List(ListArgs),
    /// Say whether a request would be allowed, and why; exit 1 if it is denied
    Check(check::CheckArgs),
}

/// Flags of `acl add`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin acl add --user alice --producer --topic orders\n  \
    purlin acl add --user bob --consumer --topic logs- --group bob- --prefix\n  \
    purlin acl add --user-group devs --operation read --topic logs\n  \
    purlin acl add --user '*' --deny --operation all --topic '*' --host 10.9.0.0/16")]
pub(super) struct AddArgs {
    #[command(flatten)]
    acls: AclFlags,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `acl list`.
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    acls: AclFlags,
    /// Also list the ACLs that apply to the user through its groups and User:*
    #[arg(long, requires = "user")]
    inherited: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `acl remove`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin acl remove --user alice --producer --topic orders\n  \
    purlin acl remove --user bob")]
pub(super) struct RemoveArgs {
    #[command(flatten)]
    acls: AclFlags,
    /// List the ACLs, and remove nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn run(command: AclCommand) -> Result<(), Failure> {
    match command {
        AclCommand::Add(args) => block_on(add(args)),
        AclCommand::Remove(args) => block_on(remove(args)),
        AclCommand::List(args) => block_on(list(args)),
        AclCommand::Check(args) => block_on(check::run(args)),
    }
}

/// One ACL, as the command prints it.
#[derive(Serialize)]
struct Row<'a> {
    permission: &'static str,
    principal: &'a str,
    operation: &'static str,
    resource_type: &'static str,
    pattern_type: &'static str,
    name: &'a str,
    host: &'a str,
}

impl<'a> From<&'a Acl> for Row<'a> {
    fn from(acl: &'a Acl) -> Self {
        Self {
            permission: acl.permission.name(),
            principal: &acl.principal,
            operation: acl.operation.name(),
            resource_type: acl.resource_type.name(),
            pattern_type: acl.pattern_type.name(),
            name: &acl.name,
            host: &acl.host,
        }
    }
}

/// Prints the ACLs. With a `verb`, a line such as "added 2 ACLs:" comes first.
fn print(output: &Output, verb: Option<&str>, acls: &[Acl]) -> Result<(), Failure> {
    if let Some(verb) = verb {
        output.step(&format!("{verb} {}:", counted(acls.len(), "ACL")));
    }
    let columns =
        ["permission", "principal", "operation", "resource_type", "pattern_type", "name", "host"];
    output.rows(&columns, &acls.iter().map(Row::from).collect::<Vec<_>>())
}

async fn matching_acls(admin: &Admin, filters: &[AclFilter]) -> Result<Vec<Acl>, Failure> {
    let mut acls = admin.acls().list(&AclFilter::default()).await?;
    acls.retain(|acl| filters.iter().any(|filter| filter.matches(acl)));
    Ok(acls)
}

/// Shows the warning `risk` on a terminal if any of `acls` has this `permission`.
fn show_risk_if_any(acls: &[Acl], permission: Permission, risk: Risk) {
    if acls.iter().any(|acl| acl.permission == permission) {
        confirm::show_risk(risk);
    }
}

/// Warns of `--user Group:NAME`, which names a user and not a group.
fn warn_of_groups_as_users(users: &[Principal]) {
    if users.iter().any(|user| user.name().starts_with(GROUP_PREFIX)) {
        warn("--user names a user, even if it begins with Group:; for a group, use --user-group");
    }
}

/// Warns if there are ACLs for user groups (`Group:NAME`), but the cluster does not enforce such
/// ACLs. A failed request is ignored, since only the warning depends on it.
async fn warn_of_unenforced_acls(admin: &Admin, acls: &[Acl]) {
    if acls.iter().any(|acl| acl.group().is_some())
        && let Ok(stored) = admin.users().memberships().await
    {
        warn_unless_enforced(stored.as_ref());
    }
}

/// Warns that a user whose ACLs are removed still has the rights of its groups.
async fn warn_of_memberships(admin: &Admin, users: &[Principal]) {
    let stored =
        admin.users().memberships().await.ok().flatten().filter(|stored| stored.is_enforced);
    if stored.is_some_and(|stored| {
        users.iter().any(|user| stored.groups_of(user.name()).next().is_some())
    }) {
        warn("the user keeps the rights of its groups; purlin user group list --user NAME");
    }
}

async fn add(args: AddArgs) -> Result<(), Failure> {
    let acls = args.acls.to_add().map_err(Failure::Usage)?;
    warn_of_groups_as_users(&args.acls.users());
    let admin = args.cluster.admin().await?;
    let review = AclReview::of(&admin, &acls).await;
    show_risk_if_any(&acls, Permission::Deny, risks::ADD_DENY);
    admin.acls().create(&acls).await.map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    warn_of_unenforced_acls(&admin, &acls).await;
    review.warnings.iter().for_each(|warning| warn(warning));
    let verb = match review.duplicates.len() {
        0 => "added".to_owned(),
        duplicates => format!("{duplicates} existed already; added {} of", acls.len() - duplicates),
    };
    print(&args.cluster.output, Some(&verb), &acls)
}

async fn remove(args: RemoveArgs) -> Result<(), Failure> {
    let filters = args.acls.to_remove().map_err(Failure::Usage)?;
    warn_of_groups_as_users(&args.acls.users());
    let admin = args.cluster.admin_to_change().await?;
    let acls = matching_acls(&admin, &filters).await?;
    let users = args.acls.users();
    if !users.is_empty() {
        warn_of_memberships(&admin, &users).await;
    }
    if acls.is_empty() {
        let next = format!("{SHOW_COMMAND}; a prefix needs --prefix, and a Deny needs --deny");
        return Err(Failure::new("no ACL matches", next));
    }
    // Other ACLs may cover the same resource by a prefix or a wildcard. They stay, and the user is
    // warned, who might otherwise believe that the access has been revoked.
    let widen =
        |filter: &AclFilter| AclFilter { name_match: NameMatch::Selecting, ..filter.clone() };
    let mut others = matching_acls(&admin, &filters.iter().map(widen).collect::<Vec<_>>()).await?;
    others.retain(|acl| !acls.contains(acl));
    if !others.is_empty() {
        let count = counted(others.len(), "ACL");
        warn(&format!("this keeps {count} that also match by another pattern; {SHOW_COMMAND}"));
    }
    if args.dry_run {
        return print(&args.cluster.output, Some("would remove"), &acls);
    }
    show_risk_if_any(&acls, Permission::Allow, risks::REMOVE_ALLOW);
    show_risk_if_any(&acls, Permission::Deny, risks::REMOVE_DENY);
    args.confirm.prompt(&format!("Remove {}?", counted(acls.len(), "ACL")))?;
    admin.acls().delete(&acls).await.map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    print(&args.cluster.output, Some("removed"), &acls)
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let mut filters = args.acls.to_list().map_err(Failure::Usage)?;
    let users = args.acls.users();
    warn_of_groups_as_users(&users);
    let admin = args.cluster.admin().await?;
    if args.inherited {
        let stored = admin.users().memberships().await?.unwrap_or_default();
        let principals: Vec<String> =
            users.iter().flat_map(|user| stored.inherited_principals(user.name())).collect();
        if !principals.is_empty() {
            filters.extend(args.acls.filters(&principals).map_err(Failure::Usage)?);
        }
    }
    let acls = matching_acls(&admin, &filters).await?;
    warn_of_unenforced_acls(&admin, &acls).await;
    print(&args.cluster.output, None, &acls)
}
