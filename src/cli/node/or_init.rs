//! `purlin node join --or-init`: one command line for every node of a new cluster.

use super::{NewNode, with_seeds};
use crate::cli::failure::Failure;
use crate::config::{HostPort, NodeFlags, StartMode};
use crate::node::Error;
use crate::node::secure::Options;
use crate::node::settings::{self, Launch};

/// Creates the cluster if this node is the first seed and no other seed is in one; otherwise joins.
pub(super) fn serve(seeds: &[String], new: &NewNode) -> Result<(), Failure> {
    let address = |text: &str| HostPort::parse(&text.trim().to_ascii_lowercase());
    let own = new.node.advertise_rpc.as_deref().and_then(address);
    let is_own = |seed: &str| own.is_some() && address(seed) == own;
    let seeds =
        || seeds.iter().flat_map(|list| list.split(',')).filter(|seed| !seed.trim().is_empty());
    // The node's own port would not respond before it has joined.
    let others: Vec<String> = seeds().filter(|seed| !is_own(seed)).map(str::to_owned).collect();
    let flags = with_seeds(new.ports.add_to(new.node.clone()), &others);
    let security = new.secure.clone().options(false)?;
    Ok(init_or_join(seeds().next().is_some_and(is_own), flags, security, new.launch())?)
}

/// Only the first seed creates a cluster, so that there is never a second.
pub(super) fn init_or_join(
    is_first: bool,
    flags: NodeFlags,
    security: Options,
    launch: Launch,
) -> Result<(), Error> {
    if is_first {
        match settings::serve(StartMode::Init, flags.clone(), security.clone(), launch) {
            // The directory is still untouched.
            Err(Error::ClusterExists { seed, .. }) => {
                purlin_base::info!(seed, "a cluster exists already; joining it as a new node");
            }
            result => return result,
        }
    }
    settings::serve(StartMode::Join, flags, security, launch)
}
