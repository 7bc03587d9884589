//! The interface through which tiering reads and commits metadata. The Raft quorum implements it,
//! and so does the deterministic simulation. Tiering uploads log segments to a *bucket* in an
//! object store.

use futures::future::BoxFuture;
use purlin_base::env::rng;
use purlin_bucket::Bucket;
use purlin_metadata::Image;
use purlin_metadata::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use purlin_metadata::state::bounds::AdvanceBounds;
use purlin_metadata::state::bucket::Change;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A metadata change that tiering proposes.
#[derive(Debug)]
pub enum Proposal {
    /// Advances partitions' log bounds, such as the log start or the pointer to the uploaded
    /// records.
    Bounds(AdvanceBounds),
    /// Changes what the metadata records about the bucket.
    Bucket(Change),
}

/// The part of [`purlin_metadata::Handle`] that tiering uses. A simulation also replaces the random
/// ids and the bucket through this trait.
pub trait Quorum: std::fmt::Debug + Send + Sync {
    /// The cluster metadata that this node has applied so far.
    fn image(&self) -> Arc<Image>;

    /// Waits until this node has applied more than `applied` metadata entries, for at most
    /// `within`. Returns whether it has.
    fn changed(&self, applied: u64, within: Duration) -> BoxFuture<'_, bool>;

    /// Succeeds once the proposal is applied on this node.
    fn commit(&self, proposal: Proposal) -> BoxFuture<'_, Result<(), String>>;

    fn random_id(&self) -> [u8; 16] {
        rng::id_bytes()
    }

    /// The bucket of a simulation. If there is one, tiering starts no threads of its own.
    fn simulated_bucket(&self) -> Option<Bucket> {
        None
    }
}

impl Quorum for purlin_metadata::Handle {
    fn image(&self) -> Arc<Image> {
        Self::image(self)
    }

    fn changed(&self, applied: u64, within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(self.wait_applied_beyond(applied, within))
    }

    fn commit(&self, proposal: Proposal) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
            let result = match proposal {
                Proposal::Bounds(command) => self.advance_bounds(vec![command], deadline).await,
                Proposal::Bucket(change) => self.change_bucket(change).await,
            };
            result.map_err(|error| error.to_string())
        })
    }
}
