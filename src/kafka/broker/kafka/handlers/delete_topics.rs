//! DeleteTopics, by name or by id (KIP-516).

use purlin_settings::broker::DELETE_TOPIC_ENABLE;
use std::collections::BTreeMap;

use super::mutations;
use super::save_before_delete::{UnsavedRecords, image_for_deletion};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::tiered_storage::Removal;
use crate::kafka::{errors, topics};
use purlin_admin_api::tags::UNSAVED_TAG;
use purlin_base::protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_metadata::Image;
use purlin_metadata::state::{Command, DeleteTopics, DeletedTopic, Response, Topic, TopicSelector};

/// The first version that lists topics as `DeleteTopicState`s, which can name a topic by id.
const TOPIC_IDS_SINCE: i16 = 6;

/// First version whose clients know `TOPIC_DELETION_DISABLED`.
const DISABLED_ERROR_SINCE: i16 = 3;
/// First version that knows `THROTTLING_QUOTA_EXCEEDED`.
const QUOTA_ERROR_SINCE: i16 = 5;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let requested: Vec<DeleteTopicState> = if call.version >= TOPIC_IDS_SINCE {
        request.topics
    } else {
        let by_name = |name| DeleteTopicState { name: Some(name), ..Default::default() };
        request.topic_names.into_iter().map(by_name).collect()
    };
    if !DELETE_TOPIC_ENABLE.get(&broker.context.config) {
        let code = match call.version {
            DISABLED_ERROR_SINCE.. => ErrorCode::TopicDeletionDisabled,
            _ => ErrorCode::InvalidRequest,
        };
        let refuse = |topic: &DeleteTopicState| {
            error_row(topic.name.clone(), topic, code, "delete.topic.enable is false on this node")
        };
        return DeleteTopicsResponse {
            responses: requested.iter().map(refuse).collect(),
            ..Default::default()
        };
    }
    let mut rows: Vec<DeletableTopicResult> = Vec::with_capacity(requested.len());
    let mut times_named: BTreeMap<TopicSelector, usize> = BTreeMap::new();
    let mut selectors = Vec::new();
    for topic in &requested {
        match selector(topic) {
            Some(selector) => {
                let times = times_named.entry(selector.clone()).or_default();
                *times += 1;
                if *times == 1 {
                    selectors.push(selector);
                }
            }
            None => rows.push(error_row(
                topic.name.clone(),
                topic,
                ErrorCode::InvalidRequest,
                "give either the name or the id of a topic",
            )),
        }
    }
    let image = image_for_deletion(broker).await;
    selectors.retain(|selector| {
        let topic = find(&image, selector);
        // A topic that is protected from deletion is refused here already. The controller would
        // refuse it too, but by then `save_and_delete` would have stopped writes to the topic in
        // order to upload its records.
        let protection = topic.and_then(|topic| image.state().deletion_refusal(&topic.name));
        let (code, message) = if times_named.get(selector) > Some(&1) {
            (ErrorCode::InvalidRequest, "the topic is named more than once in the request")
        } else if topic.is_some_and(|topic| topics::is_protected(topic.name.as_str())) {
            (ErrorCode::InvalidRequest, "this topic belongs to the cluster and cannot be deleted")
        } else if let Some(refusal) = &protection {
            (errors::refusal_code(refusal.kind), refusal.message.as_str())
        } else if topic.is_some_and(|topic| {
            !mutations::admit(call, QUOTA_ERROR_SINCE, topic.partition_count())
        }) {
            (ErrorCode::ThrottlingQuotaExceeded, mutations::EXCEEDED)
        } else {
            return true;
        };
        let (name, topic) = name_and_request_entry(selector);
        rows.push(error_row(name, &topic, code, message));
        false
    });
    // With this tagged field, which Purlin adds, the client asks to keep a topic whose records
    // cannot all be uploaded to the bucket.
    let keeps_unsaved = request.unknown_tagged_fields.get(UNSAVED_TAG).is_some();
    rows.extend(save_and_delete(broker, selectors, request.timeout_ms, keeps_unsaved).await);
    DeleteTopicsResponse { responses: rows, ..Default::default() }
}

fn find<'a>(image: &'a Image, selector: &TopicSelector) -> Option<&'a Topic> {
    match selector {
        TopicSelector::Name(name) => image.topic_by_name(name),
        TopicSelector::Id(id) => image.topic_by_id(*id),
    }
}

