//! `purlin group describe`: shows a group's offsets, lag and members, and says why it is behind.

use super::{group_failure, position_columns, share_position};
use purlin_admin_api::lag::GroupPosition;
use purlin_client_core::Admin;
use purlin_client_core::admin::causes::{self, Explanation};
use purlin_client_core::admin::positions::{GroupPositions, PositionReader, owners};
use purlin_client_core::admin::streams::{self, MemberTasks, STREAMS};
use purlin_client_core::admin::{GroupInfo, GroupMember, SHARE, TopicPartition};
use purlin_client_core::redrive::Waiting;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{printable, table};
use purlin_terminal::text::counted;
use serde::Serialize;
use std::collections::BTreeMap;

/// Flags of `group describe`.
#[derive(Debug, clap::Args)]
pub(crate) struct DescribeArgs {
    /// Names of the groups
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Show a table of members, rather than of partitions; JSON has both
    #[arg(short = 'm', long)]
    members: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Serialize)]
struct Description {
    group: String,
    #[serde(rename = "type")]
    kind: &'static str,
    state: String,
    assignor: Option<String>,
    coordinator: i32,
    /// The group's lag and related figures, over all partitions that it reads.
    #[serde(flatten)]
    total: GroupPosition,
    /// Why the group is behind. It is empty for a share group.
    #[serde(flatten)]
    explanation: Explanation,
    /// How many dead letters wait for a redrive. Only a share group has these fields.
    #[serde(flatten)]
    dead_letters: Option<Waiting>,
    partitions: Vec<PartitionRow>,
    members: Vec<MemberRow>,
    /// The configs that are set on the group. Only a share group lists them.
    #[serde(skip_serializing_if = "Option::is_none")]
    configs: Option<Vec<ConfigRow>>,
}

#[derive(Serialize)]
struct ConfigRow {
    key: String,
    value: Option<String>,
}

/// The fields of a partition that only a share group has.
#[derive(Serialize)]
struct ShareFields {
    /// The group has finished every record before this offset.
    start_offset: Option<i64>,
    /// How many members fetch from the partition.
    members: usize,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    /// The next offset to be read.
    committed: Option<i64>,
    log_start_offset: Option<i64>,
    log_end_offset: Option<i64>,
    /// The group's lag and related figures in this partition.
    #[serde(flatten)]
    position: GroupPosition,
    /// The client id of the member that owns the partition. `host` and `member` describe it too.
    client: Option<String>,
    host: Option<String>,
    member: Option<String>,
    #[serde(flatten)]
    shared: Option<ShareFields>,
}

#[derive(Serialize)]
struct MemberRow {
    member: String,
    client: String,
    host: String,
    /// The `group.instance.id` of a static member.
    instance: Option<String>,
    /// The assigned partitions, as `TOPIC:0,3` for each topic.
    partitions: Vec<String>,
    /// The member's target assignment, while it differs from the current one.
    target: Option<Vec<String>>,
    /// The member's tasks, in a streams group.
    #[serde(flatten)]
    tasks: Option<MemberTasks>,
}

pub(super) async fn run(args: DescribeArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let positions = PositionReader::new(&admin);
    let mut descriptions = Vec::new();
    for group in &args.groups {
        let info = match admin.describe_group(group).await {
            Ok(info) => info,
            Err(error) => return Err(group_failure(&admin, group, error, Failure::from).await),
        };
        descriptions.push(describe(&admin, &positions, info).await?);
    }
    args.cluster.output.each(&descriptions, |description| as_text(description, args.members))
}

/// Builds a row for each partition that a consumer group has committed in, or has assigned to a
/// member.
fn consumer_rows(positions: &GroupPositions, info: &GroupInfo) -> Vec<PartitionRow> {
    let owners = owners(&info.members);
    let rows = positions.partitions.iter().map(|(topic_partition, known)| {
        let owner = owners.get(topic_partition);
        PartitionRow {
            topic: topic_partition.0.clone(),
            partition: topic_partition.1,
            committed: known.committed.map(|offset| offset.0),
            log_start_offset: known.range.map(|(start, _)| start.0),
            log_end_offset: known.range.map(|(_, end)| end.0),
            position: known.position(),
            client: owner.map(|owner| owner.client_id.clone()),
            host: owner.map(|owner| owner.host.clone()),
            member: owner.map(|owner| owner.id.clone()),
            shared: None,
        }
    });
    rows.collect()
}

async fn share_rows(
    admin: &Admin,
    positions: &PositionReader<'_>,
    info: &GroupInfo,
) -> Result<Vec<PartitionRow>, Failure> {
    let mut partitions = Vec::new();
    for (topic_partition, share_offset) in admin.share_offsets(&info.group).await? {
        let range = positions.range(&topic_partition).await;
        let members = info
            .members
            .iter()
            .filter(|member| member.partitions.contains(&topic_partition))
            .count();
        partitions.push(PartitionRow {
            topic: topic_partition.0,
            partition: topic_partition.1,
            committed: None,
            log_start_offset: range.map(|(start, _)| start.0),
            log_end_offset: range.map(|(_, end)| end.0),
            position: share_position(share_offset.lag),
            client: None,
            host: None,
            member: None,
            shared: Some(ShareFields {
                start_offset: share_offset.start.map(|start| start.0),
                members,
            }),
        });
    }
    Ok(partitions)
}

