//! `purlin cluster health`: reports whether the cluster is healthy, what is degraded, and what
//! still works.

use super::{ClusterArgs, watch};
use purlin_admin_api::findings::{RECOVERY_THROTTLED, SEED_CONFLICT};
use purlin_admin_api::health::Impact;
use purlin_base::types::NodeId;
use purlin_client_core::admin::health::{Advice, Cause, Health, Reason, sentence};
use purlin_client_core::{Admin, Cluster};
use purlin_terminal::failure::Failure;
use purlin_terminal::foreign_addresses;
use purlin_terminal::output::printable;
use purlin_terminal::text::counted;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of the check for bootstrap addresses that belong to another cluster. The health
/// check runs concurrently, and waits equally long for a node that does not respond.
const FOREIGN_CHECK_WAIT: Duration = Duration::from_secs(2);

/// Flags of `cluster health`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("repeat").multiple(true).args(["watch", "until_healthy"]))]
pub(crate) struct HealthArgs {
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
    let cluster = args.connect.first_responding_cluster().await?;
    let (health, next) = assess(&cluster).await?;
    if let Some(address) = purlin_client_core::cluster::detour::bypassed(&cluster).await {
        purlin_terminal::failure::warn(&format!(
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
    Err(Failure::new(cause, next))
}

/// The health of the cluster and of the bootstrap list, and the next step if it is not healthy.
pub(super) async fn assess(cluster: &Arc<Cluster>) -> Result<(Health, String), Failure> {
    let admin = Admin::new(Arc::clone(cluster));
    let (health, conflict) =
        tokio::join!(admin.health().assess(), foreign_addresses::find(cluster, FOREIGN_CHECK_WAIT));
    let mut health = health?;
    let Some(conflict) = conflict else {
        let next = next_steps(&health);
        return Ok((health, next));
    };
    let cause = Cause::Finding(NodeId::NONE, SEED_CONFLICT.finding(&conflict.cause));
    health.cures.insert(0, cause.advice());
    health.reasons.insert(0, Reason { text: conflict.cause, cause });
    if health.healthy {
        (health.healthy, health.status) = (false, "degraded");
    }
    Ok((health, foreign_addresses::ADVICE.to_owned()))
}

/// Lists the remedies for the reasons of ill health, one per line and without duplicates.
fn next_steps(health: &Health) -> String {
    let mut steps = Vec::new();
    // The advice on throttled replica recovery comes first. The throttle is only a warning, but it
    // explains why replicas are out of sync.
    let throttle =
        health.findings.iter().find(|reported| reported.finding.code == RECOVERY_THROTTLED.name);
    let throttle =
        throttle.map(|reported| Cause::Finding(reported.node, reported.finding.clone()).advice());
    let remedies = health.reasons.iter().map(|reason| reason.cause.advice());
    for Advice { next, command, .. } in throttle.into_iter().chain(remedies) {
        for step in next.into_iter().chain(command.map(|command| format!("  {command}"))) {
            if !steps.contains(&step) {
                steps.push(step);
            }
        }
    }
    if steps.is_empty() { "purlin node list".to_owned() } else { steps.join("\n") }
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
    for reported in
        health.findings.iter().filter(|reported| reported.finding.impact == Impact::Notice)
    {
        text.push_str(&format!(
            "  warning: {}\n",
            printable(&sentence(reported.node, &reported.finding))
        ));
    }
    if !health.works.is_empty() {
        text.push_str(if health.healthy { "works:\n" } else { "still works:\n" });
    }
    for capability in &health.works {
        text.push_str(&format!("  {capability}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_admin_api::findings::{Code, TRANSACTION_HANGING, UNDER_REPLICATED};
    use purlin_client_core::admin::health::samples::with_finding;

    #[test]
    fn the_next_steps_are_the_cures_in_the_table_of_findings() {
        let mut health = with_finding(&[1, 2], Impact::Degraded, "of a later release");
        let cure = |code: Code| code.cure().expect("declared");
        assert_eq!(next_steps(&health), cure(UNDER_REPLICATED));
        for node in [NodeId(1), NodeId(2)] {
            let cause = Cause::Finding(node, TRANSACTION_HANGING.finding("open"));
            health.reasons.push(Reason { text: String::new(), cause });
        }
        let expected = [cure(UNDER_REPLICATED), cure(TRANSACTION_HANGING)].join("\n");
        assert_eq!(next_steps(&health), expected + "\n  purlin txn list --hanging");
    }

    #[test]
    fn findings_are_printed_escaped() {
        for impact in [Impact::Notice, Impact::Degraded] {
            let text = as_text(&with_finding(&[1, 2, 3], impact, "why\u{1b}"));
            assert!(text.contains("node 2: why") && !text.contains('\u{1b}'), "{text}");
        }
    }
}
