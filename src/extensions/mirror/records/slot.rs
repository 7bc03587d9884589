//! A slot is the state of copying one partition from a mirror's source cluster, in one local leader
//! epoch. It has the `Follower`, the state machine that decides what to fetch and append, and the
//! source's broker to fetch from.

use super::fetch_session::FetchTarget;
use super::follower::{Effect, Follower};
use crate::error::{Error, Result};
use crate::limits::PARTITION_BYTES_MAX;
use crate::node::logs;
use crate::node::progress::PartitionProgress;
use crate::source::{Topics, same_topic};
use purlin_base::protocol::Str;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionId, TimestampMs, TopicId};
use purlin_client_core::reader::fetch_row;
use purlin_metadata::state::bounds::Advance;
use purlin_metadata::state::mirror::{Checkpoint, Link};
use purlin_replication::partition::{Appended, Partition};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) type Slots = RefCell<BTreeMap<PartitionId, Slot>>;

/// The state of copying one partition in one leader epoch.
pub(crate) struct Slot {
    pub(crate) partition: Arc<Partition>,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) follower: Follower,
    /// Whether the log has to be discarded, and copied again from the source's start.
    pub(crate) must_copy_afresh: bool,
    /// The topic's name.
    name: Str,
    /// The id of the source's topic that is copied. It is zero until it is known.
    source_id: TopicId,
    /// The topic id that the source lists. It is zero while the source lists no id. Some of a
    /// source's brokers list none while its `inter.broker.protocol.version` is being raised.
    listed_id: TopicId,
    /// The partition's leader at the source, with its leader epoch.
    route: Option<(NodeId, LeaderEpoch)>,
    /// Why the copying is not making progress, if there is a known cause.
    problem: Option<String>,
    /// The earliest time at which the source's leader is looked up again after a failure.
    retry_at: Instant,
    backoff: Duration,
    /// The next fetch waits until the local high watermark reaches this offset, which is normally
    /// where the log ended before the last append. So the records of at most two fetch responses
    /// are appended but not yet committed.
    awaited: Option<Offset>,
}

const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

impl Slot {
    pub(crate) fn new(
        partition: Arc<Partition>,
        link: &Link,
        tombstone_ms: Option<i64>,
        now: TimestampMs,
    ) -> Result<Self> {
        let offsets = partition.offsets()?;
        let name = partition.topic_partition();
        let checkpoint = link.checkpoints.get(&name.partition).cloned().unwrap_or_default();
        Ok(Self {
            follower: Follower::new(
                checkpoint,
                offsets.log_start,
                logs::rewriter(&partition)?,
                tombstone_ms,
                now,
            ),
            name: name.topic.as_str().into(),
            partition,
            epoch: offsets.leader_epoch,
            must_copy_afresh: false,
            source_id: link.source_id.unwrap_or(TopicId::ZERO),
            listed_id: TopicId::ZERO,
            route: None,
            problem: None,
            retry_at: Instant::now(),
            backoff: BACKOFF_MIN,
            awaited: Some(offsets.log_end),
        })
    }

    pub(crate) fn progress(&self) -> PartitionProgress {
        PartitionProgress {
            epoch: self.epoch,
            checkpoint: self.follower.checkpoint().clone(),
            is_current: self.follower.is_current()
                && self.route.is_some()
                && self.problem.is_none(),
            problem: self.problem.clone(),
        }
    }

    /// The topic's name, if the source's leader is to be looked up now.
    pub(crate) fn topic_to_look_up(&self, now: Instant) -> Option<Str> {
        (self.route.is_none() && self.retry_at <= now && self.follower.wanted().is_some())
            .then(|| self.name.clone())
    }

    /// The id of the source's topic, once it has one and its log is known not to have diverged from
    /// the copy.
    pub(crate) fn confirmed_id(&self) -> Option<TopicId> {
        Some(self.source_id).filter(|id| !id.is_zero() && self.follower.is_current())
    }

    /// Takes the partition's leader at the source from `topics`.
    pub(crate) fn route(&mut self, topics: &Topics) {
        let source_topic = same_topic(topics, &self.name, Some(self.source_id));
        if let Ok(topic) = &source_topic {
            self.listed_id = topic.id;
            if self.source_id.is_zero() {
                self.source_id = topic.id;
            }
        }
        match source_topic
            .map(|topic| topic.partition(self.partition.topic_partition().partition.0))
        {
            Ok(Some(partition)) if partition.leader.is_some() => {
                self.route = partition.leader.zip(Some(partition.leader_epoch))
            }
            Ok(_) => self.fail(&Error("the source's partition has no leader".to_owned())),
            // The source lists a topic of this name with another id. The topic may have been
            // recreated, or a broker with old metadata may still list its predecessor. So the copy
            // stops only if the retries keep getting this error until the backoff reaches
            // `BACKOFF_MAX`.
            Err(Error(cause))
                if topics.contains_key(&*self.name)
                    && self.backoff == BACKOFF_MAX
                    && self.problem.as_ref() == Some(&cause) =>
            {
                self.follower.stop(cause)
            }
            Err(error) => self.fail(&error),
        }
    }

