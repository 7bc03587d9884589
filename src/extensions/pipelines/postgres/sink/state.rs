//! The tables in which the PostgreSQL sink keeps its own state, in the target database.
//!
//! `purlin_offsets` has each partition's offset and its *basis*. The basis is what was known of the
//! log when the offset was stored, such as the leader epoch. `purlin_sources` names the source
//! table of each target table.
//!
//! `purlin_truncations` has each target's *marks*, which are named pairs of numbers. The sink uses
//! them to tell whether a record came before or after a truncation or deletion in another
//! partition. An *instance* is one of the processes that share the pipeline's partitions.

use super::changes::{Action, Change};
use crate::connector::{Advance, Basis, Bookmark, Partition, StoredTopics};
use crate::error::Error;
use crate::events::{Scales, Tombstones, Truncations, move_truncations_before_later_events};
use crate::origin::Origin;
use crate::postgres::catalog::Table;
use crate::postgres::database::OrCannot;
use crate::record::Record;
use purlin_base::types::{Offset, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use tokio_postgres::types::{PgLsn, ToSql};
use tokio_postgres::{Client, Statement};

/// Prepared statements on the state of one pipeline.
pub(super) struct State {
    pipeline: String,
    insert_offset: Statement,
    update_offset: Statement,
    /// Takes the pipeline's advisory lock on its marks in shared mode.
    lock_marks_shared: Statement,
    /// Reads all marks of a pipeline.
    read_marks: Statement,
}

/// The JSON in the column `basis`. It repeats the offset that it belongs to, and is ignored if an
/// older Purlin version or an operator has since moved the offset without it.
#[derive(Serialize, Deserialize)]
struct StoredBasis {
    offset: i64,
    #[serde(flatten)]
    basis: Basis,
}

/// Whether the table `purlin_offsets` was created by an older Purlin version, without the column
/// `basis`. Fails if it was, and the database role cannot add the column.
async fn lacks_basis(client: &Client) -> Result<bool, Error> {
    const QUERY: &str = "
        SELECT pg_has_role(relowner, 'USAGE'), relowner::regrole::text FROM pg_class
        WHERE oid = 'purlin_offsets'::regclass
            AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = oid AND attname = 'basis')";
    match client.query_opt(QUERY, &[]).await.or_cannot("look up table purlin_offsets")? {
        Some(row) if !row.get::<_, bool>(0) => Err(Error::Fatal(format!(
            "table purlin_offsets lacks the column basis, without which the sink could miss records \
             after a failover; as its owner {}, run: ALTER TABLE purlin_offsets ADD basis text",
            row.get::<_, &str>(1)
        ))),
        row => Ok(row.is_some()),
    }
}

/// Whether the tables exist.
pub(super) async fn exists(client: &Client) -> Result<bool, Error> {
    let query = "SELECT num_nulls(to_regclass('purlin_offsets'), to_regclass('purlin_sources'), \
                 to_regclass('purlin_truncations'))";
    let row = client.query_one(query, &[]).await.or_cannot("look up table purlin_offsets")?;
    Ok(row.get::<_, i32>(0) == 0)
}

/// Fails unless the role may use the tables, or create them.
pub(super) async fn check(client: &Client) -> Result<String, Error> {
    if exists(client).await? {
        let names = ["purlin_offsets", "purlin_sources", "purlin_truncations"].map(str::to_owned);
        for table in Table::named(client, &names).await? {
            table.require(client, &["SELECT", "INSERT", "UPDATE"]).await?;
        }
        lacks_basis(client).await?;
        return Ok("offsets are stored in table purlin_offsets".to_owned());
    }
    let query = "SELECT has_schema_privilege(current_schema(), 'CREATE') IS TRUE";
    if client.query_one(query, &[]).await.or_cannot("read the role's privileges")?.get(0) {
        return Ok("tables purlin_offsets, purlin_sources and purlin_truncations will be created"
            .to_owned());
    }
    Err(Error::Fatal(
        "cannot create table purlin_offsets; grant the role CREATE on the first schema of its \
         search_path"
            .to_owned(),
    ))
}

