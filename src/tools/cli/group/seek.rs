//! `purlin group seek`: changes the offsets of a group that has no members.

use super::{change_error_converter, group_failure, has_members_failure};
use crate::selection::{self, Selection};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use purlin_base::types::text::shell_word;
use purlin_client_core::admin::reset::{self, Current, Plan, Target};
use purlin_client_core::admin::{SHARE, TopicPartition};
use purlin_client_core::{Admin, StartAt, requests};
use purlin_records::time::start_at;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::progress::note;
use purlin_terminal::text::counted;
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
    /// the last N records, or @TIMESTAMP (milliseconds, a date in UTC unless it names an offset, or a
    /// span before now such as @-1h)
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
    let now = SystemClock.now();
    let target = match start_at(&args.to, now) {
        Ok(StartAt::Offset(count)) if args.to.trim().starts_with('+') => Target::Skip(count.0),
        Ok(start) => Target::At(start),
        Err(why) => return Err(Failure::Usage(format!("--to: {why}"))),
    };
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
    let selected_partitions = match topics.is_empty() {
        true => default_partitions(&admin, &committed).await?,
        false => selection::resolve(&admin, &topics).await?,
    };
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
    let current: Current = committed
        .into_iter()
        .filter_map(|(topic_partition, offset)| Some((topic_partition, offset?)))
        .collect_tree();
    let plan = Plan::new(&admin, &current, &selected_partitions, target).await;
    let plan = plan.map_err(plan_failure)?;
    crate::confirm::show_risk(purlin_admin_api::risks::RESET_OFFSETS);
    if let Target::At(StartAt::Timestamp(time)) = target
        && let Ok(time) = jiff::Timestamp::from_millisecond(time.0)
    {
        note(&format!("the time is {}", time.strftime("%Y-%m-%d %H:%M:%S%.f UTC")));
    }
    if let Some(warning) = target.warning(now) {
        warn(&warning);
    }
    let offsets = plan.offsets();
    let result = match (args.dry_run, is_share) {
        (true, _) => Ok(()),
        (false, true) => admin.seek_share_group(group, &offsets).await,
        (false, false) => admin.reset_offsets(group, &offsets).await,
    };
    if let Err(error) = result {
        return Err(group_failure(&admin, group, error, change_error_converter(group)).await);
    }
    let rows = Vec::from_iter(plan.moves.iter().map(|one| SeekRow {
        topic: one.topic.clone(),
        partition: one.partition,
        from: one.from.map(|from| from.0),
        to: one.to.0,
        lag: one.lag(),
        moved: !args.dry_run && one.from != Some(one.to),
    }));
    args.cluster.output.rows(&["topic", "partition", "from", "to", "lag", "moved"], &rows)?;
    // A share group has finished some records past its offset, so the counts would be wrong.
    if !is_share {
        let prefix = if args.dry_run { "without --dry-run, " } else { "" };
        note(&format!("{prefix}{}", plan.summary()));
    }
    Ok(())
}

/// The partitions in which the group has offsets. It says which topics have others too.
async fn default_partitions(
    admin: &Admin,
    committed: &Positions,
) -> Result<BTreeMap<String, Vec<i32>>, Failure> {
    let existing = admin.all_topics().await?;
    let chosen = reset::default_partitions(&existing, committed.keys());
    for (topic, partitions) in &chosen {
        let count = existing.topics.get(topic).map_or(0, |info| info.partitions.len());
        if count > partitions.len() {
            note(&format!(
                "this leaves out {} without a commit; --topic {} moves all of that topic",
                counted(count - partitions.len(), "partition"),
                shell_word(topic)
            ));
        }
    }
    Ok(chosen)
}

fn plan_failure(error: reset::Error) -> Failure {
    let advice = match error {
        reset::Error::NoCommit(_) => {
            "an absolute offset, or --topic TOPIC:N for the partitions that have one"
        }
        reset::Error::NoLeader(_) => "purlin cluster health",
        reset::Error::Client(error) => return error.into(),
    };
    Failure::new(error.to_string(), advice)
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
