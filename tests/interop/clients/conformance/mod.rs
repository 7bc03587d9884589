//! Clients and tools that are not ours, against our port and over our files.
//!
//! Fetches kcat, Apache Kafka's jars, kafka-python and kafkajs (see `tests/support/tools.rs`). If one
//! can't be had, the round goes on with the others, and then fails with its name.
//!
//! `PURLIN_TEST_AGAINST=kafka` runs the same tests against an Apache Kafka broker started
//! from the same jars: whatever fails there is a fault of the tests. `PURLIN_CONFORMANCE_RECORDS`
//! and `PURLIN_TEST_SEED` change the amount and the data.

mod clients;
mod cluster_round;
mod cluster_tools;
mod cutter;
mod differential;
mod dump;
pub mod java;
mod nearby;
mod padding;
mod read_only;
mod round;
mod secure;
mod tools;

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Whoever uses it alone has several clients at work all along, on as few as two cores; the others wait for
/// one Java machine after the other.
static PROCESSORS: RwLock<()> = RwLock::new(());

fn alone() -> RwLockWriteGuard<'static, ()> {
    // A test that failed while holding it says nothing about the next.
    PROCESSORS.write().unwrap_or_else(PoisonError::into_inner)
}

fn beside_others() -> RwLockReadGuard<'static, ()> {
    PROCESSORS.read().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn every_client_reads_what_every_client_wrote_and_kafka_dump_log_reads_the_files() {
    let _alone = alone();
    let mut broker = crate::common::broker::Broker::start();
    round::every_client_reads_what_every_client_wrote(&broker);
    // The tool reads a running broker's index files past their end, Apache Kafka's own as well.
    broker.stop();
    dump::kafka_dump_log_reads_every_file(&broker);
}

// CI has this in `kafkas_tools_do_on_three_nodes_what_they_do_on_kafka` and
// `the_command_line_tools_of_apache_kafka_work_on_a_cluster`.
#[test]
fn soak_the_command_line_tools_of_apache_kafka_work() {
    let _shared = beside_others();
    let broker = crate::common::broker::Broker::start();
    tools::topics(&broker);
    tools::configs(&broker);
    tools::offsets_and_deletion(&broker);
    tools::cluster(&broker);
}

#[test]
fn the_command_line_tools_of_apache_kafka_work_on_a_cluster() {
    let _shared = beside_others();
    cluster_tools::on_a_cluster();
}

#[test]
fn every_client_logs_in_to_a_secure_cluster() {
    let _alone = alone();
    secure::every_client_logs_in();
}

#[test]
fn every_client_gets_the_right_records_from_a_response_that_meets_corruption() {
    let _alone = alone();
    padding::every_client_reads_past_corruption();
}

// CI has this in `every_client_gets_the_right_records_from_a_response_that_meets_corruption` and
// `a_stream_never_continues_into_records_that_replace_truncated_ones`.
#[test]
fn soak_every_client_gets_the_right_records_from_a_response_that_meets_a_truncation() {
    let _alone = alone();
    padding::every_client_reads_past_a_truncation();
}

#[test]
fn every_client_goes_on_while_a_node_is_killed() {
    let _alone = alone();
    cluster_round::every_client_goes_on_while_a_node_is_killed();
}

#[test]
fn franz_go_takes_a_node_for_kafka_3_9_or_later() {
    let program = crate::common::tools::franz_go_program("version", "conformance/version.go");
    let mut command = std::process::Command::new(program.unwrap_or_else(|error| panic!("{error}")));
    let broker = crate::common::broker::Broker::start();
    let limit = std::time::Duration::from_secs(60);
    let output = crate::common::shell::run_well(command.arg(broker.bootstrap()), limit);
    let text = output.unwrap_or_else(|error| panic!("{error}")).text();
    // A guess reads "v3.9", "at least v3.9" or "between v1.0 and v1.1".
    let lowest = |line: &str| -> Option<(u32, u32)> {
        let version = line.split(' ').find_map(|word| word.strip_prefix('v'))?;
        let mut numbers = version.split('.').map(|number| number.parse().ok());
        Some((numbers.next()??, numbers.next()??))
    };
    assert!(lowest(text.trim_end()) >= Some((3, 9)), "{text}");
}
