//! `purlin dev`: a cluster on this machine, for as long as the command runs.

use super::failure::{Failure, warn};
use super::text::counted;
use crate::config::{NodeFlags, StartMode};
use crate::env::disk::{Disk as _, RealDisk};
use crate::env::{loggers, rng};
use crate::node::{self, RunningNode, registry};
use crate::types::DirectoryId;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The port of the first node's client listener, if it is free; the others follow.
const FIRST_PORT: u16 = 9092;

/// Where the first node serves the schema registry, if that is free.
const REGISTRY_ADDRESS: &str = "127.0.0.1:8081";
const ANY_PORT: &str = "127.0.0.1:0";

const REMOVAL_RETRIES_MAX: usize = 100;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// Flags of `dev`.
#[derive(Debug, clap::Args)]
pub(super) struct DevArgs {
    /// How many nodes
    #[arg(short = 'n', long, value_name = "N", default_value_t = 3,
        value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// One broker setting of every node under Kafka's name; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Listener for the schema registry; '' turns it off [default: 127.0.0.1:8081, or a free port]
    #[arg(long, value_name = "HOST:PORT", value_parser = super::node::registry_address)]
    schema_registry: Option<String>,
}

/// A directory that goes with its owner.
struct Throwaway(PathBuf);

impl Drop for Throwaway {
    fn drop(&mut self) {
        // Threads of the abandoned nodes may still be writing their last files.
        let mut removed = RealDisk.remove_dir_all(&self.0);
        for _ in 0..REMOVAL_RETRIES_MAX {
            if !matches!(&removed, Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty) {
                break;
            }
            std::thread::sleep(REMOVAL_PAUSE);
            removed = RealDisk.remove_dir_all(&self.0);
        }
        if let Err(error) = removed {
            warn(&format!("cannot remove {}: {error}; remove it by hand", self.0.display()));
        }
    }
}

pub(super) fn run(args: &DevArgs) -> Result<(), Failure> {
    let dir = std::env::temp_dir().join(format!("purlin-dev-{}", DirectoryId(rng::id_bytes())));
    RealDisk.create_dir_all(&dir)?;
    let dir = Throwaway(dir);
    let mut nodes: Vec<RunningNode> = Vec::new();
    for number in 0..args.nodes {
        let seed = nodes.first().map(|first| first.rpc_address().to_string());
        nodes.push(start(&dir.0, number, seed, args)?);
    }
    let Some(first) = nodes.first() else { return Ok(()) };
    // From here on Ctrl-C ends the command in good order.
    let mut signals = first.listen_for_signals()?;
    say(&dir.0, &nodes)?;
    first.wait_for_signal(&mut signals);
    // The nodes would report their vanishing peers and files as faults.
    loggers::set(loggers::levels().into_keys().map(|name| (name, Some("OFF"))).collect());
    // What they hold goes with them, so nothing is handed over.
    nodes.into_iter().for_each(RunningNode::abandon);
    Ok(())
}

/// Starts one node, on the next port by number or, where that is taken, on any.
fn start(
    dir: &Path,
    number: u16,
    seed: Option<String>,
    args: &DevArgs,
) -> Result<RunningNode, Failure> {
    let mode = if seed.is_none() { StartMode::Init } else { StartMode::Join };
    let any = || Some(ANY_PORT.to_owned());
    let data_dir = dir.join(format!("node-{}", number + 1));
    let mut flags = NodeFlags {
        seed,
        data_dir: Some(data_dir),
        kafka: Some(format!("127.0.0.1:{}", FIRST_PORT + number)),
        rpc: any(),
        admin: any(),
        set: args.set.clone(),
        ..NodeFlags::default()
    };
    let mut default_registry = REGISTRY_ADDRESS;
    loop {
        let mut config = node::load_config(mode, &flags)?;
        config.broker.default_to_console_actions();
        let given = config.broker.get(registry::LISTENER_SETTING).map(str::to_owned);
        let given = args.schema_registry.clone().or(given);
        let address = match given.as_deref() {
            Some("") => "",
            _ if number > 0 => ANY_PORT,
            given => given.unwrap_or(default_registry),
        };
        config.broker.set(registry::LISTENER_SETTING, address);
        let may_move = given.is_none() && address == REGISTRY_ADDRESS;
        match node::start(config) {
            Err(node::Error::PortTaken { flag: registry::FLAG, .. }) if may_move => {
                default_registry = ANY_PORT;
            }
            Err(node::Error::PortTaken { .. }) if flags.kafka != any() => flags.kafka = any(),
            result => return Ok(result?),
        }
    }
}

fn say(dir: &Path, nodes: &[RunningNode]) -> Result<(), Failure> {
    let bootstrap: Vec<String> =
        nodes.iter().map(|node| node.kafka_address().to_string()).collect();
    let bootstrap = bootstrap.join(",");
    let mut out = std::io::stdout().lock();
    for node in nodes {
        writeln!(out, "{}", node.basic_ready_line())?;
    }
    let console = nodes.first().map(|node| node.admin_address().to_string()).unwrap_or_default();
    let registry = nodes.first().and_then(RunningNode::registry_address);
    let registry = registry.map(|at| format!("schema registry: http://{at}\n")).unwrap_or_default();
    writeln!(
        out,
        "\n{} in {}; Ctrl-C stops them and removes it\n\n\
         console: http://{console}/\n{registry}\n  \
         export PURLIN_BOOTSTRAP={bootstrap}\n  \
         purlin topic create hello -p 3\n  \
         echo world | purlin produce hello\n  \
         purlin consume hello --from-beginning --exit-at-end",
        counted(nodes.len(), "node"),
        dir.display()
    )?;
    Ok(out.flush()?)
}
