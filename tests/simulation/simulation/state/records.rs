//! Record batches as clients write them, and a `read_committed` consumer's handling of a fetch.

use super::super::node::WALL_MS;
use super::reference::{Seen, Write};
use bytes::Bytes;
use purlin_base::protocol::records::{
    BatchBuilder, BatchIter, Compression, ControlKind, ControlRecord, Header, Record,
    decode_records,
};
use purlin_base::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use purlin_replication::partition::{Error, Isolation, Partition, ReadRequest, Records};
use std::collections::BTreeSet;

/// One batch with these writes. Each carries its id in a header, as a tombstone has no value.
pub fn encode(writes: &[Write], producer: Option<(ProducerId, ProducerEpoch, Sequence)>) -> Bytes {
    let mut builder = BatchBuilder::with_capacity(Compression::None, 128);
    for write in writes {
        let id = Bytes::copy_from_slice(&write.id.to_be_bytes());
        let header = Header { key: Bytes::from_static(b"i"), value: Some(id) };
        let value = (!write.tombstone).then_some(&b"value"[..]);
        let time = TimestampMs(WALL_MS + write.timestamp);
        builder.append(time, Some(&write.key.to_be_bytes()), value, &[header]);
    }
    if let Some((id, epoch, sequence)) = producer {
        builder.set_producer(id, epoch, sequence);
    }
    builder.set_transactional(writes.iter().any(|write| write.transaction.is_some()));
    builder.build()
}

/// The model's view of a record. One that no client wrote gets an id that none has.
pub fn seen((offset, record): &(i64, Record)) -> Seen {
    let number = |bytes: Option<&Bytes>| {
        let array = bytes.and_then(|bytes| <[u8; 8]>::try_from(&bytes[..]).ok());
        array.map_or(u64::MAX, u64::from_be_bytes)
    };
    let id = number(record.headers.first().and_then(|header| header.value.as_ref()));
    Seen {
        offset: *offset,
        id,
        key: number(record.key.as_ref()),
        tombstone: record.value.is_none(),
    }
}

/// What one fetch gave the application.
#[derive(Debug, Default)]
pub struct Fetched {
    pub records: Vec<(i64, Record)>,
    /// The consumer's next position.
    pub next: i64,
    pub stable: i64,
    pub aborted_batches: u64,
}

/// One `read_committed` fetch from a leader or a follower.
pub async fn fetch(partition: &Partition, from: i64, bytes_max: usize) -> Result<Fetched, Error> {
    let response = partition.reads().read_from_any(ReadRequest {
        offset: Offset(from),
        bytes_max,
        at_least_one: true,
        isolation: Isolation::ReadCommitted,
        current_leader_epoch: LeaderEpoch::NONE,
    })?;
    let stable = response.last_stable_offset.0;
    let mut fetched = Fetched { next: from, stable, ..Fetched::default() };
    let is_cold =
        matches!(response.records, Records::Cold(_)) || partition.tiered().is_remote(Offset(from));
    let bytes = partition.reads().load(response.records).await?;
    if bytes.is_empty() && !is_cold {
        fetched.next = from.max(stable);
    }
    let mut listed = response.aborted.unwrap_or_default();
    let mut aborted = BTreeSet::new();
    for (header, raw) in BatchIter::new(&bytes).map_while(Result::ok) {
        fetched.next = fetched.next.max(header.next_offset().0);
        aborted.extend(
            listed.extract_if(.., |(_, first)| *first <= header.last_offset()).map(|txn| txn.0),
        );
        let records =
            decode_records(&bytes.slice_ref(raw), 1 << 20).expect("a served batch decodes");
        let mut records = records.map(|record| record.expect("a served record decodes"));
        if header.is_control() {
            let marker = records.next().and_then(|record| {
                ControlRecord::parse(record.key.as_deref(), record.value.as_deref()).ok()
            });
            if marker.is_some_and(|marker| marker.kind == ControlKind::Abort) {
                aborted.remove(&header.producer_id);
            }
        } else if header.is_transactional() && aborted.contains(&header.producer_id) {
            fetched.aborted_batches += 1;
        } else {
            let placed =
                records.map(|one| (header.base_offset.0 + i64::from(one.offset_delta), one));
            fetched.records.extend(placed.filter(|(offset, _)| *offset >= from));
        }
    }
    Ok(fetched)
}
