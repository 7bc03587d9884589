//! DeleteRecords: moves a partition's log start offset up (KIP-107).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::save_before_delete::{UnsavedRecords, image_for_deletion};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events::{self, OffsetChange, Position};
use crate::kafka::tiered_storage::Removal;
use crate::kafka::view::View;
use crate::kafka::{errors, topics};
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_admin_api::tags::{REFUSAL_TAG, UNSAVED_TAG};
use purlin_base::env::spawn;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopic, DeleteRecordsTopicResult,
};
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_coordinator::roles::Role;
use purlin_metadata::limits::CONTROL_CALL_MS_MAX;
use purlin_metadata::state::Refusal;
use purlin_metadata::state::bounds::{Advance, AdvanceBounds};
use purlin_metadata::{Draft, Image};
use purlin_replication::partition::Partition;

/// Responds once the records are gone from every replica that is alive.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let roles = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|row| Role::by_name(&topic.name, row.partition_index))
    });
    // This waits while this node is about to become the leader of any of the partitions.
    broker.context.roles().hold(roles).await;
    let image = image_for_deletion(broker).await;
    let deadline = topics::admin_deadline(request.timeout_ms);
    let mut checks = Vec::new();
    for DeleteRecordsTopic { name, partitions, .. } in &request.topics {
        let checked = partitions.iter().map(|requested| check(broker, &image, name, requested));
        checks.push(join_all(
            checked.map(|checked| wait_for_dead_letter_holds(broker, checked, deadline)),
        ));
    }
    let checked = join_all(checks).await;
    let mut valid: Vec<_> = checked.iter().flatten().flatten().collect();
    let removals = valid.iter().map(|deletion| deletion.removal()).collect();
    // Unsaved records are those that are not uploaded to the bucket yet. `after_saving` uploads
    // what it can. With `UNSAVED_TAG`, the caller asks for a refusal if any remain.
    let keeps_unsaved = request.unknown_tagged_fields.get(UNSAVED_TAG).is_some();
    let unsaved =
        &UnsavedRecords::after_saving(broker, removals, request.timeout_ms, keeps_unsaved).await;
    valid.retain(|deletion| unsaved.refusal(deletion.partition.topic_id()).is_none());
    let commit_result = commit_log_starts(broker, &image, &valid, deadline).await;
    record_events(broker, call, &image, &valid);
    let rows = request.topics.iter().zip(checked).map(|(topic, checked)| {
        join_all(topic.partitions.iter().zip(checked).map(move |(requested, checked)| async move {
            let id = checked.as_ref().ok().map(|deletion| deletion.partition.topic_id());
            let deleted = match (checked, id.and_then(|id| unsaved.refusal(id))) {
                (Ok(deletion), None) => {
                    delete(broker, call, deletion, commit_result, deadline).await
                }
                (Err(code), _) | (_, Some(code)) => Err(code),
            };
            let (error_code, low_watermark) = match deleted {
                Ok(low_watermark) => (ErrorCode::None, low_watermark),
                Err(code) => (code, Offset::NONE),
            };
            let mut row = DeleteRecordsPartitionResult {
                partition_index: requested.partition_index,
                low_watermark,
                error_code,
                ..Default::default()
            };
            if let Some(text) = id.and_then(|id| unsaved.text(id)) {
                row.unknown_tagged_fields.push(UNSAVED_TAG, text.into());
            }
            row
        }))
    });
    let rows = join_all(rows).await;
    let topics = request.topics.iter().zip(rows).map(|(topic, mut partitions)| {
        if let Some(Refusal { message, .. }) = protection_refusal(&image, &topic.name) {
            for row in &mut partitions {
                row.unknown_tagged_fields.push(REFUSAL_TAG, message.clone().into());
            }
        }
        let name = topic.name.clone();
        DeleteRecordsTopicResult { name, partitions, ..Default::default() }
    });
    DeleteRecordsResponse { topics: topics.collect(), ..Default::default() }
}

/// A valid deletion whose new log start is not committed yet.
struct Deletion {
    partition: Arc<Partition>,
    /// The new log start offset.
    upto: Offset,
    leader_epoch: LeaderEpoch,
}

impl Deletion {
    /// Describes the records that will be removed, so that they can be uploaded first.
    fn removal(&self) -> Removal {
        let index = self.partition.topic_partition().partition;
        Removal { topic: self.partition.topic_id(), index, upto: Some(self.upto) }
    }

    /// The partition's offsets as the metadata records them, including its committed log start.
    fn committed_bounds(&self, image: &Image) -> Option<LogBounds> {
        let topic = image.topic_by_id(self.partition.topic_id())?;
        Some(topic.bounds(self.partition.topic_partition().partition))
    }
}

/// The refusal, if the topic is protected from deletion.
fn protection_refusal(image: &Image, topic: &str) -> Option<Refusal> {
    image.state().deletion_refusal(&image.topic_by_name(topic)?.name)
}

/// Validates the request for one partition, and deletes nothing yet.
fn check(
    broker: &Broker,
    image: &Image,
    name: &str,
    requested: &DeleteRecordsPartition,
) -> Result<Deletion, ErrorCode> {
    if topics::is_internal(name) {
        return Err(ErrorCode::InvalidTopicException);
    }
    if image.state().read_only_reason(name).is_some() || protection_refusal(image, name).is_some() {
        return Err(ErrorCode::PolicyViolation);
    }
    let partition =
        topics::local_replica_by_name(&broker.context, image, name, requested.partition_index)?;
    let deletion = partition.history().check_deletion(requested.offset);
    let (upto, leader_epoch) = deletion.map_err(|error| errors::partition_code(&error))?;
    Ok(Deletion { partition, upto, leader_epoch })
}

