//! Serves consumers' reads. Records in the tail cache (the newest batches, kept in memory) or the
//! page cache are returned at once. Others are read from the disk outside the async workers.
//!
//! A node that cannot reach the metadata quorum serves only the prefix that it knows to be
//! committed: [`Reads::read_committed_prefix`].

use super::read_ahead::READ_AHEAD_MS_MAX;
use super::tiers::ReadCheck;
use super::{Error, Inner, Partition};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::{LeaderEpoch, Offset, ProducerId};
use purlin_storage::compact::empty_batches::{ReaderKind, VisibleBatches, without_empty_batches};
use purlin_storage::{Cursors, Log, OutgoingRecords, ReadPlan};
use std::time::Duration;
use tokio::sync::oneshot;

/// What a consumer may see of transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Everything below the high watermark.
    ReadUncommitted,
    /// Everything below the last stable offset, with the list of aborted transactions.
    ReadCommitted,
}

impl Isolation {
    /// Parses the isolation level of a request. Anything but 1 reads uncommitted, as in Kafka.
    #[must_use]
    pub fn from_wire(level: i8) -> Self {
        if level == 1 { Self::ReadCommitted } else { Self::ReadUncommitted }
    }
}

/// One consumer's read.
#[derive(Debug, Clone, Copy)]
pub struct ReadRequest {
    /// The first offset wanted. The whole batch that holds it is returned.
    pub offset: Offset,
    /// The size limit of the response, in bytes.
    pub bytes_max: usize,
    /// Return the first batch even if it is larger than `bytes_max`.
    pub at_least_one: bool,
    /// Where to stop.
    pub isolation: Isolation,
    /// The leader epoch that the reader knows. A negative one is not checked.
    pub current_leader_epoch: LeaderEpoch,
}

/// The records of a read.
#[derive(Debug)]
pub enum Records {
    /// The records are in memory, or there are none.
    Ready(Bytes),
    /// The records have yet to be loaded, from the disk or from several cached batches, and
    /// [`Reads::load`] reads them.
    Cold(ReadPlan),
}

impl Records {
    /// Applies `limit` to records that have yet to be read from the disk.
    #[must_use]
    pub fn within(mut self, limit: &std::sync::Arc<purlin_storage::BatchLimit>) -> Self {
        if let Self::Cold(plan) = &mut self {
            plan.set_limit(limit);
        }
        self
    }

    /// Whether the read is known to have no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Ready(bytes) if bytes.is_empty())
    }
}

/// What a read found.
#[derive(Debug)]
pub struct ReadResult {
    /// The batches; empty when nothing is readable at the offset yet.
    pub records: Records,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// For [`Isolation::ReadCommitted`]: aborted transactions that overlap what is returned, by
    /// their first offset. `None` for [`Isolation::ReadUncommitted`].
    pub aborted: Option<Vec<(ProducerId, Offset)>>,
    /// The epoch in which this node leads.
    pub leader_epoch: LeaderEpoch,
}

impl ReadResult {
    /// Copies cached batches into one buffer. It is a separate call so that the copy happens after
    /// the partition's lock is released.
    pub(super) fn joined(mut self) -> Self {
        if let Records::Cold(plan) = &self.records
            && let Some(batches) = plan.bytes_if_cached()
        {
            self.records = Records::Ready(batches);
        }
        self
    }
}

impl Partition {
    /// Gives access to the partition as consumers read it.
    #[must_use]
    pub fn reads(&self) -> Reads<'_> {
        self.reads_for(ReaderKind::Consumer)
    }

    /// As `reads`, for the given kind of client.
    pub fn reads_for(&self, audience: ReaderKind) -> Reads<'_> {
        Reads { partition: self, audience, cursors: None }
    }
}

/// Reads a partition for one kind of client, the `audience`. The kind decides which empty batches
/// the client gets.
#[derive(Debug, Clone, Copy)]
pub struct Reads<'a> {
    partition: &'a Partition,
    audience: ReaderKind,
    /// The connection's state for streaming records. It is set if the response can be sent in
    /// several parts instead of one buffer.
    cursors: Option<&'a Cursors>,
}

impl<'a> Reads<'a> {
    /// Reads for a connection that can send records in parts, if `cursors` is set. Cached batches
    /// then come back as [`Records::Cold`] too, unless there is only one, and [`Self::load_parts`]
    /// returns them without a copy.
    #[must_use]
    pub fn in_parts(self, cursors: Option<&'a Cursors>) -> Self {
        Self { cursors, ..self }
    }

