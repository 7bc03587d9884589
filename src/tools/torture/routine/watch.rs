//! The monitoring of a routine torture run, which performs maintenance tasks (chores). It copies
//! the findings of `purlin cluster health` and the warnings in the nodes' logs into the run's
//! history.

use crate::check::routine::Event;
use crate::workload::World;
use crate::workload::state::CommandRunner;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two samples of health.
const SAMPLE_EVERY: Duration = Duration::from_secs(3);

/// Runs `purlin cluster health`.
pub(super) struct Health {
    /// The state that the run's tasks share. Its `observe` adds an event to the history.
    world: Arc<World>,
    tools: CommandRunner,
    /// Names the files that take the command's output.
    name: &'static str,
    /// The node and code of each finding in the last report. A finding that persists is recorded
    /// once, during the chore that caused it.
    last_findings: BTreeSet<(i64, String)>,
}

impl Health {
    pub(super) fn new(world: Arc<World>, tools: CommandRunner, name: &'static str) -> Self {
        Self { world, tools, name, last_findings: BTreeSet::new() }
    }

    /// Runs the command and adds its new findings to the history. Returns how many voters may fail
    /// before the metadata quorum is lost, or why the cluster is not healthy.
    pub(super) async fn query(&mut self) -> Result<u64, String> {
        let words = ["cluster", "health", "-o", "json"];
        let command_output = self.tools.run_on_cluster(self.name, &words, None).await;
        let report = command_output.json().ok_or_else(|| command_output.summary())?;
        let before = std::mem::take(&mut self.last_findings);
        for finding in report["findings"].as_array().into_iter().flatten() {
            let text = |key: &str| finding[key].as_str().unwrap_or_default().to_owned();
            let node = finding["node"].as_i64().unwrap_or_default();
            let code = text("code");
            if self.last_findings.insert((node, code.clone()))
                && !before.contains(&(node, code.clone()))
            {
                self.world.observe(&Event::Finding { node, code, message: text("message") });
            }
        }
        match report["healthy"].as_bool() {
            Some(true) => Ok(report["quorum"]["may_fail"].as_u64().unwrap_or_default()),
            _ => Err(report["reasons"].to_string()),
        }
    }

    /// Samples health until it is cancelled.
    pub(super) async fn sample(mut self) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(SAMPLE_EVERY).await;
            // An unhealthy result is ignored, because chores degrade the cluster on purpose.
            // `query` has recorded the findings.
            let _ = self.query().await;
        }
    }
}

/// How far each node's log has been read.
#[derive(Default)]
pub(super) struct Logs(BTreeMap<PathBuf, u64>);

impl Logs {
    /// Adds a log file to those that `read` reads.
    pub(super) fn follow(&mut self, path: PathBuf) {
        self.0.entry(path).or_default();
    }

    /// Records the warnings that are new.
    pub(super) fn read(&mut self, world: &World) -> io::Result<()> {
        for (path, position) in &mut self.0 {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let mut log = BufReader::new(File::open(path)?);
            log.seek(SeekFrom::Start(*position))?;
            let mut line = Vec::new();
            while log.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
                *position += line.len() as u64;
                if let Some(message) = warning_in(&String::from_utf8_lossy(&line)) {
                    let file = name.to_string();
                    let message = message.to_owned();
                    world.observe(&Event::Logged { file, message });
                }
                line.clear();
            }
        }
        Ok(())
    }
}

/// The message of a line `TIME LEVEL [SPANS: ]TARGET: MESSAGE`, if it is a warning or an error.
fn warning_in(line: &str) -> Option<&str> {
    line.split_whitespace().nth(1).filter(|level| matches!(*level, "WARN" | "ERROR"))?;
    let rest = line.split_once(" purlin::").map_or(line, |(_, rest)| rest);
    rest.split_once(": ").map(|(_, message)| message.trim_end())
}

#[cfg(test)]
mod tests {
    use super::warning_in;

    #[test]
    fn only_the_messages_of_warnings_and_errors_are_read() {
        assert_eq!(warning_in("10:00:00Z  WARN purlin::clock: a: b c=1\n"), Some("a: b c=1"));
        assert_eq!(warning_in("10:00:00Z ERROR replica{id=1}: purlin::log: a\n"), Some("a"));
        assert_eq!(warning_in("10:00:00Z  INFO purlin::log: no ERROR on the disk\n"), None);
    }
}
