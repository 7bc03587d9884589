//! The leader's side of replication: serves the followers' fetches, and takes their reports of how
//! far their logs are flushed. To *count* a fetch is to record the follower's position, which may
//! advance the high watermark.

use super::{Error, Inner, Partition};
use crate::replica::fast_path::{CommitInput, TallyOutcome};
use crate::replica::{self, FetchClaim, FetchValidation, Input};
use bytes::Bytes;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use purlin_rpc::replica::{ReplicaError, ReportPartition};
use purlin_storage::ReadPlan;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// One follower's fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaFetch {
    /// The follower, and the end of its log.
    pub claim: FetchClaim,
    /// Every record below this offset is on the follower's disk.
    pub flushed: Offset,
    /// Where the follower's log starts.
    pub log_start: Offset,
    /// The size limit of the records, in bytes.
    pub bytes_max: usize,
    /// Return the first batch even if it is larger than `bytes_max`.
    pub at_least_one: bool,
    /// Whether this request carried the follower's position. Otherwise the position comes from the
    /// fetch session. An earlier request has counted it then, so it is not counted again.
    pub fresh: bool,
}

/// A leader's response to one partition of a follower's fetch.
#[derive(Debug)]
pub enum ReplicaFetchResult {
    /// The next batches, up to the log end; none when the follower has everything.
    Records {
        /// The high watermark.
        high_watermark: Offset,
        /// The log start offset.
        log_start: Offset,
        /// The log end offset.
        log_end: Offset,
        /// The follower may truncate corrupt records above this offset, because nobody depends on
        /// its copy of them. See
        /// [`Fetched::unneeded_above`](purlin_rpc::replica::Fetched::unneeded_above).
        unneeded_above: Option<Offset>,
        /// The batches.
        records: ReplicaRecords,
    },
    /// The logs diverge before the follower's end.
    Diverging {
        /// The high watermark.
        high_watermark: Offset,
        /// The log start offset.
        log_start: Offset,
        /// This log's largest epoch that is not above the follower's last.
        epoch: LeaderEpoch,
        /// The end offset of `epoch` in the leader's log.
        end: Offset,
    },
}

/// The batches of a follower's read.
#[derive(Debug)]
pub enum ReplicaRecords {
    /// The batches come from the log's in-memory cache of its newest batches, each in the buffer in
    /// which it was appended.
    Ready(Vec<Bytes>),
    /// They lie on disk: [`ReadPlan::execute`] fetches them.
    Cold(ReadPlan),
}

/// A [`ReplicaFetchResult`] that is small enough to move cheaply, and holds one batch without an
/// allocation.
#[derive(Debug)]
pub(super) enum PartitionResponse {
    Records {
        high_watermark: Offset,
        log_start: Offset,
        log_end: Offset,
        unneeded_above: Option<Offset>,
        records: ResponseRecords,
    },
    Diverging {
        high_watermark: Offset,
        log_start: Offset,
        epoch: LeaderEpoch,
        end: Offset,
    },
}

/// The [`ReplicaRecords`] of a [`PartitionResponse`].
#[derive(Debug)]
pub(super) enum ResponseRecords {
    Ready(SmallVec<Bytes, 1>),
    Cold(Box<ReadPlan>),
}

impl PartitionResponse {
    fn into_result(self) -> ReplicaFetchResult {
        match self {
            Self::Records { high_watermark, log_start, log_end, unneeded_above, records } => {
                let records = match records {
                    ResponseRecords::Ready(batches) => ReplicaRecords::Ready(batches.into_vec()),
                    ResponseRecords::Cold(plan) => ReplicaRecords::Cold(*plan),
                };
                ReplicaFetchResult::Records {
                    high_watermark,
                    log_start,
                    log_end,
                    unneeded_above,
                    records,
                }
            }
            Self::Diverging { high_watermark, log_start, epoch, end } => {
                ReplicaFetchResult::Diverging { high_watermark, log_start, epoch, end }
            }
        }
    }
}

/// Each follower's log start, with the leader epoch in which it was reported.
///
/// Invariant: a report counts only in its own leader epoch, because the follower may have replaced
/// its log since.
#[derive(Debug, Default)]
pub(super) struct FollowerStarts(BTreeMap<NodeId, (LeaderEpoch, Offset)>);

impl FollowerStarts {
    /// Records the follower's log start, and returns whether it has changed.
    fn note(&mut self, follower: NodeId, epoch: LeaderEpoch, start: Offset) -> bool {
        let reported = (epoch, start);
        self.0.insert(follower, reported) != Some(reported)
    }

