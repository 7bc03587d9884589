//! The wait of DeleteTopics and DeleteRecords for the upload of what they remove.

use crate::kafka::dispatch::Broker;
use crate::kafka::errors;
use crate::metadata::state::bucket::Change;
use crate::metadata::state::configs::ConfigResource;
use crate::metadata::state::unsaved::{Obstacle, Unsaved, UnsavedDeletions};
use crate::protocol::ErrorCode;
use crate::settings::topic::names::REMOTE_SNAPSHOT_ENABLE;
use crate::tiering::Removal;
use crate::types::TopicId;
use crate::types::version::Feature;
use std::time::Duration;

/// A deletion must go on without the bucket, for it may be what frees a full disk.
const WAIT_MS_MAX: u64 = 10_000;

/// What a request would remove that did not reach the bucket.
#[derive(Default)]
pub(super) struct Shortfall {
    topics: UnsavedDeletions,
    refusal: Option<ErrorCode>,
    /// Stops all deletions of the request.
    failure: Option<ErrorCode>,
}

impl Shortfall {
    /// Saves what it can. The rest is refused if `keeps_unsaved`, and otherwise put on record.
    pub(super) async fn after_saving(
        broker: &Broker,
        removals: Vec<Removal>,
        timeout_ms: i32,
        keeps_unsaved: bool,
    ) -> Self {
        let Some(saver) = broker.hooks.saver.clone() else { return Self::default() };
        // Half of the time is left for the deletion. A timeout of 0 is no limit on the response.
        let half_ms = u64::try_from(timeout_ms / 2).ok().filter(|ms| *ms > 0);
        let wait = Duration::from_millis(half_ms.map_or(WAIT_MS_MAX, |ms| ms.min(WAIT_MS_MAX)));
        let untiered = untiered(broker, &removals);
        if !untiered.is_empty()
            && let Err(error) =
                broker.context.metadata.change_bucket(Change::Unsaved(untiered)).await
        {
            return Self { failure: Some(errors::metadata_code(&error)), ..Self::default() };
        }
        let topics = saver.save(removals, wait).await;
        if keeps_unsaved || topics.is_empty() {
            return Self { topics, failure: None, refusal: Some(ErrorCode::OperationNotAttempted) };
        }
        let recorded = broker.context.metadata.change_bucket(Change::Unsaved(topics.clone())).await;
        for cause in topics.values().filter(|_| recorded.is_ok()) {
            purlin_base::warn!(%cause, "a deletion cannot be fully undone");
        }
        Self {
            topics,
            failure: None,
            refusal: recorded.err().map(|error| errors::metadata_code(&error)),
        }
    }

    /// The error for a topic whose deletion must not go on.
    pub(super) fn refusal(&self, topic: TopicId) -> Option<ErrorCode> {
        self.refusal.filter(|_| self.topics.contains_key(&topic)).or(self.failure)
    }

    /// What the bucket lacks of the topic.
    pub(super) fn text(&self, topic: TopicId) -> Option<String> {
        self.topics.get(&topic).map(ToString::to_string)
    }
}

/// The topics that are deleted after their tiering or snapshots were turned off. A restore would otherwise take
/// the earlier tier for all that they had.
fn untiered(broker: &Broker, removals: &[Removal]) -> UnsavedDeletions {
    let (image, at) = (broker.context.metadata.image(), broker.context.clock.now());
    let is_stored = image.state().metadata_version().supports(Feature::SavedDeletions);
    let record = |&Removal { topic: id, index, upto }: &Removal| {
        let topic = image.topic_by_id(id).filter(|_| is_stored && upto.is_none())?;
        let configs = image.state().configs(&ConfigResource::Topic(topic.name.clone()));
        let was_saved = topic.bounds(index).generation() > 0
            || configs.is_some_and(|it| it.contains_key(REMOTE_SNAPSHOT_ENABLE));
        (was_saved && !image.uses_bucket(topic)).then(|| {
            let (name, obstacle) = (topic.name.clone(), Obstacle::TieringOff);
            (id, Unsaved { name, index, obstacle, deletes_topic: true, at })
        })
    };
    removals.iter().filter_map(record).collect()
}
