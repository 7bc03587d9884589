//! `purlin schema compatibility` and `purlin schema mode`.

use super::{CommonFlags, subject_name};
use purlin_records::schema_client::{Config, Mode, Registry};
use purlin_records::spelling::did_you_mean;
use purlin_schema::{Level, Policy};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::table;
use serde_json::{Value, json};

/// Flags of `schema compatibility`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin schema compatibility orders-value\n  \
    purlin schema compatibility orders-value --set full-transitive")]
pub(crate) struct CompatibilityArgs {
    /// The subject [default: the registry, whose settings apply to subjects without their own]
    #[arg(value_parser = subject_name)]
    subject: Option<String>,
    /// Set the level: none, backward, forward or full; the last three also with -transitive
    #[arg(long, value_name = "LEVEL", value_parser = level)]
    set: Option<Level>,
    /// Set the policy for JSON Schema: strict, or lenient to let open schemas gain properties
    #[arg(long, value_parser = policy)]
    policy: Option<Policy>,
    /// Set whether schemas are always normalised
    #[arg(long, value_name = "BOOL")]
    normalize: Option<bool>,
    /// Return to the registry's settings, or to the defaults
    #[arg(long, conflicts_with_all = ["set", "policy", "normalize"])]
    reset: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `schema mode`.
#[derive(Debug, clap::Args)]
pub(crate) struct ModeArgs {
    /// The subject [default: the registry, whose mode applies to subjects without their own]
    #[arg(value_parser = subject_name)]
    subject: Option<String>,
    /// Set the mode: readwrite, readonly or import
    #[arg(long, value_name = "MODE", value_parser = mode_named)]
    set: Option<Mode>,
    /// Enter import mode although schemas exist
    #[arg(long, requires = "set")]
    force: bool,
    /// Return to the registry's mode
    #[arg(long, conflicts_with = "set", requires = "subject")]
    reset: bool,
    #[command(flatten)]
    common: CommonFlags,
}

fn level(text: &str) -> Result<Level, String> {
    Level::from_name(&text.replace('-', "_"))
        .ok_or_else(|| format!("the levels are {}", Level::ALL.map(Level::name).join(", ")))
}

fn policy(text: &str) -> Result<Policy, &'static str> {
    Policy::from_name(text).ok_or("the policies are strict and lenient")
}

fn mode_named(text: &str) -> Result<Mode, String> {
    let normalized = text.replace(['-', '_'], "");
    let matched = Mode::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(&normalized));
    matched.ok_or_else(|| format!("the modes are {}", Mode::ALL.map(Mode::name).join(", ")))
}

/// Warns if the subject has no schema. That is no error, since settings may precede its first
/// schema.
async fn warn_if_unknown(registry: &Registry, subject: Option<&str>) {
    let Some(subject) = subject else { return };
    if registry.versions(subject, true).await.is_err_and(|error| error.is_not_found()) {
        let known = registry.subjects(false).await.unwrap_or_default();
        let hint = match level(subject).is_ok() || mode_named(subject).is_ok() {
            true => format!("; did you mean --set {subject}?"),
            false => did_you_mean(subject, known.iter().map(String::as_str)),
        };
        warn(&format!("subject '{subject}' has no schema yet{hint}"));
    }
}

/// Prints one row of settings. The first column, the subject, is left out if the settings are those
/// of the whole registry.
fn print(common: &CommonFlags, columns: &[&str], row: &Value) -> Result<(), Failure> {
    let columns = &columns[usize::from(row["subject"].is_null())..];
    common.output.one(row, |row| table(columns, std::slice::from_ref(row)))
}

pub(super) async fn compatibility(args: CompatibilityArgs) -> Result<(), Failure> {
    let subject = args.subject.as_deref();
    let changes = [
        ("compatibility", json!(args.set)),
        ("compatibilityPolicy", json!(args.policy)),
        ("normalize", json!(args.normalize)),
    ];
    let changes = changes.into_iter().filter(|(_, value)| !value.is_null());
    let changes: Config = changes.map(|(key, value)| (key.to_owned(), value)).collect();
    let registry = match args.reset || !changes.is_empty() {
        true => args.common.open_to_change().await?,
        false => args.common.open().await?,
    };
    if args.reset {
        registry.reset_config(subject).await?;
    } else if !changes.is_empty() {
        registry.set_config(subject, &changes).await?;
    }
    let own_config = registry.config(subject).await?;
    let is_own = subject.is_some() && own_config.contains_key("compatibility");
    let mut config = match subject {
        Some(subject) => registry.effective_config(subject).await?,
        None => Config::new(),
    };
    config.extend(own_config);
    warn_if_unknown(&registry, subject).await;
    let row = json!({
        "subject": subject,
        "compatibility": config.get("compatibility").unwrap_or(&json!(Level::default())),
        "policy": config.get("compatibilityPolicy").unwrap_or(&json!(Policy::default())),
        "normalize": config.get("normalize").unwrap_or(&json!(false)),
        "source": if is_own { "subject" } else { "registry" },
    });
    print(&args.common, &["subject", "compatibility", "policy", "normalize", "source"], &row)
}

pub(super) async fn mode(args: ModeArgs) -> Result<(), Failure> {
    let subject = args.subject.as_deref();
    let registry = match args.reset || args.set.is_some() {
        true => args.common.open_to_change().await?,
        false => args.common.open().await?,
    };
    match (args.set, subject) {
        (Some(mode), _) => registry.set_mode(subject, mode, args.force).await?,
        (None, Some(subject)) if args.reset => registry.reset_mode(subject).await?,
        _ => {}
    }
    let own_mode = registry.mode(subject).await?;
    let source = if subject.is_some() && own_mode.is_some() { "subject" } else { "registry" };
    let mode = match (own_mode, subject) {
        (None, Some(subject)) => registry.effective_mode(subject).await?,
        (own_mode, _) => own_mode,
    };
    warn_if_unknown(&registry, subject).await;
    let mode = mode.as_deref().unwrap_or(Mode::ReadWrite.name());
    let row = json!({ "subject": subject, "mode": mode, "source": source });
    print(&args.common, &["subject", "mode", "source"], &row)
}
