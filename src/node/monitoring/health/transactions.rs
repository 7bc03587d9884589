//! Findings about transactions and coordinators. Takes every partition's lock.

use super::super::services::Services;
use super::partitions::listing;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;

pub(super) fn findings(services: &Services) -> Vec<Finding> {
    let age_ms = services.coordinators.transactions().hanging_after_ms();
    let mut hanging = Vec::new();
    for partition in services.reconciler.table.all() {
        let name = partition.topic_partition();
        for (producer, first) in partition.transactions_older_than(age_ms) {
            hanging.push(format!("{name} from offset {first} (producer {producer})"));
        }
    }
    let all = [
        listing(
            codes::TRANSACTION_HANGING,
            "transactions open past transaction.max.timeout.ms block read_committed consumers",
            hanging,
            "see `purlin txn list --hanging` and `purlin txn abort`",
        ),
        listing(
            codes::COORDINATOR_LOAD_FAILED,
            "coordinator partitions cannot be loaded",
            services.coordinators.load_failures(),
            "their groups or transactional ids are unavailable; see docs/using/TRANSACTIONS.md",
        ),
    ];
    let registry = services.registry.get().map(|service| service.registry.findings());
    all.into_iter().flatten().chain(registry.unwrap_or_default()).collect()
}
