//! Serves `purlin cluster verify`. Each audit, which compares a partition's replicas, runs as a
//! task for as long as the command polls it.

use super::super::losses;
use super::Auditor;
use super::compare::{Pace, Pacer};
use crate::limits::audit::{POLL_MS, REQUESTS_MAX};
use purlin_admin_api::audit::{Outcome, Reply, Request, Target, TierCheck};
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::{PartitionId, PartitionIndex};
use purlin_metadata::Image;
use purlin_tiering::Tiering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Milliseconds without a poll after which a requested audit is abandoned.
const ABANDON_AFTER_MS: i64 = 10_000;

/// The running audits, by partition and the command's token.
#[derive(Debug, Default)]
pub(super) struct RunningAudits(Mutex<BTreeMap<JobKey, Job>>);

/// A partition, and the random token that the command repeats in each poll.
type JobKey = (PartitionId, u64);

/// One running audit that a command has requested.
#[derive(Debug)]
struct Job {
    /// The audit stops when the last receiver is dropped.
    reply: watch::Receiver<Reply>,
    polled_at_ms: i64,
}

impl Auditor {
    /// Serves one request of the command, within about [`POLL_MS`].
    pub(crate) async fn serve_command(
        self: Arc<Self>,
        tiering: Arc<Tiering>,
        request: Request,
    ) -> Reply {
        let image = self.host.metadata.image();
        match request {
            Request::List { topic } => Reply::Partitions(targets(&image, topic.as_deref())),
            Request::AcknowledgeLoss { partitions } => {
                let cleared =
                    losses::acknowledge(&self.host.metadata, &self.reconciler.shared, partitions);
                cleared.await.map_or_else(Reply::Refused, Reply::Acknowledged)
            }
            Request::Verify { topic, partition, token, bytes_per_second, tier } => {
                let Some(topic) = image.topic_by_name(&topic) else { return Reply::NotLeader };
                let pace = bytes_per_second.map_or(Pace::Unlimited, Pace::Limited);
                self.poll(
                    (PartitionId::new(topic.id, PartitionIndex(partition)), token),
                    pace,
                    (tiering, tier),
                )
                .await
            }
        }
    }

    /// Starts the audit if needed, waits briefly for it to end, and returns its result or its
    /// progress.
    async fn poll(
        self: &Arc<Self>,
        key: JobKey,
        pace: Pace,
        tier: (Arc<Tiering>, TierCheck),
    ) -> Reply {
        let wait = Duration::from_millis(POLL_MS);
        let Some(mut reply) = self.find_or_start(key, pace, tier) else {
            sleep(wait).await;
            return Reply::Running { bytes: 0 };
        };
        let is_final = |reply: &Reply| !matches!(reply, Reply::Running { .. });
        let waited = timeout(wait, reply.wait_for(is_final)).await.map(|seen| seen.is_ok());
        let Ok(has_final_reply) = waited else {
            // The wait has timed out, so the command gets the progress and polls again.
            return reply.borrow().clone();
        };
        self.jobs().remove(&key);
        if has_final_reply {
            reply.borrow().clone()
        } else {
            // The audit's task has ended without sending a result, as it does if it panics.
            Reply::Refused("the audit failed; see the node's log".to_owned())
        }
    }

    /// Returns the audit's progress, and starts the audit if needed. `None` while too many audits
    /// run.
    fn find_or_start(
        self: &Arc<Self>,
        key: JobKey,
        pace: Pace,
        tier: (Arc<Tiering>, TierCheck),
    ) -> Option<watch::Receiver<Reply>> {
        let polled_at_ms = self.reconciler.clock.monotonic_ms();
        let mut jobs = self.jobs();
        if let Some(job) = jobs.get_mut(&key) {
            job.polled_at_ms = polled_at_ms;
            return Some(job.reply.clone());
        }
        if jobs.len() >= REQUESTS_MAX {
            return None;
        }
        let (sender, reply) = watch::channel(Reply::Running { bytes: 0 });
        jobs.insert(key, Job { reply: reply.clone(), polled_at_ms });
        let this = Arc::clone(self);
        let _runtime_guard = self.host.peers.control().enter();
        spawn::spawn("requested audit", async move {
            let auditor = Arc::clone(&this);
            let progress = sender.clone();
            let pacer = move |bytes| {
                // This call drops abandoned jobs. If this job is one, the send fails and stops it.
                drop(auditor.jobs());
                progress.send(Reply::Running { bytes }).map_or(Pace::Stop, |()| pace)
            };
            let Some(outcome) = this.audit(key.0, true, &pacer).await else {
                return drop(sender.send(Reply::NotLeader));
            };
            // The check of tiered storage runs on another runtime, because checksumming downloads
            // on the control runtime would delay Raft.
            let runtime = tier.0.runtime().unwrap_or_else(|_| this.host.peers.data().clone());
            let _runtime_guard = runtime.enter();
            spawn::spawn("requested audit", async move {
                sender
                    .send_replace(Reply::Done(add_tier_check(outcome, key.0, tier, &pacer).await));
            });
        });
        Some(reply)
    }

    /// Locks the jobs, and first drops those that nobody polls any more.
    fn jobs(&self) -> MutexGuard<'_, BTreeMap<JobKey, Job>> {
        let now_ms = self.reconciler.clock.monotonic_ms();
        let mut jobs = self.requested_audits.0.lock();
        jobs.retain(|_, job| now_ms - job.polled_at_ms < ABANDON_AFTER_MS);
        jobs
    }
}

/// Verifies the partition's data in tiered storage, and adds the result to `outcome`.
async fn add_tier_check(
    outcome: Outcome,
    partition_id: PartitionId,
    (tiering, check): (Arc<Tiering>, TierCheck),
    pacer: Pacer<'_>,
) -> Outcome {
    let total = AtomicU64::new(outcome.bytes);
    let pause = |bytes| match pacer(total.fetch_add(bytes, Ordering::Relaxed) + bytes) {
        Pace::Stop => None,
        Pace::Limited(rate) => Some(Duration::from_millis(bytes * 1_000 / rate.max(1))),
        Pace::Unlimited => Some(Duration::ZERO),
    };
    let (tier, cause) = tiering.verify(partition_id, check, &pause).await.unzip();
    let detail = outcome
        .detail
        .into_iter()
        .chain(cause.flatten())
        .reduce(|first, second| format!("{first}; {second}"));
    Outcome { tier, detail, bytes: total.into_inner(), ..outcome }
}

/// The partitions to audit, with their leaders: those of the topic `only`, or of all topics.
fn targets(image: &Image, only: Option<&str>) -> Vec<Target> {
    let mut targets = Vec::new();
    for topic in image.topics().filter(|topic| only.is_none_or(|only| topic.name.as_str() == only))
    {
        targets.extend(topic.partitions().map(|(index, partition_state)| Target {
            topic: topic.name.to_string(),
            partition: index.0,
            leader: partition_state.leader,
        }));
    }
    targets
}
