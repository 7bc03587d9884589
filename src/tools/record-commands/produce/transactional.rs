//! `purlin produce --transactional-id`: the input becomes visible all at once, or not at all.

use super::ProduceArgs;
use super::input::Chunk;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::{
    Cluster, Error, ProducerOptions, TransactionError, TransactionOptions, TransactionalProducer,
};
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::progress::{Progress, note};
use purlin_terminal::text::counted;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Flags of `produce` about transactions.
#[derive(Debug, clap::Args)]
pub(super) struct TransactionArgs {
    /// Write the input in one transaction, which an error or interrupt aborts; fences other
    /// producers with this id
    #[arg(long, value_name = "ID", help_heading = "Transactions")]
    transactional_id: Option<String>,
    /// Commit after every N records instead of once at the end
    #[arg(long, value_name = "N", requires = "transactional_id", value_parser = clap::value_parser!(u64).range(1..),
          help_heading = "Transactions")]
    commit_every: Option<u64>,
    /// Seconds until the cluster aborts an open transaction
    #[arg(long, value_name = "SECONDS", default_value_t = 60, requires = "transactional_id", value_parser = purlin_terminal::units::seconds::<u64>(1..=u64::MAX),
          help_heading = "Transactions")]
    transaction_timeout: u64,
}

impl TransactionArgs {
    /// The options of the transactional producer, or `None` without `--transactional-id`.
    pub(super) fn options(&self, producer: ProducerOptions) -> Option<TransactionOptions> {
        let mut options = TransactionOptions::new(self.transactional_id.as_ref()?);
        options.timeout_ms = self.transaction_timeout.saturating_mul(1000);
        options.producer = producer;
        Some(options)
    }
}

/// Creates the transactional producer, which fences earlier producers with its id.
pub(super) async fn init(
    cluster: Arc<Cluster>,
    options: TransactionOptions,
) -> Result<TransactionalProducer, Failure> {
    TransactionalProducer::init(cluster, options).await.map_err(|error| match error.code() {
        Some(ErrorCode::InvalidTransactionTimeout) => Failure::new(
            error.to_string(),
            "a --transaction-timeout within the cluster's transaction.max.timeout.ms",
        ),
        _ => error.into(),
    })
}

/// Sends records in transactions, and counts what was committed.
struct Writer {
    producer: TransactionalProducer,
    progress: Progress,
    commit_every: Option<u64>,
    /// The number of records in the open transaction.
    pending: u64,
    /// The number of records in committed transactions.
    committed: u64,
    /// The number of committed transactions.
    transactions: usize,
    /// Whether a commit was requested and has no known outcome.
    has_unknown_outcome: bool,
}

pub(super) async fn produce(
    args: &ProduceArgs,
    producer: TransactionalProducer,
    mut chunks: mpsc::Receiver<Result<Chunk, Failure>>,
) -> Result<(), Failure> {
    let mut interrupts = Interrupts::listen()?;
    let mut writer = Writer {
        producer,
        progress: Progress::new(!args.quiet),
        commit_every: args.transaction.commit_every,
        pending: 0,
        committed: 0,
        transactions: 0,
        has_unknown_outcome: false,
    };
    let written = tokio::select! {
        // The interrupt is checked first. Ctrl-C also ends the program that feeds stdin, and the
        // resulting end of input must not commit the transaction.
        biased;
        () = interrupts.wait(1) => Err(Failure::plain("interrupted")),
        written = writer.write(&mut chunks) => written,
    };
    writer.progress.line.finish();
    let Err(failure) = written else {
        if !args.quiet {
            let transactions = counted(writer.transactions, "transaction");
            note(&format!("{} to '{}' in {transactions}", writer.progress.text(), args.topic));
        }
        let Progress { records, bytes, .. } = writer.progress;
        return args.print_totals(records, bytes, Some(writer.transactions));
    };
    // If the abort fails or is not allowed now, the coordinator ends the transaction by itself.
    let aborted = tokio::select! {
        aborted = writer.producer.abort() => aborted.is_ok(),
        () = interrupts.wait(2) => false,
    };
    let Failure::Failed { cause, next } = failure else { return Err(failure) };
    let outcome = if writer.has_unknown_outcome && !aborted { "in doubt" } else { "aborted" };
    let committed = writer.committed;
    let pending = writer.pending;
    let cause = format!("{cause} ({committed} records committed, {pending} {outcome})");
    let is_certain = aborted || !writer.has_unknown_outcome;
    let next = if is_certain {
        super::plain::with_resume_advice(next, committed, args.skip)
    } else {
        next
    };
    Err(Failure::Failed { cause, next })
}

impl Writer {
    async fn write(
        &mut self,
        chunks: &mut mpsc::Receiver<Result<Chunk, Failure>>,
    ) -> Result<(), Failure> {
        while let Some(chunk) = chunks.recv().await {
            let Chunk { records, bytes } = chunk?;
            let count = records.len() as u64;
            for (_, record) in records {
                if self.pending == 0 {
                    self.producer.begin().await.map_err(explain)?;
                }
                self.pending += 1;
                self.producer.send(record).await.map_err(explain)?;
                if Some(self.pending) == self.commit_every {
                    self.commit().await?;
                }
            }
            self.progress.add(count, bytes);
        }
        if self.pending > 0 {
            self.commit().await?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), Failure> {
        self.has_unknown_outcome = true;
        let result = self.producer.commit().await;
        self.has_unknown_outcome = matches!(
            result,
            Err(TransactionError::Retriable(_) | TransactionError::Indeterminate(_))
        );
        result.map_err(explain)?;
        self.committed += std::mem::take(&mut self.pending);
        self.transactions += 1;
        Ok(())
    }
}

/// Turns a transaction's error into a failure that says what to do next.
fn explain(error: TransactionError) -> Failure {
    let has_timed_out = |cause: &Error| {
        use ErrorCode::{InvalidProducerEpoch, InvalidTxnState, ProducerFenced};
        matches!(cause.code(), Some(InvalidProducerEpoch | InvalidTxnState | ProducerFenced))
    };
    let next = match &error {
        TransactionError::Abortable(cause) if has_timed_out(cause) => {
            "it probably timed out: raise --transaction-timeout, or add --commit-every"
        }
        TransactionError::Abortable(cause) | TransactionError::Fatal(cause) => {
            return super::explain(cause.clone());
        }
        TransactionError::Fenced(_) => "give each producer its own --transactional-id",
        _ => "purlin txn describe ID, for the outcome; purlin cluster health",
    };
    Failure::new(error.to_string(), next)
}
