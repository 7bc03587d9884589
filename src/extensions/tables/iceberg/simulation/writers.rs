//! What the writers in the simulation of table commits do. The pipeline appends rows. The *foreign*
//! writer stands for another engine, which deletes rows, compacts files and tags snapshots. A
//! *note* is a JSON object that says what one commit did.
//!
//! A data file has a row on each line, which is the row's offset. A delete file has lines of `URL
//! ROW`.

use super::world::URL;
use super::{FOREIGN, PIPELINE, Run};
use crate::commit::{Journal, Position, WriterInstance};
use crate::files::{Content, DataFile, Metrics};
use crate::iceberg::catalog::NewTable;
use crate::iceberg::metadata::items;
use crate::iceberg::properties::{CatalogKind, with_defaults};
use crate::iceberg::retention::COUNT_PROPERTY;
use crate::iceberg::{Change, Outcome, Table};
use crate::types::{Field, PartitionSpec, Schema, Type};
use purlin_base::types::{Offset, TopicId};
use purlin_pipelines::{Advance, Error, Partition};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

fn partition() -> Partition {
    Partition { topic: "topic".into(), topic_id: TopicId([1; 16]), index: 0 }
}

/// The offset of the next row to write.
pub(super) fn end(position: &Position) -> i64 {
    position.offset(&partition()).map_or(0, |offset| offset.0)
}

/// The change that moves the writer's offset from `position` to `to`.
fn advance(position: &Position, to: i64) -> Vec<Advance> {
    vec![Advance {
        partition: partition(),
        from: position.offset(&partition()),
        to: Offset(to),
        basis: None,
    }]
}

/// Returns the state in `position`, which is the list of the writer's notes, with `note` appended.
fn noting(position: &Position, note: Value) -> Value {
    items(position.state()).iter().cloned().chain([note]).collect()
}

/// The rows of each live data file, without the deleted ones.
pub(super) async fn scan(table: &Table) -> Result<BTreeMap<String, Vec<i64>>, Error> {
    let reads = table.files().map(|file| table.store().get(&file.path));
    let contents = futures::future::try_join_all(reads).await?;
    let mut rows = BTreeMap::<_, Vec<i64>>::new();
    let mut deleted = BTreeSet::new();
    for (file, content) in table.files().zip(&contents) {
        let lines = str::from_utf8(content).expect("text").lines();
        if file.content == Content::Data {
            rows.entry(file.path.clone())
                .or_default()
                .extend(lines.map(|line| line.parse::<i64>().expect("a row")));
        } else {
            let applies = |line: &&str| {
                table.files().any(|data_file| {
                    line.starts_with(&data_file.path) && data_file.sequence <= file.sequence
                })
            };
            deleted.extend(lines.filter(applies));
        }
    }
    for (path, rows) in &mut rows {
        rows.retain(|row| !deleted.contains(&*format!("{path} {row}")));
    }
    Ok(rows)
}

async fn upload(table: &Table, content: Content, lines: Vec<String>) -> Result<DataFile, Error> {
    let path = table.new_file("");
    table.store().put(&path, lines.join("\n").into()).await?;
    let metrics = Metrics { rows: lines.len() as u64, ..Metrics::default() };
    Ok(DataFile { content, path, spec_id: 0, partition: Vec::new(), metrics })
}

async fn compact(table: &mut Table) -> Result<(), Error> {
    let rows = scan(table).await?.values().flatten().map(i64::to_string).collect();
    let added = vec![upload(table, Content::Data, rows).await?];
    let removed = table.files().map(|file| file.path.clone()).collect();
    table.commit(&Change { added, removed, is_rewrite: true, ..Change::default() }).await.map(drop)
}

