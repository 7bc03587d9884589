//! Leaves out the *superseded* events of a PostgreSQL table: those that a later *copy* of all its
//! rows replaces.
//!
//! After `ALTER TABLE`, a topic has events with both the old and the new columns, and the sink's
//! table can fit only one kind. The source then sends a truncation of the table to every partition,
//! followed by all its rows. So a record that a sink refuses does not matter if such a truncation
//! follows it in its partition. The source may also *mark* an event as superseded, with a header.

use super::attempt::Attempt;
use super::read_ahead::ReadAhead;
use super::reader::{self, Reader};
use super::task::best_effort;
use crate::columns::{Alteration, SUPERSEDED_HEADER};
use crate::connector::WriteError;
use crate::error::Error;
use crate::events::{is_raw_truncation_copy, is_truncation_copy, table_of};
use crate::origin::Origin;
use crate::pipeline::Pipeline;
use crate::record::Record;
use crate::steps::Steps;
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use purlin_client_core::consumer::{AssignedPartition, Isolation, OffsetQuery, list_offsets};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// What a sink knows of the copies that lie ahead of it.
pub(super) struct SupersededFilter {
    /// Whether records are skipped at all. It is false for a sink that keeps every event.
    is_enabled: bool,
    partitions: BTreeMap<AssignedPartition, Lookahead>,
}

/// What reading ahead in one partition has found.
#[derive(Default)]
struct Lookahead {
    /// The offsets that were searched for truncations. A search begins at the refused record. The
    /// sink may next refuse an earlier record, and the offsets between the two must then still be
    /// searched.
    searched: Range<i64>,
    /// For each source table, the offset before which its records are superseded.
    tables: BTreeMap<Vec<u8>, i64>,
}

