//! The PostgreSQL sink: one database transaction for each batch, with its rows and its offsets.
//!
//! A change is *replicated* if it comes from a source database, where triggers and foreign keys
//! have already acted on it. A *bad* record is one that cannot be applied, and is rejected by
//! itself. An *instance* is one of the processes that share the pipeline's partitions.

mod alterations;
mod changes;
mod conflicts;
mod debezium;
mod dry_run;
mod keys;
mod plan;
mod policies;
mod rules;
mod state;

use super::catalog::{self, Column, Table};
use super::database::{Connection, Database, OrCannot};
use crate::connector::{
    Advance, Bookmark, Context, Partition, Reply, Sink, SinkConnector, StoredTopics, WriteError,
};
use crate::error::Error;
use crate::events::{self, Dialect, Scales};
use crate::limits::postgres as limits;
use crate::record::Record;
use crate::rejections::check_rejections;
use crate::settings::Settings;
use changes::{Action, Change, Decoder, Mode};
use futures::future::{BoxFuture, join_all, try_join_all};
use plan::Conflict;
use purlin_client_core::consumer::AssignedPartition;
use rules::{Rules, TriggerBypass};
use state::State;
use std::collections::HashMap;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Client, Statement};

/// The most statements that a sink sends before it waits for their results. With more futures than
/// this, `join_all` would no longer poll them in order, so they could be sent out of order.
const PIPELINED_STATEMENTS_MAX: usize = 30;
/// The most bad records that a sink isolates in one attempt. Each costs several statements.
const REJECTED_MAX: usize = 50;
/// The most prepared statements of a sink, which needs one for each table and set of columns.
const STATEMENTS_MAX: usize = 256;

/// The sink's settings.
#[derive(Clone)]
pub(super) struct Connector {
    database: Database,
    tables: Vec<String>,
    mode: Mode,
    /// Whether deletes, tombstones and truncations are applied.
    deletes: bool,
    /// Whether times and decimals have Debezium's default encodings, if the user has said so.
    has_debezium_types: Option<bool>,
    /// Whether triggers and foreign keys are to act on change events too.
    triggers: bool,
    /// The settings for records in Kafka Connect's formats.
    dialect: Dialect,
    /// SQL that selects the rows which a truncation deletes.
    truncate_where: Option<String>,
    /// Row-level security can hide rows from the sink, which then cannot change them. This is set
    /// if the user accepts that.
    skips_hidden_rows: bool,
}

impl Connector {
    /// Reads a `[sink]` table.
    pub(super) fn parse(settings: &mut Settings) -> Result<Self, Error> {
        let modes = [("upsert", Mode::Upsert), ("insert", Mode::Insert)];
        let mode = settings.choice("mode", &modes)?.unwrap_or(Mode::Upsert);
        Ok(Self {
            mode,
            dialect: Dialect::parse(settings, mode == Mode::Upsert)?,
            truncate_where: settings.string("truncate_where")?,
            deletes: settings.boolean("deletes")?.unwrap_or(true),
            has_debezium_types: settings.boolean("debezium_types")?,
            triggers: settings.boolean("triggers")?.unwrap_or(false),
            skips_hidden_rows: settings
                .choice("hidden_rows", &[("stop", false), ("skip", true)])?
                .unwrap_or(false),
            tables: catalog::table_names(settings)?,
            database: Database::parse(settings)?,
        })
    }

    /// Looks up the tables, and checks that the role can write them.
    async fn decoder(&self, client: &Client) -> Result<Decoder, Error> {
        let tables = Table::named(client, &self.tables).await?;
        let privileges: &[&str] = match (self.mode, self.deletes) {
            (Mode::Insert, _) => &["INSERT"],
            (Mode::Upsert, false) => &["SELECT", "INSERT", "UPDATE"],
            (Mode::Upsert, true) => &["SELECT", "INSERT", "UPDATE", "DELETE"],
        };
        for table in &tables {
            table.require(client, privileges).await?;
            if let Some(condition) = &self.truncate_where {
                let prepared = client.prepare(&plan::truncate_sql(table, condition)).await;
                prepared.or_cannot(&format!("apply truncate_where to table {}", table.label()))?;
            }
        }
        self.check_policies(client, &tables).await?;
        Ok(Decoder {
            tables,
            mode: self.mode,
            deletes: self.deletes,
            has_debezium_types: self.has_debezium_types,
            dialect: self.dialect,
        })
    }

