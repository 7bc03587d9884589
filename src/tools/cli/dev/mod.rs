//! `purlin dev`: a throw-away cluster on this machine, until Ctrl-C or the end of a command.

mod chaos;
mod command;
mod fixture;
mod nodes;
mod secure;
mod serve;
mod settings;

use chaos::FaultTracker;
use command::{Command, Signals};
use fixture::Fixture;
use nodes::Nodes;
use purlin_base::env::rng;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::TopicName;
use purlin_base::types::text::shell_word;
use purlin_client_core::admin::{Admin, NewTopic, Resource};
use purlin_settings::config::HostPort;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Format, Output};
use purlin_terminal::text::counted;
use serde::Serialize;
use settings::Settings;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;

/// Flags of `dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin dev -n 1 --topic orders:3 -- pytest\n  \
    purlin dev --secure --set min.insync.replicas=2 -- mvn verify\n  \
    purlin dev --chaos -- ./integration-tests")]
pub(super) struct DevArgs {
    /// How many nodes
    #[arg(short = 'n', long, value_name = "N", default_value_t = 3,
        value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// A topic to create, such as orders:3 or users:1:cleanup.policy=compact; may be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS[:KEY=VALUE]...]", value_parser = topic)]
    topics: Vec<NewTopic>,
    /// One broker setting under Kafka's name, such as min.insync.replicas=2; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Address on which the nodes accept clients [default: 127.0.0.1; in the container image 0.0.0.0]
    #[arg(long, value_name = "IP")]
    listen: Option<std::net::IpAddr>,
    /// Address that clients are told for the first node; further nodes get the next ports [default: its listener's]
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    advertise: Option<HostPort>,
    /// Listener for the schema registry; '' turns it off [default: 127.0.0.1:8081, or a free port]
    #[arg(long, value_name = "HOST:PORT", value_parser = purlin_settings::config::optional_listener(8081))]
    schema_registry: Option<String>,
    /// Listener for records and queues over HTTP; '' turns it off [default: 127.0.0.1:8082, or a free port]
    #[arg(long, value_name = "HOST:PORT", value_parser = purlin_settings::config::optional_listener(8082))]
    http: Option<String>,
    /// Require TLS and a login. The command gets the settings in KAFKA_SASL_PASSWORD and other variables, and
    /// in the files KAFKA_CLIENT_CONFIG and KAFKA_JAVA_CLIENT_CONFIG
    #[arg(long)]
    secure: bool,
    /// Kill and restart nodes, move leaders, lose responses and rebalance groups; say what the application met
    #[arg(long)]
    chaos: bool,
    /// Repeat the faults of an earlier run [default: random]
    #[arg(long, value_name = "N", requires = "chaos")]
    seed: Option<u64>,
    #[command(flatten)]
    output: Output,
    /// Run this against the cluster, on free ports, and exit with its code. It gets PURLIN_BOOTSTRAP,
    /// KAFKA_BOOTSTRAP_SERVERS, SCHEMA_REGISTRY_URL and PURLIN_HTTP_URL
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "format")]
    command: Vec<OsString>,
    /// Be one of the nodes
    #[arg(long, hide = true)]
    as_node: bool,
}

fn address(text: &str) -> Result<HostPort, &'static str> {
    HostPort::parse(text).ok_or("write it as HOST:PORT, such as localhost:19092")
}

/// Parses the value of `--topic`.
fn topic(text: &str) -> Result<NewTopic, String> {
    let mut parts = text.split(':').map(str::trim);
    let name = TopicName::new(parts.next().unwrap_or_default())
        .map_err(|error| error.to_string())?
        .to_string();
    let partitions = parts
        .next()
        .map(|text| {
            text.parse()
                .ok()
                .filter(|count| *count > 0)
                .ok_or("PARTITIONS is a number from 1, as in orders:3")
        })
        .transpose()?;
    let config = |pair: &str| {
        let (key, value) = pair.split_once('=').ok_or("write a config as KEY=VALUE")?;
        Ok((key.to_owned(), purlin_terminal::units::config_value(key, value)?))
    };
    Ok(NewTopic {
        name,
        partitions,
        replication_factor: None,
        configs: parts.map(config).collect::<Result<_, String>>()?,
    })
}

