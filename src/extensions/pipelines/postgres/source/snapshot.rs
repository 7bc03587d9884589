//! *Copies* tables for the PostgreSQL source: reads all their rows from one database snapshot, and
//! turns them into events. Rows are read in key order, so that an interrupted copy can resume at a
//! key.
//!
//! A copy may include rows that an earlier event already sent to the topic. An event's `Repetition`
//! tells sinks whether its row was certainly sent before, or only possibly (*doubtful*). A table's
//! *label* is its name as `schema.table`.

use super::definition::Definition;
use super::events::{Change, ChangeMetadata, Events, Field, Layout};
use super::keyless::{self, CopyCursor, DuplicateCounter};
use super::position::{CopyProgress, Lsn, Position, Sequence};
use super::provenance::Provenance;
use super::source_context::SourceContext;
use super::unverified::UnverifiedPartitions;
use super::{probe, replication};
use crate::columns::Repetition;
use crate::error::Error;
use crate::limits::connect::BATCH_BYTES;
use crate::postgres::catalog::{Table, list, quote};
use crate::postgres::database::{Connection, Database, OrCannot};
use bytes::Bytes;
use futures::TryStreamExt;
use pg_walstream::ColumnData;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use tokio_postgres::CopyOutStream;

/// An open snapshot, with the tables that are left to read.
pub(super) struct Snapshot {
    connection: Connection,
    /// The LSN and time that all events of this snapshot carry.
    metadata: ChangeMetadata,
    tables: VecDeque<Table>,
    /// The tables' definitions by OID. The snapshot's locks keep them from changing.
    definitions: BTreeMap<u32, Definition>,
    /// The read of the first of `tables`, once it has begun.
    scan: Option<Scan>,
}

/// The read of one table, by a running `COPY`.
struct Scan {
    rows: Pin<Box<CopyOutStream>>,
    /// How the table's rows are turned into events.
    layout: Layout,
    /// The positions of the key's columns in a row.
    key: Vec<usize>,
    /// Counts equal rows, if the table has no key.
    duplicates: Option<DuplicateCounter>,
    /// Whether the topic already has all rows of the table from an earlier copy.
    is_repeat: bool,
    /// Whether some of the rows may have been sent before, and the source cannot tell which.
    is_doubtful: bool,
    /// Whether the `COPY` adds a last field to each row. That field says whether the row was sent
    /// before, and is NULL if that is unknown.
    has_was_sent_field: bool,
}