    async fn check_policies(&self, client: &Client, tables: &[Table]) -> Result<(), Error> {
        if self.mode == Mode::Insert || self.skips_hidden_rows {
            return Ok(());
        }
        policies::require_all_rows(client, tables, self.deletes).await
    }
}

impl SinkConnector for Connector {
    fn summary(&self) -> String {
        format!("postgres {} {}", self.database, self.tables.join(", "))
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn is_keyed(&self) -> bool {
        self.mode == Mode::Upsert
    }

    fn applies_deletions(&self) -> bool {
        self.is_keyed() && self.deletes
    }

    fn dialect(&self) -> Option<Dialect> {
        Some(self.dialect)
    }

    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>> {
        Box::pin(async move {
            let connection = self.database.connect().await?;
            let mut findings = vec![self.database.describe(&connection).await?];
            let decoder = self.decoder(&connection).await?;
            let tables = &decoder.tables;
            for table in tables {
                let limit = match self.mode == Mode::Upsert && table.key.is_empty() {
                    true => ", but has no primary key: it takes only events of a table without one",
                    false => "",
                };
                findings.push(format!("table {} is writable{limit}", table.label()));
            }
            if self.mode == Mode::Upsert {
                findings.push(TriggerBypass::probe(&connection, self.triggers).await?.describe());
                findings.extend(Rules::load(&connection, tables).await?.warnings(tables));
            }
            findings.push(state::check(&connection).await?);
            let bad = dry_run::bad_records(&connection, &decoder, &context.sample).await?;
            findings.extend(check_rejections(&context.sample, &bad)?);
            Ok(findings)
        })
    }

    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>> {
        Box::pin(async move {
            let connection = self.database.connect().await?;
            // Each execution is planned anew, because a cached plan would keep scanning a table
            // that was small when the plan was made. If `synchronous_commit` is off, it is turned
            // on, so that a crash of the database cannot undo a commit that it has reported.
            let settings = format!(
                "SET plan_cache_mode = force_custom_plan; \
                 SET idle_in_transaction_session_timeout = {}; \
                 SELECT set_config(name, 'on', false) FROM pg_settings \
                 WHERE name = 'synchronous_commit' AND setting = 'off'",
                limits::SINK_IDLE_TIMEOUT.as_millis()
            );
            connection.batch_execute(&settings).await.or_cannot("set up the session")?;
            let decoder = self.decoder(&connection).await?;
            let rules = Rules::load(&connection, &decoder.tables).await?;
            let fires_triggers = self.triggers || self.mode == Mode::Insert;
            if !fires_triggers {
                rules
                    .warnings(&decoder.tables)
                    .iter()
                    .for_each(|line| purlin_base::warn!("{line}"));
            }
            let state = State::open(&connection, &context.pipeline).await?;
            state.register_writer(&connection, &decoder.tables).await?;
            Ok(Box::new(Writer {
                decoder,
                rules,
                bypass: TriggerBypass::probe(&connection, fires_triggers).await?,
                first_checked_partition: None,
                transforms: context.transforms,
                state,
                settings: self.clone(),
                statements: HashMap::new(),
                connection,
            }) as _)
        })
    }

    fn external_state(&self, _context: &Context) -> Option<String> {
        Some(format!("offsets in table purlin_offsets of {}", self.database))
    }

    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()> {
        Box::pin(async move {
            let connection = self.database.connect().await?;
            state::delete(&connection, &context.pipeline).await
        })
    }
}

/// An open sink.
struct Writer {
    settings: Connector,
    connection: Connection,
    decoder: Decoder,
    /// The triggers and cascading foreign keys of the tables.
    rules: Rules,
    /// Whether the session can turn triggers and foreign keys off. A change is *checked* if they
    /// act on it.
    bypass: TriggerBypass,
    /// The partition of the first replicated change that was applied with foreign keys on. Changes
    /// from different partitions arrive in no fixed order. So if such a change comes from a second
    /// partition, and a cascading foreign key links the sink's tables, the sink stops.
    first_checked_partition: Option<AssignedPartition>,
    /// Whether the pipeline's jq program rewrites the records' values. They then need not have the
    /// columns of their source table.
    transforms: bool,
    /// The pipeline's offsets and other bookkeeping, which are stored in the database.
    state: State,
    /// The prepared statements, by their SQL.
    statements: HashMap<String, Statement>,
}

/// Why changes were not applied.
enum Failure {
    /// The database returned an error.
    Server(tokio_postgres::Error),
    /// The table's rows contradict a change, for example because its row is missing.
    Conflict(Conflict),
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Server(error)
    }
}

