//! Runs a pipeline from topics to a sink. The sink stores the offsets with the data, and those
//! offsets decide where to read.
//!
//! Records are gathered and written in rounds. A commit follows when the sink wants one, when the
//! first of its records is `commit_interval` old, and when the attempt ends. Between commits, the
//! sink gets time for *upkeep*, which is its own maintenance.
//!
//! An *attempt* lasts until the next outage. A *dead letter* is a bad record that is sent to a
//! separate topic instead of the sink. A sink's *bookmark* is its stored position in a partition.

mod keyed;

use super::attempt::{Attempt, stop_at};
use super::dead_letters::{DeadLetters, SentDeadLetters, write_good};
use super::forks::{self, OffsetEvidence, SinkPosition};
use super::lineage::{AncestorPartition, Lineage};
use super::order::KeyOrder;
use super::reader::{self, Mode, Offsets, Reader};
use super::start;
use super::status::CompetingWriters;
use super::superseded::SupersededFilter;
use crate::connector::{Advance, Basis, Context, Partition, Sink, SinkConnector, WriteError};
use crate::error::Error;
use crate::limits::connect as limits;
use crate::pipeline::TopicSource;
use crate::record::Record;
use crate::report::{CommitStats, Report};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_client_core::Cluster;
use purlin_client_core::admin::TopicPartition;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// How soon a round notices a shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How soon a round notices the end of the source, with `--exit-at-end`.
const END_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The longest round of a sink that takes several writes for one commit.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// The bounds of the pause between upkeeps, which is a quarter of the idle time. There is a pause
/// because upkeep reloads a table's metadata.
const IDLE_UPKEEP_MIN: Duration = Duration::from_secs(10);
const IDLE_UPKEEP_MAX: Duration = Duration::from_secs(300);

/// A sink that has had nothing to commit for so long counts as recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);

/// The longest `commit_interval` until the first commit after a *takeover*, in which a starting
/// instance fences another writer of the sink. If two instances are restarted whenever they are
/// fenced, each would otherwise fence the other before that one commits.
const TAKEOVER_COMMIT_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// How long a starting instance waits after another instance was fenced, so that the instance which
/// did the fencing can commit first.
const TAKEOVER_PAUSE_MS: i64 = 2_000;

/// The number of dead letters that forces a commit, because each is kept in memory until the sink
/// commits.
const UNCOMMITTED_DEAD_LETTERS_MAX: u64 = 100_000;

pub(super) async fn run(
    attempt: Attempt<'_>,
    source: &TopicSource,
    connector: &dyn SinkConnector,
    sent: &mut SentDeadLetters,
    competing_writers: CompetingWriters,
) -> Result<(), Error> {
    if let Some(fenced_ms) = competing_writers.fenced_ms {
        let left_ms =
            TAKEOVER_PAUSE_MS.saturating_sub(SystemClock.now().0.saturating_sub(fenced_ms));
        tokio::time::sleep(Duration::from_millis(left_ms.clamp(0, TAKEOVER_PAUSE_MS) as u64)).await;
    }
    let context =
        Context { registry: Some(attempt.steps.registry()), ..attempt.runner.context.clone() };
    let report = &*context.report;
    // A typed sink writes to a table. Opening the table commits a new table snapshot, which fences
    // its current writer. The reader and the dead-letter topic are tested first, so that an
    // instance that cannot run does not fence a working one.
    if connector.is_typed() {
        Reader::open(&attempt, source, Mode::Alone).await?;
        Box::pin(DeadLetters::probe(&attempt, sent)).await?;
    }
    let mut sink =
        connector.open(&context).await.map_err(|error| report.mark_sink_failing(error))?;
    let dead_letters = DeadLetters::open(&attempt, sent).await?;
    let mode = if connector.is_shared() { Mode::Shared } else { Mode::Alone };
    let reader = Reader::open(&attempt, source, mode).await?;
    let lineage = Lineage::load(attempt.cluster, &mut *sink, &reader.topic_ids()).await;
    let lineage = match lineage {
        Ok(lineage) => lineage,
        Err(error) => {
            let result = Err(error);
            reader.close(&result).await;
            return result;
        }
    };
    let is_taking_over = competing_writers.exist && report.status().commits == 0;
    let mut export = Export {
        attempt,
        source,
        report,
        reader,
        sink,
        lineage,
        dead_letters,
        superseded: SupersededFilter::new(connector.applies_deletions()),
        order: connector.is_keyed().then(|| KeyOrder::new(source.moved_keys)),
        needs_tombstones: connector.applies_deletions(),
        starts: BTreeMap::new(),
        claims: BTreeMap::new(),
        epoch: None,
        pending: None,
        is_taking_over,
        upkeep_due: Instant::now() + if is_taking_over { IDLE_UPKEEP_MIN } else { Duration::ZERO },
        idle_since: Instant::now(),
    };
    let result = export.run_loop().await;
    // Commit even after a failure of the source, which may not have these records next time.
    let result = export.commit().await.and(result);
    if let Some(dead_letters) = export.dead_letters {
        dead_letters.close().await;
    }
    export.reader.close(&result).await;
    result
}

