//! How this node joins a cluster, and stays a registered broker of it.

pub(crate) mod broker;
pub(crate) mod changes;
pub(crate) mod clock;
pub(crate) mod discovery;
pub(crate) mod join;
pub(crate) mod migration;
pub(crate) mod ownership;
pub(crate) mod peers;
pub(crate) mod pod;
pub(crate) mod provisioning;
pub(crate) mod replenish;
pub(crate) mod seeds;
pub(crate) mod version;
