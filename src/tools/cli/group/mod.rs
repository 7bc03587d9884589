//! `purlin group`: the commands for consumer groups and share groups. A group's "position" is how
//! far behind it is: its lag, the age of the next record that it will read, and the number of
//! offsets that were deleted before it read them.

mod alter;
mod describe;
mod redrive;
mod seek;

use super::confirm::Confirm;
use super::coordinated::CoordinatedKind;
use super::selection::Selection;
use futures::StreamExt as _;
use purlin_admin_api::lag::GroupPosition;
use purlin_admin_api::risks;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::text::shell_word;
use purlin_client_core::admin::positions::PositionReader;
use purlin_client_core::admin::{GroupListing, SHARE, TopicPartition};
use purlin_client_core::redrive::{Waiting, is_own_group};
use purlin_client_core::{Admin, Error};
use purlin_records::spelling::did_you_mean;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;
use serde::Serialize;

/// How many groups' offsets `group list` requests at a time.
const CONCURRENT_REQUESTS: usize = 16;

/// Commands about consumer groups and share groups.
#[derive(Debug, clap::Subcommand)]
pub(super) enum GroupCommand {
    /// List groups
    List(ListArgs),
    /// Show the offsets, lag and members of groups, and why they are behind
    Describe(describe::DescribeArgs),
    /// Change the configs of a group, also before it exists
    Alter(alter::AlterArgs),
    /// Change the offsets of a group that has no members
    Seek(seek::SeekArgs),
    /// Send a share group's dead letters back to their source topics, each once
    Redrive(redrive::RedriveArgs),
    /// Delete groups, or only their offsets in some topics
    #[command(after_help = "Examples:\n  \
        purlin group delete billing\n  \
        purlin group delete billing --topic returns  # only the offsets in this topic")]
    Delete(DeleteArgs),
}

/// Flags of `group list`.
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// Include the groups in which redrives keep their progress
    #[arg(long)]
    internal: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `group delete`.
#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    /// Names of the groups
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Delete only the committed offsets in this topic, or in some partitions of it; may be
    /// repeated
    #[arg(short = 't', long = "topic", value_name = "TOPIC[:N,…]")]
    topics: Vec<String>,
    /// Nothing to do when a group does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn run(command: GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::List(args) => block_on(list(args)),
        GroupCommand::Describe(args) => block_on(describe::run(args)),
        GroupCommand::Alter(args) => block_on(alter::run(args)),
        GroupCommand::Redrive(args) => block_on(redrive::run(args)),
        GroupCommand::Seek(args) => block_on(seek::run(args)),
        GroupCommand::Delete(args) => block_on(delete(args)),
    }
}

/// One row of `group list`.
#[derive(Serialize)]
struct GroupRow {
    group: String,
    /// The group's type, such as `consumer` (the broker assigns the partitions), `classic` (a
    /// member assigns them) or `share`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// The protocol type, such as `consumer` or `connect`. It is empty if the group only has
    /// offsets.
    protocol: String,
    state: Option<String>,
    /// The node id of the group's coordinator.
    coordinator: i32,
    /// The number of partitions in which the group has offsets.
    partitions: Option<usize>,
    /// The totals over all partitions that the group reads.
    #[serde(flatten)]
    position: GroupPosition,
    /// How many dead letters wait for a redrive. Only a share group has these fields.
    #[serde(flatten)]
    dead_letters: Option<Waiting>,
}

/// The table columns for these positions: `lag` always, and the others only if a row has something
/// to show there.
fn position_columns(rows: impl Iterator<Item = GroupPosition>) -> Vec<&'static str> {
    let rows = Vec::from_iter(rows);
    let column =
        |name, is_shown: fn(&GroupPosition) -> bool| rows.iter().any(is_shown).then_some(name);
    let columns = [
        Some("lag"),
        column("lag_at_least", |row| row.lag_at_least.is_some()),
        column("age", |row| row.known_lag() > Some(0) && row.age_ms.is_some()),
        column("deleted_unread", |row| row.deleted_unread > Some(0)),
    ];
    columns.into_iter().flatten().collect()
}

