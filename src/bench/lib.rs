//! Load generation.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod bench;
pub mod limits;

use purlin_base::{env, plot};
use purlin_client::internal as client;