impl Run {
    /// Opens or creates the table, and makes `instance` the current writer of `pipeline`.
    pub(super) async fn claim(
        &self,
        pipeline: &str,
        instance: &WriterInstance,
    ) -> Result<Table, Error> {
        let short = [
            (COUNT_PROPERTY, "3"),
            ("commit.manifest.min-count-to-merge", "4"),
            ("write.metadata.previous-versions-max", "1"),
        ];
        let new = NewTable {
            schema: Schema {
                fields: vec![Field::required(1, "offset", Type::Long)],
                ..Schema::default()
            },
            spec: PartitionSpec { id: 0, fields: Vec::new() },
            properties: with_defaults(
                &short.map(|(key, value)| (key.into(), value.into())).into(),
                CatalogKind::Directory,
            ),
        };
        let mut table =
            Table::open(self.world.access(pipeline, instance), Some(&new)).await?.expect("created");
        table.claim().await.map(|()| table)
    }

    /// Commits `change` with a note, and sometimes with a new column. If the commit reports
    /// success, the note is added to `confirmed`, and must never be lost.
    async fn commit(
        &self,
        table: &mut Table,
        mut change: Change,
        mut note: Value,
    ) -> Result<(), Error> {
        note["id"] = self.below(1 << 50).into();
        if self.below(8) == 0 {
            let mut schema = table.schema().clone();
            let id = table.last_column_id() + 1;
            schema.fields.push(Field::required(id, &note["id"].to_string(), Type::Long));
            (change.schema, note["column"]) = (Some(schema), id.into());
        }
        change.state = Some(noting(table.position(), note.clone()));
        if table.commit(&change).await? == Outcome::Done {
            self.confirmed.borrow_mut().push(note);
        }
        table.adopt().map(drop)
    }

    /// Runs the pipeline's writer, which appends rows until an error stops it.
    pub(super) async fn pipeline(&self, instance: &WriterInstance) -> Result<(), Error> {
        let mut table = self.claim(PIPELINE, instance).await?;
        loop {
            let from = end(table.position());
            let to = from + 1 + self.below(3) as i64;
            let added = vec![
                upload(&table, Content::Data, (from..to).map(|row| row.to_string()).collect())
                    .await?,
            ];
            // Compaction or table maintenance runs between the upload and its commit, to test that
            // it leaves the uncommitted file alone.
            match self.below(6) {
                0 => compact(&mut table).await?,
                choice => drop(table.upkeep(choice == 1).await?),
            }
            let change =
                Change { added, advances: advance(table.position(), to), ..Change::default() };
            self.commit(&mut table, change, json!({})).await?;
            table.end_epoch_if_orphans_possible().await?;
            self.pause(100).await;
        }
    }

    /// Runs the foreign writer until an error stops it.
    pub(super) async fn foreign(&self, instance: &WriterInstance) -> Result<(), Error> {
        let mut table = self.claim(FOREIGN, instance).await?;
        loop {
            self.pause(300).await;
            table.refresh().await?;
            match self.below(8) {
                0 => compact(&mut table).await?,
                1 => drop(table.upkeep(true).await?),
                2 => {
                    let tagged = self.world.tag().await;
                    self.tagged.borrow_mut().extend(tagged);
                }
                _ => {
                    let files = scan(&table).await?;
                    let Some((path, row)) =
                        files.iter().find_map(|(path, rows)| Some((path, rows.first()?)))
                    else {
                        continue;
                    };
                    let added = vec![
                        upload(&table, Content::PositionDeletes, vec![format!("{path} {row}")])
                            .await?,
                    ];
                    self.commit(
                        &mut table,
                        Change { added, ..Change::default() },
                        json!({ "deleted": row }),
                    )
                    .await?;
                }
            }
        }
    }

    /// Commits as the `parquet` sink does, with a note in place of each file.
    pub(super) async fn journal(&self, instance: &WriterInstance) -> Result<(), Error> {
        let mut journal = Journal::claim(&self.world.store(), URL, PIPELINE, instance).await?;
        loop {
            let row = end(journal.position());
            let note = json!({ "id": self.below(1 << 50), "row": row });
            journal
                .commit(
                    &advance(journal.position(), row + 1),
                    noting(journal.position(), note.clone()),
                )
                .await?;
            self.confirmed.borrow_mut().push(note);
            self.pause(100).await;
        }
    }
}
