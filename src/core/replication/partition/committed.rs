//! The committed prefix of a replica, whatever its role: what a node without a quorum may serve.
//!
//! Invariant: except for `list_local_offset`, nothing here reports offsets above the local high
//! watermark. Another replica may have committed more, so the end of the partition is unknown.

use super::{
    Error, Inner, Isolation, ListedOffset, OffsetSpec, Partition, ReadRequest, ReadResult,
};
use crate::replica::{self, Role};
use purlin_base::env::spawn;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::Log;
use purlin_storage::compact::occupied::Audience;
use std::sync::Arc;

/// A high watermark with the leader epoch of the record before it. The epoch shows whether a log
/// still holds the same records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermark {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
}

impl Partition {
    /// Whether this node leads, and has committed everything from before its election.
    pub fn knows_high_watermark(&self) -> bool {
        self.lock().replica.knows_high_watermark()
    }

    /// As [`Self::read`] in any role, without a leader epoch check. An offset outside the committed
    /// prefix gives [`Error::NotLeader`], since another replica may hold it.
    pub fn read_known(&self, request: ReadRequest) -> Result<ReadResult, Error> {
        self.reads_for(Audience::Consumer).read_known(request)
    }

    /// As [`Self::list_offset`] in any role. A result that later records could change gives
    /// [`Error::OffsetNotAvailable`].
    pub async fn list_known_offset(
        self: &Arc<Self>,
        spec: OffsetSpec,
        isolation: Isolation,
    ) -> Result<ListedOffset, Error> {
        let partition = Arc::clone(self);
        let look_up = move || {
            let inner = partition.lock();
            let log = inner.readable_log()?;
            match spec {
                OffsetSpec::Latest | OffsetSpec::MaxTimestamp => Err(Error::OffsetNotAvailable),
                _ => Ok((inner.find_offset(log, spec, isolation)?, inner.history.evicted(log))),
            }
        };
        let local = spawn::blocking("offset without a quorum", look_up).await;
        match (spec, self.tiered().search_evicted(spec, local.ok_or(Error::NotLeader)??).await?) {
            (OffsetSpec::Timestamp(_), ListedOffset::NOTHING) => Err(Error::OffsetNotAvailable),
            (_, found) => Ok(found),
        }
    }

    /// Looks up a position in this replica's own log, for tools that compare replicas. As in Kafka,
    /// the latest is the log end offset, which makes no claim that it is committed.
    pub async fn list_local_offset(
        self: &Arc<Self>,
        spec: OffsetSpec,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<ListedOffset, Error> {
        let partition = Arc::clone(self);
        let look_up = move || {
            let inner = partition.lock();
            let log = inner.copied_log(current_leader_epoch)?;
            let found = inner.find_offset(log, spec, Isolation::ReadUncommitted)?;
            Ok(match spec {
                OffsetSpec::Latest => ListedOffset {
                    offset: log.log_end_offset(),
                    leader_epoch: inner.replica.leader_epoch(),
                    ..found
                },
                _ => found,
            })
        };
        spawn::blocking("offset of a replica", look_up).await.unwrap_or(Err(Error::NotLeader))
    }

    /// As [`Self::epoch_end_offset`] in any role; `None` unless a committed record of a later epoch
    /// proves where `epoch` ended.
    pub fn known_epoch_end(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, Error> {
        let inner = self.lock();
        let (found, end) = inner.readable_log()?.epoch_end_offset(epoch);
        Ok((found.is_known() && end < inner.replica.high_watermark()).then_some((found, end)))
    }

    /// The high watermark, unless no committed record is stored.
    pub fn watermark(&self) -> Option<Watermark> {
        let inner = self.lock();
        let log = inner.log.as_ref()?;
        let offset = inner.replica.high_watermark();
        let epoch = log.epochs().epoch_for(offset.plus(-1))?;
        (offset > log.log_start_offset()).then_some(Watermark { offset, epoch })
    }

    /// Raises the high watermark of a newly opened replica, as far as its log matches `stored`.
    pub fn restore_watermark(&self, stored: Watermark) {
        let mut inner = self.lock();
        let (Some(log), Role::Idle { epoch: LeaderEpoch::NONE }) =
            (&inner.log, inner.replica.role())
        else {
            return;
        };
        // Logs with the same epoch at an offset are equal up to that offset.
        let offset = stored.offset.min(log.log_end_offset());
        let matches = log.epochs().epoch_for(offset.plus(-1)) == Some(stored.epoch);
        if matches && offset > inner.replica.high_watermark() {
            let settings = inner.replica.settings();
            let view = inner.replica.log();
            inner.replica = replica::State::new(self.node, settings, view, offset);
        }
    }
}

impl Inner {
    pub(super) fn admit_known(&self, request: &ReadRequest) -> Result<&Log, Error> {
        let log = self.readable_log()?;
        let known = self.log_start(log)..=self.replica.high_watermark();
        known.contains(&request.offset).then_some(log).ok_or(Error::NotLeader)
    }

    fn readable_log(&self) -> Result<&Log, Error> {
        self.copied_log(LeaderEpoch::NONE)
    }
}
