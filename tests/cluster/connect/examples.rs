//! Runs the examples of docs/using/PIPELINES.md as they are written. tests/interop/clients/postgres runs the one with a database.

use super::harness::{PipelineDir, Scenario};
use crate::common::binary;
use crate::common::commands::well_text;
use std::process::Command;

pub const SCENARIOS: &[Scenario] = &[
    ("example: errors", |site| run(site, "## Collect errors from log files")),
    ("example: split", |site| run(site, "## Split and re-key a topic")),
    ("example: csv", |site| run(site, "## Load CSV files")),
];

/// Runs the first block after `heading`, and compares its output with the second.
pub fn run(site: &PipelineDir, heading: &str) {
    let page = include_str!("../../../docs/using/PIPELINES.md");
    let blocks: Vec<&str> = page.split_once(heading).unwrap().1.split("```").collect();
    let (script, expected) = (blocks[1].strip_prefix("sh\n"), blocks[3].strip_prefix("text\n"));
    let path = format!("{}:/usr/bin:/bin", site.path("bin").display());
    std::fs::create_dir(site.path("bin")).unwrap();
    std::os::unix::fs::symlink(binary().canonicalize().unwrap(), site.path("bin/purlin")).unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-ec", script.unwrap()]).current_dir(site.path("")).env_clear();
    let output = well_text(shell.env("PATH", path).env("PURLIN_BOOTSTRAP", &site.bootstrap));
    assert!(output.ends_with(expected.unwrap()), "{output}");
}
