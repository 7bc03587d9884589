//! Seeded request sequences go to Purlin and to Apache Kafka 4.4; `differential/run.py` compares
//! the responses. Run that script directly for more seeds.

use crate::common::shell::run;
use crate::common::{binary, tools};
use std::process::Command;
use std::time::Duration;

#[test]
fn responses_differ_from_kafka_only_as_documented() {
    let _alone = super::alone();
    let python = tools::program("python3", "python3").unwrap_or_else(|error| panic!("{error}"));
    let mut command = Command::new(python);
    command
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/conformance/differential/run.py"));
    command.arg(binary()).arg(format!("--seed={}", crate::seed::get(0)));
    let output = run(&mut command, Duration::from_secs(1200));
    let output = output.unwrap_or_else(|error| panic!("{error}"));
    assert!(output.success, "{}", output.all());
    println!("{}", output.text());
}