/// A partition that this instance reads, with the sink's progress in it.
struct Claim {
    partition: Partition,
    /// The offset that the sink has stored, if any.
    stored: Option<Offset>,
    /// The offset of the first uncommitted record.
    committed: Offset,
    /// The offset of the next record to write.
    next: Offset,
    /// How it is known that `next` belongs to the current history of the log.
    evidence: OffsetEvidence,
    /// The topic's partition count when the sink first stored it. Partitions that were added later
    /// are read from offset 0. See [`Basis::partitions`].
    initial_partition_count: i32,
    /// The offset below which the sink needs no tombstones. See [`Basis::tombstones_from`].
    tombstones_from: Offset,
    /// The leader epoch in which `next` was checked against the log.
    checked_in_epoch: Option<LeaderEpoch>,
    /// Whether the next commit stores its position, even without records.
    must_store_position: bool,
    /// The same partition in the topics from which this one was restored.
    ancestor_partitions: Vec<AncestorPartition>,
}

impl Claim {
    /// Whether the position was checked under the current leader epoch. Records of a new leader
    /// must wait for that, since they may follow a *fork*: an offset from which the log has other
    /// records than before, as after a mirror's failover.
    fn is_checked(&self, cluster: &Cluster) -> bool {
        self.checked_in_epoch.is_some()
            && self.checked_in_epoch == forks::current_epoch(cluster, &self.partition)
    }

    /// Returns the facts about the log that the sink stores with the offset, or `None` if the
    /// leader epoch is not known yet.
    fn basis(&self) -> Option<Basis> {
        let OffsetEvidence::Epoch(epoch) = self.evidence else { return None };
        Some(Basis {
            leader_epoch: epoch.0,
            partitions: self.initial_partition_count,
            tombstones_from: self.tombstones_from.0,
        })
    }
}

/// The writes since the last commit.
struct Pending {
    /// The updates of the sink's offsets that the commit will make.
    advances: Vec<Advance>,
    /// The counts that the commit will add to the pipeline's status.
    work: CommitStats,
}

