//! Batches the changes of log bounds from all tiered partitions of a node into shared entries of
//! the metadata's Raft log. A partition's *bounds* are its start offsets, and the pointer to its
//! manifest (the list of its uploaded data) in the bucket. An *advance* is one change of them.

use super::{Error, Proposal, Quorum};
use crate::limits::ROUNDS_MAX;
use purlin_metadata::limits::METADATA_PROPOSAL_TIMEOUT_MS;

use purlin_metadata::state::bounds::{Advance, AdvanceBounds};
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot};

/// The changes that one caller submits, and the channel for the result of their commit.
type Job = (Vec<Advance>, oneshot::Sender<Result<(), String>>);

/// The queue of the changes that wait to be committed.
#[derive(Debug)]
pub(super) struct CommitBatcher {
    sender: mpsc::Sender<Job>,
    jobs: Mutex<mpsc::Receiver<Job>>,
}

impl Default for CommitBatcher {
    fn default() -> Self {
        let (sender, jobs) = mpsc::channel(ROUNDS_MAX);
        Self { sender, jobs: Mutex::new(jobs) }
    }
}

impl CommitBatcher {
    /// Keeps one Raft entry in flight. The changes that arrive meanwhile form the next entry.
    pub(super) async fn run(&self, metadata: &dyn Quorum) {
        let mut jobs = self.jobs.lock().await;
        let mut batch = Vec::new();
        while jobs.recv_many(&mut batch, ROUNDS_MAX).await > 0 {
            let command: AdvanceBounds = batch.iter().flat_map(|job| &job.0).copied().collect();
            let result = metadata.commit(Proposal::Bounds(command)).await;
            batch.drain(..).for_each(|(_, done)| drop(done.send(result.clone())));
        }
    }

    /// Commits `advances`. Afterwards, this node's image of the metadata has all that was committed
    /// before the call, so an empty list serves as a read barrier.
    pub(super) async fn submit(&self, advances: Vec<Advance>) -> Result<(), Error> {
        let (done, result) = oneshot::channel();
        let call = async {
            self.sender.send((advances, done)).await.ok()?;
            result.await.ok()
        };
        let limit = Duration::from_millis(3 * METADATA_PROPOSAL_TIMEOUT_MS);
        let result = tokio::time::timeout(limit, call).await.ok().flatten();
        result.unwrap_or_else(|| Err("timed out".to_owned())).map_err(Error::Metadata)
    }
}
