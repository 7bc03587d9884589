//! `purlin node join --or-init`: one command line for every node of a new cluster.

use super::{NewNode, with_seeds};
use crate::cli::failure::Failure;
use crate::config::{HostPort, StartMode};
use crate::node::{Error, settings};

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
    if seeds().next().is_some_and(is_own) {
        match settings::serve(StartMode::Init, flags.clone(), security.clone(), new.or_start) {
            // The directory is still untouched.
            Err(Error::ClusterExists { seed, .. }) => {
                purlin_base::info!(seed, "a cluster exists already; joining it as a new node");
            }
            result => return Ok(result?),
        }
    }
    Ok(settings::serve(StartMode::Join, flags, security, new.or_start)?)
}
