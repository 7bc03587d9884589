//! Findings about the replicas on this node. Takes every partition's lock.

use super::super::admin::Vitals;
use super::finding;
use crate::limits::health::FINDING_ITEMS_MAX;
use crate::types::health::{Finding, Impact};

pub(super) fn findings(vitals: &Vitals) -> Vec<Finding> {
    let mut failed = Vec::new();
    for partition in vitals.reconciler.table.all() {
        let name = partition.topic_partition();
        failed.extend(partition.failure().map(|reason| format!("{name} ({reason})")));
    }
    let unopened = vitals.reconciler.failed_count();
    failed.extend((unopened > 0).then(|| format!("{unopened} that could not be opened")));
    let all = [listing(
        "replica_failed",
        Impact::Degraded,
        "failed replicas",
        failed,
        "check the disk and the node's log",
    )];
    all.into_iter().flatten().collect()
}

/// One finding for all `items` of a kind, if there are any.
fn listing(
    code: &str,
    impact: Impact,
    what: &str,
    mut items: Vec<String>,
    next: &str,
) -> Option<Finding> {
    items.sort();
    let omitted = items.len().saturating_sub(FINDING_ITEMS_MAX);
    items.truncate(FINDING_ITEMS_MAX);
    items.extend((omitted > 0).then(|| format!("and {omitted} more")));
    (!items.is_empty())
        .then(|| finding(code, impact, format!("{what}: {}; {next}", items.join(", "))))
}