impl Snapshot {
    /// Takes a snapshot, to read `tables` in this order.
    pub(super) async fn take(
        database: &Database,
        source_context: &SourceContext,
        tables: &[&Table],
        now_ms: i64,
    ) -> Result<Self, Error> {
        const FIND_REWRITTEN_TABLE_SQL: &str = "
            SELECT FROM unnest($1::oid[]) given
                LEFT JOIN pg_partition_tree(given) part ON true
                JOIN pg_class c ON c.oid = coalesce(part.relid, given)
            WHERE c.relfilenode <> pg_relation_filenode(c.oid) LIMIT 1";
        let action = "start the snapshot";
        let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
        let definitions = source_context.definitions(&oids).await?;
        let connection = database.connect().await?;
        let export = replication::export_snapshot(database).await?;
        // `row_security` is turned off, so that a policy that would hide rows causes an error
        // instead.
        let begin = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET TRANSACTION SNAPSHOT '{}'; \
             SET LOCAL row_security = off; LOCK TABLE {} IN ACCESS SHARE MODE",
            export.name,
            list(tables.iter().map(|table| table.sql_without_inheritors()))
        );
        connection.batch_execute(&begin).await.or_cannot(action)?;
        let lsn = export.lsn;
        export.connection.close().await;
        // The attempt fails if a table was altered between the snapshot and the lock. If the
        // alteration rewrote the table, all its rows are newer than the snapshot, so the copy would
        // find none.
        let changed = || Error::Outage(format!("cannot {action}: a table was altered meanwhile"));
        if connection
            .query_opt(FIND_REWRITTEN_TABLE_SQL, &[&oids])
            .await
            .or_cannot(action)?
            .is_some()
            || source_context.definitions(&oids).await? != definitions
        {
            return Err(changed());
        }
        for table in tables {
            if Table::load(&connection, table.oid).await?.as_ref() != Some(table) {
                return Err(changed());
            }
        }
        let sequence = Sequence { commit: lsn, change: 0 };
        Ok(Self {
            connection,
            metadata: ChangeMetadata { sequence, lsn: lsn.0, xid: None, time_ms: now_ms },
            tables: tables.iter().map(|&table| table.clone()).collect(),
            definitions,
            scan: None,
        })
    }

    /// The snapshot holds exactly the transactions that committed before this.
    pub(super) fn lsn(&self) -> Lsn {
        self.metadata.sequence.commit
    }

    /// Whether all tables have been read.
    pub(super) fn is_complete(&self) -> bool {
        self.tables.is_empty()
    }

    /// Reads up to a batch of rows from one table, and moves `position` past them.
    pub(super) async fn read(
        &mut self,
        source_context: &SourceContext,
        position: &mut Position,
        events: &mut Events,
    ) -> Result<(), Error> {
        assert_eq!(position.lsn, Some(self.lsn()), "the stream has caught up with the snapshot");
        let Some(table) = self.tables.front() else { return Ok(()) };
        let action = format!("read table {}", table.label());
        let scan = match &mut self.scan {
            Some(scan) => scan,
            idle => {
                let label = table.label();
                let empty_definition = Definition::default();
                let definition = self.definitions.get(&table.oid).unwrap_or(&empty_definition);
                let is_repeat = position.copied.contains(&table.oid)
                    || position.copying(table.oid).is_some_and(|copying| copying.is_repeat);
                if position.copying(table.oid).is_none() {
                    position.reset(table.oid);
                    let empty = probe::empty_partitions(&self.connection, table).await;
                    position.alterations.begin(&label, definition, empty.or_cannot(&action)?);
                }
                let resume_from = position.copying(table.oid);
                purlin_base::info!(table = ?label, resumed = resume_from.is_some(), "copying a table");
                let unverified =
                    position.alterations.unverified(&label).cloned().unwrap_or_default();
                let scan = Scan::start(
                    &self.connection,
                    source_context,
                    table,
                    resume_from,
                    &unverified,
                    is_repeat,
                )
                .await;
                let scan = idle.insert(scan.or_cannot(&action)?);
                let replaces_rows = resume_from.is_none() && position.known.contains_key(&label);
                scan.is_doubtful = match resume_from {
                    Some(resume_from) => resume_from.is_doubtful,
                    None => {
                        replaces_rows
                            && !is_repeat
                            && !source_context.tables_of_deleted_topics.contains(&label)
                    }
                };
                if replaces_rows {
                    // The events of a copy that replaces earlier rows carry its snapshot's LSN in
                    // the header `purlin.copy`, which tells sinks which copy they belong to.
                    position.alterations.set_copy_lsn(&label, self.metadata.sequence.commit);
                }
                scan.layout.set_copy(position.alterations.copy(&label));
                let all_copied = self.definitions.len() == source_context.tables.len();
                // The neighbour is another table of the same topic. Truncate events name it, so
                // that sinks can find all tables in the topic.
                scan.layout.set_neighbour(source_context.neighbour(&label, all_copied));
                let description = definition.description();
                source_context
                    .describe(&mut scan.layout, &label, description, position, true)
                    .await?;
                if replaces_rows {
                    scan.layout.set_repetition(Some(Repetition::Certain));
                    // A truncate event removes the rows of the earlier copy. Its LSN is one below
                    // the snapshot's, so that it sorts after the earlier events, and before this
                    // copy's rows.
                    let sequence = Sequence { commit: Lsn(self.metadata.lsn - 1), change: 0 };
                    events.push(
                        &scan.layout,
                        &ChangeMetadata { sequence, ..self.metadata },
                        Change::Truncate,
                    );
                }
                let doubt = scan.is_doubtful.then_some(Repetition::Doubtful);
                scan.layout.set_repetition(is_repeat.then_some(Repetition::Certain).or(doubt));
                scan
            }
        };
        let mut row = Vec::new();
        while events.bytes() < BATCH_BYTES {
            let Some(line) = scan.rows.try_next().await.or_cannot(&action)? else {
                purlin_base::info!(table = ?table.label(), "table copied");
                position.copied.insert(table.oid);
                position.copying = None;
                position.alterations.end(&table.label());
                self.scan = None;
                self.tables.pop_front();
                return Ok(());
            };
            split_line(&line, &mut row);
            if scan.has_was_sent_field
                && let Some(was_sent) = row.pop()
            {
                scan.layout.set_repetition(match was_sent.as_bytes() {
                    b"t" => Some(Repetition::Certain),
                    b"f" => None,
                    _ => Some(Repetition::Doubtful),
                });
            }
            if row.len() != scan.layout.width() {
                return Err(Error::Fatal(format!("cannot {action}: a row is malformed")));
            }
            if scan.duplicates.as_mut().is_none_or(|duplicates| duplicates.count(&row)) {
                events.push(&scan.layout, &self.metadata, Change::Read(&row));
            }
        }
        position.copying = Some(CopyProgress {
            table: table.oid,
            columns: CopyProgress::columns_of(table),
            key: match &scan.duplicates {
                Some(duplicates) => duplicates.cursor().into_key(),
                None => super::texts(&row, &scan.key),
            },
            sealed_key: None,
            is_repeat: scan.is_repeat,
            is_doubtful: scan.is_doubtful,
        });
        Ok(())
    }
}

