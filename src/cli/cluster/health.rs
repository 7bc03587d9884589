//! `purlin cluster health`: is all well, and if not, what exactly is degraded, and what still works.

use super::{ClusterArgs, watch};
use crate::cli::failure::Failure;
use crate::cli::output::printable;
use crate::cli::text::counted;
use crate::client::Admin;
use crate::client::admin::health::{Health, sentence};
use crate::types::health::Impact;
use std::time::Duration;

/// Flags of `cluster health`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("repeat").multiple(true).args(["watch", "until_healthy"]))]
pub(in crate::cli) struct HealthArgs {
    /// Keep checking, and print each change with its time
    #[arg(short = 'w', long)]
    watch: bool,
    /// Watch until the cluster is healthy, then exit with 0
    #[arg(long)]
    pub(super) until_healthy: bool,
    /// Seconds between two checks
    #[arg(long, value_name = "SECONDS", default_value = "2", requires = "repeat", value_parser = watch::interval)]
    pub(super) interval: Duration,
    #[command(flatten)]
    pub(super) cluster: ClusterArgs,
}

pub(super) async fn run(args: HealthArgs) -> Result<(), Failure> {
    if args.watch || args.until_healthy {
        return watch::run(&args).await;
    }
    let args = args.cluster;
    let cluster = args.connect.cluster().await?;
    let health = Admin::new(cluster.clone()).health().await?;
    if let Some(address) = crate::client::cluster::detour::bypassed(&cluster).await {
        crate::cli::failure::warn(&format!(
            "the node advertises {address}, where Kafka clients on this machine do not reach it; to change that: \
             purlin cluster config set advertised.listeners=NAME://HOST:PORT --node ID"
        ));
    }
    args.output.one(&health, |health| Ok(as_text(health)))?;
    if health.healthy {
        return Ok(());
    }
    let reasons = counted(health.reasons.len(), "reason");
    let cause = format!("the cluster is {}, for {reasons}", health.status);
    Err(Failure::new(cause, "purlin node list; purlin topic describe TOPIC"))
}

pub(super) fn as_text(health: &Health) -> String {
    let mut text = format!(
        "{}: {}, {}, {}\n",
        health.status,
        counted(health.brokers, "node"),
        counted(health.topics, "topic"),
        counted(health.partitions, "partition")
    );
    for reason in &health.reasons {
        text.push_str(&format!("  {}\n", printable(&reason.text)));
    }
    for warning in &health.warnings {
        text.push_str(&format!("  warning: {}\n", printable(&warning.text)));
    }
    for one in health.findings.iter().filter(|one| one.finding.impact == Impact::Notice) {
        text.push_str(&format!("  warning: {}\n", printable(&sentence(one.node, &one.finding))));
    }
    let head = if health.healthy { "" } else { "still works:\n" };
    text.push_str(head);
    for one in &health.works {
        text.push_str(&format!("  {one}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::admin::health::samples::with_finding;

    #[test]
    fn findings_are_printed_escaped() {
        for impact in [Impact::Notice, Impact::Degraded] {
            let text = as_text(&with_finding(&[1, 2, 3], impact, "why\u{1b}"));
            assert!(text.contains("node 2: why") && !text.contains('\u{1b}'), "{text}");
        }
    }
}
