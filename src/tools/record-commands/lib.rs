//! This crate holds the commands that handle records: `produce`, `consume`, `bench` and `log`.
//!
//! They have a crate of their own so that a release build need not optimise the other commands,
//! which are in `purlin_cli`. The conventions in that crate's documentation apply here too.

pub mod bench;
pub mod consume;
mod formats;
mod framing;
pub mod log;
pub mod produce;
mod sending;
mod template;