/// Removes the pipeline's rows.
pub(super) async fn delete(client: &Client, pipeline: &str) -> Result<(), Error> {
    const DELETE: &str = "
        WITH truncations AS (DELETE FROM purlin_truncations WHERE pipeline = $1),
            sources AS (DELETE FROM purlin_sources WHERE pipeline = $1)
        DELETE FROM purlin_offsets WHERE pipeline = $1";
    if exists(client).await? {
        client.execute(DELETE, &[&pipeline]).await.or_cannot("delete the stored offsets")?;
    }
    Ok(())
}

impl State {
    /// Creates the tables if they are missing.
    pub(super) async fn open(client: &Client, pipeline: &str) -> Result<Self, Error> {
        // These statements run as one transaction. Without the lock, concurrent creations would
        // conflict.
        const CREATE: &str = "
            SELECT pg_advisory_xact_lock(hashtext('purlin_offsets'), 0);
            CREATE TABLE IF NOT EXISTS purlin_offsets (
                pipeline text, topic_id text, partition integer,
                topic text NOT NULL, next_offset bigint NOT NULL, basis text,
                PRIMARY KEY (pipeline, topic_id, partition));
            CREATE TABLE IF NOT EXISTS purlin_sources (
                pipeline text, target text, source text NOT NULL, PRIMARY KEY (pipeline, target));
            CREATE TABLE IF NOT EXISTS purlin_truncations (
                pipeline text, target text, generation text,
                commit_lsn pg_lsn NOT NULL, change bigint NOT NULL,
                PRIMARY KEY (pipeline, target, generation))";
        // These statements run as one transaction. The timeout is short, because all other sinks
        // are blocked while `ALTER TABLE` waits for its lock on the table.
        const ADD_BASIS: &str = "
            SELECT set_config('lock_timeout', '2s', true);
            ALTER TABLE purlin_offsets ADD COLUMN IF NOT EXISTS basis text";
        const INSERT: &str = "
            INSERT INTO purlin_offsets (pipeline, topic_id, partition, next_offset, topic, basis)
            VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING";
        const UPDATE: &str = "
            UPDATE purlin_offsets SET next_offset = $4, basis = $6
            WHERE pipeline = $1 AND topic_id = $2 AND partition = $3 AND next_offset = $5";
        if !exists(client).await? {
            client.batch_execute(CREATE).await.or_cannot("create table purlin_offsets")?;
        }
        if lacks_basis(client).await? {
            client.batch_execute(ADD_BASIS).await.or_cannot("alter table purlin_offsets")?;
        }
        let statements = futures::try_join!(
            client.prepare(INSERT),
            client.prepare(UPDATE),
            client.prepare(
                "SELECT pg_advisory_xact_lock_shared(hashtext('purlin_truncations'), hashtext($1))"
            ),
            client.prepare(
                "SELECT target, generation, commit_lsn, change FROM purlin_truncations \
                 WHERE pipeline = $1"
            ),
        );
        let (insert_offset, update_offset, lock_marks_shared, read_marks) =
            statements.or_cannot("use table purlin_offsets")?;
        let pipeline = pipeline.to_owned();
        Ok(Self { pipeline, insert_offset, update_offset, lock_marks_shared, read_marks })
    }

    /// The topics that have stored offsets.
    pub(super) async fn topics(&self, client: &Client) -> Result<StoredTopics, Error> {
        let query = "SELECT DISTINCT topic_id, topic FROM purlin_offsets WHERE pipeline = $1";
        let rows = client.query(query, &[&self.pipeline]).await;
        let rows = rows.or_cannot("read the stored offsets")?;
        Ok(rows.iter().filter_map(|row| Some((TopicId::parse(row.get(0))?, row.get(1)))).collect())
    }

