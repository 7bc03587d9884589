//! Findings about the share-partitions that this node leads.

use super::super::admin::Vitals;
use super::finding;
use super::partitions::listing;
use crate::limits::delivery::SHARE_PARTITIONS_MAX;
use crate::metadata::state::configs::share::{DEAD_LETTER_AUTHOR, DEAD_LETTER_TOPIC};
use crate::types::health::Finding;
use crate::types::health::Impact::Impaired;
use crate::types::health::Impact::Notice;
use crate::types::version::Feature;

pub(super) fn findings(vitals: &Vitals) -> Vec<Finding> {
    let blocked = vitals.delivery.figures().into_iter().filter_map(|queue| {
        let (group, why) = (queue.group.escape_debug(), queue.problem.as_ref()?);
        Some(format!("group {group} on {}-{} ({why})", queue.topic, queue.partition))
    });
    let blocked = listing(
        "dead_letters_blocked",
        Notice,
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
    let full = full.or_else(|| vitals.delivery.is_crowded().then(|| {
let message = "it leads so many share-partitions that each user may open only 1,000 more; delete unused share groups";
finding("share_partitions_exhausted", Notice, message) }));
    let unstored = vitals.delivery.is_store_full().then(|| {
        let message = "a coordinator cannot store more delivery state; delete unused share groups";
        finding("share_state_full", Impaired, message)
    });
    [blocked, full, unstored, unchecked(vitals)].into_iter().flatten().collect()
}

/// On the controller: the groups whose dead letters were set up before ACLs applied to that.
fn unchecked(vitals: &Vitals) -> Option<Finding> {
    let image = vitals.metadata.image();
    let applies = image.controller() == Some(vitals.reconciler.node)
        && image.state().metadata_version().supports(Feature::Isolation)
        && vitals.reconciler.config.access_policy().is_enabled();
    let groups = image.state().named_resources().take_while(|_| applies).filter_map(|group| {
        let configs = image.state().named_configs(group)?;
        let topic = configs.get(DEAD_LETTER_TOPIC).filter(|it| !it.trim().is_empty())?;
        (!configs.contains_key(DEAD_LETTER_AUTHOR)).then(|| format!("{group} to {topic:?}"))
    });
    let next = format!("set {DEAD_LETTER_TOPIC} again as a user who may write there, or unset it");
    listing(
        "dead_letters_unchecked",
        Notice,
        "dead letters are written without ACLs",
        groups.collect(),
        &next,
    )
}
