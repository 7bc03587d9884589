//! Builds SQL conditions that tell which rows of a table's partition the PostgreSQL source has
//! already published to its topic. This matters after changes that the WAL omits, such as attaching
//! a partition with rows.
//!
//! The conditions use the rows' transaction ids. `ATTACH PARTITION` locks the new partition, so any
//! other transaction wrote to it either wholly before, and its rows are *unsent*, or afterwards,
//! and its rows were in the replication stream. But a row that was written within a savepoint has
//! that savepoint's own id, which the stream does not report. A row that cannot be assigned to
//! either case is *doubtful*, or *suspect*. A partition's *writers* are the transactions that may
//! have written to it, according to the stream.

use super::digest::Salt;
use super::unverified::{Detachment, PartitionChanges, UnverifiedPartitions};
use super::writers::{PartitionWriters, precedes};
use crate::postgres::catalog::{Table, list};
use std::ops::RangeInclusive;
use tokio_postgres::{Client, Error};

/// SQL conditions that select a table's unsent and doubtful rows.
#[derive(Default)]
pub(super) struct Provenance {
    unsent: Vec<String>,
    doubtful: Vec<String>,
}

impl Provenance {
    /// Builds the conditions for the partitions that `changes` lists as attached, attached again or
    /// rewritten. `unverified` has what the stream has shown about their writers.
    pub(super) async fn load(
        client: &Client,
        table: &Table,
        salt: &Salt,
        unverified: &UnverifiedPartitions,
        changes: &PartitionChanges,
    ) -> Result<Self, Error> {
        let mut rows = Self::default();
        for &oid in &changes.joined {
            let Some(link) = Attachment::load(client, oid, &changes.joined).await? else {
                continue;
            };
            rows.unsent.push(link.unsent_rows(unverified));
            rows.doubtful.extend(link.suspect_rows(table, salt, unverified));
        }
        for &Detachment { oid, horizon } in &changes.returned {
            let query = "SELECT relid::oid FROM pg_partition_tree($1::oid) WHERE isleaf";
            let is_older = horizon.map_or("false".to_owned(), older_than);
            for leaf in client.query(query, &[&oid]).await? {
                rows.add_partition(changes, leaf.get(0), &format!("NOT ({is_older})"));
            }
        }
        let all = SetLoggedTrace::load(client, changes).await?;
        for rewrite in &changes.rewritten {
            let matching = all.iter().filter(|trace| trace.partition == rewrite.oid);
            rows.add_partition(changes, rewrite.oid, &any_of(matching.map(SetLoggedTrace::rows)));
        }
        Ok(rows)
    }

    /// Adds a partition. All its rows are unsent if none was ever published. Otherwise, those that
    /// meet the SQL condition `doubtful` are doubtful.
    fn add_partition(&mut self, changes: &PartitionChanges, partition: u32, doubtful: &str) {
        match changes.unwritten.contains(&partition) {
            true => self.unsent.push(format!("tableoid = {partition}")),
            false => self.doubtful.push(format!("tableoid = {partition} AND {doubtful}")),
        }
    }

    /// The rows that the topic has never had.
    pub(super) fn unsent_rows(&self) -> String {
        any_of(self.unsent.iter().cloned())
    }

    /// The rows that the topic may lack. Some of them are unsent.
    pub(super) fn doubtful_rows(&self) -> String {
        any_of(self.doubtful.iter().cloned())
    }
}

/// Identifies the transaction and commands in which `SET LOGGED` may have rewritten a partition.
/// The WAL lacks that partition's changes from the time when it was unlogged. `SET LOGGED` writes
/// all rows anew, in the command that updates the partition's row in `pg_class`. A `TRUNCATE`
/// updates that row too, but the rows that are inserted after it have later command numbers.
pub(super) struct SetLoggedTrace {
    partition: u32,
    /// The id of the transaction that may have rewritten the partition.
    xid: u32,
    /// The numbers, within that transaction, of the commands that may have done so.
    commands: RangeInclusive<u32>,
}

