//! `purlin client`: lists the clients of the whole cluster, with the commands that set their quotas.

use super::inspect::{self, RATE_COLUMNS, SortFlag, name_cell, rate_cells};
use purlin_admin_api::load::{self, Client};
use purlin_admin_api::span;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::TimestampMs;
use purlin_client_core::admin::inspect::client_name;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::note;
use purlin_terminal::text::counted;
use serde::Serialize;
use serde_json::json;

/// Commands about clients.
#[derive(Debug, clap::Subcommand)]
pub(super) enum ClientCommand {
    /// List the clients that are connected or have just left, the busiest first
    #[command(after_help = "Examples:\n  \
        purlin client list\n  \
        purlin client list --last 15m --sort requests\n  \
        purlin client list --user alice --quota-commands")]
    List(ListArgs),
}

/// Flags of `client list`.
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// Average the rates over this time, and include the clients that left within it; up to 15m
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = inspect::window(load::WINDOW_MS_MAX))]
    last: u64,
    /// The figure by which clients are ranked
    #[arg(long, value_enum, default_value_t = SortFlag::Bytes)]
    sort: SortFlag,
    /// Only clients with this client.id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only clients of this user
    #[arg(short = 'u', long, value_name = "NAME")]
    user: Option<String>,
    /// The most clients to list
    #[arg(long, value_name = "N", default_value = "100", value_parser = inspect::limit(load::ROWS_MAX))]
    limit: usize,
    /// Show the command that sets a quota for every client, not only for the first
    #[arg(long)]
    quota_commands: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// One client, as it is printed.
#[derive(Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    client: &'a Client,
    quota_command: String,
    quota_applies_to: String,
}

pub(super) fn run(command: ClientCommand) -> Result<(), Failure> {
    match command {
        ClientCommand::List(args) => block_on(list(args)),
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let query = load::ClientQuery {
        sort: args.sort.into(),
        window_ms: args.last,
        client_id: args.client_id.clone(),
        user: args
            .user
            .as_deref()
            .map(|name| name.strip_prefix("User:").unwrap_or(name).to_owned()),
        limit: args.limit,
    };
    let gathered = args.cluster.admin().await?.inspect().clients(&query).await?;
    let mut rows = Vec::new();
    for client in &gathered.value.clients {
        let quota = gathered.quota_command(&client.key, &client.rates);
        let quota_command = args.cluster.connect.suggest(&quota.command);
        rows.push(Row { client, quota_command, quota_applies_to: quota.applies_to });
    }
    let omitted = gathered.value.omitted;
    let document = json!({
        "window_ms": args.last,
        "clients": rows,
        "omitted": omitted,
        "missing": gathered.missing,
    });
    inspect::print(&args.cluster.output, &document, &rows, || {
        let window = span::rounded(args.last as i64);
        Ok(format!("Averages over the last {window}\n\n{}", as_text(&rows, args.quota_commands)?))
    })?;
    if omitted > 0 {
        let more = counted(omitted as usize, "more client");
        note(&format!("at least {more}; raise --limit, or filter by --user or --client-id"));
    }
    inspect::require_complete(gathered.incomplete())
}

fn as_text(rows: &[Row<'_>], shows_all_commands: bool) -> Result<String, Failure> {
    let mut columns = vec!["CLIENT ID", "USER", "ADDRESS", "SOFTWARE", "GROUP", "AGE", "STATE"];
    columns.extend(RATE_COLUMNS.map(|(heading, _)| heading));
    let now = SystemClock.now();
    let mut text =
        inspect::text_table(&columns, rows.iter().map(|row| cells(row.client, now)).collect())?;
    for row in rows.iter().take(if shows_all_commands { rows.len() } else { 1 }) {
        let name = name_cell(client_name(&row.client.key));
        let Row { quota_command, quota_applies_to, .. } = row;
        text.push_str(&format!("\nTo limit {name} ({quota_applies_to}):\n  {quota_command}\n"));
    }
    Ok(text)
}

fn cells(client: &Client, now: TimestampMs) -> Vec<String> {
    let state = match client.left_at {
        Some(left_at) => format!("left {} ago", span::rounded(now.since(left_at).0)),
        None => counted(client.connections as usize, "connection"),
    };
    let mut cells = vec![
        name_cell(client_name(&client.key)),
        name_cell(&client.key.user),
        client.address.clone(),
        name_cell(client.software.as_deref().unwrap_or_default()),
        name_cell(client.group.as_deref().unwrap_or_default()),
        span::rounded(client.left_at.unwrap_or(now).since(client.connected_at).0),
        state,
    ];
    cells.extend(rate_cells(&client.rates));
    cells
}
