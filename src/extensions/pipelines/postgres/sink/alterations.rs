//! Stops the PostgreSQL sink if a target table still has columns or a key that its source table no
//! longer has, and says how to alter the target.
//!
//! After an `ALTER TABLE`, the source sends a truncate event and then all rows again. Those records
//! have an `Alteration` in a header, which describes the change.

use super::changes::{Cell, Change};
use crate::columns::Alteration;
use crate::error::Error;
use crate::events::Object;
use crate::postgres::catalog::{Table, list, quote};
use crate::postgres::database::OrCannot;
use crate::postgres::values::{Kind, numeric_precision_and_scale};
use crate::record::Record;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

/// A column of the sink's table.
struct Target {
    name: String,
    /// The column's type, as SQL spells it.
    kind: String,
    is_generated: bool,
}

/// How a table differs from its source, and the statements that make them equal.
#[derive(Default)]
struct Repair {
    /// The differences, in words.
    causes: Vec<String>,
    /// The clauses of `ALTER TABLE` that remove the differences.
    clauses: Vec<String>,
    /// Whether a clause could fail on the old rows, or erases their values.
    needs_empty_table: bool,
}

/// A record that reports an `ALTER TABLE` at the source, which the user has not yet repeated on the
/// target table.
pub(super) struct SchemaMismatch<'a> {
    /// The record's index among those that were checked.
    pub(super) index: usize,
    pub(super) table: &'a Table,
    /// Whether the record is the truncate event, rather than a row.
    is_truncation: bool,
    repair: Repair,
}

/// Finds the first record that reports an alteration which its target table lacks. `table_of` gives
/// the target table for a record's index. `transforms` is set if a jq filter changes the rows.
/// Truncate events are then not checked, because they describe the source's columns, and the filter
/// may output others.
pub(super) async fn check<'a>(
    client: &Client,
    records: &[Record],
    table_of: impl Fn(usize) -> Option<&'a Table>,
    transforms: bool,
) -> Result<Option<SchemaMismatch<'a>>, Error> {
    const QUERY: &str = "
        SELECT attname::text, format_type(atttypid, atttypmod), attgenerated <> '',
            (SELECT conname::text FROM pg_constraint WHERE conrelid = $1 AND contype = 'p')
        FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";
    for (index, alteration, row) in Alteration::among(records) {
        let is_certain = row.is_some() || (alteration.table.is_some() && !transforms);
        let Some(table) = table_of(index).filter(|_| is_certain) else { continue };
        let rows = client.query(QUERY, &[&table.oid]).await.or_cannot("read the catalog")?;
        let mut targets: Vec<Target> = (rows.iter())
            .map(|row| Target { name: row.get(0), kind: row.get(1), is_generated: row.get(2) })
            .collect();
        let mut key: Vec<String> = table.key_columns().map(|column| column.name.clone()).collect();
        let mut repair = Repair::default();
        repair.add_name_changes(&alteration, row.as_ref(), &mut targets, &mut key);
        repair.add_type_changes(&alteration, &targets);
        repair.add_key_change(&alteration, &key, rows.first().and_then(|row| row.get(3)));
        if !repair.causes.is_empty() {
            return Ok(Some(SchemaMismatch { index, table, is_truncation: row.is_none(), repair }));
        }
    }
    Ok(None)
}

impl Repair {
    /// Adds the clauses for renamed, dropped and new columns. It applies the renames to `targets`
    /// and `key`, and the drops to `targets`.
    fn add_name_changes(
        &mut self,
        alteration: &Alteration,
        row: Option<&Object<'_>>,
        targets: &mut Vec<Target>,
        key: &mut [String],
    ) {
        let written = targets.iter().filter(|target| !target.is_generated);
        let gone = alteration.gone_from(&Vec::from_iter(written.map(|target| &*target.name)));
        for (old, new) in gone {
            let index =
                targets.iter().position(|target| target.name == old && !target.is_generated);
            let Some(index) = index.filter(|_| row.is_none_or(|row| row.get(&old).is_none()))
            else {
                continue;
            };
            self.causes.push(match &new {
                Some(new) => format!("column {old} was renamed to {new}"),
                None => format!("column {old} is gone"),
            });
            match new.filter(|new| targets.iter().all(|target| target.name != *new)) {
                Some(new) => {
                    self.clauses.push(format!("RENAME {} TO {}", quote(&old), quote(&new)));
                    key.iter_mut()
                        .filter(|part| **part == old)
                        .for_each(|part| part.clone_from(&new));
                    targets[index].name = new;
                }
                None => {
                    self.clauses.push(format!("DROP {}", quote(&old)));
                    targets.remove(index);
                }
            }
        }
        for column in alteration.table.iter().flat_map(|table| &table.columns) {
            if targets.iter().all(|target| target.name != column.name) {
                self.causes.push(format!("there is a new column {}", column.name));
                self.clauses.push(format!("ADD {} {}", quote(&column.name), column.kind.postgres));
            }
        }
    }

