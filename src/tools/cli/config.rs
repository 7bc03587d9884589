//! `purlin config …`: the settings that a node would start with.

use purlin_metadata::state::configs::ConfigKind;
use purlin_node::settings;
use purlin_settings::config::{
    NodeFlags, OWN_KEYS, Origin, ResolvedSettings, Setting, derived_from, split_listener_key,
};
use purlin_settings::{UnsetValue, broker};
use purlin_terminal::command_config::{JavaArgs, print_java};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::Output;
use purlin_terminal::text::counted;
use serde::Serialize;
use std::path::PathBuf;

/// The most errors that are printed. More than this suggests that the wrong file was given.
const ERRORS_SHOWN_MAX: usize = 20;

/// The environment variables of which any one starts a node in secure mode, which has other
/// defaults.
const SECURING_VARIABLES: [&str; 6] = [
    "PURLIN_SECURE",
    "PURLIN_TOKEN",
    "PURLIN_TOKEN_FILE",
    "PURLIN_CLUSTER_SECRET",
    "PURLIN_CLUSTER_SECRET_FILE",
    "PURLIN_PEER_CERT",
];

/// Commands about a node's settings.
#[derive(Debug, clap::Subcommand)]
pub(super) enum ConfigCommand {
    /// Validate settings without starting a node; exit code 2 if they have errors
    Check(Inputs),
    /// Show the settings that a node would start with, and the source of each
    Show(ShowArgs),
    /// Print a client's settings file for Java clients and Kafka's tools, secrets included
    Java(JavaArgs),
}

/// The sources of `node start`.
#[derive(Debug, clap::Args)]
pub(super) struct Inputs {
    /// Settings file; the same as --config
    #[arg(value_name = "FILE", conflicts_with = "config")]
    file: Option<PathBuf>,
    #[command(flatten)]
    node: NodeFlags,
    /// Assume the defaults of a secure node; implied by a secure --data-dir, or by its variables
    #[arg(long)]
    secure: bool,
    #[command(flatten)]
    output: Output,
}

/// Flags of `config show`.
#[derive(Debug, clap::Args)]
pub(super) struct ShowArgs {
    #[command(flatten)]
    inputs: Inputs,
    /// Include the broker settings that have their default
    #[arg(short = 'a', long)]
    all: bool,
}

#[derive(Serialize)]
struct ValidationResult {
    valid: bool,
    /// The number of settings that were given.
    settings: usize,
    errors: Vec<String>,
    warnings: Vec<String>,
}

/// One setting in the output of `config show`.
#[derive(Serialize)]
struct Row {
    key: String,
    value: Option<String>,
    source: String,
    /// Whether SIGHUP applies a change.
    reloadable: bool,
}

pub(super) fn run(command: ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::Check(inputs) => check(&inputs),
        ConfigCommand::Show(args) => show(&args),
        ConfigCommand::Java(args) => print_java(args),
    }
}

impl Inputs {
    fn resolve(&self) -> ResolvedSettings {
        let config = self.file.clone().or_else(|| self.node.config.clone());
        let is_set =
            |name| std::env::var(name).is_ok_and(|value| !["", "0", "false"].contains(&&*value));
        let is_secure = self.secure || SECURING_VARIABLES.into_iter().any(is_set);
        let resolved = settings::inspect(&NodeFlags { config, ..self.node.clone() }, is_secure);
        resolved.problems.warnings.iter().for_each(|warning| warn(warning));
        resolved
    }
}

fn check(inputs: &Inputs) -> Result<(), Failure> {
    let mut resolved = inputs.resolve();
    resolved.problems.errors.extend(purlin_node::check_certificates(&resolved.config).err());
    let result = ValidationResult {
        valid: resolved.problems.errors.is_empty(),
        settings: resolved.settings.len(),
        errors: resolved.problems.errors.iter().map(ToString::to_string).collect(),
        warnings: resolved.problems.warnings.clone(),
    };
    inputs.output.one(&result, |result| {
        let settings = counted(result.settings, "setting");
        let warnings = counted(result.warnings.len(), "warning");
        Ok(if result.valid { format!("valid: {settings}, {warnings}\n") } else { String::new() })
    })?;
    require_valid(&resolved)
}

fn require_valid(resolved: &ResolvedSettings) -> Result<(), Failure> {
    match resolved.problems.errors.as_slice() {
        [] => Ok(()),
        [error] => Err(Failure::Usage(error.to_string())),
        errors => {
            for error in errors.iter().take(ERRORS_SHOWN_MAX) {
                Failure::Usage(error.to_string()).report();
            }
            Err(Failure::Usage(format!("the settings have {} errors", errors.len())))
        }
    }
}

fn show(args: &ShowArgs) -> Result<(), Failure> {
    let resolved = args.inputs.resolve();
    require_valid(&resolved)?;
    let values = resolved.config.values();
    let row = |key: &str, default: Option<&str>| {
        let alias = || resolved.settings.get(derived_from(key)?);
        Row {
            key: key.to_owned(),
            value: values.get(key).cloned().or_else(|| default.map(str::to_owned)),
            source: resolved.settings.get(key).or_else(alias).map_or("default".to_owned(), source),
            reloadable: settings::is_reloadable(key),
        }
    };
    let mut rows: Vec<Row> = OWN_KEYS.into_iter().map(|key| row(key, None)).collect();
    for definition in settings::definitions() {
        let is_set = values.contains_key(definition.name());
        let mut row = row(definition.name(), definition.fixed_default().as_deref());
        if definition.kind == ConfigKind::Password {
            row.value = row.value.map(|_| "(hidden)".to_owned());
        } else if !is_set && follows_cluster_size(definition.name()) {
            row.value = None;
            row.source = "default (depends on the cluster's size)".to_owned();
        }
        if is_set || args.all {
            rows.push(row);
        }
    }
    let listener_keys = values.keys().filter(|key| split_listener_key(key).is_some());
    rows.extend(listener_keys.map(|key| row(key, None)));
    args.inputs.output.rows(&["key", "value", "source", "reloadable"], &rows)
}

/// Whether the default of this broker setting depends on the number of nodes.
fn follows_cluster_size(name: &str) -> bool {
    broker(name).is_some_and(|definition| {
        !matches!(definition.unset, UnsetValue::Default | UnsetValue::Lower(_))
    })
}

/// Describes where a setting's value comes from. For a value that an earlier start saved, it adds
/// where that start got it.
fn source(setting: &Setting) -> String {
    let origin = match setting.origin {
        _ if !setting.saved => return setting.source_name.clone(),
        Origin::Flag => "saved from a flag",
        Origin::Variable => "saved from the environment",
        Origin::Kafka => "saved from Kafka's variables",
        Origin::File => "saved from a config file",
        Origin::Default => "saved default",
        Origin::Unknown => "source not recorded",
    };
    format!("{} ({origin})", setting.source_name)
}
