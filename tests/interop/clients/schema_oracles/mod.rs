//! The registry's Avro verdicts and texts compared with Avro for Java, its Protobuf parsing
//! with protoc, and values with both. `PURLIN_TEST_SEED` changes the generated schemas, and `PURLIN_ORACLE_CASES` their number.

mod avro;
mod protobuf;
mod registry;
mod samples;
mod values;

use crate::common::shell::run_well;
use std::process::Command;
use std::time::Duration;

/// Runs an oracle on a file that holds `input`, and returns its output.
fn query(mut oracle: Command, input: &str) -> String {
    let folder = crate::common::scratch("oracle-");
    let file = folder.path().join("input");
    std::fs::write(&file, input).unwrap();
    run_well(oracle.arg(file), Duration::from_secs(600)).unwrap().text()
}

#[track_caller]
fn assert_none(differences: &[String], seed: u64) {
    assert!(
        differences.is_empty(),
        "{} differences; repeat with PURLIN_TEST_SEED={seed}:\n\n{}",
        differences.len(),
        differences[..differences.len().min(8)].join("\n\n")
    );
}
