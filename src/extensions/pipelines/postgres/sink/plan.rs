//! Turns a sequence of changes into a few SQL statements with the same outcome, for the PostgreSQL
//! sink.
//!
//! Changes to one key are merged. Then come truncations, deletes and writes, each as one statement
//! for each table and set of columns. Every parameter is a text array with one element for each
//! row.
//!
//! If foreign keys change rows, as with `ON DELETE CASCADE`, that reordering would give another
//! outcome. Only neighbouring changes of one kind to one table are then merged.
//!
//! An update sets neither the key nor an identity column. So queries after the writes look for rows
//! whose identity column differs from the change, or whose key has another *spelling*: an equal
//! value with different text, such as 1.00 for 1.0.

use super::changes::{Action, Cell, Change};
use crate::postgres::catalog::{Table, list, quote};
use purlin_base::ordered::SortDyn as _;
use std::collections::HashMap;

/// A statement with its parameters.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step<'a> {
    pub(super) sql: String,
    /// One text array for each parameter of `sql`. `None` stands for NULL.
    pub(super) parameters: Vec<Vec<Option<&'a str>>>,
    operation: Operation,
}

/// How a table's rows contradict a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Conflict {
    /// A row that must exist does not.
    MissingRow,
    /// The row has another value in a `GENERATED ALWAYS AS IDENTITY` column outside the key.
    Identity,
    /// The row's key is equal, but spelled differently.
    Spelling,
}

impl Step<'_> {
    /// Returns the conflict that the number of affected rows reveals, if any.
    pub(super) fn conflict(&self, affected: u64) -> Option<Conflict> {
        let given = self.parameters.first().map_or(0, Vec::len) as u64;
        match self.operation {
            Operation::Update | Operation::DeleteEqualRow if affected < given => {
                Some(Conflict::MissingRow)
            }
            Operation::FindOtherIdentity if affected > 0 => Some(Conflict::Identity),
            Operation::FindOtherSpelling if affected > 0 => Some(Conflict::Spelling),
            _ => None,
        }
    }
}

/// What a statement does with its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operation {
    Insert,
    Upsert,
    /// Like `Upsert`, for rows that must exist.
    Update,
    Delete,
    /// For each given row, deletes one stored row that has the same values. That row must exist.
    DeleteEqualRow,
    /// Like `Delete`, for rows whose keys have the same spelling.
    DeleteSameSpelling,
    /// Selects the rows that have other values in the given identity columns.
    FindOtherIdentity,
    /// Selects the rows whose keys have another spelling.
    FindOtherSpelling,
}

/// The net effect on one row.
struct Effect<'a> {
    /// The table's index in `tables`.
    table: usize,
    /// How the existing row is deleted before any write, and the cells that identify it.
    deleted: Option<(Operation, &'a [Cell<'a>])>,
    /// The row that is written after any deletion, and how.
    written: Option<(Operation, Vec<&'a Cell<'a>>)>,
    /// Whether the stored key must have the same spelling as the change's key.
    needs_same_key_text: bool,
}

/// A table's index, and the texts of a key or a row.
type RowLookupKey<'a> = (usize, Vec<Option<&'a str>>);

/// Returns the statements for `changes`. With `keeps_order`, only neighbouring changes of one kind
/// are merged. A truncation deletes the rows that meet the SQL `truncate_condition`.
pub(super) fn steps<'a>(
    tables: &[Table],
    changes: &'a [Change<'a>],
    keeps_order: bool,
    truncate_condition: &str,
) -> Vec<Step<'a>> {
    let are_alike = |a: &Change<'_>, b: &Change<'_>| {
        a.action == b.action && (a.table == b.table || a.action == Action::Truncate)
    };
    let may_merge = |a: &Change<'_>, b: &Change<'_>| {
        a.action != Action::Move && b.action != Action::Move && (!keeps_order || are_alike(a, b))
    };
    changes
        .chunk_by(may_merge)
        .flat_map(|run| merged_steps(tables, run, truncate_condition))
        .collect()
}

