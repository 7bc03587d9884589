//! `purlin partition reassign`, which starts or cancels reassignments ("moves"), and `purlin
//! partition reassignments`, which lists them.

use super::plan_file;
use super::throttle::Throttle;
use crate::confirm::{self, Confirm};
use crate::limits::REASSIGNMENTS_PER_REQUEST_MAX;
use crate::moves::{POLL_INTERVAL, measure, rate, wait_for_moves};
use crate::selection::{self, Selection};
use purlin_admin_api::risks;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_client_core::admin::{Move, TopicPartition};
use purlin_client_core::{Admin, Error};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use purlin_terminal::text::counted;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The command that shows the current state, which error messages suggest.
const SHOW_COMMAND: &str = "purlin partition reassignments";

/// How many times the replicas of a finished move are compared with the plan. If they still differ,
/// the move counts as superseded: someone else has cancelled or replaced it.
const COMPARISON_ROUNDS_MAX: usize = 25;

/// Flags of `partition reassign`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target").required(true).args(["to", "file", "cancel"]),
    after_help = "A reassigned partition is pinned: rebalances leave it where it is.\n\
    A dead node's replicas are still rebuilt, unless purlin.rebalance.soft.pins.enable is false.\n\nExamples:\n  \
    purlin partition reassign orders:0,1 --to 4,2,3\n  \
    purlin partition reassign orders --to 4,5,6 --throttle 50MB\n  \
    purlin partition reassign --file plan.json --no-wait\n  \
    purlin partition reassign orders --cancel")]
pub(crate) struct ReassignArgs {
    /// Topics, or some of their partitions
    #[arg(value_name = "TOPIC[:N,…]", value_parser = Selection::argument,
        required_unless_present = "file", conflicts_with = "file")]
    topics: Vec<Selection>,
    /// The new replicas, the preferred leader first
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', value_parser = parse_node_id)]
    to: Vec<NodeId>,
    /// A plan in the JSON format of kafka-reassign-partitions.sh; - is stdin
    #[arg(short = 'f', long, value_name = "FILE", alias = "reassignment-json-file")]
    file: Option<PathBuf>,
    /// Cancel the moves in progress, and keep the original replicas
    #[arg(long)]
    cancel: bool,
    /// The most bytes per second that each node copies for these moves, such as 50MB or 1GiB.
    /// follower.replication.throttled.rate still applies
    #[arg(long, value_name = "RATE", value_parser = rate, conflicts_with = "cancel")]
    throttle: Option<u64>,
    /// Start the moves, and do not wait for them
    #[arg(long)]
    no_wait: bool,
    /// Check and show the moves, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Parses a node id from the command line.
fn parse_node_id(text: &str) -> Result<NodeId, &'static str> {
    text.trim().parse().map(NodeId).map_err(|_| "write node ids, such as 1,2,3")
}

/// One partition's move, as `partition reassign` prints it.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    /// The partition's replicas before this command.
    from: Vec<NodeId>,
    /// The replicas of `from`, without those that a move in progress is adding.
    #[serde(skip)]
    original: Vec<NodeId>,
    /// The target replicas, or `None` for a cancellation.
    to: Option<Vec<NodeId>>,
    /// `planned`, `started`, `done`, `cancelled`, `superseded` or `failed`.
    state: &'static str,
    error: Option<String>,
}

pub(super) async fn run(args: ReassignArgs) -> Result<(), Failure> {
    let from_file = args.file.as_deref().map(plan_file::read).transpose()?;
    let admin = args.cluster.admin_to_change().await?;
    let moves = match from_file {
        Some(moves) => moves,
        None => selected_moves(&admin, &args).await?,
    };
    let mut rows = check_plan(&admin, &moves).await?;
    if let Some(bytes_per_second) = args.throttle {
        throttle_of(rows.iter(), bytes_per_second).check(&admin).await?;
    }
    match replica_reduction_question(&rows) {
        Some(_) if args.dry_run => confirm::show_risk(risks::LOWER_REPLICATION),
        Some(question) => args.confirm.confirm_risk(risks::LOWER_REPLICATION, &question)?,
        None => {}
    }
    let mut failure = None;
    if !args.dry_run {
        failure = match args.throttle {
            Some(bytes_per_second) => {
                Box::pin(start_throttled(&admin, &moves, &mut rows, bytes_per_second)).await?
            }
            None => start_moves(&admin, &moves, &mut rows).await,
        };
        if !args.no_wait {
            wait_and_mark_outcomes(&admin, &mut rows).await?;
        }
    }
    args.cluster.output.list(&rows, || match rows.as_slice() {
        [] => Ok("none of these partitions is being reassigned\n".to_owned()),
        rows => table(&["topic", "partition", "from", "to", "state"], rows),
    })?;
    if rows.iter().any(|row| row.state == "superseded") {
        failure.get_or_insert(Failure::new(
            "a move was cancelled or replaced meanwhile",
            SHOW_COMMAND,
        ));
    }
    failure.map_or(Ok(()), Err)
}

