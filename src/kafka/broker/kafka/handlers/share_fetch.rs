//! ShareFetch: applies a member's acknowledgements, and then acquires records for it (KIP-932,
//! KIP-1206, KIP-1222).
//!
//! An HTTP worker consumes a share group through Purlin's HTTP API. A request on its behalf has no
//! share session. Its record locks belong to *receipts*, the tokens that the worker gets with the
//! records.

use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::delivery::state::Acquired;
use crate::delivery::{FetchedRecords, Member, SessionError, SessionRequest};
use crate::kafka::activity::Counts;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::metrics::Metrics;
use crate::kafka::outcome::Outcome;
use crate::limits::FETCH_WAIT_MS_MAX;
use purlin_admin_api::receipts::FetchMode;
use purlin_base::env::budget::Lease;
use purlin_base::protocol::messages::share_fetch::{
    AcquiredRecords, ShareFetchRequest, ShareFetchResponse, ShareFetchedPartition,
    ShareFetchedTopic,
};
use purlin_base::types::PartitionId;
use purlin_security::access::QuotaKind;

mod acquire;
pub(super) mod receipts;
pub(super) mod request;

use acquire::{AcquireParams, FetchKind, acquire};
use request::{Acks, Refusal, ShareRequest, admit};

/// The `share_acquire_mode` in which `max_records` is exact.
const ACQUIRE_MODE_RECORD_LIMIT: i8 = 1;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ShareFetchRequest,
) -> Outcome {
    let (mut response, lease) = fetch(broker, call, request).await.unwrap_or_else(|refusal| {
        let Refusal { code: error_code, message: error_message } = refusal;
        (ShareFetchResponse { error_code, error_message, ..Default::default() }, None)
    });
    response.throttle_time_ms = call.quotas.throttle_time_ms();
    Outcome::ResponseFrame(call.response_with_lease::<ShareFetchRequest>(&response, lease))
}

/// Refuses a request whose fields are out of range or contradict each other.
fn check_request_fields(request: &ShareFetchRequest, acks: &Acks) -> Result<(), Refusal> {
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    if request.is_renew_ack && limits != [0; 4] {
        return Err(Refusal::invalid("a fetch that renews must not ask for records, or wait"));
    }
    if !(0..=ACQUIRE_MODE_RECORD_LIMIT).contains(&request.share_acquire_mode) {
        return Err(Refusal::invalid("the acquire mode is neither 0 nor 1"));
    }
    if request.share_session_epoch == 0 && acks.values().any(|batches| !batches.is_empty()) {
        return Err(Refusal::invalid("a request that opens a session cannot acknowledge records"));
    }
    Ok(())
}

/// Serves the request. The lease is the memory reserved for the response's records.
async fn fetch(
    broker: &Broker,
    call: &Call,
    mut request: ShareFetchRequest,
) -> Result<(ShareFetchResponse, Option<Lease>), Refusal> {
    let wait_ms = request.max_wait_ms.clamp(0, FETCH_WAIT_MS_MAX).unsigned_abs();
    let deadline = Instant::now() + Duration::from_millis(wait_ms.into());
    let mut acks = Acks::new();
    for topic in std::mem::take(&mut request.topics) {
        for partition in topic.partitions {
            let id = PartitionId::new(topic.topic_id, partition.partition_index);
            acks.entry(id).or_default().extend(partition.acknowledgement_batches);
        }
    }
    let (delivery, group, member) =
        admit(broker, call, request.group_id.as_ref(), request.member_id.as_ref(), &acks)?;
    check_request_fields(&request, &acks)?;
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        forgotten
            .extend(topic.partitions.iter().map(|index| PartitionId::new(topic.topic_id, *index)));
    }
    let named: Vec<_> = acks.keys().copied().collect();
    let mode = receipts::mode(&request.unknown_tagged_fields)?;
    let member = if let Some(mode) = mode {
        if std::mem::take(&mut acks).values().any(|batches| !batches.is_empty()) {
            return Err(Refusal::invalid("a fetch with receipts cannot acknowledge records"));
        }
        Ok(Member::for_http_caller(group, mode, &named))
    } else {
        let epoch = request.share_session_epoch;
        let fetch = Some((named, forgotten));
        delivery.begin_request(&call.shares, &SessionRequest { group, member, epoch, fetch })
    };
    if let Err(SessionError::LimitReached(_)) = member {
        // Delay the error, because clients retry at once.
        let _idle = call.trace.idle();
        sleep_until(deadline).await;
    }
    let scope = ShareRequest { broker, call, delivery, member: member? };

    let failures = scope.acknowledge(&acks, request.is_renew_ack).await;
    delivery.end_request(&scope.member);
    let quota_bytes = call.quotas.fetch_bytes_max();
    let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0);
    let bytes_max = bytes_max.min(broker.context.config.fetch_bytes_max()).min(quota_bytes);
    let params = AcquireParams {
        records_max: request.max_records.into(),
        is_exact: request.share_acquire_mode == ACQUIRE_MODE_RECORD_LIMIT,
        bytes_min: usize::try_from(request.min_bytes).unwrap_or(0).min(bytes_max),
        bytes_max,
        // The member should learn of a failed acknowledgement without delay.
        deadline: if failures.is_empty() { deadline } else { Instant::now() },
        is_first: !matches!(mode, Some(FetchMode::Take { is_first: false, .. })),
        kind: FetchKind::of(mode),
    };
    let (slots, lease) = if params.records_max > 0 && quota_bytes > 0 {
        acquire(&scope, &params).await
    } else {
        (Vec::new(), None)
    };

    let mut rows: BTreeMap<PartitionId, ShareFetchedPartition> =
        acks.keys().map(|id| (*id, ShareFetchedPartition::default())).collect_tree();
    for (id, refusal) in failures {
        let row = rows.entry(id).or_default();
        (row.acknowledge_error_code, row.acknowledge_error_message) =
            (refusal.code, refusal.message);
    }
    for slot in slots {
        if let Some(outcome) = slot.outcome {
            fill_partition_entry(rows.entry(slot.id).or_default(), outcome);
        }
    }
    Ok((finish_response(&scope, rows), lease))
}

