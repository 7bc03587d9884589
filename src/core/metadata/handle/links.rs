//! Takes the state of the links from the node's monitor.

use super::Handle;
use crate::Links;
use crate::raft::node_id;
use std::sync::Arc;

impl Handle {
    /// Records the state of the links, by which the controller moves leaders and fences nodes. A
    /// controller resigns if most voters cannot connect to it: its own appends still reach them, so
    /// they would never elect another.
    pub fn set_links(&self, links: Links) {
        let is_lost = |id: &u64| {
            links.locked_out.contains(&node_id(*id)) && self.0.contacts.is_missed(node_id(*id))
        };
        let membership = self.0.proposer.raft.membership();
        let lost = membership.voter_ids().filter(is_lost);
        let all = membership.voter_ids();
        self.0.voter.set_cut_off(2 * lost.count() > all.count());
        self.0.contacts.set_links(links);
    }

    /// The links, as they were last set.
    pub fn links(&self) -> Arc<Links> {
        self.0.contacts.links()
    }
}
