//! The uploads that restore points have ordered from this node, as one job for each topic. A
//! *restore point*, or *point*, is a state in the bucket to which topics can be restored.
//!
//! The *keeper* is the node that takes the points. A job is normally stopped once its point is no
//! longer being taken. If a job is too slow, the keeper stops waiting for it and polls it instead.
//! That job continues for as long as it is polled, and later points leave its topic out meanwhile.

use crate::limits::POINT_ABANDONED_MS;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::TopicId;
use purlin_base::types::point::Saved;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The result of a completed [`UploadOrder`](crate::UploadOrder). It travels between nodes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct UploadResult {
    /// The partition's entry in the restore point: its offsets, and the records that were copied.
    pub saved: Saved,
    /// Whether compaction had left gaps in the records that this upload added to the partition's
    /// snapshot, the copy of its local records that is made for restore points.
    pub has_gaps: bool,
}

impl From<Saved> for UploadResult {
    fn from(saved: Saved) -> Self {
        Self { saved, has_gaps: false }
    }
}

/// What a job has uploaded, in the order of its partitions.
pub type Outcome = Result<Vec<UploadResult>, String>;

/// The error for a job that this node no longer has.
const JOB_ABANDONED: &str = "a leader has given it up";

/// The latest job of each topic.
#[derive(Debug, Default)]
pub(super) struct Jobs(Mutex<BTreeMap<TopicId, Job>>);

#[derive(Debug)]
struct Job {
    /// The number of the restore point that ordered the job.
    point: u64,
    /// When the keeper last polled the job. It is set only for a job that outlasts its point.
    last_polled_at: Option<Instant>,
    upload_started: UploadStarted,
    /// The job's result, once it has ended. The job stops when the last receiver is dropped.
    outcome: watch::Receiver<Option<Outcome>>,
}

/// A flag that is set when a job starts to upload. It distinguishes a slow job from a queued one.
#[derive(Debug, Clone, Default)]
pub(super) struct UploadStarted(Arc<AtomicBool>);

impl UploadStarted {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Jobs {
    /// Runs `work` in place of the topic's earlier job.
    pub(super) fn start(
        &self,
        point: u64,
        topic: TopicId,
        upload_started: UploadStarted,
        work: impl Future<Output = Outcome> + Send + 'static,
    ) {
        let (sender, outcome) = watch::channel(None);
        spawn::spawn("restore point", async move {
            tokio::select! {
                () = sender.closed() => {}
                outcome = work => drop(sender.send(Some(outcome))),
            }
        });
        self.0.lock().insert(topic, Job { point, last_polled_at: None, upload_started, outcome });
    }

    /// Waits for the end of a job.
    pub(super) async fn outcome(&self, point: u64, topic: TopicId) -> Outcome {
        let mut outcome = {
            let jobs = self.0.lock();
            jobs.get(&topic).filter(|job| job.point == point).ok_or(JOB_ABANDONED)?.outcome.clone()
        };
        let ended = outcome.wait_for(Option::is_some).await.ok();
        ended.and_then(|ended| ended.clone()).ok_or("a leader is stopping")?
    }

    /// The topics whose jobs for this point have begun, and not ended.
    pub(super) fn running(&self, point: u64) -> Vec<TopicId> {
        let is_running = |job: &Job| {
            job.point == point
                && job.upload_started.0.load(Ordering::Relaxed)
                && job.outcome.borrow().is_none()
        };
        self.0.lock().iter().filter(|(_, job)| is_running(job)).map(|(topic, _)| *topic).collect()
    }

    /// Records that the keeper has polled a job, which lets the job outlast its point. Returns its
    /// outcome, once it has one.
    pub(super) fn follow(&self, point: u64, topic: TopicId) -> Option<Outcome> {
        let mut jobs = self.0.lock();
        let Some(job) = jobs.get_mut(&topic).filter(|job| job.point == point) else {
            return Some(Err(JOB_ABANDONED.to_owned()));
        };
        job.last_polled_at = Some(Instant::now());
        job.outcome.borrow().clone()
    }

    /// Stops the jobs that are neither of the `current` point, nor polled recently.
    pub(super) fn retain(&self, current: Option<u64>) {
        let limit = Duration::from_millis(POINT_ABANDONED_MS);
        self.0.lock().retain(|_, job| {
            Some(job.point) == current || job.last_polled_at.is_some_and(|at| at.elapsed() <= limit)
        });
    }
}
