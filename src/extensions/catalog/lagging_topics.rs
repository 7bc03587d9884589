//! Decides which topics a restore point leaves out: those with a leaderless partition, and those
//! whose uploads or snapshots keep failing. A point also waits for transactions to complete their
//! commits, and any leaderless topic can block a commit. So after a commit has been stuck,
//! leaderless topics are listed as left out even if they are never saved in the bucket.
//!
//! A *restore point* (or just *point*) saves the offsets of all groups and partitions in the
//! bucket, as of one moment. A topic that is left out *lags*: it keeps its offsets from an earlier
//! point.

use super::consistent_cut::saved_topics;
use super::failure::Failure;
use purlin_backup::tier::lag::Lag;
use purlin_backup::tier::point::Point;
use purlin_metadata::Image;
use purlin_metadata::state::INTERNAL_TOPICS;
use purlin_tiering::RestorePoints;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long points must keep failing before the topic at fault is left out. It is longer than a
/// leader failover, so that a failover alone does not mark a topic as failing.
const FAILURE_GRACE: Duration = Duration::from_secs(20);

/// The recent failures that decide which topics the next restore point leaves out.
#[derive(Default)]
pub(super) struct LaggingTopics {
    /// Since when no point has saved every topic, although one was tried.
    failing_since: Option<Instant>,
    /// The cause of each failing topic's failure, by topic name.
    failed: BTreeMap<String, String>,
    /// When a point first left out the topics in `failed`.
    excluded_at: Option<Instant>,
    /// Whether a point failed because a transaction's commit was stuck. That commit may be waiting
    /// for the leader of any topic, including one that is not saved in the bucket.
    has_stuck_commit: bool,
}

impl LaggingTopics {
    /// Notes that a point has failed. Once points have failed for `FAILURE_GRACE`, the topic at
    /// fault is marked to be left out.
    pub(super) fn record_failure(&mut self, failure: &Failure) {
        self.has_stuck_commit |= matches!(failure, Failure::StuckCommit);
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= FAILURE_GRACE
            && let Failure::Other(cause) = failure
            && let Some(topic) = RestorePoints::topic_at_fault(cause)
        {
            self.failed.insert(topic.to_owned(), cause.clone());
        }
    }

    /// Notes that `point` is up to date. If it includes every topic, all failures are forgotten.
    pub(super) fn record_success(&mut self, point: &Point) {
        if point.lag.is_none() {
            *self = Self::default();
        } else if !self.failed.is_empty() {
            self.excluded_at.get_or_insert_with(Instant::now);
        }
    }

    /// Gives the failed topics another attempt, once they have been left out for `pause`.
    pub(super) fn retry_after(&mut self, pause: Duration) {
        if self.excluded_at.take_if(|excluded_at| excluded_at.elapsed() >= pause).is_some() {
            self.failed.clear();
        }
    }

    /// Returns the topics to leave out, or `None` if the next point should save every topic.
    pub(super) fn lag(&self, image: &Image) -> Option<Lag> {
        let mut lag: Option<Lag> = None;
        let others = image.topics().filter(|topic| {
            self.has_stuck_commit
                && !image.uses_bucket(topic)
                && !INTERNAL_TOPICS.contains(&topic.name.as_str())
        });
        for topic in saved_topics(image).chain(others) {
            let name = topic.name.as_str();
            let mut partitions = topic.partitions();
            let leaderless = partitions.find(|(_, partition)| partition.leader.is_none());
            let cause = leaderless.map(|(index, _)| format!("{name}-{index} has no leader"));
            if !image.uses_bucket(topic) {
                if let Some(cause) = &cause {
                    lag.get_or_insert_default().add_unsaved(topic.id, name, cause);
                }
            } else if let Some(cause) = cause.as_ref().or(self.failed.get(name)) {
                lag.get_or_insert_default().add(topic.id, name, cause);
            }
        }
        lag
    }
}
