//! The parts of ShareFetch and ShareAcknowledge that only requests with receipts have.

use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::timeout;

use super::request::{Acks, Refusal, ShareRequest};
use crate::delivery::Error;
use crate::delivery::state::{ReceiptAck, ReceiptAckResult};
use crate::limits::delivery::STORE_WAIT_MS;
use purlin_admin_api::receipts::{FetchMode, Holder, RECEIPTS_MAX, Verb};
use purlin_admin_api::tags::RECEIPT_TAG;
use purlin_base::protocol::TaggedFields;
use purlin_base::protocol::messages::share_fetch::AcknowledgementBatch;
use purlin_base::types::PartitionId;

/// The receipt mode of a request, or `None` in a share session. A ShareAcknowledge has an empty
/// tag.
pub(in crate::kafka::handlers) fn mode(tags: &TaggedFields) -> Result<Option<FetchMode>, Refusal> {
    let Some(tag) = tags.get(RECEIPT_TAG) else { return Ok(None) };
    FetchMode::decode(tag).map(Some).ok_or_else(|| Refusal::invalid("the receipt tag is malformed"))
}

fn parse(batch: &AcknowledgementBatch) -> Option<ReceiptAck> {
    let first = batch.first_offset;
    let last = batch.last_offset;
    let [number] = batch.acknowledge_types[..] else { return None };
    let verb = Verb::of_number(number)?;
    let holder = Holder::decode(batch.unknown_tagged_fields.get(RECEIPT_TAG)?)?;
    (first.0 >= 0 && first <= last && last.0 < i64::MAX).then(|| ReceiptAck {
        holder,
        offsets: first..last.next(),
        verb,
    })
}

/// Applies and stores all acknowledgements. Returns a byte for each, which is 1 if it is lost.
pub(in crate::kafka::handlers) async fn acknowledge_receipts(
    scope: &ShareRequest<'_>,
    acks: &Acks,
) -> BTreeMap<PartitionId, Result<Bytes, Refusal>> {
    let mut all = Vec::new();
    for (id, batches) in acks {
        all.push(acknowledge_partition(scope, *id, batches));
    }
    let results = join_all(all).await;
    acks.keys().copied().zip(results).collect_tree()
}

async fn acknowledge_partition(
    scope: &ShareRequest<'_>,
    id: PartitionId,
    batches: &[AcknowledgementBatch],
) -> Result<Bytes, Refusal> {
    scope.resolve(id)?;
    let acks: Option<Vec<_>> = batches.iter().map(parse).collect();
    let acks = acks.filter(|acks| acks.len() <= RECEIPTS_MAX);
    let acks = acks.ok_or_else(|| Refusal::invalid("the receipts are malformed, or too many"))?;
    let stored = async { scope.queue(id).await?.acknowledge_receipts(&acks).await };
    let result = timeout(Duration::from_millis(STORE_WAIT_MS), stored).await;
    match result.unwrap_or(Err(Error::Unavailable)) {
        Ok(results) => Ok(results
            .iter()
            .map(|ack_result| u8::from(*ack_result == ReceiptAckResult::Lost))
            .collect()),
        // The group was deleted, and its locks with it.
        Err(Error::NoState) => Ok(vec![1; acks.len()].into()),
        Err(error) => Err(scope.refusal(id, error)),
    }
}
