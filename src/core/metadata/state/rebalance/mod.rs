//! Rebalancing: even replicas, bytes and leaders on all usable nodes.
//!
//! `planner` computes a layout, `plan` turns it into moves, and `driver` decides when the
//! controller starts which. `stored` is the replicated state, so a new controller carries on, and
//! `run` and `pins` change it. `heal` moves replicas off dead nodes, disks that fill and shared
//! racks; `disks` and `racks` describe the nodes' disks and racks.

mod disks;
mod driver;
mod heal;
mod pins;
mod plan;
pub(super) mod planner;
mod racks;
mod run;
mod sizes;
mod stored;

pub(super) use disks::shares;
pub(crate) use driver::{Action, Driver, LinkPause};
pub(super) use heal::forget;
pub(crate) use heal::{Heal, Healer, is_rebuilding};
pub(super) use pins::pin_new;
pub(crate) use plan::Plan;
pub use racks::rack_findings;
pub(crate) use run::Change;
pub(super) use run::{apply, note_first_topic};
pub(crate) use sizes::Sizes;
pub use stored::{Disk, Rebalancing};
pub(super) use stored::{Healing, PinMap, Pins};

#[cfg(test)]
mod tests;
