//! Settles the [`Doubts`] about partitions by reading their rows.

use super::position::{Lsn, Position};
use super::scope::Scope;
use super::tree::Doubts;
use crate::connect::error::Error;
use crate::connect::postgres::catalog::Table;
use crate::connect::postgres::database::{Database, OrCannot};
use crate::limits::postgres as limits;
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::PgLsn;

#[derive(Default)]
pub(super) struct Probe {
    /// The doubts that wait for the stream, by the OID of their table.
    round: Vec<(u32, Doubts)>,
    /// Up to here, the WAL may have a truncation of the whole table that explains them.
    end: Lsn,
    /// When a partition that was locked is tried again.
    retry_at: Option<Instant>,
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
            let row = scope.connection.query_one("SELECT pg_current_wal_flush_lsn()", &[]).await;
            self.end = Lsn(row.or_cannot("read the end of the WAL")?.get::<_, PgLsn>(0).into());
        }
        if position.lsn < Some(self.end) || self.retry_at.is_some_and(|at| Instant::now() < at) {
            return Ok(None);
        }
        let connection = database.connect().await?;
        // The stream waits meanwhile, and a rewrite may hold its lock for hours.
        let setting = format!("SET lock_timeout = {}", limits::PROBE_LOCK_TIMEOUT.as_millis());
        connection.batch_execute(&setting).await.or_cannot("limit the wait for locks")?;
        for (oid, doubts) in std::mem::take(&mut self.round) {
            let table = scope.table(oid);
            let label = table.label();
            if position
                .alterations
                .doubts(&label)
                .is_none_or(|now| now.was_truncated_since(&doubts))
            {
                continue;
            }
            let fault = match examine(&connection, table, &doubts).await {
                Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                    self.retry_at = Some(Instant::now() + limits::MONITOR_INTERVAL);
                    continue;
                }
                fault => fault.or_cannot(&format!("read a partition of table {label}"))?,
            };
            let cause = position.alterations.settle(&label, &doubts, fault, scope.on_alter)?;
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
        doubts.is_open().then_some((table.oid, doubts))
    })
}

/// An SQL condition for the rows that these partitions had before they became partitions.
pub(super) async fn earlier_rows(
    client: &Client,
    partitions: &[u32],
) -> Result<String, tokio_postgres::Error> {
    // The id of a frozen row may be so old that its age is negative.
    const QUERY: &str = "
        SELECT coalesce(string_agg(format(
                '(tableoid = ANY(%1$L::oid[]) AND (xmin = %2$L::xid AND cmin::text::int8 < %3$s
                    OR %4$L AND age(xmin) NOT BETWEEN 0 AND age(%2$L::xid)))',
                ARRAY(SELECT relid::oid FROM pg_partition_tree(p.oid)), h.xmin, h.cmin,
                NOT h.xmin = y.xmin), ' OR '), 'false')
        FROM pg_inherits h JOIN pg_class p ON p.oid = h.inhrelid JOIN pg_type y ON y.oid = p.reltype
        WHERE p.oid = ANY($1)";
    Ok(client.query_one(QUERY, &[&partitions]).await?.get(0))
}

/// Why the table's published rows are wrong, if they are.
async fn examine(
    client: &Client,
    table: &Table,
    doubts: &Doubts,
) -> Result<Option<String>, tokio_postgres::Error> {
    for &oid in doubts.joined() {
        let condition = earlier_rows(client, &[oid]).await?;
        if let Some((name, true)) = has_row(client, table, oid, &condition).await? {
            return Ok(Some(format!("partition {name} was attached with rows")));
        }
    }
    for rewrite in doubts.rewritten() {
        let is_old = rewrite.horizon.map_or("false".to_owned(), |horizon| {
            format!(
                "tableoid = {} AND age(xmin) NOT BETWEEN 0 AND age('{horizon}'::xid)",
                rewrite.oid
            )
        });
        if let Some((name, false)) = has_row(client, table, rewrite.oid, &is_old).await? {
            return Ok(Some(format!("partition {name} was truncated")));
        }
    }
    Ok(None)
}

/// The name of a partition, and whether one of its rows meets `condition`. `None` if it is gone.
async fn has_row(
    client: &Client,
    table: &Table,
    partition: u32,
    condition: &str,
) -> Result<Option<(String, bool)>, tokio_postgres::Error> {
    const QUERY: &str = "
        SELECT oid::regclass::text, coalesce(pg_get_partition_constraintdef(oid), 'true')
        FROM pg_class WHERE oid = $1 AND relispartition";
    let Some(row) = client.query_opt(QUERY, &[&partition]).await? else { return Ok(None) };
    // The role may read only the whole table. The bounds let the server skip the other partitions.
    let (sql, bounds) = (table.sql(), row.get::<_, &str>(1));
    let query = format!("SELECT FROM {sql} WHERE ({bounds}) AND ({condition}) LIMIT 1");
    Ok(Some((row.get(0), client.query_opt(&query, &[]).await?.is_some())))
}
