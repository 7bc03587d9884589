//! Reads a leader's or a follower's log for the replica audit, which compares the contents of a
//! partition's replicas. The calls may wait for the disk.

use super::{Inner, Partition, next_offset};
use bytes::Bytes;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::{AbortedTransaction, Log, Queueing};
use serde::{Deserialize, Serialize};

/// The offsets of a replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub log_start: Offset,
    /// The offset up to which this replica is compacted.
    pub compacted: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    pub log_end: Offset,
    /// Whether the cleanup policy includes `compact`.
    pub is_compacted: bool,
}

/// Why a replica cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditReadError {
    /// The cause is temporary, so the audit can retry.
    Busy(String),
    /// The log start has moved past the requested records, up to this offset.
    Overtaken(Offset),
    /// The replica cannot be audited, for the given reason.
    Unavailable(String),
}

/// Whole batches with verified checksums.
#[derive(Debug)]
pub struct Chunk {
    pub batches: Bytes,
    /// The aborted transactions that overlap these batches.
    pub aborted: Vec<AbortedTransaction>,
}

/// Access to a replica for the audit. Calls fail unless the replica is intact and in the given
/// leader epoch.
#[derive(Debug)]
pub struct AuditReads<'a> {
    partition: &'a Partition,
    epoch: LeaderEpoch,
}

impl Partition {
    /// Gives access to this replica for an audit in the leader epoch `epoch`.
    pub fn audit(&self, epoch: LeaderEpoch) -> AuditReads<'_> {
        AuditReads { partition: self, epoch }
    }
}

impl AuditReads<'_> {
    /// The offsets of the replica's log.
    pub fn position(&self) -> Result<Position, AuditReadError> {
        let inner = self.partition.lock();
        let log = inner.audited_log(self.epoch)?;
        if inner.replica.leader().is_some() && !inner.replica.knows_high_watermark() {
            return Err(AuditReadError::Busy("was just elected".to_owned()));
        }
        let high_watermark = inner.replica.high_watermark();
        Ok(Position {
            log_start: log.log_start_offset(),
            compacted: log.compaction_progress().upto(),
            last_stable: log.last_stable_offset(high_watermark),
            high_watermark,
            log_end: log.log_end_offset(),
            is_compacted: log.config().compact,
        })
    }

    /// Reads from the batch that holds `from`. The chunk is empty if no batch ends before `upto`.
    /// The caller must keep the log from being compacted meanwhile.
    pub fn read(
        &self,
        from: Offset,
        upto: Offset,
        bytes_max: usize,
    ) -> Result<Chunk, AuditReadError> {
        let plan = |log: &Log| (log.read(from, upto, bytes_max, true), log.log_dir().job_memory());
        let (plan, memory) = self.partition.lock().audited_log(self.epoch).map(plan)?;
        let read = memory.read(plan.map_err(|error| self.to_audit_error(error))?, Queueing::Wait);
        let read = read.map_err(|_| AuditReadError::Busy("waits for memory".to_owned()))?;
        let batches = read.map_err(|error| self.to_audit_error(error))?;
        let mut headers = BatchIter::new(&batches).map_while(Result::ok);
        let has_transactions = headers.any(|(header, _)| header.is_transactional());
        let aborted = {
            let inner = self.partition.lock();
            let log = inner.audited_log(self.epoch)?;
            // The log start is checked again, because a segment that was deleted during the read
            // has lost its index of aborted transactions.
            if from < log.log_start_offset() {
                return Err(AuditReadError::Overtaken(log.log_start_offset()));
            }
            let next = next_offset(&batches).filter(|_| has_transactions);
            next.map_or(Ok(Vec::new()), |next| log.segments().aborted_transactions(from, next))
        };
        Ok(Chunk { batches, aborted: aborted.map_err(|error| self.to_audit_error(error))? })
    }

    /// Converts a storage error. If it reports corruption, that is recorded for the partition.
    fn to_audit_error(&self, error: purlin_storage::Error) -> AuditReadError {
        self.partition.integrity().record_corruption(&error);
        match error {
            purlin_storage::Error::OutOfRange { requested, start, .. } if requested < start => {
                AuditReadError::Overtaken(start)
            }
            purlin_storage::Error::Moved => {
                AuditReadError::Busy("is changing its segments".to_owned())
            }
            error => AuditReadError::Unavailable(format!("cannot read its log ({error})")),
        }
    }
}

impl Inner {
    /// The log, if the replica is running, has no known corruption and is in the leader epoch
    /// `epoch`.
    fn audited_log(&self, epoch: LeaderEpoch) -> Result<&Log, AuditReadError> {
        let unavailable = |reason: &str| Err(AuditReadError::Unavailable(reason.to_owned()));
        let log = self.log.as_ref().filter(|_| self.condition.is_usable());
        match log {
            None => unavailable("is stopped"),
            Some(log) if log.corrupt_ranges().first_offset().is_some() => {
                unavailable("awaits a repair")
            }
            Some(_) if self.replica.leader_epoch() > epoch => unavailable("has another leader"),
            Some(_) if self.replica.leader_epoch() < epoch => {
                Err(AuditReadError::Busy("lags in metadata".to_owned()))
            }
            Some(log) => Ok(log),
        }
    }
}