impl SetLoggedTrace {
    /// Loads the traces that `SET LOGGED` may have left in the rewritten partitions.
    pub(super) async fn load(
        client: &Client,
        changes: &PartitionChanges,
    ) -> Result<Vec<Self>, Error> {
        // The query first takes the command that wrote the partition's row in `pg_class`. If a
        // later command has updated that row, the link to a new TOAST table still shows the
        // rewrite. So may the indexes, which are rebuilt some commands later.
        const QUERY: &str = "
            SELECT c.oid, trace.* FROM pg_class c CROSS JOIN LATERAL (
                SELECT 'table', c.xmin::text::oid, c.cmin::text::oid, c.cmin::text::oid
                UNION ALL
                SELECT 'toast', d.xmin::text::oid, d.cmin::text::oid, d.cmin::text::oid FROM pg_depend d
                WHERE (d.classid, d.objid, d.refobjid) = ('pg_class'::regclass, c.reltoastrelid, c.oid)
                UNION ALL
                SELECT 'index', r.xmin::text::oid, 0, max(r.cmin::text::oid)
                FROM pg_index i JOIN pg_class r ON r.oid = i.indexrelid AND r.relfilenode <> r.oid
                WHERE i.indrelid = c.oid AND (NOT r.xmin = c.xmin OR r.cmin::text::int8 < c.cmin::text::int8)
                GROUP BY 2) trace
            WHERE c.oid = ANY($1)";
        // A rewrite is plain if it is certain that no `ALTER TABLE` wrote the rows anew.
        let suspects = changes.rewritten.iter().filter(|rewrite| !rewrite.is_plain);
        let rows =
            client.query(QUERY, &[&Vec::from_iter(suspects.map(|rewrite| rewrite.oid))]).await?;
        let mut all = Vec::new();
        for kind in ["table", "toast", "index"] {
            let of_kind = rows.iter().filter(|row| row.get::<_, &str>(1) == kind);
            let traces = Vec::from_iter(of_kind.map(|row| Self {
                partition: row.get(0),
                xid: row.get(2),
                commands: row.get(3)..=row.get(4),
            }));
            let table_rewrite_xid = Self::whole_table_rewrite_xid(&traces, changes);
            all.extend(traces.into_iter().filter(|trace| Some(trace.xid) != table_rewrite_xid));
        }
        Ok(all)
    }

    /// Returns the transaction that has rewritten the whole table, if one has. Such a rewrite
    /// leaves traces like those of `SET LOGGED`. It overwrites all older traces, so its own is the
    /// oldest, not counting partitions that were attached afterwards.
    fn whole_table_rewrite_xid(traces: &[Self], changes: &PartitionChanges) -> Option<u32> {
        let oldest = |was_attached: bool| {
            let matching =
                traces.iter().filter(|trace| changes.was_attached(trace.partition) == was_attached);
            matching
                .map(|trace| trace.xid)
                .reduce(|oldest, other| if precedes(oldest, other) { oldest } else { other })
        };
        changes.is_table_rewritten.then(|| oldest(false).or_else(|| oldest(true))).flatten()
    }

    /// Whether this possible rewrite includes that command of that transaction, in that partition.
    pub(super) fn has_written(&self, partition: u32, xid: u32, command: u32) -> bool {
        (self.partition, self.xid) == (partition, xid) && self.commands.contains(&command)
    }

    /// Returns a condition for the rows that these commands wrote.
    fn rows(&self) -> String {
        let first = self.commands.start();
        let last = self.commands.end();
        format!("{} AND {COMMAND_NUMBER} BETWEEN {first} AND {last}", written_by(&[self.xid]))
    }
}

/// The number of the command that wrote a row, within its transaction. Savepoints share the count.
const COMMAND_NUMBER: &str = "cmin::text::int8";

/// The SQL condition for rows whose [`COMMAND_NUMBER`] is reliable. An update or delete overwrites
/// that number, even if it is rolled back.
const COMMAND_NUMBER_IS_RELIABLE: &str = "xmax = '0'::xid";

/// How a table became a partition.
pub(super) struct Attachment {
    /// The OIDs of the newly joined tables that store this partition's rows. That is the partition
    /// itself, or its own partitions if it has any.
    leaves: Vec<u32>,
    xid: u32,
    /// The number of the command that made it a partition, within the transaction `xid`.
    command: u32,
    /// The command that created the table, if the same transaction ran it.
    creation: Option<u32>,
    /// False if it was created as a partition.
    is_attached: bool,
}

impl Attachment {
    /// Loads how table `oid` was attached. `new` has all tables that have newly joined the
    /// partitioned table. Returns `None` if `oid` is not a partition.
    pub(super) async fn load(
        client: &Client,
        oid: u32,
        new: &[u32],
    ) -> Result<Option<Self>, Error> {
        // The `pg_attribute` row of a system column shows when the table was created, because it
        // never changes. Attaching rewrites the rows of all other columns, which tells an attached
        // table from one that was created as a partition.
        const QUERY: &str = "
            SELECT ARRAY(SELECT relid::oid FROM pg_partition_tree(h.inhrelid)
                    WHERE isleaf AND relid::oid = ANY($2)),
                h.xmin::text::oid, h.cmin::text::oid, CASE WHEN h.xmin = a.xmin THEN a.cmin::text::oid END,
                NOT EXISTS (SELECT FROM pg_attribute u
                    WHERE u.attrelid = a.attrelid AND u.attnum > 0 AND u.xmin = a.xmin AND u.cmin = a.cmin)
            FROM pg_inherits h JOIN pg_attribute a ON (a.attrelid, a.attnum) = (h.inhrelid, -1)
            WHERE h.inhrelid = $1";
        Ok(client.query_opt(QUERY, &[&oid, &new]).await?.map(|row| Self {
            leaves: row.get(0),
            xid: row.get(1),
            command: row.get(2),
            creation: row.get(3),
            is_attached: row.get(4),
        }))
    }

