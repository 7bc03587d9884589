//! `purlin txn`: lists, describes and aborts transactions, including hanging ones.
//!
//! A transaction is *hanging* if it is open in a partition but unknown to its coordinator.

use super::coordinated::CoordinatedKind;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::text::shell_word;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::Admin;
use purlin_client_core::admin::{TransactionFilter, TransactionInfo};
use purlin_client_core::holds::Description;
use purlin_records::spelling::did_you_mean;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Output, printable, table};
use serde::Serialize;
use serde_json::json;

/// Kafka's names of the states of a transactional id.
const STATES: [&str; 7] = [
    "Empty",
    ONGOING,
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "CompleteCommit",
    "CompleteAbort",
];
const ONGOING: &str = "Ongoing";

/// Commands about transactions.
#[derive(Debug, clap::Subcommand)]
pub(super) enum TxnCommand {
    /// List transactional ids, or find hanging transactions
    List(ListArgs),
    /// Show the state of a transactional id and the partitions of its open transaction
    Describe(DescribeArgs),
    /// Abort an open or hanging transaction
    Abort(AbortArgs),
}

/// Flags of `txn list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin txn list --state ongoing --older-than 60\n  \
    purlin txn list --hanging")]
pub(super) struct ListArgs {
    /// Only ids in these states
    #[arg(long, value_name = "STATE,…", value_delimiter = ',', value_parser = STATES, ignore_case = true)]
    state: Vec<String>,
    /// Only ids whose latest transaction began more than this long ago
    #[arg(long, value_name = "SECONDS", value_parser = purlin_terminal::units::seconds::<u64>(purlin_terminal::units::ANY))]
    older_than: Option<u64>,
    /// List transactions that are open in a partition but unknown to their coordinator; they block
    /// read_committed consumers until they are aborted
    #[arg(long, conflicts_with_all = ["state", "older_than"])]
    hanging: bool,
    /// Search only this topic for hanging transactions
    #[arg(short = 't', long, value_name = "TOPIC", requires = "hanging")]
    topic: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `txn describe`.
#[derive(Debug, clap::Args)]
pub(super) struct DescribeArgs {
    /// The transactional id
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `txn abort`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin txn abort billing-1\n  \
    purlin txn abort --topic orders --partition 3 --start-offset 1200")]
pub(super) struct AbortArgs {
    /// The transactional id; its producer is fenced
    #[arg(value_name = "ID", required_unless_present = "topic", conflicts_with_all = ["topic", "partition", "start_offset"])]
    id: Option<String>,
    /// The topic of a hanging transaction
    #[arg(short = 't', long, value_name = "TOPIC", requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// Its partition
    #[arg(short = 'p', long, value_name = "N", requires = "topic")]
    partition: Option<i32>,
    /// Its first offset, as shown by txn list --hanging
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn run(command: TxnCommand) -> Result<(), Failure> {
    match command {
        TxnCommand::List(args) if args.hanging => block_on(list_hanging(args)),
        TxnCommand::List(args) => block_on(list(args)),
        TxnCommand::Describe(args) => block_on(describe(args)),
        TxnCommand::Abort(args) => block_on(abort(args)),
    }
}

/// One row of `txn list`.
#[derive(Serialize)]
struct IdRow {
    transactional_id: String,
    state: String,
    producer_id: i64,
    coordinator: i32,
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let is_wanted =
        |state: &&str| args.state.iter().any(|requested| requested.eq_ignore_ascii_case(state));
    let mut filter = TransactionFilter::default();
    filter.states = STATES.into_iter().filter(is_wanted).map(str::to_owned).collect();
    filter.older_than_ms = args.older_than.map(|seconds| seconds.saturating_mul(1000));
    let completeness = CoordinatedKind::Transactions.ensure_complete(&admin).await;
    let rows = admin.list_transactions(&filter).await?.into_iter().map(|listing| IdRow {
        transactional_id: listing.transactional_id,
        state: listing.state,
        producer_id: listing.producer_id.0,
        coordinator: listing.coordinator.0,
    });
    let columns = ["transactional_id", "state", "producer_id", "coordinator"];
    args.cluster.output.rows(&columns, &rows.collect::<Vec<_>>())?;
    completeness
}

/// One row of `txn list --hanging`.
#[derive(Serialize)]
struct HangingRow {
    topic: String,
    partition: i32,
    start_offset: i64,
    producer_id: i64,
    producer_epoch: i16,
    /// The age of the producer's latest record.
    idle_ms: Option<i64>,
}

async fn list_hanging(args: ListArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let hanging = admin.hanging_transactions(args.topic.as_deref()).await?;
    let rows = hanging.into_iter().map(|transaction| HangingRow {
        topic: transaction.topic,
        partition: transaction.partition,
        start_offset: transaction.start_offset.0,
        producer_id: transaction.producer_id.0,
        producer_epoch: transaction.producer_epoch.0,
        idle_ms: transaction.last_timestamp.map(age_ms),
    });
    let columns =
        ["topic", "partition", "start_offset", "producer_id", "producer_epoch", "idle_ms"];
    args.cluster.output.rows(&columns, &rows.collect::<Vec<_>>())
}

fn age_ms(time: TimestampMs) -> i64 {
    SystemClock.now().0.saturating_sub(time.0).max(0)
}

async fn describe(args: DescribeArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let description = Description::of(find(&admin, &args.id).await?, admin.holds()).await;
    args.cluster.output.one(&description, |description| {
        let columns = [
            "transactional_id",
            "state",
            "producer_id",
            "producer_epoch",
            "coordinator",
            "timeout_ms",
            "open_ms",
        ];
        let mut text = table(&columns, &[description])?;
        if !description.partitions.is_empty() {
            let columns = ["topic", "partition", "first_offset", "held_offsets"];
            text.push('\n');
            text.push_str(&table(&columns, &description.partitions)?);
        }
        Ok(text)
    })
}

/// Describes an id, and suggests a similar one if it does not exist.
async fn find(admin: &Admin, id: &str) -> Result<TransactionInfo, Failure> {
    match admin.describe_transaction(id).await {
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {
            let all = TransactionFilter::default();
            let known = admin.list_transactions(&all).await.unwrap_or_default();
            let suggestion =
                did_you_mean(id, known.iter().map(|listing| listing.transactional_id.as_str()));
            let cause = format!("transactional id '{id}' does not exist{suggestion}");
            Err(Failure::new(printable(&cause), "purlin txn list"))
        }
        described => Ok(described?),
    }
}

async fn abort(args: AbortArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    match (args.id, args.topic, args.partition.zip(args.start_offset)) {
        (Some(id), ..) => abort_by_id(&admin, &id, &args.cluster.output).await,
        (None, Some(topic), Some((partition, offset))) => {
            abort_hanging(&admin, &topic, (partition, Offset(offset)), &args.cluster.output).await
        }
        _ => Err(Failure::Usage("name an id, or --topic, --partition and --start-offset".into())),
    }
}

async fn abort_by_id(admin: &Admin, id: &str, output: &Output) -> Result<(), Failure> {
    let result = |aborted: bool| json!({ "transactional_id": id, "aborted": aborted });
    let printable_id = printable(id);
    let state = find(admin, id).await?.state;
    if state != ONGOING {
        return output.done(
            &result(false),
            &format!("'{printable_id}' has no open transaction; its state is {state}"),
        );
    }
    let show_command = format!("purlin txn describe {}", shell_word(id));
    admin.fence_producer(id).await.map_err(|error| Failure::of_change(error, &show_command))?;
    output.done(
        &result(true),
        &format!("fenced the producer of '{printable_id}'; its open transaction is aborted"),
    )
}

/// Aborts a hanging transaction: one that is open in a partition but unknown to its coordinator.
/// `txn_start` is the partition and the transaction's first offset in it.
async fn abort_hanging(
    admin: &Admin,
    topic: &str,
    txn_start: (i32, Offset),
    output: &Output,
) -> Result<(), Failure> {
    let location = format!("offset {} of {topic}-{}", txn_start.1, txn_start.0);
    let show_command = format!("purlin txn list --hanging --topic {}", shell_word(topic));
    let hanging = admin.hanging_transactions(Some(topic)).await?;
    if let Some(transaction) = hanging
        .iter()
        .find(|transaction| (transaction.partition, transaction.start_offset) == txn_start)
    {
        admin
            .abort_hanging(transaction)
            .await
            .map_err(|error| Failure::of_change(error, &show_command))?;
        let result = json!({ "topic": topic, "partition": txn_start.0, "start_offset": txn_start.1.0, "aborted": true });
        return output.done(&result, &format!("aborted the transaction at {location}"));
    }
    let open = admin.open_transactions(Some(topic)).await?;
    let Some(transaction) = open
        .iter()
        .find(|transaction| (transaction.partition, transaction.start_offset) == txn_start)
    else {
        return Err(Failure::new(
            format!("no open transaction starts at {location}"),
            show_command,
        ));
    };
    let mut filter = TransactionFilter::default();
    filter.producer_ids = vec![transaction.producer_id];
    let owner = admin.list_transactions(&filter).await?.pop();
    Err(Failure::new(
        format!(
            "the transaction at {location} is not hanging; aborting it in one partition would break \
             its atomicity"
        ),
        owner.map_or(show_command, |transaction| {
            format!("purlin txn abort {}", shell_word(&transaction.transactional_id))
        }),
    ))
}