/// The position of a share group, which has a lag but no age or count of deleted unread records.
fn share_position(lag: Option<i64>) -> GroupPosition {
    GroupPosition { lag, ..GroupPosition::default() }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    // This is an error if a partition of the groups' internal topic has no leader. It is returned
    // only after the other groups have been printed.
    let completeness = CoordinatedKind::Groups.ensure_complete(&admin).await;
    let mut groups = admin.list_groups().await?;
    groups.retain(|listed| args.internal || !is_own_group(&listed.group));
    let positions = PositionReader::new(&admin);
    let row = async |group: GroupListing| {
        let mut dead_letters = None;
        // A group may be deleted after it was listed, so errors leave its columns empty.
        let (partitions, position) = if group.kind.as_deref() == Some(SHARE) {
            dead_letters = Some(admin.share_state().dead_letters(&group.group).await);
            let shared = admin.share_offsets(&group.group).await.ok();
            let lags = shared.iter().flatten().filter_map(|(_, entry)| entry.lag);
            let lag = lags.reduce(|sum, lag| sum + lag);
            (shared.map(|all| all.len()), share_position(lag))
        } else {
            let members = (group.state.as_deref() == Some("Empty")).then_some(&[][..]);
            let known = positions.of(&group.group, members).await.ok();
            let commits = known.as_ref().map(|known| {
                known.partitions.values().filter(|partition| partition.committed.is_some()).count()
            });
            (commits, known.map(|known| known.total()).unwrap_or_default())
        };
        GroupRow {
            group: group.group,
            kind: group.kind,
            protocol: group.protocol,
            state: group.state,
            coordinator: group.coordinator.0,
            partitions,
            position,
            dead_letters,
        }
    };
    let rows = futures::stream::iter(groups).map(&row).buffered(CONCURRENT_REQUESTS);
    let rows: Vec<GroupRow> = rows.collect().await;
    let mut columns = vec!["group", "type", "state", "coordinator", "partitions"];
    columns.extend(position_columns(rows.iter().map(|row| row.position)));
    for row in &rows {
        let letters = row.dead_letters.as_ref().filter(|letters| letters.topic.is_some());
        let Some(letters) = letters else { continue };
        if !columns.contains(&"dead_letters_to_redrive") {
            columns.push("dead_letters_to_redrive");
        }
        if let (None, Some(summary)) = (letters.count, letters.summary()) {
            purlin_terminal::failure::warn(&format!(
                "group '{}': {summary}",
                printable(&row.group)
            ));
        }
    }
    args.cluster.output.rows(&columns, &rows)?;
    completeness
}

/// One row of the output of `group delete`.
#[derive(Serialize)]
struct DeletedRow<'a> {
    group: &'a str,
    /// Whether the group, or with `--topic` any of its offsets, was deleted.
    deleted: bool,
}

async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let topics = Selection::parse_all(&args.topics)?;
    let admin = args.cluster.admin_to_change().await?;
    let is_named = |listed: &GroupListing| args.groups.contains(&listed.group);
    if super::confirm::is_stderr_terminal()
        && admin.list_groups().await.ok().is_none_or(|all| all.iter().any(is_named))
    {
        args.confirm.confirm_risk(risks::DELETE_GROUP, "Continue?")?;
    }
    let mut rows = Vec::new();
    let mut last_failure = None;
    for group in &args.groups {
        let deleted = delete_one(&admin, group, &topics, &args).await;
        rows.push(DeletedRow { group, deleted: matches!(deleted, Ok(true)) });
        // A failure to delete one group does not stop the deletion of the others.
        if let Err(failure) = deleted
            && let Some(earlier) = last_failure.replace(failure)
        {
            earlier.report();
        }
    }
    let printed = args.cluster.output.steps(&rows);
    last_failure.map_or(printed, Err)
}

