//! Checks that a topic still has all rows of its captured tables. Retention may have deleted some,
//! and a sink would then write an incomplete table.
//!
//! A *captured* table is one whose changes a PostgreSQL source sends to a topic, and a *copy* is a
//! pass that sends all its rows. A *truncation* is a record that tells sinks to empty the table.
//! Every copy of a table after the first begins with one.
//!
//! A topic holds all rows of a table if it has lost no records. It also does if each partition that
//! has lost records still has a truncation of the table.

use super::read_ahead::ReadAhead;
use super::reader::{self, LogStarts};
use crate::captures::{self, Capture};
use crate::columns::{Neighbour, Repetition, copy_of};
use crate::error::Error;
use crate::events::{is_raw_truncation_copy, is_transformed, sequence_of, table_of};
use crate::limits::postgres::KNOWN_TABLES_MAX;
use crate::names::is_name_char;
use crate::origin::Origin;
use crate::pipeline::{Pipeline, Route};
use crate::record::Record;
use crate::reload::{self, CopyStart, Reload};
use crate::store::{self, View};
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// The most tables that an error names.
const NAMED_TABLES_MAX: usize = 10;

/// The result of reading a topic: the tables that have events in it, and the last truncation of
/// each.
#[derive(Default)]
struct TruncationScan {
    /// By table and partition, the truncation's offset and the name of its copy.
    tables: BTreeMap<String, BTreeMap<i32, (Offset, Option<String>)>>,
    /// For each table, the *neighbour* that its last truncation names. That is another table of the
    /// same topic, so the names reveal tables whose records have all expired.
    neighbours: BTreeMap<String, Option<String>>,
}

impl TruncationScan {
    fn add(&mut self, record: &Record) {
        let Some(table) = table_of(record).and_then(|table| str::from_utf8(table).ok()) else {
            return;
        };
        if !self.tables.contains_key(table) && self.tables.len() < KNOWN_TABLES_MAX {
            self.tables.insert(table.to_owned(), BTreeMap::new());
        }
        let copy = copy_of(record);
        // When the source copies a table again, it marks the events as repeats, which a pipeline
        // may drop. A new pipeline needs the rows of the copy at which it begins, and recognises
        // them by the copy's name. So it cannot begin at a marked truncation without that name.
        let is_usable = copy.is_some() || Repetition::of(&record.headers).is_none();
        if let Origin::Topic { partition, offset, .. } = record.origin
            && let Some(truncations) = self.tables.get_mut(table)
            && is_usable
            && is_raw_truncation_copy(record)
        {
            truncations.insert(partition, (Offset(offset), copy.map(str::to_owned)));
            // If the source copied all tables, it sent the neighbour's records too. If they are
            // missing behind a transform, the transform may have dropped them on purpose. The
            // neighbour is then ignored, so that it is not reported as expired.
            let neighbour = Neighbour::of(record)
                .filter(|neighbour| !(neighbour.all_copied && is_transformed(record)));
            self.neighbours.insert(table.to_owned(), neighbour.map(|neighbour| neighbour.table));
        }
    }

    /// Returns the tables that have events in the topic, and their neighbours.
    fn all_tables(&self) -> Vec<String> {
        let mut tables: BTreeSet<&String> = BTreeSet::new();
        tables.extend(self.tables.keys().chain(self.neighbours.values().flatten()));
        tables.into_iter().cloned().collect()
    }

    /// Returns the table's last truncation, if each partition that has lost records still holds
    /// that truncation.
    fn copy_start(&self, table: &str, starts: &LogStarts) -> Option<CopyStart> {
        let truncations = self.tables.get(table)?;
        let (_, copy) = truncations.values().next()?;
        let is_whole = starts.iter().all(|(partition, start)| match truncations.get(partition) {
            Some((_, other)) => other == copy,
            None => *start == Offset::ZERO,
        });
        let mut offsets = BTreeMap::new();
        offsets.extend(truncations.iter().map(|(partition, (offset, _))| (*partition, *offset)));
        is_whole.then(|| CopyStart { copy: copy.clone(), offsets })
    }
}

