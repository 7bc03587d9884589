//! The calls by which a group coordinator gets offsets and timestamps from partition leaders, to
//! measure its groups' lag. One call asks for the offset range of each log (its extent). The other
//! asks for the next record after each committed offset, whose timestamp gives the lag in time.
//!
//! A marker is a transaction's commit or abort marker. A `CommittedAt` is a partition with a
//! committed offset in it.

use super::Extents;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join_all;
use purlin_base::env::spawn;
use purlin_base::protocol::records::{BatchHeader, BatchIter, decode_records};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionId, ProducerId, TimestampMs};
use purlin_broker::handles::Handles;
use purlin_broker::kafka::CommittedAt;
use purlin_metadata::Image;
use purlin_replication::partition::{Isolation, Partition, ReadRequest};
use purlin_rpc::{Declined, Message, Payload, Reply, Request, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Partitions that one call asks about.
const CALL_PARTITIONS_MAX: usize = 2_000;
/// The most offsets whose next record one call asks for. The next measurement asks for the rest.
const CALL_OFFSETS_MAX: usize = 10_000;
/// The timeout of a call. It is short enough that both calls end before the web console stops
/// waiting for this node.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_200);
/// How long a leader reads next records for one call. Those not found by then are left out.
const READ_TIME_MAX: Duration = Duration::from_millis(1_000);
/// The most next records that a leader looks for concurrently in one call.
const READS_AT_ONCE: usize = 8;
/// The size of one read from the log. A larger batch is decoded on a blocking thread.
const READ_BYTES: usize = 16 * 1024;
/// The most reads in the search for one next record. If they all find only markers and aborted
/// records, the last batch that was skipped counts as the next record.
const SKIPPED_READS_MAX: usize = 64;
/// A batch that decompresses to more than this is not decoded. The lag is then measured from the
/// timestamp of its first record, even if the committed offset lies further into the batch.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// A call to a leader. The response has one entry for each item, which is `None` if the leader
/// cannot tell.
#[derive(Serialize, Deserialize)]
enum Call {
    Extents(Vec<PartitionId>, Reply<Vec<Option<Extent>>>),
    NextRecords(Vec<CommittedAt>, Reply<Vec<Option<Next>>>),
}

impl Message for Call {
    const SERVICE: Service = Service::Lag;

    fn limit(&self) -> Duration {
        CALL_TIMEOUT
    }
}

/// A partition's log, as its leader has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Extent {
    pub(super) start: Offset,
    pub(super) last_stable: Offset,
    /// The high watermark.
    pub(super) end: Offset,
    /// Compaction may have removed records below this offset.
    pub(super) compacted: Offset,
    /// The size of the local log, or of the part in tiered storage if that is larger.
    pub(super) bytes: u64,
}

impl Extent {
    /// The extent of a partition, or `None` if this node does not lead it.
    fn of(node: &Handles, id: PartitionId) -> Option<Self> {
        let partition = node.table.by_id(id.topic_id, id.partition)?;
        let offsets = partition.in_epoch(LeaderEpoch::NONE).offsets().ok()?;
        let tier = node.metadata.image().topic_by_id(id.topic_id)?.bounds(id.partition).pointer();
        Some(Self {
            start: offsets.log_start,
            last_stable: offsets.last_stable,
            end: offsets.high_watermark,
            compacted: partition.compaction().compacted_offset().unwrap_or(Offset::ZERO),
            bytes: partition
                .inspect_log(|log| log.segments().live_bytes())
                .max(tier.map_or(0, |pointer| pointer.bytes)),
        })
    }

    pub(super) fn range(&self) -> (Offset, Offset) {
        (self.start, self.end)
    }
}

/// The first record from an offset on that is neither a marker nor aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Next {
    Record(Offset, TimestampMs),
    /// No such record exists below the high watermark.
    Nothing,
}