/// Deletes a group, or only its offsets in `topics` if any are given. Returns false if there was
/// nothing to delete and `--if-exists` is set.
async fn delete_one(
    admin: &Admin,
    group: &str,
    topics: &[Selection],
    args: &DeleteArgs,
) -> Result<bool, Failure> {
    let printable_name = printable(group);
    let if_exists = args.if_exists;
    let mut existed = true;
    let deleted = if topics.is_empty() {
        admin.delete_group(group).await
    } else if admin.describe_share_group(group).await.is_ok() {
        if topics.iter().any(|selection| !selection.partitions.is_empty()) {
            return Err(Failure::new(
                format!(
                    "'{printable_name}' is a share group, whose offsets are deleted by whole topics"
                ),
                format!("--topic TOPIC, or purlin group seek {}", shell_word(group)),
            ));
        }
        let known = admin.share_offsets(group).await?.into_keys();
        let is_chosen =
            |(topic, _): &TopicPartition| topics.iter().any(|chosen| chosen.topic == *topic);
        let mut chosen: Vec<String> = known.filter(is_chosen).map(|(topic, _)| topic).collect();
        chosen.dedup();
        existed = !chosen.is_empty();
        if !existed && !if_exists {
            return Err(Failure::new(
                format!("group '{printable_name}' has no offsets there"),
                format!("purlin group describe {}", shell_word(group)),
            ));
        }
        if existed { admin.delete_share_offsets(group, &chosen).await } else { Ok(()) }
    } else {
        let committed = admin.committed(group).await?;
        let is_chosen = |(topic, partition): &TopicPartition| {
            topics.iter().any(|selection| selection.has(topic, *partition))
        };
        let chosen: Vec<_> = committed.into_keys().filter(is_chosen).collect();
        if chosen.is_empty() && !if_exists {
            return Err(Failure::new(
                format!("group '{printable_name}' has committed nothing there"),
                format!("purlin group describe {}", shell_word(group)),
            ));
        }
        existed = !chosen.is_empty();
        if existed { admin.delete_offsets(group, &chosen).await } else { Ok(()) }
    };
    match deleted {
        Ok(()) if topics.is_empty() => {
            args.cluster.output.step(&format!("group '{printable_name}' is deleted"))
        }
        Ok(()) => args
            .cluster
            .output
            .step(&format!("group '{printable_name}' has forgotten its offsets there")),
        Err(error) if if_exists && error.code() == Some(ErrorCode::GroupIdNotFound) => {
            existed = false
        }
        Err(error) => {
            return Err(group_failure(admin, group, error, change_error_converter(group)).await);
        }
    }
    Ok(existed)
}

/// Returns a function that converts the error of a request that changes a group into a failure. The
/// failure's advice names the command that shows the group.
fn change_error_converter(group: &str) -> impl FnOnce(Error) -> Failure {
    let show_command = format!("purlin group describe {}", shell_word(group));
    move |error| Failure::of_change(error, &show_command)
}

/// Converts an error about a group into a failure with advice. `fallback` converts the errors that
/// are not specific to groups.
async fn group_failure(
    admin: &Admin,
    group: &str,
    error: Error,
    fallback: impl FnOnce(Error) -> Failure,
) -> Failure {
    match error.code() {
        Some(ErrorCode::GroupIdNotFound) => {
            let known = admin.list_groups().await.unwrap_or_default();
            let suggestion =
                did_you_mean(group, known.iter().map(|listing| listing.group.as_str()));
            let group = printable(group);
            Failure::new(format!("group '{group}' does not exist{suggestion}"), "purlin group list")
        }
        // A commit from a non-member gets `UnknownMemberId` if the group has members.
        Some(ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId) => {
            has_members_failure(group, None)
        }
        Some(ErrorCode::GroupSubscribedToTopic) => Failure::new(
            format!("group '{group}' has members that read this topic"),
            format!(
                "stop them first; purlin group describe {} --members shows them",
                shell_word(group)
            ),
        ),
        _ => fallback(error),
    }
}

/// The failure for changing a group that has members, which would go on reading from their own
/// offsets.
fn has_members_failure(group: &str, count: Option<usize>) -> Failure {
    let members = match count {
        Some(count) => purlin_terminal::text::counted(count, "member"),
        None => "members".to_owned(),
    };
    Failure::new(
        format!("group '{group}' has {members}, and cannot be changed while they read"),
        format!(
            "stop them first (one that was killed stays for its session, 45 s unless set otherwise); \
             purlin group describe {} --members shows them",
            shell_word(group)
        ),
    )
}
