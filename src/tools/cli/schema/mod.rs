//! `purlin schema`: the commands for the cluster's schema registry, or an outside one.

mod delete;
mod file;
mod import;
mod read;
mod register;
mod settings;

use purlin_records::schema_client::{Error, Registry};
use purlin_terminal::connect::{Connect, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::Output;
use purlin_terminal::registry::{RegistryFlag, explain};

/// Commands about schemas.
#[derive(Debug, clap::Subcommand)]
pub(super) enum SchemaCommand {
    /// Register a schema file as the next version of a subject
    Register(register::RegisterArgs),
    /// List the subjects, or the versions of one
    List(read::ListArgs),
    /// Print a schema
    Show(read::ShowArgs),
    /// Compare two versions of a subject, or a version and a file
    #[command(visible_alias = "compare")]
    Diff(read::DiffArgs),
    /// Check whether a subject would accept a schema file
    Check(register::CheckArgs),
    /// Delete a subject, or one version
    #[command(after_help = "Examples:\n  \
        purlin schema delete orders-value --version 2\n  \
        purlin schema delete orders-value  # every version; records can still be decoded")]
    Delete(delete::DeleteArgs),
    /// Show or set which changes a subject, or the registry, accepts
    Compatibility(settings::CompatibilityArgs),
    /// Show or set whether a subject, or the registry, is writable
    #[command(after_help = "Examples:\n  \
        purlin schema mode\n  \
        purlin schema mode orders-value --set readonly\n  \
        purlin schema mode orders-value --reset")]
    Mode(settings::ModeArgs),
    /// Copy another registry, with its ids
    Import(import::ImportArgs),
}

/// The flags that these commands share.
#[derive(Debug, clap::Args)]
struct CommonFlags {
    #[command(flatten)]
    registry: RegistryFlag,
    #[command(flatten)]
    connect: Connect,
    #[command(flatten)]
    output: Output,
}

impl CommonFlags {
    /// Opens the registry. It connects to the cluster only if no outside registry is named.
    async fn open(&self) -> Result<Registry, Failure> {
        match self.registry.outside(&self.connect)? {
            Some(registry) => Ok(registry),
            None => Ok(Registry::through(&self.connect.cluster().await?)),
        }
    }

    /// Opens the registry for a command that changes it. Unless the command line names the
    /// registry, it first prints the context (the saved connection profile) in use, so that the
    /// user sees the target.
    async fn open_to_change(&self) -> Result<Registry, Failure> {
        if !self.registry.is_given() {
            self.connect.show_context()?;
        }
        self.open().await
    }
}

pub(super) fn run(command: SchemaCommand) -> Result<(), Failure> {
    match command {
        SchemaCommand::Register(args) => block_on(register::register(args)),
        SchemaCommand::List(args) => block_on(read::list(args)),
        SchemaCommand::Show(args) => block_on(read::show(args)),
        SchemaCommand::Diff(args) => block_on(read::diff(args)),
        SchemaCommand::Check(args) => block_on(register::check(args)),
        SchemaCommand::Delete(args) => block_on(delete::run(args)),
        SchemaCommand::Compatibility(args) => block_on(settings::compatibility(args)),
        SchemaCommand::Mode(args) => block_on(settings::mode(args)),
        SchemaCommand::Import(args) => block_on(import::run(args)),
    }
}

/// Converts the result of a request about `subject`, adding advice if the subject or version is
/// unknown.
async fn with_subject_advice<T>(
    registry: &Registry,
    subject: &str,
    result: Result<T, Error>,
) -> Result<T, Failure> {
    match result {
        Ok(value) => Ok(value),
        Err(error) => Err(explain(registry, subject, error).await),
    }
}

/// Parses a subject's name. An empty one is refused, because the URL would address another
/// endpoint.
fn subject_name(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("a subject needs a name") } else { Ok(text.to_owned()) }
}