/// The addresses and variables by which a command or a test fixture reaches the cluster.
#[derive(Serialize)]
struct Summary {
    bootstrap: String,
    schema_registry: Option<String>,
    http: Option<String>,
    /// The URL of the web console.
    console: String,
    /// The temporary directory that holds the nodes' data.
    directory: String,
    /// The seed with which the faults of `--chaos` can be repeated.
    seed: Option<u64>,
    /// The environment variables that are passed to the command after `--`.
    environment: BTreeMap<String, String>,
}

impl Summary {
    /// Describes the running nodes. For a secure cluster, it also writes the client settings files.
    fn of(nodes: &Nodes, seed: Option<u64>) -> Result<Self, Failure> {
        let first = nodes.started()[0].addresses.with_loopback_for_wildcards();
        let bootstrap = nodes.bootstrap();
        let login = nodes.login();
        let scheme = if login.is_some() { "https" } else { "http" };
        let schema_registry = first.registry.map(|address| format!("{scheme}://{address}"));
        let http = first.http.map(|address| format!("{scheme}://{address}"));
        let variables = [
            ("PURLIN_HTTP_URL", http.as_ref()),
            ("PURLIN_BOOTSTRAP", Some(&bootstrap)),
            ("KAFKA_BOOTSTRAP_SERVERS", Some(&bootstrap)),
            ("SCHEMA_REGISTRY_URL", schema_registry.as_ref()),
            // This is not set for a secure cluster. `purlin` sends its login only to a registry
            // that it has found through the cluster, and not to one that this variable names.
            ("PURLIN_SCHEMA_REGISTRY_URL", schema_registry.as_ref().filter(|_| login.is_none())),
        ];
        let mut environment: BTreeMap<String, String> = variables
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.clone())))
            .collect_tree();
        if let Some(login) = login {
            environment.extend(login.publish(nodes.directory(), &bootstrap)?);
        }
        Ok(Self {
            bootstrap,
            schema_registry,
            http,
            console: format!("{scheme}://{}/", first.admin),
            directory: nodes.directory().display().to_string(),
            seed,
            environment,
        })
    }
}

/// Runs the cluster, or one node with `--as-node`, and returns the exit code.
pub(super) fn run(args: &DevArgs) -> Result<u8, Failure> {
    if args.as_node {
        return serve::run(args);
    }
    let mut names = std::collections::BTreeSet::new();
    if let Some(topic) = args.topics.iter().find(|topic| !names.insert(&topic.name)) {
        return Err(Failure::plain(format!("--topic names '{}' twice", topic.name)));
    }
    // This separates the cluster-wide settings from those that each node starts with.
    let mut settings = Settings::sort(&args.set)?;
    if args.chaos {
        settings.shorten_heartbeat_interval();
    }
    let seed =
        args.chaos.then(|| args.seed.unwrap_or_else(|| rng::positive_i32().unsigned_abs().into()));
    purlin_terminal::connect::block_on(async {
        let mut signals = Signals::listen()?;
        let tracker = FaultTracker::new();
        let mut nodes = Nodes::new(args, &settings, seed, tracker.clone())?;
        tokio::select! {
            started = start(args, &settings, &mut nodes) => started?,
            (signal, _) = signals.next() => return Ok(command::signal_exit_code(signal.as_raw())),
        }
        let summary = Summary::of(&nodes, seed)?;
        if let Some(seed) = seed {
            chaos::report(&format!("repeat with --seed {seed}"));
        }
        // The fixture is a test runner that has started this process. The cluster ends when it
        // does.
        let fixture = Fixture::find().filter(|_| args.command.is_empty());
        let mut command = match args.command.split_first() {
            Some((program, arguments)) => match Command::start(program, arguments, &summary) {
                Ok(command) => Some(command),
                Err(error) => {
                    Failure::plain(format!("cannot run {}: {error}", Path::new(program).display()))
                        .report();
                    // These are a shell's exit codes for a command that is missing or cannot be
                    // run.
                    return Ok(if error.kind() == std::io::ErrorKind::NotFound {
                        127
                    } else {
                        126
                    });
                }
            },
            None => {
                print_summary(args, &nodes, &summary)?;
                None
            }
        };
        let work = async {
            match (&mut command, &fixture) {
                (Some(command), _) => return command.wait(&mut signals).await,
                (None, Some(fixture)) => tokio::select! {
                    _ = signals.next() => {}
                    () = fixture.ended() => {}
                },
                (None, None) => _ = signals.next().await,
            }
            Ok(0)
        };
        let cluster = async {
            match seed {
                Some(seed) => chaos::run(&mut nodes, &tracker, seed).await,
                None => nodes.watch().await,
            }
        };
        let code = tokio::select! {
            biased;
            code = work => code?,
            Err(failure) = cluster => return Err(failure),
        };
        drop(command);
        nodes.finish().await;
        if args.chaos {
            tracker.summarise();
        }
        Ok(code)
    })
}

