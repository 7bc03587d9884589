//! Settles the [`Doubts`] about partitions by reading their rows.

use super::doubts::{Changes, Doubts, Rewrite};
use super::position::{Lsn, Position};
use super::provenance::{Link, older_than, written_by};
use super::scope::Scope;
use super::writers::{Writers, checksum, precedes};
use crate::connect::error::Error;
use crate::connect::postgres::catalog::{Table, list, quote};
use crate::connect::postgres::database::{Database, OrCannot};
use crate::limits::postgres as limits;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::PgLsn;
use tokio_postgres::{Client, SimpleQueryMessage};

#[derive(Default)]
pub(super) struct Probe {
    /// The doubts that wait for the stream, by the OID of their table.
    round: Vec<(u32, Doubts)>,
    /// Up to here, the WAL may have a truncation of the whole table that explains them.
    end: Lsn,
    /// The transactions that had not ended by then.
    pending: Pending,
    /// The tables in which the last round has found a fault. A change that the stream had yet to bring
    /// may explain it, so only the next round decides.
    suspects: Vec<u32>,
    /// When a partition that was locked is tried again.
    retry_at: Option<Instant>,
}

#[derive(Default)]
struct Pending {
    running: Vec<u32>,
    /// The first that had not begun.
    next: u32,
}

impl Pending {
    /// An SQL condition for the rows of other transactions, and for those of savepoints in the running ones.
    fn others(&self) -> String {
        format!("{} AND NOT {}", older_than(self.next), written_by(&self.running))
    }
}

impl Probe {
    /// Examines the doubts that are due. Returns the cause if a table has become stale.
    pub(super) async fn step(
        &mut self,
        database: &Database,
        scope: &Scope,
        position: &mut Position,
    ) -> Result<Option<String>, Error> {
        if self.round.is_empty() {
            self.round.extend(open_doubts(scope, position).map(|(oid, it)| (oid, it.clone())));
            if self.round.is_empty() {
                return Ok(None);
            }
            const QUERY: &str = "
                SELECT ARRAY(SELECT pg_snapshot_xip(now)::xid::text::oid), pg_snapshot_xmax(now)::xid::text::oid,
                    pg_current_wal_flush_lsn()
                FROM pg_current_snapshot() now";
            let row = scope.connection.query_one(QUERY, &[]).await;
            let row = row.or_cannot("read the end of the WAL")?;
            self.pending = Pending { running: row.get(0), next: row.get(1) };
            self.end = Lsn(row.get::<_, PgLsn>(2).into());
        }
        if position.lsn < Some(self.end) || self.retry_at.is_some_and(|at| Instant::now() < at) {
            return Ok(None);
        }
        let connection = database.connect().await?;
        // The stream waits meanwhile, and a rewrite may hold its lock for hours.
        let setting = format!("SET lock_timeout = {}", limits::PROBE_LOCK_TIMEOUT.as_millis());
        connection.batch_execute(&setting).await.or_cannot("limit the wait for locks")?;
        let suspects = std::mem::take(&mut self.suspects);
        for (oid, doubts) in std::mem::take(&mut self.round) {
            let table = scope.table(oid);
            let label = table.label();
            let now = position.alterations.doubts(&label);
            let Some(now) = now.filter(|now| !now.was_truncated_since(&doubts)) else { continue };
            let rows = Rows { client: &connection, table, doubts: now, pending: &self.pending };
            let fault = match rows.fault(doubts.open()).await {
                Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                    self.retry_at = Some(Instant::now() + limits::MONITOR_INTERVAL);
                    continue;
                }
                fault => fault.or_cannot(&format!("read a partition of table {label}"))?,
            };
            if fault.is_some() && !suspects.contains(&oid) {
                self.suspects.push(oid);
                continue;
            }
            let cause =
                position.alterations.settle(&label, doubts.open(), fault, scope.on_alter)?;
            if cause.is_some() {
                return Ok(cause);
            }
        }
        Ok(None)
    }
}

/// With the OID of each table.
pub(super) fn open_doubts<'a>(
    scope: &'a Scope,
    position: &'a Position,
) -> impl Iterator<Item = (u32, &'a Doubts)> {
    let tables =
        scope.tables.iter().filter(|it| it.is_partitioned && position.copied.contains(&it.oid));
    tables.filter_map(|table| {
        let doubts = position.alterations.doubts(&table.label())?;
        doubts.open().is_open().then_some((table.oid, doubts))
    })
}

/// The partitions that have no rows.
pub(super) async fn empty_partitions(client: &Client, table: &Table) -> Result<Vec<u32>, Error> {
    const QUERY: &str = "
        SELECT ARRAY(SELECT relid::oid FROM pg_partition_tree($1::oid) WHERE isleaf AND pg_relation_size(relid) = 0)";
    if !table.is_partitioned {
        return Ok(Vec::new());
    }
    let row = client.query_one(QUERY, &[&table.oid]).await;
    Ok(row.or_cannot(&format!("read the partitions of table {}", table.label()))?.get(0))
}

