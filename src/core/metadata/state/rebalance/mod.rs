//! Rebalancing: evens out replicas, bytes and leaders over the nodes that may be given replicas.
//!
//! `planner` computes a layout, `plan` turns it into moves, and `driver` decides when the
//! controller starts which move. `stored` is the replicated state, from which a new controller
//! carries on. `run` applies the commands of a rebalance to that state, and `pins` marks the
//! partitions that must not move. `heal` moves replicas off dead nodes, off disks that fill, and
//! out of racks that hold too many replicas of a partition. `disks` and `racks` describe the nodes'
//! disks and racks.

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
pub(super) use pins::pin_new_partitions;
pub(crate) use plan::Plan;
pub use racks::rack_findings;
pub(crate) use run::Change;
pub(super) use run::{apply, note_first_topic};
pub(crate) use sizes::Sizes;
pub use stored::{Disk, Rebalancing};
pub(super) use stored::{Healing, PinMap, Pins};

#[cfg(test)]
mod tests;
