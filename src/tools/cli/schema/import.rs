//! `purlin schema import`: copies another registry's schemas, with their ids.

use super::CommonFlags;
use purlin_records::schema_client::import::{Contents, Plan};
use purlin_records::schema_client::{Error, ExternalSettings, Mode, Registry};
use purlin_settings::config::read_client_file;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::counted;
use serde_json::json;
use std::path::PathBuf;

/// The most problems that one message lists.
const LISTED_MAX: usize = 20;

/// Flags of `schema import`.
#[derive(clap::Args)]
#[command(
    after_help = "Copies ids, versions, references, soft deletions and configs, but no modes. \
    Run it again to continue, or to copy what is new.\n\n\
    Examples:\n  \
    purlin schema import http://old-registry:8081 --dry-run\n  \
    purlin schema import https://old-registry:8081 --source-config old.properties"
)]
pub(crate) struct ImportArgs {
    /// The registry to copy; several of its nodes are separated by commas
    url: String,
    /// Its login and certificates: a client file with schema.registry.* settings
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Report what would be copied, and any conflicts; change nothing
    #[arg(long)]
    dry_run: bool,
    /// Stay in import mode, so that no client takes an id that the source may still assign
    #[arg(long)]
    keep_import_mode: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Omits the arguments, because the URL may hold a password.
impl std::fmt::Debug for ImportArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ImportArgs").finish_non_exhaustive()
    }
}

impl ImportArgs {
    /// Opens the registry to copy from.
    fn source(&self) -> Result<Registry, Failure> {
        let mut settings = ExternalSettings::default();
        if let Some(path) = &self.source_config {
            let entries = read_client_file(path)
                .map_err(|why| Failure::Usage(format!("cannot use {}: {why}", path.display())))?;
            for (key, value) in entries {
                settings.set(&key, &value)?;
            }
        }
        settings.urls.clone_from(&self.url);
        Ok(Registry::outside(&settings)?)
    }
}

/// Formats up to `LISTED_MAX` problems to follow a message, each on a new line.
fn problem_lines(problems: &[impl ToString]) -> String {
    let mut problems = Vec::from_iter(problems.iter().map(ToString::to_string));
    problems.dedup();
    let mut text: String =
        problems.iter().take(LISTED_MAX).map(|problem| format!("\n{problem}")).collect();
    if problems.len() > LISTED_MAX {
        text.push_str(&format!("\nand {} more", problems.len() - LISTED_MAX));
    }
    text
}

fn unreadable_source(error: Error) -> Failure {
    let cause = format!("cannot read the source: {error}");
    match error {
        Error::Settings(_) => Failure::Usage(cause),
        error if error.is_forbidden() => Failure::new(
            cause,
            "--source-config FILE, with schema.registry.basic.auth.user.info=USER:PASSWORD",
        ),
        _ => Failure::new(cause, "check the URL"),
    }
}

pub(super) async fn run(args: ImportArgs) -> Result<(), Failure> {
    let source = args.source()?;
    let target = args.common.open_to_change().await?;
    let mode = target.mode(None).await?;
    if mode.as_deref().is_some_and(|mode| mode.starts_with(Mode::ReadOnly.name())) {
        return Err(Failure::new(
            "the registry is read-only",
            "purlin schema mode --set readwrite",
        ));
    }
    let status = StatusLine::new();
    let outcome = copy(&args, &source, &target, &status).await;
    status.finish();
    // `plan.skipped` lists the source's settings that Purlin does not support, and `plan.present`
    // counts the versions that the target has already.
    let (subjects, plan) = outcome?;
    if !plan.skipped.is_empty() {
        warn(&format!(
            "these settings are not supported, and not copied:{}",
            problem_lines(&plan.skipped)
        ));
    }
    let result = json!({
        "subjects": subjects,
        "copied": plan.versions.len(),
        "present": plan.present,
        "deleted": plan.deletions.len(),
        "configs": plan.configs.len(),
        "skipped": plan.skipped,
        "unparsable": plan.unparsable,
        "dry_run": args.dry_run,
    });
    let text = format!(
        "{} {}, {} and {}; {} already present; the source has {}",
        if args.dry_run { "would copy" } else { "copied" },
        counted(plan.versions.len(), "version"),
        counted(plan.deletions.len(), "soft deletion"),
        counted(plan.configs.len(), "config"),
        counted(plan.present, "version"),
        counted(subjects, "subject"),
    );
    args.common.output.done(&result, &text)
}

/// Plans the import and, unless it is a dry run, applies it. Returns the number of the source's
/// subjects, and the plan.
async fn copy(
    args: &ImportArgs,
    source: &Registry,
    target: &Registry,
    status: &StatusLine,
) -> Result<(usize, Plan), Failure> {
    status.show("reading both registries");
    let contents = Contents::read(source).await.map_err(unreadable_source)?;
    let subjects = contents.subjects();
    let plan = Plan::new(contents, target).await?;
    if !plan.conflicts.is_empty() {
        return Err(Failure::new(
            format!(
                "nothing was copied, because ids or modes conflict:{}",
                problem_lines(&plan.conflicts)
            ),
            "import into a registry in which no client has registered yet",
        ));
    }
    if !plan.unparsable.is_empty() {
        status.finish();
        warn(&format!(
            "these versions keep their ids, but Purlin cannot decode their records:{}",
            problem_lines(&plan.unparsable)
        ));
    }
    if args.dry_run && !plan.refused.is_empty() {
        return Err(Failure::plain(format!(
            "all would be copied, except:{}",
            problem_lines(&plan.refused)
        )));
    }
    if args.dry_run {
        return Ok((subjects, plan));
    }
    let report = |done| status.show(&format!("{done} of {} versions", plan.versions.len()));
    let cause = match plan.apply(target, &report).await {
        Ok(refusals) if refusals.is_empty() => {
            let mode = if args.keep_import_mode { Mode::Import } else { Mode::ReadWrite };
            target.set_mode(None, mode, true).await?;
            return Ok((subjects, plan));
        }
        Ok(refusals) => format!("all was copied, except:{}", problem_lines(&refusals)),
        Err(error) if error.is_forbidden() => return Err(error.into()),
        Err(error) => format!("the import is incomplete: {error}"),
    };
    Err(Failure::new(
        cause,
        "run it again; or end the import mode, in which clients cannot register, with purlin \
         schema mode --set readwrite",
    ))
}
