//! Performs one run of a redrive, which sends a share group's dead letters back to their source
//! partitions (the targets), one dead-letter partition at a time. The `Ledger` stores which letters
//! are *done* and need no redrive, and the *intent*, which describes the batch about to be written.
//!
//! A *letter* is a record in the dead-letter topic. It stands for a source record that the group
//! gave up on. An `Attempt` is the state machine that writes one batch exactly once, and names each
//! next `Step`.

use super::batch::{self, Refusal};
use super::ledger::{Ledger, PartitionProgress};
use super::letters::{Letter, Pending};
use super::log::{Log, StoredRecord};
use super::source::Sources;
use super::{DeadLetters, Options, Position, Report, Row, SkipReason, Stopped};
use crate::Error;
use crate::consumer::ConsumerRecord;
use crate::partition::TopicPartition;
use crate::partitioner::Partitioner;
use purlin_admin_api::redrive::{Attempt, Done, Intent, Step};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, BatchHeader, record_bytes};
use purlin_base::types::Offset;
use std::mem::take;
use std::sync::Arc;
use std::time::Instant;

/// The most dead letters in memory at once. Their offsets must fit into an intent, which is stored
/// as the metadata of a committed offset.
const CHUNK_LETTERS_MAX: usize = 180;

/// Bytes of a batch, unless one record is larger.
const BATCH_BYTES_MAX: usize = 512 * 1024;

/// The state of a run, with the progress of the dead-letter partition that it is working on.
struct Run<'a> {
    /// The group, its dead-letter topic, and the topics that it consumes.
    dead_letters: &'a DeadLetters,
    options: Options,
    ledger: Ledger,
    /// The outcome so far. Its `rest` is where the next run should start, if the deadline has
    /// passed.
    report: Report,
    /// The run's first letter. It is sent even after the deadline, so that every run makes
    /// progress.
    first: Option<Position>,
    /// Finds the source record that each letter stands for.
    sources: Sources,
    /// The dead-letter partition that is being worked on.
    partition: i32,
    /// The offsets in that partition that need no redrive.
    done: Done,
}

fn bytes(record: &ConsumerRecord) -> usize {
    record_bytes(record.key.as_deref(), record.value.as_deref(), &record.headers)
}

