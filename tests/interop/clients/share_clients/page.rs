//! Runs the tutorial of `docs/using/QUEUES.md` as it is written.

use crate::common::shell::run;
use crate::common::{Node, binary, command_of, scratch, tools};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/using/QUEUES.md");

/// Stands between the outputs of two commands.
const SEPARATOR: &str = "-- next command\n";

fn blocks(language: &str) -> impl Iterator<Item = &'static str> {
    PAGE.split("```").skip(1).step_by(2).filter_map(move |block| block.strip_prefix(language))
}

#[test]
fn the_queue_tutorial_runs_as_written() {
    // Each command, with the output that the page shows for it.
    let mut steps: Vec<(String, String)> = Vec::new();
    for line in blocks("console\n").flat_map(|block| block.split_inclusive('\n')) {
        match (line.strip_prefix("$ "), steps.last_mut()) {
            (Some(command), _) => steps.push((command.to_owned(), String::new())),
            (None, Some((command, _))) if command.ends_with("\\\n") => *command += line,
            (None, Some((_, output))) => *output += line,
            (None, None) => panic!("output without a command: {line}"),
        }
    }
    let commands = steps.iter().map(|(command, _)| format!("{command}printf %s '{SEPARATOR}'\n"));
    let prelude = "set -eo pipefail\ntrap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n";
    let script = prelude.to_owned() + &commands.collect::<String>();

    let (node, folder) = (Node::init(&[]), scratch("queues-"));
    let worker = blocks("python\n").next().expect("the page has a worker");
    std::fs::write(folder.path().join("worker.py"), worker).expect("written");
    std::os::unix::fs::symlink(binary(), folder.path().join("purlin")).expect("linked");
    let python = tools::kafka_python().unwrap_or_else(|error| panic!("{error}"));
    let path =
        [folder.path(), python.parent().expect("a folder")].map(|it| it.display().to_string());
    // `timeout` ends the workers too.
    let mut shell = command_of(Path::new("timeout"), &[]);
    shell.args(["120", "bash", "-c", &script]).current_dir(folder.path()).stdin(Stdio::null());
    shell.env("PATH", format!("{}:{}", path.join(":"), std::env::var("PATH").expect("a PATH")));
    shell.env("PURLIN_BOOTSTRAP", node.bootstrap());
    let output =
        run(&mut shell, Duration::from_secs(150)).unwrap_or_else(|error| panic!("{error}"));
    assert!(output.success, "exit {}\n{}\n{}", output.code, output.all(), node.log());

    let printed = output.text();
    assert_eq!(printed.matches(SEPARATOR).count(), steps.len());
    assert!(steps.iter().any(|(_, shown)| shown.contains("b.txt: 20")), "{steps:?}");
    for ((command, shown), printed) in steps.iter().zip(printed.split(SEPARATOR)) {
        assert!(shown.is_empty() || shown == printed, "{command}printed:\n{printed}");
    }
}
