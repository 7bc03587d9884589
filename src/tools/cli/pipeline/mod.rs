//! `purlin connect`: the commands that run and manage pipelines. A pipeline is defined in a TOML
//! file, and copies records from a source to a sink, such as a topic, a file or PostgreSQL.

mod rewrite;
mod run;
mod show;

use purlin_client_core::Cluster;
use purlin_pipelines::Pipeline;
use purlin_records::spelling::did_you_mean;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::text::counted;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Commands about pipelines.
#[derive(Debug, clap::Subcommand)]
pub(super) enum PipelineCommand {
    /// Run one pipeline until it is stopped
    Run(run::RunArgs),
    /// Validate a pipeline file and test its connections, without changing anything
    Check(CheckArgs),
    /// List pipelines with their state, lag and last error
    List(ClusterArgs),
    /// Show a pipeline's instances, positions and last error
    Describe(DescribeArgs),
    /// Remove a pipeline's stored state; to start it again from the beginning, give its file
    #[command(after_help = "Examples:\n  \
        purlin connect delete capture       # only the state in the cluster\n  \
        purlin connect delete capture.toml  # also the state outside it, such as a replication slot")]
    Delete(DeleteArgs),
    /// Have a PostgreSQL source send all rows of its tables again
    #[command(
        after_help = "A running pipeline begins within seconds, and a stopped one at its next run. \
        Copies of the tables are emptied and filled again.\n\n\
        Examples:\n  \
        purlin connect recopy capture                 # also replaces a lost replication slot\n  \
        purlin connect recopy capture --table orders"
    )]
    Recopy(RecopyArgs),
    /// Rewrite those Parquet files of a table that Polars and DataFusion cannot open
    Rewrite(rewrite::RewriteArgs),
    /// Run a jq filter for `connect run`
    #[command(hide = true)]
    JqWorker,
    /// Run a jq filter for `consume` or the console
    #[command(hide = true)]
    JqFilter,
}

/// Flags of `connect check`.
#[derive(Debug, clap::Args)]
pub(super) struct CheckArgs {
    /// The pipeline file
    file: PathBuf,
    /// Only validate the file
    #[arg(long)]
    offline: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `connect describe`.
#[derive(Debug, clap::Args)]
pub(super) struct DescribeArgs {
    /// The pipeline's name, or its file
    #[arg(value_name = "NAME|FILE")]
    pipeline: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `connect delete`.
#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    /// The pipeline's name, or its file; with the file, state outside the cluster is removed too,
    /// such as a replication slot or a sink's offsets
    #[arg(value_name = "NAME|FILE")]
    pipeline: String,
    /// Also if an instance has reported in the last 20 seconds
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `connect recopy`.
#[derive(Debug, clap::Args)]
pub(super) struct RecopyArgs {
    /// The pipeline's name, or its file
    #[arg(value_name = "NAME|FILE")]
    pipeline: String,
    /// Only this table; may be repeated
    #[arg(long = "table", value_name = "TABLE")]
    tables: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn run(command: PipelineCommand) -> Result<(), Failure> {
    match command {
        PipelineCommand::Run(args) => block_on(run::run(args)),
        PipelineCommand::Check(args) => block_on(check(args)),
        PipelineCommand::List(args) => block_on(list(args)),
        PipelineCommand::Describe(args) => block_on(describe(args)),
        PipelineCommand::Delete(args) => block_on(delete(args)),
        PipelineCommand::Recopy(args) => block_on(recopy(args)),
        PipelineCommand::Rewrite(args) => block_on(rewrite::run(args)),
        PipelineCommand::JqWorker => Ok(purlin_pipelines::serve_jq()?),
        PipelineCommand::JqFilter => Ok(purlin_records::jq::serve_filter()?),
    }
}

fn load(file: &Path) -> Result<Pipeline, purlin_pipelines::Error> {
    Pipeline::load(file, purlin_tables::SINKS)
}

async fn check(args: CheckArgs) -> Result<(), Failure> {
    let pipeline = load(&args.file)?;
    let mut findings = vec![purlin_pipelines::Finding::valid(&pipeline)];
    if !args.offline {
        findings.extend(
            purlin_pipelines::check(&args.cluster.connect.cluster().await?, &pipeline).await,
        );
    }
    args.cluster.output.rows(&["part", "ok", "message"], &findings)?;
    match findings.iter().filter(|finding| !finding.ok).collect::<Vec<_>>().as_slice() {
        [] => Ok(()),
        failed @ [first, ..] => Err(Failure::plain(format!(
            "{} failed; {}: {}",
            counted(failed.len(), "check"),
            first.part,
            first.message
        ))),
    }
}

async fn list(args: ClusterArgs) -> Result<(), Failure> {
    let pipelines = purlin_pipelines::list(&args.connect.cluster().await?).await?;
    let columns = ["name", "state", "instances", "source", "sink", "lag", "lag_unit", "last_error"];
    args.output.rows(&columns, &pipelines)
}

async fn describe(args: DescribeArgs) -> Result<(), Failure> {
    let (name, _) = resolve(&args.pipeline)?;
    let cluster = args.cluster.connect.cluster().await?;
    match purlin_pipelines::describe(&cluster, &name).await? {
        Some(description) => args.cluster.output.one(&description, show::description),
        None => Err(unknown(&cluster, &name).await),
    }
}

async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let (name, file) = resolve(&args.pipeline)?;
    let cluster = args.cluster.connect.cluster_to_change().await?;
    match purlin_pipelines::delete(&cluster, &name, file.as_ref(), args.force).await? {
        Some(deleted) => args.cluster.output.one(&deleted, |deleted| Ok(show::deleted(deleted))),
        None => Err(unknown(&cluster, &name).await),
    }
}

async fn recopy(args: RecopyArgs) -> Result<(), Failure> {
    let (name, _) = resolve(&args.pipeline)?;
    let cluster = args.cluster.connect.cluster_to_change().await?;
    let Some(requested) = purlin_pipelines::recopy(&cluster, &name, &args.tables).await? else {
        return Err(unknown(&cluster, &name).await);
    };
    let tables = counted(requested.tables.len(), "table");
    let text = format!("pipeline '{name}' will copy {tables} again, now or at its next run");
    args.cluster.output.done(&requested, &text)
}

/// Returns a pipeline's name, and its definition if the argument is a file. An argument with a
/// slash, or that ends in `.toml`, is a file.
fn resolve(argument: &str) -> Result<(String, Option<Pipeline>), Failure> {
    if argument.contains('/') || argument.ends_with(".toml") {
        let pipeline = load(Path::new(argument))?;
        return Ok((pipeline.name.clone(), Some(pipeline)));
    }
    purlin_pipelines::check_name(argument)
        .map_err(|cause| Failure::Usage(format!("a pipeline's name {cause}")))?;
    Ok((argument.to_owned(), None))
}

/// The failure for a pipeline that has no stored state, with a similar name if there is one.
async fn unknown(cluster: &Arc<Cluster>, name: &str) -> Failure {
    let known = purlin_pipelines::list(cluster).await.unwrap_or_default();
    let hint = did_you_mean(name, known.iter().map(|pipeline| pipeline.name.as_str()));
    Failure::new(format!("pipeline '{name}' has no stored state{hint}"), "purlin connect list")
}
