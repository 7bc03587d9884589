//! Consumers' reads. Records in the tail cache or the page cache are returned at once. Others are
//! read from the disk outside the async workers.

use super::tiers::Admit;
use super::{Error, Inner, Partition};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, ProducerId};
use purlin_storage::compact::occupied::{Audience, Occupied, occupied};
use purlin_storage::{Cursors, Log, Outgoing, ReadPlan};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// What a consumer may see of transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Everything below the high watermark.
    ReadUncommitted,
    /// Everything below the last stable offset, with the list of aborted transactions.
    ReadCommitted,
}

impl Isolation {
    /// Reads the byte on the wire. Anything but 1 reads uncommitted, as in Kafka.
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
    /// The records are on disk, and [`Partition::load`] reads them.
    Cold(ReadPlan),
}

impl Records {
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
    /// Copies cached batches into one buffer, which is not done under the partition's lock.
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
    /// As [`Self::read`], from a leader or from a follower (KIP-392). A follower serves what it
    /// knows to be committed.
    ///
    /// # Errors
    /// As [`Self::read`]; on a follower, [`Error::OffsetNotAvailable`] above its high watermark:
    /// the leader may well have that offset, so it is not out of range.
    pub fn read_from_any(&self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.reads_for(Audience::Consumer).read_from_any(request)
    }

    pub fn reads_for(&self, audience: Audience) -> Reads<'_> {
        Reads { partition: self, audience, cursors: None }
    }

    /// As [`Self::epoch_end_offset`], of this replica's own log, leader or not (KIP-392).
    ///
    /// # Errors
    /// As [`Self::epoch_end_offset`].
    pub fn epoch_end_offset_from_any(
        &self,
        current_leader_epoch: LeaderEpoch,
        requested_epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), Error> {
        let inner = self.lock();
        if inner.replica.follower().is_none() {
            drop(inner);
            return self.epoch_end_offset(current_leader_epoch, requested_epoch);
        }
        Ok(inner.copied_log(current_leader_epoch)?.epoch_end_offset(requested_epoch))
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
        let inner = self.lock();
        let leader = inner.replica.leader()?;
        let is_near = |node: NodeId| racks.get(&node).is_some_and(|its| its == rack);
        if rack.is_empty() || is_near(self.node) || offset < inner.replica.log().start {
            return None;
        }
        let near = leader.followers().filter_map(|(node, progress)| {
            let usable = is_near(node)
                && leader.isr().contains(&node)
                && progress.broker_epoch.is_some()
                && progress.end.is_some_and(|end| end >= offset);
            usable.then_some((progress.end, Reverse(node)))
        });
        near.max().map(|(_, Reverse(node))| node)
    }

    /// Reads whole batches from `request.offset` on. Never waits for the disk's contents: what is
    /// not in the tail cache comes back as [`Records::Cold`]. Records of the remote tier are
    /// missing until they are downloaded, which wakes the watchers.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::FencedEpoch`], [`Error::UnknownEpoch`], [`Error::Storage`],
    /// and [`Error::OffsetOutOfRange`] only below the log start or above the log end. Between high
    /// watermark and log end the response is empty.
    pub fn read(&self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.reads_for(Audience::Consumer).read(request)
    }

    /// The bytes of a read, from the disk if need be; checksums are verified there. Empty when
    /// the records were deleted meanwhile: the next read finds the log as it is then.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for corrupt bytes, which are never served; [`Error::Storage`] when the
    /// disk does not read.
    pub async fn load(&self, records: Records) -> Result<Bytes, Error> {
        self.reads_for(Audience::Consumer).load(records).await
    }

    /// Executes a plan on a blocking thread, and returns it with its batches.
    async fn load_cold(&self, plan: ReadPlan) -> Result<(ReadPlan, Bytes), Error> {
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
                self.integrity().read_failed(&error);
                Err(error.into())
            }
        }
    }
}

/// A partition's reads on behalf of one `Audience`, which decides how batches without records are
/// treated.
#[derive(Debug, Clone, Copy)]
pub struct Reads<'a> {
    partition: &'a Partition,
    audience: Audience,
    /// Set for a reader that takes its records in parts.
    cursors: Option<&'a Cursors>,
}

impl<'a> Reads<'a> {
    /// For a connection that can send records in parts, if there is one. Cached batches then come
    /// back as [`Records::Cold`] too, unless there is only one, and [`Self::load_parts`] shares
    /// them.
    #[must_use]
    pub fn in_parts(self, cursors: Option<&'a Cursors>) -> Self {
        Self { cursors, ..self }
    }

    /// As [`Partition::read`].
    pub fn read(self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.read_tiers(Inner::admit_led, request)
    }

    /// As [`Partition::read_from_any`].
    pub fn read_from_any(self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.read_tiers(Inner::admit_any, request)
    }

    /// As [`Partition::read_known`].
    pub fn read_known(self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.read_tiers(Inner::admit_known, request)
    }

    fn read_tiers(self, admit: Admit, request: ReadRequest) -> Result<ReadResult, Error> {
        let (response, _) = self.partition.tiered().read_tiers(admit, request, self.audience)?;
        Ok(if self.cursors.is_some() { response } else { response.joined() })
    }

    /// As [`Self::load`], but avoids copies: batches in the tail cache are shared, and those in the
    /// page cache are streamed.
    pub async fn load_parts(self, records: Records) -> Result<Outgoing, Error> {
        if let (Records::Cold(plan), Some(cursors)) = (&records, self.cursors) {
            if let Some(shared) = plan.share() {
                return Ok(shared);
            }
            if !self.partition.ahead.expects(plan)
                && let Some(streamed) = plan.stream(cursors)
            {
                purlin_storage::yield_for(streamed.first.len()).await;
                return Ok(streamed);
            }
        }
        self.load(records).await.map(Outgoing::from)
    }