/// Merges `changes` into one effect for each row, and returns the statements for those effects. A
/// truncation deletes the rows that meet the SQL `condition`.
fn merged_steps<'a>(tables: &[Table], changes: &'a [Change<'a>], condition: &str) -> Vec<Step<'a>> {
    let mut builder = StepBuilder { tables, indexes: HashMap::new(), steps: Vec::new() };
    let mut truncated = Vec::new();
    let mut effects: Vec<Effect<'a>> = Vec::new();
    let mut by_key: HashMap<RowLookupKey<'a>, usize> = HashMap::new();
    // The inserted rows that a later change may remove again.
    let mut by_row: HashMap<RowLookupKey<'a>, Vec<usize>> = HashMap::new();
    let has_removals = changes.iter().any(|change| change.action == Action::Replace);
    for change in changes {
        let table = change.table;
        let cells = &change.cells;
        let untouched =
            || Effect { table, deleted: None, written: None, needs_same_key_text: false };
        let row = |cells: &'a [Cell<'a>]| (table, Vec::from_iter(cells.iter().map(Cell::text)));
        match change.action {
            Action::Move => builder.steps.push(move_step(&tables[table], change)),
            Action::Truncate => {
                for effect in effects.iter_mut().filter(|effect| effect.table == table) {
                    (effect.deleted, effect.written) = (None, None);
                }
                by_row.retain(|(other, _), _| *other != table);
                truncated.push(table);
            }
            Action::Insert | Action::Replace => {
                if change.action == Action::Replace {
                    match by_row.get_mut(&row(&change.before)).and_then(Vec::pop) {
                        Some(inserted) => effects[inserted].written = None,
                        None => {
                            let deleted = Some((Operation::DeleteEqualRow, &change.before[..]));
                            effects.push(Effect { deleted, ..untouched() });
                        }
                    }
                }
                if change.action == Action::Insert || !cells.is_empty() {
                    if has_removals {
                        by_row.entry(row(cells)).or_default().push(effects.len());
                    }
                    let written = Some((Operation::Insert, cells.iter().collect()));
                    effects.push(Effect { written, ..untouched() });
                }
            }
            Action::Upsert | Action::Delete => {
                let key = tables[table].key.iter().map(|&column| cells[column].text()).collect();
                let index = *by_key.entry((table, key)).or_insert_with(|| {
                    effects.push(untouched());
                    effects.len() - 1
                });
                let effect = &mut effects[index];
                effect.needs_same_key_text |= change.needs_same_key_text;
                if change.action == Action::Delete {
                    let operation = if effect.needs_same_key_text {
                        Operation::DeleteSameSpelling
                    } else {
                        Operation::Delete
                    };
                    (effect.deleted, effect.written) = (Some((operation, &cells[..])), None);
                } else if let Some((_, row)) = &mut effect.written {
                    let given = row.iter_mut().zip(cells).filter(|(_, new)| **new != Cell::Absent);
                    given.for_each(|(old, new)| *old = new);
                } else {
                    let operation =
                        if change.needs_row { Operation::Update } else { Operation::Upsert };
                    effect.written = Some((operation, cells.iter().collect()));
                }
            }
        }
    }
    truncated.sort_dyn();
    truncated.dedup();
    builder.steps.extend(truncate_step(tables, &truncated, condition));
    for effect in &effects {
        if let Some((operation, row)) = effect.deleted {
            let columns = match operation {
                Operation::DeleteEqualRow => {
                    (0..row.len()).filter(|&column| row[column] != Cell::Absent).collect()
                }
                _ => tables[effect.table].key.clone(),
            };
            builder.add(effect.table, operation, columns, |column| row[column].text());
        }
    }
    // Looks for rows that a deletion has left because their key has another spelling. This precedes
    // the writes, which may legitimately add the key again in another spelling.
    for effect in &effects {
        if let Some((Operation::DeleteSameSpelling, row)) = effect.deleted {
            let key = tables[effect.table].key.clone();
            builder
                .add(effect.table, Operation::FindOtherSpelling, key, |column| row[column].text());
        }
    }
    // The statements so far are closed to new rows, so that the spelling searches after the writes
    // are not merged into the one above, which runs before the writes.
    builder.indexes.clear();
    for effect in &effects {
        if let Some((operation, row)) = &effect.written {
            let given = (0..row.len()).filter(|&column| *row[column] != Cell::Absent).collect();
            builder.add(effect.table, *operation, given, |column| row[column].text());
        }
    }
    effects.iter().for_each(|effect| builder.add_write_checks(effect));
    builder.steps
}

