//! Findings about the share-partitions that this node leads.

use super::super::admin::Vitals;
use super::finding;
use super::partitions::listing;
use crate::limits::delivery::SHARE_PARTITIONS_MAX;
use crate::types::health::Finding;
use crate::types::health::Impact::Impaired;

pub(super) fn findings(vitals: &Vitals) -> Vec<Finding> {
    let blocked = vitals.delivery.figures().into_iter().filter_map(|queue| {
        let (group, why) = (queue.group.escape_debug(), queue.problem.as_ref()?);
        Some(format!("group {group} on {}-{} ({why})", queue.topic, queue.partition))
    });
    let blocked = listing(
        "dead_letters_blocked",
        Impaired,
        "dead letters cannot be written",
        blocked.collect(),
        "their records wait, and hold back later ones; see docs/using/QUEUES.md",
    );
    let full = vitals.delivery.is_full().then(|| {
        let message = format!(
            "it leads {SHARE_PARTITIONS_MAX} share-partitions, and refuses more; delete unused \
             share groups, or add nodes"
        );
        finding("share_partitions_exhausted", Impaired, message)
    });
    let unstored = vitals.delivery.is_store_full().then(|| {
        let message = "a coordinator cannot store more delivery state; delete unused share groups";
        finding("share_state_full", Impaired, message)
    });
    [blocked, full, unstored].into_iter().flatten().collect()
}
