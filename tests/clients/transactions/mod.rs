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

use crate::common::pipeline as harness;
use crate::common::site;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// One test at a time: each has three nodes and a JVM, on as few as two cores.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn alone() -> MutexGuard<'static, ()> {
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn java_copies_each_record_once() {
    let _alone = alone();
    copiers::copy_through_kills(copiers::java);
}

/// Also the entry point of the copier processes: see `copiers::librdkafka`.
#[test]
fn librdkafka_copies_each_record_once() {
    if let Ok(arguments) = std::env::var(librdkafka::ARGUMENTS) {
        librdkafka::copy(&arguments);
    }
    let _alone = alone();
    copiers::copy_through_kills(copiers::librdkafka);
}

#[test]
fn franz_go_copies_each_record_once() {
    let _alone = alone();
    copiers::copy_through_kills(copiers::franz_go);
}

#[test]
fn kafka_transactions_lists_describes_and_aborts() {
    let _alone = alone();
    command::lists_describes_and_aborts();
}

#[test]
fn streams_counts_each_word_once() {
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
