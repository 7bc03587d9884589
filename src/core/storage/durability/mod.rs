//! Files that record how far each log was flushed, where its epochs begin and whether it lost its
//! tail. Also the barrier that lets the syncs of several logs start together.
//!
//! Recovery needs these files to tell a torn write from the loss of acknowledged records.

pub(crate) mod barrier;
pub(crate) mod discards;
pub(crate) mod epoch_starts;
pub(crate) mod offsets;