/// Deletes from all truncated tables in one statement, because PostgreSQL checks foreign keys at
/// the end of each statement, and the tables may refer to each other. TRUNCATE would need another
/// privilege, and a reader whose transaction began earlier would see the table as empty.
fn truncate_step<'a>(tables: &[Table], truncated: &[usize], condition: &str) -> Option<Step<'a>> {
    let delete =
        |table: &usize| format!("t{table} AS ({})", truncate_sql(&tables[*table], condition));
    let sql = format!("WITH {} SELECT", list(truncated.iter().map(delete)));
    (!truncated.is_empty()).then_some(Step {
        sql,
        parameters: Vec::new(),
        operation: Operation::Delete,
    })
}

pub(super) fn truncate_sql(table: &Table, condition: &str) -> String {
    format!("DELETE FROM {} WHERE ({condition}\n)", table.sql_without_inheritors())
}

/// Returns the statement that changes a row's key from the one in `before` to the one in `cells`.
fn move_step<'a>(table: &Table, change: &'a Change<'a>) -> Step<'a> {
    let key =
        |cells: &'a [Cell<'a>]| table.key.iter().map(|&column| cells[column].text()).collect();
    let given =
        |parameter: usize| table.key_from(|part| format!("(${parameter}::text[])[{}]", part + 1));
    let only = table.sql_without_inheritors();
    let columns = table.key_sql();
    let sql =
        format!("UPDATE {only} SET ({columns}) = ROW{} WHERE ({columns}) = {}", given(1), given(2));
    // Like an upsert, the statement succeeds even if the row does not exist.
    Step {
        sql,
        parameters: vec![key(&change.cells), key(&change.before)],
        operation: Operation::Upsert,
    }
}

/// Collects rows by statement, in the order of their first row.
struct StepBuilder<'a, 't> {
    tables: &'t [Table],
    /// The position in `steps` of the statement for each table, operation and list of columns.
    indexes: HashMap<(usize, Operation, Vec<usize>), usize>,
    steps: Vec<Step<'a>>,
}

impl<'a> StepBuilder<'a, '_> {
    /// Adds the queries that check what a write cannot set in an existing row: the key's spelling,
    /// and the identity columns.
    fn add_write_checks(&mut self, effect: &Effect<'a>) {
        let Some((Operation::Upsert | Operation::Update, row)) = &effect.written else { return };
        let table = &self.tables[effect.table];
        let value = |column: usize| row[column].text();
        if effect.needs_same_key_text {
            self.add(effect.table, Operation::FindOtherSpelling, table.key.clone(), value);
        }
        let mut columns =
            Vec::from_iter(table.identity_columns().filter(|&column| *row[column] != Cell::Absent));
        if !columns.is_empty() {
            columns.extend(&table.key);
            self.add(effect.table, Operation::FindOtherIdentity, columns, value);
        }
    }

    /// Adds one row to the statement for this table, operation and columns, which it creates if
    /// needed. `value` returns the row's text for a column.
    fn add(
        &mut self,
        table: usize,
        operation: Operation,
        columns: Vec<usize>,
        value: impl Fn(usize) -> Option<&'a str>,
    ) {
        let group = (table, operation, columns);
        // A row without columns gets its own statement, because no parameter array could tell how
        // many rows there are.
        let known = self.indexes.get(&group).copied().filter(|_| !group.2.is_empty());
        let index = known.unwrap_or_else(|| {
            self.steps.push(Step {
                sql: statement(&self.tables[table], operation, &group.2),
                parameters: vec![Vec::new(); group.2.len()],
                operation,
            });
            self.indexes.insert(group.clone(), self.steps.len() - 1);
            self.steps.len() - 1
        });
        for (parameter, column) in self.steps[index].parameters.iter_mut().zip(group.2) {
            parameter.push(value(column));
        }
    }
}

