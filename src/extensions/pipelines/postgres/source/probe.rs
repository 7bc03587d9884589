//! Lets the PostgreSQL source find changes to a table's partitions that the WAL omits, such as
//! attaching, detaching or truncating one.
//!
//! The catalog shows only that such a change may have happened, so it is noted in
//! [`UnverifiedPartitions`]. A *round* takes those notes, waits until the replication stream has
//! caught up, and then queries the partitions' rows. If the published rows turn out to be wrong,
//! the table becomes *stale*, and is *copied* again from a new snapshot.
//!
//! A row is *published* once the source has sent it to the topic. The *open* changes of a table are
//! those that are not verified yet.

use super::alterations::OnAlter;
use super::digest::Digest;
use super::position::{Lsn, Position};
use super::provenance::{Attachment, SetLoggedTrace, older_than, written_by};
use super::source_context::SourceContext;
use super::unverified::{PartitionChanges, Rewrite, UnverifiedPartitions};
use super::writers::precedes;
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::postgres::catalog::Table;
use crate::postgres::database::{Database, OrCannot};
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

const DETACHED_CAUSE: &str = "a partition was detached or dropped";

/// Why a table's published rows are wrong.
enum Discrepancy {
    /// A partition with rows has left the table. This is a separate case, because the user may want
    /// a sink to keep those rows as an archive.
    Detachment,
    Other(String),
}

/// The state of the current round.
#[derive(Default)]
pub(super) struct Probe {
    /// The unverified partitions that wait for the stream, by the OID of their table.
    round: Vec<(u32, UnverifiedPartitions)>,
    /// The transactions that had not ended when the round began.
    pending: RunningTransactions,
    /// The LSN up to which the WAL holds all transactions that are not pending. `None` until it is
    /// read.
    end: Option<Lsn>,
    /// Whether the first check has found discrepancies. They are checked again, because a change
    /// that the stream had not delivered yet may explain them.
    is_recheck: bool,
    /// When the next check is due, after a discrepancy or a locked partition.
    retry_at: Option<Instant>,
    /// Whether the last check timed out on a lock.
    has_lock_timed_out: bool,
}

/// The PostgreSQL transactions that were in progress at one moment.
#[derive(Default)]
struct RunningTransactions {
    running: Vec<u32>,
    /// The first transaction id that had not been assigned.
    next: u32,
}

impl RunningTransactions {
    /// Returns a SQL condition for the rows of transactions that had ended. It can also match a row
    /// that a running transaction wrote in a savepoint, because a savepoint has its own transaction
    /// id, which `running` does not list.
    fn ended_rows_sql(&self) -> String {
        format!("{} AND NOT {}", older_than(self.next), written_by(&self.running))
    }
}

impl Probe {
    /// Examines the unverified partitions that are due. Returns the cause if a table has become
    /// stale.
    pub(super) async fn step(
        &mut self,
        database: &Database,
        source_context: &SourceContext,
        position: &mut Position,
    ) -> Result<Option<String>, Error> {
        if !self
            .begin_round_and_check_due(source_context, position)
            .await
            .or_cannot("read the end of the WAL")?
        {
            return Ok(None);
        }
        let connection = database.connect().await?;
        // The wait for locks is kept short, because the stream is not read during the check, and a
        // table rewrite may hold its lock for hours.
        let setting = format!("SET lock_timeout = {}", limits::PROBE_LOCK_TIMEOUT.as_millis());
        connection.batch_execute(&setting).await.or_cannot("limit the wait for locks")?;
        self.end = None;
        let had_lock_timed_out = std::mem::take(&mut self.has_lock_timed_out);
        for (oid, unverified) in std::mem::take(&mut self.round) {
            let table = source_context.table(oid);
            let label = table.label();
            let now = position.alterations.unverified(&label);
            let Some(now) = now.filter(|now| !now.was_truncated_since(&unverified)) else {
                continue;
            };
            let rows = TableCheck {
                client: &connection,
                source_context,
                table,
                unverified: now,
                pending: &self.pending,
            };
            let discrepancy = match rows.discrepancy(unverified.open()).await {
                Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                    if !had_lock_timed_out {
                        purlin_base::info!(table = ?label, "waiting to examine a locked partition");
                    }
                    self.has_lock_timed_out = true;
                    self.retry_at = Some(Instant::now() + limits::MONITOR_INTERVAL);
                    continue;
                }
                discrepancy => {
                    discrepancy.or_cannot(&format!("read a partition of table {label}"))?
                }
            };
            if discrepancy.is_some() && !self.is_recheck {
                self.retry_at = Some(Instant::now() + limits::ASYNC_COMMIT_DELAY);
                self.round.push((oid, unverified));
                continue;
            }
            let discrepancy = match discrepancy {
                Some(Discrepancy::Detachment) if source_context.keeps_detached_rows.is_none() => {
                    return Err(Error::Fatal(format!(
                        "table {label}: {DETACHED_CAUSE}, and its rows are still in the table's copies; set \
                         detached_rows = \"delete\" in [source] to copy the table again without them, \
                         or detached_rows = \"keep\" to leave them there"
                    )));
                }
                Some(Discrepancy::Detachment) => Some(DETACHED_CAUSE.to_owned()),
                Some(Discrepancy::Other(cause)) => Some(cause),
                None => None,
            };
            let cause = position.alterations.mark_verified(
                &label,
                unverified.open(),
                discrepancy,
                source_context.on_alter,
            )?;
            if cause.is_some() {
                return Ok(cause);
            }
        }
        self.is_recheck = !self.round.is_empty();
        Ok(None)
    }

    /// Begins a round if there is none, and returns whether the stream has caught up with it.
    async fn begin_round_and_check_due(
        &mut self,
        source_context: &SourceContext,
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
                unverified_changes(source_context, position)
                    .map(|(oid, unverified)| (oid, unverified.clone())),
            );
            if self.round.is_empty() {
                return Ok(false);
            }
            let row = source_context.connection.query_one(PENDING, &[]).await?;
            self.pending = RunningTransactions { running: row.get(0), next: row.get(1) };
        }
        if self.end.is_none() {
            self.end = Some(source_context.wal_end().await?);
        }
        Ok(position.lsn >= self.end)
    }
}

