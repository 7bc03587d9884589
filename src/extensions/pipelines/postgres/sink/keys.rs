//! Lets the PostgreSQL sink compare the records' Kafka keys with the primary keys of their rows. A
//! tombstone has only the Kafka key, so it deletes the right row only if the two agree.
//!
//! Equal keys may have different text (*spellings*), as `01` and `1` do. Only PostgreSQL can tell
//! whether two spellings are equal in the column's type, so the sink sends it such keys to compare.

use super::changes::{Action, Cell, Change, Decoder};
use super::is_data_error;
use crate::error::Error;
use crate::postgres::catalog::{Table, list};
use crate::postgres::database::OrCannot;
use crate::record::{KeyHistory, Record};
use tokio_postgres::Client;

/// The most keys of one table that are compared in one write. A sample is enough, because a single
/// mismatch proves that the Kafka keys are not the primary keys.
const COMPARED_MAX: usize = 100;

/// The index of a change, and the cells of a row, of which only the key columns are compared.
type IndexedRow<'a> = (usize, &'a [Cell<'a>]);

/// Sets [`Change::has_mismatched_record_key`] on each table's first row whose Kafka key is not its primary key.
/// Also gives a deletion and the rows with an equal key the same spelling, because changes are
/// later merged by their keys' text. No transaction may be open, because a failed comparison would
/// abort it.
pub(super) async fn compare<'a>(
    client: &Client,
    decoder: &Decoder,
    changes: &mut [Change<'a>],
    records: &'a [Record],
) -> Result<(), Error> {
    for (target, table) in decoder.tables.iter().enumerate() {
        let of = |action: Action| {
            let all = changes.iter().enumerate();
            all.filter(move |(_, change)| change.table == target && change.action == action)
        };
        let with_other_key = |(index, change): (usize, &Change<'a>)| {
            let key_cells = decoder.row_for_key(table, &records[change.record])?;
            table
                .key
                .iter()
                .any(|column| key_cells[*column] != change.cells[*column])
                .then_some((index, key_cells))
        };
        let differing =
            Vec::from_iter(of(Action::Upsert).filter_map(with_other_key).take(COMPARED_MAX));
        // A key is mapped if the transform's `tombstone_key` program has produced it.
        let is_mapped = |(_, change): (usize, &Change<'a>)| {
            records[change.record].key_history == KeyHistory::Mapped
        };
        if differing.is_empty() && !of(Action::Delete).any(is_mapped) {
            continue;
        }
        let key_cells =
            Vec::from_iter(differing.iter().map(|(index, key_cells)| (*index, &key_cells[..])));
        let row_cells =
            Vec::from_iter(key_cells.iter().map(|(index, _)| (*index, &changes[*index].cells[..])));
        let unequal =
            join(client, table, [&key_cells, &row_cells], "a.place = b.place AND a.key <> b.key");
        let unequal = unequal.await?;
        let [deletions, rows] = [Action::Delete, Action::Upsert].map(|action| {
            Vec::from_iter(of(action).map(|(index, change)| (index, &change.cells[..])))
        });
        // Without a deletion, the spellings need not be unified. The server refuses a statement
        // that writes one key in two spellings, and the sink then sends those rows separately.
        let all =
            if deletions.is_empty() { deletions } else { [&deletions[..], &rows[..]].concat() };
        let equal = join(client, table, [&all, &rows], "a.key = b.key").await?;
        if let Some((index, _)) = unequal.first() {
            changes[*index].has_mismatched_record_key = true;
        }
        for (change, row) in equal {
            for &column in &table.key {
                changes[change].cells[column] = changes[row].cells[column].clone();
            }
        }
    }
    Ok(())
}

/// Joins the two lists in `sides`, which the SQL `condition` calls `a` and `b`, on the server. Each
/// row of `a` is paired with the earliest matching row of `b`, and the pairs are returned as
/// indexes of changes. The condition can use the columns `key` and `place`, the row's ordinal. A
/// key that is invalid for its column's type makes the result empty instead of an error, because a
/// tombstone with that key is rejected as a bad record anyway.
async fn join(
    client: &Client,
    table: &Table,
    sides: [&[IndexedRow<'_>]; 2],
    condition: &str,
) -> Result<Vec<(usize, usize)>, Error> {
    if sides.iter().any(|side| side.is_empty()) {
        return Ok(Vec::new());
    }
    let mut parameters: Vec<Vec<Option<&str>>> = Vec::new();
    for side in sides {
        let texts = |column: &usize| side.iter().map(|(_, row)| row[*column].text()).collect();
        parameters.extend(table.key.iter().map(texts));
    }
    let parts = table.key.len();
    let [a, b] = [0, parts].map(|skipped| {
        let arrays = list((1..=parts).map(|part| format!("${}::text[]", skipped + part)));
        let names = list((0..parts).map(|part| format!("c{part}")));
        let key = table.key_from(|part| format!("c{part}"));
        format!("SELECT {key} AS key, place FROM unnest({arrays}) WITH ORDINALITY AS given ({names}, place)")
    });
    let query = format!(
        "SELECT a.place, min(b.place) FROM ({a}) a JOIN ({b}) b ON {condition} GROUP BY 1 ORDER BY 1"
    );
    let parameters: Vec<_> = parameters.iter().map(|array| array as _).collect();
    match client.query(&query, &parameters).await {
        Err(error) if error.code().is_some_and(is_data_error) => Ok(Vec::new()),
        pairs => {
            let index = |side: usize, ordinal: i64| sides[side][ordinal as usize - 1].0;
            let pairs = pairs.or_cannot("compare keys")?;
            Ok(pairs.iter().map(|pair| (index(0, pair.get(0)), index(1, pair.get(1)))).collect())
        }
    }
}