impl Sink for Writer {
    fn topics(&mut self) -> Reply<'_, StoredTopics> {
        Box::pin(self.state.topics(&self.connection))
    }

    fn bookmark<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Bookmark>> {
        Box::pin(self.state.bookmark(&self.connection, partition))
    }

    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            let result = self.try_write(records, advances).await;
            // Before a record is blamed, the tables are read again. If they were altered meanwhile,
            // the record may now fit, so the write is retried.
            if matches!(result, Err(WriteError::Rejected(_) | WriteError::Stopped(..))) {
                let decoder = self.settings.decoder(&self.connection).await?;
                if decoder.tables != self.decoder.tables {
                    self.rules = Rules::load(&self.connection, &decoder.tables).await?;
                    self.decoder = decoder;
                    return self.try_write(records, advances).await;
                }
            }
            result
        })
    }

    fn wants_commit(&self) -> bool {
        true
    }

    fn commit<'a>(&'a mut self, _advances: &'a [Advance]) -> Reply<'a, ()> {
        Box::pin(async move {
            self.connection.batch_execute("COMMIT").await.or_cannot("write to the database")
        })
    }
}

impl Writer {
    /// Writes the records, and leaves the transaction open if it succeeds. `advances` are
    /// conditional updates of the stored offsets, and are applied first. An instance that has lost
    /// a partition thus fails there, instead of rejecting records that conflict with its
    /// successor's rows.
    async fn try_write(
        &mut self,
        records: &[Record],
        advances: &[Advance],
    ) -> Result<(), WriteError> {
        let mut changes = Vec::with_capacity(records.len());
        let mut rejected = Vec::new();
        // For each table, `stored` has the source table that it is a copy of, if one is known yet.
        let stored = self.state.sources(&self.connection, &self.decoder.tables).await?;
        let mut sources = stored.clone();
        self.decoder.prefer_same_name(records, &mut sources);
        if self.settings.mode == Mode::Upsert {
            let table_of = |index: usize| self.decoder.target_table_for(&records[index], &sources);
            let mismatch = alterations::check(&self.connection, records, table_of, self.transforms);
            if let Some(mismatch) = mismatch.await? {
                let truncated = match &self.settings.truncate_where {
                    _ if !self.settings.deletes => None,
                    Some(condition) => Some(condition.as_str()),
                    None if self.state.is_shared(&self.connection, mismatch.table).await? => None,
                    None => Some("true"),
                };
                return Err(WriteError::Stopped(mismatch.index, mismatch.into_error(truncated)));
            }
        }
        for (index, record) in records.iter().enumerate() {
            match self.decoder.decode(index, record, &mut sources) {
                Ok(change) => changes.extend(change),
                Err(cause) => rejected.push((index, cause)),
            }
        }
        rejected.extend(self.prepare_changes(&mut changes, records).await?);
        if !rejected.is_empty() {
            return Err(WriteError::Rejected(rejected));
        }
        keys::compare(&self.connection, &self.decoder, &mut changes, records).await?;
        let action = "write to the database";
        self.connection.batch_execute("BEGIN").await.or_cannot(action)?;
        try_join_all(advances.iter().map(|advance| self.state.advance(&self.connection, advance)))
            .await?;
        let tables = &self.decoder.tables;
        for ((table, stored), source) in tables.iter().zip(&stored).zip(&sources) {
            if let (None, Some(source)) = (stored, source) {
                self.state.set_source(&self.connection, table, source).await?;
            }
        }
        let refused =
            self.state.drop_obsolete(&self.connection, tables, &mut changes, records).await;
        let mut rejected = refused.or_cannot(action)?;
        if self.settings.truncate_where.is_none() {
            for change in changes.iter().filter(|change| change.action == Action::Truncate) {
                let table = &tables[change.table];
                let origin = &records[change.record].origin;
                self.state.require_sole_writer(&self.connection, table, origin).await?;
            }
        }
        if rejected.is_empty() {
            rejected = self.apply_or_isolate(&changes, records).await?;
        }
        if rejected.is_empty() {
            // The row-level security policies are checked after the writes, when the transaction's
            // locks ensure that they are the ones that applied to the changes.
            self.settings.check_policies(&self.connection, &self.decoder.tables).await?;
            return Ok(());
        }
        self.connection.batch_execute("ROLLBACK").await.or_cannot(action)?;
        Err(WriteError::Rejected(rejected))
    }

