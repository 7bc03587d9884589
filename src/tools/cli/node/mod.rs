//! `purlin node`: the commands that start, inspect, stop, remove and recover nodes.

mod advice;
mod can_stop;
mod container;
mod copy;
mod drain;
mod hold;
mod kubernetes;
mod list;
mod maintenance;
mod or_init;
mod pre_scale;
mod pre_stop;
mod ready;
mod recover;
mod remove;
mod secure;
mod trust;

pub(super) use container::with_image_command;
pub(super) use list::{NodeRow, rows as node_rows};
pub(super) use purlin_client_core::admin::health::join_first_names;

use purlin_node::SeedPolicy;
use purlin_node::settings::{self, Launch};
use purlin_settings::config::{NodeFlags, StartMode};
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;

/// Commands about nodes.
#[derive(Debug, clap::Subcommand)]
pub(super) enum NodeCommand {
    /// Make a new cluster with this machine as its first node, and serve
    #[command(after_help = "Examples:\n  \
        purlin node init --data-dir ./data           # reachable from this machine only\n  \
        purlin node init --data-dir ./data --secure  # with TLS and logins\n  \
        purlin node init --data-dir ./data --kafka 0.0.0.0:9092 --rpc 0.0.0.0:9192 \\\n    \
        --advertise host1:9092 --secure")]
    Init(InitFlags),
    /// Make this machine another node of a cluster, and serve
    #[command(after_help = "Examples:\n  \
        purlin node join --seed 127.0.0.1:9192 --data-dir ./data2 \\\n    \
        --kafka 127.0.0.1:9093 --rpc 127.0.0.1:9193 --admin 127.0.0.1:9645\n  \
        purlin node join --seed host1:9192 --data-dir ./data --token-file token.txt \\\n    \
        --kafka 0.0.0.0:9092 --rpc 0.0.0.0:9192 --advertise host2:9092")]
    Join(JoinFlags),
    /// Serve with the node that a directory holds
    #[command(after_help = "Examples:\n  \
        purlin node start --data-dir ./data\n  \
        purlin node start --data-dir ./data --config purlin.toml")]
    Start(StartFlags),
    /// Start or create a node as the container image does, with its defaults and Kafka's variables
    #[command(after_help = "Examples:\n  \
        purlin node container\n  \
        purlin node container --advertise localhost:19092")]
    Container(InitFlags),
    /// Print an expiring token that lets nodes join a secure cluster
    #[command(after_help = "Examples:\n  \
        purlin node token --command-config data/admin.properties --ttl 15m > token.txt")]
    Token(trust::TokenArgs),
    /// Show and rotate the built-in CA of a secure cluster
    #[command(subcommand)]
    Ca(trust::CaCommand),
    /// Show the nodes of a cluster
    List(ClusterArgs),
    /// Say whether nodes or a rack can stop now: exit with 0 for yes, and with 1 for no
    #[command(after_help = "Examples:\n  \
        purlin node can-stop 2\n  \
        purlin node can-stop --rack eu-north-1a\n  \
        purlin node can-stop 2 --wait --allow-unavoidable  # before each step of a rolling restart")]
    CanStop(can_stop::CanStopArgs),
    /// Move leadership away from a node, and keep it away
    #[command(after_help = "Examples:\n  \
        purlin node drain 2\n  \
        purlin node drain 2 --undo")]
    Drain(drain::DrainArgs),
    /// Drain a node, and keep it from being replaced while it is down
    #[command(after_help = "Examples:\n  \
        purlin node maintenance 2         # before you stop the node\n  \
        purlin node maintenance 2 --undo  # once it runs again")]
    Maintenance(maintenance::MaintenanceArgs),
    /// Take a node out of the cluster for good, its replicas moved away first
    #[command(after_help = "Examples:\n  \
        purlin node remove 3 --dry-run\n  \
        purlin node remove 3\n  \
        purlin node remove 3 --lower-replication-factor  # from three nodes to two")]
    Remove(remove::RemoveArgs),
    /// Wait until this pod may stop, and remove its node if it is scaled away, as the Helm chart does
    #[command(hide = true)]
    PreStop(pre_stop::PreStopArgs),
    /// Remove the nodes of the pods beyond a size, as the Helm chart does before a rollback
    #[command(hide = true)]
    PreScale(pre_scale::PreScaleArgs),
    /// Hold a rolling update until all pods are ready, as the Helm chart does
    #[command(hide = true)]
    Hold(hold::HoldArgs),
    /// Exit with 0 if the node has started and works, as the image's health check does
    #[command(hide = true)]
    Ready(ready::ReadyArgs),
    /// Rebuild a writable cluster from survivors after the majority is lost for good
    #[command(after_help = "Examples:\n  \
        purlin node recover --data-dir ./data                          # show the changes\n  \
        purlin node recover --data-dir ./data --yes                    # on one stopped survivor\n  \
        purlin node recover --data-dir ./data --seed host3:9192 --yes  # on each other survivor")]
    Recover(recover::RecoverArgs),
    /// Make copies of data directories a cluster of their own, as for staging
    #[command(after_help = "Examples:\n  \
        purlin node separate --data-dir ./data                             # show the changes\n  \
        purlin node separate --data-dir ./data --keep 2,3 --yes            # on the copy of node 1\n  \
        purlin node separate --data-dir ./data --seed staging1:9192 --yes  # on each other copy")]
    Separate(copy::SeparateArgs),
    /// Let a data directory that was barred as a copy start again, in place of its original
    #[command(after_help = "Examples:\n  \
        purlin node confirm-move --data-dir ./data")]
    ConfirmMove(copy::ConfirmMoveArgs),
}

