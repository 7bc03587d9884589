//! Completes the rows of an upsert with the large, unchanged values that their change events have
//! omitted. The values are read from the old rows in the table's files, each row group once.

use super::changes::PartialRow;
use super::index::{Index, RowId};
use super::message::{Members, join, members_of};
use crate::iceberg::{LiveFile, Table};
use crate::sink::fatal;
use crate::sink::mapper::Mapper;
use crate::sink::open_files::OpenFiles;
use crate::sink::stored_file::{StoredFile, unreadable};
use crate::types::{ReservedColumn, Schema};
use purlin_base::ordered::CollectTree as _;
use purlin_pipelines::Error;
use purlin_pipelines::events::Object;
use std::collections::{BTreeMap, BTreeSet};

/// A partial row, with the committed row that has its other values.
pub(super) struct Lookup<'a> {
    /// The file and position of the committed row.
    pub(super) old: RowId,
    /// The values that the change event does have, as a JSON object.
    pub(super) json: &'a [u8],
    /// The event's record, and the names of the values that it omits.
    pub(super) partial: &'a PartialRow,
}

/// For each column, the JSON of its value in each of the rows that were read.
type Columns<'a> = BTreeMap<&'a str, Vec<String>>;

/// Fills in the omitted values of each lookup, and writes the completed rows to `files`.
pub(super) async fn complete(
    mut lookups: Vec<Lookup<'_>>,
    index: &Index,
    table: &Table,
    mapper: &mut Mapper,
    files: &mut OpenFiles,
) -> Result<(), Error> {
    let Some(format) = mapper.format().cloned() else { return Ok(()) };
    lookups.sort_unstable_by_key(|lookup| lookup.old);
    for mut rest in lookups.chunk_by(|a, b| a.old.file == b.old.file) {
        let file = &*index.file(rest[0].old.file).file;
        let stored = StoredFile::open(table.store(), file).await?.mapped(index.mapping());
        let mut end = 0;
        for group in 0..stored.footer.row_groups() {
            let start = end;
            end += stored.footer.rows(group) as usize;
            let in_group;
            (in_group, rest) =
                rest.split_at(rest.partition_point(|update| (update.old.position as usize) < end));
            if in_group.is_empty() {
                continue;
            }
            let mut rows: Vec<usize> =
                in_group.iter().map(|update| update.old.position as usize - start).collect();
            rows.dedup();
            let names = in_group
                .iter()
                .flat_map(|update| &update.partial.names)
                .map(String::as_str)
                .collect_tree();
            let columns = read(&stored, file, group, format.schema(), names, &rows).await?;
            for Lookup { old, json, partial } in in_group {
                let mut members = members_of(&Object::parse(json).map_err(fatal)?);
                let row = rows.partition_point(|row| start + row < old.position as usize);
                fill(&mut members, &partial.names, &columns, row);
                let row = mapper.row(&partial.record, &join(&members)).map_err(|cause| {
                    fatal(format!(
                        "cannot keep the unchanged values for {}: {cause}",
                        partial.record.origin
                    ))
                })?;
                files.push(table, &format, row.as_run()).await?;
            }
        }
    }
    Ok(())
}

/// Reads the columns in `names`, and the column `_rest`. That column holds a JSON object with the
/// record's members that have no column of their own.
async fn read<'a>(
    stored: &StoredFile<'_>,
    file: &LiveFile,
    group: usize,
    schema: &'a Schema,
    mut names: BTreeSet<&str>,
    rows: &[usize],
) -> Result<Columns<'a>, Error> {
    names.insert(ReservedColumn::Rest.name());
    let mut columns = Columns::new();
    for field in &schema.fields {
        for name in field.names().filter(|name| names.contains(name)) {
            let chunks = stored.read_all(stored.footer.column_ranges(group, field)).await?;
            let values = stored.footer.json_values(group, field, &chunks, rows);
            columns.insert(name, values.map_err(|cause| unreadable(file, &cause))?);
        }
    }
    Ok(columns)
}

/// Adds the omitted values to `members`. A value is in `_rest` if it has no column, or had none
/// when the old row was written.
fn fill<'a>(members: &mut Members<'a>, names: &'a [String], columns: &Columns<'_>, row: usize) {
    let value = |name: &str| columns.get(name)?.get(row).filter(|json| *json != "null");
    let rest = value(ReservedColumn::Rest.name())
        .and_then(|json| serde_json::from_str::<String>(json).ok());
    let rest =
        rest.as_ref().and_then(|text| Object::parse(text.as_bytes()).ok()).unwrap_or_default();
    for name in names {
        let json = value(name).cloned().or_else(|| Some(rest.get(name)?.get().to_owned()));
        members.extend(json.map(|json| (name.into(), json.into())));
    }
}
