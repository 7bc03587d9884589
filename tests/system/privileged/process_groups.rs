//! Commands in a PID namespace, as some sandboxes run them. The leader of their process group is
//! outside it, so Linux reports that group as 0.

use crate::common::cluster::Cluster;
use crate::common::commands::finish;
use crate::common::purlin_within;
use crate::common::shell::Output;
use std::process::Stdio;

/// Runs `purlin ARGUMENTS` from a script in a new PID namespace, on a terminal.
fn run_in_namespace(arguments: &str) -> Output {
    let outer = r#"export BINARY="$0"; exec script -qec "$TERMINAL_SCRIPT" /dev/null"#;
    let mut command = purlin_within(&["sh", "-c", outer].map(str::to_owned));
    command.env("TERMINAL_SCRIPT", r#"unshare --pid --fork --mount-proc sh -c "$INNER_SCRIPT""#);
    command.env("INNER_SCRIPT", format!(r#""$BINARY" {arguments}; exit $?"#));
    finish(command.env("SHELL", "/bin/sh").stdin(Stdio::null()))
}

#[test]
fn a_script_lowers_a_retention() {
    let cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    // Only a change that deletes records makes the command check whether a person typed it.
    cluster.produce("t", "record\n");
    let bootstrap = cluster.bootstrap();
    let output = run_in_namespace(&format!("topic alter t -c retention.ms=1 --yes -b {bootstrap}"));
    assert!(output.success && output.all().contains("cannot be undone"), "{}", output.all());
}

#[test]
fn dev_passes_a_signal_on_to_its_command() {
    let output = run_in_namespace("dev -n 1 -- sh -c 'kill $PPID; exec sleep 50'");
    assert_eq!(output.code, 128 + libc::SIGTERM, "{}", output.all());
}
