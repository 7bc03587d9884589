//! The Iceberg catalog, which says which metadata of a table is current.

use super::metadata::{Metadata, Update};
use crate::types::{PartitionSpec, Schema};
use purlin_pipelines::Reply;
use serde_json::{Value, json};

/// The table property that says whether metadata files are deleted once they have left the table's
/// `metadata-log`.
pub(super) const PRUNE_PROPERTY: &str = "write.metadata.delete-after-commit.enabled";

/// A catalog's response to a commit.
pub(super) enum CommitOutcome {
    /// The commit was applied, and this is the table's new metadata.
    Accepted(Metadata),
    /// Another writer has committed since the metadata that this commit builds on was read.
    Raced,
    /// The catalog rejects the request as invalid, for this cause.
    Refused(String),
    /// The catalog has not applied the request, for a cause that may be temporary.
    Denied(String),
}

impl From<Option<Metadata>> for CommitOutcome {
    fn from(next: Option<Metadata>) -> Self {
        next.map_or(Self::Raced, Self::Accepted)
    }
}

pub(super) trait Catalog: Send + Sync {
    /// Loads the current metadata, or `None` if the table does not exist. `known` is an earlier
    /// version, whose snapshots need not be parsed again.
    fn load<'a>(&'a mut self, known: Option<&'a Metadata>) -> Reply<'a, Option<Metadata>>;

    /// Creates the table, after a load has found none. It also succeeds if another writer has
    /// created it since.
    fn create<'a>(&'a mut self, table: &'a NewTable) -> Reply<'a, ()>;

    /// Commits `updates` on condition that `base`, the metadata that the catalog returned last, is
    /// still current.
    fn commit<'a>(
        &'a mut self,
        base: &'a Metadata,
        updates: &'a [Update],
    ) -> Reply<'a, CommitOutcome>;

    /// The subdirectory of the table's `metadata` directory that holds manifests, with a leading
    /// slash. It is empty if they go directly into `metadata`.
    fn manifest_subdirectory(&self) -> &'static str {
        ""
    }

    /// Tests that two writers cannot both commit the same version. A catalog that is only files in
    /// a store needs this test, because it relies on the store's refusal to create a file twice.
    fn probe(&self) -> Reply<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Updates the hint file from which readers learn the newest metadata version, if this kind of
    /// catalog has one.
    fn publish(&mut self) -> Reply<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Deletes old metadata files.
    fn prune<'a>(&'a mut self, current: &'a Metadata) -> Reply<'a, ()>;
}

/// A table to create.
pub(super) struct NewTable {
    pub(super) schema: Schema,
    pub(super) spec: PartitionSpec,
    pub(super) properties: Value,
}

impl NewTable {
    /// The JSON of the table's first metadata file, which has no snapshots.
    pub(super) fn first_metadata(&self, uuid: &str, location: &str, now_ms: i64) -> String {
        let metadata = json!({
            "format-version": 2,
            "table-uuid": uuid,
            "location": location,
            "last-sequence-number": 0,
            "last-updated-ms": now_ms,
            "last-column-id": self.schema.highest_field_id(),
            "schemas": [self.schema.to_json()],
            "current-schema-id": self.schema.id,
            "partition-specs": [self.spec.to_json()],
            "default-spec-id": self.spec.id,
            "last-partition-id": self.spec.highest_field_id(),
            "sort-orders": [{ "order-id": 0, "fields": [] }],
            "default-sort-order-id": 0,
            "properties": self.properties,
            "current-snapshot-id": -1,
            "snapshots": [],
        });
        metadata.to_string()
    }
}
