//! Tells the rows of a partition that the topic has had from those that it has not, by their transaction ids.
//!
//! `ATTACH PARTITION` locks the new partition, so any other transaction wrote to it either wholly before,
//! or afterwards and in the stream. But a row has the id of its savepoint, which the stream does not tell.
//! A row that neither side can claim is doubtful.

use super::doubts::{Absence, Changes, Doubts};
use super::writers::{Writers, precedes};
use crate::connect::postgres::catalog::list;
use tokio_postgres::{Client, Error};

/// SQL conditions for rows of the whole table.
#[derive(Default)]
pub(super) struct Provenance {
    unsent: Vec<String>,
    doubtful: Vec<String>,
}

impl Provenance {
    /// For the partitions in `changes`, which belong to `doubts`.
    pub(super) async fn load(
        client: &Client,
        doubts: &Doubts,
        changes: &Changes,
    ) -> Result<Self, Error> {
        let mut rows = Self::default();
        for &oid in &changes.joined {
            let Some(link) = Link::load(client, oid, &changes.joined).await? else { continue };
            rows.unsent.push(link.unsent_rows(doubts));
            rows.doubtful.push(link.suspect_rows(doubts));
        }
        for &Absence { oid, horizon } in &changes.returned {
            let query = "SELECT relid::oid FROM pg_partition_tree($1::oid) WHERE isleaf";
            let is_older = horizon.map_or("false".to_owned(), older_than);
            for leaf in client.query(query, &[&oid]).await? {
                rows.add(changes, leaf.get(0), &format!("NOT ({is_older})"));
            }
        }
        // `SET LOGGED` writes all rows anew, together with the partition's row in the catalog. A `TRUNCATE`
        // precedes its rows, and a change of type also writes a column's row.
        const REWRITES: &str = "
            SELECT oid, xmin::text, cmin::text,
                EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.xmin = c.xmin)
            FROM pg_class c WHERE oid = ANY($1)";
        let oids = Vec::from_iter(changes.rewritten.iter().map(|rewrite| rewrite.oid));
        for row in client.query(REWRITES, &[&oids]).await? {
            let (xid, command, is_retyped): (&str, &str, bool) =
                (row.get(1), row.get(2), row.get(3));
            let rewritten = format!("xmin = '{xid}'::xid AND {COMMAND} <= {command}");
            rows.add(changes, row.get(0), if is_retyped { "false" } else { &rewritten });
        }
        Ok(rows)
    }

    fn add(&mut self, changes: &Changes, partition: u32, doubtful: &str) {
        match changes.unwritten.contains(&partition) {
            true => self.unsent.push(format!("tableoid = {partition}")),
            false => self.doubtful.push(format!("tableoid = {partition} AND {doubtful}")),
        }
    }

    /// The rows that the topic has never had.
    pub(super) fn unsent_rows(&self) -> String {
        any(self.unsent.iter().cloned())
    }

    /// The rows that it may lack. Some of them are unsent.
    pub(super) fn doubtful_rows(&self) -> String {
        any(self.doubtful.iter().cloned())
    }
}

/// The number of the command that wrote a row, within its transaction. Savepoints share the count.
const COMMAND: &str = "cmin::text::int8";

/// An update or delete overwrites the [`COMMAND`], even if it is rolled back.
const IS_UNTOUCHED: &str = "xmax = '0'::xid";

/// How a table became a partition.
pub(super) struct Link {
    /// Those of itself and its own partitions that hold rows, and are new to the table.
    leaves: Vec<u32>,
    xid: u32,
    command: u32,
    /// The command that created the table, if the same transaction ran it.
    creation: Option<u32>,
}

impl Link {
    /// `None` if it is no partition, or was created as one.
    pub(super) async fn load(
        client: &Client,
        oid: u32,
        new: &[u32],
    ) -> Result<Option<Self>, Error> {
        // The row of a system column stays as it was created. Attaching rewrites those of all others.
        const QUERY: &str = "
            SELECT ARRAY(SELECT relid::oid FROM pg_partition_tree(h.inhrelid)
                    WHERE isleaf AND relid::oid = ANY($2)),
                h.xmin::text::oid, h.cmin::text::oid, CASE WHEN h.xmin = a.xmin THEN a.cmin::text::oid END
            FROM pg_inherits h JOIN pg_attribute a ON (a.attrelid, a.attnum) = (h.inhrelid, -1)
            WHERE h.inhrelid = $1 AND NOT EXISTS (SELECT FROM pg_attribute u
                WHERE u.attrelid = a.attrelid AND u.attnum > 0 AND u.xmin = a.xmin AND u.cmin = a.cmin)";
        Ok(client.query_opt(QUERY, &[&oid, &new]).await?.map(|row| Self {
            leaves: row.get(0),
            xid: row.get(1),
            command: row.get(2),
            creation: row.get(3),
        }))
    }

    /// The rows that it had before.
    fn unsent_rows(&self, doubts: &Doubts) -> String {
        let Self { xid, command, .. } = self;
        any(self.leaves.iter().map(|&leaf| match doubts.writers(leaf) {
            None => format!("tableoid = {leaf}"),
            Some(writers) => format!(
                "tableoid = {leaf} AND ({} OR xmin = '{xid}'::xid AND {IS_UNTOUCHED} AND {COMMAND} < {command})",
                older_than(writers.oldest())
            ),
        }))
    }

    /// The rows that it may have had before.
    pub(super) fn suspect_rows(&self, doubts: &Doubts) -> String {
        any(self.leaves.iter().map(|&leaf| {
            let mut sent = doubts.writers(leaf).map(|it| self.rows_of(it)).unwrap_or_default();
            // No other transaction could see the table before it was attached.
            sent.extend(self.creation.map(|created| {
                let attached = self.command;
                format!("{IS_UNTOUCHED} AND ({COMMAND} <= {created} OR {COMMAND} >= {attached})")
            }));
            format!("tableoid = {leaf} AND NOT {}", any(sent))
        }))
    }

    /// Conditions for rows that the stream has brought.
    fn rows_of(&self, writers: &Writers) -> Vec<String> {
        let first = writers.first();
        // It may have attached the table in a savepoint, or written to it before it was detached.
        if precedes(first, self.xid) && self.creation.is_none() {
            return Vec::new();
        }
        let mut rows = vec![written_by(writers.later())];
        rows.push(match precedes(self.xid, first) {
            true => written_by(&[first]),
            false => {
                format!(
                    "{} AND {IS_UNTOUCHED} AND {COMMAND} >= {}",
                    written_by(&[first]),
                    self.command
                )
            }
        });
        rows.extend(writers.successor().map(|xid| format!("NOT ({})", older_than(xid))));
        rows
    }
}

fn any(conditions: impl IntoIterator<Item = String>) -> String {
    let all = conditions.into_iter().fold(String::new(), |all, one| all + " OR " + &one);
    format!("(false{all})")
}

pub(super) fn written_by(xids: &[u32]) -> String {
    format!("xmin = ANY('{{{}}}'::xid[])", list(xids.iter().map(u32::to_string)))
}

/// The id of a frozen row may be so old that its age is negative.
pub(super) fn older_than(xid: u32) -> String {
    format!("age(xmin) NOT BETWEEN 0 AND age('{xid}'::xid)")
}
