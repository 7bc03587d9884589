//! Scrubbing a replica, and repairing its holes with batches from peers. A scrub reads the log to
//! verify its checksums. A hole is a range of offsets whose corrupt batches were isolated, so that
//! they are not served. A refetch is the alternative to a repair: the follower drops records and
//! fetches them again from the leader.
//!
//! Two replicas exchange a range only while both are known to be prefixes of the same leader's log,
//! so a repair never mixes two histories. Each must have matched its log against the leader's in
//! the leader epoch that the request names. Everything here is synchronous and may wait for the
//! disk.

use super::corruption::splits_records;
use super::{Error, Partition};
use crate::limits::REPAIR_READ_BYTES_MAX;
use bytes::Bytes;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use purlin_rpc::replica::{RangeRequest, ReplicaError};
use purlin_storage::{Log, Queueing, RepairJob, is_filler};

/// The bytes that opening a segment is charged against the scrub rate, so that many small logs are
/// paced too.
const SCRUB_SEGMENT_COST_BYTES: u64 = 64 * 1024;

/// Scrubs and repairs a replica. That work is cancelled once the replica stops, or needs a refetch.
#[derive(Debug)]
pub struct Repair<'a>(&'a Partition);

impl Partition {
    /// Gives access to the scrubbing and repair of this replica.
    #[must_use]
    pub fn repairs(&self) -> Repair<'_> {
        Repair(self)
    }
}