/// Whether a batch of this record alone is larger than `limit`.
fn exceeds_batch_limit((record, compression): &StoredRecord, limit: usize) -> bool {
    BatchHeader::SIZE + bytes(record) > limit && {
        let mut batch = BatchBuilder::new(*compression);
        batch.append(
            record.timestamp,
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
        batch.build().len() > limit
    }
}

/// Performs the run. `progress` is called with the report so far after each chunk of letters.
pub(super) async fn run(
    dead_letters: &DeadLetters,
    options: Options,
    progress: &(dyn Fn(&Report) + Sync),
) -> Result<Report, Stopped> {
    let ledger = Ledger::open(
        &dead_letters.cluster,
        &dead_letters.group,
        &dead_letters.topic,
        !options.is_dry_run,
    )
    .await?;
    let mut entries = ledger.read().await?;
    let mut logs = Vec::new();
    for partition in (0..).take(dead_letters.partitions) {
        logs.push((partition, dead_letters.log(partition).await?));
    }
    let sources = || Sources::new(Arc::clone(&dead_letters.cluster), options.forces);
    let (report, done) = Default::default();
    let mut state = Run {
        dead_letters,
        options,
        ledger,
        report,
        first: None,
        sources: sources(),
        partition: 0,
        done,
    };
    // The intents of an interrupted run are completed first. This run's own batches have a higher
    // producer epoch. Once a target has seen that epoch, it can no longer recognise an interrupted
    // batch that is sent again as a duplicate.
    for (partition, log) in &logs {
        if let Some(PartitionProgress { done, intent: Some(intent) }) = entries.get_mut(partition)
            && let Some(attempt) = Attempt::resume(intent.clone(), done, state.ledger.producer())
        {
            (state.partition, state.done) = (*partition, take(done));
            state.complete_interrupted_batch(log, attempt).await?;
            *done = take(&mut state.done);
        }
    }
    let start = options.from.unwrap_or((0, Offset::ZERO));
    for (partition, log) in logs {
        let done = entries.remove(&partition).unwrap_or_default().done;
        (state.partition, state.done, state.sources) = (partition, done, sources());
        // This first save also reveals a missing permission before any record is written.
        state.done.add(Offset::ZERO..log.offsets().start);
        state.ledger.save(partition, &state.done).await?;
        if partition >= start.0 && state.report.rest.is_none() {
            let from = if partition == start.0 { start.1 } else { Offset::ZERO };
            state.send_all(Pending::new(&log, &state.done, from).await?, progress).await?;
        }
        state.ledger.finish_partition(partition, take(&mut state.done)).await?;
    }
    // A failure to clear the intents is ignored, because they expire with their committed offsets.
    state.ledger.close().await;
    Ok(state.report)
}

impl Run<'_> {
    /// Sends the `pending` letters of one partition in chunks, until none is left or the deadline
    /// passes.
    async fn send_all(
        &mut self,
        mut pending: Pending,
        progress: &(dyn Fn(&Report) + Sync),
    ) -> Result<(), Stopped> {
        while self.report.rest.is_none()
            && let chunk = self.next_chunk(&mut pending).await?
            && !chunk.is_empty()
        {
            for (target, letters) in chunk {
                if letters.first().is_some_and(|letter| !self.defer_if_late(letter)) {
                    self.send(&target, letters).await?;
                }
            }
            progress(&self.report);
        }
        Ok(())
    }

    /// Leaves this letter and those after it to the next run if the deadline has passed, and
    /// returns whether it did. The report then says where that run should start.
    fn defer_if_late(&mut self, letter: &Letter) -> bool {
        let position = (self.partition, letter.record.offset);
        let is_late = *self.first.get_or_insert(position) != position
            && self.options.deadline.is_some_and(|deadline| deadline <= Instant::now());
        if is_late {
            self.report.rest = Some(self.report.rest.map_or(position, |rest| rest.min(position)));
        }
        is_late
    }

    /// Searches the target for the last batch of an interrupted run, and sends it again if it is
    /// not there. The original request may still be on its way, so the same producer epoch is used,
    /// which lets the target drop the duplicate.
    async fn complete_interrupted_batch(
        &mut self,
        log: &Log,
        mut attempt: Attempt,
    ) -> Result<(), Stopped> {
        self.advance(&mut attempt, &[]).await?;
        if attempt.step() != Step::Validate {
            return Ok(());
        }
        let letters = self.unfinished_letters(log, attempt.intent()).await?;
        let resolved = match letters.is_empty() {
            true => Vec::new(),
            false => self.sources.resolve(&attempt.intent().target, &letters).await?,
        };
        let valid = letters
            .iter()
            .zip(resolved)
            .filter_map(|(letter, record)| Some((letter, record.ok()?)));
        let valid = Vec::from_iter(valid);
        attempt.validated(|offset| valid.iter().any(|(letter, _)| letter.record.offset == offset));
        self.advance(&mut attempt, &valid).await.map(drop)
    }

    /// The letters of an intent that are not done, and still have its target.
    async fn unfinished_letters(&self, log: &Log, intent: &Intent) -> Result<Vec<Letter>, Error> {
        let mut letters = Vec::new();
        for stored in
            log.records(intent.letters().iter().copied().collect_tree(), true).await?.into_values()
        {
            if let Some(letter) = Letter::of(&self.dead_letters.group, stored)
                && self.done.next_not_done(letter.record.offset) == letter.record.offset
                && self.target(&letter).await?.as_ref() == Some(&intent.target)
            {
                letters.push(letter);
            }
        }
        Ok(letters)
    }

    /// Carries out steps until the attempt ends, or needs the caller to check which of its letters
    /// can still be sent.
    async fn advance(
        &mut self,
        attempt: &mut Attempt,
        letters: &[(&Letter, StoredRecord)],
    ) -> Result<Option<Refusal>, Stopped> {
        let cluster = &self.dead_letters.cluster;
        let mut refusal = None;
        loop {
            match attempt.step() {
                Step::Search => {
                    let record_count = batch::search(cluster, attempt.intent()).await?;
                    attempt.searched(record_count, &mut self.done);
                }
                Step::Announce => {
                    self.ledger.commit_intent(self.partition, &self.done, attempt.intent()).await?;
                    attempt.announced();
                }
                Step::Write => {
                    let records = Vec::from_iter(letters.iter().map(|letter| letter.1.clone()));
                    refusal = batch::write(cluster, attempt.intent(), &records).await?;
                    attempt.wrote(refusal.is_none(), &mut self.done);
                }
                Step::Fence => {
                    if batch::has_target(cluster, attempt.intent()).await? {
                        self.ledger.fence(&attempt.intent().target).await?;
                    }
                    attempt.fenced();
                }
                Step::Save => {
                    letters.iter().for_each(|(letter, _)| self.note_outcome(letter, Ok(())));
                    self.ledger.save(self.partition, &self.done).await?;
                    return Ok(None);
                }
                Step::Validate | Step::GiveUp => return Ok(refusal),
            }
        }
    }

    /// The partition that a letter goes back to, or `None` if the group does not consume its topic.
    async fn target(&self, letter: &Letter) -> Result<Option<TopicPartition>, Error> {
        let (name, partition) = &letter.source;
        if !self.dead_letters.sources.contains(name) {
            return Ok(None);
        }
        let topic = match self.dead_letters.cluster.topic(name) {
            Some(topic) => topic,
            None => self.dead_letters.cluster.require_topic(name).await?,
        };
        if topic.partition(*partition).is_some() {
            return Ok(Some(letter.source.clone()));
        }
        // The topic was created again with fewer partitions, so the key chooses the partition.
        let by_key =
            Partitioner::Murmur2.by_key(letter.record.key.as_deref(), topic.partitions.len());
        Ok(Some((name.clone(), by_key.map_or(0, |partition| partition.0))))
    }

    /// Reads the next chunk of letters, grouped by target in the order of first appearance.
    async fn next_chunk(
        &mut self,
        pending: &mut Pending,
    ) -> Result<Vec<(TopicPartition, Vec<Letter>)>, Error> {
        let mut chunk = Vec::<(_, Vec<_>)>::new();
        let mut count = 0;
        let mut size = 0;
        while count < CHUNK_LETTERS_MAX
            && size < 16 * BATCH_BYTES_MAX
            && let Some(letter) = pending.next(&self.dead_letters.group, &mut self.done).await?
        {
            if let Some(target) = self.target(&letter).await? {
                (count, size) = (count + 1, size + bytes(&letter.record));
                match chunk.iter_mut().find(|entry| entry.0 == target) {
                    Some((_, letters)) => letters.push(letter),
                    None => chunk.push((target, vec![letter])),
                }
                continue;
            }
            // The group does not seem to consume this letter's topic. The cause may be that ACLs
            // hide the topic from the group's offsets. If the topic cannot be described either, the
            // run therefore fails, instead of counting the letter as `foreign`.
            if !self.report.foreign.contains_key(&letter.source.0)
                && let Err(error) = self.dead_letters.cluster.require_topic(&letter.source.0).await
                && error.code() == Some(ErrorCode::TopicAuthorizationFailed)
            {
                return Err(error);
            }
            if self.options.discards {
                self.done.add(letter.record.offset..letter.record.offset.next());
            }
            *self.report.foreign.entry(letter.source.0).or_default() += 1;
        }
        Ok(chunk)
    }

    /// Sends the records of `letters` to `target` in batches, and counts each letter's outcome.
    async fn send(&mut self, target: &TopicPartition, letters: Vec<Letter>) -> Result<(), Stopped> {
        let resolved = self.sources.resolve(target, &letters).await?;
        let mut valid = Vec::new();
        let limit = self
            .sources
            .config(&target.0, "max.message.bytes")
            .await?
            .and_then(|value| value.parse().ok());
        for (letter, record) in letters.iter().zip(resolved) {
            match record {
                // An oversized record is refused here without being sent. Sending it would cost a
                // transaction, and a dry run would not report it.
                Ok(record) if limit.is_some_and(|limit| exceeds_batch_limit(&record, limit)) => {
                    let what = format!(
                        "offset {} of {}-{}",
                        letter.source_offset, target.0, letter.source.1
                    );
                    self.report.refusal.get_or_insert(Error::refused(
                        what,
                        ErrorCode::MessageTooLarge,
                        None,
                    ));
                    self.note_outcome(letter, Err(SkipReason::Refused));
                }
                Ok(record) if !self.options.is_dry_run => valid.push((letter, record)),
                outcome => self.note_outcome(letter, outcome.map(drop)),
            }
        }
        // `batches` is a stack. A batch that is too large, or is refused as a whole, is halved.
        let mut batches = vec![valid];
        while let Some(mut batch) = batches.pop() {
            if batch.first().is_none_or(|(letter, _)| self.defer_if_late(letter)) {
                continue;
            }
            if batch.len() == 1
                || batch.iter().map(|letter| bytes(&letter.1.0)).sum::<usize>() <= BATCH_BYTES_MAX
            {
                let Some(Refusal { cause, invalid_records }) = self.write(target, &batch).await?
                else {
                    continue;
                };
                let count = batch.len();
                let mut indexes = 0..;
                for (letter, _) in batch.extract_if(.., |_| {
                    count == 1
                        || indexes.next().is_some_and(|index| invalid_records.contains(&index))
                }) {
                    self.note_outcome(letter, Err(SkipReason::Refused));
                }
                if batch.len() < count {
                    self.report.refusal.get_or_insert(cause);
                }
            }
            batches.extend([batch.split_off(batch.len() / 2), batch]);
        }
        Ok(())
    }

    /// Writes one batch under a new intent. Returns the broker's refusal, if there is one.
    async fn write(
        &mut self,
        target: &TopicPartition,
        batch: &[(&Letter, StoredRecord)],
    ) -> Result<Option<Refusal>, Stopped> {
        let letters = batch.iter().map(|(letter, _)| letter.record.offset).collect();
        let producer = self.ledger.next_producer().await?;
        let intent =
            batch::build_intent(&self.dead_letters.cluster, target, producer, letters).await?;
        match self.advance(&mut Attempt::begin(intent), batch).await? {
            Some(refusal) if refusal.is_superseded_by_later_run() => Err(refusal.cause.into()),
            refusal => Ok(refusal),
        }
    }

    /// Adds a letter's outcome to the report, and marks the letter as done if it was sent or is
    /// discarded.
    fn note_outcome(&mut self, letter: &Letter, outcome: Result<(), SkipReason>) {
        let (topic, partition) = letter.source.clone();
        let row = self.report.rows.entry(letter.source.clone()).or_insert(Row {
            topic,
            partition,
            ..Row::default()
        });
        row.dead_letters += 1;
        match outcome {
            Ok(()) => row.sent += usize::from(!self.options.is_dry_run),
            Err(SkipReason::Missing) => row.missing += 1,
            Err(SkipReason::Uncommitted | SkipReason::Undecided) => row.uncommitted += 1,
            Err(SkipReason::Superseded) => row.superseded += 1,
            Err(SkipReason::Refused) => row.refused += 1,
        }
        if outcome.is_ok() || (self.options.discards && outcome != Err(SkipReason::Undecided)) {
            self.done.add(letter.record.offset..letter.record.offset.next());
        }
    }
}