/// What `node init` and `node join` have in common.
#[derive(Debug, clap::Args)]
pub(super) struct NewNode {
    #[command(flatten)]
    node: NodeFlags,
    /// Start the node that the directory holds, if it holds one: for containers and units
    #[arg(long)]
    or_start: bool,
    /// Check the settings, and start nothing
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    secure: secure::SecureFlags,
}

impl NewNode {
    /// The start-up options that follow from `--or-start` and `--check`.
    fn launch(&self) -> Launch {
        let seed_policy = SeedPolicy { waits_indefinitely: self.or_start, uncounted: 0 };
        Launch { or_start: self.or_start, is_image: false, only_checks: self.check, seed_policy }
    }
}

/// Flags of `node start`.
#[derive(Debug, clap::Args)]
pub(super) struct StartFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Other nodes, by their rpc addresses: to find members at new addresses, and to get the CA
    /// with a token [env: PURLIN_SEED]
    #[arg(long, value_name = "RPC_ADDR,…")]
    seed: Vec<String>,
    #[command(flatten)]
    secure: secure::SecureFlags,
    /// Create the CA and the user `admin`: for the first node of a running cluster that is secured
    #[arg(long)]
    create_ca: bool,
    /// Give the user `admin` a new password, creating it if needed, and write admin.properties
    #[arg(long)]
    reset_admin: bool,
}

/// Flags of `node init`.
#[derive(Debug, clap::Args)]
pub(super) struct InitFlags {
    /// The other nodes, by their rpc addresses: the cluster is made only once a majority, with this
    /// node, say that they have none [env: PURLIN_SEED]
    #[arg(long, value_name = "RPC_ADDR,…")]
    seed: Vec<String>,
    #[command(flatten)]
    new: NewNode,
}

/// Flags of `node join`.
#[derive(Debug, clap::Args)]
pub(super) struct JoinFlags {
    /// Nodes of the cluster, by their rpc addresses, tried in turn; with --or-start they also
    /// find members at new addresses [env: PURLIN_SEED]
    #[arg(long, value_name = "RPC_ADDR,…")]
    seed: Vec<String>,
    /// Create the cluster instead, if --advertise-rpc is the first seed and a majority of the seeds
    /// have none: for nodes that share one command line
    #[arg(long, requires_all = ["advertise_rpc", "seed"])]
    or_init: bool,
    #[command(flatten)]
    new: NewNode,
}

impl NodeCommand {
    /// Whether the process becomes a node.
    pub(super) fn serves(&self) -> bool {
        matches!(self, Self::Init(_) | Self::Join(_) | Self::Start(_) | Self::Container(_))
    }
}

pub(super) fn run(command: NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::Init(InitFlags { seed, new }) => serve_new(StartMode::Init, seed, new),
        NodeCommand::Join(JoinFlags { seed, new, or_init: true }) => or_init::serve(&seed, &new),
        NodeCommand::Join(JoinFlags { seed, new, .. }) => serve_new(StartMode::Join, seed, new),
        NodeCommand::Start(StartFlags { node, seed, secure, create_ca, reset_admin }) => {
            let mut security = secure.options(create_ca)?;
            security.resets_admin = reset_admin;
            Ok(settings::serve(
                StartMode::Start,
                with_seeds(node, &seed),
                security,
                Launch::default(),
            )?)
        }
        NodeCommand::Container(InitFlags { seed, new }) => container::serve(&seed, new),
        NodeCommand::Token(args) => block_on(trust::token(args)),
        NodeCommand::Ca(command) => block_on(trust::ca(command)),
        NodeCommand::List(args) => block_on(list::run(args)),
        NodeCommand::CanStop(args) => block_on(can_stop::run(args)),
        NodeCommand::Drain(args) => block_on(drain::run(args)),
        NodeCommand::Maintenance(args) => block_on(maintenance::run(args)),
        NodeCommand::Remove(args) => block_on(remove::run(args)),
        NodeCommand::PreStop(args) => block_on(pre_stop::run(args)),
        NodeCommand::PreScale(args) => block_on(pre_scale::run(args)),
        NodeCommand::Hold(args) => block_on(hold::run(args)),
        NodeCommand::Ready(args) => block_on(ready::run(args)),
        NodeCommand::Recover(args) => block_on(recover::run(args)),
        NodeCommand::Separate(args) => block_on(copy::separate(args)),
        NodeCommand::ConfirmMove(args) => copy::confirm_move(&args),
    }
}

/// Runs the node of `node init` or `node join`.
fn serve_new(mode: StartMode, seeds: Vec<String>, new: NewNode) -> Result<(), Failure> {
    let launch = new.launch();
    let security = new.secure.options(false)?;
    Ok(settings::serve(mode, with_seeds(new.node, &seeds), security, launch)?)
}

/// Puts the `--seed` addresses into the node's flags.
fn with_seeds(flags: NodeFlags, seeds: &[String]) -> NodeFlags {
    NodeFlags { seed: (!seeds.is_empty()).then(|| seeds.join(",")), ..flags }
}
