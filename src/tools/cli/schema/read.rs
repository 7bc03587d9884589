//! `purlin schema list`, `show` and `diff`.

use super::file::{FileFlags, describe};
use super::{CommonFlags, subject_name, with_subject_advice};
use futures::{StreamExt as _, TryStreamExt as _};
use purlin_records::json_record::schema_id_as_json;
use purlin_records::limits::schema_client::READS_MAX;
use purlin_records::schema_client::{Error, Registry, Selector, Version, optional};
use purlin_schema::{Change, Guid, SchemaId, Source};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;
use purlin_terminal::progress::note;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The number of unchanged lines that `diff` prints around each change.
const CONTEXT_LINES: usize = 3;

/// Flags of `schema list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// List this subject's versions [default: the latest version of each subject]
    #[arg(value_parser = subject_name)]
    subject: Option<String>,
    /// Only subjects that start with this text
    #[arg(long, value_name = "TEXT", conflicts_with = "subject")]
    prefix: Option<String>,
    /// Include what is soft-deleted
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `schema show`.
#[derive(Debug, clap::Args)]
#[command(
    disable_version_flag = true,
    after_help = "Examples:\n  \
    purlin schema show orders-value --version 2 > order.avsc\n  \
    purlin schema show --id 7 -o json"
)]
pub(crate) struct ShowArgs {
    /// The subject
    #[arg(value_parser = subject_name, required_unless_present = "id")]
    subject: Option<String>,
    /// Its version, which may be soft-deleted [default: latest]
    #[arg(short = 'v', long = "version", value_name = "VERSION")]
    number: Option<Selector>,
    /// The id or GUID that a record names
    #[arg(long, value_parser = schema_id, conflicts_with_all = ["subject", "number"])]
    id: Option<SchemaId>,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `schema diff`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin schema diff orders-value\n  \
    purlin schema diff orders-value 1 3\n  \
    purlin schema diff orders-value --file order.avsc --exit-code")]
pub(crate) struct DiffArgs {
    /// The subject
    #[arg(value_parser = subject_name)]
    subject: String,
    /// The old version [default: the one before the latest; with --file the latest]
    old: Option<Selector>,
    /// The new version [default: latest]
    #[arg(conflicts_with = "file")]
    new: Option<Selector>,
    /// Take the new schema from this file; - is stdin
    #[arg(short = 'f', long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    flags: FileFlags,
    /// Exit with 1 if they differ
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    common: CommonFlags,
}

fn schema_id(text: &str) -> Result<SchemaId, &'static str> {
    let guid = || Guid::parse(text).map(SchemaId::Guid);
    text.parse().ok().map(SchemaId::Id).or_else(guid).ok_or("write a number or a GUID")
}

/// Describes a version for the output of `list` and `show`.
fn row(version: &Version) -> Value {
    json!({
        "subject": version.subject,
        "version": version.version,
        "id": version.id,
        "format": version.source.format,
        "references": version.source.references,
        "deleted": version.is_deleted,
    })
}

/// The row that `list` prints for a subject: its latest live version, or else its last soft-deleted
/// one. The row has only the subject's name if the schema is gone by now, or is hidden from this
/// user.
async fn latest_row(registry: &Registry, subject: String) -> Result<Value, Error> {
    let latest = async {
        if let Some(live) = optional(registry.version(&subject, Selector::Latest, false).await)? {
            return Ok(live);
        }
        let last = registry.versions(&subject, true).await?.pop();
        let last = last.map_or(Selector::Latest, Selector::Number);
        let mut version = registry.version(&subject, last, true).await?;
        version.is_deleted = true;
        Ok::<_, Error>(version)
    };
    match latest.await {
        Ok(version) => Ok(row(&version)),
        Err(Error::Refused { .. }) => Ok(json!({ "subject": subject })),
        Err(error) => Err(error),
    }
}

pub(super) async fn list(args: ListArgs) -> Result<(), Failure> {
    let registry = args.common.open().await?;
    let rows: Vec<Value> = match &args.subject {
        Some(subject) => {
            if !args.deleted {
                with_subject_advice(&registry, subject, registry.versions(subject, false).await)
                    .await?;
            }
            let all =
                with_subject_advice(&registry, subject, registry.history(subject).await).await?;
            all.iter().filter(|version| args.deleted || !version.is_deleted).map(row).collect()
        }
        None => {
            let mut names = registry.subjects(args.deleted).await?;
            names.retain(|name| name.starts_with(args.prefix.as_deref().unwrap_or_default()));
            let rows = futures::stream::iter(names).map(|name| latest_row(&registry, name));
            rows.buffered(READS_MAX).try_collect().await?
        }
    };
    let columns = ["subject", "version", "id", "format", "deleted"];
    args.common.output.rows(&columns[..if args.deleted { 5 } else { 4 }], &rows)
}

