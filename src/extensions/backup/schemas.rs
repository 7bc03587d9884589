//! Saving and restoring the schema registry, with its ids.
//!
//! Entries are the registry's own export format, and are opaque here.

use super::{Error, Session};
use crate::limits::REQUEST_BYTES;
use purlin_records::schema_client::{self as schemas, Registry};
use serde_json::Value;

/// The most registry entries that one import request carries.
const SCHEMA_ENTRIES_PER_REQUEST: usize = 1_000;

/// A backup with schemas lists this name in its manifest's `requires`. That list has the features
/// that a release of Purlin must know to restore the backup.
pub(super) const EXTENSION: &str = "schemas";

/// How many entries are versions of a subject.
pub(super) fn version_count(entries: &[Value]) -> usize {
    entries.iter().filter(|entry| entry.get("version").is_some()).count()
}

/// Adds the operator's next step to an error of the registry.
fn explain(error: schemas::Error) -> Error {
    let next = match error.code().map(|code| code / 100) {
        _ if error.is_retriable() => return Error::Interrupted(error.to_string()),
        Some(403) => "a principal with that right, or --without-schemas",
        _ => "a new cluster of this release, or --without-schemas",
    };
    Error::refused(format!("schemas: {error}"), next)
}

impl Session<'_> {
    /// Exports the registry. It runs after the records are copied, so that the export has every
    /// schema that they name.
    pub(super) async fn read_schemas(&self) -> Result<Vec<Value>, Error> {
        let registry = Registry::through(&self.cluster);
        let mut entries = Vec::new();
        let mut next = Some(0);
        while let Some(after) = next {
            let (page, following) = match registry.export(after).await {
                Err(schemas::Error::Absent) if after == 0 => break,
                exported => exported.map_err(explain)?,
            };
            entries.extend(page);
            next = following.filter(|following| *following > after);
        }
        Ok(entries)
    }

    /// Adds the entries that the target lacks. A dry run only looks for conflicts.
    pub(super) async fn import_schemas(
        &self,
        mut entries: &[Value],
        dry_run: bool,
    ) -> Result<(), Error> {
        let registry = Registry::through(&self.cluster);
        while !entries.is_empty() {
            let mut bytes = 0;
            let fitting = entries.iter().take(SCHEMA_ENTRIES_PER_REQUEST).take_while(|entry| {
                bytes += entry.to_string().len();
                bytes < REQUEST_BYTES / 2
            });
            let page;
            (page, entries) = entries.split_at(fitting.count().max(1));
            registry.import_entries(page, dry_run).await.map_err(explain)?;
        }
        Ok(())
    }
}
