//! Keeps this node's replicas as the metadata says, and reports on them to the controller.

pub(crate) mod audit;
pub(crate) mod commits;
pub(crate) mod controller_requests;
pub(crate) mod counts;
pub(crate) mod evidence;
pub(crate) mod handover;
pub(crate) mod losses;
pub(crate) mod outage;
pub(crate) mod reconcile;
