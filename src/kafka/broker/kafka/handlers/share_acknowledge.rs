//! ShareAcknowledge: accepts, releases, rejects or renews acquired records (KIP-932, KIP-1222).
//!
//! An *HTTP worker* consumes a share group's records through the HTTP port. A request for it has no
//! share session. It identifies its record locks by *receipts*, the tokens that the worker got with
//! the records.

use super::share_fetch::receipts;
use super::share_fetch::request::{Acks, Refusal, ShareRequest, admit};
use crate::delivery::{Member, SessionRequest};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::outcome::Outcome;
use purlin_admin_api::tags::RECEIPT_TAG;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::share_acknowledge::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareAcknowledgedPartition,
    ShareAcknowledgedTopic,
};
use purlin_base::types::PartitionId;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ShareAcknowledgeRequest,
) -> Outcome {
    let mut response = acknowledge(broker, call, request).await.unwrap_or_else(|refusal| {
        let Refusal { code: error_code, message: error_message } = refusal;
        ShareAcknowledgeResponse { error_code, error_message, ..Default::default() }
    });
    response.throttle_time_ms = call.quotas.throttle_time_ms();
    Outcome::ResponseFrame(call.response::<ShareAcknowledgeRequest>(&response))
}

async fn acknowledge(
    broker: &Broker,
    call: &Call,
    mut request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, Refusal> {
    let mut acks = Acks::new();
    for topic in std::mem::take(&mut request.topics) {
        for partition in topic.partitions {
            let id = PartitionId::new(topic.topic_id, partition.partition_index);
            acks.entry(id).or_default().extend(partition.acknowledgement_batches);
        }
    }
    let (delivery, group, member) =
        admit(broker, call, request.group_id.as_ref(), request.member_id.as_ref(), &acks)?;
    let session = SessionRequest { group, member, epoch: request.share_session_epoch, fetch: None };
    let member = match receipts::mode(&request.unknown_tagged_fields)? {
        Some(mode) => Member::for_http_caller(group, mode, &[]),
        None => delivery.begin_request(&call.shares, &session)?,
    };
    let scope = ShareRequest { broker, call, delivery, member };
    let mut results = if scope.member.owner.is_receipt() {
        receipts::acknowledge_receipts(&scope, &acks).await
    } else {
        let failures = scope.acknowledge(&acks, request.is_renew_ack).await;
        failures.into_iter().map(|(id, refusal)| (id, Err(refusal))).collect_tree()
    };
    delivery.end_request(&scope.member);

    let acquisition_lock_timeout_ms = scope.lock_duration_ms();
    let mut response =
        ShareAcknowledgeResponse { acquisition_lock_timeout_ms, ..Default::default() };
    for id in acks.into_keys() {
        let mut row =
            ShareAcknowledgedPartition { partition_index: id.partition, ..Default::default() };
        match results.remove(&id) {
            None => {}
            // `lost` has a byte for each acknowledgement, which is 1 if its receipt no longer holds
            // the record's lock.
            Some(Ok(lost)) => row.unknown_tagged_fields.push(RECEIPT_TAG, lost),
            Some(Err(Refusal { code, message })) => {
                let leader = scope.leader_hint_for(id, code, &mut response.node_endpoints);
                (row.error_code, row.error_message) = (code, message);
                row.current_leader = leader.unwrap_or_default();
            }
        }
        match response.responses.last_mut() {
            Some(topic) if topic.topic_id == id.topic_id => topic.partitions.push(row),
            _ => response.responses.push(ShareAcknowledgedTopic {
                topic_id: id.topic_id,
                partitions: vec![row],
                ..Default::default()
            }),
        }
    }
    Ok(response)
}
