//! Rebuilds a coordinator's state (a shard) by replaying its partition of an internal topic.
//!
//! Invariant: everything that any earlier coordinator may have acknowledged is read. Those records
//! were committed, and a new leader's log has all committed records. The load waits until the high
//! watermark reaches the log end, so that it can read them all.

use super::batch::{Malformed, unpack};
use crate::limits::GROUP_STALLED_CHECK_MS;
use crate::machine::Machine;
use purlin_base::env::spawn;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_replication::partition::{self, Isolation, Partition, ReadRequest, Records};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Bytes of a shard's log that are read at once when it is loaded.
const GROUP_LOAD_BYTES: usize = 4 * 1024 * 1024;

/// Why the state could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The partition could not be read, or this node no longer leads it.
    #[error(transparent)]
    Partition(#[from] partition::Error),
    /// A bug in Purlin, which is logged.
    #[error("the records could not be replayed")]
    Replay,
    /// A record cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The bytes at this offset are not a valid batch.
    #[error("no batch can be read at offset {0}")]
    Unreadable(Offset),
}

/// Replays the whole log into `machine`, as the leader of `epoch`.
pub(crate) async fn load<M: Machine>(
    partition: &Arc<Partition>,
    epoch: LeaderEpoch,
    mut machine: M,
) -> Result<M, Error> {
    let end = wait_for_committed_end(partition, epoch).await?;
    // A `Mutant` is a bug that tests inject, to check that they find it.
    if Mutant::GroupsServedUnread.is_active() {
        return Ok(machine);
    }
    let mut next = partition.offsets()?.log_start;
    let mut was_replaced = false;
    while next < end {
        let response = partition.reads().read(ReadRequest {
            offset: next,
            bytes_max: GROUP_LOAD_BYTES,
            at_least_one: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: epoch,
        })?;
        let nothing_left =
            matches!(response.records, Records::Ready(_)) && response.records.is_empty();
        if nothing_left {
            // Compaction has removed all remaining records.
            break;
        }
        let batches = partition.reads().load(response.records).await?;
        let replay = move || {
            let next = unpack(&batches, |entry| machine.replay(entry));
            (machine, next)
        };
        let replayed = spawn::blocking("coordinator load", replay).await.ok_or(Error::Replay)?;
        machine = replayed.0;
        match replayed.1? {
            Some(after) => {
                next = after;
                was_replaced = false;
            }
            None if was_replaced => return Err(Error::Unreadable(next)),
            // The read gave no whole batch. It is retried once, because the log cleaner may have
            // replaced the segment meanwhile.
            None => was_replaced = true,
        }
    }
    Ok(machine)
}

/// Waits until the whole log is known to be committed, and returns its end offset.
async fn wait_for_committed_end(
    partition: &Partition,
    epoch: LeaderEpoch,
) -> Result<Offset, Error> {
    let wake = Arc::new(Notify::new());
    let _watch = partition.watch(Arc::clone(&wake));
    loop {
        match partition.leadership() {
            Some((current_epoch, _)) if current_epoch == epoch => {}
            _ => return Err(partition::Error::NotLeader.into()),
        }
        let offsets = partition.offsets()?;
        if offsets.high_watermark >= offsets.log_end {
            return Ok(offsets.log_end);
        }
        let check_interval = Duration::from_millis(GROUP_STALLED_CHECK_MS);
        let _ = tokio::time::timeout(check_interval, wake.notified()).await;
    }
}
