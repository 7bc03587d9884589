//! What the node reports about itself: health, metrics and the admin port.

pub(crate) mod admin;
pub(crate) mod console;
pub(crate) mod health;
pub(crate) mod memory;
pub(crate) mod metrics;
