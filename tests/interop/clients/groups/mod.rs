//! Consumer groups of the clients of others, unmodified, and Apache Kafka's tools for groups.
//!
//! What the clients need is fetched (see `tests/support/tools.rs`); what can't be had fails by name.
//! `PURLIN_TEST_AGAINST=kafka` runs the same tests against one Apache Kafka broker: whatever fails
//! there is a fault of the tests. `PURLIN_GROUPS_KILLS` is the number of coordinator kills, and
//! `PURLIN_GROUPS_CLIENTS` a part of the names of the clients that go through them.

mod commands;
mod consume;
mod deploys;
pub(crate) mod journal;
mod librdkafka;
pub(crate) mod members;
mod moves;
mod rolling;
mod watch;

use crate::common::brokers;
use members::{KINDS, Program};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// One test at a time: each starts members by the dozen, on as few as two cores.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn alone() -> MutexGuard<'static, ()> {
    // A test that failed while holding it says nothing about the next.
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Members that use librdkafka run in this test, in a process of its own: see
/// `members::Program::command`.
#[test]
fn librdkafka_takes_the_settings() {
    if let Ok(orders) = std::env::var(librdkafka::ORDERS) {
        return librdkafka::be_a_member(&orders);
    }
    for kind in KINDS.iter().filter(|kind| kind.program == Program::Librdkafka) {
        librdkafka::takes(&kind.all_settings(true));
        librdkafka::takes(&kind.all_settings(false));
    }
}

#[test]
fn every_client_consumes_through_coordinator_kills() {
    let _alone = alone();
    consume::every_client_consumes_through_coordinator_kills();
}

#[test]
fn a_rolling_restart_rebalances_no_group_more_than_once_a_restart() {
    let _alone = alone();
    rolling::a_rolling_restart_rebalances_no_group_more_than_once_a_restart();
}

#[test]
fn no_commit_fails_while_another_member_joins_and_leaves() {
    let _alone = alone();
    deploys::no_commit_fails_while_another_member_joins_and_leaves();
}

#[test]
fn librdkafka_reads_on_when_it_asks_a_former_coordinator_for_offsets() {
    let _alone = alone();
    moves::librdkafka_reads_on_when_it_asks_a_former_coordinator_for_offsets();
}

#[test]
fn the_tools_of_apache_kafka_for_groups_work() {
    let _alone = alone();
    commands::the_tools_for_groups_work();
}