    /// The source's broker to fetch from, if it is known and there is anything to fetch.
    pub(crate) fn broker(&self) -> Option<NodeId> {
        self.follower
            .wanted()
            .and(self.route)
            .filter(|_| !self.must_copy_afresh)
            .map(|route| route.0)
    }

    /// Records a failure, and forgets the source's leader so that it is looked up after a backoff.
    ///
    /// Unlike other readers, a mirror also retries what `reader::Failure` calls fatal. It has no
    /// caller to return the error to, and must resume once the operator has removed the cause, such
    /// as a missing ACL. Until then, its progress shows the error as `problem`.
    pub(crate) fn fail(&mut self, error: &Error) {
        self.follower.restart_checks();
        self.backoff = (2 * self.backoff).min(BACKOFF_MAX);
        (self.route, self.problem, self.retry_at) =
            (None, Some(error.0.clone()), Instant::now() + self.backoff);
        self.awaited = Some(self.follower.checkpoint().copied);
    }

    /// The partition's entry in the next fetch, or `None` while its replicas here are behind.
    pub(crate) fn wanted(&mut self) -> Option<FetchTarget> {
        self.awaited.take_if(|end| {
            self.partition.offsets().is_ok_and(|offsets| offsets.high_watermark >= *end)
        });
        let (fetch_offset, last_epoch) = self.follower.wanted()?;
        let (_, current_leader_epoch) = self.route.filter(|_| self.awaited.is_none())?;
        let index = self.partition.topic_partition().partition.0;
        let mut row = fetch_row(index, current_leader_epoch, fetch_offset, PARTITION_BYTES_MAX);
        // The last fetched epoch is left out if it is newer than the source's leader epoch, as
        // after the source was rolled back. Divergence is still detected, because the `Follower`
        // also compares the copy's last batch with the source's.
        if last_epoch <= current_leader_epoch {
            row.last_fetched_epoch = last_epoch;
        }
        Some(FetchTarget { topic: self.name.clone(), topic_id: self.listed_id, row })
    }

    /// Gives the follower an input, and carries out its effect.
    pub(crate) fn step(
        &mut self,
        now: TimestampMs,
        input: impl FnOnce(&mut Follower) -> Result<Effect>,
    ) -> Option<Appended> {
        let before = self.follower.checkpoint().clone();
        let outcome = input(&mut self.follower).and_then(|effect| {
            self.must_copy_afresh |= effect == Effect::CopyAfresh;
            let Effect::Append(batches) = effect else { return Ok(None) };
            self.awaited = Some(before.copied);
            self.partition.in_epoch(self.epoch).append_from_upstream(batches).map(Some).map_err(
                |error| {
                    // The follower is reset to the log's actual state. If that cannot be read, this
                    // node has lost the leadership, and the slot appends nothing more anyway.
                    if let (Ok(offsets), Ok(rewriter)) =
                        (self.partition.offsets(), logs::rewriter(&self.partition))
                    {
                        self.follower.undo(before, offsets.log_start, rewriter, now);
                    }
                    Error(format!("cannot append: {error}"))
                },
            )
        });
        let appended = outcome.inspect_err(|error| self.fail(error)).ok()?;
        let Checkpoint { copied, source_end, .. } = *self.follower.checkpoint();
        if let Some(end) = source_end.filter(|end| *end < copied) {
            self.problem = Some(format!("the source ends at offset {end}, below the copy"));
        } else if appended.is_some() || (self.follower.is_current() && source_end == Some(copied)) {
            (self.problem, self.backoff) = (None, BACKOFF_MIN);
        }
        appended
    }

    /// The metadata changes that raise the log start from `log_start` towards the source's.
    pub(crate) fn advances(
        &self,
        PartitionId { topic_id: topic, partition: index }: PartitionId,
        log_start: Offset,
    ) -> Option<impl Iterator<Item = Advance>> {
        let wanted = Some(self.follower.source_start()).filter(|start| *start > log_start)?;
        let start = wanted.min(self.partition.offsets().ok()?.high_watermark);
        (start > log_start).then(|| {
            Advance::log_start(topic, index, self.epoch, start)
                .with_commit(|start| self.partition.commits().commit_deleted_by(start))
        })
    }
}
