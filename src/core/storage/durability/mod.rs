//! The evidence of what was flushed, and the barrier at which syncs meet.
//!
//! Recovery needs that evidence to tell a torn write from the loss of acknowledged records.

pub(crate) mod barrier;
pub(crate) mod discards;
pub(crate) mod epoch_starts;
pub(crate) mod offsets;
