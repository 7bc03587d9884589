//! Writes the dead letters (bad records that go to the dead-letter topic) of a pipeline whose sink
//! is not a topic.
//!
//! Dead letters are committed before the sink commits its offsets. The process remembers the sent
//! letters until the sink has committed, so a retry after an outage does not send them again. They
//! are repeated only after a crash between the two commits.

use super::attempt::Attempt;
use super::reader::{Offsets, Reader};
use super::writer::{Writer, open_dead_letters};
use crate::connector::{Advance, Sink, WriteError};
use crate::error::Error;
use crate::origin::Origin;
use crate::record::Record;
use purlin_base::types::{PartitionId, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};

/// The dead letters that were sent, and that the sink's committed offsets have not passed yet. Each
/// is identified by its source offset, and by its index among the results that the transform made
/// of that record.
///
/// Remembering only the highest offset is not enough: a record may be good in one attempt, and bad
/// in the next.
#[derive(Default)]
pub(super) struct SentDeadLetters {
    letters: BTreeMap<PartitionId, BTreeSet<(i64, u32)>>,
    /// Whether the last attempt to open the writer failed.
    cannot_open: bool,
}

/// One attempt's writer of dead letters. `sent` outlives the attempt.
pub(super) struct DeadLetters<'a> {
    writer: Writer,
    sent: &'a mut SentDeadLetters,
}

impl<'a> DeadLetters<'a> {
    /// Opens the writer of dead letters. Returns `None` if the pipeline has no dead-letter topic.
    pub(super) async fn open(
        attempt: &Attempt<'_>,
        sent: &'a mut SentDeadLetters,
    ) -> Result<Option<Self>, Error> {
        if attempt.runner.pipeline.dead_letter.is_none() {
            return Ok(None);
        }
        let writer = Writer::open(attempt, attempt.client_id()).await;
        sent.cannot_open = writer.is_err();
        Ok(Some(Self { writer: writer?, sent }))
    }

    /// Fails if [`Self::open`] is likely to fail. Opening the transactional producer would fence a
    /// working instance of the same name, so that is tried only if the last `open` failed.
    /// Otherwise only the topic is checked.
    pub(super) async fn probe(attempt: &Attempt<'_>, sent: &SentDeadLetters) -> Result<(), Error> {
        if sent.cannot_open {
            Writer::open(attempt, attempt.client_id()).await?.close().await;
            return Ok(());
        }
        open_dead_letters(attempt).await.map(drop)
    }

    /// Sends and commits the bad records that no earlier attempt has committed.
    pub(super) async fn send(
        &mut self,
        records: Vec<Record>,
        reader: &Reader,
    ) -> Result<(), Error> {
        let mut new = Vec::new();
        for record in records {
            if let Origin::Topic { topic, partition, offset } = &record.origin
                // A dead letter is remembered only if its topic has an id, because a recreated
                // topic would otherwise be mistaken for its predecessor.
                && let Some(id) = Some(reader.topic_id(topic)).filter(|id| !id.is_zero())
            {
                let partition_id = PartitionId::new(id, PartitionIndex(*partition));
                let letter = (*offset, record.result);
                if self.sent.letters.get(&partition_id).is_some_and(|sent| sent.contains(&letter)) {
                    continue;
                }
                new.push((partition_id, letter));
            }
            self.writer.send_dead_letter(record).await?;
        }
        self.writer.commit().await?;
        for (partition_id, letter) in new {
            self.sent.letters.entry(partition_id).or_default().insert(letter);
        }
        Ok(())
    }

    /// Forgets the dead letters below the committed `offsets`, and those of partitions that
    /// `offsets` lacks, because this instance will not read them again.
    pub(super) fn committed(&mut self, offsets: &Offsets, reader: &Reader) {
        let mut before = std::mem::take(&mut self.sent.letters);
        for ((topic, partition), offset) in offsets {
            let partition_id = PartitionId::new(reader.topic_id(topic), PartitionIndex(*partition));
            if let Some(sent) = before.get_mut(&partition_id) {
                self.sent.letters.insert(partition_id, sent.split_off(&(offset.0, 0)));
            }
        }
    }

    pub(super) async fn close(self) {
        self.writer.close().await;
    }
}

/// Writes the records that are not bad. The indexes in an error are positions in `records`,
/// including its bad ones.
pub(super) async fn write_good(
    sink: &mut dyn Sink,
    records: &[Record],
    advances: &[Advance],
) -> Result<(), WriteError> {
    if records.iter().all(|record| record.fault.is_none()) {
        return sink.write(records, advances).await;
    }
    let good = records.iter().enumerate().filter(|(_, record)| record.fault.is_none());
    let (indexes, good): (Vec<usize>, Vec<Record>) =
        good.map(|(index, record)| (index, record.clone())).unzip();
    sink.write(&good, advances).await.map_err(|error| match error {
        WriteError::Rejected(rejected) => WriteError::Rejected(
            rejected.into_iter().map(|(index, cause)| (indexes[index], cause)).collect(),
        ),
        WriteError::Stopped(index, error) => WriteError::Stopped(indexes[index], error),
        WriteError::Failed(error) => WriteError::Failed(error),
    })
}
