//! This crate is the `purlin` command line.
//!
//! A command reads its flags, calls the other crates, and prints what they return.
//!
//! Invariants:
//! - Exit codes: 0 done, 1 failed, 2 used wrongly.
//! - Results go to stdout, everything else to stderr; stdout into a closed pipe ends quietly.
//! - An error names its cause and the next thing to try.
//!
//! This crate decides nothing that another command, test or client would have to repeat.

mod acl;
mod client;
mod cluster;
mod completion;
mod config;
mod confirm;
mod coordinated;
mod dev;
#[cfg(test)]
mod documented;
mod group;
mod inspect;
mod layout;
pub mod limits;
mod logging;
mod mirror;
mod moves;
mod node;
mod partition;
mod paths;
mod pipeline;
mod quorum;
mod quota;
mod schema;
mod selection;
mod top;
mod topic;
mod torture;
mod txn;
mod user;

use clap::{CommandFactory as _, Parser, Subcommand};
use purlin_record_commands::{bench, consume, log, produce};
use purlin_terminal::{context, failure};
use std::process::ExitCode;

/// A Kafka-class replicated log in one binary.
#[derive(Debug, Parser)]
#[command(
    name = "purlin",
    version = purlin_node::release::VERSION,
    propagate_version = true,
    max_term_width = 100,
    after_help = "Try it:         purlin dev\n\
                  Start a node:   purlin node init --data-dir ./data\n\
                  Add a node:     purlin node join --seed HOST:9192 --data-dir ./data\n\
                  Make a topic:   purlin topic create logs\n\
                  Write and read: purlin produce logs < app.log; purlin consume logs --from-beginning\n\
                  Check health:   purlin cluster health\n\
                  See the load:   purlin top\n\
                  Take a backup:  purlin cluster backup ./backup\n\
                  Restore it:     purlin cluster restore ./backup\n\
                  End an upgrade: purlin cluster upgrade finalize\n\n\
                  Exit codes: 0 done, 1 failed, 2 misuse. PURLIN_LOG=debug shows more."
)]
struct Purlin {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logs: logging::LogFlags,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one value")]
enum Command {
    /// Start, list, drain and remove nodes, and recover from a lost majority
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Show the voters and learners of the metadata quorum, and choose which vote
    Quorum(Box<quorum::QuorumArgs>),
    /// Check and show the settings of a node
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Run a throw-away cluster on this machine, or a command against one
    Dev(dev::DevArgs),
    /// Save the addresses and logins of clusters, and switch between them
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Create, list, describe, alter and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Reassign partitions and elect their leaders
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Write records to a topic, from stdin or files
    Produce(Box<produce::ProduceArgs>),
    /// Read records of topics onto stdout
    Consume(Box<consume::ConsumeArgs>),
    /// List, describe, move and delete consumer groups and share groups
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// Register, list, show, compare, check, delete and import schemas
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Run pipelines between topics, files and PostgreSQL, or to Iceberg, Parquet and webhooks
    #[command(subcommand)]
    Connect(pipeline::PipelineCommand),
    /// Create, list and delete users, set their passwords, and put them into groups
    #[command(subcommand)]
    User(user::UserCommand),
    /// Grant, revoke, list and check access rights
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Set, list and remove quotas
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Show which topics, partitions, clients and groups load the cluster
    Top(Box<top::TopArgs>),
    /// List the clients of the cluster
    #[command(subcommand)]
    Client(client::ClientCommand),
    /// Inspect, verify and repair the files of a data directory
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Check, back up, restore, upgrade, rebalance and configure a cluster, and show its events
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Copy another cluster at the same offsets, to migrate or to keep a standby
    #[command(subcommand)]
    Mirror(mirror::MirrorCommand),
    /// Measure a cluster's throughput, latency and CPU use
    Bench(Box<bench::BenchArgs>),
    /// Inject faults into a cluster, and check its history for anomalies
    Torture(Box<torture::TortureArgs>),
    /// Print a completion script for a shell
    Completion(completion::CompletionArgs),
}

/// Parses the process's arguments and runs the command.
pub fn run() -> ExitCode {
    let parsed =
        match paths::parse::<Purlin>(node::with_image_command(std::env::args_os().collect())) {
            Ok(parsed) => parsed,
            Err(error) => {
                // Help and version output is not a failure, and neither is a closed pipe.
                let _ = error.print();
                return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
            }
        };
    ExitCode::from(dispatch(parsed).unwrap_or_else(|failure| {
        failure.report();
        failure.code()
    }))
}

/// Runs the command, and returns its exit code.
fn dispatch(parsed: Purlin) -> Result<u8, failure::Failure> {
    // Tests can turn on a deliberate bug through the environment.
    purlin_base::env::planted_bug::plant_from_environment().map_err(failure::Failure::Usage)?;
    purlin_base::env::signals::emulate_default_action()?;
    // jq programs run in child processes of this executable, which this call permits.
    purlin_records::jq::process::allow();
    purlin_base::env::spawn::silence_shutdown_panics();
    logging::start(
        &parsed.logs,
        matches!(&parsed.command, Command::Node(command) if command.serves()),
    );
    let result = match parsed.command {
        Command::Node(command) => node::run(command),
        Command::Quorum(args) => quorum::run(*args),
        Command::Config(command) => config::run(command),
        Command::Dev(args) => return dev::run(&args),
        Command::Context(command) => context::run(command),
        Command::Topic(command) => topic::run(command),
        Command::Partition(command) => partition::run(command),
        Command::Produce(args) => produce::run(*args),
        Command::Consume(args) => consume::run(*args),
        Command::Group(command) => group::run(command),
        Command::Txn(command) => txn::run(command),
        Command::Schema(command) => schema::run(command),
        Command::Mirror(command) => mirror::run(command),
        Command::Connect(command) => pipeline::run(command),
        Command::User(command) => user::run(command),
        Command::Acl(command) => acl::run(command),
        Command::Quota(command) => quota::run(command),
        Command::Top(args) => top::run(&args),
        Command::Client(command) => client::run(command),
        Command::Log(command) => log::run(command),
        Command::Cluster(command) => cluster::run(command),
        Command::Bench(args) => bench::run(&args),
        Command::Torture(args) => return torture::run(*args),
        Command::Completion(args) => return completion::run(&args, Purlin::command()),
    };
    result.map(|()| 0)
}
