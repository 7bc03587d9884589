//! `purlin quota`: sets, removes and lists client quotas.

use purlin_base::ordered::CollectTree as _;
use purlin_client_core::admin::Quotas;
use purlin_security::access::{Entity, EntityType, Quota, QuotaKind, Rate};
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::Output;
use serde::Serialize;
use std::collections::BTreeMap;

/// The command that shows the current state, which error messages suggest.
const SHOW_COMMAND: &str = "purlin quota list";

/// Commands about quotas.
#[derive(Debug, clap::Subcommand)]
pub(super) enum QuotaCommand {
    /// Set quotas of a user, a client id, both, or an address
    Set(SetArgs),
    /// Remove quotas
    #[command(after_help = "Examples:\n  \
        purlin quota remove --user alice producer_byte_rate\n  \
        purlin quota remove --user alice")]
    Remove(RemoveArgs),
    /// List quotas
    List(ListArgs),
}

/// The holder of a quota.
#[derive(Debug, clap::Args)]
struct EntityFlags {
    /// This user; ANONYMOUS stands for clients without a login
    #[arg(short = 'u', long, value_name = "NAME")]
    user: Option<String>,
    /// Each user without a quota of its own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// Clients with this client.id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// As --client-id, with the escapes \n, \0, \xNN and \\ for what a shell cannot pass
    #[arg(long, value_name = "ID", conflicts_with = "client_id", value_parser = unescaped)]
    escaped_client_id: Option<String>,
    /// Each client id without a quota of its own
    #[arg(long, conflicts_with_all = ["client_id", "escaped_client_id"])]
    default_client_id: bool,
    /// Connections from this address
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// Each address without a quota of its own
    #[arg(long, conflicts_with = "ip")]
    default_ip: bool,
}

/// Flags of `quota set`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Quotas apply on each node:\n  \
    producer_byte_rate, consumer_byte_rate  bytes per second; K, M and G are powers of 1000\n  \
    request_percentage                      time in request handlers; 100 is one thread\n  \
    controller_mutation_rate                partitions created or deleted per second\n  \
    connection_creation_rate                new connections per second, for --ip\n\n\
    Examples:\n  \
    purlin quota set --user alice producer_byte_rate=10M consumer_byte_rate=20M\n  \
    purlin quota set --default-ip connection_creation_rate=50")]
pub(super) struct SetArgs {
    /// The quotas
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = assignment)]
    quotas: Vec<(QuotaKind, Rate)>,
    #[command(flatten)]
    entity: EntityFlags,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `quota remove`.
