//! The queue in which one caller's HTTP receive requests wait for jobs, which are the records of a
//! share group in one topic.
//!
//! A watch is a long poll at a leader that reports available jobs without acquiring them. Only the
//! request at the head of the queue runs the watches. When it leaves the head, the next request
//! takes over the watches that are still running. The other requests need no fetch and no
//! connection.

use super::acknowledger::Acknowledger;
use super::membership::{Membership, SESSION};
use crate::leaders::{LeaderConnections, by_leader};
use crate::{Host, Session};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use purlin_admin_api::receipts::FetchMode;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_client_core::Error;
use purlin_client_core::receipts::{Fetch, Source};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

/// Once a caller has this many wait queues, creating another drops all that no request is using.
const IDLE_QUEUES_MAX: usize = 64;

/// The most requests of one wait queue that acquire jobs at the same time.
const ACQUISITIONS_MAX: usize = 16;

/// How long a leader may wait for jobs before it responds to a watch.
const WATCH_WAIT: Duration = Duration::from_secs(4);
/// The time after which a leader that has not responded to a watch counts as unresponsive.
const WATCH_TIMEOUT: Duration = Duration::from_secs(6);

/// How often the first request looks for new partitions and leaders.
const METADATA_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The delay that each miss adds before the next watch. A miss is a watch that ended, but led to no
/// job. The delay prevents a busy loop while a job is available but cannot be read.
const MISS_PAUSE: Duration = Duration::from_millis(5);
/// The number of consecutive misses at which the delay stops growing.
const MISSES_MAX: u32 = 40;

/// A caller's wait queues, each with the time of its last use.
#[derive(Default)]
struct WaitQueues(Mutex<BTreeMap<Source, (Arc<WaitQueue>, Instant)>>);

/// A leader, and its partitions.
pub(super) type LeaderPartitions = (Option<NodeId>, Vec<i32>);

/// The watch at each leader. It resolves when the leader may have jobs, or when it fails. The
/// acquisition that follows finds out which.
type Watches = BTreeMap<LeaderPartitions, BoxFuture<'static, ()>>;

/// The state that one caller's receive requests for one share group and topic have in common.
pub(super) struct WaitQueue {
    /// The share group and topic that the jobs come from.
    pub(super) source: Source,
    /// The caller's connections to the partition leaders.
    pub(super) leaders: LeaderConnections,
    /// Sends the caller's acknowledgements of jobs.
    pub(super) acknowledger: Acknowledger,
    /// Keeps the caller a member of the share group.
    pub(super) membership: Arc<Membership>,
    /// The running watches. The requests that wait for this lock form the queue.
    watches: tokio::sync::Mutex<Watches>,
    /// Limits the requests that acquire jobs at the same time to `ACQUISITIONS_MAX`.
    acquisitions: Arc<Semaphore>,
    /// How many watches have ended since a job was last found.
    misses: AtomicU32,
}

impl WaitQueue {
    /// Returns the caller's wait queue for `source`, and creates it if necessary.
    pub(super) fn of(session: &Session, source: Source, node: NodeId) -> Arc<Self> {
        let wait_queues = session.state::<WaitQueues>();
        let now = Instant::now();
        let mut wait_queues = wait_queues.0.lock();
        if let Some((wait_queue, last_used)) = wait_queues.get_mut(&source) {
            *last_used = now;
            return Arc::clone(wait_queue);
        }
        let idle_max = if wait_queues.len() < IDLE_QUEUES_MAX { SESSION } else { Duration::ZERO };
        wait_queues.retain(|_, (wait_queue, last_used)| {
            Arc::strong_count(wait_queue) > 1 || now - *last_used < idle_max
        });
        let wait_queue = Arc::new(Self {
            membership: Membership::new(Arc::clone(&session.cluster), source.clone(), node),
            source: source.clone(),
            leaders: LeaderConnections::of(session),
            acknowledger: Acknowledger::of(session),
            watches: tokio::sync::Mutex::default(),
            acquisitions: Arc::new(Semaphore::new(ACQUISITIONS_MAX)),
            misses: AtomicU32::new(0),
        });
        wait_queues.insert(source, (Arc::clone(&wait_queue), now));
        wait_queue
    }

    pub(super) async fn acquire_permit(&self) -> Result<Arc<OwnedSemaphorePermit>, Error> {
        Arc::clone(&self.acquisitions)
            .acquire_owned()
            .await
            .map(Arc::new)
            .map_err(|_| Error::Closed)
    }

    /// Records that jobs were found, which ends the pauses between watches.
    pub(super) fn reset_misses(&self) {
        self.misses.store(0, Relaxed);
    }

    /// Waits until this request is first in the queue, and then for a leader that may have jobs.
    /// Returns `None` if the topic was replaced.
    pub(super) async fn wait(&self, host: &dyn Host) -> Result<Option<LeaderPartitions>, Error> {
        let mut watches = self.watches.lock().await;
        loop {
            let topic = super::describe(host, self.leaders.cluster(), &self.source.topic).await?;
            if topic.id != self.source.topic_id {
                return Ok(None);
            }
            self.membership.keep_alive().await?;
            let mut former = std::mem::take(&mut *watches);
            for target in by_leader(&topic).into_iter().filter(|(node, _)| node.is_some()) {
                let watch = former.remove(&target).unwrap_or_else(|| self.watch(target.clone()));
                watches.insert(target, watch);
            }
            drop(former);
            if let Ok(target) = timeout(
                METADATA_CHECK_INTERVAL,
                poll_fn(|context| poll_watches(&mut watches, context)),
            )
            .await
            {
                self.misses.fetch_add(1, Relaxed);
                return Ok(Some(target));
            }
        }
    }

    fn watch(&self, (node, partitions): LeaderPartitions) -> BoxFuture<'static, ()> {
        let leaders = self.leaders.clone();
        let source = self.source.clone();
        let pause = MISS_PAUSE * self.misses.load(Relaxed).saturating_sub(1).min(MISSES_MAX);
        let fetch =
            Fetch { mode: FetchMode::Watch, records_max: 1, bytes_max: 1, wait: WATCH_WAIT };
        Box::pin(async move {
            sleep(pause.max(leaders.throttle(node))).await;
            let Ok(connection) = leaders.borrow(node).await else { return };
            loop {
                let call = timeout(WATCH_TIMEOUT, source.fetch(&connection, &partitions, fetch));
                let Ok(Ok(response)) = call.await else { return };
                if !response.responses.is_empty() || response.throttle_time_ms > 0 {
                    return leaders.end_fetch(node, connection, response.throttle_time_ms);
                }
            }
        })
    }
}

/// Polls all watches. If one has ended, removes it and returns its leader and partitions.
fn poll_watches(watches: &mut Watches, context: &mut Context<'_>) -> Poll<LeaderPartitions> {
    let ended = watches
        .iter_mut()
        .find_map(|(target, watch)| watch.poll_unpin(context).is_ready().then(|| target.clone()));
    let Some(target) = ended else { return Poll::Pending };
    watches.remove(&target);
    Poll::Ready(target)
}
