//! Runs `purlin cluster verify` (an *audit*) during a torture run and after it. Replicas that are
//! in sync must not differ.

use super::context::Context;
use crate::check::{AUDIT_ALARM, UNHEALTHY};
use std::time::{Duration, Instant};

/// How long the last audit may take to compare all replicas.
const AUDIT_MAX: Duration = Duration::from_secs(90);

/// The result of `purlin cluster verify`.
enum Audit {
    Passed,
    /// The binary has no such command.
    Unsupported,
    /// Replicas differ. The text summarizes the command's output.
    Alarm(String),
    /// The command could not compare all replicas. The text summarizes its output.
    Incomplete(String),
}

/// Compares the replicas with `purlin cluster verify`.
pub(super) struct Auditor {
    context: Context,
}

impl Auditor {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone() }
    }

    /// Audits the replicas regularly. Any difference between in-sync replicas is a failure, even if
    /// the run has injected corruption, because a consumer could read the differing records before
    /// an audit finds them.
    pub(super) async fn audit_periodically(self) {
        while self.context.sleep_unless_over(10_000).await {
            match self.audit().await {
                Audit::Unsupported => return,
                Audit::Alarm(output_text) => {
                    let what = format!("`cluster verify` raised an alarm: {output_text}");
                    self.context.world.recorder.fault(AUDIT_ALARM, what, true);
                }
                _ => {}
            }
        }
    }

    /// Runs the last audit, which must pass now that all faults are healed.
    pub(super) async fn audit_finally(&self) {
        let until = Instant::now() + AUDIT_MAX;
        loop {
            match self.audit().await {
                Audit::Passed | Audit::Unsupported => return,
                Audit::Incomplete(_) if Instant::now() < until => {}
                Audit::Incomplete(output_text) => {
                    let what =
                        format!("`cluster verify` does not finish after all faults: {output_text}");
                    return self.context.world.recorder.fault(UNHEALTHY, what, true);
                }
                Audit::Alarm(output_text) => {
                    let what = format!("`cluster verify` fails after all faults: {output_text}");
                    return self.context.world.recorder.fault(AUDIT_ALARM, what, true);
                }
            }
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }

    async fn audit(&self) -> Audit {
        let tools = &self.context.state.tools;
        let command_output =
            tools.run_on_cluster("audit", &["cluster", "verify", "-o", "json"], None).await;
        let differs = |report: serde_json::Value| {
            let mut rows = report.as_array().into_iter().flatten();
            rows.any(|row| row["status"] == "diverged" || row["status"] == "disputed")
        };
        let (state, audit) = match command_output.code {
            Some(0) => ("audit passed", Audit::Passed),
            Some(2) => return Audit::Unsupported,
            _ if command_output.json().is_some_and(differs) => {
                ("audit alarm", Audit::Alarm(command_output.summary()))
            }
            _ => ("audit incomplete", Audit::Incomplete(command_output.summary())),
        };
        self.context.record_reached(state);
        audit
    }
}
