//! Deletes topics and records, and reports which of those records the bucket lacks.
//!
//! The *bucket* is the cluster's object store. For a topic that uses it, a broker uploads (*saves*)
//! the records before it deletes them, so that the deletion can be undone. `UNSAVED_TAG` is
//! Purlin's own tagged field. In a request, it asks the broker to refuse a deletion of unsaved
//! records. In a response, it describes those records.

use super::controller::{self, is_not_controller};
use super::errors::{check, omitted_error};
use crate::{Cluster, Error, requests};
use purlin_admin_api::tags::{REFUSAL_TAG, UNSAVED_TAG};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, Offset};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Deletes topics and records.
#[derive(Debug, Clone, Copy)]
pub struct Deletions<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Deletions<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// Deletes a topic, and also returns a description of the records that the bucket lacks. With
    /// `refuse_if_unsaved`, the deletion is refused if there are any.
    pub async fn delete_saved_topic(
        self,
        name: &str,
        refuse_if_unsaved: bool,
    ) -> (Result<(), Error>, Option<String>) {
        let mut request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(Str::from(name)),
                ..DeleteTopicState::default()
            }],
            topic_names: vec![Str::from(name)],
            timeout_ms: controller::timeout_ms(self.cluster),
            ..DeleteTopicsRequest::default()
        };
        if refuse_if_unsaved {
            request.unknown_tagged_fields.push(UNSAVED_TAG, Default::default());
        }
        let call = controller::call(self.cluster, &request, |response| {
            response.responses.iter().any(|topic| is_not_controller(topic.error_code))
        });
        let what = format!("deleting topic '{name}'");
        match call.await.map(|response| response.responses.into_iter().next()) {
            Ok(Some(row)) => (
                check(what, row.error_code, row.error_message.as_deref()),
                row.unknown_tagged_fields
                    .get(UNSAVED_TAG)
                    .map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
            ),
            Ok(None) => (Err(omitted_error(what)), None),
            Err(error) => (Err(error), None),
        }
    }

    /// Deletes the records before each offset, and returns the new log start offsets. Repeating
    /// that is harmless, so retriable errors are retried until the request timeout.
    pub async fn delete_records(
        self,
        topic: &str,
        before: &BTreeMap<i32, Offset>,
    ) -> BTreeMap<i32, Result<Offset, Error>> {
        self.delete_saved_records(topic, before, false).await.0
    }

    /// Like `delete_records`, but also returns a description of the records that the bucket lacks.
    /// With `refuse_if_unsaved`, a leader that has such records refuses the deletion.
    pub async fn delete_saved_records(
        self,
        topic: &str,
        before: &BTreeMap<i32, Offset>,
        refuse_if_unsaved: bool,
    ) -> (BTreeMap<i32, Result<Offset, Error>>, Option<String>) {
        let mut retry = self.cluster.retry();
        let mut outcomes = BTreeMap::new();
        let mut unsaved = None;
        let mut pending = before.clone();
        loop {
            let mut by_leader: BTreeMap<NodeId, Vec<(i32, Offset)>> = BTreeMap::new();
            for (&partition, &offset) in &pending {
                match self.cluster.leader(topic, partition) {
                    Some((leader, _)) => {
                        by_leader.entry(leader).or_default().push((partition, offset))
                    }
                    None => {
                        let error = Error::refused(
                            describe_deletion(topic, partition),
                            ErrorCode::LeaderNotAvailable,
                            None,
                        );
                        outcomes.insert(partition, Err(error));
                    }
                }
            }
            let calls = by_leader.iter().map(|(leader, offsets)| {
                self.delete_on_leader(*leader, topic, offsets, refuse_if_unsaved)
            });
            for (rows, unsaved_here) in futures::future::join_all(calls).await {
                outcomes.extend(rows);
                unsaved = unsaved.or(unsaved_here);
            }
            pending.retain(|partition, _| {
                matches!(outcomes.get(partition), Some(Err(error)) if error.is_retriable())
            });
            if pending.is_empty() || !retry.wait().await {
                return (outcomes, unsaved);
            }
            // If this fails, the next round reports the partitions' own errors.
            let _ = self.cluster.refresh(Some(&[topic])).await;
        }
    }

    async fn delete_on_leader(
        self,
        leader: NodeId,
        topic: &str,
        offsets: &[(i32, Offset)],
        refuse_if_unsaved: bool,
    ) -> (Vec<(i32, Result<Offset, Error>)>, Option<String>) {
        let mut request =
            requests::delete_records(topic, offsets, controller::timeout_ms(self.cluster));
        if refuse_if_unsaved {
            request.unknown_tagged_fields.push(UNSAVED_TAG, Default::default());
        }
        let call = async { self.cluster.broker(leader).await?.call(&request).await };
        let rows = call.await.map(|response| {
            let rows = response.topics.into_iter().flat_map(|topic| topic.partitions);
            rows.map(|row| (row.partition_index.0, row)).collect_tree::<BTreeMap<_, _>>()
        });
        let unsaved = rows.iter().flatten().find_map(|(_, row)| {
            Some(String::from_utf8_lossy(row.unknown_tagged_fields.get(UNSAVED_TAG)?).into_owned())
        });
        let outcome = |partition: i32| {
            let what = describe_deletion(topic, partition);
            let Some(row) = rows.as_ref().map_err(Clone::clone)?.get(&partition) else {
                return Err(omitted_error(what));
            };
            let why = row.unknown_tagged_fields.get(REFUSAL_TAG);
            check(what, row.error_code, why.and_then(|text| str::from_utf8(text).ok()))
                .map(|()| row.low_watermark)
        };
        (offsets.iter().map(|&(partition, _)| (partition, outcome(partition))).collect(), unsaved)
    }
}

fn describe_deletion(topic: &str, partition: i32) -> String {
    format!("deleting records of {topic}-{partition}")
}