    /// Reads the partition's stored offset and its basis.
    pub(super) async fn bookmark(
        &self,
        client: &Client,
        partition: &Partition,
    ) -> Result<Option<Bookmark>, Error> {
        const QUERY: &str = "
            SELECT next_offset, basis FROM purlin_offsets
            WHERE pipeline = $1 AND topic_id = $2 AND partition = $3";
        let topic_id = topic_key(partition);
        let row = client.query_opt(QUERY, &[&self.pipeline, &topic_id, &partition.index]).await;
        Ok(row.or_cannot("read the stored offset")?.map(|row| {
            let offset = Offset(row.get(0));
            let stored_basis =
                row.get::<_, Option<&str>>(1).and_then(|json| serde_json::from_str(json).ok());
            let basis = stored_basis
                .filter(|stored_basis: &StoredBasis| stored_basis.offset == offset.0)
                .map(|stored_basis| stored_basis.basis);
            Bookmark { offset, basis }
        }))
    }

    /// Moves an offset in the open transaction. Fails unless the stored offset is still
    /// `advance.from`, which fences an instance that has lost the partition.
    pub(super) async fn advance(&self, client: &Client, advance: &Advance) -> Result<(), Error> {
        let Advance { partition, from, to, basis } = advance;
        let topic_id = topic_key(partition);
        let topic = &*partition.topic;
        let (statement, last): (_, &(dyn ToSql + Sync)) = match from {
            Some(from) => (&self.update_offset, &from.0),
            None => (&self.insert_offset, &topic),
        };
        let stored_basis = basis
            .and_then(|basis| serde_json::to_string(&StoredBasis { offset: to.0, basis }).ok());
        let all: [&(dyn ToSql + Sync); 6] =
            [&self.pipeline, &topic_id, &partition.index, &to.0, last, &stored_basis];
        let changed = client.execute(statement, &all).await;
        if changed.or_cannot("store the offset")? == 0 {
            return Err(Error::Outage(format!(
                "another instance has moved the stored offset of {topic}-{}",
                partition.index
            )));
        }
        Ok(())
    }

    /// For each table, the source table that it is a copy of, if any yet.
    pub(super) async fn sources(
        &self,
        client: &Client,
        tables: &[Table],
    ) -> Result<Vec<Option<String>>, Error> {
        let query = "SELECT target, source FROM purlin_sources WHERE pipeline = $1";
        let rows = client.query(query, &[&self.pipeline]).await;
        let rows = rows.or_cannot("read table purlin_sources")?;
        let mut sources: HashMap<String, String> =
            rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        Ok(tables.iter().map(|table| sources.remove(&table.sql())).collect())
    }

    /// Stores a table's source in the open transaction.
    pub(super) async fn set_source(
        &self,
        client: &Client,
        table: &Table,
        source: &str,
    ) -> Result<(), Error> {
        const INSERT: &str = "
            INSERT INTO purlin_sources (pipeline, target, source) VALUES ($1, $2, $3)
            ON CONFLICT (pipeline, target) DO UPDATE SET source = $3
            WHERE purlin_sources.source = $3";
        let changed = client.execute(INSERT, &[&self.pipeline, &table.sql(), &source]).await;
        if changed.or_cannot("write table purlin_sources")? == 0 {
            let label = table.label();
            return Err(Error::Outage(format!(
                "another instance has given {label} another source"
            )));
        }
        Ok(())
    }

    /// Stores a row that tells other pipelines that this one writes to the tables. A pipeline that
    /// writes only plain rows, and no change events, would otherwise leave no sign of that.
    pub(super) async fn register_writer(
        &self,
        client: &Client,
        tables: &[Table],
    ) -> Result<(), Error> {
        const INSERT: &str = "
            INSERT INTO purlin_truncations (pipeline, target, generation, commit_lsn, change)
            SELECT $1, target, '/writer', '0/0', 0 FROM unnest($2::text[]) target ORDER BY target
            ON CONFLICT DO NOTHING";
        let targets: Vec<String> = tables.iter().map(Table::sql).collect();
        let inserted = client.execute(INSERT, &[&self.pipeline, &targets]).await;
        inserted.or_cannot("write table purlin_truncations").map(drop)
    }

