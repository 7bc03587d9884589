//! Which rows a source's truncation event deletes from an Iceberg table that other pipelines write
//! to as well.
//!
//! A row's column `_topic` tells which pipeline wrote it, also after another engine has compacted
//! it. If two pipelines read one topic, or the row has no such column, the name of its file
//! decides. A pipeline's `Position` is the offsets and state that it stores in the table, whereas a
//! row's position is its number within its file.

use super::changes::State;
use super::index::{Index, IndexedFile};
use crate::commit::Position;
use crate::iceberg::{OtherPipeline, Table};
use crate::sink::stored_file::{StoredFile, unreadable};
use crate::types::{Field, ReservedColumn, Schema};
use purlin_pipelines::{Advance, Error, Origin, Partition};
use std::collections::{BTreeMap, BTreeSet};

/// A table that this pipeline shares with other pipelines.
pub(super) struct SharedTable<'a> {
    table: &'a Table,
    /// The topics that this pipeline reads or has read.
    own_topics: BTreeSet<String>,
    /// The other pipelines whose rows must survive the truncation.
    other_pipelines: Vec<OtherPipeline>,
    /// The column `_topic`, if the table has it.
    topic_column: Option<&'a Field>,
}

fn topics_of(position: &Position) -> impl Iterator<Item = String> {
    position.topics().into_values().flatten()
}

/// Whether another pipeline copies the same source table, and has only rows from before the
/// truncation. The truncation then deletes that pipeline's rows too. This happens after a pipeline
/// is renamed, because the position under its former name stays in the table.
fn is_superseded_by_truncation(
    other_pipeline: &OtherPipeline,
    own: &State,
    truncation: &Origin,
) -> bool {
    let Origin::Topic { topic, partition, offset } = truncation else { return false };
    let Ok(state) = serde_json::from_value::<State>(other_pipeline.position.state().clone()) else {
        return false;
    };
    let topics = other_pipeline.position.topics();
    let has_passed = |topic_id| {
        let partition = Partition { topic: topic.clone(), topic_id, index: *partition };
        other_pipeline.position.offset(&partition).is_some_and(|next| next.0 > *offset)
    };
    state.source == own.source
        && topics.values().all(|name| name.as_deref() == Some(topic))
        && !topics.keys().copied().any(has_passed)
        && !state.truncations.has_reached(&own.truncations, topic)
}

impl<'a> SharedTable<'a> {
    /// Returns `None` if the truncation deletes all rows, because no other pipeline's rows need to
    /// stay. `advances` are the offset updates that are yet to be committed, and `truncation` is
    /// where the truncation's record came from.
    pub(super) fn of(
        table: &'a Table,
        advances: &[Advance],
        state: &State,
        truncation: &Origin,
    ) -> Option<Self> {
        let mut other_pipelines = table.other_pipelines();
        other_pipelines.retain(|other_pipeline| {
            !is_superseded_by_truncation(other_pipeline, state, truncation)
        });
        let advanced = advances.iter().map(|advance| advance.partition.topic.to_string());
        let mut own_topics = BTreeSet::new();
        own_topics.extend(topics_of(table.position()).chain(advanced));
        let topic_column = table.schema().named(ReservedColumn::Topic.name());
        (!other_pipelines.is_empty()).then_some(Self {
            table,
            own_topics,
            other_pipelines,
            topic_column,
        })
    }

    /// Returns the positions of the rows that the truncation deletes, by the number that `index`
    /// gives their file.
    pub(super) async fn rows_to_truncate(
        &self,
        index: &Index,
    ) -> Result<BTreeMap<u32, Vec<u64>>, Error> {
        let mut by_file = BTreeMap::new();
        for (number, indexed) in index.files() {
            let positions = self.rows_to_truncate_in(index, indexed).await?;
            by_file.extend((!positions.is_empty()).then_some((number, positions)));
        }
        Ok(by_file)
    }

