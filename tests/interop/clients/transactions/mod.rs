//! Exactly-once processing by third-party clients and programs, through kills of nodes and of the
//! programs themselves.
//!
//! `PURLIN_TEST_AGAINST=kafka` runs the same tests against one Apache Kafka broker.

mod command;
mod connect;
mod copiers;
mod late;
mod librdkafka;
mod streams;

use crate::common::brokers;
use crate::common::pipeline as harness;
use copiers::Role;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// One test at a time: each has three nodes and a JVM, on as few as two cores.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn alone() -> MutexGuard<'static, ()> {
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Kills the coordinator of a group, or each node in turn if every combination runs.
fn kill_nodes(pipeline: &mut harness::Pipeline, group: &str) {
    if crate::runs_every_combination() {
        return pipeline.kill_each_node();
    }
    pipeline.kill_node("group coordinator", pipeline.site.coordinator(&[group.to_owned()]));
}

// CI has this in `librdkafka_copies_each_record_once` and `a_streams_group_counts_each_word_once`.
#[test]
fn soak_java_copies_each_record_once() {
    let _alone = alone();
    copiers::copy_through_kills(copiers::java, Role::TransactionCoordinator);
}

/// Also the entry point of the copier processes: see `copiers::librdkafka`.
#[test]
fn librdkafka_copies_each_record_once() {
    if let Ok(arguments) = std::env::var(librdkafka::ARGUMENTS) {
        librdkafka::copy(&arguments);
    }
    let _alone = alone();
    copiers::copy_through_kills(copiers::librdkafka, Role::TransactionCoordinator);
}

#[test]
fn franz_go_copies_each_record_once() {
    let _alone = alone();
    copiers::copy_through_kills(copiers::franz_go, Role::GroupCoordinator);
}

#[test]
fn kafka_transactions_lists_describes_and_aborts() {
    let _alone = alone();
    command::lists_describes_and_aborts();
}

#[test]
fn soak_streams_counts_each_word_once_in_a_classic_group() {
    let _alone = alone();
    streams::count_through_kills("classic");
}

#[test]
fn a_streams_group_counts_each_word_once() {
    let _alone = alone();
    streams::count_through_kills("streams");
}

#[test]
fn connect_imports_each_line_once() {
    let _alone = alone();
    connect::copy_through_kills();
}

#[test]
fn the_comparison_of_word_counts_sees_loss_duplicates_disorder_and_strays() {
    use crate::common::pipeline::{difference, word_counts};

    let expected = word_counts(20);
    assert_eq!(difference(&expected, &expected), None);
    let faults: [fn(&mut Vec<String>); 3] = [
        |values| drop(values.pop()),
        |values| values.push(values[0].clone()),
        |values| values.swap(0, 1),
    ];
    for fault in faults {
        let mut found = expected.clone();
        fault(found.get_mut("ridge").expect("a common word"));
        assert!(difference(&expected, &found).is_some_and(|text| text.contains("ridge")));
    }
    let mut found = expected.clone();
    found.insert("stray".to_owned(), vec!["1".to_owned()]);
    assert!(difference(&expected, &found).is_some());
}
