//! Decides, when a PostgreSQL source starts, what becomes of the rows that sinks already have from
//! an earlier *capture* of a table. There was such a capture if another pipeline wrote the table's
//! events to the same topic, or if this pipeline wrote them to another topic. The module does no
//! I/O.

use super::position::{Position, PublishedTable};
use crate::captures::CaptureHistory;
use crate::error::Error;
use crate::postgres::catalog::Table;
use crate::settings::Settings;

/// The setting `earlier_rows`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlierRows {
    /// Sinks drop the earlier rows, and get a new snapshot of the table.
    Replace,
    /// Sinks keep the earlier rows beside the new ones.
    Keep,
}

impl EarlierRows {
    pub(super) fn parse(settings: &mut Settings) -> Result<Option<Self>, Error> {
        settings.choice("earlier_rows", &[("replace", Self::Replace), ("keep", Self::Keep)])
    }
}

/// Changes `position`, the source's stored progress, so that each table whose earlier events must
/// be replaced gets a truncate event and a new snapshot. `histories` tells for each table who has
/// written it to the topic. Returns the tables whose earlier pipeline and topic were both deleted.
pub(super) fn plan(
    position: &mut Position,
    tables: &[Table],
    histories: Vec<CaptureHistory>,
    choice: Option<EarlierRows>,
) -> Result<Vec<String>, Error> {
    let mut tables_of_deleted_topics = Vec::new();
    for (table, history) in std::iter::zip(tables, histories) {
        let label = table.label();
        if position.known.contains_key(&label) {
            if history == CaptureHistory::OtherTopic {
                position.reset(table.oid);
            }
            continue;
        }
        let replaces = match (&history, choice) {
            (CaptureHistory::CompetingWriter(other), None) => {
                return Err(Error::Fatal(format!(
                    "pipeline {other} also captures a table {label} in the same topic; if this \
                     pipeline takes its place, set earlier_rows = \"replace\" in [source], so that \
                     sinks lose its rows; to keep the rows of both, set earlier_rows = \"keep\""
                )));
            }
            (CaptureHistory::Predecessor { .. }, None) | (_, Some(EarlierRows::Replace)) => true,
            (CaptureHistory::SameSource | CaptureHistory::OtherTopic, None)
            | (_, Some(EarlierRows::Keep)) => false,
        };
        if replaces {
            // The table is entered as already known, because the snapshot of a known table begins
            // with a truncate event.
            position.known.insert(label.clone(), PublishedTable::default());
            tables_of_deleted_topics.extend(
                (history == CaptureHistory::Predecessor { is_topic_deleted: true })
                    .then_some(label),
            );
        }
    }
    Ok(tables_of_deleted_topics)
}
