//! `purlin node recover`: rebuilds a cluster from its surviving nodes after the majority of the
//! metadata quorum is lost for good.

use purlin_base::types::text::shell_word;
use purlin_base::types::{ClusterId, NodeId, TopicPartition};
use purlin_node::recover::{Plan, StoppedNode, TopicPlan, list};
use purlin_record_commands::log::lock_stopped_data_dir;
use purlin_settings::config::HostPort;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Output, printable, table};
use purlin_terminal::progress::StatusLine;
use serde::Serialize;
use serde_json::json;
use std::path::PathBuf;

/// Flags of `node recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoverArgs {
    /// Data directory of a stopped survivor
    #[arg(long, value_name = "DIR", env = "PURLIN_DATA_DIR")]
    data_dir: PathBuf,
    /// Other survivors that are stopped; running ones are found and kept
    #[arg(long, value_name = "ID,…", value_delimiter = ',')]
    keep: Vec<i32>,
    /// Rejoin the cluster that was recovered on the node with this rpc address
    #[arg(long, value_name = "RPC_ADDR", value_parser = address, conflicts_with = "keep")]
    seed: Option<HostPort>,
    /// Do not read this node's logs to find corrupt records
    #[arg(long)]
    no_verify: bool,
    /// Without keys for the bucket, ask the metadata service of this machine or container
    #[arg(long)]
    instance_credentials: bool,
    /// Make the changes; without it, only show them
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

pub(super) fn address(text: &str) -> Result<HostPort, &'static str> {
    HostPort::parse(text.trim()).ok_or("expected HOST:PORT, such as 10.0.0.3:9192")
}

/// The command's result: the plan of the recovery, and whether it was carried out.
#[derive(Serialize)]
pub(super) struct Outcome {
    #[serde(flatten)]
    pub(super) plan: Plan,
    /// Whether the changes were made. It is false in a dry run.
    pub(super) applied: bool,
    /// The id of the recovered cluster, or `None` in a dry run.
    pub(super) new_cluster: Option<String>,
}

pub(super) async fn run(args: RecoverArgs) -> Result<(), Failure> {
    let _lock = lock_stopped_data_dir(&args.data_dir)?;
    let node = StoppedNode::open(&args.data_dir)?;
    if let Some(seed) = &args.seed {
        return rejoin(&args, &node, seed).await;
    }
    let metadata = node.metadata()?;
    let keep: Vec<NodeId> = args.keep.iter().copied().map(NodeId).collect();
    let status = StatusLine::new();
    let show = |name: &TopicPartition| status.show(&format!("checking {name}"));
    let plan = node.plan(&metadata, &keep, if args.no_verify { None } else { Some(&show) }).await;
    status.finish();
    let mut plan = plan?;
    node.read_bucket(&metadata, &mut plan, args.instance_credentials).await;
    let new_cluster = args.yes.then(|| node.recover(&metadata, &plan)).transpose()?;
    let new_cluster = new_cluster.map(|id| id.to_string());
    let outcome = Outcome { plan, applied: args.yes, new_cluster };
    args.output
        .one(&outcome, |outcome| Ok(describe(&outcome.plan)? + "\n" + &next_steps(&args, outcome)))
}

/// Moves this stopped survivor into the cluster that was recovered on the node at `seed`.
async fn rejoin(args: &RecoverArgs, node: &StoppedNode, seed: &HostPort) -> Result<(), Failure> {
    let recovered = node.find_recovered(seed).await?;
    if args.yes {
        node.rejoin(seed, recovered).await?;
    }
    let moved = ClusterMove::new(node, recovered, args.yes);
    args.output.one(&moved, |moved| Ok(moved.describe("Node", "recovered", &start_command(args))))
}

/// The move of a stopped node to the cluster that `node recover` or `node separate` has created
/// from its old cluster, under a new id.
#[derive(Serialize)]
pub(super) struct ClusterMove {
    node: NodeId,
    cluster: String,
    new_cluster: String,
    applied: bool,
}

impl ClusterMove {
    pub(super) fn new(node: &StoppedNode, new_cluster: ClusterId, applied: bool) -> Self {
        let cluster = node.identity().cluster_id.to_string();
        let new_cluster = new_cluster.to_string();
        Self { node: node.identity().node_id, cluster, new_cluster, applied }
    }

