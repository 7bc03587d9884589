//! Writes and reads Iceberg's position delete files. Each of their rows marks one row of a data
//! file as deleted.

use super::{Cells, Codec, Error, FileWriter, Footer, Layout, Metrics};
use crate::types::{Field, Schema, Type};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The id of the column `file_path`.
pub(crate) const DELETED_PATH_ID: i32 = i32::MAX - 101;
/// The id of the column `pos`.
const DELETED_POSITION_ID: i32 = i32::MAX - 102;

fn columns() -> [Field; 2] {
    [
        Field::required(DELETED_PATH_ID, "file_path", Type::String),
        Field::required(DELETED_POSITION_ID, "pos", Type::Long),
    ]
}

/// Writes a position delete file. Each entry has the URL of a data file, and the positions to
/// delete from it, in any order.
pub(crate) fn write_position_deletes(
    deletes: &[(&str, &[u64])],
    codec: Codec,
) -> Result<(Bytes, Metrics), Error> {
    let mut by_path: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (path, positions) in deletes.iter().filter(|(_, positions)| !positions.is_empty()) {
        by_path.entry((*path).to_owned()).or_default().extend_from_slice(positions);
    }
    sort(&mut by_path);
    let layout = Layout::new(&Schema { fields: columns().into(), ..Schema::default() })
        .expect("invariant: the columns are primitive");
    let mut writer = FileWriter::new(&layout, codec);
    let mut row = Cells::default();
    for (path, positions) in &by_path {
        for position in positions {
            row.clear();
            row.push(0, &layout.leaves()[0], 0, path.as_bytes());
            row.push(1, &layout.leaves()[1], 0, &position.to_le_bytes());
            if !writer.has_capacity(row.bytes().len()) {
                writer.end_row_group()?;
            }
            writer.push(row.bytes(), 1);
        }
    }
    let (bytes, mut metrics) = writer.finish()?;
    // Readers match a delete file to its data files by these bounds, so they are not shortened.
    if let Some(paths) =
        metrics.columns.iter_mut().find(|column| column.field_id == DELETED_PATH_ID)
    {
        paths.lower = by_path.keys().next().map(|path| path.clone().into_bytes());
        paths.upper = by_path.keys().next_back().map(|path| path.clone().into_bytes());
    }
    Ok((bytes, metrics))
}

/// The ascending positions that a file deletes, by the URL of their data file.
pub(crate) fn read_position_deletes(file: &Bytes) -> Result<BTreeMap<String, Vec<u64>>, Error> {
    let footer = Footer::parse(file)?;
    let malformed = || Error::corrupt("a position delete lacks its file_path or pos");
    let mut by_path: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for group in 0..footer.row_groups() {
        let [paths, positions] = columns().map(|field| {
            let leaf = footer.leaves_of(&field).next().ok_or_else(malformed)?;
            footer.column_within(group, leaf, file, 0)
        });
        for (path, position) in paths?.cells().zip(positions?.cells()) {
            let path =
                path.value.and_then(|bytes| str::from_utf8(bytes).ok()).ok_or_else(malformed)?;
            let position =
                position.value.and_then(|bytes| bytes.try_into().ok()).ok_or_else(malformed)?;
            let position = u64::from_le_bytes(position);
            match by_path.get_mut(path) {
                Some(positions) => positions.push(position),
                None => _ = by_path.insert(path.to_owned(), vec![position]),
            }
        }
    }
    sort(&mut by_path);
    Ok(by_path)
}

fn sort(by_path: &mut BTreeMap<String, Vec<u64>>) {
    for positions in by_path.values_mut() {
        positions.sort_unstable();
        positions.dedup();
    }
}
