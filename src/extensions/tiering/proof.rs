//! A node's evidence that the bucket is not ahead of its metadata, and the uses that need it.

use purlin_base::types::TopicId;
use purlin_metadata::Image;
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct ClaimProof {
    pub(crate) claimed_at: Instant,
    /// The metadata before that claim.
    pub(crate) image: Arc<Image>,
    pub(crate) checked_at: Instant,
    /// The last failed request. Callers that waited for it get the same error.
    pub(crate) failure: Option<(Instant, purlin_remote::Error)>,
}

/// What is about to happen under a prefix.
#[derive(Debug, Clone, Copy)]
pub(super) enum AccessIntent {
    Read,
    /// Records are waiting for their upload. An old claim is renewed, so that a copy of the cluster
    /// made meanwhile cannot upload first.
    Wait,
    /// Local records will be evicted. The claim is always read anew, because the last uploads may
    /// have gone to an empty mount point.
    Evict,
    Write(Option<TopicId>),
    /// The caller only checks whether another copy has taken the bucket.
    Watch,
    /// The caller only checks whether this node can write.
    Probe,
}
