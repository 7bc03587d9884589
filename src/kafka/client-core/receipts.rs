//! Purlin's extension of share group requests for workers that consume over HTTP. These requests
//! have no share session. A record's lock belongs to a receipt: a token that the worker gets with
//! the record, and presents to acknowledge it. A `Holder` is the random id of the delivery that has
//! the lock. No call retries.

use super::connection::Connection;
use super::coordinator::Coordinator;
use super::{Error, bulk};
use purlin_admin_api::receipts::{FetchMode, Holder, Verb};
use purlin_admin_api::tags::RECEIPT_TAG;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::share_acknowledge::{
    ShareAcknowledgePartition, ShareAcknowledgeRequest, ShareAcknowledgeTopic,
};
use purlin_base::protocol::messages::share_fetch::{
    AcknowledgementBatch, ShareFetchPartition, ShareFetchRequest, ShareFetchResponse,
    ShareFetchTopic,
};
use purlin_base::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use purlin_base::protocol::{ErrorCode, Str, TaggedFields};
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The member id and epoch of a share session that does not exist. A broker that does not support
/// receipts looks for this session, and so refuses the request.
const PLACEHOLDER_MEMBER_ID: &str = "receipts";
const PLACEHOLDER_SESSION_EPOCH: i32 = 1;

/// A share group and a topic that it consumes. The id tells a re-created topic from the old one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub topic_id: TopicId,
}

/// An acknowledgement of those offsets from `first` to `last` that `holder` has locked. `verb` is
/// the type of acknowledgement, such as accept or release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ack {
    pub holder: Holder,
    pub first: Offset,
    pub last: Offset,
    pub verb: Verb,
}

/// What a fetch asks for.
#[derive(Debug, Clone, Copy)]
pub struct Fetch {
    pub mode: FetchMode,
    pub records_max: usize,
    pub bytes_max: usize,
    pub wait: Duration,
}

/// The tagged field that marks a request, or a part of one, as using receipts.
fn receipt_tag(content: Vec<u8>) -> TaggedFields {
    let mut tags = TaggedFields::default();
    tags.push(RECEIPT_TAG, content.into());
    tags
}

impl Source {
    /// Joins the group or stays in it, and adds the topic to the member's subscription. `joins`
    /// makes the heartbeat a join, with member epoch 0.
    pub async fn heartbeat(
        &self,
        coordinator: &Coordinator,
        member: &str,
        joins: bool,
        timeout: Duration,
    ) -> Result<(), Error> {
        let request = ShareGroupHeartbeatRequest {
            group_id: Str::from(&*self.group),
            member_id: Str::from(member),
            member_epoch: i32::from(!joins),
            subscribed_topic_names: Some(vec![Str::from(&*self.topic)]),
            unknown_tagged_fields: receipt_tag(Vec::new()),
            ..Default::default()
        };
        let response = coordinator
            .send_request(&request, 1..=i16::MAX, timeout, |response| response.error_code)
            .await?;
        self.check(None, response.error_code, response.error_message.as_deref())
    }

    /// Acquires records from a leader. Pass each partition's error code in the response to
    /// [`Self::check`].
    pub async fn fetch(
        &self,
        leader: &Connection,
        partitions: &[i32],
        fetch: Fetch,
    ) -> Result<ShareFetchResponse, Error> {
        let row = |index: &i32| ShareFetchPartition {
            partition_index: PartitionIndex(*index),
            ..Default::default()
        };
        let topic_id = self.topic_id;
        let partitions = partitions.iter().map(row).collect();
        let request = ShareFetchRequest {
            group_id: Some(Str::from(&*self.group)),
            member_id: Some(Str::from(PLACEHOLDER_MEMBER_ID)),
            share_session_epoch: PLACEHOLDER_SESSION_EPOCH,
            max_wait_ms: fetch.wait.as_millis().try_into().unwrap_or(i32::MAX),
            max_bytes: fetch.bytes_max.try_into().unwrap_or(i32::MAX),
            max_records: fetch.records_max.try_into().unwrap_or(i32::MAX),
            share_acquire_mode: 1,
            topics: vec![ShareFetchTopic { topic_id, partitions, ..Default::default() }],
            unknown_tagged_fields: receipt_tag(fetch.mode.encode()),
            ..Default::default()
        };
        let response = leader.call(&request).await?;
        self.check(None, response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }

    /// Sends acknowledgements. The result has one flag for each `Ack` of a partition, which is true
    /// if its lock was already lost.
    pub async fn acknowledge(
        &self,
        leader: &Connection,
        acks: &BTreeMap<i32, Vec<Ack>>,
    ) -> Result<BTreeMap<i32, Result<Vec<bool>, Error>>, Error> {
        let batch = |ack: &Ack| AcknowledgementBatch {
            first_offset: ack.first,
            last_offset: ack.last,
            acknowledge_types: vec![ack.verb as i8],
            unknown_tagged_fields: receipt_tag(ack.holder.encode()),
        };
        let row = |(index, acks): (&i32, &Vec<Ack>)| ShareAcknowledgePartition {
            partition_index: PartitionIndex(*index),
            acknowledgement_batches: acks.iter().map(batch).collect(),
            ..Default::default()
        };
        let topic_id = self.topic_id;
        let partitions = acks.iter().map(row).collect();
        let request = ShareAcknowledgeRequest {
            group_id: Some(Str::from(&*self.group)),
            member_id: Some(Str::from(PLACEHOLDER_MEMBER_ID)),
            share_session_epoch: PLACEHOLDER_SESSION_EPOCH,
            topics: vec![ShareAcknowledgeTopic { topic_id, partitions, ..Default::default() }],
            unknown_tagged_fields: receipt_tag(Vec::new()),
            ..Default::default()
        };
        let response = leader.call(&request).await?;
        self.check(None, response.error_code, response.error_message.as_deref())?;
        let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
        let rows: BTreeMap<_, _> = rows.map(|row| (row.partition_index.0, row)).collect_tree();
        let incomplete = || Error::Protocol {
            address: leader.address().clone(),
            cause: "its response lacks the result of a receipt".to_owned(),
        };
        let result = |index: i32, count: usize| -> Result<Vec<bool>, Error> {
            let row = rows.get(&index).ok_or_else(incomplete)?;
            self.check(Some(index), row.error_code, row.error_message.as_deref())?;
            let lost =
                row.unknown_tagged_fields.get(RECEIPT_TAG).filter(|flags| flags.len() == count);
            Ok(lost.ok_or_else(incomplete)?.iter().map(|byte| *byte != 0).collect())
        };
        Ok(acks.iter().map(|(index, acks)| (*index, result(*index, acks.len()))).collect_tree())
    }

    /// Turns the code of a response, or of one of its partitions, into a result.
    pub fn check(
        &self,
        partition: Option<i32>,
        code: ErrorCode,
        message: Option<&str>,
    ) -> Result<(), Error> {
        bulk::check(code, message, || match partition {
            Some(index) => format!("share group '{}' in {}-{index}", self.group, self.topic),
            None => format!("share group '{}'", self.group),
        })
    }
}