#[derive(Debug, clap::Args)]
pub(super) struct RemoveArgs {
    /// The quotas [default: all of the entity]
    #[arg(value_name = "KEY", value_parser = key)]
    keys: Vec<QuotaKind>,
    #[command(flatten)]
    entity: EntityFlags,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `quota list`.
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    entity: EntityFlags,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn unescaped(text: &str) -> Result<String, String> {
    let bytes = purlin_terminal::text::unescape(text)?;
    String::from_utf8(bytes).map_err(|_| "a client id must be UTF-8".to_owned())
}

/// Parses a quota's name, in which `-` and `.` may stand for `_`.
fn key(text: &str) -> Result<QuotaKind, String> {
    QuotaKind::from_key(&text.replace(['-', '.'], "_"))
}

/// Parses a quota that is given as `KEY=VALUE`.
fn assignment(text: &str) -> Result<(QuotaKind, Rate), String> {
    let (name, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    let kind = key(name)?;
    Ok((kind, purlin_settings::config::units::quota_rate(kind, value)?))
}

impl EntityFlags {
    /// Each entity type that the flags select, with its name, or `None` for the default entity.
    fn parts(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let flags = [
            (self.user.as_deref(), self.default_user),
            (
                self.client_id.as_deref().or(self.escaped_client_id.as_deref()),
                self.default_client_id,
            ),
            (self.ip.as_deref(), self.default_ip),
        ];
        let given = EntityType::ALL.into_iter().zip(flags);
        let given = given.filter(|(_, (name, is_default))| name.is_some() || *is_default);
        given.map(|(kind, (name, _))| (kind.key(), name))
    }

    fn entity(&self) -> Result<Entity, Failure> {
        Entity::from_parts(self.parts())
            .map_err(|why| Failure::Usage(format!("{why}; see --user, --client-id and --ip")))
    }
}

/// One quota, as it is printed.
#[derive(Serialize)]
struct Row<'a> {
    /// The name for each entity type (user, client id or address). `None` stands for the default
    /// entity of that type.
    entity: BTreeMap<&'static str, Option<&'a str>>,
    /// The entity as text for people.
    applies_to: String,
    /// The quota's key, such as `producer_byte_rate`.
    quota: &'static str,
    value: serde_json::Value,
}

fn print(output: &Output, heading: Option<&str>, quotas: &[Quota]) -> Result<(), Failure> {
    let rows = quotas.iter().map(|quota| {
        let value = quota.rate.get();
        let is_whole = value.fract() == 0.0 && value < 1e15;
        Row {
            entity: quota.entity.parts().collect_tree(),
            applies_to: quota.entity.to_string(),
            quota: quota.kind.key(),
            value: if is_whole { (value as u64).into() } else { value.into() },
        }
    });
    heading.into_iter().for_each(|heading| output.step(heading));
    output.rows(&["applies_to", "quota", "value"], &rows.collect::<Vec<_>>())
}

pub(super) fn run(command: QuotaCommand) -> Result<(), Failure> {
    match command {
        QuotaCommand::Set(args) => block_on(set(args)),
        QuotaCommand::Remove(args) => block_on(remove(args)),
        QuotaCommand::List(args) => block_on(list(args)),
    }
}

async fn set(args: SetArgs) -> Result<(), Failure> {
    let entity = args.entity.entity()?;
    Quotas::check_user(&entity).map_err(Failure::Usage)?;
    args.quotas.iter().try_for_each(|(kind, _)| entity.check(*kind)).map_err(Failure::Usage)?;
    let values = args.quotas.iter().map(|(kind, rate)| (*kind, Some(rate.get()))).collect();
    let admin = args.cluster.admin().await?;
    let altered = admin.quotas().alter(&[(entity.clone(), values)]).await;
    altered.map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    let quota = |&(kind, rate)| Quota { entity: entity.clone(), kind, rate };
    print(&args.cluster.output, Some("set:"), &args.quotas.iter().map(quota).collect::<Vec<_>>())
}

async fn remove(args: RemoveArgs) -> Result<(), Failure> {
    let entity = args.entity.entity()?;
    let admin = args.cluster.admin_to_change().await?;
    let mut quotas = admin.quotas().list().await?;
    quotas.retain(|quota| {
        quota.entity == entity && (args.keys.is_empty() || args.keys.contains(&quota.kind))
    });
    if quotas.is_empty() {
        // Kafka's tools store any name, so a doubtful one is refused only if it has no quota.
        Quotas::check_user(&entity).map_err(Failure::Usage)?;
        return Err(Failure::new(format!("there is no such quota for {entity}"), SHOW_COMMAND));
    }
    let values = quotas.iter().map(|quota| (quota.kind, None)).collect();
    admin
        .quotas()
        .alter(&[(entity, values)])
        .await
        .map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    print(&args.cluster.output, Some("removed:"), &quotas)
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let filter = args.entity.parts().next().map(|_| args.entity.entity()).transpose()?;
    filter.iter().try_for_each(Quotas::check_user).map_err(Failure::Usage)?;
    let mut quotas = args.cluster.admin().await?.quotas().list().await?;
    quotas.retain(|quota| {
        let mut parts = filter.iter().flat_map(Entity::parts);
        parts.all(|part| quota.entity.parts().any(|entity_part| entity_part == part))
    });
    print(&args.cluster.output, None, &quotas)
}
