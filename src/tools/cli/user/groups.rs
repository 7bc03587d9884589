//! `purlin user group …`: manages access groups, which are the groups of users that ACLs name. A
//! *membership* says that one user belongs to one such group.

use crate::confirm;
use purlin_admin_api::risks;
use purlin_base::ordered::SortDyn as _;
use purlin_client_core::Admin;
use purlin_records::spelling::did_you_mean;
use purlin_security::access::{
    GROUP_PREFIX, Membership, MembershipList, check_group_name, check_member_name,
};
use purlin_settings::broker::ACL_GROUPS_ENABLE;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::printable;
use purlin_terminal::text::counted;
use std::collections::BTreeSet;

/// The command that shows the current state, which error messages suggest.
const SHOW_COMMAND: &str = "purlin user group list";
const COLUMNS: [&str; 2] = ["group", "user"];

/// Commands about groups of users.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum GroupCommand {
    /// Add users to a group; the group exists as long as it has members
    #[command(after_help = "Examples:\n  \
        purlin user group add devs alice bob")]
    Add(MemberArgs),
    /// Remove users from a group; open connections follow at once
    #[command(after_help = "Examples:\n  \
        purlin user group remove devs bob")]
    Remove(MemberArgs),
    /// List the stored memberships; those in tokens are not among them
    #[command(after_help = "Examples:\n  \
        purlin user group list devs\n  \
        purlin user group list --user alice")]
    List(ListArgs),
}

/// Flags of `user group add` and `user group remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct MemberArgs {
    /// The group's name; ACLs call it Group:NAME
    #[arg(value_name = "NAME", value_parser = group_name)]
    name: String,
    /// The names of users, who may also log in with tokens or certificates
    #[arg(value_name = "USER", required = true, value_parser = member_name)]
    users: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `user group list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Only this group
    #[arg(value_name = "NAME", value_parser = group_name)]
    name: Option<String>,
    /// Only the groups of this user
    #[arg(short = 'u', long, value_name = "NAME", value_parser = member_name)]
    user: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Accepts `devs` and `Group:devs`.
pub(crate) fn group_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix(GROUP_PREFIX).unwrap_or(text);
    check_group_name(name).map(|()| name.to_owned())
}

/// Accepts `alice` and `User:alice`.
fn member_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("User:").unwrap_or(text);
    check_member_name(name).map(|()| name.to_owned())
}

/// Warns if the cluster does not enforce ACLs for groups. `stored` is the cluster's list of
/// memberships, or `None` if the cluster cannot store memberships.
pub(crate) fn warn_unless_enforced(stored: Option<&MembershipList>) {
    match stored {
        Some(list) if list.is_enforced => {}
        Some(_) => warn(&format!(
            "ACLs for groups match nobody until you run purlin cluster config set {ACL_GROUPS_ENABLE}=true"
        )),
        None => {
            warn("ACLs for groups match nobody here; they need Purlin with a finalized upgrade")
        }
    }
}

pub(super) fn run(command: GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::Add(args) => block_on(add(args)),
        GroupCommand::Remove(args) => block_on(remove(args)),
        GroupCommand::List(args) => block_on(list(args)),
    }
}

/// Fetches the group memberships that the cluster stores. Fails if it cannot store any.
async fn stored(admin: &Admin) -> Result<MembershipList, Failure> {
    admin.users().memberships().await?.ok_or_else(|| {
        let next = "upgrade every node, then run purlin cluster upgrade finalize";
        Failure::new("this cluster cannot store the memberships of groups", next)
    })
}

impl MemberArgs {
    /// One membership of the group for each distinct user, sorted by user.
    fn memberships(&self) -> Vec<Membership> {
        let mut users = BTreeSet::new();
        users.extend(&self.users);
        let to_membership =
            |user: &String| Membership { user: user.clone(), group: self.name.clone() };
        users.into_iter().map(to_membership).collect()
    }

    /// Prints the memberships under a heading that begins with `verb`.
    fn print(&self, verb: &str, memberships: &[Membership]) -> Result<(), Failure> {
        self.cluster.output.step(&format!("{verb} {}:", counted(memberships.len(), "membership")));
        self.cluster.output.rows(&COLUMNS, memberships)
    }
}

async fn add(args: MemberArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let existing = stored(&admin).await?;
    let additions = args.memberships();
    // A comma suggests that several users were given as one, so it gets a warning. A name with `=`
    // is exempt, because it may be a certificate's distinguished name, in which commas are normal.
    if let Some(list) = args.users.iter().find(|user| user.contains(',') && !user.contains('=')) {
        warn(&format!("'{}' is taken as one user; separate several by spaces", printable(list)));
    }
    confirm::show_risk(risks::ADD_MEMBER);
    admin
        .users()
        .add_memberships(&additions)
        .await
        .map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    warn_unless_enforced(Some(&existing));
    let verb = match additions
        .iter()
        .filter(|membership| existing.memberships.binary_search(membership).is_ok())
        .count()
    {
        0 => "added".to_owned(),
        duplicates => {
            format!("{duplicates} existed already; added {} of", additions.len() - duplicates)
        }
    };
    args.print(&verb, &additions)
}

async fn remove(args: MemberArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let existing = stored(&admin).await?.memberships;
    let removals = args.memberships();
    // Nothing is removed if a name is unknown, because a misspelled name would otherwise seem to be
    // removed while the real user keeps the group's rights.
    if let Some(Membership { user, group }) =
        removals.iter().find(|membership| existing.binary_search(membership).is_err())
    {
        let members = existing
            .iter()
            .filter(|membership| membership.group == *group)
            .map(|membership| &*membership.user);
        let hint = did_you_mean(user, members);
        let user = printable(user);
        let group = printable(group);
        let cause = format!(
            "user '{user}' is not a stored member of '{group}', so nothing was removed{hint}"
        );
        return Err(Failure::new(cause, SHOW_COMMAND));
    }
    confirm::show_risk(risks::REMOVE_MEMBER);
    admin
        .users()
        .remove_memberships(&removals)
        .await
        .map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    args.print("removed", &removals)
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let mut list = stored(&args.cluster.admin().await?).await?;
    if !list.memberships.is_empty() {
        warn_unless_enforced(Some(&list));
    }
    list.memberships.retain(|Membership { user, group }| {
        args.name.as_ref().is_none_or(|filter| filter == group)
            && args.user.as_ref().is_none_or(|filter| filter == user)
    });
    list.memberships.sort_dyn_by(|a, b| (&a.group, &a.user).cmp(&(&b.group, &b.user)));
    args.cluster.output.rows(&COLUMNS, &list.memberships)
}
