//! The settings of one log, with Kafka's defaults, and the plain types that a log's methods take
//! and return.

use bytes::Bytes;
use purlin_base::protocol::records::TimestampKind;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};

/// What a topic may set about its partitions' logs. Names and defaults are Kafka's.
#[derive(Debug, Clone, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is rolled before it grows past this.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment is rolled once its batches span more than this.
    pub segment_roll_ms: i64,
    /// `index.interval.bytes`: log bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `segment.index.bytes`: a segment is rolled when an index would grow past this.
    pub index_bytes_max: u32,
    /// `retention.ms`; -1 keeps everything.
    pub retention_ms: i64,
    /// `retention.bytes`; -1 keeps everything.
    pub retention_bytes: i64,
    /// `max.message.bytes`: bytes of one batch, as sent.
    pub message_bytes_max: u32,
    /// `message.timestamp.type`.
    pub timestamp_kind: TimestampKind,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_ms_max: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_ms_max: i64,
    /// `cleanup.policy` names `compact`: records must have keys.
    pub compact: bool,
    /// `cleanup.policy` names `delete`: retention applies.
    pub delete: bool,
    /// `min.cleanable.dirty.ratio`: the part of a compacted log that has to be dirty (not yet
    /// compacted) before the log is compacted again.
    pub dirty_ratio_min: f64,
    /// `min.compaction.lag.ms`: the shortest time for which a record is not compacted.
    pub compaction_lag_ms_min: i64,
    /// `max.compaction.lag.ms`: how long a record may wait to be compacted.
    pub compaction_lag_ms_max: i64,
    /// `delete.retention.ms`: how long tombstones and markers are kept for readers to see.
    pub delete_retention_ms: i64,
    /// `write.caching`: produces are answered from the page cache.
    pub write_caching: bool,
    /// `producer.id.expiration.ms` of the broker.
    pub producer_expiration_ms: i64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_roll_ms: 7 * 24 * 3_600_000,
            index_interval_bytes: 4096,
            index_bytes_max: 10 * 1024 * 1024,
            retention_ms: 7 * 24 * 3_600_000,
            retention_bytes: -1,
            message_bytes_max: purlin_base::limits::BATCH_BYTES_MAX_DEFAULT.unsigned_abs(),
            timestamp_kind: TimestampKind::CreateTime,
            timestamp_before_ms_max: i64::MAX,
            timestamp_after_ms_max: 3_600_000,
            compact: false,
            delete: true,
            dirty_ratio_min: 0.5,
            compaction_lag_ms_min: 0,
            compaction_lag_ms_max: i64::MAX,
            delete_retention_ms: 24 * 3_600_000,
            write_caching: false,
            producer_expiration_ms: 24 * 3_600_000,
        }
    }
}

impl LogConfig {
    /// The time after which a segment is rolled. In a compacted topic it is at most
    /// `max.compaction.lag.ms`, because the active segment is never compacted.
    pub(super) fn roll_ms(&self) -> i64 {
        if self.compact {
            self.segment_roll_ms.min(self.compaction_lag_ms_max)
        } else {
            self.segment_roll_ms
        }
    }
}

/// The source of an append, which decides which checks apply and whether it may use the disk
/// reserve: the free space that is held back for when the disk is nearly full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A client's produce: everything is checked.
    Client,
    /// A group or transaction coordinator: sequences are not checked, control batches are fine.
    Coordinator,
    /// A follower's copy of its leader's batches. The leader has validated them, and they may not
    /// use the disk reserve.
    Replica,
    /// The Raft log: as [`Self::Coordinator`], and the disk reserve may be used.
    Raft,
}

/// What an append did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogAppendInfo {
    /// Offset of the first record; of the original batch, for a duplicate.
    pub base_offset: Offset,
    /// Offset of the last record; of the original batch, for a duplicate.
    pub last_offset: Offset,
    /// The leader's time of the append, if the topic's timestamp type is `LogAppendTime`.
    pub append_time: Option<TimestampMs>,
    /// Where the log starts now.
    pub log_start_offset: Offset,
    /// Whether the producer had sent this batch before; then nothing was written.
    pub duplicate: bool,
    /// The bytes as they lie in the log; empty for a duplicate.
    pub bytes: Bytes,
}

/// A record found by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampedOffset {
    /// Where the record is.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: TimestampMs,
    /// The epoch of the leader that appended it.
    pub leader_epoch: LeaderEpoch,
}

/// What `DescribeProducers` reports about one active producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer's id.
    pub producer_id: purlin_base::types::ProducerId,
    /// Its newest epoch.
    pub producer_epoch: purlin_base::types::ProducerEpoch,
    /// Sequence of its last record, or `Sequence::NONE` if the log has only a transaction marker of
    /// it.
    pub last_sequence: purlin_base::types::Sequence,
    /// Time of its last batch.
    pub last_timestamp: TimestampMs,
    /// Epoch of the transaction coordinator that wrote its last marker, or -1.
    pub coordinator_epoch: i32,
    /// Where its open transaction begins, if it has one.
    pub transaction_start: Option<Offset>,
}

/// An aborted transaction that overlaps a range of offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbortedTransaction {
    /// Offset of the transaction's first record.
    pub first_offset: Offset,
    /// The producer that wrote the transaction.
    pub producer_id: purlin_base::types::ProducerId,
    /// Offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset after the marker.
    pub last_stable_offset: Offset,
}
