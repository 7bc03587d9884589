//! Transactions: records and consumer offsets that become visible together or not at all (KIP-98).
//!
//! Invariants:
//! - A transaction commits only if every one of its records and offsets was acknowledged.
//! - Once a commit was requested, the transaction is not aborted: the commit may have succeeded.
//! - A delayed request of one transaction cannot become part of the next, because the next has a
//!   higher producer epoch. Version 2 of the protocol raises the epoch after each transaction; with
//!   version 1 the client does so after a retry or a failure.

mod error;
mod offsets;
mod session;

pub use error::TransactionError;
pub use offsets::GroupOffsets;
pub(super) use session::{Partitions, Session, Transaction};

use super::accumulator::Identity;
use super::{Delivery, Producer, ProducerOptions, ProducerRecord, Totals};
use crate::{Cluster, Error};
use purlin_base::ordered::Tree;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{ProducerEpoch, ProducerId};
use std::sync::Arc;

/// A version of Kafka's transaction protocol (KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum TransactionVersion {
    /// The client registers each partition with the coordinator.
    V1,
    /// Partition leaders register partitions, and each transaction has its own epoch.
    V2,
}

/// Settings of a [`TransactionalProducer`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TransactionOptions {
    /// Identifies the producer across restarts. A new producer fences older ones with this id.
    pub transactional_id: String,
    /// The coordinator aborts a transaction that stays open for longer.
    pub timeout_ms: u64,
    /// The newest protocol version to use, if the cluster offers it.
    pub version_max: TransactionVersion,
    /// Batching and delivery. Transactions need idempotence.
    pub producer: ProducerOptions,
}

impl TransactionOptions {
    /// The defaults: a timeout of 60 s, and the newest protocol version.
    #[must_use]
    pub fn new(transactional_id: impl Into<String>) -> Self {
        Self {
            transactional_id: transactional_id.into(),
            timeout_ms: 60_000,
            version_max: TransactionVersion::V2,
            producer: ProducerOptions::default(),
        }
    }
}

/// Where the producer is in the life of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    Idle,
    Open,
    /// A commit was requested, and its outcome is not known.
    Committing,
    /// Only an abort can follow.
    Failed(Error),
    /// The producer cannot be used again, for example because it was fenced.
    Terminated(TransactionError),
}

/// Sends records in transactions, one transaction at a time. `docs/examples/transactions.rs` has a
/// complete read-process-write loop.
///
/// If it is dropped with a transaction open, that transaction is aborted by its timeout or by the
/// next producer with the same id.
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
    session: Arc<Session>,
    identity: Identity,
    phase: Phase,
    /// Whether the coordinator may know of the current transaction.
    may_be_known_to_coordinator: bool,
}

impl TransactionalProducer {
    /// Fences earlier producers with the same id, and waits until their last transaction is
    /// committed or aborted.
    ///
    /// # Errors
    /// [`Error::Settings`], [`Error::Unsupported`] if the cluster has no transactions, and those of
    /// reaching the coordinator.
    pub async fn init(cluster: Arc<Cluster>, options: TransactionOptions) -> Result<Self, Error> {
        Self::init_after(cluster, options, None).await
    }

    /// As [`Self::init`]. `previous` is the last [`Self::producer_id`] of an earlier producer. If
    /// it is given, only that producer is replaced, and the coordinator refuses if another has
    /// taken over since (KIP-360).
    #[doc(hidden)]
    pub async fn init_after(
        cluster: Arc<Cluster>,
        options: TransactionOptions,
        previous: Option<(ProducerId, ProducerEpoch)>,
    ) -> Result<Self, Error> {
        if !options.producer.idempotence {
            return Err(Error::Settings("transactions need idempotence and acks=all".to_owned()));
        }
        super::check(&options.producer)?;
        let session = Arc::new(Session::open(cluster.clone(), &options).await?);
        let identity = session.init(previous.map(|(id, epoch)| Identity { id, epoch })).await?;
        let producer = Producer::start_transactional(cluster, options.producer, session.clone());
        Ok(Self {
            producer,
            session,
            identity,
            phase: Phase::Idle,
            may_be_known_to_coordinator: false,
        })
    }

