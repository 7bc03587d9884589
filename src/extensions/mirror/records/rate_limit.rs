//! Paces one node's reads from a mirror's source cluster, by the mirror's `--max-rate` and by the
//! source's quota. Copying and comparing records share the rate. This module also decides when
//! copying has stalled, and allows more time while either limit delays it.

use crate::limits::STALL_TIMEOUT;
use crate::node::Task;
use crate::node::calls::{self, Call};
use crate::node::rate_limits::RateLimit;
use futures::future::join_all;
use purlin_base::ordered::Tree as _;
use purlin_base::types::PartitionId;
use purlin_client_core::reader::THROTTLED_MAX;
use purlin_metadata::Image;
use purlin_replication::partition::fetcher::Throttle;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often a waiting reader checks whether the rate allows it to go on.
const POLL: Duration = Duration::from_millis(20);

/// This node's share of `--max-rate`. The rate is divided equally among the nodes that lead a
/// partition which is still being copied. When no partition is copied any more, the rate is divided
/// among the leaders of all the mirror's partitions, because comparisons still read from the
/// source. `task` is this node's handle on one mirror, and `image` is a snapshot of the cluster's
/// metadata.
fn node_rate(task: &Task, image: &Image) -> Option<u64> {
    let total = task.mirror(image).ok()?.settings.max_rate?;
    let topics = || image.state().mirrored(&task.name);
    let copies = topics().any(|(_, link)| link.phase.copies());
    let leaders = topics()
        .filter(|(_, link)| link.phase.copies() == copies)
        .flat_map(|(topic, _)| topic.partitions().filter_map(|(_, partition)| partition.leader));
    Some(total.div_ceil(BTreeSet::of(leaders).len().max(1) as u64))
}

/// Runs `edit` on the mirror's current `RateLimit`, with the monotonic time in milliseconds.
fn with_rate_limit<T>(task: &Task, edit: impl FnOnce(&mut RateLimit, i64) -> T) -> T {
    let image = task.node.image();
    let now_ms = task.node.host.clock.monotonic_ms();
    let mut rate_limits = task.node.rate_limits.0.lock();
    let rate_limit = rate_limits.entry(task.name.clone()).or_default();
    // The node's share is recomputed whenever more metadata entries have been applied.
    if rate_limit.applied < image.applied_count() {
        let before = rate_limit.limit.take();
        rate_limit.applied = image.applied_count();
        rate_limit.limit = node_rate(task, &image).map(|rate| {
            let mut throttle =
                before.map_or_else(|| Throttle::new(rate, now_ms), |(_, throttle)| throttle);
            throttle.set_rate(rate, now_ms);
            (rate, throttle)
        });
    }
    edit(rate_limit, now_ms)
}

/// This node's bytes per second; `usize::MAX` without a limit.
pub(crate) fn rate(task: &Task) -> usize {
    with_rate_limit(task, |rate_limit, _| {
        rate_limit.limit.as_ref().map_or(usize::MAX, |(rate, _)| *rate as usize)
    })
}

/// Counts `bytes` that were read from the source against this node's share of the rate.
pub(crate) fn spend(task: &Task, bytes: usize) {
    with_rate_limit(task, |rate_limit, now_ms| {
        rate_limit.limit.iter_mut().for_each(|(_, throttle)| throttle.spend(bytes, now_ms))
    });
}

/// Waits until the bytes so far are within the rate.
pub(crate) async fn wait(task: &Task) {
    while with_rate_limit(task, |rate_limit, now_ms| {
        rate_limit.limit.as_ref().is_some_and(|(_, throttle)| !throttle.is_open(now_ms))
    }) {
        note_delay(task, POLL);
        sleep(POLL).await;
    }
}

/// Notes that reading is held back for `delay` from now.
pub(crate) fn note_delay(task: &Task, delay: Duration) {
    with_rate_limit(task, |rate_limit, _| {
        rate_limit.throttled_until = rate_limit.throttled_until.max(Some(Instant::now() + delay))
    });
}

/// Whether a limit has delayed this node's reads recently enough to explain a lack of progress.
pub(crate) fn was_throttled(task: &Task) -> bool {
    with_rate_limit(task, |rate_limit, _| {
        rate_limit.throttled_until.is_some_and(|until| until.elapsed() < STALL_TIMEOUT)
    })
}

/// Whether to give up on a copy that has not advanced for `idle`.
fn is_stall(idle: Duration, was_throttled: bool) -> bool {
    idle > if was_throttled { THROTTLED_MAX } else { STALL_TIMEOUT }
}

/// Whether the copy of a partition that this node leads has stalled. A copy that the rate or a
/// quota has delayed gets the longer timeout `THROTTLED_MAX`, unless it also has an error.
pub(crate) fn has_stalled_here(task: &Task, partition_id: PartitionId, idle: Duration) -> bool {
    let is_working = task.with_progress(|mirror_progress| {
        mirror_progress
            .partitions
            .get(&partition_id)
            .is_some_and(|progress| progress.problem.is_none())
    });
    is_stall(idle, is_working && was_throttled(task))
}

/// Whether copying that may run on any node has stalled, after `idle` without progress.
/// `is_failing` says that a partition has an error or is not being copied, and so gets no extra
/// time.
pub(crate) async fn has_stalled(task: &Task, idle: Duration, is_failing: bool) -> bool {
    if is_failing || was_throttled(task) || idle <= STALL_TIMEOUT {
        return is_stall(idle, !is_failing);
    }
    let image = task.node.image();
    let nodes = image.brokers_alive();
    // `Call::Held` asks a node whether the rate or a quota has recently delayed its reads.
    let throttled = join_all(nodes.map(|node| calls::call(task, node.id, Call::Held))).await;
    is_stall(idle, throttled.contains(&Ok(true)))
}
