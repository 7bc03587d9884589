//! The client port over real sockets: a whole node in this process, and a client that can send
//! anything, also what no real client would.
//!
//! Tests named `trap_<section>_<area>_<slug>` each stand for one of the compatibility traps that
//! other brokers fell into (docs/reference/COMPATIBILITY.md lists the deliberate differences).

mod access;
mod cluster;
mod compat;
mod fetch_backlog;
mod fetch_streaming;
mod fuzz;
mod hostile;
mod parity;
mod protocol;
mod registry;
mod share_delivery;
mod share_groups;
mod transactions;
mod traps_admin;
mod traps_cluster;
mod traps_connection;
mod traps_fetch;
mod traps_idempotence;
mod traps_list_offsets;
mod traps_metadata;
mod traps_produce;

use purlin_test_support as common;
use purlin_test_support::{seed, wire as harness};

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = set_up;

extern "C" fn set_up() {
    // SAFETY: before `main`, the process has no other thread.
    unsafe { common::threads::run_at_least(8) };
}