    /// Whether another pipeline has written to the table.
    pub(super) async fn is_shared(&self, client: &Client, table: &Table) -> Result<bool, Error> {
        const QUERY: &str = "
            SELECT FROM (SELECT pipeline, target FROM purlin_sources
                UNION SELECT pipeline, target FROM purlin_truncations) writer
            JOIN purlin_offsets USING (pipeline) WHERE pipeline <> $1 AND target = $2 LIMIT 1";
        let other = client.query_opt(QUERY, &[&self.pipeline, &table.sql()]).await;
        Ok(other.or_cannot("read table purlin_truncations")?.is_some())
    }

    /// Fails if a truncation of the whole table would delete the rows of another pipeline.
    ///
    /// There is one exception. The other pipeline may copy the same source table from the same
    /// topics, for example if it is this pipeline under a former name. If it has not reached the
    /// truncation yet, all its rows are older than the truncation, and may be deleted.
    pub(super) async fn require_sole_writer(
        &self,
        client: &Client,
        table: &Table,
        truncation: &Origin,
    ) -> Result<(), Error> {
        const OTHERS: &str = "
            SELECT pipeline, bool_and(
                topic IN (SELECT topic FROM purlin_offsets WHERE pipeline = $1)
                AND NOT (topic = $3 AND partition = $4 AND next_offset > $5)
                AND source IS NOT DISTINCT FROM
                    (SELECT source FROM purlin_sources WHERE pipeline = $1 AND target = $2))
            FROM (SELECT pipeline, target FROM purlin_sources
                UNION SELECT pipeline, target FROM purlin_truncations) writer
            JOIN purlin_offsets USING (pipeline) LEFT JOIN purlin_sources USING (pipeline, target)
            WHERE pipeline <> $1 AND target = $2 GROUP BY pipeline ORDER BY pipeline";
        let Origin::Topic { topic, partition, offset } = truncation else { return Ok(()) };
        let action = "read table purlin_truncations";
        let tables = std::slice::from_ref(table);
        let target = table.sql();
        let others =
            client.query(OTHERS, &[&self.pipeline, &target, &&**topic, partition, offset]).await;
        for row in others.or_cannot(action)? {
            let other: &str = row.get(0);
            let is_behind: bool = row.get(1);
            let own_marks = self.marks(client, &self.pipeline, tables).await.or_cannot(action)?;
            let other_marks = self.marks(client, other, tables).await.or_cannot(action)?;
            if !is_behind || other_marks[0].has_reached(&own_marks[0], topic) {
                return Err(Error::Fatal(format!(
                    "a truncation would also delete the rows that pipeline {other} has written to \
                     table {}; name this pipeline's rows in [sink], as in truncate_where = \
                     \"region = 'eu'\", or delete all with truncate_where = \"true\"",
                    table.label()
                )));
            }
        }
        Ok(())
    }

    /// Reads the marks that a pipeline has stored for each of the tables.
    async fn marks(
        &self,
        client: &Client,
        pipeline: &str,
        tables: &[Table],
    ) -> Result<Vec<Truncations>, tokio_postgres::Error> {
        let mut marks = vec![Truncations::default(); tables.len()];
        for row in client.query(&self.read_marks, &[&pipeline]).await? {
            if let Some(table) =
                tables.iter().position(|table| table.sql() == row.get::<_, &str>(0))
            {
                marks[table].0.insert(row.get(1), (row.get::<_, PgLsn>(2).into(), row.get(3)));
            }
        }
        Ok(marks)
    }