    /// Fails if rows remain after the rows in `own` are deleted, and would lose a column or their
    /// key under the schema `next`. `own` is the result of `rows_to_truncate`.
    pub(super) fn check_remaining_rows_fit(
        &self,
        next: &Schema,
        index: &Index,
        own: &BTreeMap<u32, Vec<u64>>,
    ) -> Result<(), Error> {
        let stored = self.table.schema();
        let is_key = |schema: &Schema, id: i32| schema.identifier_field_ids.contains(&id);
        let altered = stored.fields.iter().chain(&next.fields).find(|field| {
            next.field(field.id).is_none() || is_key(stored, field.id) != is_key(next, field.id)
        });
        let has_remaining_rows = index.files().any(|(number, indexed)| {
            let deleted_count = indexed.deleted.len() + own.get(&number).map_or(0, Vec::len);
            (deleted_count as u64) < indexed.file.rows
        });
        match altered.filter(|_| has_remaining_rows) {
            Some(column) => Err(Error::Fatal(format!(
                "the source has altered column {:?}, but the table also has rows that this pipeline did \
                 not write; delete those with another engine, or write to a new table, which gets all rows",
                column.name
            ))),
            None => Ok(()),
        }
    }

    async fn rows_to_truncate_in(
        &self,
        index: &Index,
        indexed: &IndexedFile,
    ) -> Result<Vec<u64>, Error> {
        let file = &*indexed.file;
        let stored = StoredFile::open(self.table.store(), file).await?.mapped(index.mapping());
        let mut positions = Vec::new();
        let mut next = 0..;
        let mut outcomes = BTreeMap::new();
        for group in 0..stored.footer.row_groups() {
            let rows = Vec::from_iter(0..stored.footer.rows(group) as usize);
            let topics = match self.topic_column {
                Some(column) => {
                    let chunks =
                        stored.read_all(stored.footer.column_ranges(group, column)).await?;
                    let values = stored.footer.json_values(group, column, &chunks, &rows);
                    values.map_err(|cause| unreadable(file, &cause))?
                }
                None => vec!["null".to_owned(); rows.len()],
            };
            for (json, position) in topics.into_iter().zip(&mut next) {
                if indexed.deleted.binary_search(&position).is_ok() {
                    continue;
                }
                let is_own = outcomes.entry(json).or_insert_with_key(|json| {
                    self.is_own(serde_json::from_str(json).unwrap_or_default(), &file.path)
                });
                positions.extend(is_own.clone()?.then_some(position));
            }
        }
        Ok(positions)
    }

    /// Whether the truncation deletes a row whose `_topic` is `topic`, in the file at `path`. Fails
    /// if it is impossible to tell which pipeline wrote the row.
    fn is_own(&self, topic: Option<String>, path: &str) -> Result<bool, Error> {
        // A file's name has a label only if this pipeline wrote the file.
        let is_own_file = self.table.names().label(path).is_some();
        let is_own_topic = topic.as_ref().is_some_and(|topic| self.own_topics.contains(topic));
        let may_have_written = |other_pipeline: &&OtherPipeline| match &topic {
            Some(topic) => topics_of(&other_pipeline.position).any(|name| name == *topic),
            None => other_pipeline.is_active(),
        };
        let competitors: Vec<&OtherPipeline> =
            self.other_pipelines.iter().filter(may_have_written).collect();
        let Some(competitor) = competitors.first() else {
            return Ok(is_own_topic || is_own_file || topic.is_none());
        };
        if topic.is_some() && !is_own_topic {
            return Ok(false);
        }
        let is_of_another_engine = topic.is_none() && self.topic_column.is_some();
        if is_own_file
            || is_of_another_engine
            || competitors.iter().any(|competitor| competitor.has_written(path))
        {
            return Ok(is_own_file);
        }
        Err(Error::Fatal(format!(
            "a truncation cannot tell this pipeline's rows from those of pipeline {} in {}, which \
             another engine wrote; give each a table of its own, or run `purlin connect delete` on \
             the other's file, so that its rows go too",
            competitor.pipeline,
            path.escape_debug()
        )))
    }
}