/// Waits until the records may be deleted, if they are in a dead-letter topic. A dead letter is the
/// copy of a record that a share group has given up on. A new leader of the record's partition
/// looks for that copy, to avoid writing it twice. So the copy must stay until the group has stored
/// the fact that it was written.
async fn wait_for_dead_letter_holds(
    broker: &Broker,
    checked: Result<Deletion, ErrorCode>,
    deadline: Instant,
) -> Result<Deletion, ErrorCode> {
    let deletion = checked?;
    let Some(delivery) = &broker.hooks.delivery else { return Ok(deletion) };
    let deadline = deadline.max(Instant::now() + Duration::from_millis(CONTROL_CALL_MS_MAX));
    let may_delete = delivery.may_delete(&deletion.partition, deletion.upto, deadline).await;
    may_delete.then_some(deletion).ok_or(ErrorCode::RequestTimedOut)
}

/// Commits the new log starts, so that no later leader serves the records again.
async fn commit_log_starts(
    broker: &Broker,
    image: &Image,
    deletions: &[&Deletion],
    deadline: Instant,
) -> Result<(), ErrorCode> {
    let metadata = &broker.context.metadata;
    let mut advances = Vec::new();
    for deletion in deletions {
        if deletion.committed_bounds(image).is_some_and(|bounds| bounds.start() < deletion.upto) {
            let Deletion { partition, upto, leader_epoch } = deletion;
            let index = partition.topic_partition().partition;
            let advance = Advance::log_start(partition.topic_id(), index, *leader_epoch, *upto);
            advances
                .extend(advance.with_commit(|start| partition.commits().commit_deleted_by(start)));
        }
    }
    // The commit gets a minimum time whatever the request's timeout, because, as in Kafka, a
    // timeout of zero only means not to wait for the followers.
    let deadline = deadline.max(Instant::now() + Duration::from_millis(CONTROL_CALL_MS_MAX));
    let committed = metadata.advance_bounds(AdvanceBounds::batches(advances), deadline).await;
    committed.map_err(|_| ErrorCode::RequestTimedOut)
}

/// Whether Kafka Streams deletes the records that it has processed. It does so twice a minute, which
/// would soon discard an operator's deletions from the history.
fn is_purge_by_streams(client_id: Option<&str>, topic: &str) -> bool {
    client_id.is_some_and(|id| id.ends_with("-admin")) && topic.ends_with("-repartition")
}

/// Records the log starts that have advanced since the image `earlier`, with one event per topic.
fn record_events(broker: &Broker, call: &Call, earlier: &Image, deletions: &[&Deletion]) {
    let later = broker.context.metadata.image();
    let mut by_topic: BTreeMap<_, Vec<OffsetChange>> = BTreeMap::new();
    for deletion in deletions {
        let start = |image: &Image| deletion.committed_bounds(image).map(|bounds| bounds.start());
        if let (Some(from), Some(to)) = (start(earlier), start(&later))
            && from < deletion.upto
            && deletion.upto <= to
        {
            let name = deletion.partition.topic_partition();
            let [from, to] = [from, deletion.upto].map(Position::At);
            let change = OffsetChange { partition: name.partition, from, to };
            by_topic.entry(name.topic.clone()).or_default().push(change);
        }
    }
    for (topic, changes) in by_topic {
        // A restore raises the log start of its new topics, which deletes nothing.
        if earlier.running_restore(&topic).is_some()
            || is_purge_by_streams(call.client_id.as_deref(), topic.as_str())
        {
            continue;
        }
        let draft = Draft::new(kind::RECORDS_DELETED, SubjectKind::Topic, topic);
        if let Some(draft) = events::with_offsets(draft, changes) {
            events::record(broker, call, draft);
        }
    }
}

/// Applies the committed log start, and waits for the live replicas. Returns the low watermark.
async fn delete(
    broker: &Broker,
    call: &Call,
    deletion: Deletion,
    commit_result: Result<(), ErrorCode>,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let context = &broker.context;
    let code = |error| errors::partition_code(&error);
    let partition = &deletion.partition;
    let wanted = deletion.upto;
    commit_result?;
    // The committed log start is checked, because the controller ignores the proposal of a deposed
    // leader without an error.
    let bounds = deletion.committed_bounds(&context.metadata.image());
    let bounds = bounds.filter(|bounds| bounds.start() >= wanted);
    partition.history().set_bounds(bounds.ok_or(ErrorCode::NotLeaderOrFollower)?);
    let task_partition = Arc::clone(partition);
    spawn::blocking("delete records", move || task_partition.history().adopt_log_start()).await;
    let wake = Arc::new(Notify::new());
    let _watch = partition.watch(Arc::clone(&wake));
    loop {
        // Only live replicas are waited for. The others delete when they return.
        let image = context.metadata.image();
        let view = View::of(context, call, &image);
        let state = image.partition(partition.topic_partition());
        let state = state.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let offline = view.offline(state);
        let alive: Vec<NodeId> =
            state.replicas.iter().copied().filter(|id| !offline.contains(id)).collect();
        let low_watermark = partition.followers().low_watermark(&alive).map_err(code)?;
        if low_watermark >= wanted {
            return Ok(low_watermark);
        }
        let now = Instant::now();
        if now >= deadline {
            return Err(ErrorCode::RequestTimedOut);
        }
        // Poll as well, because a replica may go offline during the wait, which wakes nobody.
        let until = deadline.min(now + topics::UNWATCHED_POLL_INTERVAL);
        let _ = timeout_at(until, wake.notified()).await;
    }
}
