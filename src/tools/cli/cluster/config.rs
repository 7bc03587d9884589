//! `purlin cluster config get|set|unset`: broker settings of a running cluster.

use super::ClusterArgs;
use crate::confirm::{Confirm, assess_configs, show_assessments};
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::Admin;
use purlin_client_core::admin::configs::ExplainedConfig;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_metadata::state::configs::ConfigKind;
use purlin_records::spelling::did_you_mean;
use purlin_records::spelling::nearest;
use purlin_settings::ChangeOutcome;
use purlin_terminal::failure::Failure;
use serde::Serialize;

const LIST_ALL_ADVICE: &str = "purlin cluster config get --all, which lists every setting";

/// Commands about the broker settings of a running cluster.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show broker settings and the source of each
    Get(GetArgs),
    /// Change broker settings without a restart, for all nodes or for one
    Set(SetArgs),
    /// Remove broker settings that were changed at run time
    #[command(after_help = "Examples:\n  \
        purlin cluster config unset log.retention.ms\n  \
        purlin cluster config unset max.connections --node 2")]
    Unset(UnsetArgs),
}

/// Flags of `cluster config get`.
#[derive(Debug, clap::Args)]
pub(crate) struct GetArgs {
    /// Names of settings [default: those that do not have their default]
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    /// Include the settings that have their default
    #[arg(short = 'a', long, conflicts_with = "keys")]
    all: bool,
    /// Only this node [default: every node that is not fenced]
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `cluster config set`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin cluster config set log.retention.ms=86400000\n  \
    purlin cluster config set max.connections=500 --node 2")]
pub(crate) struct SetArgs {
    /// Settings under Kafka's names; all change, or none
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = assignment)]
    settings: Vec<ConfigChange>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Flags of `cluster config unset`.
#[derive(Debug, clap::Args)]
pub(crate) struct UnsetArgs {
    /// Names of settings
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
struct ChangeArgs {
    /// Change this node's own value [default: the cluster's, which a node's own overrides]
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    /// Check the change, and do not make it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Parses a `KEY=VALUE` argument.
fn assignment(text: &str) -> Result<ConfigChange, String> {
    match text.split_once('=').map(|(key, value)| (key.trim(), value.trim())) {
        Some((key, value)) if !key.is_empty() => {
            Ok(ConfigChange::Set(key.to_owned(), purlin_terminal::units::config_value(key, value)?))
        }
        _ => Err("write KEY=VALUE".to_owned()),
    }
}

pub(super) async fn run(command: ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::Get(args) => get(args).await,
        ConfigCommand::Set(args) => change(args.settings, args.change).await,
        ConfigCommand::Unset(args) => {
            change(args.keys.into_iter().map(ConfigChange::Delete).collect(), args.change).await
        }
    }
}

/// The nodes to query: the named one, or else all that are not fenced.
async fn nodes(admin: &Admin, named: Option<i32>) -> Result<Vec<NodeId>, Failure> {
    let brokers = admin.describe_cluster().await?.brokers;
    match named.map(NodeId) {
        None => {
            Ok(brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id).collect())
        }
        Some(node) if brokers.iter().any(|broker| broker.id == node) => Ok(vec![node]),
        Some(node) => {
            Err(Failure::new(format!("the cluster has no node {node}"), "purlin node list"))
        }
    }
}

/// The failure for a setting that does not exist, with the nearest `known` name as a suggestion.
fn unknown_setting_failure<'a>(key: &str, known: impl Iterator<Item = &'a str>) -> Failure {
    Failure::new(
        format!("brokers have no setting '{key}'{}", did_you_mean(key, known)),
        LIST_ALL_ADVICE,
    )
}

/// One value of a setting, and the nodes that have it.
#[derive(Serialize)]
struct Setting {
    key: String,
    value: Option<String>,
    /// Where the value comes from: `broker`, `cluster`, `static` or `default`, in order of
    /// precedence.
    source: &'static str,
    nodes: Vec<NodeId>,
    /// Whether `set` can change it.
    dynamic: bool,
    /// The flags, variables or files that gave the value, or what its default depends on.
    origin: Vec<String>,
    /// The value that applies, if it is not `value`.
    in_force: Option<String>,
    /// Why another value applies.
    note: Option<String>,
}

