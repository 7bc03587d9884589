//! The coordinators of a simulated process, and the requests that involve them.
//!
//! Every method must be called, and every future polled, inside the process's tokio runtime.

use super::{Host, PeerCall};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use purlin_coordinator::Coordinators;
use purlin_coordinator::simulated::SimulatedEnvironment;
use purlin_coordinator::transactions::Writer;
use purlin_coordinator::txn::{Operation, Producer, Response};
use purlin_metadata::Delta;
use purlin_metadata::state::bounds::{Advance, AdvanceBounds};
use purlin_replication::partition::late::{Connection, LateRequest};
use purlin_replication::partition::{Acks, Appended, Error, Group, Partition};
use purlin_rpc::Payload;
use std::sync::Arc;

/// A transactional producer, as its requests name it.
#[derive(Debug, Clone)]
pub struct TransactionalProducer {
    /// The transactional id.
    pub id: String,
    /// The producer id; none before InitProducerId.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// Whether it speaks transaction version 2.
    pub is_version_2: bool,
    /// The connection that its request is sent on. It is used to detect a late request, which is
    /// one delayed from an earlier transaction. Without a connection, no request counts as late.
    pub connection: Option<Arc<Connection>>,
}

impl TransactionalProducer {
    /// A producer that has yet to call InitProducerId.
    #[must_use]
    pub fn new(id: String, is_version_2: bool) -> Self {
        Self {
            id,
            producer_id: ProducerId::NONE,
            epoch: ProducerEpoch::NONE,
            is_version_2,
            connection: None,
        }
    }

    fn producer(&self) -> Producer {
        Producer { id: self.producer_id, epoch: self.epoch }
    }

    /// The producer as the transaction coordinator's checks of a write identify it.
    fn writer(&self) -> Writer {
        Writer {
            transactional_id: self.id.as_str().into(),
            producer: self.producer(),
            adds_partitions: self.is_version_2,
            connection: self.connection.clone(),
        }
    }
}

/// Why a transactional batch was not appended.
#[derive(Debug)]
pub enum Refusal {
    /// The transaction coordinator did not verify that the batch belongs to an open transaction
    /// that includes the partition.
    Coordinator(ErrorCode),
    /// The partition rejected the batch.
    Partition(Error),
}

/// The group and transaction coordinators of one process.
#[derive(Debug, Clone)]
pub struct Services {
    coordinators: Arc<Coordinators>,
    environment: Arc<SimulatedEnvironment>,
}

impl Services {
    /// Starts coordinators on the host's partitions. From then on, this thread runs blocking work
    /// itself.
    #[must_use]
    pub fn start(host: &Host) -> Self {
        spawn::run_blocking_work_inline();
        let node = &host.reconciler;
        let environment = SimulatedEnvironment::new(node.node, Arc::clone(&host.image));
        let table = Arc::clone(&node.table);
        let clock = Arc::clone(&node.clock);
        let coordinators = Coordinators::simulated(&environment, table, clock, &node.config);
        Self { coordinators, environment }
    }

    /// Adopts the host's metadata, and starts or ends a coordinator shard for each partition of the
    /// internal topics that this node begins or ceases to lead.
    pub fn follow(&self, host: &Host) {
        let before = self.environment.image();
        let delta = match Arc::ptr_eq(&before, &host.image) {
            true => Delta::default(),
            false => Delta::between(before.state(), host.image.state()),
        };
        self.environment.set_image(Arc::clone(&host.image));
        self.coordinators.follow(&host.image, &delta);
    }

    /// Sets whether the node has a lease, which means that its broker session with the controller
    /// is certain to be valid.
    pub fn set_lease(&self, has_lease: bool) {
        self.environment.set_lease(has_lease);
    }

    /// The coordinators, which serve group requests.
    #[must_use]
    pub fn coordinators(&self) -> &Arc<Coordinators> {
        &self.coordinators
    }

    /// Takes the calls to other nodes, oldest first.
    #[must_use]
    pub fn take_peer_calls(&self) -> Vec<PeerCall> {
        self.environment.take_calls()
    }

    /// Serves another node's [`PeerCall`].
    pub async fn serve_peer(&self, request: &Payload) -> Option<Payload> {
        self.coordinators.transactions().serve_peer(request).await.ok()
    }

    /// InitProducerId. `fresh` is an unused producer id.
    ///
    /// # Errors
    /// The response's error code.
    pub async fn init(
        &self,
        transactor: &TransactionalProducer,
        timeout_ms: i32,
        fresh: ProducerId,
    ) -> Result<TransactionalProducer, ErrorCode> {
        self.call_coordinator(transactor, Operation::Init { timeout_ms, held: None }, Some(fresh))
            .await
    }

