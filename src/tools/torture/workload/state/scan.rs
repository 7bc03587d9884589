//! For the torture workload `state`, reads one replica as a `read_committed` consumer would, if
//! that replica were the leader.

use super::shared::Topic;
use crate::check::Row;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::PartitionData;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, BatchIter, ControlKind, ControlRecord, Record, decode_records,
};
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_client_core::connection::Connection;
use purlin_client_core::consumer::Isolation;
use purlin_client_core::reader;
use purlin_client_core::{Cluster, Error};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const FETCH_BYTES: usize = 1 << 20;

/// The most times that a compacted log is read again, until two consecutive reads agree.
const ATTEMPTS: usize = 4;

/// Fetches in a row that may be empty while remote records are downloaded.
const COLD_FETCHES_MAX: usize = 6;

/// The committed records of `start..end`.
#[derive(Debug, Default)]
pub(super) struct Scan {
    pub(super) start: i64,
    pub(super) end: i64,
    /// Each record's offset, write id and key, and whether it is a tombstone.
    pub(super) records: Vec<Row>,
    /// The offset and the timestamp of each record.
    pub(super) timestamps: Vec<(i64, i64)>,
    /// The first offset of each aborted transaction, by the offset of its marker.
    pub(super) aborts: BTreeMap<i64, i64>,
    /// The rarely reached situations that the scan met, for the report's coverage counts.
    pub(super) reached: BTreeSet<&'static str>,
}

/// One partition on one node.
pub(super) struct Replica<'a> {
    connection: Connection,
    topic: &'a Topic,
    index: i32,
    isolation: Isolation,
}

impl<'a> Replica<'a> {
    pub(super) async fn on(
        cluster: &Cluster,
        node: NodeId,
        topic: &'a Topic,
        index: i32,
    ) -> Result<Self, Error> {
        let connection = cluster.broker(node).await?;
        Ok(Self { connection, topic, index, isolation: Isolation::ReadCommitted })
    }

    /// Also reads the records of aborted transactions.
    pub(super) fn uncommitted(self) -> Self {
        Self { isolation: Isolation::ReadUncommitted, ..self }
    }

    /// Reads up to the replica's last stable offset. `bounds` are the start and end offsets that
    /// the leader reported.
    pub(super) async fn scan(&self, bounds: &Range<i64>) -> Result<Scan, Error> {
        let mut scan = self.scan_once(bounds).await?;
        if !self.topic.role.is_compacted() {
            return Ok(scan);
        }
        // A compacted log is read until two reads agree. Between two fetches, compaction may remove
        // a record that was already read and then its tombstone, so that one read alone could show
        // a deleted key as live.
        for _ in 0..ATTEMPTS {
            let next = self.scan_once(bounds).await?;
            if next.records.starts_with(&scan.records) {
                return Ok(scan);
            }
            scan = next;
        }
        Err(Error::refused(self.what(), ErrorCode::OffsetNotAvailable, Some("it keeps changing")))
    }

