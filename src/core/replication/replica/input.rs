//! The events that drive a replica: metadata changes, log operations, fetches and time.
//!
//! Inputs from the metadata or another node carry an epoch, so that stale ones can be ignored.

use super::{LogView, Settings};
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch};
use std::collections::BTreeSet;

/// An event that has already happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The metadata says that this node leads. If the leader epoch is unchanged, this only updates
    /// the replicas and the ISR.
    Lead {
        /// The epoch of this leadership.
        epoch: LeaderEpoch,
        /// The version of the replica list and the ISR.
        partition_epoch: PartitionEpoch,
        /// All replicas, this node included, with their broker epochs; `None` for a broker that is
        /// fenced or unknown.
        replicas: Vec<(NodeId, Option<BrokerEpoch>)>,
        /// The ISR that the controller decided on.
        isr: BTreeSet<NodeId>,
        /// The eligible leader replicas, which may be elected once the ISR is empty (KIP-966).
        elr: BTreeSet<NodeId>,
        /// Milliseconds on the caller's monotonic clock.
        now_ms: i64,
    },
    /// The metadata says that another node leads.
    Follow {
        /// The leader.
        leader: NodeId,
        /// Its epoch.
        epoch: LeaderEpoch,
    },
    /// The metadata says that nobody leads, or that this node is no replica any more.
    BecomeIdle {
        /// The epoch in which that was decided.
        epoch: LeaderEpoch,
    },
    /// The local log grew.
    Appended {
        /// Its new end.
        end: Offset,
    },
    /// A flush of the local log is done.
    Flushed {
        /// Everything below is on disk.
        upto: Offset,
    },
    /// The start of the local log moved up (DeleteRecords, retention).
    StartRaised {
        /// The new log start offset.
        start: Offset,
    },
    /// A follower fetched, and [`super::State::validate_fetch`] found no divergence.
    Fetched {
        /// The follower that fetched.
        follower: NodeId,
        /// The leader epoch that the follower knows.
        leader_epoch: LeaderEpoch,
        /// The follower's broker epoch.
        broker_epoch: BrokerEpoch,
        /// The fetch offset, which is the follower's log end offset.
        end: Offset,
        /// Everything below is on its disk.
        flushed: Offset,
        /// Milliseconds on the caller's monotonic clock.
        now_ms: i64,
    },
    /// The controller has definitely refused an ISR proposal, which will never be applied. A
    /// timeout is not such a refusal. Neither is the error "the partition epoch is old", which may
    /// answer the retry of a proposal whose first attempt was applied. Without this input the
    /// leader keeps waiting for the members of both the old and the proposed ISR, until the
    /// metadata shows a newer partition epoch.
    IsrRefused {
        /// The partition epoch that the proposal was made against.
        partition_epoch: PartitionEpoch,
    },
    /// Time passes: followers that fell behind leave the ISR, those that caught up join it.
    Tick {
        /// Milliseconds on the caller's monotonic clock.
        now_ms: i64,
    },
    /// A follower reports a flush outside of a fetch. The leader ignores the report until a fetch
    /// in this epoch has shown that their logs agree.
    Reported {
        /// The follower that reports.
        follower: NodeId,
        /// The leader epoch that the follower knows.
        leader_epoch: LeaderEpoch,
        /// The follower's broker epoch.
        broker_epoch: BrokerEpoch,
        /// Its log end offset.
        end: Offset,
        /// Everything below is on its disk.
        flushed: Offset,
        /// Milliseconds on the caller's monotonic clock.
        now_ms: i64,
    },
    /// The leader responded to a fetch of this follower. The response is ignored unless it is of
    /// the current leader epoch and the log still ends at the fetch offset.
    FetchResponded {
        /// The epoch that the fetch was made in.
        leader_epoch: LeaderEpoch,
        /// The log end offset that the fetch asked from.
        fetch_offset: Offset,
        /// The leader's response.
        reply: FetchReply,
    },
    /// The caller has carried out an `Effect::Truncate` or `Effect::Restart`, and this is what is
    /// left of the log.
    Truncated(LogView),
    /// The topic's settings changed.
    Configured(Settings),
    /// The local log cannot be trusted any more.
    StorageFailed,
}

/// A leader's response to a follower's fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchReply {
    /// The follower's log is a prefix of the leader's, and these are the next records, or none.
    Records {
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start: Offset,
    },
    /// The logs diverge before the follower's end (KIP-595).
    Diverging {
        /// The leader's largest epoch that is not above the follower's last.
        epoch: LeaderEpoch,
        /// Where that epoch ends in the leader's log.
        end: Offset,
        /// The leader's log start offset. The logs cannot be compared below it.
        log_start: Offset,
        /// The follower's own largest epoch that is not above `epoch`, and where it ends in the
        /// local log; both "none" when the local log knows no epochs.
        local: (LeaderEpoch, Offset),
    },
    /// The leader has nothing at the offset that was asked for.
    OutOfRange {
        /// The leader's log start offset.
        start: Offset,
        /// The leader's log end offset.
        end: Offset,
    },
}
