//! The controller's work for a mirror: it runs the rounds of `sync`, and takes topics through a
//! cut-over.

pub(crate) mod cutover;
pub(crate) mod director;
pub(crate) mod pauses;
pub(crate) mod promotion;
