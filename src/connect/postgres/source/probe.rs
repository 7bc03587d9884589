//! Settles the [`Doubts`] about partitions by reading their rows.

use super::position::{Lsn, Position};
use super::scope::Scope;
use super::tree::{Doubts, Rewrite};
use crate::connect::error::Error;
use crate::connect::postgres::catalog::{Table, list};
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
    /// The first transaction that had not begun by then.
    next_xid: u32,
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
            let query = "SELECT pg_snapshot_xmax(pg_current_snapshot())::xid::text::oid, pg_current_wal_flush_lsn()";
            let row = scope
                .connection
                .query_one(query, &[])
                .await
                .or_cannot("read the end of the WAL")?;
            (self.next_xid, self.end) = (row.get(0), Lsn(row.get::<_, PgLsn>(1).into()));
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
            let now = position.alterations.doubts(&label);
            let Some(now) = now.filter(|now| !now.was_truncated_since(&doubts)) else { continue };
            let fault = match examine(&connection, table, &doubts, now, self.next_xid).await {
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

/// How a table became a partition. Its methods return SQL conditions for rows of the whole table.
struct Link {
    /// Those of itself and its own partitions that are new to the table.
    members: Vec<u32>,
    xid: u32,
    /// The commands that created the table and that attached it, if one transaction ran both.
    commands: Option<(u32, u32)>,
    /// The condition for rows that the attaching transaction wrote before.
    loaded: String,
}

impl Link {
    async fn load(
        client: &Client,
        oid: u32,
        new: &[u32],
    ) -> Result<Option<Self>, tokio_postgres::Error> {
        // Unlike the table's own row, that of a system column stays as it was created.
        const QUERY: &str = "
            SELECT ARRAY(SELECT relid::oid FROM pg_partition_tree(h.inhrelid) WHERE relid::oid = ANY($2)),
                h.xmin::text::oid, h.xmin = a.xmin, a.cmin::text::oid, h.cmin::text::oid
            FROM pg_inherits h JOIN pg_attribute a ON (a.attrelid, a.attnum) = (h.inhrelid, -1)
            WHERE h.inhrelid = $1";
        Ok(client.query_opt(QUERY, &[&oid, &new]).await?.map(|row| {
            let (xid, attaching): (u32, u32) = (row.get(1), row.get(4));
            Self {
                members: row.get(0),
                xid,
                commands: row.get::<_, bool>(2).then(|| (row.get(3), attaching)),
                loaded: format!("xmin = '{xid}'::xid AND cmin::text::int8 < {attaching}"),
            }
        }))
    }

    /// The rows that it had before, as far as their transaction ids tell.
    fn earlier_rows(&self) -> String {
        let older = if self.commands.is_some() { "false".to_owned() } else { older_than(self.xid) };
        format!("{} AND ({} OR {older})", within(self.members.iter()), self.loaded)
    }

    /// The rows that it may have had before. The stream has brought all transactions before `next_xid`.
    fn suspect_rows(&self, doubts: &Doubts, next_xid: u32) -> String {
        let members = within(self.members.iter());
        let Some((created, attached)) = self.commands else { return members };
        // A savepoint has a transaction id of its own, but shares the count of commands.
        format!(
            "{members} AND ({} OR {} AND cmin::text::int8 BETWEEN {created} + 1 AND {attached} - 1 AND {})",
            self.loaded,
            within(self.members.iter().filter(|oid| doubts.is_unwritten(**oid))),
            older_than(next_xid)
        )
    }
}

fn within<'a>(partitions: impl Iterator<Item = &'a u32>) -> String {
    format!("tableoid = ANY('{{{}}}')", list(partitions.map(u32::to_string)))
}

/// The id of a frozen row may be so old that its age is negative.
fn older_than(xid: u32) -> String {
    format!("age(xmin) NOT BETWEEN 0 AND age('{xid}'::xid)")
}

/// An SQL condition for the rows that [`Doubts::unpublished`] describes.
pub(super) async fn unsent_rows(
    client: &Client,
    partitions: &[(u32, bool)],
) -> Result<String, tokio_postgres::Error> {
    let mut condition = "false".to_owned();
    let new = Vec::from_iter(partitions.iter().map(|(oid, _)| *oid));
    for &(oid, is_whole) in partitions {
        if is_whole {
            condition += &format!(" OR tableoid = {oid}");
        }
        if let Some(link) = Link::load(client, oid, &new).await? {
            condition += &format!(" OR {}", link.earlier_rows());
        }
    }
    Ok(condition)
}

/// Why the table's published rows are wrong, if they are. `now` has what the stream has added to `doubts`.
async fn examine(
    client: &Client,
    table: &Table,
    doubts: &Doubts,
    now: &Doubts,
    next_xid: u32,
) -> Result<Option<String>, tokio_postgres::Error> {
    for &oid in doubts.joined() {
        let Some(link) = Link::load(client, oid, doubts.joined()).await? else { continue };
        let condition = link.suspect_rows(now, next_xid);
        if let Some((name, true)) = has_row(client, table, oid, &condition).await? {
            return Ok(Some(format!("partition {name} was attached, and has rows")));
        }
    }
    for &Rewrite { oid, horizon, .. } in doubts.rewritten() {
        // One that was never written must have no row, and any other must have an old one.
        let is_unwritten = now.is_unwritten(oid);
        let horizon = if is_unwritten { Some(next_xid) } else { horizon };
        let is_old =
            format!("tableoid = {oid} AND {}", horizon.map_or("false".to_owned(), older_than));
        if let Some((name, has_old_row)) = has_row(client, table, oid, &is_old).await?
            && has_old_row == is_unwritten
        {
            return Ok(Some(format!("partition {name} was truncated or rewritten")));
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