    /// Begins a transaction. Its timeout counts from the first record or offset.
    ///
    /// # Errors
    /// [`TransactionError::State`] if one is open; [`TransactionError::Retriable`];
    /// [`TransactionError::Fenced`].
    pub async fn begin(&mut self) -> Result<(), TransactionError> {
        if self.phase != Phase::Idle {
            return Err(self.phase_error());
        }
        if self.session.needs_new_epoch() {
            self.raise_epoch().await?;
        }
        self.producer.accumulator.begin_transaction(self.identity);
        self.phase = Phase::Open;
        Ok(())
    }

    /// Adds a record to the transaction. Waits while the buffer is full. The result may be dropped:
    /// [`Self::commit`] fails if any record did.
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] with the errors of [`Producer::send`] or that of an earlier
    /// record; [`TransactionError::Fenced`]; [`TransactionError::State`] outside a transaction.
    pub async fn send(&mut self, record: ProducerRecord) -> Result<Delivery, TransactionError> {
        self.require_open().await?;
        match self.producer.send(record).await {
            Ok(delivery) => {
                self.may_be_known_to_coordinator = true;
                Ok(delivery)
            }
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Adds a group's offsets to the transaction: they are committed if and only if it is.
    ///
    /// # Errors
    /// [`TransactionError::Abortable`], also if the member has lost its partitions;
    /// [`TransactionError::Fenced`]; [`TransactionError::State`] outside a transaction.
    pub async fn send_offsets(&mut self, offsets: &GroupOffsets) -> Result<(), TransactionError> {
        self.require_open().await?;
        if offsets.is_empty() {
            return Ok(());
        }
        self.may_be_known_to_coordinator = true;
        // The phase is `Failed` during the call, so that the transaction cannot commit without its
        // offsets if this future is dropped.
        self.phase = Phase::Failed(self.session.error("sending offsets was cancelled"));
        match self.session.commit_offsets(self.identity, offsets).await {
            Ok(()) => {
                self.phase = Phase::Open;
                Ok(())
            }
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Waits until every record so far is acknowledged or has failed.
    pub async fn flush(&self) {
        self.producer.flush().await;
    }

    /// Delivers the remaining records and commits. `read_committed` consumers see the records a
    /// moment later, once the coordinator has written its markers.
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] if the transaction did not commit;
    /// [`TransactionError::Retriable`] if that is not known; [`TransactionError::Fenced`];
    /// [`TransactionError::State`] outside a transaction.
    pub async fn commit(&mut self) -> Result<(), TransactionError> {
        let mut may_have_committed = self.phase == Phase::Committing;
        if !may_have_committed {
            self.flush().await;
            self.require_open().await?;
        }
        if self.may_be_known_to_coordinator {
            self.phase = Phase::Committing;
            match self.session.end(self.identity, true, &mut may_have_committed).await {
                Ok(identity) => self.identity = identity,
                Err(error) if error.is_retriable() => {
                    return Err(TransactionError::Retriable(error));
                }
                Err(error) if may_have_committed || !rules_out_commit(&error) => {
                    return Err(self.fail_permanently(TransactionError::Indeterminate(error)));
                }
                Err(error) => return Err(self.fail(error).await),
            }
        }
        (self.phase, self.may_be_known_to_coordinator) = (Phase::Idle, false);
        Ok(())
    }

    /// Aborts the transaction and drops its unsent records. The producer can then begin another.
    ///
    /// # Errors
    /// [`TransactionError::Retriable`]; [`TransactionError::Fenced`]; [`TransactionError::State`]
    /// outside a transaction, or after a commit was requested.
    pub async fn abort(&mut self) -> Result<(), TransactionError> {
        match self.phase {
            Phase::Open => self.phase = Phase::Failed(self.session.error("it is being aborted")),
            Phase::Failed(_) => {}
            _ => return Err(self.phase_error()),
        }
        self.roll_back().await?;
        self.phase = Phase::Idle;
        Ok(())
    }

    /// The protocol version in use.
    #[must_use]
    pub fn version(&self) -> TransactionVersion {
        self.session.version
    }

    /// The current producer id and epoch.
    #[must_use]
    pub fn producer_id(&self) -> (ProducerId, ProducerEpoch) {
        (self.identity.id, self.identity.epoch)
    }

    /// Delivery counts over all transactions, committed or not.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.producer.totals()
    }

    /// Makes a partition refuse this producer's earlier epochs. It commits an empty transaction
    /// there, whose marker tells the partition the current epoch. Needs protocol version 1.
    pub(crate) async fn fence_partition(
        &mut self,
        topic: &str,
        partition: i32,
    ) -> Result<(), TransactionError> {
        self.begin().await?;
        self.may_be_known_to_coordinator = true;
        let partitions = Partitions::of([(topic.into(), Tree::of([partition]))]);
        if let Err(error) = self.session.register(self.identity, &partitions).await {
            return Err(self.fail(error).await);
        }
        self.commit().await?;
        // Raising the epoch waits for the marker, because the coordinator grants a new epoch only
        // once the marker is written.
        self.raise_epoch().await
    }

    async fn require_open(&mut self) -> Result<(), TransactionError> {
        if self.phase != Phase::Open {
            return Err(self.phase_error());
        }
        match self.producer.accumulator.transaction_failure() {
            Some(error) => Err(self.fail(error).await),
            None => Ok(()),
        }
    }

    fn phase_error(&self) -> TransactionError {
        match &self.phase {
            Phase::Idle => TransactionError::State("no transaction is open; call begin first"),
            Phase::Open => TransactionError::State("a transaction is open; commit or abort it"),
            Phase::Committing => {
                TransactionError::State("the last commit may have succeeded; call commit again")
            }
            Phase::Failed(error) => TransactionError::Abortable(error.clone()),
            Phase::Terminated(error) => error.clone(),
        }
    }

    /// Marks the transaction as failed. Returns `Fenced` if another producer has taken over, and
    /// otherwise `Abortable`.
    async fn fail(&mut self, error: Error) -> TransactionError {
        self.phase = Phase::Failed(error.clone());
        // Brokers use the same codes for a timed-out transaction and for a fenced producer. The
        // rollback tells them apart, because only a fenced producer is refused a new epoch.
        if is_epoch_rejected(&error)
            && let Err(fenced @ TransactionError::Fenced(_)) = self.roll_back().await
        {
            return fenced;
        }
        TransactionError::Abortable(error)
    }

    fn fail_permanently(&mut self, error: TransactionError) -> TransactionError {
        self.phase = Phase::Terminated(error.clone());
        error
    }

    /// Drops the unsent batches, and aborts the transaction at the coordinator if that may know of
    /// it.
    async fn roll_back(&mut self) -> Result<(), TransactionError> {
        self.producer.accumulator.fail_transaction(self.session.error("it was aborted"));
        self.flush().await;
        if !self.may_be_known_to_coordinator {
            return Ok(());
        }
        match self.session.end(self.identity, false, &mut false).await {
            Ok(identity) => self.identity = identity,
            Err(error) if error.is_retriable() => return Err(TransactionError::Retriable(error)),
            // The coordinator has already aborted the transaction, or never heard of it, so the
            // producer continues under a new epoch.
            Err(_) => self.raise_epoch().await?,
        }
        self.may_be_known_to_coordinator = false;
        Ok(())
    }

    /// Continues under a new epoch, unless another producer has taken over (KIP-360).
    pub(crate) async fn raise_epoch(&mut self) -> Result<(), TransactionError> {
        match self.session.init(Some(self.identity)).await {
            Ok(identity) => {
                self.identity = identity;
                Ok(())
            }
            Err(error) if error.is_retriable() => Err(TransactionError::Retriable(error)),
            Err(error) if is_epoch_rejected(&error) => {
                Err(self.fail_permanently(TransactionError::Fenced(error)))
            }
            Err(error) => Err(self.fail_permanently(TransactionError::Fatal(error))),
        }
    }
}

/// Whether a commit that ends with this error had no effect.
fn rules_out_commit(error: &Error) -> bool {
    error.code().is_some_and(|code| code != ErrorCode::UnknownServerError)
}

fn is_epoch_rejected(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::InvalidTxnState
        )
    )
}
