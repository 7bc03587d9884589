//! The health check's findings (problems to report) about hanging transactions, and coordinators
//! that failed to load. The check takes every partition's lock.

use crate::replicas::reconcile::Reconciler;
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_coordinator::Coordinators;

pub(super) fn findings(reconciler: &Reconciler, coordinators: &Coordinators) -> Vec<Finding> {
    let age_ms = coordinators.transactions().hanging_after_ms();
    let mut hanging = Vec::new();
    for partition in reconciler.table.all() {
        let name = partition.topic_partition();
        for (producer, first) in partition.transactions().older_than(age_ms) {
            hanging.push(format!("{name} from offset {first} (producer {producer})"));
        }
    }
    let findings = [
        listing(
            codes::TRANSACTION_HANGING,
            "transactions open past transaction.max.timeout.ms block read_committed consumers",
            hanging,
            "see `purlin txn list --hanging` and `purlin txn abort`",
        ),
        listing(
            codes::COORDINATOR_LOAD_FAILED,
            "coordinator partitions cannot be loaded",
            coordinators.load_failures(),
            "their groups or transactional ids are unavailable; see docs/using/TRANSACTIONS.md",
        ),
    ];
    findings.into_iter().flatten().collect()
}