/// Groups rows by their partition's leader, and leaves out partitions that have none.
fn by_leader<T>(
    image: &Image,
    rows: impl IntoIterator<Item = T>,
    partition_id: fn(&T) -> PartitionId,
) -> BTreeMap<NodeId, Vec<T>> {
    let mut grouped = BTreeMap::<_, Vec<T>>::new();
    for row in rows {
        let id = partition_id(&row);
        if let Some(leader) =
            image.topic_by_id(id.topic_id).and_then(|topic| topic.partition(id.partition)?.leader)
        {
            grouped.entry(leader).or_default().push(row);
        }
    }
    grouped
}

/// The extents of the partitions whose leaders respond.
pub(super) async fn extents(node: &Handles, partition_ids: BTreeSet<PartitionId>) -> Extents {
    let query_leader = async |(leader, partition_ids): (NodeId, Vec<PartitionId>)| {
        let mut results = Vec::new();
        for partition_ids in partition_ids.chunks(CALL_PARTITIONS_MAX) {
            let request = Request::new(|reply| Call::Extents(partition_ids.to_vec(), reply));
            let Some(extents) = query(node, leader, request).await else { break };
            results.extend(
                partition_ids
                    .iter()
                    .zip(extents)
                    .filter_map(|(partition_id, extent)| Some((*partition_id, extent?))),
            );
        }
        results
    };
    let grouped = by_leader(&node.metadata.image(), partition_ids, |partition_id| *partition_id);
    let mut merged = Extents::new();
    merged.extend(join_all(grouped.into_iter().map(query_leader)).await.into_iter().flatten());
    merged
}

/// The next records that the leaders find in time. A leader reads in the order of `offsets`, local
/// offsets before remote ones.
pub(super) async fn next_records(
    node: &Handles,
    offsets: Vec<CommittedAt>,
) -> Vec<(CommittedAt, Next)> {
    let query_leader = async |(leader, mut offsets): (NodeId, Vec<CommittedAt>)| {
        offsets.truncate(CALL_OFFSETS_MAX);
        let request = Request::new(|reply| Call::NextRecords(offsets.clone(), reply));
        let records = query(node, leader, request).await.unwrap_or_default();
        offsets.into_iter().zip(records).filter_map(|(offset, next)| Some((offset, next?)))
    };
    let grouped = by_leader(&node.metadata.image(), offsets, |(partition_id, _)| *partition_id);
    join_all(grouped.into_iter().map(query_leader)).await.into_iter().flatten().collect()
}

/// Sends a call to `leader`, or serves it directly if that is this node. Returns `None` on any
/// failure.
async fn query<T: DeserializeOwned>(
    node: &Handles,
    leader: NodeId,
    request: Request<T>,
) -> Option<T> {
    if leader == node.node {
        request
            .call_local_handler(
                |payload| async move { respond(node, payload.decode().ok()?).await },
            )
            .await
    } else {
        node.peers.call(leader, request).await.ok()
    }
}

/// Serves a call of another node.
pub(crate) async fn serve_peer(
    node: &Arc<Handles>,
    request: &Payload,
) -> Result<Payload, Declined> {
    let call = request.decode()?;
    let owned = Arc::clone(node);
    node.peers.serve(CALL_TIMEOUT, async move { respond(&owned, call).await }).await
}

async fn respond(node: &Handles, call: Call) -> Option<Payload> {
    Some(match call {
        Call::Extents(partition_ids, reply) => reply.with(
            &partition_ids.into_iter().map(|partition_id| Extent::of(node, partition_id)).collect(),
        ),
        Call::NextRecords(offsets, reply) => {
            reply.with(&read_next_records_until_deadline(node, offsets).await)
        }
    })
}

