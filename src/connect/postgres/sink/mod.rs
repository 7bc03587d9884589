//! The PostgreSQL sink: one database transaction for each batch, with its rows and its offsets.

mod changes;
mod plan;
mod state;

use super::catalog::{self, Table};
use super::database::{Connection, Database, OrCannot};
use crate::connect::connector::{
    Advance, Context, Partition, Reply, Sink, SinkConnector, WriteError,
};
use crate::connect::error::Error;
use crate::connect::record::Record;
use crate::connect::settings::Settings;
use crate::limits::postgres as limits;
use crate::types::Offset;
use changes::{Change, Decoder, Mode};
use futures::future::{BoxFuture, try_join_all};
use state::State;
use std::collections::HashMap;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Statement};

/// The sink's settings.
#[derive(Clone)]
pub(super) struct Connector {
    database: Database,
    tables: Vec<String>,
    mode: Mode,
    deletes: bool,
}

impl Connector {
    /// Reads a `[sink]` table.
    pub(super) fn parse(settings: &mut Settings) -> Result<Self, Error> {
        let modes = [("upsert", Mode::Upsert), ("insert", Mode::Insert)];
        Ok(Self {
            mode: settings.choice("mode", &modes)?.unwrap_or(Mode::Upsert),
            deletes: settings.boolean("deletes")?.unwrap_or(true),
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
            if self.mode == Mode::Upsert && table.key.is_empty() {
                return Err(Error::Fatal(format!(
                    "table {} has no primary key; add one that is not deferrable, or set \
                     mode = \"insert\"",
                    table.label()
                )));
            }
            table.require(client, privileges).await?;
        }
        Ok(Decoder { tables, mode: self.mode, deletes: self.deletes })
    }
}

impl SinkConnector for Connector {
    fn summary(&self) -> String {
        format!("postgres {} {}", self.database, self.tables.join(", "))
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn check<'a>(&'a self, _context: &'a Context) -> Reply<'a, Vec<String>> {
        Box::pin(async move {
            let connection = self.database.connect().await?;
            let mut findings = vec![self.database.describe(&connection).await?];
            for table in self.decoder(&connection).await?.tables {
                findings.push(format!("table {} is writable", table.label()));
            }
            findings.push(state::check(&connection).await?);
            Ok(findings)
        })
    }

    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>> {
        Box::pin(async move {
            let connection = self.database.connect().await?;
            // A cached plan would keep scanning a table that was small when it was made.
            let settings = format!(
                "SET plan_cache_mode = force_custom_plan; \
                 SET idle_in_transaction_session_timeout = {}; \
                 SELECT set_config(name, 'on', false) FROM pg_settings \
                 WHERE name = 'synchronous_commit' AND setting = 'off'",
                limits::SINK_IDLE_TIMEOUT.as_millis()
            );
            connection.batch_execute(&settings).await.or_cannot("set up the session")?;
            Ok(Box::new(Writer {
                decoder: self.decoder(&connection).await?,
                state: State::open(&connection, &context.pipeline).await?,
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
    state: State,
    statements: HashMap<String, Statement>,
}

impl Sink for Writer {
    fn offset<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Offset>> {
        Box::pin(self.state.offset(&self.connection, partition))
    }

    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            let result = self.try_write(records, advances).await;
            // A record is not at fault if the table has changed to fit it.
            if matches!(result, Err(WriteError::Rejected(_))) {
                let decoder = self.settings.decoder(&self.connection).await?;
                if decoder.tables != self.decoder.tables {
                    self.decoder = decoder;
                    return self.try_write(records, advances).await;
                }
            }
            result
        })
    }
}

impl Writer {
    async fn try_write(
        &mut self,
        records: &[Record],
        advances: &[Advance],
    ) -> Result<(), WriteError> {
        let (mut changes, mut rejected) = (Vec::with_capacity(records.len()), Vec::new());
        let stored = self.state.sources(&self.connection, &self.decoder.tables).await?;
        let mut sources = stored.clone();
        self.decoder.prefer_namesake(records, &mut sources);
        for (index, record) in records.iter().enumerate() {
            match self.decoder.decode(index, record, &mut sources) {
                Ok(change) => changes.extend(change),
                Err(cause) => rejected.push((index, cause)),
            }
        }
        if !rejected.is_empty() {
            return Err(WriteError::Rejected(rejected));
        }
        let action = "write to the database";
        // A deferred constraint would fail the commit, and no record could be blamed.
        let begin = self.connection.batch_execute("BEGIN; SET CONSTRAINTS ALL IMMEDIATE");
        begin.await.or_cannot(action)?;
        try_join_all(advances.iter().map(|advance| self.state.advance(&self.connection, advance)))
            .await?;
        let tables = &self.decoder.tables;
        for ((table, stored), source) in tables.iter().zip(&stored).zip(&sources) {
            if let (None, Some(source)) = (stored, source) {
                self.state.set_source(&self.connection, table, source).await?;
            }
        }
        self.state.drop_obsolete(&self.connection, tables, &mut changes).await.or_cannot(action)?;
        let rejected = self.apply_or_isolate(&changes).await.or_cannot(action)?;
        let end = if rejected.is_empty() { "COMMIT" } else { "ROLLBACK" };
        self.connection.batch_execute(end).await.or_cannot(action)?;
        if rejected.is_empty() { Ok(()) } else { Err(WriteError::Rejected(rejected)) }
    }

    /// Applies the changes together. If the server rejects some data, applies each half in turn,
    /// down to single changes, and returns the records of those that fail. That also resolves
    /// constraints that hold only in the original order.
    async fn apply_or_isolate(
        &mut self,
        changes: &[Change<'_>],
    ) -> Result<Vec<(usize, String)>, tokio_postgres::Error> {
        let (mut parts, mut rejected) = (vec![changes], Vec::new());
        while let Some(part) = parts.pop() {
            self.connection.batch_execute("SAVEPOINT part").await?;
            let Err(error) = self.apply(part).await else {
                self.connection.batch_execute("RELEASE part").await?;
                continue;
            };
            let Some(refusal) = error.as_db_error().filter(|error| blames_data(error.code()))
            else {
                return Err(error);
            };
            self.connection.batch_execute("ROLLBACK TO part; RELEASE part").await?;
            if let [change] = part {
                rejected.push((change.record, refusal.message().to_owned()));
            } else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
        }
        Ok(rejected)
    }

    async fn apply(&mut self, changes: &[Change<'_>]) -> Result<(), tokio_postgres::Error> {
        for step in plan::steps(&self.decoder.tables, changes) {
            if !self.statements.contains_key(&step.sql) {
                if self.statements.len() == limits::STATEMENTS_MAX {
                    self.statements.clear();
                }
                let statement = self.connection.prepare(&step.sql).await?;
                self.statements.insert(step.sql.clone(), statement);
            }
            self.connection.execute_raw(&self.statements[&step.sql], &step.parameters).await?;
        }
        Ok(())
    }
}

/// Whether the error depends on the rows: cardinality, data, constraints, size limits, or an
/// exception from a trigger. A missing privilege, for example, is not a record's fault.
fn blames_data(code: &SqlState) -> bool {
    matches!(code.code().get(..2), Some("21" | "22" | "23" | "54" | "P0"))
}
