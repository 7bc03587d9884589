//! `purlin node join --or-init`: one command line for every node of a new cluster. The seeds are
//! the nodes' rpc addresses, as given with `--seed`.

use super::{NewNode, with_seeds};
use purlin_node::secure::Options;
use purlin_node::settings::{self, Launch};
use purlin_node::{Error, SeedPolicy};
use purlin_settings::config::{HostPort, LATER_SEEDS_VARIABLE, NodeFlags, StartMode};
use purlin_terminal::failure::Failure;

/// Creates the cluster if this node is the first seed and a majority of the seeds have no cluster
/// yet. Otherwise the node joins the cluster.
pub(super) fn serve(seeds: &[String], new: &NewNode) -> Result<(), Failure> {
    let address = |text: &str| HostPort::parse(&text.trim().to_ascii_lowercase());
    let own_address = new.node.advertise_rpc.as_deref().and_then(address);
    let is_own = |seed: &str| own_address.is_some() && address(seed) == own_address;
    let seeds =
        || seeds.iter().flat_map(|list| list.split(',')).filter(|seed| !seed.trim().is_empty());
    // The node's own address is left out, because it would not respond before the node has joined.
    let mut others: Vec<String> = seeds().filter(|seed| !is_own(seed)).map(str::to_owned).collect();
    let configured_count = others.len();
    // The Helm chart names further pods in a variable, and they are asked too. `kubectl scale` adds
    // pods without changing `--seed`, and the cluster may exist only on those.
    let later_seeds = std::env::var(LATER_SEEDS_VARIABLE).unwrap_or_default();
    others.extend(
        later_seeds.split(',').filter(|seed| !seed.is_empty() && !is_own(seed)).map(str::to_owned),
    );
    // The pods from the variable may not exist yet, so they do not count towards the majority.
    let seed_policy =
        SeedPolicy { waits_indefinitely: true, uncounted: others.len() - configured_count };
    let launch = Launch { seed_policy, ..new.launch() };
    let flags = with_seeds(new.node.clone(), &others);
    let security = new.secure.clone().options(false)?;
    Ok(init_or_join(seeds().next().is_some_and(is_own), flags, security, launch)?)
}

/// Creates the cluster if `is_first` and none exists, and otherwise joins. Only the first seed
/// creates one, so that there are never two.
pub(super) fn init_or_join(
    is_first: bool,
    flags: NodeFlags,
    security: Options,
    launch: Launch,
) -> Result<(), Error> {
    if !is_first {
        return settings::serve(StartMode::Join, flags, security, launch);
    }
    let without_waiting = Launch {
        seed_policy: SeedPolicy { waits_indefinitely: false, ..launch.seed_policy },
        ..launch
    };
    loop {
        match settings::serve(StartMode::Init, flags.clone(), security.clone(), launch) {
            // The failed attempt has not touched the data directory, so the node can still join.
            Err(Error::ClusterExists { seed, .. }) => {
                purlin_base::info!(seed, "a cluster exists already; joining it as a new node");
            }
            result => return result,
        }
        match settings::serve(StartMode::Join, flags.clone(), security.clone(), without_waiting) {
            // The cluster that was just found may be gone, and the other seeds would then wait for
            // this node to create one, so the loop starts over.
            Err(error @ Error::NoSeedResponds { .. }) => purlin_base::warn!(%error, "trying again"),
            result => return result,
        }
    }
}
