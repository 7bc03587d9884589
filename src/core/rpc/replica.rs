//! The messages of partition replication: the requests and responses of the `Replica` service.
//!
//! A follower fetches with its log end offset and the epoch of its last record. The leader responds
//! with records, or with the point at which the two logs diverge, as in KIP-595. Fetch sessions are
//! incremental, as in KIP-227: after the first request, only partitions whose state changed are
//! listed. Unlike in Kafka, a follower also sends a [`Report`] of what it has flushed.
//!
//! Record bytes are no part of the encoded values. They travel raw behind them
//! ([`Payload`]), so that the leader's cached batches go to the socket, and from the
//! socket to the follower's log, without a copy.

use super::{Error, Payload};
use crate::limits::SMALL_GROUP_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use purlin_base::types::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, TopicId,
};
use serde::{Deserialize, Serialize};

/// Up to this many record bytes of one partition are copied out of a much larger frame, so that
/// they do not keep the frame in memory.
const RPC_COPIED_RECORD_BYTES_MAX: usize = 16 * 1024;

/// A follower's request for everything new in the partitions that it copies from one leader node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The follower.
    pub replica: NodeId,
    /// The follower's broker epoch, so that the leader ignores a fetch from before its restart.
    pub broker_epoch: BrokerEpoch,
    /// The session that this continues; 0 to begin one.
    pub session_id: i32,
    /// The number of this request within the session. The first, which lists every partition, has
    /// 1.
    pub session_epoch: i32,
    /// Bytes of records that the response may have; one batch is sent even where it is larger.
    pub bytes_max: u32,
    /// Milliseconds that the leader may wait for something new.
    pub wait_ms_max: u32,
    /// The partitions that are new to the session, or whose positions have changed.
    pub partitions: Vec<FetchPartition>,
    /// Partitions that leave the session.
    pub forgotten: Vec<PartitionId>,
}

/// A follower's state in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchPartition {
    /// The topic.
    #[serde(with = "whole_id")]
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The leader epoch in which the follower follows.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset, which is the fetch offset.
    pub end: Offset,
    /// The epoch of the follower's last record; [`LeaderEpoch::NONE`] when it has none.
    pub last_epoch: LeaderEpoch,
    /// The offset up to which the follower has flushed its log.
    pub flushed: Offset,
    /// Where the follower's log starts.
    pub log_start: Offset,
    /// The high watermark that the follower knows.
    pub high_watermark: Offset,
}

/// A leader's response to a [`FetchRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchResponse {
    /// Why the whole request was refused; the rest is empty then.
    pub error: Option<ReplicaError>,
    /// The session to continue; 0 when the leader keeps none.
    pub session_id: i32,
    /// The number of the request that this responds to.
    pub session_epoch: i32,
    /// The partitions that have new records, new offsets or an error.
    pub partitions: Vec<FetchedPartition>,
    /// The record bytes of all partitions, in the order of `partitions` and split into any pieces.
    /// Each partition has [`Fetched::record_bytes`] of them. See
    /// [`FetchResponse::into_partitions`].
    #[serde(skip)]
    pub records: Vec<Bytes>,
}

/// What a leader says about one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedPartition {
    /// The topic.
    #[serde(with = "whole_id")]
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// What was fetched, or why nothing was.
    pub outcome: Result<Fetched, ReplicaError>,
}

/// The result of a fetch for one partition. Its records travel apart from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// Where the leader's log starts.
    pub log_start: Offset,
    /// How many of the response's record bytes belong to this partition.
    pub record_bytes: u32,
    /// Set if the logs diverge. The epoch is the leader's largest that is not above the follower's
    /// last one. The offset is where that epoch ends on the leader. No records come with it. If
    /// `record_bytes` is not zero then, those bytes hold a snapshot of the producer state as of
    /// `log_start`. An unknown epoch here means that the follower's fetch offset is outside the
    /// leader's log.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Nobody depends on the follower's records above this offset, so it may truncate them if they
    /// are corrupt. The offset is the follower's log end as the leader knows it. It is `None` if
    /// the follower is in the ISR, is proposed for it, or is an eligible leader replica (ELR).
    pub unneeded_above: Option<Offset>,
}

/// A follower's report that it has flushed more of its logs. It is sent at once, without waiting
/// for the next fetch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The follower.
    pub replica: NodeId,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The partitions whose flushed offset has advanced.
    pub partitions: Vec<ReportPartition>,
}

/// How far one partition's log is on a follower's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportPartition {
    /// The topic.
    #[serde(with = "whole_id")]
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The leader epoch in which the follower follows.
    pub leader_epoch: LeaderEpoch,
    /// The end of the follower's log.
    pub end: Offset,
    /// The offset up to which the follower has flushed its log.
    pub flushed: Offset,
}

