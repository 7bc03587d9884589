//! Decides what becomes of the rows that sinks have from an earlier capture of a table. The module
//! does no I/O.

use super::position::{Known, Position};
use crate::captures::Past;
use crate::error::Error;
use crate::postgres::catalog::Table;
use crate::settings::Settings;

/// The setting `earlier_rows`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlierRows {
    Replace,
    Keep,
}

impl EarlierRows {
    pub(super) fn parse(settings: &mut Settings) -> Result<Option<Self>, Error> {
        settings.choice("earlier_rows", &[("replace", Self::Replace), ("keep", Self::Keep)])
    }
}

/// Plans a truncation and a new copy for each table whose earlier events must be replaced. Returns
/// the tables whose earlier pipeline and topic were both deleted.
pub(super) fn plan(
    position: &mut Position,
    tables: &[Table],
    pasts: Vec<Past>,
    choice: Option<EarlierRows>,
) -> Result<Vec<String>, Error> {
    let mut erased = Vec::new();
    for (table, past) in std::iter::zip(tables, pasts) {
        let label = table.label();
        if position.known.contains_key(&label) {
            if past == Past::Elsewhere {
                position.reset(table.oid);
            }
            continue;
        }
        let replaces = match (&past, choice) {
            (Past::CompetingWriter(other), None) => {
                return Err(Error::Fatal(format!(
                    "pipeline {other} also captures a table {label} in the same topic; if this \
                     pipeline takes its place, set earlier_rows = \"replace\" in [source], so that \
                     sinks lose its rows; to keep the rows of both, set earlier_rows = \"keep\""
                )));
            }
            (Past::Predecessor { .. }, None) | (_, Some(EarlierRows::Replace)) => true,
            (Past::Own | Past::Elsewhere, None) | (_, Some(EarlierRows::Keep)) => false,
        };
        if replaces {
            // The copy of a known table begins with a truncation.
            position.known.insert(label.clone(), Known::default());
            erased.extend((past == Past::Predecessor { is_erased: true }).then_some(label));
        }
    }
    Ok(erased)
}