/// The question to ask, if any partition would end with fewer replicas than it has.
fn replica_reduction_question(rows: &[Row]) -> Option<String> {
    let mut lowered = rows.iter().filter_map(|row| {
        let target_count = row.to.as_ref()?.len();
        (target_count < row.original.len()).then_some((row, target_count))
    });
    let (Row { topic, partition, original, .. }, target_count) = lowered.next()?;
    let others = match lowered.count() {
        0 => String::new(),
        count => format!(", and lower {} too", counted(count, "other partition")),
    };
    Some(format!(
        "Lower {topic}-{partition} from {} replicas to {target_count}{others}?",
        original.len()
    ))
}

/// Builds a throttle for the moves that add a replica. The others copy nothing.
fn throttle_of<'a>(rows: impl Iterator<Item = &'a Row>, bytes_per_second: u64) -> Throttle {
    let mut throttle = Throttle::new(bytes_per_second);
    for row in rows {
        if row.to.iter().flatten().any(|node| !row.original.contains(node)) {
            throttle.add(&row.topic, row.partition);
        }
    }
    throttle
}

async fn selected_moves(admin: &Admin, args: &ReassignArgs) -> Result<Vec<Move>, Failure> {
    let replicas = (!args.cancel).then(|| args.to.clone());
    let mut moves = Vec::new();
    for (topic, partitions) in selection::resolve(admin, &args.topics).await? {
        let to_move =
            |partition| Move { topic: topic.clone(), partition, replicas: replicas.clone() };
        moves.extend(partitions.into_iter().map(to_move));
    }
    if args.cancel {
        let moving = admin.moving().await?;
        moves.retain(|planned| moving.contains_key(&(planned.topic.clone(), planned.partition)));
    }
    Ok(moves)
}

/// Checks the whole plan before any of it starts.
async fn check_plan(admin: &Admin, moves: &[Move]) -> Result<Vec<Row>, Failure> {
    let nodes: BTreeSet<NodeId> =
        admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect_tree();
    let topics = admin.all_topics().await?.topics;
    let moving = admin.moving().await?;
    let mut rows = Vec::new();
    for Move { topic, partition, replicas } in moves.iter().cloned() {
        let Some(info) = topics.get(&topic) else {
            return Err(
                Error::UnknownTopic { topic, known: topics.keys().cloned().collect() }.into()
            );
        };
        let Some(current) = info.partition(partition) else {
            let count = info.partitions.len();
            return Err(Error::UnknownPartition { topic, partition, count }.into());
        };
        if let Some(replicas) = &replicas {
            let distinct: BTreeSet<NodeId> = replicas.iter().copied().collect_tree();
            if distinct.is_empty() || distinct.len() < replicas.len() {
                let why = format!(
                    "the replicas of {topic}-{partition} must be one or more different nodes"
                );
                return Err(Failure::Usage(why));
            }
            if let Some(unknown) = distinct.difference(&nodes).next() {
                let cause = format!("the cluster has no node {unknown}; nothing was changed");
                return Err(Failure::new(cause, "purlin node list"));
            }
        }
        let from = current.replicas.clone();
        let mut original = from.clone();
        if let Some(reassignment) = moving.get(&(topic.clone(), partition)) {
            original.retain(|node| !reassignment.adding.contains(node));
        }
        rows.push(Row {
            topic,
            partition,
            from,
            original,
            to: replicas,
            state: "planned",
            error: None,
        });
    }
    Ok(rows)
}

/// Starts the moves, records each outcome in `rows`, and returns the first failure.
async fn start_moves(admin: &Admin, moves: &[Move], rows: &mut [Row]) -> Option<Failure> {
    let mut failure = None;
    let size = REASSIGNMENTS_PER_REQUEST_MAX;
    for (moves, rows) in moves.chunks(size).zip(rows.chunks_mut(size)) {
        let outcomes =
            admin.reassign(moves).await.unwrap_or_else(|error| vec![Err(error); moves.len()]);
        for (row, outcome) in rows.iter_mut().zip(outcomes) {
            match outcome {
                Ok(()) => row.state = if row.to.is_some() { "started" } else { "cancelled" },
                Err(error) => {
                    (row.state, row.error) = ("failed", Some(error.to_string()));
                    failure.get_or_insert(Failure::of_change(error, SHOW_COMMAND));
                }
            }
        }
    }
    failure
}

