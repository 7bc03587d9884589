//! `purlin schema register` and `purlin schema check`.

use super::file::{FileFlags, describe};
use super::{CommonFlags, subject_name, with_subject_advice};
use purlin_base::types::text::shell_word;
use purlin_records::schema_client::{Error, Registry, Selector};
use purlin_schema::{Level, Source};
use purlin_terminal::failure::{Failure, warn};
use serde_json::json;
use std::path::PathBuf;

/// Flags of `schema register`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin schema register orders-value order.avsc\n  \
    purlin schema register orders-value order.proto -r money.proto=money:2")]
pub(crate) struct RegisterArgs {
    /// The subject; for a topic usually TOPIC-value or TOPIC-key
    #[arg(value_parser = subject_name)]
    subject: String,
    /// The schema; - is stdin
    file: PathBuf,
    #[command(flatten)]
    flags: FileFlags,
    /// Ignore the order of properties, options and imports
    #[arg(long)]
    normalize: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `schema check`.
#[derive(Debug, clap::Args)]
#[command(
    disable_version_flag = true,
    after_help = "Exits with 1 if the schema is invalid or incompatible."
)]
pub(crate) struct CheckArgs {
    /// The subject
    #[arg(value_parser = subject_name)]
    subject: String,
    /// The schema; - is stdin
    file: PathBuf,
    /// Check against this version only [default: those that the compatibility level covers]
    #[arg(short = 'v', long = "version", value_name = "VERSION")]
    number: Option<Selector>,
    #[command(flatten)]
    flags: FileFlags,
    #[command(flatten)]
    common: CommonFlags,
}

/// Returns warnings about misleading parts of the schema `source`. If `version` is given, it also
/// warns where the change from that version to `source` would alter values as they are read. A
/// warning is left out if the user may not read the schemas that it needs.
async fn warnings(
    registry: &Registry,
    subject: &str,
    source: &Source,
    version: Option<Selector>,
) -> Vec<String> {
    let Ok(new) = registry.parse(subject, source).await else { return Vec::new() };
    let mut all = new.warnings();
    if let Some(version) = version
        && let Ok(version) = registry.version(subject, version, false).await
        && let Ok(old) = registry.parse(subject, &version.source).await
    {
        let config = registry.effective_config(subject).await.unwrap_or_default();
        let level = config
            .get("compatibility")
            .and_then(|name| Level::from_name(name.as_str()?))
            .filter(|level| *level != Level::None);
        let alterations = purlin_schema::alterations(&new, &old, level.unwrap_or_default());
        all.extend(alterations.iter().map(|alteration| {
            format!("the change from version {} alters values: {alteration}", version.version)
        }));
    }
    all
}

pub(super) async fn register(args: RegisterArgs) -> Result<(), Failure> {
    let subject = args.subject.as_str();
    let output = &args.common.output;
    let file = args.flags.read(&args.file)?;
    let registry = args.common.open().await?;
    let source = file.source(&registry, subject).await?;
    // The lookups only tell the output whether the schema is new, and which version it has. A
    // refusal is ignored, because a user may register without the right to read.
    let look_up = async || registry.look_up(subject, &source, args.normalize).await.ok().flatten();
    let before = match registry.look_up(subject, &source, args.normalize).await {
        Err(error @ (Error::Absent | Error::Unavailable(_))) => return Err(error.into()),
        result => result.ok().flatten(),
    };
    let warnings =
        warnings(&registry, subject, &source, before.is_none().then_some(Selector::Latest)).await;
    let id = registry.register(subject, &source, args.normalize).await;
    let id = id.map_err(|error| file.failure(&source, error))?;
    warnings.iter().for_each(|warning| warn(&format!("{}: {warning}", file.name)));
    let created = before.is_none();
    let version =
        if created { look_up().await } else { before }.map(|registered| registered.version);
    source.references.iter().for_each(|reference| output.step(&describe(reference)));
    let version_text = version.map(|number| format!(" version {number}")).unwrap_or_default();
    let verb = if created { "registered" } else { "already registered as" };
    let result = json!({
        "subject": subject,
        "version": version,
        "id": id,
        "format": source.format,
        "references": source.references,
        "created": created,
    });
    output.done(&result, &format!("{verb} '{subject}'{version_text}, id {id} ({})", source.format))
}

pub(super) async fn check(args: CheckArgs) -> Result<(), Failure> {
    let subject = args.subject.as_str();
    let file = args.flags.read(&args.file)?;
    let registry = args.common.open().await?;
    let source = file.source(&registry, subject).await?;
    let is_new = match registry.versions(subject, false).await {
        Err(error @ (Error::Absent | Error::Unavailable(_))) => return Err(error.into()),
        result => args.number.is_none() && result.is_err_and(|error| error.is_not_found()),
    };
    let reasons = match is_new {
        true => registry.parse_new(subject, &source).await.map(|_| Vec::new()),
        false
            if args.number.is_none()
                && matches!(registry.look_up(subject, &source, false).await, Ok(Some(_))) =>
        {
            Ok(Vec::new())
        }
        false => registry.incompatibilities(subject, args.number, &source).await,
    };
    let reasons = match reasons {
        Err(error) if !error.is_not_found() => return Err(file.failure(&source, error)),
        result => with_subject_advice(&registry, subject, result).await?,
    };
    for warning in
        warnings(&registry, subject, &source, args.number.or(Some(Selector::Latest))).await
    {
        warn(&format!("{}: {warning}", file.name));
    }
    let result =
        json!({ "subject": subject, "compatible": reasons.is_empty(), "reasons": reasons });
    args.common.output.one(&result, |_| {
        Ok(match reasons.is_empty() {
            true if is_new => format!("{} is valid, and '{subject}' is a new subject\n", file.name),
            true => format!("{} is compatible with '{subject}'\n", file.name),
            false => reasons.iter().map(|reason| format!("{reason}\n")).collect(),
        })
    })?;
    if reasons.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        format!("{} is incompatible with '{subject}'", file.name),
        format!("purlin schema diff {} --file {}", shell_word(subject), shell_word(&file.name)),
    ))
}