async fn get(args: GetArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let mut rows: Vec<Setting> = Vec::new();
    for node in nodes(&admin, args.node).await? {
        let configs = admin.configs().explain(&Resource::Broker(Some(node))).await?;
        let names = || configs.iter().map(|config| config.entry.name.as_str());
        if let Some(key) = args.keys.iter().find(|key| names().all(|name| name != *key)) {
            return Err(unknown_setting_failure(key, names()));
        }
        for ExplainedConfig { entry, explanation } in configs {
            let is_shown = args.keys.contains(&entry.name)
                || args.all
                || (args.keys.is_empty() && entry.source != "default");
            let origin = explanation.origin.filter(|origin| origin != entry.source);
            let same = rows.iter_mut().find(|row| {
                (&row.key, &row.value, row.source) == (&entry.name, &entry.value, entry.source)
                    && row.in_force == explanation.in_force
            });
            match same {
                Some(row) => {
                    row.nodes.push(node);
                    let origin = origin.filter(|origin| !row.origin.contains(origin));
                    row.origin.extend(origin);
                }
                None if is_shown => rows.push(Setting {
                    key: entry.name,
                    value: entry.value,
                    source: entry.source,
                    nodes: vec![node],
                    dynamic: !entry.read_only,
                    origin: Vec::from_iter(origin),
                    in_force: explanation.in_force,
                    note: explanation.note,
                }),
                None => {}
            }
        }
    }
    rows.sort_dyn_by(|a, b| a.key.cmp(&b.key));
    let mut columns = vec!["key", "value"];
    columns.extend(rows.iter().any(|row| row.in_force.is_some()).then_some("in_force"));
    columns.extend(["source", "nodes", "dynamic"]);
    columns.extend(rows.iter().any(|row| !row.origin.is_empty()).then_some("origin"));
    columns.extend(rows.iter().any(|row| row.note.is_some()).then_some("note"));
    args.cluster.output.rows(&columns, &rows)
}

#[derive(Serialize)]
struct ChangeRow<'a> {
    key: &'a str,
    /// The new value, or `None` if the setting was removed.
    value: Option<&'a str>,
    /// The node whose setting changed, or `None` for the whole cluster.
    node: Option<i32>,
    /// Whether the change was made, which is false for a dry run.
    changed: bool,
}

async fn change(changes: Vec<ConfigChange>, args: ChangeArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    nodes(&admin, args.node).await?;
    let known = || purlin_settings::listed(purlin_settings::BROKER);
    let definition = |key: &str| known().find(|row| row.name() == key);
    let resource = Resource::Broker(args.node.map(NodeId));
    // The removal of an unknown key is refused here. Brokers accept the removal of any key, so a
    // misspelled one would seem to succeed.
    if let Some(ConfigChange::Delete(key)) =
        changes.iter().find(|change| definition(change.name()).is_none())
        && admin.describe_configs(&resource, false).await?.iter().all(|entry| entry.name != *key)
    {
        return Err(unknown_setting_failure(key, known().map(|row| row.name())));
    }
    // The assessment says what risks the change has, for the user to review before it is made.
    let assessment = [assess_configs(&admin, &resource, &changes).await?];
    if args.dry_run {
        show_assessments(&assessment)?;
    } else {
        args.confirm.review(&assessment)?;
    }
    if let Err(error) = admin.alter_configs(&resource, &changes, args.dry_run).await {
        let advice = changes.iter().find_map(|change| {
            match purlin_settings::change_outcome(change.name())? {
                ChangeOutcome::Refused(alternative) if matches!(change, ConfigChange::Set(..)) => {
                    Some((change.name(), alternative))
                }
                _ => None,
            }
        });
        return Err(match (error.code(), advice) {
            (
                Some(ErrorCode::InvalidConfig | ErrorCode::InvalidRequest),
                Some((key, alternative)),
            ) => Failure::new(format!("{key} cannot be changed while the node runs"), alternative),
            (Some(ErrorCode::InvalidConfig), _) => {
                let keys = changes.iter().map(ConfigChange::name);
                let mut unknown = keys.filter(|key| definition(key).is_none());
                let suggestion =
                    unknown.find_map(|key| nearest(key, known().map(|row| row.name())));
                let suggestion =
                    suggestion.map(|suggestion| format!("; did you mean '{suggestion}'?"));
                Failure::new(format!("{error}{}", suggestion.unwrap_or_default()), LIST_ALL_ADVICE)
            }
            _ => Failure::of_change(error, "purlin cluster config get"),
        });
    }
    let rows = changes.iter().map(|change| {
        let is_secret = definition(change.name())
            .is_some_and(|definition| definition.kind == ConfigKind::Password);
        let value = match change {
            ConfigChange::Set(..) if is_secret => Some("(hidden)"),
            ConfigChange::Set(_, value) => Some(value.as_str()),
            _ => None,
        };
        ChangeRow { key: change.name(), value, node: args.node, changed: !args.dry_run }
    });
    args.cluster.output.rows(&["key", "value", "node", "changed"], &rows.collect::<Vec<_>>())
}
