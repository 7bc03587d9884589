//! Consumer groups whose partitions the broker assigns (KIP-848), and groups that are migrating
//! between that protocol and the classic one.
//!
//! A change of members, subscriptions or topics raises the group epoch. The next heartbeat computes
//! a target assignment for it, and each heartbeat of a member moves that member closer to its
//! target.
//!
//! Invariants:
//! - A partition is given to a member only when no other member may still have it.
//! - Epochs never go back.
//! - A heartbeat that changes nothing writes nothing, and costs the same in a large group.
//!
//! | where | what |
//! |---|---|
//! | `heartbeat` | validates heartbeats, and builds their responses |
//! | `membership` | adds, updates and removes members |
//! | `reconcile` | one member's next step towards its target |
//! | `target`, `assignor` | the target assignment |
//! | `pattern`, `patterns`, `re2`, `scan`, `viewer` | subscriptions by regular expression |
//! | `classic` | members that speak the classic protocol |
//! | `migrate` | groups that change their protocol |
//! | `state`, `replay` | what is stored |

mod assignor;
mod classic;
mod describe;
mod heartbeat;
mod member;
mod membership;
mod migrate;
mod partitions;
mod pattern;
mod patterns;
mod re2;
mod reconcile;
mod replay;
mod resends;
mod roster;
mod scan;
mod state;
mod target;
#[cfg(test)]
mod tests;
mod viewer;

pub use pattern::Pattern;
pub(super) use state::ConsumerGroup;
pub use viewer::Viewer;

use super::GroupConfig;
use super::classic::ClassicGroups;
use super::table::GroupTable;
use super::timers::Timers;

/// Handles the requests of consumer groups. It borrows the state of a shard (one partition of
/// `__consumer_offsets`) for one step, such as the handling of one request.
pub(super) struct ConsumerGroups<'a> {
    config: &'a GroupConfig,
    /// The shard's groups and their offsets.
    table: &'a mut GroupTable,
    /// The shard's deadlines, such as session and rebalance timeouts.
    timers: &'a mut Timers,
}

impl<'a> ConsumerGroups<'a> {
    pub(super) fn new(
        config: &'a GroupConfig,
        table: &'a mut GroupTable,
        timers: &'a mut Timers,
    ) -> Self {
        Self { config, table, timers }
    }

    /// Lends the same state to the handler of classic groups, for a group that has just been
    /// converted to the classic protocol.
    fn classic(&mut self) -> ClassicGroups<'_> {
        ClassicGroups::new(self.config, self.table, self.timers)
    }
}