/// Returns the copied tables that have unverified changes, each with its OID.
pub(super) fn unverified_changes<'a>(
    source_context: &'a SourceContext,
    position: &'a Position,
) -> impl Iterator<Item = (u32, &'a UnverifiedPartitions)> {
    let tables = source_context.tables.iter().filter(|table| {
        source_context.examines_files(table) && position.copied.contains(&table.oid)
    });
    tables.filter_map(|table| {
        let unverified = position.alterations.unverified(&table.label())?;
        unverified.open().is_open().then_some((table.oid, unverified))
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

/// Checks one table's rows against what was published. The stream must have delivered all
/// transactions except the `pending` ones.
struct TableCheck<'a> {
    client: &'a Client,
    source_context: &'a SourceContext,
    table: &'a Table,
    unverified: &'a UnverifiedPartitions,
    pending: &'a RunningTransactions,
}

/// A partition as the catalog has it now.
struct Partition {
    name: String,
    is_unlogged: bool,
    /// `FROM` and `WHERE` for its rows.
    rows_sql: String,
}

/// A row at the start of a partition's file, with the transaction and command that wrote it.
struct FirstRow {
    partition: u32,
    xid: u32,
    command: u32,
    /// The salted hash by which the row is remembered without its values.
    digest: Digest,
}

impl TableCheck<'_> {
    /// Why the table's published rows are wrong after these changes, if they are.
    async fn discrepancy(
        &self,
        changes: &PartitionChanges,
    ) -> Result<Option<Discrepancy>, tokio_postgres::Error> {
        let SourceContext { keeps_detached_rows, on_alter, .. } = self.source_context;
        let is_kept = keeps_detached_rows.unwrap_or(*on_alter == OnAlter::Ignore);
        let has_detachment = self.has_detachment(changes).await?;
        // A detachment is reported before any other discrepancy. Another discrepancy would make the
        // source copy the table again, and sinks would then lose the detached partition's rows
        // without the user's consent.
        if has_detachment && !is_kept {
            return Ok(Some(Discrepancy::Detachment));
        }
        let discrepancy = self.find_difference(changes).await?;
        if has_detachment && discrepancy.is_none() {
            purlin_base::warn!(
                "table {}: {DETACHED_CAUSE}, and its rows stay in the table's copies until it is copied again",
                self.table.label()
            );
        }
        Ok(discrepancy.map(Discrepancy::Other))
    }

    /// Whether a partition with published rows has left the table.
    async fn has_detachment(
        &self,
        changes: &PartitionChanges,
    ) -> Result<bool, tokio_postgres::Error> {
        for &oid in
            changes.left.iter().filter(|oid| !self.unverified.open().unwritten.contains(oid))
        {
            if self.partition(oid).await?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Why the published rows of the present partitions are wrong, if they are.
    async fn find_difference(
        &self,
        changes: &PartitionChanges,
    ) -> Result<Option<String>, tokio_postgres::Error> {
        if !changes.returned.is_empty() {
            return Ok(Some("a partition was attached again".to_owned()));
        }
        for &oid in &changes.joined {
            let Some(partition) = self.partition(oid).await? else { continue };
            if partition.is_unlogged {
                return Ok(Some(format!("partition {} is unlogged", partition.name)));
            }
            let Some(link) = Attachment::load(self.client, oid, &changes.joined).await? else {
                continue;
            };
            let Some(suspect) =
                link.suspect_rows(self.table, &self.source_context.salt, self.unverified)
            else {
                continue;
            };
            let suspect = format!("{suspect} AND {}", self.pending.ended_rows_sql());
            if self.has_row(&partition, &suspect).await? {
                return Ok(Some(format!(
                    "partition {} was attached, and has rows",
                    partition.name
                )));
            }
        }
        self.find_lost_rows(changes).await
    }

    /// Finds a partition that has lost rows because its file was replaced or truncated. An old row
    /// at the start of the file usually proves that the rows were kept. The whole partition is
    /// searched only if the first rows prove nothing.
    async fn find_lost_rows(
        &self,
        changes: &PartitionChanges,
    ) -> Result<Option<String>, tokio_postgres::Error> {
        if changes.rewritten.is_empty() && changes.witnesses.is_empty() {
            return Ok(None);
        }
        let first_rows = self.first_rows().await?;
        let rows_of = |oid: u32| {
            let start = first_rows.partition_point(|row| row.partition < oid);
            first_rows[start..].iter().take_while(move |row| row.partition == oid)
        };
        // A trace identifies the commands in which `SET LOGGED` may have rewritten a partition.
        let set_logged_traces = SetLoggedTrace::load(self.client, changes).await?;
        let empty = empty_partitions(self.client, self.table).await?;
        // `horizon` is a transaction id below which all had ended before the file changed.
        // `is_published` means that the same transaction truncated the whole table, and `is_plain`
        // that no `ALTER TABLE` wrote the rows anew.
        for &Rewrite { oid, horizon, is_published, is_plain, .. } in &changes.rewritten {
            // The stream delivers every `TRUNCATE` of a table without partitions. A new file of
            // such a table therefore needs a check only if `ALTER TABLE` may have written it.
            if is_plain && !self.table.is_partitioned {
                continue;
            }
            let is_unwritten = self.unverified.open().unwritten.contains(&oid);
            let is_verified = match (is_unwritten, is_published) {
                (true, _) => empty.contains(&oid),
                (false, true) => !rows_of(oid).any(|row| {
                    set_logged_traces
                        .iter()
                        .any(|trace| trace.has_written(oid, row.xid, row.command))
                }),
                (false, false) => {
                    rows_of(oid).any(|row| horizon.is_some_and(|xid| precedes(row.xid, xid)))
                }
            };
            if is_verified {
                continue;
            }
            let Some(partition) = self.partition(oid).await? else { continue };
            // A partition of which no row was ever published must be empty. Any other must still
            // have a row from before its file changed, or it may have been truncated.
            let is_old = match is_unwritten {
                true => self.pending.ended_rows_sql(),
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
        // A witness is the first row that was written to a partition's new file. If it is gone, the
        // file was truncated in place.
        for (oid, row) in Vec::from_iter(self.unverified.open().witnesses.since(&changes.witnesses))
        {
            if rows_of(oid).any(|first| Some(first.digest) == row) {
                continue;
            }
            let Some(partition) = self.partition(oid).await? else { continue };
            let row = row.map_or("false".to_owned(), |row| {
                self.source_context.salt.rows_sql(self.table, row)
            });
            let sentinel =
                format!("tableoid = {oid} AND {} AND {row}", self.pending.ended_rows_sql());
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
            self.source_context.salt.digest_sql(self.table),
            self.table.sql(),
            self.pending.ended_rows_sql()
        );
        let rows = self.client.query(&query, &[]).await?;
        Ok(Vec::from_iter(rows.iter().map(|row| FirstRow {
            partition: row.get(0),
            xid: row.get(1),
            command: row.get(2),
            digest: Digest(row.get(3)),
        })))
    }

    /// Looks up a partition in the catalog. Returns `None` if it has left the table.
    async fn partition(&self, oid: u32) -> Result<Option<Partition>, tokio_postgres::Error> {
        const QUERY: &str = "
            SELECT oid::regclass::text, relkind = 'r' AND relpersistence = 'u',
                coalesce(pg_get_partition_constraintdef(oid), 'true')
            FROM pg_class WHERE oid = $1 AND $2::oid IN (SELECT pg_partition_ancestors(oid) UNION SELECT oid)";
        // The rows are selected through the parent table, because the role may have no privilege on
        // the partition. The partition's bounds let the server skip the other partitions, unless
        // the table is partitioned by hash.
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
