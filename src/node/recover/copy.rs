//! Carries out an operator's decision about a stopped copy of a node's directory. The copy either
//! takes the place of its *original*, the node that it was copied from, or is *separated*: it
//! becomes part of a new cluster with its own id.
//!
//! A `Survivor` is the cluster metadata that was read from the copy's directory. A *seed* is the
//! rpc address of a running node.
//!
//! Invariant: nothing here contacts an address in the copy's metadata.

use super::{Plan, Refused, StoppedNode, refused, unwritable_refusal};
use crate::data_dir::address;
use purlin_base::env::rng;
use purlin_base::ordered::Tree as _;
use purlin_base::types::{ClusterId, NodeId};
use purlin_metadata::Survivor;
use purlin_metadata::state::forced;
use purlin_settings::config::{HostPort, SAVED_SETTINGS_FILE};
use purlin_storage::{read_small, replace_small};
use std::collections::BTreeSet;
use std::io;

/// The advice for a copy that is already separated.
const START_IT: &str = "start it with its own addresses";

/// The saved settings that would send a separated copy's clients and peers to its original.
const ADVERTISING: [&str; 3] = ["advertise", "advertise-rpc", "advertised.listeners"];

impl StoppedNode {
    /// Lets the copy take the place of its original. This removes the `barred` file, which keeps a
    /// suspected copy from starting, so that the next start checks for duplicates again. Returns
    /// whether the file existed.
    pub fn confirm_move(&self) -> Result<bool, Refused> {
        address::remove_start_ban(&*self.disk, &self.root)
            .map_err(|error| unwritable_refusal(&self.root, &error))
    }

    /// Plans a cluster of this copy and the copies of the nodes in `keep`.
    pub fn plan_separation(&self, survivor: &Survivor, keep: &[NodeId]) -> Result<Plan, Refused> {
        if self.is_newly_separated(survivor) {
            let cause = format!("this copy is separated already, as {}", self.identity.cluster_id);
            return refused(cause, START_IT);
        }
        let members = self.members(survivor, keep)?;
        let mut survivors = BTreeSet::of([self.identity.node_id]);
        survivors.extend(keep);
        Ok(self.plan_with_survivors(survivor, &members, survivors, &BTreeSet::new()))
    }

    /// Carries out a plan of [`Self::plan_separation`], and returns the new cluster id.
    pub fn separate(&self, survivor: &Survivor, plan: &Plan) -> Result<ClusterId, Refused> {
        let mut survivors = BTreeSet::of([plan.node]);
        survivors.extend(&plan.survivors);
        let cluster_id = self.identity.cluster_id.separated(rng::id_bytes());
        let state = forced::separate(survivor.state(), plan.node, &survivors, cluster_id);
        let version = self.version.max(state.metadata_version());
        self.forget_advertised_addresses()?;
        self.switch(cluster_id, version, None, |dir| {
            survivor.write_generation(&self.disk, dir, cluster_id, state)
        })?;
        Ok(cluster_id)
    }

    /// The id of the cluster at `seed`, which must be a separated copy of this node's.
    pub async fn find_separated(&self, seed: &HostPort) -> Result<ClusterId, Refused> {
        let ours = self.identity.cluster_id;
        let theirs = self.cluster_id_at(seed, "separated").await?;
        if theirs == ours {
            return refused(
                format!("this node already belongs to the cluster at {seed}"),
                format!("if that is the separated cluster, {START_IT}; otherwise check --seed"),
            );
        }
        // A copy that was separated on its own by mistake may still join, provided that it has not
        // run since, because it then still has the original's records.
        let is_unused = || self.metadata().is_ok_and(|survivor| self.is_newly_separated(&survivor));
        if theirs.is_separated_from(ours) || (theirs.has_same_original(ours) && is_unused()) {
            return Ok(theirs);
        }
        let cause = format!("cluster {theirs} at {seed} was not separated from cluster {ours}");
        refused(cause, "give the rpc address of the copy that was separated first")
    }

    /// Moves this copy and its records to the separated cluster at `seed`, if the separation kept
    /// this node as a member.
    pub async fn join_separated(
        &self,
        seed: &HostPort,
        cluster_id: ClusterId,
    ) -> Result<(), Refused> {
        self.forget_advertised_addresses()?;
        // No rpc address is sent, because the one in this copy's metadata belongs to the original.
        self.move_to(seed, cluster_id, String::new()).await
    }

    fn forget_advertised_addresses(&self) -> Result<(), Refused> {
        let path = self.root.join(SAVED_SETTINGS_FILE);
        let saved = read_small(&*self.disk, &path);
        let saved =
            saved.map_err(|error| unwritable_refusal(&self.root, &io::Error::other(error)))?;
        let Some(saved) = saved else { return Ok(()) };
        let is_advertising = |line: &str| {
            let key = line.split('=').next().unwrap_or_default();
            ADVERTISING.contains(&key.trim_start_matches("#+").trim().trim_matches(['"', '\'']))
        };
        let saved = String::from_utf8_lossy(&saved);
        let kept =
            String::from_iter(saved.split_inclusive('\n').filter(|line| !is_advertising(line)));
        replace_small(&*self.disk, &path, kept.as_bytes())
            .map_err(|error| unwritable_refusal(&self.root, &error))
    }

    /// Whether the copy was separated and has not registered since. Its metadata then has no
    /// address for this node.
    fn is_newly_separated(&self, survivor: &Survivor) -> bool {
        self.address(survivor).is_empty()
    }
}