/// Puts a partition's acquired records, or its error, into its response entry.
fn fill_partition_entry(row: &mut ShareFetchedPartition, outcome: Result<FetchedRecords, Refusal>) {
    let range = |Acquired { offsets, deliveries }| AcquiredRecords {
        first_offset: offsets.start,
        last_offset: offsets.end.plus(-1),
        delivery_count: i16::try_from(deliveries).unwrap_or(i16::MAX),
        ..Default::default()
    };
    match outcome {
        Ok(fetched) => {
            row.records = fetched.batches;
            row.acquired_records = fetched.acquired.into_iter().map(range).collect();
        }
        Err(refusal) => (row.error_code, row.error_message) = (refusal.code, refusal.message),
    }
}

/// Builds the response, and counts its bytes in the metrics and against the fetch quota.
fn finish_response(
    scope: &ShareRequest<'_>,
    rows: BTreeMap<PartitionId, ShareFetchedPartition>,
) -> ShareFetchResponse {
    let acquisition_lock_timeout_ms = scope.lock_duration_ms();
    let mut response = ShareFetchResponse { acquisition_lock_timeout_ms, ..Default::default() };
    let context = &scope.broker.context;
    let mut record_bytes = 0;
    for (id, mut row) in rows {
        row.partition_index = id.partition;
        for code in [row.error_code, row.acknowledge_error_code] {
            if let Some(leader) = scope.leader_hint_for(id, code, &mut response.node_endpoints) {
                row.current_leader = leader;
            }
        }
        if !row.records.is_empty()
            && let Some(topic) = context.metadata.image().topic_by_id(id.topic_id)
        {
            purlin_base::metrics::fetched(topic.name.as_str(), row.records.len() as u64);
        }
        record_bytes += row.records.len();
        match response.responses.last_mut() {
            Some(topic) if topic.topic_id == id.topic_id => topic.partitions.push(row),
            _ => response.responses.push(ShareFetchedTopic {
                topic_id: id.topic_id,
                partitions: vec![row],
                ..Default::default()
            }),
        }
    }
    Metrics::add(&context.metrics.fetch_bytes, record_bytes as u64);
    scope.call.quotas.charge(QuotaKind::Fetch, record_bytes);
    for topic in &response.responses {
        let partitions = topic.partitions.iter().map(|row| (row.partition_index, counts(row)));
        scope.call.trace.traffic(topic.topic_id, record_bytes as u64, partitions);
    }
    response
}

fn counts(row: &ShareFetchedPartition) -> Counts {
    let length = |range: &AcquiredRecords| range.last_offset.0.abs_diff(range.first_offset.0) + 1;
    Counts {
        bytes_out: row.records.len() as u64,
        records_out: row.acquired_records.iter().map(length).sum(),
        errors: (row.error_code.is_err() || row.acknowledge_error_code.is_err()).into(),
        ..Counts::default()
    }
}