/// The state of one attempt to move records from the topics to the sink.
struct Export<'a> {
    attempt: Attempt<'a>,
    source: &'a TopicSource,
    /// Collects the pipeline's status.
    report: &'a Report,
    reader: Reader,
    sink: Box<dyn Sink>,
    /// The topics from whose backups the source topics were restored.
    lineage: Lineage,
    dead_letters: Option<DeadLetters<'a>>,
    /// Skips the change events of a PostgreSQL table that a later copy of all its rows replaces.
    superseded: SupersededFilter,
    /// Keeps the records of each key in order. Only a keyed sink has it.
    order: Option<KeyOrder>,
    /// Whether the sink applies deletions, and so must not miss a tombstone.
    needs_tombstones: bool,
    /// Where the pipeline begins in each topic's partitions, from [`start::offsets`]. An entry is
    /// loaded when it is first needed.
    starts: BTreeMap<String, Option<Vec<Offset>>>,
    claims: BTreeMap<TopicPartition, Claim>,
    /// The group's epoch when the claims were made.
    epoch: Option<i32>,
    pending: Option<Pending>,
    /// Whether this instance replaces another writer, and has not committed yet.
    is_taking_over: bool,
    /// When the sink next gets time for upkeep.
    upkeep_due: Instant,
    /// The time of the last commit, or else of the start.
    idle_since: Instant,
}

