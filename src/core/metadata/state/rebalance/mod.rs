//! Rebalancing: even replicas, bytes and leaders on all usable nodes.
//!
//! `planner` computes a layout, `plan` turns it into moves, and `driver` decides when the
//! controller starts which. `run` and `pins` are the replicated state, so a new controller carries
//! on. `heal` moves replicas off dead nodes, disks that fill and shared racks; `disks` and `racks`
//! describe the nodes' disks and racks.

mod disks;
mod driver;
mod heal;
mod pins;
mod plan;
pub(super) mod planner;
mod racks;
mod run;

pub use disks::Disk;
pub(super) use disks::shares;
pub(crate) use driver::{Action, Driver, LinkPause};
pub(crate) use heal::{Heal, Healer, is_rebuilding};
pub(super) use heal::{Healing, forget};
pub(super) use pins::{PinMap, Pins, pin_new};
pub(crate) use plan::{Plan, Sizes};
pub use racks::rack_findings;
pub(crate) use run::Change;
pub(super) use run::{Rebalancing, apply, note_first_topic};

#[cfg(test)]
mod tests;
