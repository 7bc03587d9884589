//! Holds back transaction commits while a restore point (a consistent backup of the cluster) reads
//! its offsets (decision 082).
//!
//! A *shard* is the coordinator of one partition of the transaction log. A *lagging* topic is one
//! that the restore point leaves out. A transaction is *half committed* while only some of its
//! partitions have its commit marker.
//!
//! Invariant: if [`CommitGate::resume`] returns true, no transaction of the paused shards has been
//! half committed since `pause` returned. Transactions that write to a lagging topic are exempt.

use crate::limits::backup::{DRAIN_MS_MAX, PAUSE_MS_MAX};
use crate::runtime::Runtime;
use crate::txn::record::State;
use crate::txn::{Filter, Operation, Request, Response, TxnShard};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{LeaderEpoch, PartitionIndex, ProducerId, TimestampMs};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};
use tokio::time::{Instant, sleep_until, timeout};

/// Identifies a commit by its producer and the time of its decision.
type Commit = (ProducerId, TimestampMs);

/// A gate that every decision to commit must pass, and that a restore point closes.
#[derive(Debug, Default)]
pub(super) struct CommitGate {
    /// Each decision to commit takes the read lock. A pause takes the write lock.
    lock: Arc<RwLock<()>>,
    /// While the gate is closed, the id of the restore point and the write lock.
    closed: Mutex<Option<(u64, OwnedRwLockWriteGuard<()>)>>,
    /// The last commit that the previous pause waited for. If it is still incomplete, it counts as
    /// stuck, and the next pause fails without waiting for it.
    awaited: Mutex<Option<Commit>>,
}

impl CommitGate {
    /// Waits until the gate is open. It cannot close while the returned guard lives.
    pub(super) async fn enter(&self) -> RwLockReadGuard<'_, ()> {
        self.lock.read().await
    }

    /// Closes the gate for at most `PAUSE_MS_MAX`, and waits until the decided commits of these
    /// shards are complete. Returns false, with the gate open again, if they do not complete in
    /// time.
    pub(super) async fn pause(
        self: &Arc<Self>,
        id: u64,
        runtime: &Runtime<TxnShard>,
        shards: &[(PartitionIndex, LeaderEpoch)],
        lagging: &BTreeSet<String>,
    ) -> bool {
        let stuck = self.awaited.lock().take();
        let end = Instant::now() + Duration::from_millis(PAUSE_MS_MAX);
        let may_await = |commit: Commit| {
            *self.awaited.lock() = Some(commit);
            Some(commit) != stuck
        };
        let closing = async {
            let guard = Arc::clone(&self.lock).write_owned().await;
            for (index, epoch) in shards {
                drain(runtime, *index, *epoch, lagging, &may_await).await?;
            }
            Some(guard)
        };
        let Ok(Some(guard)) = timeout(Duration::from_millis(DRAIN_MS_MAX), closing).await else {
            return false;
        };
        *self.closed.lock() = Some((id, guard));
        let gate = Arc::clone(self);
        spawn::spawn("commit pause", async move {
            sleep_until(end).await;
            gate.resume(id);
        });
        true
    }

    /// Opens the gate if the restore point `id` still keeps it closed, and returns whether it did.
    pub(super) fn resume(&self, id: u64) -> bool {
        self.closed.lock().take_if(|closed| closed.0 == id).is_some()
    }
}

/// Waits until a shard's decided commits are complete, except those that write to a `lagging`
/// topic. Returns `None` if the shard is unavailable, or `may_await` refuses a commit.
async fn drain(
    runtime: &Runtime<TxnShard>,
    index: PartitionIndex,
    epoch: LeaderEpoch,
    lagging: &BTreeSet<String>,
    may_await: &(dyn Fn(Commit) -> bool + Sync),
) -> Option<()> {
    let shard = runtime.loaded_shard(index).await.ok().filter(|shard| shard.epoch() == epoch)?;
    let filter = Arc::new(Filter {
        states: Some(vec![State::PrepareCommit]),
        producer_ids: Default::default(),
        older_than_ms: None,
    });
    'listing: loop {
        let completed = shard.effect_done();
        let listed = shard.call(Request::List(Arc::clone(&filter))).await.ok()?;
        let Response::Listed(rows) = listed else { return None };
        for (id, ..) in rows {
            let describe =
                Request::Id { id, operation: Operation::Describe, fresh: None, sender: None };
            let Response::Described(commit) = shard.call(describe).await.ok()? else { return None };
            let lags = commit
                .partitions
                .iter()
                .any(|partition| lagging.contains(partition.topic.as_str()));
            if commit.state == State::PrepareCommit && !lags {
                may_await((commit.producer_id, commit.updated)).then_some(())?;
                completed.await;
                continue 'listing;
            }
        }
        return Some(());
    }
}
