//! The state machine behind the Raft log: applies entries, publishes images, makes snapshots.
//!
//! The applied state lives in memory, and an image is an immutable view of it for the rest of the
//! node. The state store, a copy on disk, follows it in the background, only to shorten the next
//! start. A `Delta` lists what has changed between two states.

use super::super::publisher::Publisher;
use super::super::state::{Delta, Response};
use super::disk_full::DiskFullRetry;
use super::snapshots::{self, Snapshots};
use super::store::{AppliedState, Step, StoreWriter};
use super::write_timer::WriteTimer;
use crate::journal;
use crate::messages::types::{
    EngineSnapshotMeta, Entry, LogId, Membership, Snapshot, SnapshotMeta, TypeConfig,
};
use crate::state::proposal::{Extension, Proposal};
use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, StoredMembership};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::ClusterId;
use std::io;
use std::sync::Arc;

/// The state machine of one member.
#[derive(Debug, Clone)]
pub(crate) struct Machine(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    cluster_id: ClusterId,
    /// The state after the last applied entry.
    applied: Mutex<AppliedState>,
    /// Hands each new image to the rest of the node.
    publisher: Arc<Publisher>,
    /// The snapshot files on disk.
    snapshots: Arc<Snapshots>,
    /// Writes applied changes to the state store in the background.
    store: StoreWriter,
    /// Waits for space and retries when a snapshot finds the disk full.
    disk_retry: DiskFullRetry,
    /// Times the writes that openraft waits for, to detect a hung disk.
    activity: WriteTimer,
}

impl Machine {
    /// Creates a state machine from an applied state, and publishes that.
    pub(super) fn new(
        cluster_id: ClusterId,
        applied: AppliedState,
        publisher: Arc<Publisher>,
        snapshots: Arc<Snapshots>,
        store: StoreWriter,
        disk_retry: DiskFullRetry,
        activity: WriteTimer,
    ) -> Self {
        let delta = Delta::everything(&applied.state);
        publisher.publish(applied.state.clone(), applied_count(applied.last), delta);
        let applied = Mutex::new(applied);
        Self(Arc::new(Inner {
            cluster_id,
            applied,
            publisher,
            snapshots,
            store,
            disk_retry,
            activity,
        }))
    }

    /// A copy of the state after the last applied entry.
    pub(super) fn applied(&self) -> AppliedState {
        self.0.applied.lock().clone()
    }

    /// Waits until the state store has flushed everything, unless it has failed.
    pub(super) async fn flush_store(&self) {
        self.0.store.flush().await;
    }

    /// Stores and publishes a new state. Only `apply` and `install_snapshot` call it, one at a
    /// time.
    fn publish_applied(&self, after: AppliedState, delta: Delta) {
        let count = applied_count(after.last);
        let state = after.state.clone();
        *self.0.applied.lock() = after;
        self.0.publisher.publish(state, count, delta);
    }
}

/// How many entries have been applied if `last` is the last of them.
fn applied_count(last: Option<LogId>) -> u64 {
    last.map_or(0, |log_id| log_id.index + 1)
}

/// Applies one entry. It changes nothing but its arguments.
pub(super) fn apply_entry(applied: &mut AppliedState, entry: Entry, delta: &mut Delta) -> Response {
    applied.last = Some(entry.log_id);
    match entry.payload {
        EntryPayload::Blank => Response::Nothing,
        EntryPayload::Normal(proposal) => {
            proposal.apply(&mut applied.state, entry.log_id.index, delta)
        }
        EntryPayload::Membership(membership) => {
            applied.membership = StoredMembership::new(Some(entry.log_id), membership);
            Response::Nothing
        }
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let applied = self.applied();
        Ok((applied.last, applied.membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        // Work on a copy: should a command ever panic, nothing half done stays behind.
        let mut after = self.applied();
        let before = after.state.clone();
        let mut merged_delta = Delta::default();
        let mut responses = Vec::new();
        let entries: Vec<_> = entries.try_collect().await?;
        // The entries are applied without holding up the runtime's other tasks, such as Raft's,
        // because one entry can change every partition.
        spawn::in_place(|| {
            for (entry, responder) in entries {
                let mut delta = Delta::default();
                // Only the process that proposed an entry has its responder. So an event is logged
                // on one node, and not again when the entry is replayed.
                let logs_events = responder.is_some()
                    && matches!(
                        entry.payload,
                        EntryPayload::Normal(Proposal::Extension(Extension::Caused(..)))
                    );
                let last_event = logs_events.then(|| after.state.history().latest());
                let response = apply_entry(&mut after, entry, &mut delta);
                if let Some(last_event) = last_event {
                    for (_, event) in after.state.history().after(last_event) {
                        journal::log(event);
                    }
                }
                responses.extend(responder.map(|responder| (responder, response)));
                merged_delta.merge(delta);
            }
        });
        self.publish_applied(after.clone(), merged_delta.clone());
        self.0.store.write(Step { before, delta: merged_delta, after }).await;
        // Responses go out last, because a proposer reads the image as soon as it has its response.
        for (responder, response) in responses {
            responder.send(response);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &EngineSnapshotMeta,
        payload: Vec<u8>,
    ) -> io::Result<()> {
        let meta = SnapshotMeta::from(meta.clone());
        let payload = Arc::new(payload);
        // The timer that detects a hung disk also covers saving the snapshot, because the Raft
        // log's next write waits for that.
        let write = self.0.activity.begin();
        let state = self.0.disk_retry.wait_for("a snapshot of the controller's", || {
            let inner = Arc::clone(&self.0);
            let meta = meta.clone();
            let payload = Arc::clone(&payload);
            blocking(move || {
                let state = snapshots::decode(inner.cluster_id, &payload);
                let state = state.map_err(io::Error::other)?;
                inner.snapshots.save(&meta, &payload)?;
                Ok(state)
            })
        });
        let mut state = state.await?;
        drop(write);
        let earlier = self.applied().state;
        // Users may have open sessions on this node, and a snapshot does not say whether a user was
        // deleted and created again. So this notes which users are still the same accounts.
        state.continue_accounts(&earlier);
        let delta = Delta::between(&earlier, &state);
        let membership = meta.last_membership.clone();
        let after = AppliedState { last: meta.last_log_id, membership, state };
        self.publish_applied(after.clone(), delta);
        self.0.store.reset(after).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let inner = Arc::clone(&self.0);
        let newest = blocking(move || inner.snapshots.newest().map_err(io::Error::other)).await?;
        Ok(newest.map(|(meta, payload)| meta.with_payload(payload)))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let applied = self.applied();
        let built = self.0.disk_retry.wait_for("a snapshot", || {
            let inner = Arc::clone(&self.0);
            let applied = applied.clone();
            blocking(move || {
                let meta = applied.snapshot_meta();
                let payload = snapshots::encode(inner.cluster_id, &applied.state);
                inner.snapshots.save(&meta, &payload)?;
                Ok((meta, payload))
            })
        });
        let (meta, payload) = built.await?;
        // Flushing the store now saves the next start from replaying these entries.
        self.flush_store().await;
        Ok(meta.with_payload(payload))
    }
}

impl AppliedState {
    /// The metadata of a snapshot of this state.
    pub(super) fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta::new(self.last, self.membership.clone())
    }
}

/// Runs disk writes and large encodings outside the runtime's workers.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