    /// Returns a condition for the rows that the partition had before it was attached.
    fn unsent_rows(&self, unverified: &UnverifiedPartitions) -> String {
        let Self { xid, command, .. } = self;
        let is_new =
            |leaf: &&u32| self.creation.is_some() || !unverified.may_have_forgotten(**leaf);
        any_of(self.leaves.iter().filter(is_new).map(|&leaf| match unverified.writers(leaf) {
            None => format!("tableoid = {leaf}"),
            Some(writers) => format!(
                "tableoid = {leaf} AND ({} OR xmin = '{xid}'::xid AND {COMMAND_NUMBER_IS_RELIABLE} AND {COMMAND_NUMBER} < {command})",
                older_than(writers.oldest())
            ),
        }))
    }

    /// Returns a condition for the rows that the partition may have had before it was attached, or
    /// `None` if it can have had none.
    pub(super) fn suspect_rows(
        &self,
        table: &Table,
        salt: &Salt,
        unverified: &UnverifiedPartitions,
    ) -> Option<String> {
        let rows = self.leaves.iter().map(|&leaf| {
            let writers = unverified.writers(leaf);
            let mut sent = writers.map(|writers| self.streamed_rows(writers)).unwrap_or_default();
            // The table was created and attached in one transaction, so no other could write to it
            // in between. Only rows from the commands between those two are suspect.
            if let Some(created) = self.creation {
                let attached = self.command;
                sent.push(format!(
                    "{COMMAND_NUMBER_IS_RELIABLE} AND ({COMMAND_NUMBER} <= {created} OR {COMMAND_NUMBER} >= {attached})"
                ));
                sent.extend(writers.and_then(|writers| rows_if_it_was_empty(table, salt, writers)));
            }
            format!("tableoid = {leaf} AND NOT {}", any_of(sent))
        });
        self.is_attached.then(|| any_of(rows))
    }

    /// Returns SQL conditions for the rows that the stream has delivered.
    fn streamed_rows(&self, writers: &PartitionWriters) -> Vec<String> {
        let first = writers.first();
        // No row counts as delivered if the first writer in the stream is older than the
        // attachment. It may have attached the table in a savepoint, or have written to it before
        // an earlier detachment.
        if precedes(first, self.xid) && self.creation.is_none() {
            return Vec::new();
        }
        let mut rows = vec![written_by(writers.later())];
        rows.push(match precedes(self.xid, first) {
            true => written_by(&[first]),
            false => {
                format!(
                    "{} AND {COMMAND_NUMBER_IS_RELIABLE} AND {COMMAND_NUMBER} >= {}",
                    written_by(&[first]),
                    self.command
                )
            }
        });
        // `successor` is a transaction that is taken to have begun after the first writer had
        // ended. Rows that are not older than it were written after the attachment, so they were
        // streamed even if they have a savepoint's id.
        rows.extend(writers.successor().map(|xid| format!("NOT ({})", older_than(xid))));
        rows
    }
}

/// Returns a condition that selects the streamed rows, provided that the partition was empty before
/// the stream's first row for it. That is the case if this row, which the condition recognises by
/// its digest under `salt`, is in the file's first slot (`ctid` is `(0,1)`). `VACUUM` could free
/// that slot for reuse, but only after the transactions that overlap the partition's loading have
/// ended.
fn rows_if_it_was_empty(table: &Table, salt: &Salt, writers: &PartitionWriters) -> Option<String> {
    Some(format!(
        "NOT ({}) AND EXISTS (SELECT FROM {} WHERE tableoid = {} AND ctid = '(0,1)' AND {})",
        older_than(writers.oldest()),
        table.sql(),
        writers.partition(),
        salt.rows_sql(table, writers.first_row()?)
    ))
}

/// Joins SQL conditions with `OR`. The result is false if there are none.
fn any_of(conditions: impl IntoIterator<Item = String>) -> String {
    let all =
        conditions.into_iter().fold(String::new(), |all, condition| all + " OR " + &condition);
    format!("(false{all})")
}

/// Returns a condition for the rows that one of these transactions wrote.
pub(super) fn written_by(xids: &[u32]) -> String {
    format!("xmin = ANY('{{{}}}'::xid[])", list(xids.iter().map(u32::to_string)))
}

/// Returns a condition for the rows from before transaction `xid`. The id of a frozen row may be so
/// old that its age is negative.
pub(super) fn older_than(xid: u32) -> String {
    format!("age(xmin) NOT BETWEEN 0 AND age('{xid}'::xid)")
}
