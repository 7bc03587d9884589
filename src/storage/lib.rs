//! The log engine, object stores and the remote tier.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod bucket;
pub mod limits;
pub mod log;
pub mod remote;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, protocol, types};

#[cfg(test)]
mod switch_tests;
