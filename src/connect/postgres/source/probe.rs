//! Settles the [`Doubts`] about partitions by reading their rows.

use super::doubts::{Changes, Doubts, Rewrite};
use super::position::{Lsn, Position};
use super::provenance::{Link, older_than, relogged_rows, written_by};
use super::scope::Scope;
use crate::connect::error::Error;
use crate::connect::postgres::catalog::Table;
use crate::connect::postgres::database::{Database, OrCannot};
use crate::limits::postgres as limits;
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::PgLsn;

/// It has the oldest rows, and is quick to search in all partitions.
const FIRST_PAGE: &str = "ctid < '(1,0)'";

#[derive(Default)]
pub(super) struct Probe {
    /// The doubts that wait for the stream, by the OID of their table.
    round: Vec<(u32, Doubts)>,
    /// The transactions that had not ended when the round began.
    pending: Pending,
    /// Up to here, the WAL has the other transactions. `None` until it is read.
    end: Option<Lsn>,
    /// Whether the first look has found faults. A change that the stream had yet to bring may explain them.
    is_second_look: bool,
    /// When the next look is due, after a fault or a locked partition.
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
        if !self.is_due(scope, position).await.or_cannot("read the end of the WAL")? {
            return Ok(None);
        }
        let connection = database.connect().await?;
        // The stream waits meanwhile, and a rewrite may hold its lock for hours.
        let setting = format!("SET lock_timeout = {}", limits::PROBE_LOCK_TIMEOUT.as_millis());
        connection.batch_execute(&setting).await.or_cannot("limit the wait for locks")?;
        self.end = None;
        for (oid, doubts) in std::mem::take(&mut self.round) {
            let table = scope.table(oid);
            let label = table.label();
            let now = position.alterations.doubts(&label);
            let Some(now) = now.filter(|now| !now.was_truncated_since(&doubts)) else { continue };
            let rows =
                Rows { client: &connection, scope, table, doubts: now, pending: &self.pending };
            let fault = match rows.fault(doubts.open()).await {
                Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                    self.retry_at = Some(Instant::now() + limits::MONITOR_INTERVAL);
                    continue;
                }
                fault => fault.or_cannot(&format!("read a partition of table {label}"))?,
            };
            if fault.is_some() && !self.is_second_look {
                self.retry_at = Some(Instant::now() + limits::ASYNC_COMMIT_DELAY);
                self.round.push((oid, doubts));
                continue;
            }
            let cause =
                position.alterations.settle(&label, doubts.open(), fault, scope.on_alter)?;
            if cause.is_some() {
                return Ok(cause);
            }
        }
        self.is_second_look = !self.round.is_empty();
        Ok(None)
    }

    /// Begins a round if there is none, and returns whether the stream has caught up with it.
    async fn is_due(
        &mut self,
        scope: &Scope,
        position: &Position,
    ) -> Result<bool, tokio_postgres::Error> {
        const PENDING: &str = "
            SELECT ARRAY(SELECT pg_snapshot_xip(now)::xid::text::oid), pg_snapshot_xmax(now)::xid::text::oid
            FROM pg_current_snapshot() now";
        if self.retry_at.is_some_and(|at| Instant::now() < at) {
            return Ok(false);
        }
        if self.round.is_empty() {
            self.round.extend(open_doubts(scope, position).map(|(oid, it)| (oid, it.clone())));
            if self.round.is_empty() {
                return Ok(false);
            }
            let row = scope.connection.query_one(PENDING, &[]).await?;
            self.pending = Pending { running: row.get(0), next: row.get(1) };
        }
        if self.end.is_none() {
            let row = scope.connection.query_one("SELECT pg_current_wal_flush_lsn()", &[]).await?;
            self.end = Some(Lsn(row.get::<_, PgLsn>(0).into()));
        }
        Ok(position.lsn >= self.end)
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
    scope: &'a Scope,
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
            let Some(suspect) = link.suspect_rows(self.table, &self.scope.salt, self.doubts) else {
                continue;
            };
            let suspect = format!("{suspect} AND {}", self.pending.others());
            if self.has_row(&partition, &suspect).await? {
                return Ok(Some(format!(
                    "partition {} was attached, and has rows",
                    partition.name
                )));
            }
        }
        for rewrite in &changes.rewritten {
            let Some(partition) = self.partition(rewrite.oid).await? else { continue };
            if !self.is_harmless(rewrite, &partition).await? {
                return Ok(Some(format!(
                    "partition {} was truncated or rewritten",
                    partition.name
                )));
            }
        }
        for (oid, row) in Vec::from_iter(self.doubts.open().witnesses.since(&changes.witnesses)) {
            let Some(partition) = self.partition(oid).await? else { continue };
            let row =
                row.map_or("false".to_owned(), |row| self.scope.salt.rows_sql(self.table, row));
            let witness = format!("tableoid = {oid} AND {} AND {row}", self.pending.others());
            if !self.has_row(&partition, &witness).await? {
                let name = partition.name;
                return Ok(Some(format!(
                    "partition {name} was truncated, or has lost its first row"
                )));
            }
        }
        for &oid in changes.left.iter().filter(|oid| !self.doubts.open().unwritten.contains(oid)) {
            if self.partition(oid).await?.is_some() {
                continue;
            }
            let cause = "a partition was detached or dropped";
            if !self.scope.keeps_detached_rows {
                return Ok(Some(cause.to_owned()));
            }
            purlin_base::warn!(
                "table {}: {cause}, and its rows stay in the table's copies unless detached_rows is \"delete\"",
                self.table.label()
            );
            break;
        }
        Ok(None)
    }

    /// Whether the new file holds exactly the published rows.
    async fn is_harmless(
        &self,
        rewrite: &Rewrite,
        partition: &Partition,
    ) -> Result<bool, tokio_postgres::Error> {
        let Rewrite { oid, horizon, is_published, .. } = *rewrite;
        let own = |rows: String| format!("tableoid = {oid} AND {rows}");
        Ok(if self.doubts.open().unwritten.contains(&oid) {
            !self.has_row(partition, &own(self.pending.others())).await?
        } else if is_published {
            let relogged = own(relogged_rows(self.client, oid).await?);
            !self.has_row_in(partition, FIRST_PAGE, &relogged).await?
        } else {
            self.has_row(partition, &own(horizon.map_or("false".to_owned(), older_than))).await?
        })
    }

    /// `None` if it has left the table.
    async fn partition(&self, oid: u32) -> Result<Option<Partition>, tokio_postgres::Error> {
        const QUERY: &str = "
            SELECT oid::regclass::text, relkind = 'r' AND relpersistence = 'u',
                coalesce(pg_get_partition_constraintdef(oid), 'true')
            FROM pg_class WHERE oid = $1 AND $2::oid IN (SELECT pg_partition_ancestors(oid))";
        // The role may read only the whole table. The bounds let the server skip the other partitions,
        // unless they are hashed.
        Ok(self.client.query_opt(QUERY, &[&oid, &self.table.oid]).await?.map(|row| Partition {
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
        Ok(self.has_row_in(partition, FIRST_PAGE, condition).await?
            || self.has_row_in(partition, "true", condition).await?)
    }

    async fn has_row_in(
        &self,
        partition: &Partition,
        pages: &str,
        condition: &str,
    ) -> Result<bool, tokio_postgres::Error> {
        let query = format!("SELECT {} AND {pages} AND ({condition}) LIMIT 1", partition.rows_sql);
        Ok(self.client.query_opt(&query, &[]).await?.is_some())
    }
}
