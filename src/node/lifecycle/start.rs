//! Starts a node, in stages:
//!
//! | Stage | Job |
//! |---|---|
//! | `prepare` | Sets up the process, takes the data directory and binds the ports |
//! | `join` | Obtains admission, starts the metadata group and migrates it |
//! | `assemble` | Creates the services and the extensions, and connects them |
//! | `register` | Registers the broker, opens its partitions and waits to be unfenced |
//! | `serve` | Starts the periodic work, and lets clients in |

mod assemble;
mod broker;
mod join;
mod ports;
mod prepare;
mod register;
mod serve;
mod startup;

pub use prepare::Options;

use super::{Parts, RunningNode, Signals};
use crate::membership::join::SeedPolicy;
use crate::membership::ownership::Ownership;
use crate::{Error, secure};
use assemble::Assembled;
use prepare::Sockets;
use purlin_base::env::shutdown;
use purlin_settings::config::NodeConfig;
use startup::{Host, Outcome, Startup};

/// Starts a node, and returns once it is ready. Without a quorum it waits indefinitely, and serves
/// reads meanwhile. The caller prints the `ready` line ([`RunningNode::ready_line`]), so that tests
/// and `purlin dev` can start several nodes in one process.
///
/// Must not be called from within an async task: it builds the node's own runtimes.
///
/// # Errors
/// Any failure to start, with its cause and the next step.
pub fn start(config: NodeConfig) -> Result<RunningNode, Error> {
    start_with(config, Options::default())
}

/// As `start`, with options beyond the node's settings.
pub(crate) fn start_with(config: NodeConfig, options: Options) -> Result<RunningNode, Error> {
    let launched = launch(config, options, SeedPolicy::default(), Host::Program)?;
    let mut node = launched.expect("invariant: only a signal interrupts a launch");
    node.become_ready(std::future::pending())?;
    Ok(node.into_running())
}

/// As [`start`], but SIGTERM or SIGINT stops a node that is not ready yet, which gives `None`.
fn start_unless_signalled(
    config: NodeConfig,
    security: secure::Options,
    seed_policy: SeedPolicy,
    on_launched: impl FnOnce(&Parts),
) -> Result<Option<(RunningNode, Signals)>, Error> {
    let options = Options { security, ..Default::default() };
    let Some(mut node) = launch(config, options, seed_policy, Host::Process)? else {
        return Ok(None);
    };
    let mut signals = match node.startup.signals.take() {
        Some(signals) => signals,
        None => node.startup.control.block_on(async { Signals::listen() })?,
    };
    node.startup.control.block_on(async { on_launched(&node.assembled.parts) });
    let signalled = async {
        let signal = signals.next().await;
        purlin_base::info!(signal, "stopping");
    };
    match node.become_ready(signalled)? {
        Outcome::Ready => Ok(Some((node.into_running(), signals))),
        Outcome::Interrupted => node.into_running().stop().map(|()| None),
    }
}

/// Starts everything that needs no controller. Returns `None` if a signal has ended the wait for
/// the metadata to be migrated from an older release's format.
fn launch(
    config: NodeConfig,
    options: Options,
    seed_policy: SeedPolicy,
    host: Host,
) -> Result<Option<Launched>, Error> {
    let (mut startup, Sockets { rpc, admin }) =
        prepare::prepare(config, options, seed_policy, host)?;
    let background = shutdown::channel();
    let (probes, admin_task) = ports::serve_admin(&startup, admin, &background.1)?;
    let Some((ownership, membership)) = join::join_cluster(&mut startup, &rpc, seed_policy)? else {
        return Ok(None);
    };
    let assembled =
        assemble::assemble(&mut startup, membership, rpc, &probes, background, vec![admin_task])?;
    Ok(Some(Launched { startup, ownership, assembled }))
}

/// A node that runs, and is not ready yet.
struct Launched {
    /// What the first stage has set up, such as the data directory and the runtimes.
    startup: Startup,
    /// This process's claim to the node id in its data directory.
    ownership: Ownership,
    /// The node's services and extensions.
    assembled: Assembled,
}

impl Launched {
    /// Registers, opens the partitions and starts serving, unless `interrupt` completes first.
    fn become_ready(&mut self, interrupt: impl Future<Output = ()>) -> Result<Outcome, Error> {
        let Self { startup, ownership, assembled: Assembled { parts, periodic, .. } } = self;
        let registered =
            register::register(startup, ownership, parts, &periodic.handles, interrupt)?;
        let Some(provisioner) = registered else { return Ok(Outcome::Interrupted) };
        // This starts the tasks that act on the deployment's settings, such as the creation of
        // declared topics.
        serve::follow_deployment(startup, parts, &periodic.handles, provisioner);
        periodic.start(startup, parts)?;
        Ok(Outcome::Ready)
    }

    fn into_running(self) -> RunningNode {
        let Startup { dir, addresses, control, data, .. } = self.startup;
        let Assembled { parts, clients, serving, .. } = self.assembled;
        RunningNode::new(dir, addresses, control, data, parts, clients, serving)
    }
}

/// Starts a node, says `ready …` on stdout once it serves, and blocks until SIGTERM or SIGINT; then
/// stops cleanly, also while it still waits for its quorum. This is what `purlin node init` and
/// `purlin node start` do. Before the node waits for its quorum, `on_launched` is called with the
/// node's services. It runs in the tokio runtime `Startup::control`.
///
/// # Errors
/// As [`start`] and [`RunningNode::wait`].
pub(crate) fn run(
    config: NodeConfig,
    security: secure::Options,
    seed_policy: SeedPolicy,
    on_launched: impl FnOnce(&Parts),
) -> Result<(), Error> {
    let Some((node, signals)) = start_unless_signalled(config, security, seed_policy, on_launched)?
    else {
        return Ok(());
    };
    purlin_base::development::warn_of_speed();
    // Errors in writing the `ready` line are ignored, because the node must serve even if nobody
    // reads stdout any more.
    let mut stdout = std::io::stdout().lock();
    let _ = std::io::Write::write_all(&mut stdout, format!("{}\n", node.ready_line()).as_bytes());
    let _ = std::io::Write::flush(&mut stdout);
    drop(stdout);
    node.wait(signals)
}
