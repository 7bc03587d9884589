//! `purlin cluster bucket adopt|leave`: decides what happens when the tiered storage bucket holds
//! later uploads than the cluster knows of, as after the nodes' disks were restored from a
//! snapshot. `adopt` continues the bucket's history. `leave` keeps the cluster's history, and
//! writes under a new prefix.

use super::ClusterArgs;
use purlin_base::types::Offset;
use purlin_base::types::tier::{Effects, Resolution};
use purlin_client_core::Admin;
use purlin_client_core::admin::assessment::Assessor;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;
use serde_json::json;

/// The choices of a cluster whose bucket is ahead of it.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum BucketCommand {
    /// Continue the bucket's history, as after a snapshot was put back
    #[command(after_help = "Examples:\n  \
        purlin cluster bucket adopt        # show the changes\n  \
        purlin cluster bucket adopt --yes  # make them")]
    Adopt {
        /// Also where this cluster has records of its own at the bucket's offsets; those are lost
        #[arg(long)]
        replace_records: bool,
        #[command(flatten)]
        args: BucketArgs,
    },
    /// Keep this cluster's history and write under a new prefix, as for a staging copy
    #[command(after_help = "Examples:\n  \
        purlin cluster bucket leave        # show the changes\n  \
        purlin cluster bucket leave --yes  # make them")]
    Leave(BucketArgs),
}

/// Flags of both.
#[derive(Debug, clap::Args)]
pub(crate) struct BucketArgs {
    /// Make the changes; without it, only show them
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(command: BucketCommand) -> Result<(), Failure> {
    let (choice, may_replace, BucketArgs { yes, cluster }) = match command {
        BucketCommand::Adopt { replace_records, args } => {
            (Resolution::Adopt, replace_records, args)
        }
        BucketCommand::Leave(args) => (Resolution::Leave, false, args),
    };
    let admin = cluster.admin_to_change().await?;
    let planned = resolve(&admin, choice, true).await?;
    let replaced_ranges = replaced_ranges(&admin, &planned).await?;
    if let Some(first) = replaced_ranges.first().filter(|_| yes && !may_replace) {
        let next = "--replace-records, or `purlin cluster bucket leave` to keep them";
        return Err(Failure::new(printable(first), next));
    }
    let result = if yes { resolve(&admin, choice, false).await? } else { planned };
    let effects = [result.sentences, replaced_ranges].concat();
    let mut text: String =
        effects.iter().map(|effect| format!("- {}\n", printable(effect))).collect();
    text += if yes {
        "done\n"
    } else {
        "Nothing was changed. Add --yes to proceed; it cannot be undone.\n"
    };
    cluster
        .output
        .one(&json!({ "choice": choice, "applied": yes, "effects": effects }), |_| Ok(text))
}

/// Asks the cluster to apply `choice`, or with `is_dry_run` only to report its effects.
async fn resolve(admin: &Admin, choice: Resolution, is_dry_run: bool) -> Result<Effects, Failure> {
    let effects = admin.operations().resolve_bucket(choice, is_dry_run).await;
    let effects = effects.map_err(|error| Failure::of_change(error, "purlin cluster health"))?;
    effects.ok_or_else(|| {
        Failure::new("the broker does not know this command", "purlin cluster upgrade status")
    })
}

/// Returns a sentence for each partition that would lose records. A partition whose end is unknown,
/// as without a leader, is assumed to lose some. Fails if a partition that would lose records
/// belongs to a topic that is protected against deletion.
async fn replaced_ranges(admin: &Admin, effects: &Effects) -> Result<Vec<String>, Failure> {
    let mut sentences = Vec::new();
    for (topic, partitions) in &effects.replaced {
        let local_offsets = admin.offsets(topic).await?;
        let refusal = Assessor::new(admin).refusal(topic).await;
        for (index, offsets) in partitions {
            let local_end = local_offsets.get(index).map_or(Offset(i64::MAX), |(_, end)| *end);
            let first = offsets.start;
            let last = local_end.min(offsets.end).plus(-1);
            if first <= last {
                if let Some(refusal) = &refusal {
                    return Err(Failure::plain(refusal));
                }
                let tail = if local_end > offsets.end {
                    "; any later records stay, and may repeat some of the bucket's"
                } else {
                    ""
                };
                sentences.push(format!("{topic}-{index}: the bucket's records replace this cluster's offsets {first} to {last}{tail}"));
            }
        }
    }
    Ok(sentences)
}
