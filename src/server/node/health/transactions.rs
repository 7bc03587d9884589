//! Findings about transactions and coordinators. Takes every partition's lock.

use super::super::admin::Vitals;
use super::partitions::listing;
use crate::types::health::Finding;
use crate::types::health::Impact::Impaired;

pub(super) fn findings(vitals: &Vitals) -> Vec<Finding> {
    let age_ms = vitals.coordinators.transactions().hanging_after_ms();
    let mut hanging = Vec::new();
    for partition in vitals.reconciler.table.all() {
        let name = partition.topic_partition();
        for (producer, first) in partition.transactions_older_than(age_ms) {
            hanging.push(format!("{name} from offset {first} (producer {producer})"));
        }
    }
    let all = [
        listing(
            "transaction_hanging",
            Impaired,
            "transactions open past transaction.max.timeout.ms block read_committed consumers",
            hanging,
            "see `purlin txn list --hanging` and `purlin txn abort`",
        ),
        listing(
            "coordinator_load_failed",
            Impaired,
            "coordinator partitions cannot be loaded",
            vitals.coordinators.load_failures(),
            "their groups or transactional ids are unavailable; see docs/using/TRANSACTIONS.md",
        ),
    ];
    let registry = vitals.registry.get().map(|it| it.registry.findings());
    all.into_iter().flatten().chain(registry.unwrap_or_default()).collect()
}