/// Starts the nodes, then applies the cluster-wide settings and creates the topics of `--topic`.
async fn start(args: &DevArgs, settings: &Settings, nodes: &mut Nodes) -> Result<(), Failure> {
    for _ in 0..args.nodes {
        nodes.add().await?;
    }
    if args.topics.is_empty() && settings.cluster_settings.is_empty() {
        return Ok(());
    }
    let admin = Admin::new(nodes.connect().await?);
    if !settings.cluster_settings.is_empty() {
        admin.alter_configs(&Resource::Broker(None), &settings.cluster_settings, false).await?;
    }
    for topic in &args.topics {
        admin.create_topic(topic, false).await?;
    }
    Ok(())
}

/// Prints how to reach the cluster, as text or as one line of JSON.
fn print_summary(args: &DevArgs, nodes: &Nodes, summary: &Summary) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    if !matches!(args.output.format, Format::Table) {
        // The JSON is one line, because the output stays open and the reader sees no end of file.
        writeln!(out, "{}", serde_json::json!(summary))?;
        return Ok(out.flush()?);
    }
    for node in nodes.started() {
        writeln!(out, "{}", node.ready_line)?;
    }
    let Summary { bootstrap, console, directory, .. } = summary;
    let registry = summary
        .schema_registry
        .as_ref()
        .map(|url| format!("schema registry: {url}\n"))
        .unwrap_or_default();
    let http = summary.http.as_ref().map(|url| format!("http: {url}\n")).unwrap_or_default();
    let variable = |name: &str| summary.environment.get(name);
    let login = variable("KAFKA_SASL_PASSWORD").map(|password| {
        format!(
            "login: {}, password {password}; client.properties and java.properties in that directory have it\n",
            secure::USER
        )
    });
    let export = variable("PURLIN_COMMAND_CONFIG")
        .map(|file| format!(" PURLIN_COMMAND_CONFIG={}", shell_word(file)));
    let login = login.unwrap_or_default();
    let export = export.unwrap_or_default();
    writeln!(
        out,
        "\n{} in {directory}; Ctrl-C stops them and removes it\n\n\
         console: {console}\n{registry}{http}{login}\n  \
         export PURLIN_BOOTSTRAP={bootstrap}{export}\n  \
         purlin topic create hello -p 3\n  \
         echo world | purlin produce hello\n  \
         purlin consume hello --from-beginning --exit-at-end",
        counted(nodes.started().len(), "node"),
    )?;
    Ok(out.flush()?)
}
