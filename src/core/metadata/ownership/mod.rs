//! Which process owns a node id (decision 007).
//!
//! A copy of a data directory has the same ids as its original. Only the incarnation, an id that is
//! new at each start, tells their processes apart, and only the address tells which directory is
//! more likely the original. A *barred* directory is one that refuses to start at a new address,
//! because it is probably a copy.
//!
//! ```text
//! start --AddressRecord--> stored address ----------------------+--> Registrations --> serves
//!             |                                                 |
//!             +--> new address --CopyCheck--> no duplicate -----+
//!             |                      |
//!             +--> barred <----------+ two live processes for one id
//! ```
//!
//! Invariants:
//! - Two processes never hold a session for one id at the same time.
//! - A directory that starts at a new address, and finds another live process with its node id,
//!   stays barred until an operator decides.
//! - A directory at its stored address is never barred.
//!
//! All of this is pure. `node::ownership` and the controller's event loop do the I/O.

mod copy_check;
mod record;
mod registrations;

pub use copy_check::{CopyCheck, CopyCheckOutcome, Round};
pub use record::{AddressRecord, Start};
pub use registrations::{Decision, Holder, Presence, Probe, Registrations};

use purlin_base::types::{IncarnationId, NodeId};

/// One run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Process {
    pub node: NodeId,
    pub incarnation: IncarnationId,
}

#[cfg(test)]
mod tests;
