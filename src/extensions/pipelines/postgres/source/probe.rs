//! Verifies [`UnverifiedPartitions`] by reading their rows, to find changes that the WAL omits.

use super::alterations::OnAlter;
use super::digest::Digest;
use super::position::{Lsn, Position};
use super::provenance::{Link, Relogging, older_than, written_by};
use super::scope::Scope;
use super::unverified::{Changes, Rewrite, UnverifiedPartitions};
use super::writers::precedes;
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::postgres::catalog::Table;
use crate::postgres::database::{Database, OrCannot};
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

const DEPARTURE: &str = "a partition was detached or dropped";

/// Why a table's published rows are wrong.
enum Fault {
    /// A partition with rows has left the table. Old partitions are often removed because a copy
    /// archives their rows.
    Departure,
    Other(String),
}

#[derive(Default)]
pub(super) struct Probe {
    /// The unverified partitions that wait for the stream, by the OID of their table.
    round: Vec<(u32, UnverifiedPartitions)>,
    /// The transactions that had not ended when the round began.
    pending: Pending,
    /// Up to here, the WAL has the other transactions. `None` until it is read.
    end: Option<Lsn>,
    /// Whether the first look has found faults. A change that the stream had yet to bring may explain them.
    is_second_look: bool,
    /// When the next look is due, after a fault or a locked partition.
    retry_at: Option<Instant>,
    /// Whether the last look has met a lock.
    is_locked_out: bool,
}

#[derive(Default)]
struct Pending {
    running: Vec<u32>,
    /// The first transaction id that had not been assigned.
    next: u32,
}

impl Pending {
    /// An SQL condition for the rows of other transactions, and for those of savepoints in the running ones.
    fn others(&self) -> String {
        format!("{} AND NOT {}", older_than(self.next), written_by(&self.running))
    }
}

impl Probe {
    /// Examines the unverified partitions that are due. Returns the cause if a table has become
    /// stale.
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
        let was_locked_out = std::mem::take(&mut self.is_locked_out);
        for (oid, doubts) in std::mem::take(&mut self.round) {
            let table = scope.table(oid);
            let label = table.label();
            let now = position.alterations.doubts(&label);
            let Some(now) = now.filter(|now| !now.was_truncated_since(&doubts)) else { continue };
            let rows =
                Rows { client: &connection, scope, table, doubts: now, pending: &self.pending };
            let fault = match rows.fault(doubts.open()).await {
                Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                    if !was_locked_out {
                        purlin_base::info!(table = ?label, "waiting to examine a locked partition");
                    }
                    self.is_locked_out = true;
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
            let fault = match fault {
                Some(Fault::Departure) if scope.keeps_detached_rows.is_none() => {
                    return Err(Error::Fatal(format!(
                        "table {label}: {DEPARTURE}, and its rows are still in the table's copies; set \
                         detached_rows = \"delete\" in [source] to copy the table again without them, \
                         or detached_rows = \"keep\" to leave them there"
                    )));
                }
                Some(Fault::Departure) => Some(DEPARTURE.to_owned()),
                Some(Fault::Other(cause)) => Some(cause),
                None => None,
            };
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
            self.round.extend(
                unverified_changes(scope, position)
                    .map(|(oid, uncertainty)| (oid, uncertainty.clone())),
            );
            if self.round.is_empty() {
                return Ok(false);
            }
            let row = scope.connection.query_one(PENDING, &[]).await?;
            self.pending = Pending { running: row.get(0), next: row.get(1) };
        }
        if self.end.is_none() {
            self.end = Some(scope.wal_end().await?);
        }
        Ok(position.lsn >= self.end)
    }
}

/// Returns the copied tables that have unverified changes, each with its OID.
pub(super) fn unverified_changes<'a>(
    scope: &'a Scope,
    position: &'a Position,
) -> impl Iterator<Item = (u32, &'a UnverifiedPartitions)> {
    let tables = scope
        .tables
        .iter()
        .filter(|table| scope.examines_files(table) && position.copied.contains(&table.oid));
    tables.filter_map(|table| {
        let doubts = position.alterations.doubts(&table.label())?;
        doubts.open().is_open().then_some((table.oid, doubts))
    })
}

/// The partitions that have no rows of their own.
pub(super) async fn empty_partitions(
    client: &Client,
    table: &Table,
) -> Result<Vec<u32>, tokio_postgres::Error> {
    const QUERY: &str = "
        SELECT ARRAY(SELECT relid::oid FROM pg_partition_tree($1::oid) WHERE level > 0 AND pg_relation_size(relid) = 0)";
    if !table.is_partitioned {
        return Ok(Vec::new());
    }
    Ok(client.query_one(QUERY, &[&table.oid]).await?.get(0))
}

/// The rows of one table, when the stream has brought all transactions but the `pending` ones.
struct Rows<'a> {
    client: &'a Client,
    scope: &'a Scope,
    table: &'a Table,
    doubts: &'a UnverifiedPartitions,
    pending: &'a Pending,
}

/// A partition as the catalog has it now.
struct Partition {
    name: String,
    is_unlogged: bool,
    /// `FROM` and `WHERE` for its rows.
    rows_sql: String,
}

struct FirstRow {
    partition: u32,
    xid: u32,
    command: u32,
    digest: Digest,
}

