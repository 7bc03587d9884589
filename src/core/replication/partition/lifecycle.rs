//! How a partition is opened, takes its role and settings from the metadata, and is closed.

use super::activity::ActivePartitions;
use super::follow::view_of;
use super::log_trust::LogTrust;
use super::read_ahead::ReadAhead;
use super::recovery_point::StoredRecoveryPoint;
use super::replicas::Replicas;
use super::waiters::{Outcome, Sessions, Waiters, Watchers};
use super::{Checkpoint, DeferredActions, Error, Inner, Notices, Partition};
use crate::replica::{self, Input, Settings};
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::types::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionId, TopicId, TopicPartition,
};
use purlin_storage::flush::Flusher;
use purlin_storage::{Log, LogConfig, OpenHints, RecoveryReport};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// All that is needed to open a partition.
#[derive(Debug)]
pub struct OpenOptions {
    /// Topic and partition by name.
    pub name: TopicPartition,
    /// The topic's id.
    pub topic_id: TopicId,
    /// This node.
    pub node: NodeId,
    /// The partition's directory; made if it is missing.
    pub dir: PathBuf,
    /// The disk that holds the directory.
    pub disk: Arc<dyn Disk>,
    /// The log's settings.
    pub config: LogConfig,
    /// The replication settings.
    pub settings: Settings,
    /// What the node knows about the log before it is recovered.
    pub hints: OpenHints,
    /// The high watermark of the last checkpoint; zero if there is none.
    pub high_watermark: Offset,
    /// Wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// Syncs the node's logs to disk in the background.
    pub flusher: Flusher,
    /// Receives the partition's events for the node.
    pub notices: Arc<dyn Notices>,
}

/// What the metadata says about a partition that has a replica here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The leader; [`NodeId::NONE`] if there is none.
    pub leader: NodeId,
    /// The leader epoch, which rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which rises with each change of the replicas or the ISR.
    pub partition_epoch: PartitionEpoch,
    /// Every replica with its broker epoch, which is `None` for a fenced or unknown broker.
    pub replicas: Vec<(NodeId, Option<BrokerEpoch>)>,
    /// The in-sync replicas.
    pub isr: BTreeSet<NodeId>,
    /// The eligible leader replicas, which may be elected although they are not in sync (KIP-966).
    pub elr: BTreeSet<NodeId>,
}

/// When this replica last learnt of a change of leader, on the monotonic clock.
///
/// Invariant: only a newer leader epoch counts as a change. Epoch 0 does not, because a partition's
/// first leader replaces no other.
#[derive(Debug, Default)]
pub(super) struct LeaderChange(Option<i64>);

impl LeaderChange {
    /// Notes that a replica which knew the epoch `known` has been assigned the epoch `assigned`.
    fn note_assignment(&mut self, known: LeaderEpoch, assigned: LeaderEpoch, now_ms: i64) {
        if assigned > known.max(LeaderEpoch(0)) {
            self.0 = Some(now_ms);
        }
    }

    /// Whether the leader changed less than `window_ms` ago.
    pub(super) fn is_within(&self, window_ms: i64, now_ms: i64) -> bool {
        self.0.is_some_and(|changed_ms| now_ms - changed_ms < window_ms)
    }
}

/// How long closing or retiring a partition waits for a flush that is under way.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

impl Partition {
    /// Opens the partition's log, recovering what a crash left. The replica neither leads nor
    /// follows until [`Self::assign`].
    ///
    /// # Errors
    /// When the disk fails, or the directory belongs to another topic id.
    pub fn open(options: OpenOptions) -> Result<(Arc<Self>, RecoveryReport), Error> {
        let clock = Arc::clone(&options.clock);
        let (log, report) =
            Log::open(options.disk, &options.dir, options.config, clock, options.hints)?;
        let view = view_of(&log);
        let high_watermark = log.confirmed_high_watermark(options.high_watermark);
        let replica = replica::State::new(options.node, options.settings, view, high_watermark);
        let must_refetch = log.corrupt_ranges().needs_fresh_copy();
        let inner = Inner {
            log_trust: LogTrust::of(&log),
            commit_policy: Default::default(),
            tail_verification: Default::default(),
            writers: Default::default(),
            log: Some(log),
            replica,
            handover: Default::default(),
            waiters: Waiters::default(),
            changes: Arc::default(),
            history: Default::default(),
            full_copy: Default::default(),
            activity: Default::default(),
            condition: super::condition::ReplicaCondition::new(must_refetch),
            replicas: Replicas::default(),
            follower_starts: Default::default(),
            stored_recovery_point: StoredRecoveryPoint::new(view.flushed),
            effects: Vec::new(),
            deferred: DeferredActions::default(),
            progress: Default::default(),
            leader_change: LeaderChange::default(),
            clock: Arc::clone(&options.clock),
        };
        let partition = Arc::new_cyclic(|weak_self| Self {
            name: options.name,
            topic_id: options.topic_id,
            node: options.node,
            changes: Arc::clone(&inner.changes),
            inner: Mutex::new(inner),
            inbox: Default::default(),
            watchers: Watchers::new(),
            sessions: Sessions::new(),
            read_ahead: ReadAhead::default(),
            leader_contact: Default::default(),
            tiers: Default::default(),
            restore_point: Default::default(),
            dead_letter_bound: Default::default(),
            upstream_start: Default::default(),
            compaction_rounds: Default::default(),
            flusher: options.flusher,
            clock: options.clock,
            notices: options.notices,
            weak_self: weak_self.clone(),
        });
        Ok((partition, report))
    }

