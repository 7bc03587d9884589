//! Turns a sequence of changes into a few statements with the same outcome.
//!
//! Changes to one key are merged. Then come truncations, deletes and writes, each as one statement
//! for each table and set of columns. Every parameter is a text array with one element for each row.

use super::changes::{Action, Cell, Change};
use crate::connect::postgres::catalog::{Table, list, quote};
use std::collections::HashMap;

/// A statement with its parameters.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step<'a> {
    pub(super) sql: String,
    pub(super) parameters: Vec<Vec<Option<&'a str>>>,
}

/// The net effect on one row.
struct Effect<'a> {
    table: usize,
    /// The change that deletes the existing row first.
    deleted_by: Option<&'a Change<'a>>,
    written: Option<(Action, Vec<&'a Cell<'a>>)>,
}

/// The statements for `changes`.
pub(super) fn steps<'a>(tables: &[Table], changes: &'a [Change<'a>]) -> Vec<Step<'a>> {
    let mut truncated = Vec::new();
    let mut effects: Vec<Effect<'a>> = Vec::new();
    let mut by_key: HashMap<(usize, Vec<Option<&str>>), usize> = HashMap::new();
    for change in changes {
        let (table, cells) = (change.table, &change.cells);
        let untouched = Effect { table, deleted_by: None, written: None };
        match change.action {
            Action::Truncate => {
                for effect in effects.iter_mut().filter(|effect| effect.table == table) {
                    (effect.deleted_by, effect.written) = (None, None);
                }
                truncated.push(table);
            }
            Action::Insert => {
                let written = Some((Action::Insert, cells.iter().collect()));
                effects.push(Effect { written, ..untouched });
            }
            Action::Upsert | Action::Delete => {
                let key = tables[table].key.iter().map(|&column| cells[column].text()).collect();
                let index = *by_key.entry((table, key)).or_insert_with(|| {
                    effects.push(untouched);
                    effects.len() - 1
                });
                let effect = &mut effects[index];
                if change.action == Action::Delete {
                    (effect.deleted_by, effect.written) = (Some(change), None);
                } else if let Some((_, row)) = &mut effect.written {
                    let given = row.iter_mut().zip(cells).filter(|(_, new)| **new != Cell::Absent);
                    given.for_each(|(old, new)| *old = new);
                } else {
                    effect.written = Some((Action::Upsert, cells.iter().collect()));
                }
            }
        }
    }
    truncated.sort_unstable();
    truncated.dedup();
    let mut groups = Groups { tables, indexes: HashMap::new(), steps: Vec::new() };
    for table in truncated {
        groups.add(table, Action::Truncate, Vec::new(), |_| None);
    }
    for change in effects.iter().filter_map(|effect| effect.deleted_by) {
        let key = tables[change.table].key.clone();
        groups.add(change.table, Action::Delete, key, |column| change.cells[column].text());
    }
    for effect in &effects {
        if let Some((action, row)) = &effect.written {
            let given = (0..row.len()).filter(|&column| *row[column] != Cell::Absent).collect();
            groups.add(effect.table, *action, given, |column| row[column].text());
        }
    }
    groups.steps
}

/// Collects rows by statement, in the order of their first row.
struct Groups<'a, 't> {
    tables: &'t [Table],
    indexes: HashMap<(usize, Action, Vec<usize>), usize>,
    steps: Vec<Step<'a>>,
}

impl<'a> Groups<'a, '_> {
    fn add(
        &mut self,
        table: usize,
        action: Action,
        columns: Vec<usize>,
        value: impl Fn(usize) -> Option<&'a str>,
    ) {
        let group = (table, action, columns);
        // A statement without parameters handles one row.
        let known = self.indexes.get(&group).copied().filter(|_| !group.2.is_empty());
        let index = known.unwrap_or_else(|| {
            let sql = statement(&self.tables[table], action, &group.2);
            self.steps.push(Step { sql, parameters: vec![Vec::new(); group.2.len()] });
            self.indexes.insert(group.clone(), self.steps.len() - 1);
            self.steps.len() - 1
        });
        for (parameter, column) in self.steps[index].parameters.iter_mut().zip(group.2) {
            parameter.push(value(column));
        }
    }
}

fn statement(table: &Table, action: Action, columns: &[usize]) -> String {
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
    let (target, only) = (table.sql(), table.only_sql());
    let names = list(columns.iter().map(name));
    let insert = format!("INSERT INTO {target} ({names}) OVERRIDING SYSTEM VALUE");
    let updated: Vec<&usize> = columns
        .iter()
        .filter(|column| !table.key.contains(column) && !table.columns[**column].is_identity)
        .collect();
    let is_complete = (table.columns.iter().enumerate())
        .all(|(index, column)| !column.is_required || columns.contains(&index));
    match action {
        // TRUNCATE would need another privilege, and would hide the rows from older snapshots.
        Action::Truncate => format!("DELETE FROM {only}"),
        Action::Delete => {
            format!("DELETE FROM {only} AS target USING (SELECT {given}) given WHERE {matches}")
        }
        Action::Insert if columns.is_empty() => format!("INSERT INTO {target} DEFAULT VALUES"),
        Action::Insert => format!("{insert} SELECT {given}"),
        Action::Upsert if is_complete => {
            let set =
                list(updated.iter().map(|column| format!("{0} = excluded.{0}", name(column))));
            let resolution =
                if set.is_empty() { "NOTHING".into() } else { format!("UPDATE SET {set}") };
            format!("{insert} SELECT {given} ON CONFLICT ({}) DO {resolution}", table.key_sql())
        }
        // ON CONFLICT would reject the omitted NOT NULL column even if the row exists.
        Action::Upsert => {
            let set =
                list(updated.iter().map(|column| format!("{} = given.c{column}", name(column))));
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
