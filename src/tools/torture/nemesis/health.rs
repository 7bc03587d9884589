//! Runs `purlin cluster health` as an operator would, with the binary that the nodes run.
//!
//! The torture test uses the report, called "health" below, to wait for recovery and to check that
//! faults are noticed. It also follows the report's advice: the commands and restarts that the
//! messages recommend.

use super::testbed::{FAULT_DURATION_MIN, IN_SYNC_WAIT_MAX, Testbed};
use crate::check::{HEALTH, HealthSample, REACHED, SERVING, STALL_MAX, UNHEALTHY};
use crate::note::State;
use crate::test_cluster::Error;
use crate::workload::{self, retry_until};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Pause between two runs of the command.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

/// The extra time for which a write is retried beyond `STALL_MAX`, the longest allowed stall.
const STALL_MARGIN: Duration = Duration::from_secs(5);

/// How long the cluster may take to notice a crash, a wrong clock or a wrong setting.
pub(super) const DETECTION_MAX: Duration = Duration::from_secs(30);

/// The pause between two checks of the health report's advice.
pub(super) const ADVICE_INTERVAL: Duration = Duration::from_secs(3);

/// The part of the JSON output that can be compared with what clients see.
#[derive(serde::Deserialize)]
struct Report {
    healthy: bool,
    /// Why the cluster is not healthy.
    reasons: Vec<String>,
    #[serde(default)]
    warnings: Vec<String>,
    /// The partitions with too few in-sync replicas, each named `topic-index`.
    below_min_isr: Vec<String>,
    /// The partitions whose writes with `acks=all` have to wait.
    stalled: Vec<String>,
    /// The partitions that have no leader.
    offline: Vec<String>,
    quorum: Option<Quorum>,
    #[serde(default)]
    findings: Vec<Finding>,
}

/// A problem that one node reports about itself.
#[derive(serde::Deserialize)]
struct Finding {
    node: i32,
    code: String,
    message: String,
}

/// The state of the metadata quorum.
#[derive(serde::Deserialize)]
struct Quorum {
    /// How many voters can fail without the loss of the quorum.
    may_fail: usize,
}

/// A step that health advises, with the id of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Advice {
    /// Run `purlin cluster verify`.
    Verify,
    /// Run `purlin node remove` for this node.
    Remove(i32),
    /// Restart this node.
    Restart(i32),
}

/// Extracts the advised steps from a message about `node`, or about the cluster if that is `None`.
/// Clauses that tell the operator how to accept a loss are skipped.
fn parse_advice(message: &str, node: Option<i32>) -> Vec<Advice> {
    let mut steps = Vec::new();
    for clause in message.split(';').filter(|clause| !clause.contains("accept")) {
        steps.extend(node.filter(|_| clause.contains("restart the node")).map(Advice::Restart));
        for command in clause.split('`') {
            steps.extend((command == "purlin cluster verify").then_some(Advice::Verify));
            let id = command.strip_prefix("purlin node remove ");
            steps.extend(id.and_then(|id| id.parse::<i32>().ok()).map(Advice::Remove));
        }
    }
    steps
}

impl Testbed {
    /// Fetches a health report, and returns the steps that it advises.
    async fn advice(&self) -> BTreeSet<Advice> {
        let mut steps = BTreeSet::new();
        let Some(report) = self.health().await else { return steps };
        for text in report.reasons.iter().chain(&report.warnings) {
            steps.extend(parse_advice(text, None));
        }
        for finding in &report.findings {
            steps.extend(parse_advice(&finding.message, Some(finding.node)));
        }
        steps
    }

    /// Does what health advises now. Returns the steps that succeeded.
    pub(super) async fn apply_current_advice(&mut self) -> Result<Vec<Advice>, Error> {
        let advice = self.advice().await;
        self.apply_advice(advice).await
    }

    async fn apply_advice(&mut self, advice: BTreeSet<Advice>) -> Result<Vec<Advice>, Error> {
        let mut done = Vec::new();
        for step in advice {
            let (what, has_succeeded) = match step {
                Advice::Verify => ("verified", self.run_command(&["cluster", "verify"]).await?),
                // The advice is ignored for a node that still belongs to the test cluster, because
                // that node will return.
                Advice::Remove(id) if self.test_cluster.number_of(id).is_some() => continue,
                Advice::Remove(id) => (
                    "removed a node",
                    self.run_command(&["node", "remove", &id.to_string()]).await?,
                ),
                Advice::Restart(id) => {
                    let node = self
                        .test_cluster
                        .nodes
                        .iter()
                        .find(|node| node.id == id && node.state == State::Up);
                    let Some(number) = node.map(|node| node.number) else { continue };
                    self.test_cluster.kill(&[number]).await?;
                    self.launch(&[number]).await?;
                    ("restarted", true)
                }
            };
            // A `REACHED` entry in the history notes that the test run has exercised this case.
            self.recorder.fault(REACHED, format!("{what} as health advised"), true);
            done.extend(has_succeeded.then_some(step));
        }
        Ok(done)
    }