    /// Applies the metadata's leader, replicas and ISR. An outdated assignment changes nothing.
    pub fn assign(&self, node: NodeId, assignment: Assignment) {
        let Assignment { leader, leader_epoch: epoch, partition_epoch, replicas, isr, elr } =
            assignment;
        let is_replica = replicas.iter().any(|(replica, _)| *replica == node);
        let now_ms = self.clock.monotonic_ms();
        let mut inner = self.lock();
        let assigned_replicas = Replicas::new(isr.clone(), elr.clone(), replicas.len());
        let leads = leader == node && is_replica;
        // A follower that is back in the ISR forgets that it had lost the end of its log, because a
        // leader adds only a replica that has every committed record.
        let is_readmitted =
            isr.len() > 1 && isr.contains(&node) && !inner.replicas.is_in_sync(node);
        if is_readmitted
            && inner.replica.follower().is_some_and(|follower| follower.epoch() <= epoch)
        {
            inner.forget_missing_tail();
        }
        let known_epoch = inner.replica.leader_epoch();
        inner.leader_change.note_assignment(known_epoch, epoch, now_ms);
        if epoch > known_epoch {
            // This replica may be waiting to truncate records that the previous leader lacks. That
            // truncation is cancelled, because the new leader may have them.
            inner.stored_recovery_point.end_truncation();
            inner.enter_epoch(leads);
        }
        let is_current = epoch >= inner.replica.leader_epoch();
        if let Some(log) = inner.log.as_ref().filter(|_| leads && is_current) {
            // The barrier covers the records that are at least two leader epochs old, and that the
            // metadata does not know to be committed. The high watermark may not advance into them
            // until the metadata has recorded their commit (see `replica::unrecorded`).
            let barrier = inner.commit_policy.barrier(log, epoch, inner.history.bounds().commit);
            inner.replica.set_barrier(barrier);
        }
        inner.step(if leads {
            Input::Lead { epoch, partition_epoch, replicas, isr, elr, now_ms }
        } else if leader == NodeId::NONE || !is_replica {
            Input::BecomeIdle { epoch }
        } else {
            Input::Follow { leader, epoch }
        });
        if inner.replica.leader_epoch() == epoch {
            if let Some((log, has_peers)) = inner.log.as_mut().zip(assigned_replicas.has_peers()) {
                log.log_dir_mut().has_peers = has_peers;
            }
            inner.replicas = assigned_replicas;
        }
        // A leader whose log has lost its end continues after the missing offsets.
        inner.skip_missing_tail();
        // The followers' progress may have been reset, so their fetch sessions must look again.
        inner.deferred.followers = true;
        self.release(inner);
    }

    /// Applies the topic's new settings.
    pub fn configure(&self, config: LogConfig, settings: Settings) {
        let mut inner = self.lock();
        if let Some(log) = inner.log.as_mut() {
            log.set_config(config);
        }
        // If the log has failed, the replica must stop before the new settings apply. With
        // `write.caching` turned on, it would no longer wait for flushes, and so would acknowledge
        // batches that were never written.
        inner.fail_if_log_failed();
        inner.step(Input::Configured(settings));
        self.release(inner);
    }

