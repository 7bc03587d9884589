//! Health findings about replication throttles that slow down this node's replicas while they catch
//! up to restore a partition's redundancy.

use crate::replicas::reconcile::Reconciler;
use crate::replicas::reconcile::throttles::{CopyRate, RateOrigin};
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_base::types::{NodeId, PartitionId};
use purlin_metadata::state::Partition;
use purlin_settings::broker::FOLLOWER_REPLICATION_THROTTLED_RATE as RATE;
use purlin_settings::topic::MOVE_THROTTLES;
use std::collections::BTreeMap;

/// Returns one finding for each throttle rate that limits a recovering replica. It takes the
/// fetchers' locks, which are held during appends, and so may block.
pub(super) fn findings(
    reconciler: &Reconciler,
    metadata: &purlin_metadata::Handle,
) -> Vec<Finding> {
    let throttled = reconciler.fetchers.throttled();
    if throttled.is_empty() {
        return Vec::new();
    }
    let image = metadata.image();
    let node = reconciler.node;
    let throttles = reconciler.throttles(&image);
    let mut by_rate: BTreeMap<CopyRate, Vec<String>> = BTreeMap::new();
    for PartitionId { topic_id: id, partition: index } in throttled {
        let Some(topic) = image.topic_by_id(id) else { continue };
        if topic.partition(index).is_some_and(|partition| is_recovering(partition, node)) {
            let names = by_rate.entry(throttles.rate(id, index)).or_default();
            names.push(format!("{}-{index}", topic.name));
        }
    }
    by_rate.into_iter().filter_map(|(rate, names)| finding(rate, node, names)).collect()
}

/// Whether this node's replica is catching up while the partition is short of a replica. Moving a
/// fully replicated partition does not count, because a throttle is meant to slow that.
fn is_recovering(partition: &Partition, node: NodeId) -> bool {
    !partition.isr.contains(&node) && partition.lacks_original_replica()
}

/// The finding for the partitions `names`, with advice that depends on where `rate` was set.
fn finding(rate: CopyRate, node: NodeId, names: Vec<String>) -> Option<Finding> {
    let unset = format!("raise it, or run `purlin cluster config unset {RATE}");
    let (subject, advice) = match rate.origin {
        // The default rate is not reported, because the finding is for throttles that somebody set
        // and may have forgotten.
        RateOrigin::Default => return None,
        RateOrigin::Move => (
            "the move's throttle",
            format!("lift it with `purlin topic alter TOPIC -d {MOVE_THROTTLES}`"),
        ),
        RateOrigin::Rebalance => (
            "the rebalance's throttle",
            "raise it with `purlin cluster rebalance --throttle RATE`".to_owned(),
        ),
        RateOrigin::Broker => (RATE.name, format!("{unset} --node {node}`")),
        RateOrigin::Cluster => (RATE.name, format!("{unset}`")),
        RateOrigin::NodeSettings => (
            RATE.name,
            format!(
                "raise it in the node's settings, or with `purlin cluster config set {RATE}=RATE`"
            ),
        ),
    };
    let what = format!("{subject} limits the recovery to {} bytes a second", rate.bytes_per_second);
    listing(codes::RECOVERY_THROTTLED, &what, names, &advice)
}