    /// Reads whole batches from `request.offset` on. Never waits for the disk's contents: what is
    /// not in the tail cache comes back as [`Records::Cold`]. Records of the remote tier are
    /// missing until they are downloaded, and the end of the download wakes the fetches that wait
    /// for this partition.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::FencedEpoch`], [`Error::UnknownEpoch`], [`Error::Storage`],
    /// and [`Error::OffsetOutOfRange`] only below the log start or above the log end. Between high
    /// watermark and log end the response is empty.
    pub fn read(self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.read_tiers(Inner::check_leader_read, request)
    }

    /// As [`Self::read`], from a leader or from a follower (KIP-392). A follower serves what it
    /// knows to be committed.
    ///
    /// # Errors
    /// As [`Self::read`]; on a follower, [`Error::OffsetNotAvailable`] above its high watermark:
    /// the leader may well have that offset, so it is not out of range.
    pub fn read_from_any(self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.read_tiers(Inner::check_replica_read, request)
    }

    /// As [`Self::read`] in any role, without a leader epoch check. An offset outside the committed
    /// prefix gives [`Error::NotLeader`], since another replica may hold it.
    pub fn read_committed_prefix(self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.read_tiers(Inner::check_committed_read, request)
    }

    /// Reads from the local log or the remote tier, once `check_read` has accepted the request.
    fn read_tiers(self, check_read: ReadCheck, request: ReadRequest) -> Result<ReadResult, Error> {
        let (response, _) =
            self.partition.tiered().read_tiers(check_read, request, self.audience)?;
        Ok(if self.cursors.is_some() { response } else { response.joined() })
    }

    /// As [`Self::load`], but avoids copies: batches in the tail cache are shared, and those in the
    /// page cache are streamed.
    pub async fn load_parts(self, records: Records) -> Result<OutgoingRecords, Error> {
        if let (Records::Cold(plan), Some(cursors)) = (&records, self.cursors) {
            if let Some(shared) = plan.share() {
                return Ok(shared);
            }
            if !self.partition.read_ahead.has_pending(plan)
                && let Some(streamed) = plan.stream(cursors)
            {
                purlin_storage::yield_for_bytes(streamed.first.len()).await;
                return Ok(streamed);
            }
        }
        self.load(records).await.map(OutgoingRecords::from)
    }

    /// The bytes of a read, from the disk if need be; checksums are verified there. Empty when
    /// the records were deleted meanwhile: the next read finds the log as it is then.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for corrupt bytes, which are never served; [`Error::Storage`] when the
    /// disk does not read.
    pub async fn load(self, records: Records) -> Result<Bytes, Error> {
        let Self { partition, audience, cursors } = self;
        let mut plan = match records {
            Records::Ready(bytes) => return Ok(bytes),
            Records::Cold(plan) => plan,
        };
        // The loop skips batches that have no records. This keeps the last skipped one, which is
        // sent to advance the reader if no later batch follows.
        let mut without_records = Bytes::new();
        loop {
            let (finished_plan, bytes) = match partition.read_ahead.take(&plan).await {
                Some(bytes) => (plan, bytes),
                None => self.load_cold(plan).await?,
            };
            let (bytes, next) = match without_empty_batches(&bytes, audience) {
                VisibleBatches::None { last, next } => (last, next),
                VisibleBatches::Some { batches, next } => {
                    self.read_ahead(&finished_plan, next, cursors.is_some());
                    return Ok(batches);
                }
                VisibleBatches::Nothing => return Ok(without_records),
            };
            let next_plan = {
                let inner = partition.lock();
                let log = inner.log.as_ref().filter(|log| next >= log.log_start_offset());
                log.and_then(|log| finished_plan.continued_from(log, next))
            };
            match next_plan {
                Some(next_plan) => (plan, without_records) = (next_plan, bytes),
                None => return Ok(bytes),
            }
        }
    }

    /// Executes a plan on a blocking thread, and returns it with its batches.
    async fn load_cold(self, plan: ReadPlan) -> Result<(ReadPlan, Bytes), Error> {
        let read = move || {
            let result = plan.execute();
            (plan, result)
        };
        let Some((plan, result)) = spawn::blocking("cold read", read).await else {
            return Err(Error::NotLeader);
        };
        match result {
            Ok(bytes) => Ok((plan, bytes)),
            Err(purlin_storage::Error::Moved) => Ok((plan, Bytes::new())),
            Err(error) => {
                self.partition.integrity().read_failed(&error);
                Err(error.into())
            }
        }
    }