    /// AddPartitionsToTxn.
    ///
    /// # Errors
    /// The response's error code.
    pub async fn add(
        &self,
        transactor: &TransactionalProducer,
        name: TopicPartition,
    ) -> Result<TransactionalProducer, ErrorCode> {
        let operation = Operation::Add { producer: transactor.producer(), partitions: vec![name] };
        self.call_coordinator(transactor, operation, None).await
    }

    /// EndTxn. Returns the producer with the id and epoch for its next transaction.
    ///
    /// # Errors
    /// The response's error code.
    pub async fn end(
        &self,
        transactor: &TransactionalProducer,
        commit: bool,
    ) -> Result<TransactionalProducer, ErrorCode> {
        let producer = transactor.producer();
        let bumps_epoch = transactor.is_version_2;
        self.call_coordinator(transactor, Operation::End { producer, commit, bumps_epoch }, None)
            .await
    }

    /// Sends an operation to the transaction coordinator, and returns the producer with the id and
    /// epoch of the response.
    async fn call_coordinator(
        &self,
        transactor: &TransactionalProducer,
        operation: Operation,
        fresh: Option<ProducerId>,
    ) -> Result<TransactionalProducer, ErrorCode> {
        let id = transactor.id.as_str().into();
        let connection = transactor.connection.as_deref();
        match self.coordinators.transactions().call(&id, &operation, fresh, connection).await? {
            Response::Done(Producer { id: producer_id, epoch }) => {
                Ok(TransactionalProducer { producer_id, epoch, ..transactor.clone() })
            }
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

    /// The steps of Produce for a transactional batch, up to the append.
    ///
    /// # Errors
    /// Why nothing was appended.
    pub async fn append(
        &self,
        transactor: &TransactionalProducer,
        partition: &Partition,
        batch: Bytes,
        sequence: Sequence,
    ) -> Result<Appended, Refusal> {
        let writer = transactor.writer();
        let mut guard = writer.guard(partition, Some(sequence)).map_err(Refusal::Partition)?;
        if !guard.is_open() {
            let names = vec![partition.topic_partition().clone()];
            // `enlist` asks the coordinator, and returns the partitions that are not in the
            // transaction.
            let missing = self.coordinators.transactions().enlist(&writer, names).await;
            if !missing.map_err(Refusal::Coordinator)?.is_empty() {
                return Err(Refusal::Coordinator(ErrorCode::TransactionAbortable));
            }
        }
        let repeats = |stored: &Bytes| {
            purlin_replication::partition::late::have_same_records(&batch, stored, false)
        };
        // `screen` refuses a write that may be a delayed request of an earlier transaction.
        writer.screen(partition, &mut guard, &repeats).map_err(|why| match why {
            LateRequest::Contradicted => Refusal::Coordinator(ErrorCode::InvalidTxnState),
            LateRequest::Superseded | LateRequest::Unproven => {
                Refusal::Coordinator(ErrorCode::NotEnoughReplicas)
            }
        })?;
        let written = Group::default().append(partition, batch.into(), Acks::All, Some(&guard));
        written.map(|written| written.appended).map_err(Refusal::Partition)
    }

    /// Checks a DeleteRecords request, and deletes nothing yet. Returns the new log start, and the
    /// metadata commands that the caller must propose to record it.
    ///
    /// # Errors
    /// Why nothing is deleted.
    pub fn delete_records(
        &self,
        partition: &Arc<Partition>,
        upto: Offset,
    ) -> Result<(Offset, Vec<AdvanceBounds>), Error> {
        let (upto, epoch) = partition.history().check_deletion(upto)?;
        let index = partition.topic_partition().partition;
        let advance = Advance::log_start(partition.topic_id(), index, epoch, upto);
        let advances = advance.with_commit(|start| partition.commits().commit_deleted_by(start));
        Ok((upto, AdvanceBounds::batches(advances.collect())))
    }

    /// TxnOffsetCommit, in a version that names topics.
    ///
    /// # Errors
    /// The error code of every partition.
    pub async fn commit_offsets(
        &self,
        transactor: &TransactionalProducer,
        request: OffsetCommitRequest,
    ) -> Result<OffsetCommitResponse, ErrorCode> {
        let version = if transactor.is_version_2 { 5 } else { 4 };
        let writer = transactor.writer();
        self.coordinators.transactions().commit_offsets(&writer, version, request).await
    }
}