fn statement(table: &Table, operation: Operation, columns: &[usize]) -> String {
    let name = |column: &usize| quote(&table.columns[*column].name);
    let given = list(columns.iter().zip(1..).map(|(&column, parameter)| {
        let value = table.columns[column].cast(&format!("unnest(${parameter}::text[])"));
        format!("{value} AS c{column}")
    }));
    let matches: Vec<String> = table
        .key
        .iter()
        .map(|column| format!("target.{} = given.c{column}", name(column)))
        .collect();
    let matches = matches.join(" AND ");
    let target = table.sql();
    let only = table.sql_without_inheritors();
    let names = list(columns.iter().map(name));
    let insert = format!("INSERT INTO {target} ({names}) OVERRIDING SYSTEM VALUE");
    let updated: Vec<&usize> = columns
        .iter()
        .filter(|column| !table.key.contains(column) && !table.columns[**column].is_identity)
        .collect();
    let is_complete = (table.columns.iter().enumerate())
        .all(|(index, column)| !column.is_required || columns.contains(&index));
    let set = list(updated.iter().map(|column| format!("{} = given.c{column}", name(column))));
    let same_spelling = || {
        let spelled =
            table.key.iter().filter(|column| table.columns[**column].has_several_spellings());
        let is_same = |column: &usize| {
            format!("target.{}::text COLLATE \"C\" = given.c{column}::text", name(column))
        };
        Vec::from_iter(spelled.map(is_same)).join(" AND ")
    };
    let delete =
        || format!("DELETE FROM {only} AS target USING (SELECT {given}) given WHERE {matches}");
    let find = || format!("SELECT FROM {only} AS target, (SELECT {given}) given WHERE {matches}");
    match operation {
        Operation::Delete => delete(),
        Operation::DeleteSameSpelling => format!("{} AND {}", delete(), same_spelling()),
        Operation::FindOtherSpelling => format!("{} AND NOT ({})", find(), same_spelling()),
        Operation::FindOtherIdentity => {
            let differences = (table.identity_columns().filter(|column| columns.contains(column)))
                .map(|column| format!("target.{} IS DISTINCT FROM given.c{column}", name(&column)));
            format!("{} AND ({})", find(), Vec::from_iter(differences).join(" OR "))
        }
        // Rows compare as text: not every type has `=`, and equal values may be spelled
        // differently.
        Operation::DeleteEqualRow => format!(
            "WITH wanted AS (SELECT ROW(given.*)::text AS image, count(*) AS copies \
                FROM (SELECT {given}) given GROUP BY 1), \
             found AS (SELECT target.tableoid AS part, target.ctid AS place, wanted.copies, \
                    row_number() OVER (PARTITION BY wanted.image) AS copy \
                FROM {only} AS target JOIN wanted ON ROW({})::text = wanted.image) \
             DELETE FROM {only} AS target USING found \
             WHERE target.tableoid = found.part AND target.ctid = found.place \
                AND found.copy <= found.copies",
            list(columns.iter().map(|column| format!("target.{}", name(column))))
        ),
        Operation::Insert if columns.is_empty() => format!("INSERT INTO {target} DEFAULT VALUES"),
        Operation::Insert => format!("{insert} SELECT {given}"),
        Operation::Update if set.is_empty() => find(),
        Operation::Update => {
            format!("UPDATE {only} AS target SET {set} FROM (SELECT {given}) given WHERE {matches}")
        }
        Operation::Upsert if is_complete => {
            let set =
                list(updated.iter().map(|column| format!("{0} = excluded.{0}", name(column))));
            let resolution =
                if set.is_empty() { "NOTHING".into() } else { format!("UPDATE SET {set}") };
            format!("{insert} SELECT {given} ON CONFLICT ({}) DO {resolution}", table.key_sql())
        }
        // The change omits a NOT NULL column, so this is an UPDATE and a conditional INSERT. ON
        // CONFLICT would reject the missing value even if the row exists.
        Operation::Upsert => {
            let update = if set.is_empty() {
                String::new()
            } else {
                format!(
                    ", updated AS (UPDATE {only} AS target SET {set} FROM given WHERE {matches})"
                )
            };
            format!(
                "WITH given AS (SELECT {given}){update} {insert} SELECT * FROM given \
                 WHERE NOT EXISTS (SELECT FROM {only} AS target WHERE {matches})"
            )
        }
    }
}
