//! Paces a mirror's reading on one node by its `--max-rate`, which copies and comparisons share,
//! and by the source's quota. Code that waits for a copy allows more time while either delays it.

use crate::limits::STALL_TIMEOUT;
use crate::node::Task;
use crate::node::calls::{self, Call};
use crate::node::paces::Pace;
use futures::future::join_all;
use purlin_base::ordered::Tree as _;
use purlin_client_core::reader::THROTTLED_MAX;
use purlin_metadata::Image;
use purlin_metadata::state::mirror::PartitionId;
use purlin_replication::partition::fetcher::Throttle;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(20);

/// This node's share of the rate, which the nodes that lead the mirror's partitions divide equally.
/// Topics that are cut over count only once all are, since comparisons still read them then.
fn share(task: &Task, image: &Image) -> Option<u64> {
    let total = task.mirror(image).ok()?.settings.max_rate?;
    let topics = || image.state().mirrored(&task.name);
    let copies = topics().any(|(_, link)| link.phase.copies());
    let leaders = topics()
        .filter(|(_, link)| link.phase.copies() == copies)
        .flat_map(|(topic, _)| topic.partitions().filter_map(|(_, partition)| partition.leader));
    Some(total.div_ceil(BTreeSet::of(leaders).len().max(1) as u64))
}

/// Runs `edit` on the mirror's current `Pace`, with the monotonic time in milliseconds.
fn with<T>(task: &Task, edit: impl FnOnce(&mut Pace, i64) -> T) -> T {
    let image = task.node.image();
    let now_ms = task.node.host.clock.monotonic_ms();
    let mut paces = task.node.paces.0.lock();
    let pace = paces.entry(task.name.clone()).or_default();
    if pace.applied < image.applied_count() {
        let before = pace.limit.take();
        pace.applied = image.applied_count();
        pace.limit = share(task, &image).map(|rate| {
            let mut throttle =
                before.map_or_else(|| Throttle::new(rate, now_ms), |(_, throttle)| throttle);
            throttle.set_rate(rate, now_ms);
            (rate, throttle)
        });
    }
    edit(pace, now_ms)
}

/// This node's bytes per second; `usize::MAX` without a limit.
pub(crate) fn rate(task: &Task) -> usize {
    with(task, |pace, _| pace.limit.as_ref().map_or(usize::MAX, |(rate, _)| *rate as usize))
}

pub(crate) fn spend(task: &Task, bytes: usize) {
    with(task, |pace, now_ms| {
        pace.limit.iter_mut().for_each(|(_, throttle)| throttle.spend(bytes, now_ms))
    });
}

/// Waits until the bytes so far are within the rate.
pub(crate) async fn wait(task: &Task) {
    while with(task, |pace, now_ms| {
        pace.limit.as_ref().is_some_and(|(_, throttle)| !throttle.is_open(now_ms))
    }) {
        note_delay(task, POLL);
        sleep(POLL).await;
    }
}

/// Notes that reading is held back for `delay` from now.
pub(crate) fn note_delay(task: &Task, delay: Duration) {
    with(task, |pace, _| pace.held_until = pace.held_until.max(Some(Instant::now() + delay)));
}

/// Whether reading was held back on this node so lately that a copy may not have advanced since.
pub(crate) fn is_held(task: &Task) -> bool {
    with(task, |pace, _| pace.held_until.is_some_and(|until| until.elapsed() < STALL_TIMEOUT))
}

/// Whether to give up on a copy that has not advanced for `idle`.
fn is_stall(idle: Duration, is_held: bool) -> bool {
    idle > if is_held { THROTTLED_MAX } else { STALL_TIMEOUT }
}

/// Whether the copy of a partition that this node leads has stalled. A failing copy gets no extra
/// time for the rate or a quota.
pub(crate) fn has_stalled_here(task: &Task, partition_id: PartitionId, idle: Duration) -> bool {
    let is_working = task.board(|board| {
        board.partitions.get(&partition_id).is_some_and(|progress| progress.problem.is_none())
    });
    is_stall(idle, is_working && is_held(task))
}

/// Whether the copy of partitions on any node has stalled. `is_failing` says that one of them has a
/// problem, or no copier.
pub(crate) async fn has_stalled(task: &Task, idle: Duration, is_failing: bool) -> bool {
    if is_failing || is_held(task) || idle <= STALL_TIMEOUT {
        return is_stall(idle, !is_failing);
    }
    let image = task.node.image();
    let nodes = image.brokers_alive();
    let held = join_all(nodes.map(|node| calls::call(task, node.id, Call::Held))).await;
    is_stall(idle, held.contains(&Ok(true)))
}