/// Finds where a new pipeline begins in a topic whose partitions begin at `starts`. Returns `None`
/// if the topic holds no captured tables, and fails if it no longer has all their rows. If it is
/// unknown which tables the topic's deleted records belonged to, the result lists no tables.
pub(super) async fn find_reload(
    cluster: &Arc<Cluster>,
    pipeline: &Pipeline,
    topic: &str,
    starts: &LogStarts,
) -> Result<Option<Reload>, Error> {
    // Another instance of the pipeline may already have chosen and stored where to begin.
    let stored = reload::load(cluster, &pipeline.name).await?.remove(topic);
    if let Some(stored) = stored.filter(|stored| stored.offsets(starts).is_some()) {
        return Ok(Some(stored));
    }
    // Each capture names a table that is sent to this topic, and the pipeline that sends it.
    let mut captures = captures::current_captures_in_topic(cluster, topic).await?;
    let mut ahead = open(cluster, topic, starts).await?;
    let mut scan = TruncationScan::default();
    while let Some(batch) = ahead.next(None).await? {
        batch.iter().for_each(|record| scan.add(record));
        if captures.is_empty() && scan.tables.is_empty() && !batch.is_empty() {
            return refuse_other_connectors_events(pipeline, topic, &batch).map(|()| None);
        }
    }
    // The topic is empty, and no source here is known to write it. A sink that keeps one row for
    // each key fails all the same. The deleted records may have been a table's rows, sent by a
    // source in another cluster or passed on by another pipeline.
    if captures.is_empty() && scan.tables.is_empty() && is_keyed(pipeline) {
        return Err(Error::Fatal(format!(
            "all records of topic {topic} were deleted, so the table would lack their rows; if they \
             came from a PostgreSQL source, {}, and then run this pipeline again; to take only new \
             records, set deleted_records = \"skip\" in [source]",
            recopy_advice(&[])
        )));
    }
    // If the captured tables are known, only they must be complete. A table that is no longer
    // captured must not stop the sink, because no new copy of it would follow.
    let wanted = match captures.is_empty() {
        true => scan.all_tables(),
        false => Vec::from_iter(captures.iter().map(|capture| capture.table.clone())),
    };
    let mut tables = BTreeMap::new();
    let mut missing = Vec::new();
    for table in wanted {
        match scan.copy_start(&table, starts) {
            Some(copy_start) => drop(tables.insert(table, copy_start)),
            None => missing.push(table),
        }
    }
    if let Some(table) = missing.first() {
        captures.retain(|capture| missing.contains(&capture.table));
        return Err(Error::Fatal(format!(
            "topic {topic} no longer has the first records of table {table}, so the sink would lack \
             rows; to get a new copy, {}, and then run this pipeline again; to take only the records \
             that remain, set deleted_records = \"skip\" in [source]",
            recopy_advice(&captures)
        )));
    }
    let topic_id = cluster.require_topic(topic).await?.id.to_string();
    Ok(Some(Reload { topic_id, tables }))
}

/// Whether the pipeline's sink keeps one row for each key.
fn is_keyed(pipeline: &Pipeline) -> bool {
    matches!(&pipeline.route, Route::Export(_, sink) if sink.is_keyed())
}

/// Fails if the first run of a pipeline would stop at `topic`.
pub(crate) async fn check(
    cluster: &Arc<Cluster>,
    pipeline: &Pipeline,
    topic: &str,
) -> Result<(), Error> {
    let source = pipeline.route.topic_source();
    if source.is_none_or(|source| source.start.is_some() || source.skips_deleted)
        || !store::load(cluster, &pipeline.name, View::Statuses).await?.is_empty()
    {
        return Ok(());
    }
    let starts = reader::find_starts(cluster, topic).await?;
    if starts.values().any(|start| *start > Offset::ZERO) {
        find_reload(cluster, pipeline, topic, &starts).await?;
    }
    Ok(())
}

/// Fails if the `first` records are another connector's change events and the sink keeps one row
/// for each key. Such a sink replicates a table too, and would lack the expired rows.
fn refuse_other_connectors_events(
    pipeline: &Pipeline,
    topic: &str,
    first: &VecDeque<Record>,
) -> Result<(), Error> {
    if is_keyed(pipeline) && first.iter().any(|record| sequence_of(record).1.is_some()) {
        return Err(Error::Fatal(format!(
            "topic {topic} has change events, but no longer its first records, so the table would \
             lack rows; have the connector that writes it send a new snapshot, and then set \
             deleted_records = \"skip\" in [source]"
        )));
    }
    Ok(())
}

/// Returns advice for the user of a sink that has missed records of `topic`. Returns `None` if the
/// topic holds no captured tables.
pub(super) async fn remedy(cluster: &Arc<Cluster>, topic: &str) -> Result<Option<String>, Error> {
    let captures = captures::current_captures_in_topic(cluster, topic).await?;
    if captures.is_empty() {
        let starts = reader::find_starts(cluster, topic).await?;
        let first = open(cluster, topic, &starts).await?.next(None).await?;
        if !first.iter().flatten().any(|record| table_of(record).is_some()) {
            return Ok(None);
        }
    }
    Ok(Some(format!(
        "to get a new copy, {}; then run `purlin connect delete FILE` for this pipeline, empty its \
         output if it only adds rows, and run it again",
        recopy_advice(&captures)
    )))
}

/// Opens a reader of the topic from `starts` to its current ends.
async fn open(cluster: &Arc<Cluster>, topic: &str, starts: &LogStarts) -> Result<ReadAhead, Error> {
    let ends = reader::ends_after(cluster, topic, starts).await?;
    let range = |(partition, start): (&i32, &Offset)| {
        *start..ends.get(&(topic.to_owned(), *partition)).copied().unwrap_or(*start)
    };
    let ranges: Vec<Range<Offset>> = starts.iter().map(range).collect();
    ReadAhead::open(cluster, topic, &ranges).await
}

/// Says how to have these tables copied again. `captures` must be grouped by pipeline.
fn recopy_advice(captures: &[Capture]) -> String {
    let command = |of_pipeline: &[Capture]| {
        let mut command = format!("purlin connect recopy {}", of_pipeline[0].pipeline);
        let is_plain = |capture: &Capture| capture.table.chars().all(is_name_char);
        if of_pipeline.len() <= NAMED_TABLES_MAX && of_pipeline.iter().all(is_plain) {
            command.extend(of_pipeline.iter().map(|capture| format!(" --table {}", capture.table)));
        }
        format!("`{command}`")
    };
    let commands = Vec::from_iter(captures.chunk_by(|a, b| a.pipeline == b.pipeline).map(command));
    match commands.is_empty() {
        true => {
            "run `purlin connect recopy NAME`, without --table, for the pipeline that captures \
                 it, let that pipeline send the rows"
                .to_owned()
        }
        false => format!("run {}, let that pipeline send the rows", commands.join(" and ")),
    }
}