async fn describe(
    admin: &Admin,
    positions: &PositionReader<'_>,
    info: GroupInfo,
) -> Result<Description, Failure> {
    let mut configs = None;
    let mut dead_letters = None;
    let mut explanation = Explanation::default();
    let (partitions, total) = if info.kind == SHARE {
        // Reading configs needs its own permission, so a failure only leaves them out.
        configs = admin.describe_group_configs(&info.group).await.ok().map(|all| {
            let set = all.into_iter().filter(|entry| entry.source == "group");
            set.map(|entry| ConfigRow { key: entry.name, value: entry.value }).collect()
        });
        dead_letters = Some(admin.share_state().dead_letters(&info.group).await);
        let rows = share_rows(admin, positions, &info).await?;
        let known = rows.iter().map(|row| row.position).filter(|position| position.lag.is_some());
        let total = GroupPosition::total(known);
        (rows, total)
    } else {
        let positions = positions.of(&info.group, Some(info.members.as_slice())).await?;
        explanation = causes::explain(admin, admin.holds(), &info, &positions).await;
        (consumer_rows(&positions, &info), positions.total())
    };
    if let Some(not_ready_reason) = streams::not_ready_reason(admin, &info).await {
        purlin_terminal::failure::warn(&not_ready_reason);
    }
    let mut tasks = streams::tasks(admin, &info).await?;
    let member = |member: GroupMember| MemberRow {
        tasks: tasks.remove(&member.id),
        member: member.id,
        client: member.client_id,
        host: member.host,
        instance: member.instance_id,
        partitions: format_by_topic(&member.partitions),
        target: member.target.as_deref().map(format_by_topic),
    };
    Ok(Description {
        group: info.group,
        kind: info.kind,
        state: info.state,
        assignor: (!info.assignor.is_empty()).then_some(info.assignor),
        coordinator: info.coordinator.0,
        total,
        explanation,
        dead_letters,
        partitions,
        members: info.members.into_iter().map(member).collect(),
        configs,
    })
}

/// Formats partitions as one entry per topic, such as `orders:0,3`.
fn format_by_topic(partitions: &[TopicPartition]) -> Vec<String> {
    let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition.to_string());
    }
    topics.iter().map(|(topic, numbers)| format!("{topic}:{}", numbers.join(","))).collect()
}

/// Formats a group. With `members`, the table lists its members instead of its partitions.
fn as_text(description: &Description, members: bool) -> Result<String, Failure> {
    let GroupPosition { lag, lag_at_least, deleted_unread, .. } = description.total;
    let has_partitions = description.kind != SHARE && !description.partitions.is_empty();
    let lag = match (lag, lag_at_least) {
        (Some(lag), _) => Some(format!(", lag {lag}")),
        (None, Some(lag)) => Some(format!(", lag at least {lag}")),
        (None, None) => has_partitions.then(|| ", lag unknown".to_owned()),
    };
    let deleted =
        deleted_unread.filter(|count| *count > 0).map(|count| format!(", {count} deleted unread"));
    let lag: String = lag.into_iter().chain(deleted).collect();
    let mut text = format!(
        "group {} ({}, {}, {}, coordinator {}{lag})\n",
        printable(&description.group),
        description.kind,
        printable(&description.state),
        counted(description.members.len(), "member"),
        description.coordinator,
    );
    if let Some(summary) = description.dead_letters.as_ref().and_then(Waiting::summary) {
        text.push_str(&format!("{summary}\n"));
    }
    if members {
        if !description.members.is_empty() {
            let mut columns = match description.kind {
                STREAMS => vec!["member", "process", "host", "active_tasks", "standby_tasks"],
                _ => vec!["member", "client", "host", "partitions"],
            };
            // These columns are usually empty, so they are shown only if a member has a value.
            if description.members.iter().any(|row| row.target.is_some()) {
                columns.push("target");
            }
            if description.members.iter().any(|row| row.instance.is_some()) {
                columns.push("instance");
            }
            text.push_str(&format!("\n{}", table(&columns, &description.members)?));
        }
    } else if description.kind == SHARE {
        if !description.partitions.is_empty() {
            let columns =
                ["topic", "partition", "start_offset", "log_end_offset", "lag", "members"];
            text.push_str(&format!("\n{}", table(&columns, &description.partitions)?));
        }
        if let Some(configs) = description.configs.as_ref().filter(|all| !all.is_empty()) {
            text.push_str(&format!("\n{}", table(&["key", "value"], configs)?));
        }
    } else if !description.partitions.is_empty() {
        let mut columns = vec!["topic", "partition", "committed", "log_end_offset"];
        columns.extend(position_columns(description.partitions.iter().map(|row| row.position)));
        if !description.members.is_empty() {
            columns.extend(["client", "host", "member"]);
        }
        text.push_str(&format!("\n{}", table(&columns, &description.partitions)?));
    }
    Ok(text + &explanation_text(&description.explanation))
}

/// Formats the causes and notes. They follow the table, where a long one cannot push them off the
/// screen.
fn explanation_text(explanation: &Explanation) -> String {
    let mut text = String::new();
    for cause in &explanation.causes {
        text.push_str(&format!("\nbehind: {}\n  {}\n", cause.message, cause.advice));
        if let Some(command) = &cause.command {
            text.push_str(&format!("  {command}\n"));
        }
    }
    for note in &explanation.notes {
        text.push_str(&format!("\nnote: {note}\n"));
    }
    text
}
