//! A replica's side of an audit, in which the leader compares digests of the replicas' logs. An
//! audit's session pauses compaction (the cleaner) of the partition. These functions take the
//! partition's lock, and wait for the disk.

use super::messages::{AuditId, Call, CallResult, Conclusion, Method, Response, Step, View};
use super::{Auditor, ReplicaIssue, digest};
use purlin_base::types::Offset;
use purlin_replication::partition::Partition;
use purlin_replication::partition::inspect::AuditReadError;

impl Auditor {
    /// Handles one call of the leader that runs the audit `id`.
    pub(super) fn respond(&self, id: AuditId, call: Call) -> CallResult {
        let partition = self.reconciler.table.by_id(id.topic, id.partition);
        let partition =
            partition.ok_or_else(|| AuditReadError::Unavailable("has no replica".into()));
        match call {
            Call::Open => {
                // The session is opened first, so that the cleaner is paused before the log's
                // position is read, and cannot change the log afterwards.
                self.sessions.open(id)?;
                partition?.audit(id.leader_epoch).position().map(Response::Opened)
            }
            Call::Step(step) => self.step(&*partition?, id, step),
            Call::Inspect(step) => self.inspect(&*partition?, id, step),
            Call::Close(conclusion) => {
                if self.sessions.close(id) {
                    self.conclude(&*partition?, id, conclusion)?;
                }
                Ok(Response::Closed)
            }
        }
    }

    /// Reads and hashes the next part of the log, and tells the leader how long to pause.
    fn step(&self, partition: &Partition, id: AuditId, step: Step) -> CallResult {
        let Step { method, from, upto, committed, bytes_per_second } = step;
        self.sessions.renew(id)?;
        let position = partition.audit(id.leader_epoch).position()?;
        if position.high_watermark < committed {
            return Err(AuditReadError::Busy("has not committed its latest records".to_owned()));
        }
        let read = |from, bytes_max| partition.audit(id.leader_epoch).read(from, upto, bytes_max);
        let (digest, bytes, cost) = match method {
            Method::Batches => {
                let (digest, bytes) = digest::hash_batches(&read, from..upto)?;
                (Some(digest), bytes, bytes)
            }
            Method::Keys { scan: number } => {
                let mut scan = self.sessions.take_scan(id, number, from..upto)?;
                let stepped = scan.step(&read);
                let digest = scan.digest();
                self.sessions.put_scan(id, number, scan);
                let (bytes, cost) = stepped?;
                (digest, bytes, cost)
            }
        };
        // The session is checked again, because the cleaner could have changed what was read if the
        // session expired meanwhile.
        self.sessions.renew(id)?;
        self.counts.bytes.add(bytes);
        // `is_stable` ignores an open transaction that began before the range or the log start. A
        // replica that was copied after the transaction's records were deleted cannot know of the
        // transaction, and would seem to differ.
        let deleted = from.max(position.log_start);
        let began_earlier = deleted > Offset::ZERO && position.last_stable <= deleted;
        let is_stable = position.last_stable >= upto || began_earlier;
        // If any replica asks for a pause of 0, the leader does not pause at all. So 0 is sent only
        // if there is no rate limit, or if the cleaner is waiting for this audit to end. Any other
        // pause is at least 1 ms.
        let pause_ms = bytes_per_second.map(|rate| self.sessions.charge(cost, rate).max(1));
        Ok(Response::Stepped {
            view: digest.map(|digest| View { digest, is_stable }),
            bytes,
            pause_ms: pause_ms.filter(|_| !self.sessions.is_cleaner_waiting(id)).unwrap_or(0),
        })
    }

    /// Tells the leader whether compaction has left gaps in the batches of the step's range.
    fn inspect(&self, partition: &Partition, id: AuditId, step: Step) -> CallResult {
        self.sessions.renew(id)?;
        let read =
            |from, bytes_max| partition.audit(id.leader_epoch).read(from, step.upto, bytes_max);
        let (is_compacted, bytes) = digest::shows_compaction(&read, step.from..step.upto)?;
        self.counts.bytes.add(bytes);
        if let Some(rate) = step.bytes_per_second {
            // The pause after the next step covers these bytes too.
            self.sessions.charge(bytes, rate);
        }
        Ok(Response::Inspected { is_compacted })
    }

    /// Records how this replica compared with the others. If most of them agree on other records,
    /// this replica is copied afresh.
    fn conclude(
        &self,
        partition: &Partition,
        id: AuditId,
        conclusion: Conclusion,
    ) -> Result<(), AuditReadError> {
        let partition_id = id.partition_id();
        match conclusion {
            Conclusion::Unknown => {}
            Conclusion::InMajority => {
                let mut issues = self.lock_issues();
                if issues.get(&partition_id) == Some(&ReplicaIssue::Disputed) {
                    issues.remove(&partition_id);
                }
            }
            Conclusion::Disputed => {
                self.lock_issues().insert(partition_id, ReplicaIssue::Disputed);
            }
            Conclusion::Outvoted => {
                // This fails if the leader epoch has changed. The replicas that outvoted this one
                // may then be gone, so its records must not be discarded.
                partition.audit(id.leader_epoch).position()?;
                let at_ms = self.reconciler.clock.monotonic_ms();
                self.lock_issues().insert(partition_id, ReplicaIssue::Outvoted { at_ms });
                self.counts.diverged.add_one();
                partition.history().copy_afresh("its records differ from those of most replicas");
            }
        }
        Ok(())
    }
}