/// The rows of one table, when the stream has brought all transactions but the `pending` ones.
struct Rows<'a> {
    client: &'a Client,
    table: &'a Table,
    doubts: &'a Doubts,
    pending: &'a Pending,
}

/// A partition as the catalog has it now.
struct Partition {
    name: String,
    is_unlogged: bool,
    /// `FROM` and `WHERE` for its rows.
    rows_sql: String,
}

impl Rows<'_> {
    /// Why the table's published rows are wrong after these changes, if they are.
    async fn fault(&self, changes: &Changes) -> Result<Option<String>, tokio_postgres::Error> {
        if !changes.returned.is_empty() {
            return Ok(Some("a partition was attached again".to_owned()));
        }
        for &oid in &changes.joined {
            let Some(partition) = self.partition(oid).await? else { continue };
            if partition.is_unlogged {
                return Ok(Some(format!("partition {} is unlogged", partition.name)));
            }
            let Some(link) = Link::load(self.client, oid, &changes.joined).await? else { continue };
            let suspect =
                format!("{} AND {}", link.suspect_rows(self.doubts), self.pending.others());
            if self.has_row(&partition, &suspect).await? {
                return Ok(Some(format!(
                    "partition {} was attached, and has rows",
                    partition.name
                )));
            }
        }
        for &Rewrite { oid, horizon, .. } in &changes.rewritten {
            let Some(partition) = self.partition(oid).await? else { continue };
            // One that was never written must have no row, and any other must have an old one.
            let is_unwritten = self.doubts.open().unwritten.contains(&oid);
            let is_old = match is_unwritten {
                true => self.pending.others(),
                false => horizon.map_or("false".to_owned(), older_than),
            };
            let is_old = format!("tableoid = {oid} AND {is_old}");
            if self.has_row(&partition, &is_old).await? == is_unwritten {
                return Ok(Some(format!(
                    "partition {} was truncated or rewritten",
                    partition.name
                )));
            }
        }
        for writers in changes.filled.iter().filter_map(|oid| self.doubts.writers(*oid)) {
            let Some(partition) = self.partition(writers.partition()).await? else { continue };
            if !self.has_first_rows(&partition, writers).await? {
                return Ok(Some(format!("partition {} was truncated", partition.name)));
            }
        }
        Ok(None)
    }

    /// Whether the transaction that made the partition's file did not truncate it after an insert.
    async fn has_first_rows(
        &self,
        partition: &Partition,
        writers: &Writers,
    ) -> Result<bool, tokio_postgres::Error> {
        let Pending { running, next } = self.pending;
        let older = |one: u32, other: &u32| if precedes(one, *other) { one } else { *other };
        let is_own = format!(
            "tableoid = {} AND ({} OR {})",
            writers.partition(),
            written_by(&[writers.first()]),
            older_than(running.iter().chain(writers.later().first()).fold(*next, older))
        );
        // The first insert after a truncation takes the first place in the file.
        let mut columns = Vec::from_iter(self.table.key_columns());
        if columns.is_empty() {
            columns.extend(self.table.columns.iter().filter(|column| !column.is_generated));
        }
        let query = format!(
            "SELECT {} {} AND ctid = '(0,1)' AND {is_own}",
            list(columns.iter().map(|column| quote(&column.name))),
            partition.rows_sql
        );
        for message in self.client.simple_query(&query).await? {
            let SimpleQueryMessage::Row(row) = message else { continue };
            let texts = (0..row.len()).map(|place| row.get(place).unwrap_or_default().as_bytes());
            if writers.first_row() == Some(checksum(texts)) {
                return Ok(true);
            }
        }
        Ok(!writers.is_refilled()
            && (writers.has_left_rows() || self.has_row(partition, &is_own).await?))
    }

    /// `None` if it is gone.
    async fn partition(&self, oid: u32) -> Result<Option<Partition>, tokio_postgres::Error> {
        const QUERY: &str = "
            SELECT oid::regclass::text, relkind = 'r' AND relpersistence = 'u',
                coalesce(pg_get_partition_constraintdef(oid), 'true')
            FROM pg_class WHERE oid = $1 AND relispartition";
        // The role may read only the whole table. The bounds let the server skip the other partitions.
        Ok(self.client.query_opt(QUERY, &[&oid]).await?.map(|row| Partition {
            name: row.get(0),
            is_unlogged: row.get(1),
            rows_sql: format!("FROM {} WHERE ({})", self.table.sql(), row.get::<_, &str>(2)),
        }))
    }

    async fn has_row(
        &self,
        partition: &Partition,
        condition: &str,
    ) -> Result<bool, tokio_postgres::Error> {
        let query = format!("SELECT {} AND ({condition}) LIMIT 1", partition.rows_sql);
        Ok(self.client.query_opt(&query, &[]).await?.is_some())
    }
}