    /// Starts reading from `next` in the background, if `finished_plan` continued the previous
    /// read. With `may_stream`, records that can be streamed from the page cache are not read
    /// ahead.
    fn read_ahead(self, finished_plan: &ReadPlan, next: Offset, may_stream: bool) {
        if !self.partition.read_ahead.note_read(finished_plan.from(), next) {
            return;
        }
        let plan =
            self.partition.lock().log.as_ref().and_then(|log| finished_plan.ahead(log, next));
        let Some(plan) = plan.filter(|plan| !(may_stream && plan.can_stream())) else { return };
        let (sender, piece) = oneshot::channel();
        self.partition.read_ahead.set_pending(next, piece);
        let weak_self = self.partition.weak_self.clone();
        // The task needs no handle, because it ends by itself after a bounded wait.
        drop(spawn::spawn("read ahead", async move {
            let piece = spawn::blocking("read ahead", move || plan.execute()).await.flatten();
            if let Some(piece) = piece
                && sender.send(piece).is_ok()
            {
                tokio::time::sleep(Duration::from_millis(READ_AHEAD_MS_MAX)).await;
                if let Some(partition) = weak_self.upgrade() {
                    partition.read_ahead.discard(next);
                }
            }
        }));
    }
}

/// The offset after the last of these batches.
pub fn next_offset(batches: &Bytes) -> Option<Offset> {
    BatchIter::new(batches).map_while(Result::ok).last().map(|(header, _)| header.next_offset())
}

impl Inner {
    /// Returns the log if this replica leads, and the requested offset is within the log.
    pub(super) fn check_leader_read(&self, request: &ReadRequest) -> Result<&Log, Error> {
        let log = self.leader_log(request.current_leader_epoch)?;
        let start = self.visible(log).log_start();
        let end = log.log_end_offset();
        if request.offset < start || request.offset > end {
            return Err(Error::OffsetOutOfRange { requested: request.offset, start, end });
        }
        Ok(log)
    }

    /// As `check_leader_read`, but a follower also serves its local, committed offsets.
    fn check_replica_read(&self, request: &ReadRequest) -> Result<&Log, Error> {
        if self.replica.follower().is_none() {
            return self.check_leader_read(request);
        }
        let log = self.replica_log(request.current_leader_epoch)?;
        let start = self.visible(log).log_start();
        let end = log.log_end_offset();
        // An offset is out of range only if the metadata says that it is deleted. A follower can
        // drop its local copy of records before it learns that the remote tier has them.
        let is_decided = request.offset < self.history.bounds().start();
        if request.offset < start && is_decided {
            return Err(Error::OffsetOutOfRange { requested: request.offset, start, end });
        }
        // Reads below the local log are left to the leader, because a follower may not have learnt
        // yet that remote records are deleted.
        if request.offset < log.log_start_offset() {
            return Err(Error::NotLeader);
        }
        if request.offset > self.replica.high_watermark() {
            return Err(Error::OffsetNotAvailable);
        }
        Ok(log)
    }

    /// The log in any role, if this replica agrees with the caller about the leader epoch
    /// (KIP-320).
    pub(super) fn replica_log(&self, current_leader_epoch: LeaderEpoch) -> Result<&Log, Error> {
        match self.check_leader(current_leader_epoch) {
            Ok(()) | Err(Error::NotLeader) => {}
            Err(error) => return Err(error),
        }
        self.log.as_ref().filter(|_| !self.condition.is_closing()).ok_or(Error::NotLeader)
    }

    /// Returns the log in any role, if the offset is between its start and the high watermark.
    fn check_committed_read(&self, request: &ReadRequest) -> Result<&Log, Error> {
        let log = self.readable_log()?;
        let committed = self.visible(log).log_start()..=self.replica.high_watermark();
        committed.contains(&request.offset).then_some(log).ok_or(Error::NotLeader)
    }

    /// The log in any role, without a check of the leader epoch.
    pub(super) fn readable_log(&self) -> Result<&Log, Error> {
        self.replica_log(LeaderEpoch::NONE)
    }
}