    /// Reports that the controller definitely refused the ISR that was proposed at
    /// `partition_epoch`. Do not call it if the result is unknown, or if the refusal was for an old
    /// partition epoch: see [`Input::IsrRefused`].
    pub fn isr_refused(&self, partition_epoch: PartitionEpoch) {
        self.change(|inner| inner.step(Input::IsrRefused { partition_epoch }));
    }

    /// Lets followers that fell behind leave the ISR, and those that caught up join it. It must be
    /// called much more often than `replica.lag.time.max.ms`.
    pub fn tick(&self) {
        let now_ms = self.clock.monotonic_ms();
        self.change(|inner| inner.step(Input::Tick { now_ms }));
        self.retry_flush();
    }

    /// Takes the partition out of `active`, the set that gets periodic ticks, if it has had no
    /// input for a while and has no work left.
    pub(super) fn deactivate_if_quiet(&self, active: &Arc<ActivePartitions>) {
        let mut inner = self.lock();
        let now_ms = self.clock.monotonic_ms();
        if inner.activity.note_pass(now_ms) && inner.is_settled() {
            inner.activity.deactivate(active, PartitionId::new(self.topic_id, self.name.partition));
        }
    }

    /// Repeats a flush that was postponed for lack of a file descriptor or of space. Also reports a
    /// failed background sync, or a panic under the lock.
    pub fn retry_flush(&self) {
        let mut inner = self.lock();
        let flush = inner.condition.take_postponed_flush()
            || inner.log.as_ref().is_some_and(|log| log.durability().has_failed_in_background());
        let failed = inner.condition.take_report();
        drop(inner);
        self.run_deferred(DeferredActions {
            flush,
            wake: failed.is_some(),
            failed,
            ..DeferredActions::default()
        });
    }

    /// Asks for a flush of everything appended so far. Topics with `write.caching` flush through
    /// this alone.
    pub fn request_flush(&self) {
        self.run_deferred(DeferredActions { flush: true, ..DeferredActions::default() });
    }

    /// Flushes and closes the log. Waiting requests fail with `NotLeader`. Returns what the last
    /// checkpoint should record, or `None` if the log was already closed.
    ///
    /// # Errors
    /// When the log cannot be flushed, or its storage had failed before.
    pub fn close(&self) -> Result<Option<Checkpoint>, Error> {
        let log = self.take_log();
        let (failure, high_watermark) = {
            let inner = self.lock();
            (inner.condition.failure().map(str::to_owned), inner.replica.high_watermark())
        };
        let Some(log) = log else { return Ok(None) };
        if let Some(reason) = failure {
            return Err(Error::Storage(reason));
        }
        let log_start = log.log_start_offset();
        let compacted = log.compaction_progress().upto();
        let flushed = log.close()?;
        Ok(Some(Checkpoint { flushed, high_watermark, log_start, compacted }))
    }

    /// Drops the log, because the topic is deleted or the replica has moved. Waiting requests fail
    /// with `NotLeader`. The node decides what becomes of the directory.
    pub fn retire(&self) {
        if let Some(log) = self.take_log() {
            // A shutdown may have failed to hand acknowledged records over to another replica. Such
            // records are kept in the quarantine directory.
            self.handover().quarantine_stranded(&log);
        }
    }

    /// Takes the log out of the partition once no flush of it is under way, or after
    /// `FLUSH_TIMEOUT`. It waits because the system reports a write error to only one sync of a
    /// file, so a running flush could hide the error from the closing sync. Such a flush could also
    /// write into the directory of a new partition with this name.
    fn take_log(&self) -> Option<Log> {
        let started_at = Instant::now();
        let log = loop {
            let mut inner = self.lock();
            inner.condition.begin_closing();
            inner.waiters.fail_all(Outcome::NotLeader);
            let flushing = inner.log.as_ref().is_some_and(|log| log.durability().is_flushing());
            let log = (!flushing || started_at.elapsed() > FLUSH_TIMEOUT).then(|| inner.log.take());
            self.release(inner);
            if let Some(log) = log {
                break log;
            }
            std::thread::sleep(Duration::from_millis(1));
        };
        self.run_deferred(DeferredActions {
            wake: true,
            followers: true,
            ..DeferredActions::default()
        });
        log
    }
}

impl Inner {
    /// Whether the replica is healthy and has no replication or log work left, so it needs no
    /// ticks.
    fn is_settled(&self) -> bool {
        self.condition.is_usable()
            && !self.condition.must_refetch()
            && self.replica.is_settled()
            && self.log.as_ref().is_some_and(Log::is_settled)
    }
}