    /// Prepares the changes for the triggers and foreign keys that they will meet. Returns the
    /// records that cannot be applied safely.
    async fn prepare_changes(
        &mut self,
        changes: &mut [Change<'_>],
        records: &[Record],
    ) -> Result<Vec<(usize, String)>, Error> {
        let tables = &self.decoder.tables;
        let bypass = self.bypass;
        let mut follows_event = false;
        for change in changes.iter_mut() {
            let table = &tables[change.table];
            if table.key.is_empty() && matches!(change.action, Action::Upsert | Action::Delete) {
                return Err(Error::Fatal(format!(
                    "table {} has no primary key; add one that is not deferrable, or set \
                     mode = \"insert\"",
                    table.label()
                )));
            }
            // Debezium's tombstones do not name their origin, so a tombstone counts as replicated
            // if it follows a replicated change.
            change.is_replicated |= follows_event && records[change.record].value.is_none();
            follows_event = change.is_replicated;
            // Equal keys with different text (*spelling*), such as 1.0 and 1.00, hash to different
            // partitions, and so arrive in no fixed order. If the source deletes 1.0 and inserts
            // 1.00, a late deletion would remove the new row. So spellings are checked only if
            // deletions are applied.
            let record = &records[change.record];
            let checks_spelling =
                self.settings.deletes && !self.settings.dialect.accepts_respelled_keys;
            change.needs_same_key_text = checks_spelling
                && change.is_replicated
                && record.has_other_partitions
                && table.key_columns().any(Column::has_several_spellings);
            if checks_spelling && (change.is_replicated || change.action == Action::Delete) {
                let columns = table.key_columns();
                let fixed =
                    columns.filter_map(|column| Some((&*column.name, column.fixed_scale()?)));
                change.scales = Scales::of(record, fixed);
            }
        }
        let is_replicated_and_checked =
            |change: &Change<'_>| change.is_replicated && bypass.is_checked(change);
        if changes.iter().any(is_replicated_and_checked) {
            self.rules = Rules::load(&self.connection, tables).await?;
        }
        let needs_order = self.rules.needs_order();
        changes::join_key_changes(changes, tables, records, |change| {
            needs_order && is_replicated_and_checked(change)
        });
        let mut rejected = Vec::new();
        for change in changes.iter_mut().filter(|change| is_replicated_and_checked(change)) {
            if let Some((topic, index)) = records[change.record].origin.partition() {
                let first =
                    self.first_checked_partition.get_or_insert_with(|| (topic.clone(), index));
                if (&first.0, first.1) != (topic, index) {
                    self.rules.refuse_several_partitions(bypass)?;
                }
            }
            let table = &tables[change.table];
            rejected.extend(
                self.rules.validate(change, table, bypass)?.map(|why| (change.record, why)),
            );
        }
        Ok(rejected)
    }

    /// Applies the changes together. If the server rejects some data, applies each half in turn,
    /// down to single changes, and returns the records of those that fail. Splitting also satisfies
    /// constraints that hold only if the changes keep their original order. Before it returns
    /// `WriteError::Stopped`, it rolls the transaction back.
    async fn apply_or_isolate(
        &mut self,
        changes: &[Change<'_>],
        records: &[Record],
    ) -> Result<Vec<(usize, String)>, WriteError> {
        let action = "write to the database";
        let mut parts = vec![changes];
        let mut rejected = Vec::new();
        while let Some(part) = parts.pop().filter(|_| rejected.len() < REJECTED_MAX) {
            let begin = "SAVEPOINT part; SET CONSTRAINTS ALL DEFERRED";
            self.connection.batch_execute(begin).await.or_cannot(action)?;
            let failure = match self.apply(part).await {
                Ok(()) => continue,
                Err(Failure::Server(error)) if !error.code().is_some_and(is_data_error) => {
                    return Ok(Err(error).or_cannot(action)?);
                }
                Err(failure) => failure,
            };
            let undo = "ROLLBACK TO part; RELEASE part";
            self.connection.batch_execute(undo).await.or_cannot(action)?;
            let [change] = part else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            };
            let stop = match failure {
                Failure::Conflict(Conflict::Identity) => conflicts::identity,
                Failure::Conflict(Conflict::Spelling) => conflicts::spelling,
                Failure::Conflict(Conflict::MissingRow) => {
                    rejected.push((change.record, self.rejection_reason(change, None)));
                    continue;
                }
                Failure::Server(error) => {
                    rejected
                        .push((change.record, self.rejection_reason(change, error.as_db_error())));
                    continue;
                }
            };
            // Bad records that were found so far are returned first, because the conflict may not
            // arise once they are left out.
            if !rejected.is_empty() {
                break;
            }
            self.connection.batch_execute("ROLLBACK").await.or_cannot(action)?;
            let error = stop(&self.decoder.tables[change.table], &records[change.record].origin);
            return Err(WriteError::Stopped(change.record, error));
        }
        Ok(rejected)
    }

    /// Says why a change is bad. Without a `server_error`, the cause is a missing row.
    fn rejection_reason(&self, change: &Change<'_>, server_error: Option<&DbError>) -> String {
        let table = self.decoder.tables[change.table].label();
        let cause = match server_error {
            Some(server_error) => {
                let target = &self.decoder.tables[change.table];
                match alterations::narrow_column_advice(target, change, server_error.code()) {
                    Some(advice) => format!("{}; {advice}", server_error.message()),
                    None => server_error.message().to_owned(),
                }
            }
            None if change.is_partial => format!(
                "it lacks an unchanged value, and table {table} has no row to keep that from; {}",
                events::REMEDY
            ),
            None => format!("table {table} lacks the row that it changes"),
        };
        let may_be_bypassed = server_error.is_none_or(|server_error| {
            [SqlState::FOREIGN_KEY_VIOLATION, SqlState::UNIQUE_VIOLATION]
                .contains(server_error.code())
        });
        match change.is_replicated && self.bypass == TriggerBypass::Denied && may_be_bypassed {
            true => format!("{cause}; {}", rules::GRANT),
            false => cause,
        }
    }

    /// Applies the changes, and releases the savepoint.
    async fn apply(&mut self, changes: &[Change<'_>]) -> Result<(), Failure> {
        let bypass = self.bypass;
        for run in changes.chunk_by(|a, b| bypass.is_checked(a) == bypass.is_checked(b)) {
            let is_checked = bypass.is_checked(&run[0]);
            if bypass == TriggerBypass::Possible {
                let role = if is_checked { "DEFAULT" } else { "replica" };
                let set = format!("SET LOCAL session_replication_role = {role}");
                self.connection.batch_execute(&set).await?;
            }
            let keeps_order = is_checked && self.rules.needs_order();
            let truncated = self.settings.truncate_where.as_deref().unwrap_or("true");
            let steps = plan::steps(&self.decoder.tables, run, keeps_order, truncated);
            for steps in steps.chunks(PIPELINED_STATEMENTS_MAX) {
                self.execute(steps).await?;
            }
        }
        // Deferred constraints are checked now. Otherwise they would fail the commit, and no record
        // could be blamed.
        Ok(self.connection.batch_execute("SET CONSTRAINTS ALL IMMEDIATE; RELEASE part").await?)
    }

    /// Sends all statements before it waits. They are sent in order, each when it is first polled.
    async fn execute(&mut self, steps: &[plan::Step<'_>]) -> Result<(), Failure> {
        if self.statements.len() + steps.len() > STATEMENTS_MAX {
            self.statements.clear();
        }
        for step in steps {
            if !self.statements.contains_key(&step.sql) {
                let statement = self.connection.prepare(&step.sql).await?;
                self.statements.insert(step.sql.clone(), statement);
            }
        }
        let mut running = Vec::with_capacity(steps.len());
        for step in steps {
            running
                .push(self.connection.execute_raw(&self.statements[&step.sql], &step.parameters));
        }
        for (step, affected) in steps.iter().zip(join_all(running).await) {
            if let Some(conflict) = step.conflict(affected?) {
                return Err(Failure::Conflict(conflict));
            }
        }
        Ok(())
    }
}

/// Whether the error depends on the rows: cardinality, data, constraints, size limits, or an
/// exception from a trigger. A missing privilege, for example, is not a record's fault.
fn is_data_error(code: &SqlState) -> bool {
    matches!(code.code().get(..2), Some("21" | "22" | "23" | "54" | "P0"))
}