/// Uploads the topics' records to the bucket (the object store of tiered storage), so that the
/// deletion can be undone, and deletes the topics. With `keeps_unsaved`, a topic whose records were
/// not all uploaded is refused instead.
async fn save_and_delete(
    broker: &Broker,
    mut selectors: Vec<TopicSelector>,
    timeout_ms: i32,
    keeps_unsaved: bool,
) -> Vec<DeletableTopicResult> {
    let image = broker.context.metadata.image();
    let mut rows = Vec::new();
    let topics = selectors.iter().filter_map(|selector| find(&image, selector));
    let removals = topics.flat_map(Removal::of_topic).collect();
    let unsaved = UnsavedRecords::after_saving(broker, removals, timeout_ms, keeps_unsaved).await;
    let current_image = broker.context.metadata.image();
    selectors.retain(|selector| {
        let Some(Topic { id, name, .. }) = find(&image, selector) else { return true };
        let refusal = match find(&current_image, selector) {
            // A newer topic of the same name is not the one that the caller meant.
            Some(successor) if successor.id != *id => {
                Some((ErrorCode::UnknownTopicOrPartition, "it was deleted meanwhile".to_owned()))
            }
            _ => unsaved.refusal(*id).map(|code| {
                let unrecorded = || "the controller has not recorded the deletion".to_owned();
                (code, unsaved.text(*id).unwrap_or_else(unrecorded))
            }),
        };
        let Some((code, message)) = refusal else { return true };
        let topic = DeleteTopicState { topic_id: *id, ..Default::default() };
        rows.push(error_row(Some(Str::from(name.as_str())), &topic, code, &message));
        false
    });
    if !selectors.is_empty() {
        rows.extend(delete(broker, selectors).await);
    }
    for row in &mut rows {
        if let Some(text) = unsaved.text(row.topic_id) {
            row.unknown_tagged_fields.push(UNSAVED_TAG, text.into());
        }
    }
    rows
}

/// The topic that is meant, if it is named in exactly one way.
pub(in crate::kafka) fn selector(topic: &DeleteTopicState) -> Option<TopicSelector> {
    match (&topic.name, topic.topic_id) {
        (Some(name), id) if id.is_zero() => Some(TopicSelector::Name(name.as_str().to_owned())),
        (None, id) if !id.is_zero() => Some(TopicSelector::Id(id)),
        _ => None,
    }
}

fn name_and_request_entry(selector: &TopicSelector) -> (Option<Str>, DeleteTopicState) {
    let mut topic = DeleteTopicState::default();
    match selector {
        TopicSelector::Name(name) => topic.name = Some(Str::from(name.as_str())),
        TopicSelector::Id(id) => topic.topic_id = *id,
    }
    (topic.name.clone(), topic)
}

fn error_row(
    name: Option<Str>,
    topic: &DeleteTopicState,
    error_code: ErrorCode,
    message: &str,
) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id: topic.topic_id,
        error_code,
        error_message: Some(Str::from(message)),
        ..Default::default()
    }
}

async fn delete(broker: &Broker, selectors: Vec<TopicSelector>) -> Vec<DeletableTopicResult> {
    let command = Command::DeleteTopics(DeleteTopics { topics: selectors.clone() });
    match broker.context.metadata.propose(command).await {
        Ok(Response::DeleteTopics(results)) => results.into_iter().map(result_row).collect(),
        Ok(other) => unreachable!("DeleteTopics returned an unexpected result: {other:?}"),
        Err(error) => {
            let code = errors::metadata_code(&error);
            let message = error.to_string();
            let row = |selector| {
                let (name, topic) = name_and_request_entry(selector);
                error_row(name, &topic, code, &message)
            };
            selectors.iter().map(row).collect()
        }
    }
}

fn result_row(result: DeletedTopic) -> DeletableTopicResult {
    let refusal = result.outcome.err();
    DeletableTopicResult {
        name: result.name.map(Str::from),
        topic_id: result.id,
        error_code: refusal
            .as_ref()
            .map_or(ErrorCode::None, |refusal| errors::refusal_code(refusal.kind)),
        error_message: refusal.map(|refusal| Str::from(refusal.message)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::TopicId;

    #[test]
    fn trap_9_delete_name_or_id_exactly_one() {
        let id = TopicId([7; 16]);
        let state = |name: Option<&str>, topic_id| DeleteTopicState {
            name: name.map(Str::from),
            topic_id,
            ..Default::default()
        };
        assert_eq!(
            selector(&state(Some("a"), TopicId::ZERO)),
            Some(TopicSelector::Name("a".to_owned()))
        );
        assert_eq!(selector(&state(None, id)), Some(TopicSelector::Id(id)));
        assert_eq!(selector(&state(Some("a"), id)), None);
        assert_eq!(selector(&state(None, TopicId::ZERO)), None);
    }
}