impl Scan {
    /// Starts the `COPY` of a table. `resume_from` is the progress of an interrupted copy to
    /// resume. `unverified` has the changes to the table's partitions that the WAL omits. They
    /// decide which rows count as sent before.
    async fn start(
        connection: &Connection,
        source_context: &SourceContext,
        table: &Table,
        resume_from: Option<&CopyProgress>,
        unverified: &UnverifiedPartitions,
        is_repeat: bool,
    ) -> Result<Self, tokio_postgres::Error> {
        let SourceContext { identity, salt, .. } = source_context;
        let is_keyless = table.key.is_empty();
        let mut order = if is_keyless { keyless::digest_sql(table) } else { table.key_sql() };
        let mut filter = String::new();
        if let Some(resume_from) = resume_from {
            // COPY takes no parameters, so the key to resume after is passed in custom session
            // settings.
            for (part, value) in resume_from.key.iter().enumerate() {
                let name = format!("purlin.key{part}");
                connection.execute("SELECT set_config($1, $2, true)", &[&name, value]).await?;
            }
            let is_later = match is_keyless {
                true => ">= decode(current_setting('purlin.key0'), 'hex')".to_owned(),
                false => {
                    format!(
                        "> {}",
                        table.key_from(|part| format!("current_setting('purlin.key{part}')"))
                    )
                }
            };
            // The rows of partitions that were attached since the copy began are left to the next
            // copy.
            let unsent_rows =
                Provenance::load(connection, table, salt, unverified, unverified.open())
                    .await?
                    .unsent_rows();
            filter = format!("WHERE ({order}) {is_later} AND NOT {unsent_rows}");
        }
        let columns: Vec<_> = table.columns.iter().filter(|column| !column.is_generated).collect();
        let key: Vec<usize> = table
            .key_columns()
            .filter_map(|part| columns.iter().position(|column| column.number == part.number))
            .collect();
        let has_was_sent_field = is_repeat && unverified.copying().is_open();
        let mut was_sent = None;
        if has_was_sent_field {
            let rows =
                Provenance::load(connection, table, salt, unverified, unverified.copying()).await?;
            was_sent = Some(format!(
                "CASE WHEN {} THEN {} WHEN NOT {} THEN true END",
                rows.unsent_rows(),
                if unverified.is_second_copy() { "NULL" } else { "false" },
                rows.doubtful_rows()
            ));
            if is_keyless {
                // The rows are also sorted by the `was_sent` field, because equal rows may differ
                // in it, and a resumed copy must skip the same ones that were sent before.
                order += &format!(", {}", columns.len() + 1);
            }
        }
        let statement = format!(
            "COPY (SELECT {} FROM {} {filter} ORDER BY {order}) TO STDOUT",
            list(columns.iter().map(|column| quote(&column.name)).chain(was_sent)),
            table.sql_without_inheritors(),
        );
        let fields = (columns.iter().enumerate())
            .map(|(column_index, column)| {
                Field::new(&column.name, column.format, key.contains(&column_index))
            })
            .collect();
        Ok(Self {
            rows: Box::pin(connection.copy_out(&statement).await?),
            layout: Layout::new(identity, &table.schema, &table.name, fields),
            key,
            duplicates: is_keyless.then(|| {
                DuplicateCounter::new(
                    resume_from.and_then(|resume_from| CopyCursor::from_key(&resume_from.key)),
                )
            }),
            is_repeat,
            is_doubtful: false,
            has_was_sent_field,
        })
    }
}

/// Splits a line of `COPY`'s text format. The server sends one line in each message.
fn split_line(line: &Bytes, row: &mut Vec<ColumnData>) {
    row.clear();
    for field in line.strip_suffix(b"\n").unwrap_or(line).split(|&byte| byte == b'\t') {
        row.push(match field {
            br"\N" => ColumnData::null(),
            _ if field.contains(&b'\\') => ColumnData::text(unescape(field)),
            _ => ColumnData::text_bytes(line.slice_ref(field)),
        });
    }
}

fn unescape(field: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(field.len());
    let mut bytes = field.iter().copied();
    while let Some(byte) = bytes.next() {
        text.push(match (byte == b'\\').then(|| bytes.next()).flatten() {
            None => byte,
            Some(b'b') => 0x08,
            Some(b'f') => 0x0c,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'v') => 0x0b,
            Some(other) => other,
        });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutations;

    #[test]
    fn a_mutated_copy_line_has_one_column_for_each_field() {
        let sample = "1\t\\N\ta\\tb\\\\N\\n\t\n";
        let mut row = Vec::new();
        split_line(&sample.into(), &mut row);
        let texts: Vec<&[u8]> = row.iter().map(ColumnData::as_bytes).collect();
        assert_eq!(texts, [&b"1"[..], b"", b"a\tb\\N\n", b""]);
        assert!(row[1].is_null() && !row[3].is_null());
        for line in mutations::of(&[sample], 5_000) {
            let fields = line.split(|byte| *byte == b'\t').count();
            split_line(&line.into(), &mut row);
            assert_eq!(row.len(), fields);
        }
    }
}