impl SupersededFilter {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, partitions: BTreeMap::new() }
    }

    /// Removes the records that are known to be superseded. A tombstone that the source has marked
    /// as superseded is kept unless the sink refuses it. The reason is that a transform may drop
    /// the truncation, and the tombstone is then the only event that deletes its row.
    pub(super) fn remove_from(&self, records: &mut Vec<Record>) {
        if self.is_enabled {
            records.retain(|record| {
                !(self.covers(record) || (record.value.is_some() && is_marked(record)))
            });
        }
    }

    /// Whether a record that the sink refused with `error` is superseded. To find out, this
    /// searches ahead in the record's partition. After `true`, the caller should repeat the write
    /// without the superseded records.
    pub(super) async fn covers_rejected(
        &mut self,
        attempt: &Attempt<'_>,
        reader: &mut Reader,
        records: &[Record],
        error: &WriteError,
    ) -> Result<bool, Error> {
        let refused = match error {
            WriteError::Rejected(bad) if self.is_enabled => {
                bad.iter().map(|(index, _)| *index).collect()
            }
            WriteError::Stopped(index, _) if self.is_enabled => vec![*index],
            _ => Vec::new(),
        };
        for record in refused.into_iter().filter_map(|index| records.get(index)) {
            let (Origin::Topic { topic, partition, offset }, Some(table)) =
                (&record.origin, table_of(record))
            else {
                continue;
            };
            let ahead = self.partitions.entry((topic.clone(), *partition)).or_default();
            if !ahead.searched.contains(offset) {
                let cluster = attempt.cluster;
                let pipeline = &attempt.runner.pipeline;
                let topic_partition = (&**topic, *partition);
                let running = Some((attempt, &mut *reader));
                Box::pin(ahead.search(cluster, pipeline, running, topic_partition, *offset))
                    .await?;
            }
            if is_marked(record) {
                ahead.skip(table, *offset + 1);
            }
            if self.covers(record) {
                purlin_base::info!(
                    table = ?String::from_utf8_lossy(table),
                    "{} does not fit; skipping to the table's new copy",
                    record.origin
                );
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the record is below the offset before which its table's records are superseded.
    fn covers(&self, record: &Record) -> bool {
        let Origin::Topic { topic, partition, offset } = &record.origin else { return false };
        !self.partitions.is_empty()
            && (self.partitions.get(&(topic.clone(), *partition)))
                .and_then(|ahead| ahead.tables.get(table_of(record)?))
                .is_some_and(|end| offset < end)
    }
}

/// Removes from the sample of `purlin connect check` the records that the pipeline would skip if
/// its sink refused them. Returns whether there were any.
pub(crate) async fn remove_from_sample(
    cluster: &Arc<Cluster>,
    pipeline: &Pipeline,
    sample: &mut Vec<Record>,
) -> Result<bool, Error> {
    let mut superseded = SupersededFilter::new(true);
    let count = sample.len();
    for record in sample.iter().filter(|record| table_of(record).is_some()) {
        let Origin::Topic { topic, partition, offset } = &record.origin else { continue };
        let ahead = superseded.partitions.entry((topic.clone(), *partition)).or_default();
        if !ahead.searched.contains(offset) {
            Box::pin(ahead.search(cluster, pipeline, None, (topic, *partition), *offset)).await?;
        }
    }
    superseded.remove_from(sample);
    Ok(sample.len() < count)
}

impl Lookahead {
    /// Records that the table's records below the offset `before` are superseded.
    fn skip(&mut self, table: &[u8], before: i64) {
        let end = self.tables.entry(table.to_vec()).or_default();
        *end = before.max(*end);
    }

    /// Searches the partition from `start` to its end for the truncations that follow an `ALTER
    /// TABLE`. A truncation counts only if it passes the pipeline's processing steps, such as its
    /// transform, and so reaches the sink.
    async fn search(
        &mut self,
        cluster: &Arc<Cluster>,
        pipeline: &Pipeline,
        mut running: Option<(&Attempt<'_>, &mut Reader)>,
        (topic, partition): (&str, i32),
        start: i64,
    ) -> Result<(), Error> {
        let ends = reader::find_ends(cluster, topic, partition as usize + 1).await?;
        let end = ends.get(&(topic.to_owned(), partition)).copied();
        let Some(mut end) = end.filter(|end| end.0 > start) else { return Ok(()) };
        let mut ahead =
            ReadAhead::open_one(cluster, topic, partition as usize, Offset(start)..end).await?;
        let mut steps = Steps::open(pipeline, cluster).await?;
        while !ahead.is_finished() {
            let running = running.as_mut().map(|(attempt, reader)| (*attempt, &mut **reader));
            let Some(input) = best_effort(ahead.next(running)).await else {
                // The read has timed out, because the broker is slow or a transaction is open. The
                // search goes on, but only up to the last stable offset.
                let query = OffsetQuery::Latest;
                let isolation = Isolation::ReadCommitted;
                let stable = list_offsets(cluster, topic, &[partition], query, isolation).await?;
                end = stable.into_values().fold(end, Offset::min);
                ahead.stop_at(topic, partition, end);
                continue;
            };
            let input = input?;
            if input.is_none() && !ahead.is_finished() {
                // The refused record must not count as bad, since the search is incomplete.
                return Err(Error::Outage("the search for a table's new copy was stopped".into()));
            }
            let mut input = input.unwrap_or_default();
            input.retain(|record| Alteration::is_in(record) && is_raw_truncation_copy(record));
            while !input.is_empty() {
                for record in steps.process(&mut input).await? {
                    if let (Origin::Topic { offset, .. }, Some(table)) =
                        (&record.origin, table_of(&record))
                        && record.fault.is_none()
                        && is_truncation_copy(&record)
                    {
                        self.skip(table, *offset);
                    }
                }
            }
        }
        self.searched = start..end.0;
        Ok(())
    }
}

/// Whether the source has marked the record as superseded.
fn is_marked(record: &Record) -> bool {
    record.headers.iter().any(|header| header.key == SUPERSEDED_HEADER)
}
