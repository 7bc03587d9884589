//! Purlin and Apache Kafka 4.4 get the same requests and the same commands of Kafka's tools; the
//! scripts in `differential/` compare the outcomes. Run them directly for more seeds and sessions.

use crate::common::shell::run;
use crate::common::{binary, setting, tools};
use std::process::Command;
use std::time::Duration;

fn compare(script: &str, flags: &[String]) {
    let _alone = super::alone();
    let python = tools::program("python3", "python3").unwrap_or_else(|error| panic!("{error}"));
    let mut command = Command::new(python);
    command.arg(format!(
        "{}/tests/interop/clients/conformance/differential/{script}",
        env!("CARGO_MANIFEST_DIR")
    ));
    command.arg(binary()).args(flags);
    let output = run(&mut command, Duration::from_secs(1200));
    let output = output.unwrap_or_else(|error| panic!("{error}"));
    assert!(output.success, "{}", output.all());
    println!("{}", output.text());
}

#[test]
fn responses_differ_from_kafka_only_as_documented() {
    let count = setting("PURLIN_DIFFERENTIAL_SEQUENCES", 1);
    compare("run.py", &[format!("--seed={}", crate::seed::get(0)), format!("--count={count}")]);
}

#[test]
fn kafkas_tools_do_on_three_nodes_what_they_do_on_kafka() {
    compare("tools.py", &[]);
}