/// Reads next records until a deadline. Local reads go first and several reads run at once, so that
/// a slow bucket or object does not hold up the other partitions.
async fn read_next_records_until_deadline(
    node: &Handles,
    offsets: Vec<CommittedAt>,
) -> Vec<Option<Next>> {
    let deadline = Instant::now() + READ_TIME_MAX;
    let mut records = vec![None; offsets.len()];
    let mut reads = Vec::new();
    let mut remote = Vec::new();
    for (row, (id, offset)) in offsets.into_iter().enumerate() {
        let Some(partition) = node.table.by_id(id.topic_id, id.partition) else { continue };
        let list = if partition.tiered().is_remote(offset) { &mut remote } else { &mut reads };
        list.push((row, partition, offset));
    }
    reads.append(&mut remote);
    let read = |(row, partition, offset): (usize, Arc<Partition>, Offset)| async move {
        (row, next_record(&partition, offset).await)
    };
    let mut results =
        futures::stream::iter(reads).map(read).buffer_unordered(READS_AT_ONCE).boxed();
    while Instant::now() < deadline
        && let Ok(Some((row, next))) = timeout_at(deadline, results.next()).await
    {
        records[row] = next;
        tokio::task::coop::consume_budget().await;
    }
    records
}

/// Finds the next record from `from` on. Returns `None` if the log cannot be read there.
async fn next_record(partition: &Partition, from: Offset) -> Option<Next> {
    let mut offset = from;
    let mut isolation = Isolation::ReadCommitted;
    let mut skipped = None;
    for _ in 0..SKIPPED_READS_MAX {
        let current_leader_epoch = LeaderEpoch::NONE;
        let request = ReadRequest {
            offset,
            bytes_max: READ_BYTES,
            at_least_one: true,
            isolation,
            current_leader_epoch,
        };
        let read = partition.tiered().read_awaiting_downloads(request).await.ok()?;
        if offset >= read.high_watermark {
            return Some(Next::Nothing);
        }
        if offset >= read.last_stable_offset && isolation == Isolation::ReadCommitted {
            // Records of an open transaction are read too, because a group that waits for that
            // transaction is falling behind as well.
            isolation = Isolation::ReadUncommitted;
            continue;
        }
        let batches = partition.reads().load(read.records).await.ok()?;
        let mut aborted = read.aborted.unwrap_or_default();
        let requested = offset;
        for (header, batch) in BatchIter::new(&batches).map_while(Result::ok) {
            if !is_skipped(&header, &mut aborted)
                && let Some(next) = first_record_from(&header, batches.slice_ref(batch), from).await
            {
                return Some(next);
            }
            offset = offset.max(header.next_offset());
            skipped = Some(Next::Record(header.last_offset(), header.max_timestamp));
        }
        if offset == requested {
            // Compaction has left nothing up to the end, or the records were deleted meanwhile.
            let start = partition.in_epoch(LeaderEpoch::NONE).offsets().ok()?.log_start;
            return (start <= offset).then_some(Next::Nothing);
        }
    }
    skipped
}

/// Whether no `read_committed` consumer sees the batch. If the batch is a marker, the transaction
/// that it ends is removed from `aborted`.
fn is_skipped(header: &BatchHeader, aborted: &mut Vec<(ProducerId, Offset)>) -> bool {
    let covers = |(producer, first): &(ProducerId, Offset)| {
        *producer == header.producer_id && *first <= header.base_offset
    };
    if header.is_control() {
        aborted.retain(|transaction| !covers(transaction));
        return true;
    }
    header.is_transactional() && aborted.iter().any(covers)
}

/// The first record of a batch at or after `from`.
async fn first_record_from(header: &BatchHeader, batch: Bytes, from: Offset) -> Option<Next> {
    let owned = header.clone();
    let decode = move || {
        let Ok(records) = decode_records(&batch, DECOMPRESSED_BYTES_MAX) else {
            return Some(Next::Record(owned.base_offset.max(from), owned.record_timestamp(0)));
        };
        records.map_while(Result::ok).find_map(|record| {
            let offset = owned.base_offset.plus(record.offset_delta.into());
            (offset >= from)
                .then(|| Next::Record(offset, owned.record_timestamp(record.timestamp_delta)))
        })
    };
    match header.total_bytes() <= READ_BYTES {
        true => decode(),
        false => spawn::blocking("next record", decode).await.flatten(),
    }
}
