//! Reads *ties* from the partitions (*shards*) of `__transaction_state`. A tie lists the topics and
//! the partitions of `__consumer_offsets` that one transaction committed to.
//!
//! A *restore point* saves the offsets of all topics and groups in the bucket. A point may have to
//! keep a topic at an earlier state (*hold it back*), for example because the topic's node is lost.
//! The point then also holds back everything tied to that topic, so that it saves no transaction in
//! part. The shards are replicated, so the ties can be read even after such a loss.

use super::service::CatalogService;
use purlin_backup::tier::lag::Tie;
use purlin_base::protocol::records::{BatchIter, decode_records};
use purlin_base::types::Offset;
use purlin_coordinator::OFFSETS_TOPIC;
use purlin_coordinator::txn::record::{Record, State};
use purlin_replication::partition::Partition;
use purlin_storage::Queueing;
use purlin_tiering::LedPartition;
use std::collections::BTreeSet;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;

/// The bytes of a shard's log that one call of `page` reads.
const PAGE_BYTES: usize = 512 * 1024;

/// The most distinct ties that one restore point reads from each node, and the most that it holds
/// back.
pub(super) const TIES_MAX: usize = 100_000;

/// Ties, and the offset at which the next page begins.
pub(super) type Page = (BTreeSet<Tie>, Offset);

fn partition(
    service: &CatalogService,
    shard: LedPartition,
) -> Result<Arc<Partition>, &'static str> {
    service.table.by_id(shard.topic, shard.index).ok_or("a transaction coordinator has moved")
}

/// The high watermark of a shard that this node leads. May wait for the disk.
pub(super) fn end(service: &CatalogService, shard: LedPartition) -> Result<Offset, String> {
    // `uploads` is the partition's interface for copying its log to the bucket.
    let cut = partition(service, shard)?.uploads(shard.epoch).snapshot_offsets(false);
    cut.map(|(cut, _)| cut.end).map_err(|error| format!("a transaction coordinator: {error}"))
}

/// Reads up to `PAGE_BYTES` from the start of `offsets`, in a shard that this node leads, and
/// returns the ties of the commits in them. May wait for the disk.
pub(super) fn page(
    service: &CatalogService,
    shard: LedPartition,
    offsets: Range<Offset>,
) -> Result<Page, Box<dyn Error>> {
    const COMPACTED: &str = "their records are compacted";
    let partition = partition(service, shard)?;
    let mut next = offsets.start;
    let read = partition.uploads(shard.epoch).read(offsets.clone(), PAGE_BYTES, Queueing::Wait)?;
    let batches = read.ok_or("other jobs hold the memory")?;
    let mut ties = BTreeSet::new();
    for (header, batch) in BatchIter::new(&batches).map_while(Result::ok) {
        if next.plus(header.record_count.into()) != header.next_offset() {
            return Err(COMPACTED.into());
        }
        next = header.next_offset();
        for record in decode_records(&batches.slice_ref(batch), PAGE_BYTES)? {
            let record = record?;
            let stored = Record::decode(record.key.unwrap_or_default(), record.value)?;
            let prepared_commit = stored
                .and_then(|record| record.value)
                .filter(|transaction| transaction.state == State::PrepareCommit);
            let Some(commit) = prepared_commit else { continue };
            let mut tie = Tie::default();
            for partition in commit.partitions {
                match partition.topic.as_str() {
                    OFFSETS_TOPIC => tie.shards.insert(partition.partition),
                    name => tie.topics.insert(name.to_owned()),
                };
            }
            ties.insert(tie);
        }
    }
    if next == offsets.start { Err(COMPACTED.into()) } else { Ok((ties, next)) }
}