    /// Describes the move. `subject` precedes the node's id, and `kind` says how the new cluster
    /// was made.
    pub(super) fn describe(&self, subject: &str, kind: &str, next_step: &str) -> String {
        let Self { node, cluster, new_cluster, applied } = self;
        format!(
            "{subject} {node} moves from cluster {cluster} to the {kind} cluster {new_cluster}.\n\
             It keeps its records, and takes the metadata from there.\n\n{}\n",
            if *applied { next_step } else { DRY_RUN }
        )
    }
}

pub(super) const DRY_RUN: &str = "Nothing was changed. Add --yes to proceed; it cannot be undone.";

fn start_command(args: &RecoverArgs) -> String {
    format!("Start the node: purlin node start --data-dir {}", shell_word(args.data_dir.display()))
}

/// Lists node ids as text, or gives "none" if there are none.
pub(super) fn or_none(ids: &[NodeId]) -> String {
    if ids.is_empty() { "none".to_owned() } else { list(ids) }
}

/// The table of what becomes of each partition.
pub(super) fn partition_table(plan: &Plan) -> Result<String, Failure> {
    let row = |topic: &TopicPlan| {
        let [kept, stale, lost] =
            [&topic.kept, &topic.stale, &topic.lost].map(|partitions| ranges(partitions));
        json!({ "topic": topic.topic, "kept": kept, "stale": stale, "lost": lost })
    };
    let rows: Vec<_> = plan.topics.iter().map(row).collect();
    Ok(table(&["topic", "kept", "stale", "lost"], &rows)?
        + "\nkept:  partitions with a surviving in-sync replica\n\
           stale: only a lagging or corrupt replica survives, so records may be lost\n\
           lost:  no replica survives, so the partition starts again empty\n")
}

fn describe(plan: &Plan) -> Result<String, Failure> {
    let mut text = format!(
        "Recovery of cluster {} from node {} (metadata term {}, index {})\n\
         other survivors:  {}\n\
         removed for good: {}\n\n",
        plan.cluster,
        plan.node,
        plan.metadata_term,
        plan.metadata_index,
        or_none(&plan.survivors),
        or_none(&plan.removed),
    );
    text += &partition_table(plan)?;
    text += "All topics and configs remain. Group offsets are kept as far as __consumer_offsets is.\n\
             Anything written or changed after this node last heard from the majority may be lost.\n\
             That includes revocations: check users and ACLs afterwards.\n";
    if !plan.corrupt.is_empty() {
        let names = plan.corrupt.join(", ");
        text += &format!("Corrupt on this node (see `purlin log verify`): {names}\n");
    }
    for note in &plan.bucket {
        text += &format!("Tiered storage: {}\n", printable(note));
    }
    for fault in &plan.metadata_faults {
        text += &format!("Metadata changes may be missing: {fault}\n");
    }
    Ok(text)
}

fn next_steps(args: &RecoverArgs, outcome: &Outcome) -> String {
    let plan = &outcome.plan;
    let Some(cluster) = &outcome.new_cluster else {
        let keep = "If a removed node still has its data, name it with --keep ID.\n";
        return format!("{}{DRY_RUN}\n", if plan.removed.is_empty() { "" } else { keep });
    };
    let mut text = format!("Recovered as cluster {cluster}.\n{}\n", start_command(args));
    if !plan.survivors.is_empty() {
        text += &format!(
            "Then stop each other survivor ({}), run this on it, and start it:\n  \
             purlin node recover --data-dir DIR --seed RPC_ADDR_OF_NODE_{} --yes\n",
            list(&plan.survivors),
            plan.node
        );
    }
    text += "Replace lost nodes with `purlin node join` on empty directories.\n";
    text += "Topics regain their replication factors as nodes join.\n";
    text
}

/// Formats ascending numbers as ranges, such as `0-2` and `5`.
fn ranges(numbers: &[i32]) -> Vec<String> {
    let range = |run: &[i32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    numbers.chunk_by(|a, b| a + 1 == *b).map(range).collect()
}
