//! `purlin context …`: manages contexts. A context is a cluster's address and login, saved under a
//! name. Commands use the current context unless they name another.

mod select;
mod store;

use super::client_file;
use super::command_config::{
    BOOTSTRAP, ClientSettings, CommandConfig, UnmergedSettings, bootstrap_of,
};
use super::failure::{Failure, warn};
use super::output::Output;
use purlin_base::types::text::shell_word;
use purlin_client_core::Address;
use serde_json::{Value, json};
use store::Store;

pub(super) use select::{ContextFlag, Selection, conflict};

/// Commands about contexts.
#[derive(Debug, clap::Subcommand)]
pub enum ContextCommand {
    /// Save a cluster's address and login under a name
    Add(AddArgs),
    /// Make a context the current one
    #[command(after_help = "Examples:\n  \
        purlin context use prod\n  \
        purlin context use --none")]
    Use(UseArgs),
    /// List the contexts
    List(Output),
    /// Delete a context; the cluster is not changed
    #[command(after_help = "Examples:\n  \
        purlin context delete staging")]
    Delete(DeleteArgs),
}

/// Flags of `context add`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin context add local -b 127.0.0.1:9092\n  \
    purlin context add prod --command-config data/admin.properties")]
pub struct AddArgs {
    /// The context's name
    #[arg(value_parser = store::name)]
    name: String,
    /// The brokers, separated by commas [default: bootstrap.servers of the client settings]
    #[arg(
        short = 'b',
        long,
        visible_alias = "bootstrap-server",
        value_name = "HOST:PORT,…",
        help_heading = "Connection"
    )]
    bootstrap: Option<String>,
    #[command(flatten)]
    config: CommandConfig,
    /// Replace the context if it exists
    #[arg(long)]
    replace: bool,
    /// Also make it the current context
    #[arg(long = "use")]
    makes_current: bool,
    #[command(flatten)]
    output: Output,
}

/// Flags of `context use`.
#[derive(Debug, clap::Args)]
pub struct UseArgs {
    /// The context's name
    #[arg(value_parser = store::name, required_unless_present = "none")]
    name: Option<String>,
    /// Use no context
    #[arg(long, conflicts_with = "name")]
    none: bool,
    #[command(flatten)]
    output: Output,
}

/// Flags of `context delete`.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// The context's name
    #[arg(value_parser = store::name)]
    name: String,
    #[command(flatten)]
    output: Output,
}

pub fn run(command: ContextCommand) -> Result<(), Failure> {
    let store = Store::require()?;
    match command {
        ContextCommand::Add(args) => add(&store, args),
        ContextCommand::Use(args) => select(&store, &args),
        ContextCommand::List(output) => list(&store, &output),
        ContextCommand::Delete(args) => delete(&store, &args),
    }
}

fn add(store: &Store, args: AddArgs) -> Result<(), Failure> {
    let name = args.name.as_str();
    let names = store.names()?;
    if !args.replace && names.contains(&args.name) {
        return Err(Failure::new(format!("context '{name}' already exists"), "add --replace"));
    }
    // These client settings still know their sources, such as a file or environment variables.
    let unmerged = args.config.read()?;
    if let Some(address) =
        args.bootstrap.clone().or(unmerged.bootstrap().map(|bootstrap| bootstrap.value))
    {
        check_variables(name, &address, &unmerged)?;
    }
    let mut entries = unmerged.merged();
    entries.extend(args.bootstrap.map(|list| (BOOTSTRAP.to_owned(), list)));
    let settings = ClientSettings::new(entries.clone())?;
    settings.request_timeout_ms()?;
    settings.warn_of_unused();
    let bootstrap = settings.bootstrap().ok_or_else(|| {
        Failure::Usage(format!("a context needs --bootstrap, or {BOOTSTRAP} in its settings"))
    })?;
    Address::parse_list(bootstrap).map_err(|why| Failure::Usage(format!("--bootstrap: {why}")))?;
    store.write(name, &client_file::render(entries)?)?;
    if args.makes_current || names.is_empty() {
        store.set_current(Some(name))?;
    }
    let is_current = store.current().is_ok_and(|current| current.as_deref() == Some(name));
    let text = if is_current {
        format!("saved context {name}, which is the current one")
    } else {
        format!("saved context {name}; to switch to it: purlin context use {}", shell_word(name))
    };
    args.output.done(&row(store, name, is_current), &text)
}

/// Checks the environment variables from which the new context `name` would take a login or client
/// settings. Fails if one of them may be meant for another cluster than the one at `address`, and
/// otherwise warns of each.
fn check_variables(name: &str, address: &str, unmerged: &UnmergedSettings) -> Result<(), Failure> {
    let is_other = |list: &str| !select::overlap(list, address);
    let shell_is_other = std::env::var("PURLIN_BOOTSTRAP").ok().map(|list| is_other(&list));
    let file = unmerged.file_from_variable().map(|(variable, file)| {
        (variable, bootstrap_of(file).map(is_other).or(shell_is_other).unwrap_or(true))
    });
    let login = unmerged
        .login_variables()
        .into_iter()
        .map(|(variable, replaces)| (variable, replaces || shell_is_other == Some(true)));
    let all: Vec<_> = file.into_iter().chain(login).collect();
    if let Some((variable, _)) = all.iter().find(|(_, is_foreign)| *is_foreign) {
        return Err(Failure::Usage(format!(
            "{variable} may belong to another cluster than context {name}; unset it, and give the \
             login with --command-config or -X"
        )));
    }
    all.iter()
        .for_each(|(variable, _)| warn(&format!("context {name} takes settings from {variable}")));
    Ok(())
}

fn select(store: &Store, args: &UseArgs) -> Result<(), Failure> {
    let name = args.name.as_deref();
    name.map_or(Ok(()), |name| store.check(name))?;
    store.set_current(name)?;
    let text =
        name.map_or("no context is current".to_owned(), |name| format!("using context {name}"));
    args.output.done(&json!({ "context": name }), &text)
}

/// Describes a context without its secrets. A context whose file cannot be read still has a row, so
/// that the user can find and delete it.
fn row(store: &Store, name: &str, is_current: bool) -> Value {
    let settings = store.read(name).unwrap_or_default();
    let value = |key: &str| {
        settings.iter().rfind(|(entry_key, _)| entry_key == key).map(|(_, value)| value)
    };
    json!({
        "name": name,
        "current": is_current,
        "bootstrap": bootstrap_of(&settings),
        "protocol": value("security.protocol").map_or("PLAINTEXT", String::as_str),
        "user": value("sasl.username"),
        "file": store.file(name).display().to_string(),
    })
}

fn list(store: &Store, output: &Output) -> Result<(), Failure> {
    let current = store.current().unwrap_or_default();
    let names = store.names()?;
    let rows = names.iter().map(|name| row(store, name, current.as_ref() == Some(name)));
    output.rows(&["name", "current", "bootstrap", "protocol", "user"], &rows.collect::<Vec<_>>())
}

fn delete(store: &Store, args: &DeleteArgs) -> Result<(), Failure> {
    let name = args.name.as_str();
    store.check(name)?;
    let was_current = store.current().is_ok_and(|current| current.as_deref() == Some(name));
    if was_current {
        store.set_current(None)?;
    }
    store.delete(name)?;
    let rest = if was_current { "; no context is current" } else { "" };
    args.output.done(&json!({ "context": name }), &format!("deleted context {name}{rest}"))
}
