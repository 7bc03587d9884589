//! From topics to a sink. The sink stores the offsets with the data, and they decide where to read.
//!
//! Dead letters are committed before the sink is, so a crash between the two repeats them.

use super::lineage::{Forebear, Lineage};
use super::reader::{self, Mode, Offsets, Reader};
use super::writer::Writer;
use super::{Attempt, stop_at_fault};
use crate::connect::connector::{Advance, Partition, Sink, SinkConnector, WriteError};
use crate::connect::error::Error;
use crate::connect::pipeline::TopicSource;
use crate::connect::record::Record;
use crate::connect::report::Counts;
use crate::limits::connect as limits;
use crate::types::Offset;
use std::collections::{BTreeMap, VecDeque};
use tokio::time::Instant;

pub(super) async fn run(
    attempt: Attempt<'_>,
    source: &TopicSource,
    connector: &dyn SinkConnector,
) -> Result<(), Error> {
    let mut sink = connector.open(&attempt.runner.context).await?;
    let dead_letters = match attempt.runner.pipeline.dead_letter {
        Some(_) => Some(Writer::open(&attempt, attempt.client_id()).await?),
        None => None,
    };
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
    let claims = BTreeMap::new();
    let mut export = Export { attempt, reader, sink, lineage, dead_letters, claims, epoch: None };
    let result = export.pump().await;
    if let Some(writer) = export.dead_letters {
        writer.close().await;
    }
    export.reader.close(&result).await;
    result
}

/// A partition that this instance reads.
struct Claim {
    partition: Partition,
    /// The offset in the sink.
    stored: Option<Offset>,
    /// The offset of the next record to write.
    next: Offset,
    forebears: Vec<Forebear>,
}

struct Export<'a> {
    attempt: Attempt<'a>,
    reader: Reader,
    sink: Box<dyn Sink>,
    lineage: Lineage,
    dead_letters: Option<Writer>,
    claims: BTreeMap<(String, i32), Claim>,
    /// The group's epoch when the claims were made.
    epoch: Option<i32>,
}

impl Export<'_> {
    async fn pump(&mut self) -> Result<(), Error> {
        let runner = self.attempt.runner;
        let mut input = VecDeque::new();
        self.claim().await?;
        while !runner.options.shutdown.has_begun() {
            let due = Instant::now() + runner.pipeline.commit_interval;
            self.reader.gather(&mut input, limits::WRITE_BYTES, due).await?;
            let positions = self.reader.positions();
            if !self.follows_claims(&positions, &input) {
                input.clear();
                self.claim().await?;
                continue;
            }
            let result = self.deliver(&mut input, &positions).await;
            if matches!(result, Ok(()) | Err(Error::Record { .. })) {
                self.reader.put_back(&input);
                self.reader.done();
            }
            result?;
            if self.reader.tend().await? {
                break;
            }
        }
        Ok(())
    }

    /// False after a rebalance: a partition that was gained starts at the group's offset, not the sink's.
    fn follows_claims(&self, positions: &Offsets, input: &VecDeque<Record>) -> bool {
        let is_new = |(place, offset): (&(String, i32), &Offset)| {
            self.claims.get(place).is_some_and(|claim| claim.next <= *offset)
        };
        self.reader.epoch() == self.epoch
            && positions.keys().eq(self.claims.keys())
            && positions.iter().all(is_new)
            && reader::first_offsets(input).iter().all(is_new)
    }

    /// Moves the reader to the sink's offsets.
    async fn claim(&mut self) -> Result<(), Error> {
        self.claims.clear();
        self.epoch = self.reader.epoch();
        for place in self.reader.positions().into_keys() {
            let partition = self.reader.partition(&place);
            let stored = self.sink.offset(&partition).await?;
            let (next, forebears) =
                self.lineage.resume(&mut *self.sink, &partition, stored).await?;
            let next = match next {
                Some(offset) => offset,
                None => reader::find_start(self.attempt.cluster, &partition).await?,
            };
            self.reader.seek(&place, next);
            self.claims.insert(place, Claim { partition, stored, next, forebears });
        }
        // Without a membership there are no positions, so none was corrected.
        if self.epoch.is_some() && self.reader.epoch() == self.epoch {
            self.reader.done();
            self.attempt.set_running();
        }
        Ok(())
    }

    async fn deliver(
        &mut self,
        input: &mut VecDeque<Record>,
        positions: &Offsets,
    ) -> Result<(), Error> {
        loop {
            let before = input.len();
            let (mut output, mut bytes) = (Vec::new(), 0);
            while !input.is_empty() && bytes < limits::WRITE_BYTES {
                let part = self.attempt.steps.process(input).await?;
                bytes += part.iter().map(|one| one.bytes() + size_of::<Record>()).sum::<usize>();
                if output.is_empty() { output = part } else { output.extend(part) }
            }
            self.write(output, input, positions, before).await?;
            if input.is_empty() {
                return Ok(());
            }
        }
    }

    /// Writes `output`, and moves the stored offsets up to the records that remain in `input`.
    async fn write(
        &mut self,
        mut output: Vec<Record>,
        input: &mut VecDeque<Record>,
        positions: &Offsets,
        input_before: usize,
    ) -> Result<(), Error> {
        let (mut counts, mut stop) = (Counts::default(), None);
        let advances = loop {
            if let Some(writer) = &mut self.dead_letters {
                let bad: Vec<Record> = output.extract_if(.., |one| one.fault.is_some()).collect();
                for record in bad {
                    writer.send_dead_letter(record).await?;
                }
                counts.dead_letters += writer.commit().await?.dead_letters;
            } else {
                stop = stop_at_fault(&mut output, input).or(stop);
            }
            let advances = self.advances(positions, input);
            if advances.is_empty() {
                return stop.map_or(Ok(()), Err);
            }
            match self.sink.write(&output, &advances).await {
                Ok(()) => break advances,
                Err(WriteError::Failed(error)) => return Err(error),
                Err(WriteError::Rejected(rejected)) => {
                    assert!(!rejected.is_empty(), "a sink names the records that it rejects");
                    for (index, cause) in rejected {
                        output[index].fault = Some(cause.into());
                    }
                }
            }
        };
        for Advance { partition, to, .. } in advances {
            let place = (partition.topic.to_string(), partition.index);
            let claim = self.claims.get_mut(&place).filter(|claim| claim.partition == partition);
            if let Some(claim) = claim {
                (claim.stored, claim.next) = (Some(to), to);
                claim.forebears.iter_mut().for_each(|forebear| forebear.advanced(to));
            }
        }
        counts.read = input_before.saturating_sub(input.len()) as u64;
        counts.written = output.len() as u64;
        counts.written_bytes = output.iter().map(|record| record.bytes() as u64).sum();
        self.attempt.runner.context.report.committed(counts);
        stop.map_or(Ok(()), Err)
    }

    fn advances(&self, positions: &Offsets, unwritten: &VecDeque<Record>) -> Vec<Advance> {
        let unwritten = reader::first_offsets(unwritten);
        let mut advances = Vec::new();
        for (place, claim) in &self.claims {
            let to = unwritten.get(place).or(positions.get(place));
            if let Some(&to) = to.filter(|to| **to > claim.next) {
                advances.push(Advance {
                    partition: claim.partition.clone(),
                    from: claim.stored,
                    to,
                });
                advances.extend(claim.forebears.iter().filter_map(|forebear| forebear.advance(to)));
            }
        }
        advances
    }
}
