//! `purlin config …`: the settings that a node would start with.

use purlin_metadata::state::configs::ConfigKind;
use purlin_node::settings;
use purlin_settings::config::{NodeFlags, OWN_KEYS, ResolvedSettings, split_listener_key};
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
    let broker = &resolved.config.broker;
    let row = |key: &str| {
        let value = values.get(key).cloned();
        let source = broker.source_of(key).filter(|_| value.is_some());
        Row {
            key: key.to_owned(),
            value,
            source: source.unwrap_or_else(|| "default".to_owned()),
            reloadable: settings::is_reloadable(key),
        }
    };
    let mut rows: Vec<Row> = OWN_KEYS.into_iter().map(row).collect();
    for definition in settings::definitions() {
        let is_set = values.contains_key(definition.name());
        let mut row = row(definition.name());
        if !is_set {
            let fixed = definition.fixed_default().filter(|_| !definition.follows_cluster_size());
            row.value = fixed.map(String::from).or_else(|| broker.computed_default(definition));
            row.source = definition.default_source();
        }
        if definition.kind == ConfigKind::Password {
            row.value = row.value.map(|_| "(hidden)".to_owned());
        }
        if is_set || args.all {
            rows.push(row);
        }
    }
    let listener_keys = values.keys().filter(|key| split_listener_key(key).is_some());
    rows.extend(listener_keys.map(|key| row(key)));
    args.inputs.output.rows(&["key", "value", "source", "reloadable"], &rows)
}
