//! `purlin connect rewrite`: rewrites the Parquet files of a table that some readers cannot open.

use purlin_pipelines::{Rewrite, Rewritten};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::{bytes_for_people, counted};
use std::path::PathBuf;

/// Flags of `connect rewrite`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Stop the pipeline first. Its rows and its position stay the same.\n\n\
    Examples:\n  \
    purlin connect rewrite lake.toml --dry-run\n  \
    purlin connect rewrite lake.toml")]
pub(crate) struct RewriteArgs {
    /// The file of a pipeline whose sink is `iceberg` or `parquet`
    file: PathBuf,
    /// Only count the files
    #[arg(long)]
    dry_run: bool,
    /// Also if an instance has reported in the last 20 seconds
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: RewriteArgs) -> Result<(), Failure> {
    let pipeline = super::load(&args.file)?;
    let cluster = args.cluster.connect.cluster().await?;
    let text = |report: &Rewritten| {
        format!(
            "{} {} of {} ({})",
            if args.dry_run { "would rewrite" } else { "rewrote" },
            report.files,
            counted(report.examined as usize, "file"),
            bytes_for_people(report.bytes)
        )
    };
    let line = StatusLine::new();
    let request =
        Rewrite { is_dry_run: args.dry_run, progress: &|report| line.show(&text(report)) };
    let result = purlin_pipelines::rewrite(&cluster, &pipeline, args.force, request).await;
    line.finish();
    let report = result?;
    args.cluster.output.done(&report, &text(&report))?;
    // `left` counts the files that need a rewrite, but that this pipeline cannot rewrite.
    if report.left == 0 {
        return Ok(());
    }
    Err(Failure::plain(format!(
        "{} cannot be rewritten by this pipeline; see the warnings above",
        counted(report.left as usize, "file")
    )))
}