/// Fetches a version. One that is given by number is found even if it is soft-deleted.
async fn fetch_version(
    registry: &Registry,
    subject: &str,
    version: Selector,
) -> Result<Version, Failure> {
    let result = registry.version(subject, version, version != Selector::Latest).await;
    with_subject_advice(registry, subject, result).await
}

pub(super) async fn show(args: ShowArgs) -> Result<(), Failure> {
    let registry = args.common.open().await?;
    let (source, mut result, heading) = match args.id {
        Some(id) => {
            let source = registry.source(id).await?;
            let subject_versions = registry.subject_versions(id).await.unwrap_or_default();
            let uses = subject_versions
                .iter()
                .map(|(name, number)| format!(", '{name}' version {number}"));
            let heading = format!("{id}{}", uses.collect::<String>());
            let versions = subject_versions
                .iter()
                .map(|(name, number)| json!({ "subject": name, "version": number }));
            let result = json!({
                "id": schema_id_as_json(id),
                "format": source.format,
                "references": source.references,
                "versions": versions.collect::<Vec<_>>(),
            });
            (source, result, heading)
        }
        None => {
            let subject = args.subject.as_deref().unwrap_or_default();
            let version =
                fetch_version(&registry, subject, args.number.unwrap_or(Selector::Latest)).await?;
            let deleted = if version.is_deleted { ", deleted" } else { "" };
            let heading =
                format!("'{subject}' version {}, id {}{deleted}", version.version, version.id);
            let result = row(&version);
            (version.source, result, heading)
        }
    };
    result["schema"] = Value::from(&*source.text);
    // Only the schema goes to stdout, so that it can be saved as a file.
    args.common.output.one(&result, |_| {
        note(&printable(&format!("{heading} ({})", source.format)));
        source.references.iter().for_each(|reference| note(&printable(&describe(reference))));
        let text = purlin_schema::pretty(source.format, &source.text).replace('\t', "  ");
        Ok(format!("{}\n", text.trim_end()))
    })
}

/// Rewrites a schema in this client's formatting, so that `diff` does not report mere differences
/// of formatting. A schema that cannot be parsed is returned unchanged.
async fn reformatted(registry: &Registry, subject: &str, source: Source) -> Source {
    registry.parse(subject, &source).await.map_or(source, |schema| schema.stored(false))
}

pub(super) async fn diff(args: DiffArgs) -> Result<(), Failure> {
    let subject = args.subject.as_str();
    let file = args.file.as_deref().map(|path| args.flags.read(path)).transpose()?;
    let registry = args.common.open().await?;
    let label = |version: &Version| format!("{subject} version {}", version.version);
    let (old, new, new_label) = match file {
        Some(file) => {
            let old =
                fetch_version(&registry, subject, args.old.unwrap_or(Selector::Latest)).await?;
            let source = file.source(&registry, subject).await?;
            let new = registry.parse_new(subject, &source).await;
            let new = new.map_err(|error| file.failure(&source, error))?;
            (old, new.stored(false), file.name)
        }
        None => {
            let new =
                fetch_version(&registry, subject, args.new.unwrap_or(Selector::Latest)).await?;
            let old = match args.old {
                Some(old) => old,
                None => previous_version(&registry, &new).await?,
            };
            let new_label = label(&new);
            let old = fetch_version(&registry, subject, old).await?;
            (old, reformatted(&registry, subject, new.source).await, new_label)
        }
    };
    let old_label = label(&old);
    let lines = purlin_schema::diff(&reformatted(&registry, subject, old.source).await, &new);
    let differs = lines.iter().any(|line| line.change != Change::Same);
    let result = json!({ "old": old_label, "new": new_label, "differs": differs, "lines": lines });
    args.common.output.one(&result, |_| {
        if !differs {
            note(&printable(&format!("{old_label} and {new_label} are the same")));
            return Ok(String::new());
        }
        Ok(format!(
            "--- {old_label}\n+++ {new_label}\n{}",
            purlin_schema::unified(&lines, CONTEXT_LINES)
        ))
    })?;
    match differs && args.exit_code {
        true => Err(Failure::plain(format!("{new_label} differs from {old_label}"))),
        false => Ok(()),
    }
}

/// Selects the last version before `of` in its subject that is not soft-deleted.
async fn previous_version(registry: &Registry, of: &Version) -> Result<Selector, Failure> {
    let numbers = registry.versions(&of.subject, false).await?;
    let earlier = numbers.into_iter().rfind(|number| *number < of.version);
    earlier.map(Selector::Number).ok_or_else(|| {
        let cause = format!("'{}' has only version {}", of.subject, of.version);
        Failure::new(cause, "--file FILE, to compare it with a file")
    })
}
