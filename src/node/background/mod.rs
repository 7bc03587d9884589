//! Periodic work on the node's logs and groups. Each task gets only the handles that it uses.

pub(crate) mod cleaner;
pub(crate) mod defaults;
pub(crate) mod history;
pub(crate) mod idempotency;
pub(crate) mod lag;
pub(crate) mod maintenance;
pub(crate) mod producers;
pub(crate) mod rebalance;
