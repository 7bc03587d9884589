//! Tests of the real binary that need neither root nor third-party software.

mod absent_nodes;
mod access;
mod audit;
mod backup;
mod cli;
mod connect;
mod console;
mod coordinators;
mod copies;
mod deployment;
mod dev;
mod development;
mod events;
mod examples;
mod fixture;
mod forced_recovery;
mod forks;
mod founding;
mod group_causes;
mod harness;
mod health;
mod history;
mod inspect;
mod isolation;
mod lifecycle;
mod listeners;
mod mirror;
mod mirror_sites;
mod nearby;
mod nodes;
mod operations;
mod pipelining;
mod progress;
mod queues;
mod quorum;
mod quorum_faults;
mod read_only;
mod rebalance;
mod recovery;
mod registry;
mod routine;
mod scale;
mod schema_tools;
mod secure;
mod settings_table;
mod share_state;
mod smoke;
mod storage_faults;
mod stored_leniently;
mod tiering;
mod transactions;
mod wal;

use purlin_test_support as common;
use purlin_test_support::seed;

/// With the default of 50 partitions, each of these topics costs three nodes half a second of CPU.
const SMALL_INTERNAL_TOPICS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
];

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = set_up;

extern "C" fn set_up() {
    // SAFETY: before `main`, the process has no other thread.
    unsafe { common::threads::run_at_least(5) };
    common::node::set_suite_settings(SMALL_INTERNAL_TOPICS);
}
