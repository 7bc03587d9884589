//! Flags of every command that talks to a cluster, and the runtime it runs in.
//!
//! A *context* is a saved, named connection profile, with a cluster's addresses and client
//! settings. A bootstrap address is *foreign* if it belongs to another cluster than the one that
//! was reached.

use super::command_config::{ClientSettings, CommandConfig};
use super::context::{ContextFlag, Selection, conflict};
use super::failure::{Failure, warn};
use super::foreign_addresses;
use super::output::{Output, printable};
use super::progress::note;
use super::sourced::{Sourced, WithSource};
use clap::builder::StringValueParser;
use purlin_base::types::text::shell_word;
use purlin_client_core::{Address, Admin, Cluster, ClusterOptions, Error, Security};
use purlin_records::schema_client::ExternalSettings;
use purlin_settings::config::KAFKA_ADDRESS_DEFAULT;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long to wait for the bootstrap addresses to respond, when checking that they all belong to
/// the same cluster.
const FOREIGN_CHECK_WAIT: Duration = Duration::from_millis(250);
/// The same wait before a destructive change, for which a wrong cluster matters more.
const FOREIGN_CHECK_WAIT_BEFORE_CHANGE: Duration = Duration::from_secs(1);

/// How to reach the cluster.
#[derive(Debug, Clone, clap::Args)]
pub struct Connect {
    /// Where to find a broker; several, separated by commas, are tried in turn [default: 127.0.0.1:9092]
    #[arg(
        short = 'b',
        long,
        visible_alias = "bootstrap-server",
        env = "PURLIN_BOOTSTRAP",
        value_name = "HOST:PORT,…",
        value_parser = WithSource(StringValueParser::new()),
        help_heading = "Connection"
    )]
    bootstrap: Option<Sourced<String>>,
    /// Seconds to wait for a broker to respond
    #[arg(long, value_name = "SECONDS", default_value_t = 3.0, value_parser = super::units::fractional_seconds,
          help_heading = "Connection")]
    connect_timeout: f64,
    #[command(flatten)]
    config: CommandConfig,
    #[command(flatten)]
    context: ContextFlag,
    /// The file is read once, because it may be a pipe.
    #[arg(skip)]
    loaded: OnceLock<LoadedSettings>,
    /// The address of the container's own node, if the command runs in Purlin's container image.
    #[arg(skip)]
    local_node_address: OnceLock<Option<String>>,
}

/// The client settings, merged from the flags, the config file and the context.
#[derive(Debug, Clone)]
struct LoadedSettings {
    settings: ClientSettings,
    /// Which context is in use, and which environment variables override it.
    selection: Selection,
}

/// The last flags of a command that asks a cluster and prints the result.
#[derive(Debug, clap::Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub connect: Connect,
    #[command(flatten)]
    pub output: Output,
}

impl ClusterArgs {
    pub async fn admin(&self) -> Result<Admin, Failure> {
        self.connect.cluster().await.map(Admin::new)
    }

    /// Connects for a destructive change, with the checks of `Connect::cluster_to_change`.
    pub async fn admin_to_change(&self) -> Result<Admin, Failure> {
        self.connect.cluster_to_change().await.map(Admin::new)
    }
}

impl Connect {
    /// Connects to the cluster, and warns if the bootstrap list also names other clusters.
    pub async fn cluster(&self) -> Result<Arc<Cluster>, Failure> {
        let cluster = self.first_responding_cluster().await?;
        if let Some(foreign) = Box::pin(foreign_addresses::find(&cluster, FOREIGN_CHECK_WAIT)).await
        {
            warn(&format!("{}; see purlin cluster health", foreign.cause));
        }
        Ok(cluster)
    }

    /// Reaches the cluster of the first address that responds.
    pub async fn first_responding_cluster(&self) -> Result<Arc<Cluster>, Failure> {
        let context = self.loaded()?.selection.context.as_deref();
        Cluster::connect_with(self.options()?, self.security()?).await.map_err(
            |error| match error {
                // This is no usage error: the settings are valid, but the broker rejected them.
                Error::Settings(cause) => Failure::new(
                    cause,
                    "--command-config FILE, with the cluster's TLS and SASL settings",
                ),
                other => Failure::from(other).with_context_advice(context),
            },
        )
    }

    /// Reaches the cluster for a destructive change. The command line may not show which cluster
    /// that is, so this names the context, and refuses a bootstrap list of several clusters.
    pub async fn cluster_to_change(&self) -> Result<Arc<Cluster>, Failure> {
        self.show_context()?;
        let cluster = self.first_responding_cluster().await?;
        if let Some(foreign) =
            Box::pin(foreign_addresses::find(&cluster, FOREIGN_CHECK_WAIT_BEFORE_CHANGE)).await
        {
            if foreign.is_proven {
                let cause = format!("{}; nothing was changed", foreign.cause);
                return Err(Failure::new(cause, foreign_addresses::ADVICE));
            }
            warn(&foreign.cause);
        }
        Ok(cluster)
    }