    /// Removes the changes that a truncation has made obsolete, and stores the changed marks. Other
    /// instances cannot truncate until the open transaction ends. Returns the index of each invalid
    /// record, with the cause.
    pub(super) async fn drop_obsolete(
        &self,
        client: &Client,
        tables: &[Table],
        changes: &mut Vec<Change<'_>>,
        records: &[Record],
    ) -> Result<Vec<(usize, String)>, tokio_postgres::Error> {
        const LOCK: &str =
            "SELECT pg_advisory_xact_lock(hashtext('purlin_truncations'), hashtext($1))";
        const RECORD: &str = "
            INSERT INTO purlin_truncations (pipeline, target, generation, commit_lsn, change)
            SELECT $1, $2, * FROM unnest($3::text[], $4::pg_lsn[], $5::bigint[])
            ON CONFLICT (pipeline, target, generation)
            DO UPDATE SET commit_lsn = excluded.commit_lsn, change = excluded.change";
        let mut rejected = Vec::new();
        // A change's `sequenced` places it before or after a truncation.
        // `has_mismatched_record_key` says that the record's Kafka key is not the row's primary
        // key. `scales` has the decimal places of the key's numbers, for columns that store 1.0 and
        // 1.00 alike.
        let needs_marks = |change: &Change<'_>| {
            change.sequenced.needs_order()
                || change.has_mismatched_record_key
                || change.action == Action::Delete
                || !change.scales.is_empty()
        };
        if !changes.iter().any(needs_marks) {
            return Ok(rejected);
        }
        // A key with trailing zeros, such as 1.0, needs the exclusive lock too. Another instance
        // may be writing the equal key 1.00, which shows in the marks only after that instance
        // commits.
        let needs_exclusive_lock =
            |change: &Change<'_>| change.action == Action::Truncate || change.scales.is_padded();
        if changes.iter().any(needs_exclusive_lock) {
            client.execute(LOCK, &[&self.pipeline]).await?;
        } else {
            client.execute(&self.lock_marks_shared, &[&self.pipeline]).await?;
        }
        let last = self.marks(client, &self.pipeline, tables).await?;
        let mut next = last.clone();
        move_truncations_before_later_events(changes, |change| (change.table, &change.sequenced));
        changes.retain(|change| {
            let table = &tables[change.table];
            let record = &records[change.record];
            let is_admitted = admit(&mut next[change.table], table, change, record);
            is_admitted.map_err(|cause| rejected.push((change.record, cause))) == Ok(true)
        });
        // Only the changed marks are stored. Under the shared lock, those all belong to this
        // instance's partitions, so instances do not overwrite each other's.
        for ((table, last), next) in tables.iter().zip(&last).zip(&next) {
            let changed = next.0.iter().filter(|(key, mark)| last.0.get(*key) != Some(mark));
            let (keys, (lsns, counts)): (Vec<_>, (Vec<_>, Vec<_>)) =
                changed.map(|(key, (lsn, count))| (key, (PgLsn::from(*lsn), *count))).unzip();
            if !keys.is_empty() {
                client
                    .execute(RECORD, &[&self.pipeline, &table.sql(), &keys, &lsns, &counts])
                    .await?;
            }
        }
        Ok(rejected)
    }
}

/// Whether a change is to be applied, given the table's `marks`, which it updates. An error means
/// that the record is bad.
pub(super) fn admit(
    marks: &mut Truncations,
    table: &Table,
    change: &Change<'_>,
    record: &Record,
) -> Result<bool, String> {
    let tombstones = || Tombstones::new(table.key_columns().map(|column| &*column.name));
    if record.value.is_none() {
        if !(marks.admit(&change.sequenced)? && tombstones().admit(marks, record)?) {
            return Ok(false);
        }
        return change.scales.admit_deletion(marks).map(|()| true);
    }
    if matches!(change.action, Action::Delete | Action::Move) {
        tombstones().note_deletion(marks, record);
    }
    let is_admitted = marks.admit(&change.sequenced)?;
    if change.has_mismatched_record_key {
        tombstones().note_other_key(marks, record);
    }
    if is_admitted {
        match change.action {
            Action::Upsert => change.scales.note_row(marks, record),
            Action::Delete | Action::Move => change.scales.admit_deletion(marks)?,
            Action::Truncate => Scales::note_truncation(marks, record),
            Action::Insert | Action::Replace => {}
        }
    }
    Ok(is_admitted)
}

/// The topic's id, or its name if the broker gives no ids.
fn topic_key(partition: &Partition) -> String {
    if partition.topic_id.is_zero() {
        partition.topic.to_string()
    } else {
        partition.topic_id.to_string()
    }
}