impl Repair<'_> {
    /// Verifies every segment, and isolates what is corrupt. `pace` is told the bytes that were
    /// read; it may wait, or cancel by returning false.
    ///
    /// # Errors
    /// [`Error::Storage`] if a segment cannot be opened or isolated. A replica with peers is then
    /// stopped. Bad blocks are no error: they count as corrupt.
    pub fn scrub(&self, pace: &mut dyn FnMut(u64) -> bool) -> Result<(), Error> {
        let mut next = Some(Offset::ZERO);
        while let Some(offset) = next.filter(|_| pace(SCRUB_SEGMENT_COST_BYTES)) {
            next = self.scrub_segment(offset, pace)?;
        }
        self.rebuild_txn_indexes()
    }

    /// Locates reported corruption, and repairs each hole whose batches `fetch` can get from a
    /// peer, which serves them with [`Self::read_range`]. Rebuilds corrupt transaction indexes.
    /// Returns the number of holes that were repaired.
    ///
    /// # Errors
    /// [`Error::Storage`]; the hole stays, and the repair can be repeated.
    pub fn repair(
        &self,
        fetch: &mut dyn FnMut(&RangeRequest) -> Option<Bytes>,
    ) -> Result<usize, Error> {
        let suspects =
            |log: &Log| (log.ledger().reported(), log.segments().take_suspect_segments());
        let (reported, suspect_segments) = self.0.inspect_log(suspects);
        for offset in reported.into_iter().chain(suspect_segments) {
            self.scrub_segment(offset, &mut |_| true)?;
        }
        let repaired = self.repair_holes(fetch)?;
        self.rebuild_txn_indexes().map(|()| repaired)
    }

    /// The first batches of a range, for a peer's repair. Empty if no records remain in the range.
    ///
    /// # Errors
    /// Why this replica cannot supply the range. A range that begins or ends inside a batch gives
    /// `OffsetOutOfRange`.
    pub fn read_range(&self, request: &RangeRequest) -> Result<Bytes, ReplicaError> {
        let inner = self.0.lock();
        let agrees = inner.replica.matched_epoch() == Some(request.leader_epoch);
        let log = inner.log.as_ref().filter(|_| agrees).ok_or(ReplicaError::UnknownLeaderEpoch)?;
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        let out_of_range = ReplicaError::OffsetOutOfRange { start, end };
        // The read is bounded by the log end, because one that stopped at `upto` would not show a
        // batch that reaches across `upto`.
        let plan = log.read(request.from, end, REPAIR_READ_BYTES_MAX, true).ok();
        let plan = plan.filter(|_| request.from < request.upto && request.upto <= end);
        let plan = plan.filter(|_| !inner.history.may_differ_at(request.from));
        let plan = plan.ok_or(out_of_range)?;
        // DeleteRecords may have put the log start inside a batch.
        let is_at_start = request.from <= start.max(inner.history.log_start());
        let memory = log.log_dir().job_memory();
        let leads = inner.replica.leader().is_some();
        let is_compacted = log.config().compact;
        drop(inner);
        let read = memory.read(plan, Queueing::Wait).map_err(|_| ReplicaError::Busy)?;
        let mut batches = read.map_err(|error| {
            self.0.integrity().record_corruption(&error);
            ReplicaError::Storage
        })?;
        let mut bytes = 0;
        for (header, _) in BatchIter::new(&batches).map_while(Result::ok) {
            let is_split = |bound| splits_records(bound, &header);
            if is_split(request.upto) || (is_split(request.from) && !is_at_start) {
                return Err(out_of_range);
            }
            if header.next_offset() > request.upto {
                break;
            }
            bytes += header.total_bytes();
        }
        batches.truncate(bytes);
        // A filler batch stands in for lost records. Only the leader may report records as lost.
        // What a follower has lost, another replica may still have.
        let has_loss = (batches.is_empty() && !is_compacted)
            || BatchIter::new(&batches).map_while(Result::ok).any(|(header, _)| is_filler(&header));
        if has_loss && !leads { Err(ReplicaError::Storage) } else { Ok(batches) }
    }

    /// Rebuilds the transaction indexes that failed their check.
    fn rebuild_txn_indexes(&self) -> Result<(), Error> {
        let segments = self.0.inspect_log(|log| log.segments().len());
        for _ in 0..segments {
            let rebuilt =
                self.change_log(|log| log.repairer().start_txn_rebuild()).and_then(|job| {
                    let Some(mut job) = job else { return Ok(false) };
                    job.run()?;
                    self.change_log(|log| log.repairer().finish_txn_rebuild(job)).map(|()| true)
                });
            match rebuilt {
                Ok(true) => self.0.request_flush(),
                Ok(false)
                | Err(purlin_storage::Error::Moved | purlin_storage::Error::Cancelled) => {
                    return Ok(());
                }
                Err(error @ purlin_storage::Error::Corrupt { .. }) => {
                    self.0.integrity().record_corruption(&error);
                    return Ok(());
                }
                Err(error) => return Err(self.handle_repair_failure(Offset::ZERO, error)),
            }
        }
        Ok(())
    }

    /// Handles a failed repair: a leader yields to an in-sync replica, unless it only lacked
    /// resources.
    fn handle_repair_failure(&self, from: Offset, error: purlin_storage::Error) -> Error {
        if !error.is_shortage() {
            self.0.change(|inner| inner.yield_leadership(from));
        }
        error.into()
    }

    /// Scrubs the segment that holds `offset`. Returns the base offset of the next segment.
    fn scrub_segment(
        &self,
        offset: Offset,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<Offset>, Error> {
        let Ok(mut job) = self.change_log(|log| Ok(log.repairer().start_scrub(offset))) else {
            return Ok(None);
        };
        match job.run(pace).and_then(|()| self.change_log(|log| log.repairer().finish_scrub(&job)))
        {
            Ok(()) | Err(purlin_storage::Error::Moved) => Ok(job.next()),
            Err(purlin_storage::Error::Cancelled) => Ok(None),
            Err(error) => {
                let is_fault = error.is_disk_fault() && !Mutant::ScrubReadErrorIgnored.is_active();
                if is_fault && self.0.lock().replicas.has_multiple() {
                    // The replica is stopped, because in the ISR it would count as a good copy.
                    self.0.change(|inner| inner.fail_with(&error));
                }
                Err(error.into())
            }
        }
    }

    /// Runs `step` on the log under the partition's lock, and handles any corruption or failure
    /// that it found.
    fn change_log<T>(
        &self,
        step: impl FnOnce(&mut Log) -> Result<T, purlin_storage::Error>,
    ) -> Result<T, purlin_storage::Error> {
        let mut inner = self.0.lock();
        let is_usable = inner.condition.is_usable() && !inner.condition.must_refetch();
        let log =
            inner.log.as_mut().filter(|_| is_usable).ok_or(purlin_storage::Error::Cancelled)?;
        let before = log.corrupt_ranges().all();
        let result = step(log);
        match log.failure().map(str::to_owned) {
            Some(reason) => inner.fail(&reason),
            None if log.corrupt_ranges().all() != before => inner.on_corruption_changed(),
            None => return result,
        }
        self.0.release(inner);
        result
    }

    /// Tries to repair each hole, and returns how many were repaired.
    fn repair_holes(
        &self,
        fetch: &mut dyn FnMut(&RangeRequest) -> Option<Bytes>,
    ) -> Result<usize, Error> {
        let (holes, epoch) = {
            let mut inner = self.0.lock();
            if !inner.repairs_in_place() {
                // This replica cannot repair holes now, so the response to its corruption is
                // decided again. Its role or its compaction bounds may have changed since the
                // corruption was found.
                inner.on_corruption_changed();
                self.0.release(inner);
                return Ok(0);
            }
            match inner.log.as_ref().zip(inner.replica.matched_epoch()) {
                Some((log, epoch)) => (log.corrupt_ranges().holes().collect::<Vec<_>>(), epoch),
                None => return Ok(0),
            }
        };
        let mut fetch = |request: &RangeRequest| self.fetch_unless_split(request, fetch);
        let mut repaired = 0;
        for hole in holes {
            let request = RangeRequest::new(
                self.0.topic_id,
                self.0.name.partition,
                epoch,
                hole.from..hole.upto,
            );
            let Some(batches) = fetch(&request) else {
                self.resign_if_hole_blocks_commits(hole);
                continue;
            };
            match self.repair_hole(request, batches, &mut fetch) {
                Ok(()) => repaired += 1,
                Err(purlin_storage::Error::Moved | purlin_storage::Error::Cancelled) => {}
                Err(error) => return Err(self.handle_repair_failure(hole.from, error)),
            }
        }
        Ok(repaired)
    }

    /// Fetches a range, or begins a refetch if the range may end inside a batch of the leader.
    ///
    /// A follower's corrupt batches may be from an epoch that the leader's log does not have, so
    /// the leader's batches may end at other offsets. Only an intact batch after the hole proves
    /// that the hole ends where one of them does. An empty response proves nothing, because a peer
    /// that runs release 0.1.4 also sends one for a range that ends inside a batch.
    fn fetch_unless_split(
        &self,
        request: &RangeRequest,
        fetch: &mut dyn FnMut(&RangeRequest) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let batches = fetch(request);
        let has_batches = batches.as_ref().is_some_and(|batches| !batches.is_empty());
        if has_batches || self.0.lock().replica.follower().is_none() {
            return batches;
        }
        let (upto, log_end) = self.0.inspect_log(|log| {
            (log.corrupt_ranges().end_of_holes(request.upto), log.log_end_offset())
        });
        let RangeRequest { topic_id, partition, leader_epoch, from, .. } = *request;
        let wider = if upto > request.upto {
            fetch(&RangeRequest::new(topic_id, partition, leader_epoch, from..upto))?
        } else {
            batches.clone()?
        };
        let is_split = BatchIter::new(&wider)
            .map_while(Result::ok)
            .any(|(header, _)| splits_records(request.upto, &header));
        let is_unproven = wider.is_empty() && upto >= log_end;
        if !is_split && !is_unproven {
            return batches;
        }
        self.0.change(|inner| {
            let has_hole = inner
                .log
                .as_ref()
                .is_some_and(|log| log.corrupt_ranges().end_of_holes(from) >= request.upto);
            if has_hole && inner.replica.matched_epoch() == Some(leader_epoch) {
                inner.refetch_misaligned_batches(from);
            }
        });
        None
    }

    /// Repairs the hole that `request` names. `first` has the batches that were already fetched for
    /// it.
    fn repair_hole(
        &self,
        mut request: RangeRequest,
        first: Bytes,
        fetch: &mut dyn FnMut(&RangeRequest) -> Option<Bytes>,
    ) -> Result<(), purlin_storage::Error> {
        let mut job: RepairJob =
            self.change_log(|log| log.repairer().start_repair(request.from))?;
        // The leader epoch is checked once, in case the log was truncated before the job started.
        // The job itself notices any later truncation.
        if self.0.leader_epoch() != request.leader_epoch {
            return Err(purlin_storage::Error::Moved);
        }
        if job.wanted() == Some(request.from..request.upto) {
            job.add(&first)?;
        }
        while let Some(wanted) = job.wanted() {
            (request.from, request.upto) = (wanted.start, wanted.end);
            job.add(&fetch(&request).ok_or(purlin_storage::Error::Cancelled)?)?;
        }
        job.copy_rest()?;
        self.change_log(|log| log.repairer().finish_repair(job))
    }

    /// Resigns if the electable followers are all stuck before the end of this hole. They cannot
    /// copy past it, so nothing more would be committed.
    fn resign_if_hole_blocks_commits(&self, hole: purlin_storage::CorruptRange) {
        let mut inner = self.0.lock();
        let Some(leader) = inner.replica.leader() else { return };
        // An electable replica has every committed record. If its log ends before the hole does,
        // the rest of the hole is uncommitted.
        let high_watermark = inner.replica.high_watermark();
        let is_sole_isr_member = leader.isr().len() == 1;
        let electable = if is_sole_isr_member { inner.replicas.elr() } else { leader.isr() };
        let ends: Vec<_> = leader
            .followers()
            .filter(|(node, progress)| electable.contains(node) && progress.broker_epoch.is_some())
            .filter_map(|(_, progress)| progress.end)
            .collect();
        let is_stuck = |end: &Offset| (high_watermark..hole.upto).contains(end);
        // A mutant is a deliberate bug that tests can turn on.
        let keeps_leadership = Mutant::DamagedTailOutranks.is_active()
            && (is_sole_isr_member || hole.upto <= leader.epoch_start());
        if keeps_leadership || ends.is_empty() || !ends.iter().all(is_stuck) {
            return;
        }
        inner.resign(hole.from);
        self.0.release(inner);
    }
}