/// Sets the throttle, and then starts the moves.
async fn start_throttled(
    admin: &Admin,
    moves: &[Move],
    rows: &mut [Row],
    bytes_per_second: u64,
) -> Result<Option<Failure>, Failure> {
    let throttle = throttle_of(rows.iter(), bytes_per_second);
    let outcome = match throttle.apply(admin).await {
        Ok(()) => Ok(start_moves(admin, moves, rows).await),
        Err(failure) => Err(failure),
    };
    // Withdraw the throttle of moves that did not start. A partition that was already moving keeps
    // its throttle, which ends with that move.
    let unmoved = rows.iter().filter(|row| row.state != "started" && row.from == row.original);
    let unused = throttle_of(unmoved, bytes_per_second);
    unused.remove(admin).await;
    outcome
}

/// Waits for the started moves, and marks each as done if the partition has the planned replicas,
/// and otherwise as superseded.
async fn wait_and_mark_outcomes(admin: &Admin, rows: &mut [Row]) -> Result<(), Failure> {
    let topic_partition = |row: &Row| -> TopicPartition { (row.topic.clone(), row.partition) };
    let started =
        rows.iter().filter(|row| row.state == "started").map(topic_partition).collect_tree();
    wait_for_moves(admin, "reassigning", started).await?;
    // The comparison is repeated, because the broker that describes topics may be behind the one
    // that accepted or listed the moves.
    for _ in 0..COMPARISON_ROUNDS_MAX {
        let topics = admin.all_topics().await?.topics;
        for row in rows.iter_mut().filter(|row| row.state == "started") {
            let current = topics.get(&row.topic).and_then(|topic| topic.partition(row.partition));
            if current.map(|current| &current.replicas) == row.to.as_ref() {
                row.state = "done";
            }
        }
        let pending: BTreeSet<_> =
            rows.iter().filter(|row| row.state == "started").map(topic_partition).collect_tree();
        if pending.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        wait_for_moves(admin, "reassigning", pending).await?;
    }
    rows.iter_mut().filter(|row| row.state == "started").for_each(|row| row.state = "superseded");
    Ok(())
}

/// Flags of `partition reassignments`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// First wait for those in progress, and show the bytes copied and the time left
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// A move in progress, as `partition reassignments` prints it.
#[derive(Serialize)]
struct MovingRow {
    topic: String,
    partition: i32,
    adding: Vec<NodeId>,
    removing: Vec<NodeId>,
    /// This and `bytes_total` are sums over the new replicas. Both are `None` if a node does not
    /// report its sizes.
    bytes_copied: Option<u64>,
    bytes_total: Option<u64>,
}

pub(super) async fn list(args: ListArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    if args.wait {
        let pending = admin.moving().await?.into_keys().collect_tree();
        wait_for_moves(&admin, "reassigning", pending).await?;
    }
    let moving = admin.moving().await?;
    let measured = measure(&admin, &moving).await;
    let rows = moving.into_iter().map(|(topic_partition, reassignment)| {
        let copied = measured.get(&topic_partition);
        MovingRow {
            topic: topic_partition.0,
            partition: topic_partition.1,
            adding: reassignment.adding,
            removing: reassignment.removing,
            bytes_copied: copied.map(|copied| copied.bytes),
            bytes_total: copied.map(|copied| copied.total),
        }
    });
    let columns = ["topic", "partition", "adding", "removing", "bytes_copied", "bytes_total"];
    args.cluster.output.rows(&columns, &rows.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A partition on nodes 1 to 3, to which a move is adding node 4.
    fn row(to: Option<&[i32]>) -> Row {
        let ids = |ids: &[i32]| Vec::from_iter(ids.iter().copied().map(NodeId));
        Row {
            topic: "orders".to_owned(),
            partition: 3,
            from: ids(&[1, 2, 3, 4]),
            original: ids(&[1, 2, 3]),
            to: to.map(ids),
            state: "planned",
            error: None,
        }
    }

    #[test]
    fn only_a_plan_with_fewer_replicas_is_questioned() {
        assert_eq!(
            replica_reduction_question(&[
                row(Some(&[4, 5, 6])),
                row(Some(&[1, 2, 3, 4])),
                row(None)
            ]),
            None
        );
        assert_eq!(
            replica_reduction_question(&[row(Some(&[4, 5, 6])), row(Some(&[6]))]).as_deref(),
            Some("Lower orders-3 from 3 replicas to 1?")
        );
        assert_eq!(
            replica_reduction_question(&[row(Some(&[1, 2])), row(Some(&[6]))]).as_deref(),
            Some("Lower orders-3 from 3 replicas to 2, and lower 1 other partition too?")
        );
    }
}
