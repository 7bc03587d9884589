//! Runs a pipeline from an external source to topics. Records and source positions are committed in
//! one transaction (KIP-618).
//!
//! Only one process may read the source. This *owner* stores a random token in the state topic, and
//! fences earlier owners through the pipeline's transactional id. An *instance* is one process that
//! runs the pipeline. A *position* is a key and value that says how far the source has read. An
//! *attempt* is a run of the pipeline that lasts until the next outage.

use super::attempt::Attempt;
use super::runner::Runner;
use super::task::Task;
use super::writer::{Identity, Targets, Writer};
use crate::captures::Captures;
use crate::connector::{Batch, Context, HeldBackInput, Source, SourceConnector};
use crate::error::Error;
use crate::jq::Program;
use crate::limits::connect::CLIENT_RETRY_MS;
use crate::pipeline::TopicSink;
use crate::positions::{PositionChanges, Positions};
use crate::store::{self, Entry, View};
use crate::topics;
use purlin_base::env::rng;
use purlin_base::types::TopicId;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The most batches that a source reads ahead of the producer.
const READ_AHEAD_BATCHES: usize = 4;
/// An idle source commits this often, to find out whether it is fenced.
const FENCE_CHECK_MS: u64 = 3_000;
/// How long an instance whose producer epoch is refused waits for a successor to store itself as
/// the owner.
const SUCCESSOR_WAIT_MS: u64 = CLIENT_RETRY_MS;

/// Identifies this process as the source's reader.
///
/// Each attempt to run the pipeline starts a new producer. A retry presents the previous producer's
/// epoch, so that the coordinator refuses an instance that was replaced. A successor raises the
/// epoch first, and then replaces the stored token. The token is checked too, because the epoch is
/// forgotten when the transactional id expires.
pub(super) struct Ownership {
    /// The random value that identifies this process as the owner.
    token: String,
    /// Whether this process has stored `token` as the owner.
    has_stored_token: bool,
    /// The id and epoch of the previous attempt's producer.
    previous_producer: Option<Identity>,
}

impl Ownership {
    pub(super) fn new() -> Self {
        Self {
            token: TopicId(rng::id_bytes()).to_string(),
            has_stored_token: false,
            previous_producer: None,
        }
    }

    /// Fails if the pipeline has another owner, or was deleted.
    async fn check_still_owner(&self, attempt: &Attempt<'_>, view: View) -> Result<(), Error> {
        let stored = store::load(attempt.cluster, &attempt.runner.context.pipeline, view).await?;
        if stored.owner.as_ref() == Some(&self.token) { Ok(()) } else { Err(Error::Fenced) }
    }

    /// Opens the producer of this attempt. Fails if another instance has become the owner.
    async fn open_writer(&self, attempt: &Attempt<'_>) -> Result<Writer, Error> {
        let id = store::client_name(&attempt.runner.context.pipeline);
        match Writer::open_after(attempt, id.clone(), self.previous_producer).await {
            Err(Error::Fenced) => {}
            result => return result,
        }
        // The refusal of the previous epoch does not prove that a successor is running. The
        // successor may have died at its start, or the coordinator may have dropped the epoch after
        // a transaction timeout.
        let deadline = Instant::now() + Duration::from_millis(SUCCESSOR_WAIT_MS);
        loop {
            let is_last = Instant::now() >= deadline;
            self.check_still_owner(attempt, View::Complete).await?;
            if is_last {
                return Writer::open(attempt, id).await;
            }
            tokio::time::sleep(Duration::from_millis(FENCE_CHECK_MS)).await;
        }
    }
}

pub(super) async fn run(
    attempt: Attempt<'_>,
    connector: &dyn SourceConnector,
    sink: &TopicSink,
    ownership: &mut Ownership,
) -> Result<(), Error> {
    if ownership.has_stored_token {
        // This reads only up to the last stable offset, because `View::Complete` would wait for
        // this instance's own unfinished transaction.
        ownership.check_still_owner(&attempt, View::Stable).await?;
    }
    let targets = Targets::open(&attempt, sink).await?;
    let mut writer = ownership.open_writer(&attempt).await?;
    let result = run_as_owner(attempt, connector, targets, &mut writer, ownership).await;
    ownership.previous_producer = Some(writer.close().await);
    result
}

async fn run_as_owner(
    attempt: Attempt<'_>,
    connector: &dyn SourceConnector,
    mut targets: Targets<'_>,
    writer: &mut Writer,
    ownership: &mut Ownership,
) -> Result<(), Error> {
    let cluster = attempt.cluster;
    let context = &attempt.runner.context;
    let name = &context.pipeline;
    writer.send(store::set(name, Entry::Owner, &ownership.token)).await?;
    writer.commit().await?;
    // Only now that earlier instances are fenced are the positions final.
    let stored = store::load(cluster, name, View::Complete).await?;
    ownership.has_stored_token = true;
    let (committed, positions) = watch::channel(stored.positions);
    // `captures` gives a PostgreSQL source access to the stored record of which pipelines have sent
    // which tables to the topic.
    let captures = context.sink_topic.as_ref().map(|topic| Captures::new(cluster, name, topic));
    let context = Context { registry: Some(attempt.steps.registry()), captures, ..context.clone() };
    let source = connector.open(&context, positions).await?;
    let tables = source.described_tables();
    if tables.len() > 1 {
        refuse_colliding_keys(&attempt).await?;
    }
    for table in tables {
        targets.prepare(cluster, &table).await?;
    }
    let (sender, batches) = mpsc::channel(READ_AHEAD_BATCHES);
    let _reader = Task::start("connect-source", read_ahead(source, sender));
    let token = ownership.token.as_str();
    let uncommitted_positions = PositionChanges::new();
    let mut import = Import { attempt, targets, writer, committed, uncommitted_positions, token };
    import.run_loop(batches).await
}