    /// Runs the command, and returns its report if it printed one.
    async fn health(&self) -> Option<Report> {
        let path = self.test_cluster.health_file();
        let output = File::create(&path).ok()?;
        self.run_command_with_stdout(&["cluster", "health", "-o", "json"], output.into())
            .await
            .ok()?;
        let report: Report = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        for finding in report.findings.iter().filter(|_| self.world.load.state.is_some()) {
            self.recorder.fault(REACHED, format!("health reported {}", finding.code), true);
        }
        Some(report)
    }

    /// The codes of all nodes' findings.
    pub(super) async fn findings(&self) -> Vec<String> {
        let findings = self.health().await.into_iter().flat_map(|report| report.findings);
        findings.map(|finding| finding.code).collect()
    }

    /// Records health reports in the history until it is cancelled.
    async fn sample_health(&self) {
        loop {
            let requested_at = Instant::now();
            if let Some(report) = self.health().await {
                let key = |name: &String| {
                    let (topic, partition) = name.rsplit_once('-')?;
                    Some(self.world.key(topic, partition.parse().ok()?)?.0)
                };
                let names =
                    report.below_min_isr.iter().chain(&report.stalled).chain(&report.offline);
                let sample = HealthSample {
                    healthy: report.healthy,
                    unwritable: names.filter_map(key).collect(),
                    took_ms: u64::try_from(requested_at.elapsed().as_millis()).unwrap_or(u64::MAX),
                };
                self.recorder.event(HEALTH, &sample);
            }
            tokio::time::sleep(SAMPLE_EVERY).await;
        }
    }

    /// Waits for a healthy report. The error has the reasons of the last one.
    async fn wait_healthy(&self) -> Result<(), String> {
        let until = Instant::now() + IN_SYNC_WAIT_MAX;
        let query =
            || async {
                match self.health().await {
                    // A new cluster is healthy a moment before the nodes that joined become voters.
                    Some(Report {
                        healthy: true, quorum: Some(Quorum { may_fail: 0 }), ..
                    }) if self.test_cluster.nodes.len() >= 3 => Err("no voter may fail".to_owned()),
                    Some(report) if report.healthy => Ok(()),
                    Some(report) => Err(report.reasons.join("; ")),
                    None => Err("no report".to_owned()),
                }
            };
        retry_until(until, SAMPLE_EVERY, query)
            .await
            .map_err(|why| format!("cluster health: {why}"))
    }

    /// Waits until every partition accepts writes and the cluster reports itself healthy.
    pub(super) async fn wait_settled(&self) -> Result<(), String> {
        // The writes are tried before health is checked, because just after a restart the report
        // can still show the state from before the restart.
        if !workload::write_all(&self.world, IN_SYNC_WAIT_MAX).await {
            return Err("a partition accepts no writes".to_owned());
        }
        self.wait_healthy().await
    }

    /// Waits while the fault is in effect, and meanwhile writes to every partition and samples
    /// health. The history's checker later judges from these whether the cluster kept serving.
    pub(super) async fn probe_during_fault(&self, fault: &str) {
        self.recorder.fault(SERVING, fault, true);
        let hold = self.plan.interval.max(FAULT_DURATION_MIN);
        tokio::select! {
            () = workload::probe(&self.world, hold, STALL_MAX + STALL_MARGIN) => {}
            () = self.sample_health() => {}
        }
        self.recorder.fault(SERVING, fault, false);
    }

    /// Waits for a finding whose code contains `code_part`, and records a failure if none appears
    /// in time.
    pub(super) async fn expect_finding(&self, code_part: &str, fault: &str) {
        let until = Instant::now() + DETECTION_MAX;
        while !self.findings().await.iter().any(|code| code.contains(code_part)) {
            if Instant::now() >= until {
                let what = format!("cluster health does not report {fault}");
                return self.recorder.fault(UNHEALTHY, what, true);
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Follows health's advice for a while.
    pub(super) async fn follow_advice_for(&mut self, span: Duration) -> Result<(), Error> {
        let until = Instant::now() + span;
        while Instant::now() < until && !self.is_over() {
            sleep(ADVICE_INTERVAL).await;
            // The command gets a timeout, because it can take long without a quorum, and the caller
            // may have to start a node when `span` ends.
            let left = until.saturating_duration_since(Instant::now());
            let advice = tokio::time::timeout(left, self.advice()).await.unwrap_or_default();
            self.apply_advice(advice).await?;
        }
        Ok(())
    }

    /// Heals all faults, and follows the advice that remains.
    pub(super) async fn heal_and_follow_advice(&mut self) -> Result<(), Error> {
        self.heal_all().await?;
        self.test_cluster.all_ready().await?;
        sleep(ADVICE_INTERVAL).await;
        self.apply_current_advice().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_followed_unless_it_accepts_a_loss() {
        let both = "restart the node; then run `purlin cluster verify`";
        assert_eq!(parse_advice(both, Some(2)), [Advice::Restart(2), Advice::Verify]);
        assert_eq!(parse_advice("or run `purlin node remove 4`", None), [Advice::Remove(4)]);
        assert!(parse_advice("accept the loss with `purlin node remove 4`", None).is_empty());
    }
}
