//! Runs `purlin cluster health` as an operator would, with the binary that the nodes run.

use super::{Nemesis, SYNC_MAX};
use crate::torture::check::{HEALTH, HealthSample, REACHED};
use std::fs::{self, File};
use std::time::{Duration, Instant};

/// Pause between two runs of the command.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

/// The part of the JSON output that can be compared with what clients see.
#[derive(serde::Deserialize)]
struct Report {
    healthy: bool,
    reasons: Vec<String>,
    below_min_isr: Vec<String>,
    stalled: Vec<String>,
    offline: Vec<String>,
    quorum: Option<Quorum>,
    #[serde(default)]
    findings: Vec<Finding>,
}

#[derive(serde::Deserialize)]
struct Finding {
    code: String,
}

#[derive(serde::Deserialize)]
struct Quorum {
    may_fail: usize,
}

impl Nemesis {
    async fn health(&self) -> Option<Report> {
        let path = self.site.health_file();
        let output = File::create(&path).ok()?;
        self.operate_into(&["cluster", "health", "-o", "json"], output.into()).await.ok()?;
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
    pub(super) async fn sample_health(&self) {
        loop {
            let asked = Instant::now();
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
                    took_ms: u64::try_from(asked.elapsed().as_millis()).unwrap_or(u64::MAX),
                };
                let json = serde_json::to_string(&sample).expect("invariant: plain data");
                self.recorder.fault(HEALTH, json, true);
            }
            tokio::time::sleep(SAMPLE_EVERY).await;
        }
    }

    /// Waits for a healthy report. The error has the reasons of the last one.
    pub(super) async fn wait_healthy(&self) -> Result<(), String> {
        let until = Instant::now() + SYNC_MAX;
        loop {
            let reasons =
                match self.health().await {
                    // A new cluster is healthy a moment before the nodes that joined become voters.
                    Some(Report {
                        healthy: true, quorum: Some(Quorum { may_fail: 0 }), ..
                    }) if self.site.nodes.len() >= 3 => "no voter may fail".to_owned(),
                    Some(report) if report.healthy => return Ok(()),
                    Some(report) => report.reasons.join("; "),
                    None => "no report".to_owned(),
                };
            if Instant::now() >= until {
                return Err(format!("cluster health: {reasons}"));
            }
            tokio::time::sleep(SAMPLE_EVERY).await;
        }
    }
}
