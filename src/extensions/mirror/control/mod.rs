//! The controller's work for a mirror: it periodically copies everything except records, with the
//! `sync` module, and carries out cut-overs, which end the copying and make topics writable.

pub(crate) mod cutover;
pub(crate) mod director;
pub(crate) mod pauses;
pub(crate) mod promotion;
