//! DeleteTopics and DeleteRecords wait for two things before they delete: the current metadata, and
//! the upload of the affected records to the *bucket*. The bucket is the object store from which a
//! deletion can be undone.

use crate::kafka::broker::Broker;
use crate::kafka::errors;
use crate::kafka::tiered_storage::Removal;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::TopicId;
use purlin_metadata::Image;
use purlin_metadata::state::bucket::Change;
use purlin_metadata::state::receipts::Receipts;
use std::sync::Arc;
use std::time::Duration;

/// The longest wait for the upload. A deletion must not depend on the bucket, because the deletion
/// may be needed to free a full disk.
const WAIT_MS_MAX: u64 = 10_000;

/// The longest wait for current metadata. Without a controller the deletion fails anyway.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// The metadata by which to validate a deletion. This waits for the node to catch up, because the
/// client may just have changed a topic's deletion protection through another node.
pub(super) async fn image_for_deletion(broker: &Broker) -> Arc<Image> {
    broker.context.metadata.current_image(CATCH_UP_MAX).await
}

/// The outcome of the upload: which of the records that a request would delete are not in the
/// bucket.
#[derive(Default)]
pub(super) struct UnsavedRecords {
    /// For each topic, the report of its upload, which says what the bucket lacks.
    receipts: Receipts,
    /// Whether a topic that is not fully uploaded is kept, by refusing its deletion.
    keeps_unsaved: bool,
    /// The error, if `receipts` could not be stored in the metadata.
    failure: Option<ErrorCode>,
}

impl UnsavedRecords {
    /// Uploads what it can of `removals`. With `keeps_unsaved`, a topic that is not fully saved is
    /// refused. Otherwise the metadata records what the bucket lacks.
    pub(super) async fn after_saving(
        broker: &Broker,
        removals: Vec<Removal>,
        timeout_ms: i32,
        keeps_unsaved: bool,
    ) -> Self {
        // The saver is the hook that uploads records to the bucket. A node may have none.
        let Some(saver) = broker.hooks.saver.clone() else { return Self::default() };
        // The upload gets at most half of the request's timeout, which leaves the rest for the
        // deletion. A timeout of 0 sets no limit, so only `WAIT_MS_MAX` applies.
        let half_ms = u64::try_from(timeout_ms / 2).ok().filter(|ms| *ms > 0);
        let wait = Duration::from_millis(half_ms.map_or(WAIT_MS_MAX, |ms| ms.min(WAIT_MS_MAX)));
        let receipts = saver.save(removals, wait).await;
        let mut unsaved = Self { receipts: receipts.clone(), keeps_unsaved, failure: None };
        let accepted: Receipts =
            receipts.into_iter().filter(|(id, _)| unsaved.refusal(*id).is_none()).collect_tree();
        if !accepted.is_empty() {
            let causes = Vec::from_iter(accepted.keys().filter_map(|id| unsaved.text(*id)));
            let stored = broker.context.metadata.change_bucket(Change::Receipts(accepted)).await;
            for cause in causes.iter().filter(|_| stored.is_ok()) {
                purlin_base::warn!(%cause, "a deletion cannot be fully undone");
            }
            unsaved.failure = stored.err().map(|error| errors::metadata_code(&error));
        }
        unsaved
    }

    /// The error for a topic whose deletion must not go on.
    pub(super) fn refusal(&self, topic: TopicId) -> Option<ErrorCode> {
        let is_kept = self.receipts.get(&topic)?.unsaved_warning().is_some() && self.keeps_unsaved;
        is_kept.then_some(ErrorCode::OperationNotAttempted).or(self.failure)
    }

    /// A warning that says which of the topic's records the bucket lacks, if it lacks any.
    pub(super) fn text(&self, topic: TopicId) -> Option<String> {
        self.receipts.get(&topic)?.unsaved_warning()
    }
}