/// Fails if several tables share a compacted topic, which would keep only one of the rows that have
/// the same key in different tables.
async fn refuse_colliding_keys(attempt: &Attempt<'_>) -> Result<(), Error> {
    let Runner { pipeline, context, .. } = attempt.runner;
    let sets_key = pipeline.transform.as_ref().is_some_and(Program::sets_key);
    if let Some(topic) = context.sink_topic.as_ref().filter(|_| !context.has_topic_per_table)
        && !sets_key
        && topics::find(attempt.cluster, topic).await?.is_some_and(|found| found.is_compacted)
    {
        return Err(Error::Fatal(format!(
            "several tables share the compacted topic {topic}, so rows with equal keys would replace \
             each other; put {{table}} into the topic's name, or if no key is in two tables, set \
             key = '$key' in [transform]"
        )));
    }
    Ok(())
}

async fn read_ahead(mut source: Box<dyn Source>, batches: mpsc::Sender<Result<Batch, Error>>) {
    loop {
        let batch = source.read().await;
        let has_failed = batch.is_err();
        if batches.send(batch).await.is_err() || has_failed {
            return;
        }
    }
}

/// The state of the owner's loop, which writes the source's batches and commits them.
struct Import<'a> {
    attempt: Attempt<'a>,
    /// The topics that the sink writes to.
    targets: Targets<'a>,
    writer: &'a mut Writer,
    /// Tells the source which positions are committed.
    committed: watch::Sender<Positions>,
    /// The positions of the open transaction.
    uncommitted_positions: PositionChanges,
    /// This process's token as the owner.
    token: &'a str,
}

impl Import<'_> {
    async fn run_loop(
        &mut self,
        mut batches: mpsc::Receiver<Result<Batch, Error>>,
    ) -> Result<(), Error> {
        let runner = self.attempt.runner;
        let mut shutdown = runner.options.shutdown.clone();
        let idle = Duration::from_millis(FENCE_CHECK_MS);
        let mut due = Instant::now() + idle;
        let mut has_work = false;
        let mut is_first = true;
        loop {
            let batch = tokio::select! {
                biased;
                () = shutdown.wait() => return self.commit(has_work).await,
                () = tokio::time::sleep_until(due) => {
                    self.commit(has_work).await?;
                    (due, has_work) = (Instant::now() + idle, false);
                    continue;
                }
                batch = batches.recv() => batch,
            };
            let mut batch = match batch {
                Some(Ok(batch)) => batch,
                Some(Err(error)) => return self.commit(has_work).await.and(Err(error)),
                None => return Err(Error::Fatal("the source panicked; see the log".to_owned())),
            };
            let is_empty = batch.records.is_empty() && batch.positions.is_empty();
            if !is_empty && !std::mem::replace(&mut has_work, true) {
                due = Instant::now() + runner.pipeline.commit_interval;
            }
            let rest = std::mem::take(&mut batch.rest);
            self.deliver(batch).await?;
            // The first batch fixes where the source starts, so it is committed before the instance
            // reports that it is running.
            if std::mem::take(&mut is_first) {
                self.commit(std::mem::take(&mut has_work)).await?;
                self.attempt.set_running();
            }
            // `rest` says whether the source has input that it has not sent yet.
            match rest {
                _ if !is_empty || !runner.options.exit_at_end => {}
                HeldBackInput::Soon => {}
                HeldBackInput::Nothing => return self.commit(has_work).await,
                HeldBackInput::Withheld(text) => {
                    return self.commit(has_work).await.and(Err(Error::Fatal(text)));
                }
            }
        }
    }

    /// Writes a batch into the open transaction. If a record stops the pipeline, the records before
    /// it are committed, provided that the source can give their positions.
    async fn deliver(&mut self, batch: Batch) -> Result<(), Error> {
        let mut input = VecDeque::from(batch.records);
        let stop = self.writer.deliver(&mut self.attempt, &mut self.targets, &mut input).await?;
        let Some(error) = stop else {
            self.uncommitted_positions.extend(batch.positions);
            return Ok(());
        };
        if let (Some(positions_before), Some(bad)) = (batch.positions_before, input.front()) {
            self.uncommitted_positions.extend(positions_before(bad));
            self.commit(true).await?;
        }
        Err(error)
    }

    /// Commits the records and the positions. Without work, it only stores the owner's token again,
    /// which fails if this instance is fenced.
    async fn commit(&mut self, has_work: bool) -> Result<(), Error> {
        let context = &self.attempt.runner.context;
        let name = &context.pipeline;
        if !has_work {
            self.writer.send(store::set(name, Entry::Owner, &self.token)).await?;
            return self.writer.commit().await.map(drop);
        }
        for (key, position) in &self.uncommitted_positions {
            let record = match position {
                Some(position) => store::set(name, Entry::Position(key), position),
                None => store::remove(name, Entry::Position(key)),
            };
            self.writer.send(record).await?;
        }
        context.report.committed(self.writer.commit().await?);
        let uncommitted_positions = std::mem::take(&mut self.uncommitted_positions);
        self.committed.send_modify(|positions| {
            for (key, position) in uncommitted_positions {
                match position {
                    Some(position) => positions.insert(key, position),
                    None => positions.remove(&key),
                };
            }
        });
        Ok(())
    }
}
