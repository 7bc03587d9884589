//! The state that the PostgreSQL source's snapshot and replication stream share, and how both
//! describe a table to sinks.
//!
//! A table is *stale* if an alteration has made its published rows wrong, so that it must be
//! *copied* again from a new snapshot. A `label` is a table's name as `schema.table`.

use super::alterations::OnAlter;
use super::definition::Definition;
use super::digest::Salt;
use super::events::{Identity, Layout};
use super::position::{Lsn, Position};
use super::subjects::Subjects;
use crate::columns::{Description, Neighbour};
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::postgres::catalog::Table;
use crate::postgres::database::{Connection, OrCannot};
use pg_walstream::ColumnInfo;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_postgres::types::PgLsn;

/// The most times that the source reads the catalog until it shows the columns that the replication
/// stream has announced for a table. The catalog can lag, because a commit is in the WAL before
/// other sessions can see its changes.
const CATALOG_ATTEMPTS: usize = 5;

pub(super) struct SourceContext {
    pub(super) connection: Arc<Connection>,
    /// The fields that all events of the pipeline share.
    pub(super) identity: Identity,
    /// The salt of the hashes by which rows are remembered without their values.
    pub(super) salt: Salt,
    pub(super) tables: Vec<Table>,
    /// The OIDs of the ordinary tables that are published because their whole schema or database
    /// is. `SET UNLOGGED` takes such a table out of the publication, and only its data file shows
    /// that. The source therefore watches that file, as it does for a partition.
    pub(super) implicitly_published: Vec<u32>,
    /// The names of all tables if they share one topic. It is empty if each table has its own
    /// topic.
    pub(super) sharing_topic: Vec<String>,
    /// Whether a tombstone follows each delete event.
    pub(super) tombstones: bool,
    /// What to do when an alteration has made a table stale.
    pub(super) on_alter: OnAlter,
    /// Whether sinks keep the rows of a detached partition, from the setting `detached_rows`. It is
    /// `None` until the user has chosen.
    pub(super) keeps_detached_rows: Option<bool>,
    /// The tables whose earlier rows were published by a deleted pipeline, in a deleted topic.
    pub(super) tables_of_deleted_topics: Vec<String>,
    /// Registers the tables' schemas in the schema registry. It is `None` if the source uses none.
    pub(super) subjects: Option<Subjects>,
    /// Whether a jq program transforms the events, which then need not have the table's columns.
    pub(super) transforms: bool,
}

impl SourceContext {
    pub(super) fn table(&self, oid: u32) -> &Table {
        let table = self.tables.iter().find(|table| table.oid == oid);
        table.expect("invariant: the position names only the source's tables")
    }

    /// Whether the source must watch the table's data files, because the WAL may omit changes to
    /// it, such as a truncated partition or a period without logging.
    pub(super) fn examines_files(&self, table: &Table) -> bool {
        table.is_partitioned || self.implicitly_published.contains(&table.oid)
    }

    /// The definitions of those tables that exist, by OID.
    pub(super) async fn definitions(
        &self,
        oids: &[u32],
    ) -> Result<BTreeMap<u32, Definition>, Error> {
        Definition::load(&self.connection, oids, &self.implicitly_published).await
    }

    /// Compares the published tables with the catalog. Returns why some have become stale.
    pub(super) async fn compare_with_catalog(
        &self,
        position: &mut Position,
    ) -> Result<Vec<String>, Error> {
        let horizon = self.horizon().await?;
        let mut oids: Vec<u32> = self.tables.iter().map(|table| table.oid).collect();
        oids.retain(|oid| position.has_started(*oid));
        let definitions = self.definitions(&oids).await?;
        oids.retain(|oid| position.alterations.definition(&self.table(*oid).label()).is_none());
        let mut altered = BTreeMap::new();
        if !oids.is_empty() {
            altered = Definition::recently_altered(&self.connection, &position.slot, &oids).await?;
        }
        let mut causes = Vec::new();
        for (oid, now) in &definitions {
            let label = self.table(*oid).label();
            causes.extend(if oids.contains(oid) {
                let column = altered.get(oid).map(String::as_str);
                position.alterations.adopt_without_definition(&label, now, column, self.on_alter)?
            } else {
                position.alterations.compare_with_catalog(
                    &label,
                    now,
                    position.horizon,
                    self.on_alter,
                )?
            });
        }
        position.horizon = horizon;
        Ok(causes)
    }

    /// How far the server has flushed its WAL.
    pub(super) async fn wal_end(&self) -> Result<Lsn, tokio_postgres::Error> {
        let row = self.connection.query_one("SELECT pg_current_wal_flush_lsn()", &[]).await?;
        Ok(Lsn(row.get::<_, PgLsn>(0).into()))
    }

    /// Returns the id of the oldest running transaction, or `None` if no table's files are
    /// examined.
    async fn horizon(&self) -> Result<Option<u32>, Error> {
        const QUERY: &str = "SELECT pg_snapshot_xmin(pg_current_snapshot())::xid::text::oid";
        if !self.tables.iter().any(|table| self.examines_files(table)) {
            return Ok(None);
        }
        let row = self.connection.query_one(QUERY, &[]).await;
        Ok(row.or_cannot("read the oldest running transaction")?.get(0))
    }

    /// Compares a table with the catalog, and with the columns that the stream has `sent` for its
    /// next changes. Returns the cause if it has become stale.
    pub(super) async fn compare_with_stream(
        &self,
        position: &mut Position,
        oid: u32,
        sent: &[ColumnInfo],
        has_full_identity: bool,
    ) -> Result<Option<String>, Error> {
        let label = self.table(oid).label();
        let alterations = &mut position.alterations;
        for attempt in 0..CATALOG_ATTEMPTS {
            if alterations.is_stale(&label) {
                return Ok(None);
            }
            if attempt > 0 {
                tokio::time::sleep(limits::CATALOG_PAUSE).await;
            }
            let Some(now) = self.definitions(&[oid]).await?.remove(&oid) else {
                break;
            };
            let cause =
                alterations.compare_with_catalog(&label, &now, position.horizon, self.on_alter)?;
            if cause.is_some() || now.mismatch(sent, has_full_identity).is_none() {
                return Ok(cause);
            }
        }
        alterations.compare_with_stream(&label, sent, has_full_identity, self.on_alter)
    }

    /// Sets up `layout` so that the events of the table `label` have their schema id, and the
    /// headers that tell sinks of its alterations. `is_copy` tells that the events are the rows of
    /// a snapshot.
    pub(super) async fn describe(
        &self,
        layout: &mut Layout,
        label: &str,
        table: Description,
        position: &Position,
        is_copy: bool,
    ) -> Result<(), Error> {
        if let Some(subjects) = &self.subjects {
            layout.set_schema(subjects.register(label, &table).await?);
        }
        if position.alterations.is_stale(label) {
            layout.supersede();
            return Ok(());
        }
        let unreported = position.alterations.unreported_former_names(label, &table);
        if let Some(history) = position.alterations.history(label) {
            layout.set_alteration(history, (!self.transforms).then_some(table), is_copy);
        }
        layout.set_ignored_gone_columns(unreported);
        Ok(())
    }

    /// Returns the header for truncate events of the table `label`. The header names another table
    /// of the same topic, so that sinks can find all of the topic's tables. `all_copied` tells that
    /// the snapshot covers all the source's tables.
    pub(super) fn neighbour(&self, label: &str, all_copied: bool) -> Option<Neighbour> {
        Neighbour::among(&self.sharing_topic, label, all_copied)
    }
}