    async fn scan_once(&self, bounds: &Range<i64>) -> Result<Scan, Error> {
        let mut start = bounds.start;
        let mut data = match self.fetch(start).await {
            // The replica's log starts after the leader's reported start, so the scan begins at the
            // replica's own log start.
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                start = self.fetch(bounds.end).await?.log_start_offset.0.max(start);
                self.fetch(start).await?
            }
            data => data?,
        };
        let stable = data.last_stable_offset.0;
        let mut scan = Scan { start, end: start, ..Scan::default() };
        let is_held = data.last_stable_offset < data.high_watermark;
        scan.reached.extend(is_held.then_some("read held by a transaction"));
        let mut empty = 0;
        while scan.end < stable {
            let offset = Offset(scan.end);
            scan.add(&data).map_err(|cause| {
                let topic = self.topic.name.clone();
                let partition = self.index;
                Error::Corrupt { topic, partition, offset, cause }
            })?;
            empty = if scan.end == offset.0 { empty + 1 } else { 0 };
            if empty > COLD_FETCHES_MAX || empty > 0 && !self.topic.is_tiered {
                let why = Some("it serves nothing below its last stable offset");
                return Err(Error::refused(self.what(), ErrorCode::OffsetNotAvailable, why));
            }
            if scan.end < stable {
                data = self.fetch(scan.end).await?;
            }
        }
        Ok(scan)
    }

    /// Names this read in error messages.
    fn what(&self) -> String {
        format!("reading {}-{}", self.topic.name, self.index)
    }

    async fn fetch(&self, offset: i64) -> Result<PartitionData, Error> {
        let row = reader::fetch_row(self.index, LeaderEpoch::NONE, Offset(offset), FETCH_BYTES);
        let rows = [(&*self.topic.name, self.topic.id, row)];
        let mut request = reader::fetch_request(rows, 0, 0, FETCH_BYTES);
        request.isolation_level = self.isolation.to_i8();
        // The request uses the replica id of Kafka's debugging consumer, which is the only consumer
        // that a lagging follower serves.
        request.replica_id = NodeId(-2);
        request.replica_state.replica_id = request.replica_id;
        let response = self.connection.call(&request).await?;
        match response.responses.into_iter().flat_map(|topic| topic.partitions).next() {
            Some(data) if data.error_code.is_ok() => Ok(data),
            data => {
                let code = data.map_or(response.error_code, |data| data.error_code);
                Err(Error::refused(self.what(), code, None))
            }
        }
    }
}

impl Scan {
    /// Adds a response, without the transactions that it lists as aborted (KIP-98).
    fn add(&mut self, data: &PartitionData) -> Result<(), BatchError> {
        let mut aborted: Vec<_> = data.aborted_transactions.iter().flatten().collect();
        aborted.sort_dyn_by_key(|transaction| transaction.first_offset);
        let mut aborted = aborted.into_iter().peekable();
        let mut skipping = BTreeMap::new();
        let bytes = data.records.clone().unwrap_or_default();
        for batch in BatchIter::new(&bytes) {
            let batch = match batch {
                Err(BatchError::Truncated { .. }) => break,
                batch => bytes.slice_ref(batch?.1),
            };
            let header = BatchHeader::parse_checked(&batch)?;
            while let Some(next) =
                aborted.next_if(|transaction| transaction.first_offset <= header.last_offset())
            {
                skipping.insert(next.producer_id, next.first_offset.0);
            }
            let has_gap =
                header.base_offset.0 > self.end || header.record_count <= header.last_offset_delta;
            self.reached.extend(has_gap.then_some("compacted log read"));
            for record in decode_records(&batch, DECOMPRESSED_BYTES_MAX)? {
                let record = record?;
                let offset = header.base_offset.0 + i64::from(record.offset_delta);
                if header.is_control() {
                    let expires = header.has_delete_horizon();
                    self.reached.extend(expires.then_some("marker due to expire"));
                    let marker =
                        ControlRecord::parse(record.key.as_deref(), record.value.as_deref())?;
                    if marker.kind == ControlKind::Abort {
                        let first = skipping.remove(&header.producer_id);
                        self.aborts.extend(first.map(|first| (offset, first)));
                    }
                } else if header.is_transactional() && skipping.contains_key(&header.producer_id) {
                    self.reached.insert("aborted records skipped");
                } else if offset >= self.start {
                    self.records.push(row(offset, &record));
                    self.timestamps
                        .push((offset, header.base_timestamp.0 + record.timestamp_delta));
                }
            }
            self.end = self.end.max(header.next_offset().0);
        }
        Ok(())
    }
}

/// Parses a record. A client puts the write id into the first header, and also into the value
/// unless the record is a tombstone. Any other record gets the id 0, which no write has.
fn row(offset: i64, record: &Record) -> Row {
    let number = |bytes: Option<&[u8]>| str::from_utf8(bytes?).ok()?.parse::<u64>().ok();
    let id = record.headers.first().and_then(|header| number(header.value.as_deref()));
    let id = id.filter(|id| record.value.is_none() || number(record.value.as_deref()) == Some(*id));
    let key = number(record.key.as_deref()).unwrap_or(u64::MAX);
    (offset, id.unwrap_or(0), key, record.value.is_none())
}