/// A leader's response to a [`Report`]: only what it did not accept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportResponse {
    /// Why the whole report was refused.
    pub error: Option<ReplicaError>,
    /// Partitions whose report was refused.
    pub failed: Vec<(TopicId, PartitionIndex, ReplicaError)>,
}

/// Asks any peer for the batches in a range of offsets. A replica sends it if it cannot read its
/// own copy of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The epoch of the leader whose log both replicas must agree with.
    pub leader_epoch: LeaderEpoch,
    /// The first offset.
    pub from: Offset,
    /// The offset after the last.
    pub upto: Offset,
}

impl RangeRequest {
    pub fn new(
        topic_id: TopicId,
        partition: PartitionIndex,
        leader_epoch: LeaderEpoch,
        offsets: std::ops::Range<Offset>,
    ) -> Self {
        Self { topic_id, partition, leader_epoch, from: offsets.start, upto: offsets.end }
    }
}

/// Why a leader refuses a follower's request. Each variant says what the follower does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum ReplicaError {
    /// The request is of an older leader epoch: wait for the metadata.
    #[error("the request is of an older leader epoch")]
    FencedLeaderEpoch,
    /// The request is of a newer leader epoch than this node knows: retry.
    #[error("the request is of a leader epoch that this node does not know yet")]
    UnknownLeaderEpoch,
    /// This node does not lead the partition: wait for the metadata.
    #[error("this node does not lead the partition")]
    NotLeader,
    /// This node has no such partition (yet): wait for the metadata.
    #[error("this node has no such partition")]
    UnknownPartition,
    /// The calling node is not a replica of the partition: wait for the metadata.
    #[error("the asking node is not a replica of the partition")]
    NotReplica,
    /// The calling node's broker epoch is not its current one.
    #[error("the asking node's broker epoch is not the current one")]
    StaleBrokerEpoch,
    /// The fetch offset is not in the leader's log: begin at its start, or truncate to its end.
    #[error("the wanted offset is not in the leader's log, which spans {start} to {end}")]
    OffsetOutOfRange {
        /// The leader's log start offset.
        start: Offset,
        /// The leader's log end offset.
        end: Offset,
    },
    /// The leader's storage failed.
    #[error("the leader's storage failed")]
    Storage,
    /// The session is not known (any more): begin a new one.
    #[error("the fetch session is not known")]
    SessionNotFound,
    /// The request is not the next one of its session: begin a new one.
    #[error("the request is not the next of its fetch session")]
    SessionEpoch,
    /// The follower must send its position in the partition again, for instance because the
    /// replicas changed, or because its records did not fit the response.
    #[error("the partition's replicas changed: name it again")]
    ResendPosition,
    /// The leader is overloaded, starting or stopping: retry later.
    #[error("the leader is busy")]
    Busy,
}

impl Report {
    /// Decodes a report. It is never inlined, so that it is compiled with this crate, which is
    /// optimised for speed.
    #[inline(never)]
    pub(super) fn decode(payload: &Payload) -> Result<Self, Error> {
        payload.decode()
    }
}

impl FetchRequest {
    /// Decodes a request. It is never inlined, so that it is compiled with this crate, which is
    /// optimised for speed. The generic server that calls it is compiled in a crate that is
    /// optimised for size.
    #[inline(never)]
    pub(super) fn decode(payload: &Payload) -> Result<Self, Error> {
        payload.decode()
    }

    /// Encodes the request for the wire.
    #[must_use]
    pub fn encode(&self) -> Payload {
        Payload::encode(self)
    }
}

impl FetchResponse {
    /// A response that refuses the whole request.
    #[must_use]
    pub fn refused(error: ReplicaError) -> Self {
        Self {
            error: Some(error),
            session_id: 0,
            session_epoch: 0,
            partitions: Vec::new(),
            records: Vec::new(),
        }
    }

    /// Encodes the response for the wire. The record bytes follow the encoded value, and are not
    /// copied.
    #[must_use]
    pub fn encode(mut self) -> Payload {
        let records = std::mem::take(&mut self.records);
        Payload::encode(&self).with_raw(records)
    }

    /// Reads what [`FetchResponse::encode`] made.
    ///
    /// # Errors
    /// [`Error::Version`] and [`Error::Malformed`], also when the bytes are not as many as the
    /// partitions say.
    pub fn decode(payload: Payload) -> Result<Self, Error> {
        let mut response: Self = payload.decode()?;
        response.records = payload.into_raw();
        let named = response.declared_record_bytes();
        let found: u64 = response.records.iter().map(|piece| piece.len() as u64).sum();
        if named != found {
            return Err(Error::Malformed(format!("{found} record bytes where {named} were named")));
        }
        Ok(response)
    }