    /// Names the context on stderr, if one is in use, and the variables that override it.
    pub fn show_context(&self) -> Result<(), Failure> {
        let selection = &self.loaded()?.selection;
        selection.overrides.iter().for_each(|line| warn(line));
        if let Some(name) = &selection.context {
            note(&format!("context: {name} ({})", printable(self.addresses()?)));
        }
        Ok(())
    }

    /// Completes a suggested command with the flags by which the user chose this cluster.
    pub fn suggest(&self, command: &str) -> String {
        format!("{command}{}", self.typed_flags())
    }

    /// The flags by which the user chose this cluster, each after a space.
    pub fn typed_flags(&self) -> String {
        let bootstrap = self.bootstrap.as_ref().and_then(Sourced::typed);
        let context = self.context.typed();
        let file = self.config.file_named_by_flag();
        let flags =
            [("--context", context), ("-b", bootstrap), ("--command-config", file.as_ref())];
        let flags: String = flags
            .into_iter()
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", shell_word(value?))))
            .collect();
        printable(&flags).to_string()
    }

    /// Reports that the environment variable `variable` replaces a context's schema registry. That
    /// is an error if the user asked for the context by name, and a warning if it is just the
    /// default.
    pub(super) fn check_registry_override(&self, variable: &str) -> Result<(), Failure> {
        match &self.loaded()?.selection {
            Selection { context: Some(name), is_requested: true, .. } => {
                return Err(conflict(variable, "a schema registry", name));
            }
            Selection { context: Some(name), .. } => {
                warn(&format!("{variable} overrides the schema registry of context {name}"))
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds a setting as if it were the last `-X`. Call it before the settings are first used.
    pub fn add_setting(&mut self, key: &str, value: &str) {
        self.config.client_setting.push(format!("{key}={value}"));
    }

    /// The TLS and SASL settings.
    pub fn security(&self) -> Result<Security, Failure> {
        Ok(self.loaded()?.settings.security.clone())
    }

    /// The settings of a schema registry other than the cluster's own. The URL is empty if none is
    /// configured.
    pub(super) fn outside_registry(&self) -> Result<ExternalSettings, Failure> {
        self.loaded()?.settings.registry()
    }

    /// Reads and merges the client settings on the first call, and returns them.
    fn loaded(&self) -> Result<&LoadedSettings, Failure> {
        if let Some(loaded) = self.loaded.get() {
            return Ok(loaded);
        }
        let mut unmerged = self.config.read()?;
        let selection = self.context.apply(self.bootstrap.as_ref(), &mut unmerged)?;
        let settings = ClientSettings::new(unmerged.merged())?;
        settings.warn_of_unused();
        Ok(self.loaded.get_or_init(|| LoadedSettings { settings, selection }))
    }

    /// The bootstrap list: from the flag or the settings, or else the container's own node, or else
    /// the default address.
    fn addresses(&self) -> Result<&str, Failure> {
        let list = self
            .bootstrap
            .as_ref()
            .map(|bootstrap| bootstrap.value.as_str())
            .or(self.loaded()?.settings.bootstrap());
        if let Some(list) = list {
            return Ok(list);
        }
        let local_address = self
            .local_node_address
            .get_or_init(|| purlin_node::image::own_address().map(|address| address.to_string()));
        Ok(local_address.as_deref().unwrap_or(KAFKA_ADDRESS_DEFAULT))
    }

    /// The connection options, for a caller that creates several clients.
    pub fn options(&self) -> Result<ClusterOptions, Failure> {
        let settings = &self.loaded()?.settings;
        let bootstrap = Address::parse_list(self.addresses()?)
            .map_err(|error| Failure::Usage(format!("--bootstrap: {error}")))?;
        let seconds = self.connect_timeout;
        if !(seconds > 0.0 && seconds < 86_400.0) {
            return Err(Failure::Usage("--connect-timeout must be between 0 and 86400".to_owned()));
        }
        let wait_ms = (seconds * 1000.0).ceil() as u64;
        let defaults = ClusterOptions::default();
        Ok(ClusterOptions {
            bootstrap,
            client_id: settings.client_id().unwrap_or("purlin-cli").to_owned(),
            request_timeout_ms: settings
                .request_timeout_ms()?
                .unwrap_or(defaults.request_timeout_ms),
            reach_timeout_ms: wait_ms,
            connect_timeout_ms: wait_ms.max(1_000),
            ..defaults
        })
    }
}

/// Runs a command's future on this thread. Two worker threads run its tasks, such as connections.
pub fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    block_on_boxed(Box::pin(future))
}

/// Takes a boxed future, so that it is compiled once per result type and not once per command.
fn block_on_boxed<T>(
    future: futures::future::LocalBoxFuture<'_, Result<T, Failure>>,
) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("purlin-cli")
        .enable_all()
        .build()?;
    let result = runtime.block_on(future);
    // A task that is blocked on stdin must not delay the exit.
    runtime.shutdown_background();
    result
}