impl Rows<'_> {
    /// Why the table's published rows are wrong after these changes, if they are.
    async fn fault(&self, changes: &Changes) -> Result<Option<Fault>, tokio_postgres::Error> {
        let Scope { keeps_detached_rows, on_alter, .. } = self.scope;
        let is_kept = keeps_detached_rows.unwrap_or(*on_alter == OnAlter::Ignore);
        let has_departure = self.has_departure(changes).await?;
        // This comes first, since the copy for any other fault would delete the rows unasked.
        if has_departure && !is_kept {
            return Ok(Some(Fault::Departure));
        }
        let fault = self.difference(changes).await?;
        if has_departure && fault.is_none() {
            purlin_base::warn!(
                "table {}: {DEPARTURE}, and its rows stay in the table's copies until it is copied again",
                self.table.label()
            );
        }
        Ok(fault.map(Fault::Other))
    }

    /// Whether a partition with published rows has left the table.
    async fn has_departure(&self, changes: &Changes) -> Result<bool, tokio_postgres::Error> {
        for &oid in changes.left.iter().filter(|oid| !self.doubts.open().unwritten.contains(oid)) {
            if self.partition(oid).await?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Why the published rows of the present partitions are wrong, if they are.
    async fn difference(&self, changes: &Changes) -> Result<Option<String>, tokio_postgres::Error> {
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
        self.loss(changes).await
    }

    /// The fault of a partition whose file was replaced or truncated. The first rows clear most partitions.
    async fn loss(&self, changes: &Changes) -> Result<Option<String>, tokio_postgres::Error> {
        if changes.rewritten.is_empty() && changes.witnesses.is_empty() {
            return Ok(None);
        }
        let first_rows = self.first_rows().await?;
        let rows_of = |oid: u32| {
            let start = first_rows.partition_point(|row| row.partition < oid);
            first_rows[start..].iter().take_while(move |row| row.partition == oid)
        };
        let reloggings = Relogging::load(self.client, changes).await?;
        let empty = empty_partitions(self.client, self.table).await?;
        for &Rewrite { oid, horizon, is_published, is_plain, .. } in &changes.rewritten {
            // The truncation of an ordinary table is published, so only `ALTER TABLE` can hide changes.
            if is_plain && !self.table.is_partitioned {
                continue;
            }
            let is_unwritten = self.doubts.open().unwritten.contains(&oid);
            let is_cleared = match (is_unwritten, is_published) {
                (true, _) => empty.contains(&oid),
                (false, true) => !rows_of(oid).any(|row| {
                    reloggings
                        .iter()
                        .any(|relogging| relogging.has_written(oid, row.xid, row.command))
                }),
                (false, false) => {
                    rows_of(oid).any(|row| horizon.is_some_and(|xid| precedes(row.xid, xid)))
                }
            };
            if is_cleared {
                continue;
            }
            let Some(partition) = self.partition(oid).await? else { continue };
            // A partition that was never written must have no row, and any other must have an old
            // one.
            let is_old = match is_unwritten {
                true => self.pending.others(),
                false => horizon.filter(|_| !is_published).map_or("false".to_owned(), older_than),
            };
            let is_old = format!("tableoid = {oid} AND {is_old}");
            if self.has_row(&partition, &is_old).await? == is_unwritten {
                return Ok(Some(match self.table.is_partitioned {
                    true => format!("partition {} was truncated or rewritten", partition.name),
                    false => "it was rewritten, and may have been unlogged".to_owned(),
                }));
            }
        }
        for (oid, row) in Vec::from_iter(self.doubts.open().witnesses.since(&changes.witnesses)) {
            if rows_of(oid).any(|first| Some(first.digest) == row) {
                continue;
            }
            let Some(partition) = self.partition(oid).await? else { continue };
            let row =
                row.map_or("false".to_owned(), |row| self.scope.salt.rows_sql(self.table, row));
            let sentinel = format!("tableoid = {oid} AND {} AND {row}", self.pending.others());
            if !self.has_row(&partition, &sentinel).await? {
                let name = partition.name;
                return Ok(Some(format!(
                    "partition {name} was truncated, or has lost its first row"
                )));
            }
        }
        Ok(None)
    }

    /// The rows at the start of each partition's file, in the order of the partitions' OIDs.
    async fn first_rows(&self) -> Result<Vec<FirstRow>, tokio_postgres::Error> {
        let query = format!(
            "SELECT tableoid, xmin::text::oid, cmin::text::oid, {} FROM {} WHERE ctid <= '(0,16)' AND {} ORDER BY 1",
            self.scope.salt.digest_sql(self.table),
            self.table.sql(),
            self.pending.others()
        );
        let rows = self.client.query(&query, &[]).await?;
        Ok(Vec::from_iter(rows.iter().map(|row| FirstRow {
            partition: row.get(0),
            xid: row.get(1),
            command: row.get(2),
            digest: Digest(row.get(3)),
        })))
    }

    /// `None` if it has left the table.
    async fn partition(&self, oid: u32) -> Result<Option<Partition>, tokio_postgres::Error> {
        const QUERY: &str = "
            SELECT oid::regclass::text, relkind = 'r' AND relpersistence = 'u',
                coalesce(pg_get_partition_constraintdef(oid), 'true')
            FROM pg_class WHERE oid = $1 AND $2::oid IN (SELECT pg_partition_ancestors(oid) UNION SELECT oid)";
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
        let query = format!("SELECT {} AND ({condition}) LIMIT 1", partition.rows_sql);
        Ok(self.client.query_opt(&query, &[]).await?.is_some())
    }
}
