//! `purlin group alter`: sets and resets the configs of a group.

use super::change_error_converter;
use crate::topic::parse_config_changes;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::admin::ConfigChange;
use purlin_records::spelling::did_you_mean;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use serde::Serialize;

/// Flags of `group alter`.
#[derive(Debug, clap::Args)]
#[command(
    group = clap::ArgGroup::new("change").required(true).multiple(true)
        .args(["configs", "delete_configs"]),
    after_help = "Examples:\n  \
    purlin group alter workers -c share.auto.offset.reset=earliest\n  \
    purlin group alter workers -c share.delivery.count.limit=3 -d purlin.share.ordering"
)]
pub(crate) struct AlterArgs {
    /// The group
    #[arg(value_name = "GROUP", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: String,
    /// Set a config; may be repeated
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE")]
    configs: Vec<String>,
    /// Reset a config to its default; may be repeated
    #[arg(short = 'd', long = "delete-config", value_name = "KEY")]
    delete_configs: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Serialize)]
struct AlterReport<'a> {
    group: &'a str,
    configs: Vec<&'a str>,
}

pub(super) async fn run(args: AlterArgs) -> Result<(), Failure> {
    let mut changes = parse_config_changes("config", &args.configs, ConfigChange::Set)?;
    changes.extend(args.delete_configs.iter().cloned().map(ConfigChange::Delete));
    let admin = args.cluster.admin_to_change().await?;
    let group = args.group.as_str();
    // The deletion of an unknown config is refused here. A broker accepts the deletion of any name,
    // so a typing error would pass unnoticed.
    let known = admin.describe_group_configs(group).await.unwrap_or_default();
    let names = || known.iter().map(|entry| entry.name.as_str());
    let is_unknown = |key: &&String| !known.is_empty() && !names().any(|name| name == *key);
    if let Some(key) = args.delete_configs.iter().find(is_unknown) {
        let suggestion = did_you_mean(key, names());
        return Err(Failure::plain(format!("groups have no config '{key}'{suggestion}")));
    }
    match admin.alter_group_configs(group, &changes, false).await {
        // This error gets its own advice, because the default advice is about topic configs.
        Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => {
            return Err(Failure::new(
                error.to_string(),
                "docs/using/QUEUES.md, for the configs of share groups",
            ));
        }
        result => result.map_err(change_error_converter(group))?,
    }
    let altered = AlterReport { group, configs: changes.iter().map(ConfigChange::name).collect() };
    args.cluster.output.done(&altered, &format!("group '{group}' is altered"))
}