    /// As [`Partition::load`].
    pub async fn load(self, records: Records) -> Result<Bytes, Error> {
        let Self { partition, audience, cursors } = self;
        let mut plan = match records {
            Records::Ready(bytes) => return Ok(bytes),
            Records::Cold(plan) => plan,
        };
        let mut without_records = Bytes::new();
        loop {
            let (done, bytes) = match partition.ahead.take(&plan).await {
                Some(bytes) => (plan, bytes),
                None => partition.load_cold(plan).await?,
            };
            let (bytes, next) = match occupied(&bytes, audience) {
                Occupied::None { last, next } => (last, next),
                Occupied::Some { batches, next } => {
                    partition.read_ahead(&done, next, cursors.is_some());
                    return Ok(batches);
                }
                Occupied::Nothing => return Ok(without_records),
            };
            let further = {
                let inner = partition.lock();
                let log = inner.log.as_ref().filter(|log| next >= log.log_start_offset());
                log.and_then(|log| done.read_on(log, next))
            };
            match further {
                Some(further) => (plan, without_records) = (further, bytes),
                None => return Ok(bytes),
            }
        }
    }
}

/// The offset after the last of these batches.
pub fn next_offset(batches: &Bytes) -> Option<Offset> {
    BatchIter::new(batches).map_while(Result::ok).last().map(|(header, _)| header.next_offset())
}

impl Inner {
    pub(super) fn admit_led(&self, request: &ReadRequest) -> Result<&Log, Error> {
        let log = self.led_log(request.current_leader_epoch)?;
        let start = self.log_start(log);
        let end = log.log_end_offset();
        if request.offset < start || request.offset > end {
            return Err(Error::OffsetOutOfRange { requested: request.offset, start, end });
        }
        Ok(log)
    }

    fn admit_any(&self, request: &ReadRequest) -> Result<&Log, Error> {
        if self.replica.follower().is_none() {
            return self.admit_led(request);
        }
        let log = self.copied_log(request.current_leader_epoch)?;
        let start = self.log_start(log);
        let end = log.log_end_offset();
        // A follower can hear of an eviction before it hears that the tier has those records.
        let is_decided = request.offset < self.history.bounds().start();
        if request.offset < start && is_decided {
            return Err(Error::OffsetOutOfRange { requested: request.offset, start, end });
        }
        // A follower may also not have heard yet that remote records are deleted.
        if request.offset < log.log_start_offset() {
            return Err(Error::NotLeader);
        }
        if request.offset > self.replica.high_watermark() {
            return Err(Error::OffsetNotAvailable);
        }
        Ok(log)
    }

    /// Reads below the high watermark. Several cached batches are returned as a plan, so that they
    /// are not copied under the lock.
    pub(super) fn read(
        &self,
        log: &Log,
        request: ReadRequest,
        audience: Audience,
    ) -> Result<ReadResult, Error> {
        let high_watermark = self.replica.high_watermark();
        let last_stable_offset = log.last_stable_offset(high_watermark);
        let mut upto = match request.isolation {
            _ if Mutant::ReadBeyondHighWatermark.is_active() => log.log_end_offset(),
            Isolation::ReadUncommitted => high_watermark,
            Isolation::ReadCommitted => last_stable_offset,
        };
        let records = if request.offset >= upto {
            Records::Ready(Bytes::new())
        } else {
            let mut plan =
                log.read(request.offset, upto, request.bytes_max, request.at_least_one)?;
            let mut without_records = Bytes::new();
            loop {
                if let Some(next) = plan.shareable_upto() {
                    upto = next;
                    break Records::Cold(plan);
                }
                let Some(bytes) = plan.bytes_if_cached() else { break Records::Cold(plan) };
                let (bytes, next) = match occupied(&bytes, audience) {
                    Occupied::None { last, next } => (last, next),
                    Occupied::Some { batches, .. } => break Records::Ready(batches),
                    Occupied::Nothing => break Records::Ready(without_records),
                };
                match plan.read_on(log, next) {
                    Some(further) => (plan, without_records) = (further, bytes),
                    None => break Records::Ready(bytes),
                }
            }
        };
        // Later transactions are listed by the fetch that returns their records.
        let upto = match &records {
            Records::Ready(bytes) => next_offset(bytes).unwrap_or(upto),
            Records::Cold(_) => upto,
        };
        let aborted = match request.isolation {
            Isolation::ReadUncommitted => None,
            Isolation::ReadCommitted if records.is_empty() => Some(Vec::new()),
            Isolation::ReadCommitted if !log.segments().has_txn_index_from(request.offset) => {
                Some(Vec::new())
            }
            Isolation::ReadCommitted => Some(
                spawn::in_place(|| log.aborted_transactions(request.offset, upto))?
                    .into_iter()
                    .map(|aborted| (aborted.producer_id, aborted.first_offset))
                    .collect(),
            ),
        };
        Ok(ReadResult {
            records,
            high_watermark,
            last_stable_offset,
            log_start_offset: self.log_start(log),
            aborted,
            leader_epoch: self.replica.leader_epoch(),
        })
    }

    /// The log in any role, if this replica agrees with the caller about the leader epoch
    /// (KIP-320).
    pub(super) fn copied_log(&self, current_leader_epoch: LeaderEpoch) -> Result<&Log, Error> {
        match self.check_leader(current_leader_epoch) {
            Ok(()) | Err(Error::NotLeader) => {}
            Err(error) => return Err(error),
        }
        self.log.as_ref().filter(|_| !self.condition.is_ending()).ok_or(Error::NotLeader)
    }
}
