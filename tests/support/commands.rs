//! Runs `purlin` commands against a broker.

use super::broker::Broker;
use super::shell::{Output, run};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// More than any command here takes.
pub const LIMIT: Duration = Duration::from_secs(120);

/// `purlin WORDS`, against a broker.
pub fn purlin(broker: &Broker, words: &[&str]) -> Command {
    purlin_at(broker.bootstrap(), words)
}

/// `purlin WORDS`, against an address.
pub fn purlin_at(bootstrap: &str, words: &[&str]) -> Command {
    let mut command = crate::purlin();
    command.args(words).env("PURLIN_BOOTSTRAP", bootstrap).stdin(Stdio::null());
    command
}

/// Runs a command that may fail.
pub fn finish(command: &mut Command) -> Output {
    run(command, LIMIT).unwrap_or_else(|error| panic!("{error}"))
}

/// Runs a command that must end with 0, and gives its output.
pub fn well(command: &mut Command) -> Vec<u8> {
    let output = finish(command);
    assert_eq!(output.code, 0, "{command:?}\n{}", output.all());
    output.stdout
}

/// The same, as text.
pub fn well_text(command: &mut Command) -> String {
    String::from_utf8(well(command)).expect("the output is UTF-8")
}

/// `purlin bench` with JSON output and its results in `folder`.
pub fn bench(broker: &Broker, folder: &Path, words: &[&str]) -> Command {
    let mut command = purlin(broker, &["bench", "-o", "json"]);
    command.args(words).arg("--dir").arg(folder);
    command
}

/// Runs a program of `docs/examples`, which must succeed, and returns its output.
pub fn example(name: &str, bootstrap: &str) -> String {
    let program = crate::paths::example(name);
    assert!(program.exists(), "{} is missing; run `cargo test --no-run`", program.display());
    well_text(Command::new(program).arg(bootstrap))
}