    /// Adds the clauses for columns whose type has changed in the source. A target column is
    /// altered only if it still has one of the source's earlier types, which might round the new
    /// values. Any other type is the user's choice, and stays.
    fn add_type_changes(&mut self, alteration: &Alteration, targets: &[Target]) {
        let is_unbounded = |kind: &str| kind == "text" || kind == "character varying";
        let is_text = |kind: &str| kind == "text" || kind.starts_with("character varying");
        for Target { name, kind, .. } in targets.iter().filter(|target| !target.is_generated) {
            if let Some(retyping) = alteration.retyped.get(name)
                && retyping.from.iter().any(|old| old.postgres == *kind)
                && retyping.to.postgres != *kind
                && !(is_unbounded(kind) && is_text(&retyping.to.postgres))
            {
                let column = quote(name);
                let new = &retyping.to.postgres;
                self.causes.push(format!("column {name} is now {new}"));
                self.clauses.push(format!("ALTER {column} TYPE {new} USING {column}::text::{new}"));
                self.needs_empty_table = true;
            }
        }
    }

    /// Adds the clauses that give the target the source's primary key. `key` has the target's key
    /// columns, and `constraint` names its primary key constraint.
    fn add_key_change(
        &mut self,
        alteration: &Alteration,
        key: &[String],
        constraint: Option<&str>,
    ) {
        let Some(new) = alteration.table.as_ref().map(|table| &table.key) else { return };
        // Nothing changes if the keys are equal, or if the source has no key, since the target may
        // then have one of its own.
        if new.is_empty() || (new.len() == key.len() && new.iter().all(|part| key.contains(part))) {
            return;
        }
        self.causes.push(format!("the key is now ({})", new.join(", ")));
        // `IF EXISTS` is needed, because an earlier clause that drops a key column drops the
        // constraint too.
        self.clauses
            .extend(constraint.map(|name| format!("DROP CONSTRAINT IF EXISTS {}", quote(name))));
        self.clauses
            .push(format!("ADD PRIMARY KEY ({})", list(new.iter().map(|part| quote(part)))));
        self.needs_empty_table = true;
    }
}

impl SchemaMismatch<'_> {
    /// Returns the error with the SQL that repairs the table. `truncated` is the SQL condition for
    /// the rows that a truncation would delete anyway, which the repair may therefore delete first.
    pub(super) fn into_error(self, truncated: Option<&str>) -> Error {
        let Self { table, is_truncation, repair, .. } = self;
        let sql = table.sql();
        let delete = truncated.filter(|_| is_truncation && repair.needs_empty_table);
        let delete = delete.map(|condition| match condition {
            "true" => format!("DELETE FROM {sql}"),
            _ => format!("DELETE FROM {sql} WHERE {condition}"),
        });
        let alter = repair.clauses.iter().map(|clause| format!("ALTER TABLE {sql} {clause}"));
        Error::Fatal(format!(
            "the source of table {} was altered: {}; its rows follow again once you run: {};",
            table.label(),
            repair.causes.join(", and "),
            Vec::from_iter(delete.into_iter().chain(alter)).join("; ")
        ))
    }
}

/// Advice for a value that is too long or too large. The server's message does not name its column.
pub(super) fn narrow_column_advice(
    table: &Table,
    change: &Change<'_>,
    code: &SqlState,
) -> Option<String> {
    if ![SqlState::STRING_DATA_RIGHT_TRUNCATION, SqlState::NUMERIC_VALUE_OUT_OF_RANGE]
        .contains(code)
    {
        return None;
    }
    let (column, _) = std::iter::zip(&table.columns, &change.cells).find(|(column, cell)| {
        let (Cell::Text(text), Some(modifier)) = (cell, column.modifier) else {
            return false;
        };
        if column.format.kind == Kind::Decimal {
            let (precision, scale) = numeric_precision_and_scale(modifier);
            let whole = text.trim_start_matches(['-', '0']).bytes().take_while(u8::is_ascii_digit);
            return whole.count() as i64 > i64::from(precision - scale);
        }
        [Type::VARCHAR.oid(), Type::BPCHAR.oid()].contains(&column.type_oid)
            && text.chars().count() as i64 > i64::from(modifier - 4)
    })?;
    Some(format!("if the source has widened column {}, give it the same type here", column.name))
}
