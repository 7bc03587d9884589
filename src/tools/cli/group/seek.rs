//! `purlin group seek`: changes the offsets of a group that has no members.

use super::{change_error_converter, group_failure, has_members_failure};
use crate::selection::{self, Selection};
use purlin_admin_api::lag::lag;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use purlin_base::types::text::shell_word;
use purlin_client_core::admin::positions::{PositionReader, partitions_to_reset, skip_ahead};
use purlin_client_core::admin::{SHARE, TopicPartition};
use purlin_client_core::{Admin, StartAt, requests};
use purlin_records::time::start_at;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use serde::Serialize;
use std::collections::BTreeMap;

/// Flags of `group seek`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin group seek billing --to earliest\n  \
    purlin group seek billing --to @-1h --topic orders\n  \
    purlin group seek billing --to +1 --topic orders:3\n  \
    purlin group seek billing --to 1200 --topic orders:3 --dry-run")]
pub(crate) struct SeekArgs {
    /// The group
    #[arg(value_name = "GROUP")]
    group: String,
    /// New position: earliest, latest, an offset, +N to skip N past the committed offset, -N for
    /// the last N records, or @TIMESTAMP (milliseconds, a date, or a span before now such as @-1h)
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    to: String,
    /// Only in this topic, or in some partitions of it; may be repeated
    /// [default: all that the group has committed]
    #[arg(short = 't', long = "topic", value_name = "TOPIC[:N,…]")]
    topics: Vec<String>,
    /// The group is a share group; needed only if it does not exist yet
    #[arg(long)]
    share: bool,
    /// Show what would change, change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// One partition in the command's output.
#[derive(Serialize)]
struct SeekRow {
    topic: String,
    partition: i32,
    /// The group's previous offset, if it had one.
    from: Option<i64>,
    to: i64,
    /// The lag at the new offset, or `None` if the partition's offsets could not be read.
    lag: Option<i64>,
    /// Whether the offset was changed. It is false in a dry run.
    moved: bool,
}

pub(super) async fn run(args: SeekArgs) -> Result<(), Failure> {
    let start = start_at(&args.to, SystemClock.now())
        .map_err(|why| Failure::Usage(format!("--to: {why}")))?;
    let topics = Selection::parse_all(&args.topics)?;
    let admin = args.cluster.admin_to_change().await?;
    let group = args.group.as_str();
    if group.is_empty() {
        return Err(Failure::Usage("a group needs a name".to_owned()));
    }
    let is_share = match admin.describe_group(group).await {
        Ok(info) if args.share && info.kind != SHARE => {
            let cause = format!("'{group}' is a {} group, not a share group", info.kind);
            return Err(Failure::new(cause, "leave --share out"));
        }
        Ok(info) if !info.members.is_empty() => {
            return Err(has_members_failure(group, Some(info.members.len())));
        }
        Ok(info) => info.kind == SHARE,
        // With topics named, a group can be given its offsets before it first reads.
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && !topics.is_empty() => {
            args.share
        }
        Err(error) => return Err(group_failure(&admin, group, error, Failure::from).await),
    };
    let committed = positions(&admin, group, is_share).await?;
    let selected_partitions = selected_partitions(&admin, &topics, committed.keys()).await?;
    if selected_partitions.is_empty() {
        return Err(Failure::new(
            format!("group '{group}' has committed nothing yet"),
            format!(
                "purlin group seek {} --to {} --topic TOPIC",
                shell_word(group),
                shell_word(&args.to)
            ),
        ));
    }
    let mut offsets: BTreeMap<TopicPartition, Offset> = BTreeMap::new();
    for (topic, partitions) in &selected_partitions {
        if let StartAt::Offset(count) = start
            && args.to.trim().starts_with('+')
        {
            offsets.extend(advanced_offsets(&admin, &committed, topic, partitions, count.0).await?);
            continue;
        }
        let resolved = admin.find_offsets(topic, partitions, start).await?;
        offsets.extend(resolved.into_iter().map(|(number, to)| ((topic.clone(), number), to)));
    }
    crate::confirm::show_risk(purlin_admin_api::risks::RESET_OFFSETS);
    let result = match (args.dry_run, is_share) {
        (true, _) => Ok(()),
        (false, true) => admin.seek_share_group(group, &offsets).await,
        (false, false) => admin.commit(group, &offsets).await,
    };
    if let Err(error) = result {
        return Err(group_failure(&admin, group, error, change_error_converter(group)).await);
    }
    let positions = PositionReader::new(&admin);
    let mut rows = Vec::new();
    for (topic_partition, to) in offsets {
        let range = positions.range(&topic_partition).await;
        let from = committed.get(&topic_partition).copied().flatten();
        rows.push(SeekRow {
            from: from.map(|from| from.0),
            to: to.0,
            lag: range.map(|(start, end)| lag(to, start, end)),
            topic: topic_partition.0,
            partition: topic_partition.1,
            moved: !args.dry_run && from != Some(to),
        });
    }
    args.cluster.output.rows(&["topic", "partition", "from", "to", "lag", "moved"], &rows)
}

/// A consumer group's committed offsets, or a share group's start offsets. The value is `None` if
/// the share group has not fetched from the partition yet.
type Positions = BTreeMap<TopicPartition, Option<Offset>>;

async fn positions(admin: &Admin, group: &str, is_share: bool) -> Result<Positions, Failure> {
    if !is_share {
        let committed = admin.committed(group).await?;
        return Ok(committed
            .into_iter()
            .map(|(topic_partition, entry)| (topic_partition, Some(entry.offset)))
            .collect_tree());
    }
    let share_offsets = requests::default_if_no_group(admin.share_offsets(group).await)?;
    Ok(share_offsets
        .into_iter()
        .map(|(topic_partition, entry)| (topic_partition, entry.start))
        .collect_tree())
}

/// The offsets `count` past the committed ones, but within the log.
async fn advanced_offsets(
    admin: &Admin,
    committed: &Positions,
    topic: &str,
    partitions: &[i32],
    count: i64,
) -> Result<Vec<(TopicPartition, Offset)>, Failure> {
    let ranges = admin.offsets(topic).await?;
    let skip = |partition: &i32| {
        let topic_partition = (topic.to_owned(), *partition);
        let from = committed.get(&topic_partition).copied().flatten().ok_or_else(|| {
            Failure::new(
                format!("+{count} needs a committed offset, and {topic}:{partition} has none"),
                "an absolute offset, or --topic TOPIC:N for the partitions that have one",
            )
        })?;
        let range = ranges.get(partition).ok_or_else(|| {
            Failure::new(format!("{topic}:{partition} has no leader"), "purlin cluster health")
        })?;
        Ok((topic_partition, skip_ahead(from, count, *range)))
    };
    partitions.iter().map(skip).collect()
}

/// The partitions to change, by topic: those named, or else those in which the group has offsets.
async fn selected_partitions(
    admin: &Admin,
    topics: &[Selection],
    committed: impl Iterator<Item = &TopicPartition>,
) -> Result<BTreeMap<String, Vec<i32>>, Failure> {
    if !topics.is_empty() {
        return selection::resolve(admin, topics).await;
    }
    let existing = admin.all_topics().await?;
    Ok(partitions_to_reset(&existing, committed))
}