    /// The log start that `follower` reported in `epoch`, or zero if it reported none.
    fn of(&self, follower: NodeId, epoch: LeaderEpoch) -> Offset {
        self.0
            .get(&follower)
            .filter(|reported| reported.0 == epoch)
            .map_or(Offset::ZERO, |reported| reported.1)
    }
}

/// The leader's handling of its followers' fetches and reports.
#[derive(Debug)]
pub struct Followers<'a>(&'a Partition);

impl Partition {
    /// Gives access to the leader's handling of its followers' fetches and reports.
    #[must_use]
    pub fn followers(&self) -> Followers<'_> {
        Followers(self)
    }
}

impl Followers<'_> {
    /// The snapshot of producer state below `start`, which a follower needs if it restarts its log
    /// there.
    pub(super) fn producer_snapshot(&self, start: Offset) -> Option<Bytes> {
        let inner = self.0.lock();
        inner.log.as_ref()?.producer_state().snapshot_below(start).map(Bytes::from)
    }

    /// Serves one follower's fetch. If its log agrees with this one, its position counts towards
    /// the high watermark. Never waits for a read from the disk.
    ///
    /// # Errors
    /// The error for the follower. Its position was not counted then.
    pub fn fetch_as_replica(
        &self,
        fetch: &ReplicaFetch,
    ) -> Result<ReplicaFetchResult, ReplicaError> {
        self.fetch_from(fetch, Some(fetch.claim.end), self.0.clock.monotonic_ms())
            .map(PartitionResponse::into_result)
    }

    /// As [`Self::fetch_as_replica`], with the records from `from` on, or with no records if `from`
    /// is `None`.
    pub(super) fn fetch_from(
        &self,
        fetch: &ReplicaFetch,
        from: Option<Offset>,
        now_ms: i64,
    ) -> Result<PartitionResponse, ReplicaError> {
        let mut inner = self.0.lock();
        let partition_response = inner.fetch_as_replica(fetch, from, now_ms);
        inner.deferred.wake |= fetch.fresh
            && partition_response.is_ok()
            && inner.follower_starts.note(
                fetch.claim.follower,
                fetch.claim.leader_epoch,
                fetch.log_start,
            );
        self.0.release(inner);
        partition_response
    }

    /// Counts a fetch that only acknowledges records, and takes the lock only if that completes a
    /// commit. If it returns false, nothing was counted, and the fetch needs [`Self::fetch_from`].
    pub(super) fn count_acknowledgement(&self, fetch: CommitInput) -> bool {
        // The inbox collects acknowledgements outside the partition's lock. `Held` means that it
        // keeps this one for later, and `Due` that this one may complete a commit.
        match self.0.inbox.post_fetch(fetch) {
            TallyOutcome::Held => true,
            TallyOutcome::NeedsSlowPath => false,
            TallyOutcome::Due => {
                let mut inner = self.0.lock_without_delivery();
                let is_counted = self.0.inbox.deliver_with_fetch(&mut inner, fetch);
                self.0.release(inner);
                is_counted
            }
        }
    }

    /// The low watermark of KIP-107: the lowest log start among this leader and `replicas`. A
    /// follower that has not reported one in this leader epoch counts as zero.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Storage`].
    pub fn low_watermark(&self, replicas: &[NodeId]) -> Result<Offset, Error> {
        let inner = self.0.lock();
        let leader_start = inner.visible(inner.leader_log(LeaderEpoch::NONE)?).log_start();
        let epoch = inner.replica.leader_epoch();
        let others = replicas.iter().filter(|id| **id != self.0.node);
        let starts = others.map(|id| inner.follower_starts.of(*id, epoch));
        Ok(starts.fold(leader_start, Offset::min))
    }

    /// Applies a follower's report that more of its log is on disk.
    ///
    /// # Errors
    /// If the report has another leader epoch or an old broker epoch, or if the follower has to
    /// fetch first.
    pub fn report_from_replica(
        &self,
        follower: NodeId,
        broker_epoch: BrokerEpoch,
        report: &ReportPartition,
    ) -> Result<(), ReplicaError> {
        let now_ms = self.0.clock.monotonic_ms();
        let leader_epoch = report.leader_epoch;
        let end = report.end;
        let flushed = report.flushed;
        let mut inner = self.0.lock();
        inner.check_report_sender(follower, broker_epoch, leader_epoch)?;
        let progress = inner.replica.leader().and_then(|leader| leader.progress(follower));
        // The leader's state machine ignores a report if it does not know the follower's log end,
        // or the follower has lost records. An idle follower would send no other report. The error
        // makes the follower fetch again, which tells the leader its position.
        if progress.is_none_or(|progress| !progress.accepts_reports()) {
            return Err(ReplicaError::ResendPosition);
        }
        inner.step(Input::Reported { follower, leader_epoch, broker_epoch, end, flushed, now_ms });
        self.0.release(inner);
        Ok(())
    }

    /// Whether the partition's high watermark waits for this follower: it is in the ISR, or about
    /// to be. Its fetches go before those of followers that are behind.
    #[must_use]
    pub fn high_watermark_waits_for(&self, follower: NodeId) -> bool {
        let inner = self.0.lock();
        inner.replica.leader().is_some_and(|leader| leader.waits_for(follower))
    }

    /// Whether the log end that this leader has recorded for the follower is beyond `end`.
    pub(super) fn has_seen_beyond(&self, follower: NodeId, end: Offset) -> bool {
        let inner = self.0.lock();
        let progress = inner.replica.leader().and_then(|leader| leader.progress(follower));
        progress.is_some_and(|progress| progress.end > Some(end))
    }

    /// How many offsets each follower is behind the log end. A follower that has not fetched in
    /// this leader epoch is left out. Empty on a follower.
    #[must_use]
    pub fn lags(&self) -> Vec<(NodeId, i64)> {
        let inner = self.0.lock();
        let end = inner.replica.log().end;
        let leader = inner.replica.leader();
        let followers = leader.into_iter().flat_map(replica::Leader::followers);
        let lag = |(node, progress): (NodeId, &replica::Progress)| {
            progress.end.map(|follower_end| (node, end.since(follower_end).max(0)))
        };
        followers.filter_map(lag).collect()
    }

    /// Whether every replica that could be elected has fetched in `epoch`, and so has truncated the
    /// records that this leader lacks.
    pub fn have_candidates_fetched(&self, epoch: LeaderEpoch) -> bool {
        let inner = self.0.lock();
        inner.replica.leader().filter(|leader| leader.epoch() == epoch).is_some_and(|leader| {
            leader.followers().all(|(node, progress)| {
                progress.end.is_some() || !inner.replicas.is_electable(node)
            })
        })
    }

    /// The replica from which a consumer in `rack` should read at `offset` (KIP-392): the in-sync
    /// follower in that rack with the longest log. `None` if the leader is in that rack, if no
    /// follower qualifies, or if this node does not lead.
    #[must_use]
    pub fn preferred_read_replica(
        &self,
        rack: &str,
        racks: &BTreeMap<NodeId, String>,
        offset: Offset,
    ) -> Option<NodeId> {
        let inner = self.0.lock();
        let leader = inner.replica.leader()?;
        let is_in_rack = |node: NodeId| racks.get(&node).is_some_and(|node_rack| node_rack == rack);
        if rack.is_empty() || is_in_rack(self.0.node) || offset < inner.replica.log().start {
            return None;
        }
        let candidates = leader.followers().filter_map(|(node, progress)| {
            let usable = is_in_rack(node)
                && leader.isr().contains(&node)
                && progress.broker_epoch.is_some()
                && progress.end.is_some_and(|end| end >= offset);
            usable.then_some((progress.end, Reverse(node)))
        });
        candidates.max().map(|(_, Reverse(node))| node)
    }
}