impl Export<'_> {
    async fn run_loop(&mut self) -> Result<(), Error> {
        let runner = self.attempt.runner;
        let mut input = VecDeque::new();
        let opened = Instant::now();
        let mut due = opened;
        self.claim_assigned_partitions().await?;
        while !runner.options.shutdown.has_begun() {
            if self.pending.is_none() {
                let now = Instant::now();
                let mut interval = runner.pipeline.commit_interval;
                if self.is_taking_over {
                    interval = interval.min(TAKEOVER_COMMIT_INTERVAL_MAX);
                }
                // The deadline is set before the upkeep, because records keep arriving during it.
                due = now + interval;
                if now >= self.upkeep_due && !self.upkeep(Some(now + interval / 2)).await? {
                    break;
                }
                due = due.max(Instant::now() + interval / 2);
            }
            Box::pin(self.set_read_limits()).await?;
            let gathered = self.gather(&mut input, due).await;
            let matches_claims = self.matches_claims(&self.reader.positions(), &input);
            match gathered {
                // The error is ignored, because after a rebalance the reader starts at the consumer
                // group's offset instead of the sink's, and that offset may be out of range. Any
                // other error recurs once the reader is at the sink's offsets.
                Err(Error::Fatal(_)) if !matches_claims => {}
                result => result.map_err(|error| self.outage_if_leader_is_new(error))?,
            }
            if !matches_claims {
                input.clear();
                self.commit().await?;
                self.claim_assigned_partitions().await?;
                continue;
            }
            let is_checked = self.validate_claims(&mut input).await?;
            Box::pin(self.retain_writable(&mut input)).await?;
            let result = self.deliver(&mut input, &self.reader.positions()).await;
            if result.is_ok() && (Instant::now() >= due || self.reader.is_at_end()) {
                self.commit().await?;
            }
            if self.pending.is_none() && matches!(result, Ok(()) | Err(Error::Record { .. })) {
                self.reader.put_back(&input);
                self.reader.done();
                if opened.elapsed() >= RECOVERED_AFTER {
                    self.report.update(|status| status.sink_failing = false);
                }
            }
            result?;
            // With `--exit-at-end`, the reader of an empty topic is at its end at once. The run
            // still waits for its claims, because only the sink's offsets show whether records were
            // deleted before the sink got them.
            let has_claimed = !self.claims.is_empty()
                || (self.reader.epoch().is_some()
                    && opened.elapsed() >= Duration::from_millis(limits::GROUP_SETTLE_MS));
            if self.reader.do_periodic_work().await? && is_checked && has_claimed {
                self.commit().await?;
                self.upkeep(None).await?;
                break;
            }
        }
        Ok(())
    }

    /// Reads the records of one round.
    async fn gather(&mut self, input: &mut VecDeque<Record>, due: Instant) -> Result<(), Error> {
        let end = if self.sink.wants_commit() { due } else { due.min(Instant::now() + ROUND_MAX) };
        let mut free = limits::WRITE_BYTES;
        let slice =
            if self.attempt.runner.options.exit_at_end { END_POLL_INTERVAL } else { POLL_INTERVAL };
        while free > 0 {
            let slice_end = end.min(Instant::now() + slice);
            let known = input.len();
            let is_revoking = self.reader.gather(input, free, slice_end).await?;
            if is_revoking
                || !(slice_end..end).contains(&Instant::now())
                || self.attempt.runner.options.shutdown.has_begun()
                || self.reader.is_at_end()
                || self.reader.is_stopped()
                || (!input.is_empty() && self.reader.has_stopped_topic())
            {
                break;
            }
            free = free.saturating_sub(input.range(known..).map(Record::memory).sum());
        }
        Ok(())
    }

    /// Lets the sink maintain itself until it is done, or until `deadline`. Returns false if a
    /// shutdown has interrupted it; the sink must not be used then.
    async fn upkeep(&mut self, deadline: Option<Instant>) -> Result<bool, Error> {
        let mut shutdown = self.attempt.runner.options.shutdown.clone();
        loop {
            let began = Instant::now();
            let has_more = tokio::select! {
                biased;
                () = shutdown.wait() => return Ok(false),
                result = self.sink.upkeep(deadline.is_none()) => result.map_err(|error| self.report.mark_sink_failing(error))?,
            };
            self.report.update(|status| status.upkeep_us += began.elapsed().as_micros() as u64);
            if !has_more {
                let pause = (self.idle_since.elapsed() / 4).clamp(IDLE_UPKEEP_MIN, IDLE_UPKEEP_MAX);
                self.upkeep_due = Instant::now() + pause;
            }
            if !has_more || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Ok(true);
            }
        }
    }

    /// Whether the reader's partitions and positions agree with the claims. They do not after a
    /// rebalance, because a gained partition starts at the group's offset, not the sink's.
    fn matches_claims(&self, positions: &Offsets, input: &VecDeque<Record>) -> bool {
        let is_new = |(topic_partition, offset): (&TopicPartition, &Offset)| {
            self.claims.get(topic_partition).is_some_and(|claim| claim.next <= *offset)
        };
        self.reader.epoch() == self.epoch
            && positions.keys().eq(self.claims.keys())
            && positions.iter().all(is_new)
            && reader::first_offsets(input).iter().all(is_new)
    }

    /// Makes a `Claim` for each assigned partition, and moves the reader to the sink's offsets.
    async fn claim_assigned_partitions(&mut self) -> Result<(), Error> {
        self.claims.clear();
        self.order.iter_mut().for_each(KeyOrder::reset);
        self.epoch = self.reader.epoch();
        let mut unread_partitions = Vec::new();
        for topic_partition in self.reader.positions().into_keys() {
            let partition = self.reader.partition(&topic_partition);
            let bookmark = self.sink.bookmark(&partition).await?;
            let stored = bookmark.map(|bookmark| bookmark.offset);
            let (next, ancestor_partitions) =
                self.lineage.resume(&mut *self.sink, self.source, &partition, stored).await?;
            let initial_partition_count = match bookmark.and_then(|bookmark| bookmark.basis) {
                Some(basis) => basis.partitions,
                None => self.initial_partition_count(&partition).await?,
            };
            if partition.index < initial_partition_count
                && next.is_none_or(|next| next == Offset::ZERO)
            {
                unread_partitions.push(topic_partition.clone());
            }
            let next = match next {
                Some(offset) => offset,
                // A partition that was added later starts at 0, so that deleted records are
                // noticed.
                None if partition.index >= initial_partition_count => Offset::ZERO,
                None => self.first_offset(&partition).await?,
            };
            let basis = bookmark.and_then(|bookmark| bookmark.basis);
            self.reader.seek(&topic_partition, next);
            let evidence = match bookmark
                .filter(|bookmark| bookmark.offset == next)
                .map(|bookmark| bookmark.basis)
            {
                Some(Some(basis)) => OffsetEvidence::Epoch(LeaderEpoch(basis.leader_epoch)),
                Some(None) => OffsetEvidence::Missing,
                None => OffsetEvidence::NotNeeded,
            };
            let claim = Claim {
                partition,
                stored,
                committed: next,
                next,
                evidence,
                initial_partition_count,
                tombstones_from: Offset(basis.map_or(0, |basis| basis.tombstones_from)),
                checked_in_epoch: None,
                must_store_position: false,
                ancestor_partitions,
            };
            self.claims.insert(topic_partition, claim);
        }
        Box::pin(self.set_needed_tombstones(&unread_partitions)).await?;
        self.validate_claims(&mut VecDeque::new()).await?;
        // The reader is at the sink's offsets only if it was a member of its group throughout.
        // Otherwise it had no positions to move.
        if self.epoch.is_some() && self.reader.epoch() == self.epoch {
            self.reader.done();
            self.attempt.set_running();
        }
        Ok(())
    }

    /// Where the pipeline begins in a partition for which the sink has no offset.
    async fn first_offset(&mut self, partition: &Partition) -> Result<Offset, Error> {
        let topic = &*partition.topic;
        if !self.starts.contains_key(topic) {
            let is_new = !self.sink.topics().await?.contains_key(&partition.topic_id);
            let offsets =
                Box::pin(start::offsets(&self.attempt, self.source, topic, is_new)).await?;
            if is_new {
                self.attempt.steps.forget_reloads();
            }
            self.starts.insert(topic.to_owned(), offsets);
        }
        match self.starts.get(topic).and_then(Option::as_ref) {
            Some(offsets) => Ok(offsets.get(partition.index as usize).copied().unwrap_or_default()),
            None => self.attempt.log_start(partition).await,
        }
    }

    /// Returns the topic's partition count at the sink's first commit, which is stored with the
    /// offset of partition 0. If none is stored, it returns the current count.
    async fn initial_partition_count(&mut self, of: &Partition) -> Result<i32, Error> {
        let first = self.sink.bookmark(&Partition { index: 0, ..of.clone() }).await?;
        let stored = first.and_then(|bookmark| bookmark.basis).map(|basis| basis.partitions);
        Ok(stored.unwrap_or_else(|| self.reader.partition_count(&of.topic)))
    }

    /// Checks the claims whose leaders have changed, and drops their records from `input`. Returns
    /// false if some must be checked again.
    async fn validate_claims(&mut self, input: &mut VecDeque<Record>) -> Result<bool, Error> {
        let mut due = BTreeMap::<String, BTreeMap<i32, SinkPosition>>::new();
        for ((topic, index), claim) in &self.claims {
            if !claim.is_checked(self.attempt.cluster) {
                let position = SinkPosition { offset: claim.next, evidence: claim.evidence };
                due.entry(topic.clone()).or_default().insert(*index, position);
            }
        }
        let mut is_complete = true;
        for (topic, claimed) in due {
            input.retain(|record| {
                let topic_partition = record.origin.partition();
                !topic_partition
                    .is_some_and(|(name, index)| **name == *topic && claimed.contains_key(&index))
            });
            let validated =
                forks::validate_positions(&self.attempt, self.source, &topic, &claimed).await?;
            is_complete &= validated.len() == claimed.len();
            if validated
                .iter()
                .any(|(index, (position, _))| position.offset != claimed[index].offset)
            {
                self.commit().await?;
                self.order.iter_mut().for_each(KeyOrder::reset);
            }
            let positions = self.reader.positions();
            for (index, old) in claimed {
                let topic_partition = (topic.clone(), index);
                let claim =
                    self.claims.get_mut(&topic_partition).expect("invariant: it was listed above");
                if let Some(&(position, epoch)) = validated.get(&index) {
                    claim.must_store_position |= position.is_worth_storing_over(old);
                    (claim.next, claim.evidence, claim.checked_in_epoch) =
                        (position.offset, position.evidence, Some(epoch));
                    claim.committed = claim.committed.min(claim.next);
                }
                if positions.get(&topic_partition) != Some(&claim.next) {
                    self.reader.seek(&topic_partition, claim.next);
                }
            }
        }
        Ok(is_complete)
    }

    /// Turns a fatal error into an outage, which is retried, if a partition has a new leader. That
    /// leader may refuse an offset past its log's end before [`Self::validate_claims`] can move the
    /// offset back to the fork.
    fn outage_if_leader_is_new(&self, error: Error) -> Error {
        let cluster = self.attempt.cluster;
        let is_new = |((topic, index), claim): &(&TopicPartition, &Claim)| {
            !claim.is_checked(cluster) && cluster.leader(topic, *index).is_some()
        };
        match (&error, self.claims.iter().find(is_new)) {
            (Error::Fatal(_), Some(((topic, index), _))) => {
                Error::Outage(format!("{topic}-{index} has a new leader"))
            }
            _ => error,
        }
    }

    /// Runs `input` through the pipeline's processing steps, and writes the results to the sink.
    async fn deliver(
        &mut self,
        input: &mut VecDeque<Record>,
        positions: &Offsets,
    ) -> Result<(), Error> {
        loop {
            let before = input.len();
            let mut output = Vec::new();
            let mut bytes = 0;
            while !input.is_empty() && bytes < limits::WRITE_BYTES {
                let part = self.attempt.steps.process(input).await?;
                bytes += part.iter().map(Record::memory).sum::<usize>();
                if output.is_empty() { output = part } else { output.extend(part) }
            }
            self.write(output, input, positions, before).await?;
            if input.is_empty() {
                return Ok(());
            }
        }
    }

    /// Writes `output`, and moves the claims up to the records that remain in `input`.
    async fn write(
        &mut self,
        mut output: Vec<Record>,
        input: &mut VecDeque<Record>,
        positions: &Offsets,
        input_before: usize,
    ) -> Result<(), Error> {
        let mut work =
            self.pending.as_ref().map_or_else(CommitStats::default, |pending| pending.work);
        let mut stop = None;
        let advances = loop {
            self.superseded.remove_from(&mut output);
            stop = self.attempt.runner.stop_at_fault(&mut output, input).or(stop);
            let advances = self.advances(positions, input);
            if advances[..] == *self.pending.as_ref().map_or(&[][..], |pending| &pending.advances) {
                if stop.is_some() && self.pending.is_some() {
                    self.send_dead_letters(Vec::new(), input).await?;
                }
                return stop.map_or(Ok(()), Err);
            }
            match write_good(&mut *self.sink, &output, &advances).await {
                Ok(()) => break advances,
                Err(error)
                    if self
                        .superseded
                        .covers_rejected(&self.attempt, &mut self.reader, &output, &error)
                        .await? => {}
                Err(WriteError::Failed(error)) => {
                    // The sink may hold a part of this write, so it must not commit.
                    self.pending = None;
                    return Err(self.report.mark_sink_failing(error));
                }
                Err(WriteError::Stopped(index, error)) => {
                    stop_at(index, &mut output, input);
                    stop = Some(error);
                }
                Err(WriteError::Rejected(rejected)) => {
                    assert!(!rejected.is_empty(), "a sink names the records that it rejects");
                    for (index, cause) in rejected {
                        output[index].fault = Some(cause.into());
                    }
                }
            }
        };
        // Dead letters are sent only after the write, because the sink may reject more records. If
        // those exceed the limit on consecutive bad records, the pipeline stops instead of sending
        // them.
        if self.dead_letters.is_some() {
            self.attempt.runner.count_runs(&output);
            let bad: Vec<Record> = output.extract_if(.., |record| record.fault.is_some()).collect();
            work.counts.dead_letters += self.send_dead_letters(bad, input).await?;
        }
        for Advance { partition, to, .. } in &advances {
            if let Some(claim) = self.claim_of(partition) {
                claim.next = *to;
            }
        }
        work.counts.read += input_before.saturating_sub(input.len()) as u64;
        output.into_iter().for_each(|record| work.add_written(&record));
        self.pending = Some(Pending { advances, work });
        if self.sink.wants_commit() || work.counts.dead_letters >= UNCOMMITTED_DEAD_LETTERS_MAX {
            self.commit().await?;
        } else {
            self.report.update(|status| status.uncommitted = work.counts.written);
        }
        stop.map_or(Ok(()), Err)
    }

    /// Sends `bad` as dead letters, and also those bad records of `unwritten` that the sink has
    /// already moved past. Returns their number.
    async fn send_dead_letters(
        &mut self,
        mut bad: Vec<Record>,
        unwritten: &VecDeque<Record>,
    ) -> Result<u64, Error> {
        let Some(dead_letters) = &mut self.dead_letters else { return Ok(0) };
        let is_passed = |record: &&Record| record.fault.is_some() && self.sink.has_passed(record);
        bad.extend(unwritten.iter().filter(is_passed).cloned());
        let count = bad.len() as u64;
        // The sink holds this write, so it must not commit without the dead letters.
        dead_letters.send(bad, &self.reader).await.inspect_err(|_| self.pending = None)?;
        Ok(count)
    }

    /// Commits the pending writes, if there are any.
    async fn commit(&mut self) -> Result<(), Error> {
        let Some(Pending { advances, work }) = self.pending.take() else { return Ok(()) };
        let began = Instant::now();
        self.sink.commit(&advances).await.map_err(|error| self.report.mark_sink_failing(error))?;
        self.report.update(|status| {
            status.commit_us += began.elapsed().as_micros() as u64;
            status.sink_failing = false;
        });
        for Advance { partition, to, .. } in &advances {
            if let Some(claim) = self.claim_of(partition) {
                (claim.stored, claim.committed, claim.must_store_position) =
                    (Some(*to), *to, false);
                claim
                    .ancestor_partitions
                    .iter_mut()
                    .for_each(|ancestor_partition| ancestor_partition.advanced(*to));
            }
        }
        let offsets: Offsets = self
            .claims
            .iter()
            .map(|(topic_partition, claim)| (topic_partition.clone(), claim.next))
            .collect();
        if let Some(dead_letters) = &mut self.dead_letters {
            dead_letters.committed(&offsets, &self.reader);
        }
        self.reader.committed(offsets);
        self.report.note_sink_commit(work);
        (self.idle_since, self.is_taking_over) = (Instant::now(), false);
        self.upkeep_due = self.idle_since;
        Ok(())
    }

    /// Returns the claim of a partition, or `None` for the partition of an ancestor topic.
    fn claim_of(&mut self, partition: &Partition) -> Option<&mut Claim> {
        let topic_partition = (partition.topic.to_string(), partition.index);
        self.claims.get_mut(&topic_partition).filter(|claim| claim.partition == *partition)
    }

    /// Returns the updates of the sink's offsets. Each partition moves to its first record in
    /// `unwritten`, or else to its entry in `positions`.
    fn advances(&self, positions: &Offsets, unwritten: &VecDeque<Record>) -> Vec<Advance> {
        let unwritten = reader::first_offsets(unwritten);
        let mut advances = Vec::new();
        for (topic_partition, claim) in &self.claims {
            let to = unwritten.get(topic_partition).or(positions.get(topic_partition));
            if let Some(&to) = to.filter(|to| **to > claim.committed || claim.must_store_position) {
                advances.push(Advance {
                    partition: claim.partition.clone(),
                    from: claim.stored,
                    to,
                    basis: claim.basis(),
                });
                advances.extend(
                    claim
                        .ancestor_partitions
                        .iter()
                        .filter_map(|ancestor_partition| ancestor_partition.advance(to)),
                );
            }
        }
        advances
    }
}
