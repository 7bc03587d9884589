//! Logs on stderr, as text or JSON.

use purlin_base::env::loggers;
use purlin_terminal::output::EscapedFields;
use std::io::{self, IsTerminal as _, Write as _};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, fmt, reload};

/// Log filters for libraries that log normal events. openraft logs late messages and, at every
/// heartbeat, an absent member. fuser logs each unmount, and `object_store` each retry. Purlin logs
/// the important events itself.
const LIBRARY_FILTERS: &str = "openraft=error,openraft::replication=off,openraft::raft=off,\
    openraft::core=off,sled=warn,tarpc=off,fuser=off,pg_walstream=warn,object_store=warn";

/// The form of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

/// Flags of every command.
#[derive(Debug, clap::Args)]
pub(super) struct LogFlags {
    /// Form of the logs on stderr: text, or one JSON object per line
    #[arg(long, global = true, env = "PURLIN_LOG_FORMAT", value_name = "FORMAT", value_parser = format,
        default_value = "text", display_order = 900)]
    log_format: LogFormat,
}

/// Parses the log format. An empty value means text, because deployment templates leave a variable
/// empty to mean that it is not set.
fn format(text: &str) -> Result<LogFormat, String> {
    match text.trim() {
        "" => Ok(LogFormat::Text),
        text => clap::ValueEnum::from_str(text, true).map_err(|_| "use text or json".to_owned()),
    }
}

/// Starts logging. The default level is `info` for a node, and `warn` for any other command.
pub(super) fn start(flags: &LogFlags, is_node: bool) {
    let default = format!("{},{LIBRARY_FILTERS}", if is_node { "info" } else { "warn" });
    let filter = match std::env::var("PURLIN_LOG") {
        Ok(requested) if !requested.is_empty() => {
            EnvFilter::try_new(format!("tarpc=off,{requested}")).unwrap_or_else(|error| {
                let _ = writeln!(io::stderr(), "PURLIN_LOG is ignored: {error}");
                EnvFilter::new(&default)
            })
        }
        _ => EnvFilter::new(&default),
    };
    let directives = filter.to_string();
    let (filter, handle) = reload::Layer::new(filter);
    // The logger's own errors are not reported, because a failed write to stderr, as on a full
    // disk, must not end the node.
    let lines = fmt::layer().with_writer(io::stderr).log_internal_errors(false);
    let lines = match flags.log_format {
        LogFormat::Text => lines
            .fmt_fields(EscapedFields)
            .with_ansi(io::stderr().is_terminal())
            .with_target(is_node)
            .boxed(),
        LogFormat::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
    };
    tracing_subscriber::registry().with(filter).with(lines).init();
    // This lets the log filter be changed while the process runs.
    loggers::install(directives, move |new| drop(handle.reload(EnvFilter::new(new))));
}