impl Inner {
    /// Checks the sender of a report: its epochs and that it is a replica, but not its log.
    fn check_report_sender(
        &self,
        follower: NodeId,
        broker_epoch: BrokerEpoch,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ReplicaError> {
        let end = self.replica.log().end;
        let claim =
            FetchClaim { follower, broker_epoch, leader_epoch, end, last_epoch: LeaderEpoch::NONE };
        match self.validate_fetch(&claim)? {
            FetchValidation::Serve
            | FetchValidation::Diverging { .. }
            | FetchValidation::OutOfRange => Ok(()),
            refused => Err(refusal_error(refused)),
        }
    }

    fn validate_fetch(&self, claim: &FetchClaim) -> Result<FetchValidation, ReplicaError> {
        if self.condition.failure().is_some() {
            return Err(ReplicaError::Storage);
        }
        let log = self
            .log
            .as_ref()
            .filter(|_| !self.condition.is_closing())
            .ok_or(ReplicaError::NotLeader)?;
        Ok(self.replica.validate_fetch(claim, log.epoch_end_offset(claim.last_epoch)))
    }

    fn fetch_as_replica(
        &mut self,
        fetch: &ReplicaFetch,
        from: Option<Offset>,
        now_ms: i64,
    ) -> Result<PartitionResponse, ReplicaError> {
        let claim = &fetch.claim;
        let validation = self.validate_fetch(claim)?;
        if matches!(validation, FetchValidation::Serve | FetchValidation::Diverging { .. })
            && let Some(log) = &self.log
            && let Some(from) = self.log_trust.hidden_epoch(log, claim)
        {
            // This leader's log is corrupt at `from`, just before an epoch that is newer than the
            // follower's last. The leader therefore cannot tell where the follower's epoch ended,
            // nor whether the two logs diverge. The leader resigns if the follower can take over.
            // That loses nothing: an electable follower has every committed record, and it lacks
            // the newer epoch, so that epoch has no committed record.
            let is_electable = self.replicas.is_electable(claim.follower);
            if is_electable && claim.end >= self.replica.high_watermark() {
                self.resign(from);
            }
            return Err(ReplicaError::Storage);
        }
        let log = self.replica.log();
        let validation = match &self.log {
            Some(stored)
                if validation == FetchValidation::Serve
                    && fetch.fresh
                    && claim.end == log.start =>
            {
                let (epoch, end) = stored.epoch_end_offset(claim.last_epoch);
                match self.replica.cannot_compare(claim, fetch.log_start, end) {
                    true => FetchValidation::Diverging { epoch, end },
                    false => validation,
                }
            }
            _ => validation,
        };
        match validation {
            FetchValidation::Serve if !fetch.fresh => {
                let leader = self.replica.leader();
                let progress = leader.and_then(|leader| leader.progress(claim.follower));
                if progress.is_none_or(|progress| progress.end.is_none()) {
                    // The position comes from the fetch session, but the leader has discarded the
                    // follower's progress since it counted that position. The follower must send it
                    // again.
                    return Err(ReplicaError::ResendPosition);
                }
            }
            FetchValidation::Serve => self.step(Input::Fetched {
                follower: claim.follower,
                leader_epoch: claim.leader_epoch,
                broker_epoch: claim.broker_epoch,
                end: claim.end,
                flushed: fetch.flushed,
                now_ms,
            }),
            FetchValidation::Diverging { epoch, end } => {
                let high_watermark = self.replica.high_watermark();
                let response = PartitionResponse::Diverging {
                    high_watermark,
                    log_start: log.start,
                    epoch,
                    end,
                };
                return Ok(response);
            }
            FetchValidation::OutOfRange => {
                return Err(ReplicaError::OffsetOutOfRange { start: log.start, end: log.end });
            }
            refused => return Err(refusal_error(refused)),
        }
        self.partition_response(fetch, from)
    }

    fn partition_response(
        &self,
        fetch: &ReplicaFetch,
        from: Option<Offset>,
    ) -> Result<PartitionResponse, ReplicaError> {
        let log = self.log.as_ref().ok_or(ReplicaError::NotLeader)?;
        let end = log.log_end_offset();
        let records = match from.filter(|from| *from != end) {
            Some(from) => read_for_follower(log, from, fetch)?,
            None => ResponseRecords::Ready(SmallVec::new()),
        };
        let leader = self.replica.leader();
        Ok(PartitionResponse::Records {
            high_watermark: self.replica.high_watermark(),
            log_start: log.log_start_offset(),
            log_end: end,
            unneeded_above: leader.and_then(|leader| leader.unneeded_above(fetch.claim.follower)),
            records,
        })
    }
}

/// The error for a fetch that failed its validation.
fn refusal_error(validation: FetchValidation) -> ReplicaError {
    match validation {
        FetchValidation::FencedEpoch => ReplicaError::FencedLeaderEpoch,
        FetchValidation::UnknownEpoch => ReplicaError::UnknownLeaderEpoch,
        FetchValidation::StaleBroker => ReplicaError::StaleBrokerEpoch,
        FetchValidation::NotReplica => ReplicaError::NotReplica,
        _ => ReplicaError::NotLeader,
    }
}

fn read_for_follower(
    log: &purlin_storage::Log,
    from: Offset,
    fetch: &ReplicaFetch,
) -> Result<ResponseRecords, ReplicaError> {
    if let Some(batches) = log.read_cached(from, fetch.bytes_max, fetch.at_least_one) {
        return Ok(ResponseRecords::Ready(batches));
    }
    match log.read(from, log.log_end_offset(), fetch.bytes_max, fetch.at_least_one) {
        Ok(plan) => Ok(ResponseRecords::Cold(Box::new(plan))),
        Err(purlin_storage::Error::OutOfRange { start, end, .. }) => {
            Err(ReplicaError::OffsetOutOfRange { start, end })
        }
        Err(purlin_storage::Error::Moved) => Err(ReplicaError::Busy),
        Err(_) => Err(ReplicaError::Storage),
    }
}
