//! A node's evidence that the bucket is not ahead of its metadata, and the uses that need it.
//!
//! A *copy* of the cluster is one of several that run with the same id, as after cloning its disks.
//! The bucket is *ahead* if another copy has written to it. To detect that, a node commits a random
//! number, the *claim*, to the metadata, writes it to the bucket, and reads it back before it acts.

use purlin_base::types::TopicId;
use purlin_metadata::Image;
use std::sync::Arc;
use tokio::time::Instant;

/// When this node last made a claim, and when it last checked the claim in the bucket.
#[derive(Debug)]
pub(crate) struct ClaimProof {
    pub(crate) claimed_at: Instant,
    /// The metadata as it was before the claim of `claimed_at`.
    pub(crate) image: Arc<Image>,
    pub(crate) checked_at: Instant,
    /// The time and the error of the last request to the bucket that failed. Callers that waited
    /// for it get the same error.
    pub(crate) failure: Option<(Instant, purlin_remote::Error)>,
}

/// What the caller of a claim check is about to do under a cluster's prefix in the bucket.
#[derive(Debug, Clone, Copy)]
pub(super) enum AccessIntent {
    Read,
    /// Records are waiting for their upload, and nothing is written yet. The claim is still renewed
    /// once it is `CLAIM_RENEW_MS` old. A copy of the cluster that was cloned during the wait then
    /// has an outdated claim, and cannot upload before this node does.
    Wait,
    /// Local copies of uploaded records will be deleted. The claim is always read anew, because a
    /// bucket that is a directory may have been unmounted, so that the last uploads went to the
    /// empty mount point.
    Evict,
    /// Objects will be written or deleted. The topic is `None` if they belong to no topic.
    Write(Option<TopicId>),
    /// The caller only checks whether another copy has taken the bucket.
    Watch,
    /// The caller only checks whether this node can write.
    Probe,
}
