//! The requests, responses and effects of the transaction state machine.

use super::record::{State, Transaction};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{ProducerEpoch, ProducerId, TopicPartition};
use purlin_replication::partition::late::{LateRequest, Sender};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A producer id and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// An operation on one transactional id.
#[derive(Debug, Clone)]
pub enum Operation {
    /// InitProducerId. `held` is the caller's previous id and epoch, if it has them.
    Init { timeout_ms: i32, held: Option<Producer> },
    /// Adds partitions to the transaction, and starts one if none is open.
    Add { producer: Producer, partitions: Vec<TopicPartition> },
    /// Checks that partitions are in the open transaction.
    Verify { producer: Producer, partitions: Vec<TopicPartition> },
    /// EndTxn. Under transaction version 2 it bumps the epoch.
    End { producer: Producer, commit: bool, bumps_epoch: bool },
    /// DescribeTransactions.
    Describe,
}

/// A request to a shard, the state machine of one partition of the transaction log.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// Runs an operation on the transactional id `id`.
    Id {
        id: Str,
        operation: Operation,
        /// An unused producer id, supplied when the request is repeated after
        /// [`Response::NeedsProducerId`].
        fresh: Option<ProducerId>,
        /// The connection on which the producer sent the request. It is `None` if the request comes
        /// from another node or a tool.
        sender: Option<Sender>,
    },
    /// ListTransactions.
    List(Arc<Filter>),
    /// Every marker of the id's [`Completion`] is replicated.
    MarkersWritten(Str),
}

/// The filters of ListTransactions.
#[derive(Debug, Default)]
pub struct Filter {
    /// `None` for all states.
    pub states: Option<Vec<State>>,
    /// Empty for all producers.
    pub producer_ids: BTreeSet<ProducerId>,
    /// Only ids whose latest transaction started more than this long ago.
    pub older_than_ms: Option<i64>,
}

/// The response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The operation succeeded, and the producer continues with this id and epoch.
    Done(Producer),
    /// The partitions of a verification that are not in the transaction.
    Missing(Vec<TopicPartition>),
    /// The response to DescribeTransactions.
    Described(Transaction),
    /// The transactional ids that match the filter, each with its producer id and state.
    Listed(Vec<(Str, ProducerId, State)>),
    /// Nothing changed. Repeat the request with an unused producer id.
    NeedsProducerId,
    /// The request was refused without effect. It may be a delayed request of an earlier
    /// transaction, which would wrongly act on a later one.
    Late(LateRequest),
    Failed(ErrorCode),
}

/// The markers to write for a decided transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Completion {
    pub(crate) id: Str,
    pub(crate) producer: Producer,
    pub(crate) commit: bool,
    /// Whether the epoch is one above that of the transaction's records.
    pub(crate) bumps_epoch: bool,
    pub(crate) partitions: Vec<TopicPartition>,
    /// The transaction's timeout, if it is aborted because that has just run out.
    pub(crate) exceeded_timeout_ms: Option<i32>,
}