    fn declared_record_bytes(&self) -> u64 {
        let named = |partition: &FetchedPartition| {
            partition.outcome.as_ref().map_or(0, |fetched| fetched.record_bytes)
        };
        self.partitions.iter().map(|partition| u64::from(named(partition))).sum()
    }

    /// Pairs each partition with its record bytes, which are slices of the received frame. They are
    /// copied only if they span several pieces, or if they would keep a much larger frame in
    /// memory.
    ///
    /// # Errors
    /// [`Error::Malformed`] when there are fewer bytes than the partitions say.
    pub fn into_partitions(self) -> Result<Vec<(FetchedPartition, Bytes)>, Error> {
        let frame_bytes: usize = self.records.iter().map(Bytes::len).sum();
        // The follower keeps these bytes in its cache of recent batches, where a slice keeps its
        // whole frame in memory. If one partition's records may be too large for that cache, every
        // partition with at most half of `frame_bytes` is copied out, so that the frame can be
        // freed.
        let mut fetched = self.partitions.iter().flat_map(|partition| &partition.outcome);
        let has_large = fetched.any(|partition| partition.record_bytes > CACHED_RECORD_BYTES_MAX);
        let mut pieces = Pieces { rest: self.records.into_iter(), current: Bytes::new() };
        let mut partitions = Vec::with_capacity(self.partitions.len());
        for partition in self.partitions {
            let wanted =
                partition.outcome.as_ref().map_or(0, |fetched| fetched.record_bytes) as usize;
            let bytes = pieces.take(wanted).ok_or_else(|| {
                Error::Malformed("fewer record bytes than the partitions name".to_owned())
            })?;
            let should_copy =
                bytes.len() <= RPC_COPIED_RECORD_BYTES_MAX && bytes.len() * 8 < frame_bytes;
            // Nothing is copied out of a small frame. Its batches leave the cache of recent batches
            // together, so none of them keeps the frame in memory for long.
            let should_copy = should_copy && frame_bytes > SMALL_GROUP_BYTES_MAX;
            let should_copy = should_copy || (has_large && bytes.len() * 2 <= frame_bytes);
            partitions.push((
                partition,
                if should_copy { Bytes::copy_from_slice(&bytes) } else { bytes },
            ));
        }
        Ok(partitions)
    }
}

/// A topic id as one little-endian number. In a [`Payload`] that gives the same bytes as the array,
/// but faster, because serde handles an array byte by byte.
mod whole_id {
    use purlin_base::types::TopicId;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(super) fn serialize<S: Serializer>(id: &TopicId, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            return id.serialize(to);
        }
        to.serialize_u128(u128::from_le_bytes(id.0))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<TopicId, D::Error> {
        if from.is_human_readable() {
            return TopicId::deserialize(from);
        }
        u128::deserialize(from).map(|id| TopicId(id.to_le_bytes()))
    }
}

/// Up to this many record bytes of one partition fit into the cache of recent batches, whatever the
/// node's memory budget.
const CACHED_RECORD_BYTES_MAX: u32 = 4 * 1024 * 1024;

/// A run of bytes in pieces.
struct Pieces {
    rest: std::vec::IntoIter<Bytes>,
    current: Bytes,
}

impl Pieces {
    /// Takes the next `wanted` bytes in one piece. Returns `None` if there are fewer.
    fn take(&mut self, wanted: usize) -> Option<Bytes> {
        while self.current.is_empty() && wanted > 0 {
            self.current = self.rest.next()?;
        }
        if self.current.len() >= wanted {
            return Some(self.current.split_to(wanted));
        }
        let mut joined = BytesMut::new();
        loop {
            let missing = wanted - joined.len();
            joined.extend_from_slice(&self.current.split_to(missing.min(self.current.len())));
            if joined.len() == wanted {
                return Some(joined.freeze());
            }
            self.current = self.rest.next()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_id_travels_as_its_bytes_in_order() {
        let id = *b"0123456789abcdef";
        let partition = PartitionIndex(3);
        let outcome = Err(ReplicaError::Busy);
        let row = FetchedPartition { topic_id: TopicId(id), partition, outcome };
        let plain = Payload::encode(&(id, partition, &row.outcome));
        assert_eq!(Payload::encode(&row), plain);
        assert_eq!(plain.decode::<FetchedPartition>().expect("decodes"), row);
    }
}
