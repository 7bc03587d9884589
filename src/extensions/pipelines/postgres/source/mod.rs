//! The PostgreSQL source: a snapshot of each table, then its changes from a replication slot.
//!
//! A snapshot is committed batch by batch, in key order. It does not survive a restart, so the
//! source then takes a newer one, streams the changes to the rows already published up to that
//! snapshot's LSN, and copies the remaining rows from it. Each row and each change is thus
//! published once. A table that is added later takes the same path, and so does one that has to be
//! copied again. A table without a key is read in the order of its rows' digests. After
//! `ALTER TABLE`, a table's changes are streamed up to a new snapshot, which then replaces its
//! rows.
//!
//! Sending a table's rows from a snapshot is called a *copy*. A table is *stale* while it waits for
//! a new copy. The *runner* drives the source and commits its batches. The *position* is the
//! source's stored progress.

mod alterations;
mod definition;
mod digest;
mod earlier_rows;
mod events;
mod key_cipher;
mod keyless;
mod omissions;
mod partitions;
mod position;
mod probe;
mod provenance;
mod replication;
mod sentinel;
mod server;
mod snapshot;
mod source_context;
mod stream;
mod subjects;
mod tree;
mod unverified;
mod walsender;
mod writers;

pub(crate) use alterations::DEFINITION_PREFIX;
pub(crate) use position::captured_tables;

use super::catalog::{self, Table, quote};
use super::database::{Connection, Database, OrCannot, Task};
use crate::captures::{Captures, RecopyRequests};
use crate::connector::{Batch, Context, Reply, Source, SourceConnector};
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::names::topic_part;
use crate::positions::Positions;
use crate::record::Record;
use crate::settings::Settings;
use alterations::{Alterations, OnAlter};
use digest::Salt;
use earlier_rows::EarlierRows;
use events::{Events, Identity};
use key_cipher::KeyCipher;
use omissions::Omissions;
use pg_walstream::ColumnData;
use position::{CopyProgress, Lsn, Position, PublicationGap, PublishedTable};
use probe::Probe;
use purlin_base::env::clock::{Clock, SystemClock};
use purlin_base::ordered::SortDyn as _;
use replication::SlotReader;
use server::{Publication, Slot};
use snapshot::Snapshot;
use source_context::SourceContext;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use stream::Stream;
use subjects::Subjects;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// The most bytes in a PostgreSQL identifier.
const IDENTIFIER_BYTES_MAX: usize = 63;

/// Milliseconds from 1970 to 2000, where PostgreSQL's timestamps start.
const POSTGRES_EPOCH_MS: i64 = 946_684_800_000;

/// The source's settings.
#[derive(Clone)]
pub(super) struct Connector {
    database: Database,
    tables: Vec<String>,
    slot: Option<String>,
    /// A publication that the user manages.
    publication: Option<String>,
    /// Whether a table's existing rows are copied before its changes are streamed.
    snapshot: bool,
    /// Whether a tombstone follows each delete event.
    tombstones: bool,
    /// How often the source writes a heartbeat message to the WAL, if at all.
    heartbeat: Option<Duration>,
    /// What to do after `ALTER TABLE`: copy the table again, stop, or ignore it.
    on_alter: Option<OnAlter>,
    /// Whether the sinks' tables keep the rows of a detached partition. With `None`, a detachment
    /// stops the source. Only the user knows whether those tables mirror the source or archive its
    /// old partitions.
    keeps_detached_rows: Option<bool>,
    /// The data that the user accepts to be missing from events, such as generated columns.
    omissions: Omissions,
    /// Whether a copy replaces or keeps the rows that an earlier pipeline has sent for the table.
    earlier_rows: Option<EarlierRows>,
    /// Whether to register the events' schemas.
    schemas: bool,
}

impl Connector {
    /// Reads a `[source]` table.
    pub(super) fn parse(settings: &mut Settings) -> Result<Self, Error> {
        let policies =
            [("copy", OnAlter::Copy), ("stop", OnAlter::Stop), ("ignore", OnAlter::Ignore)];
        let choices = [("keep", true), ("delete", false)];
        Ok(Self {
            slot: object_name(settings, "slot")?,
            publication: object_name(settings, "publication")?,
            snapshot: settings.boolean("snapshot")?.unwrap_or(true),
            tombstones: settings.boolean("tombstones")?.unwrap_or(true),
            heartbeat: settings.duration("heartbeat")?,
            on_alter: settings.choice("on_alter", &policies)?,
            keeps_detached_rows: settings.choice("detached_rows", &choices)?,
            omissions: Omissions::parse(settings)?,
            earlier_rows: EarlierRows::parse(settings)?,
            schemas: settings.boolean("schemas")?.unwrap_or(false),
            tables: catalog::table_names(settings)?,
            database: Database::parse(settings)?,
        })
    }

    fn slot(&self, context: &Context) -> String {
        self.slot.clone().unwrap_or_else(|| default_slot(&context.pipeline))
    }

    fn publication(&self, context: &Context) -> String {
        self.publication.clone().unwrap_or_else(|| self.slot(context))
    }

    /// Returns the setting `on_alter`. The default is to copy the table again, or to stop if
    /// `snapshot` is off.
    fn on_alter(&self) -> OnAlter {
        self.on_alter.unwrap_or(if self.snapshot { OnAlter::Copy } else { OnAlter::Stop })
    }

    /// Checks everything but the slot, and changes nothing.
    async fn inspect(&self, context: &Context) -> Result<Inspection, Error> {
        let connection = self.database.connect().await?;
        let free_slots = server::check_settings(&connection).await?;
        let system_identifier = replication::probe(&self.database).await?;
        let tables = Table::named(&connection, &self.tables).await?;
        for table in &tables {
            server::check_table(&connection, table, &tables).await?;
        }
        self.omissions.check(&connection, &tables).await?;
        if context.has_topic_per_table {
            check_topic_names(&tables)?;
        }
        let name = self.publication(context);
        let published = Publication::load(&connection, &name).await?.map(|found| found.tables);
        let unpublished =
            tables.iter().find(|table| !published.iter().flatten().any(|oid| *oid == table.oid));
        match (unpublished, &self.publication) {
            (None, _) => {}
            (Some(_), None) => {
                Publication::check_privileges(&connection, published.is_some(), &tables).await?;
            }
            (Some(table), Some(_)) => {
                return Err(Error::Fatal(format!(
                    "publication {name} does not publish all of table {}; create it FOR TABLE {} \
                     WITH (publish_via_partition_root = true), without row filter or column list",
                    table.label(),
                    table.sql()
                )));
            }
        }
        Ok(Inspection { connection, system_identifier, free_slots, tables, published })
    }

    /// Runs `purlin connect check`, and returns its lines.
    async fn run_check(&self, context: &Context) -> Result<Vec<String>, Error> {
        let Inspection { connection, free_slots, tables, published, .. } =
            self.inspect(context).await?;
        let mut findings = vec![self.database.describe(&connection).await?];
        findings.push("wal_level is logical, and the role may replicate".to_owned());
        for table in &tables {
            findings.push(match table.key.is_empty() {
                true => format!("table {} has no key, and a full replica identity", table.label()),
                false => format!("table {} has the key ({})", table.label(), table.key_sql()),
            });
        }
        let state = if published.is_some() { "exists" } else { "will be created" };
        findings.push(format!("publication {} {state}", self.publication(context)));
        let name = self.slot(context);
        let needed = 1 + i64::from(self.snapshot);
        findings.push(match Slot::load(&connection, &name).await? {
            Some(slot) if !slot.is_usable => return Err(foreign_slot(&name)),
            Some(slot) => {
                let confirmed = slot.confirmed;
                let slot = Slot::check_resumable(Some(slot), &name, confirmed, &context.pipeline)?;
                let state = if slot.holder.is_some() { "in use" } else { "idle" };
                let bytes = slot.retained_bytes;
                format!("replication slot {name} is {state}, and retains {bytes} bytes of WAL")
            }
            None if free_slots < needed => {
                return Err(Error::Fatal(format!(
                    "the first run needs {needed} free replication slots, and the server has \
                     {free_slots}; raise max_replication_slots"
                )));
            }
            None => format!("replication slot {name} does not exist; the first run creates it"),
        });
        Ok(findings)
    }

    /// Opens the source, and brings its stored position in line with the tables as they are now. A
    /// table's *label* is `schema.table`. The position's *generation* is a random name that changes
    /// when the source starts anew.
    async fn open_reader(
        &self,
        context: &Context,
        committed: watch::Receiver<Positions>,
    ) -> Result<Reader, Error> {
        let stored = Position::stored(&committed.borrow())?;
        let Inspection { connection, system_identifier, tables, published, .. } =
            self.inspect(context).await?;
        let name = self.slot(context);
        let slot = Slot::load(&connection, &name).await?;
        let mut position = match stored {
            None if slot.is_some() => return Err(foreign_slot(&name)),
            None => Position::new(name.clone(), random_name()),
            Some(position) if position.slot == name => position,
            Some(position) => {
                return Err(Error::Fatal(format!(
                    "this pipeline reads replication slot {}, not {name}; restore `slot`, or \
                     delete the pipeline first",
                    position.slot
                )));
            }
        };
        let captures = context.captures.clone().expect("invariant: an open source has them");
        let labels = Vec::from_iter(tables.iter().map(Table::label));
        let requests = RecopyRequests::among(&committed.borrow());
        let stored_alterations = position.alterations.clone();
        if let Some(lsn) = position.lsn
            && let Err(loss) = Slot::check_resumable(slot, &name, lsn, &context.pipeline)
        {
            if !requests.is_for_all() {
                // Before failing, the source records which tables it has captured. The user may now
                // delete the pipeline and create another, which must know that the topics have this
                // one's rows. `prepare` records that too, but not if an earlier release last ran
                // the pipeline.
                let published = labels.iter().filter(|label| position.known.contains_key(*label));
                let published = Vec::from_iter(published.cloned());
                captures.note(&published, &position.generation).await?;
                return Err(loss);
            }
            Slot::remove(&connection, &name).await?;
            position.start_new_generation(random_name());
        }
        let is_wanted = |oid: u32| tables.iter().any(|table| table.oid == oid);
        position.copied.retain(|oid| is_wanted(*oid));
        position.copying.take_if(|copying| !is_wanted(copying.table));
        let cipher = KeyCipher::new(&system_identifier, &position.generation);
        if let Some(copying) = &mut position.copying
            && !copying.restore_key(&cipher)
            && let Some(table) = tables.iter().find(|table| table.oid == copying.table)
        {
            position.abandon_copy(&table.label());
        }
        if position.known.len() > limits::KNOWN_TABLES_MAX {
            position.known.retain(|label, _| tables.iter().any(|table| table.label() == *label));
            position.alterations.retain(|label| position.known.contains_key(label));
        }
        let mut tables_of_deleted_topics = Vec::new();
        if self.snapshot {
            let histories = captures.histories(&labels, &position.generation).await?;
            tables_of_deleted_topics =
                earlier_rows::plan(&mut position, &tables, histories, self.earlier_rows)?;
        }
        let members =
            Publication::members(&connection, &self.publication(context), &tables).await?;
        for (table, member) in std::iter::zip(&tables, &members) {
            let label = table.label();
            let known = position.known.get(&label).copied();
            if !position.has_started(table.oid) {
                if known.is_some() && self.snapshot {
                    purlin_base::warn!(table = ?label, "replacing the earlier copy of a table");
                }
                continue;
            }
            let is_renamed = known.is_none_or(|known| known.table != table.oid);
            // `gap` is set if the publication has changed since the table's rows were published.
            // Changes of the table may then have been missed.
            let mut gap = known.filter(|_| !is_renamed).and_then(|known| member.gap_since(known));
            if gap == Some(PublicationGap::Options)
                && !self.snapshot
                && self.on_alter() == OnAlter::Ignore
            {
                purlin_base::warn!(
                    "table {label}: the publication's options were set; its copies lack any changes \
                     that those have omitted"
                );
                gap = None;
            }
            if !published.iter().flatten().any(|oid| *oid == table.oid)
                || (gap == Some(PublicationGap::Absence) && !self.snapshot)
            {
                return Err(Error::Fatal(format!(
                    "table {label} was removed from the publication, or the publication omits some \
                     kinds of changes, so those may be missing; to copy the table again, publish all \
                     its changes, and run with `snapshot = true`"
                )));
            }
            if gap == Some(PublicationGap::Options) && !self.snapshot {
                return Err(Error::Fatal(format!(
                    "the publication's options were set, so changes of table {label} may be missing; \
                     to copy it again, run with `snapshot = true`; if the options have published all \
                     changes throughout, run once with on_alter = \"ignore\""
                )));
            }
            if is_renamed || gap.is_some() {
                let cause =
                    if is_renamed { "was renamed" } else { "may have left the publication" };
                purlin_base::warn!(table = ?label, "a table {cause}, and starts anew");
                position.reset(table.oid);
            }
        }
        let implicitly_published = match &self.publication {
            Some(name) => Publication::implicitly_published(&connection, name, &tables).await?,
            None => Vec::new(),
        };
        let connection = Arc::new(connection);
        let identity = Identity {
            pipeline: context.pipeline.clone(),
            database: self.database.name().to_owned(),
            generation: position.generation.clone(),
        };
        let source_context = SourceContext {
            connection: connection.clone(),
            identity,
            salt: Salt::new(&system_identifier),
            subjects: Subjects::new(context, tables.len()).filter(|_| self.schemas),
            tables,
            implicitly_published,
            sharing_topic: if context.has_topic_per_table { Vec::new() } else { labels.clone() },
            tombstones: self.tombstones,
            on_alter: self.on_alter(),
            keeps_detached_rows: self.keeps_detached_rows,
            tables_of_deleted_topics,
            transforms: context.transforms,
        };
        for cause in source_context.compare_with_catalog(&mut position).await? {
            purlin_base::warn!("{cause}");
        }
        for label in labels.iter().filter(|label| requests.is_for(label)) {
            position.alterations.make_stale(label);
        }
        // A copy cannot resume with other columns, or in the order of another key.
        if let Some(copying) = &position.copying {
            let table = source_context.table(copying.table);
            if position.alterations.is_stale(&table.label())
                || CopyProgress::columns_of(table) != copying.columns
            {
                position.abandon_copy(&table.label());
            }
        }
        let monitor = monitor(connection, name, self.heartbeat, context.clone(), committed.clone());
        Ok(Reader {
            settings: self.clone(),
            publication: self.publication(context),
            published,
            members,
            verified_at: Instant::now(),
            source_context,
            committed,
            position,
            cipher,
            stored_alterations,
            captures,
            requests,
            next_request: None,
            restart_cause: None,
            returned_position: None,
            returned_at: Instant::now(),
            is_prepared: false,
            snapshot: None,
            stream: None,
            probe: Probe::default(),
            backlog_end: Lsn::default(),
            _monitor: Task::spawn("postgres monitor", monitor),
        })
    }

    /// Drops the slot, and the publication unless the user manages it.
    async fn drop_objects(&self, context: &Context) -> Result<(), Error> {
        let connection = self.database.connect().await?;
        let name = self.slot(context);
        Slot::remove(&connection, &name).await?;
        if self.publication.is_none() {
            let statement = format!("DROP PUBLICATION IF EXISTS {}", quote(&name));
            let dropped = connection.batch_execute(&statement).await;
            dropped.or_cannot(&format!("drop publication {name}"))?;
        }
        Ok(())
    }
}

/// What `Connector::inspect` has found on the server.
struct Inspection {
    connection: Connection,
    /// The number by which PostgreSQL identifies this database cluster.
    system_identifier: String,
    /// How many more replication slots the server allows.
    free_slots: i64,
    tables: Vec<Table>,
    /// The publication's tables, if it exists.
    published: Option<Vec<u32>>,
}

impl SourceConnector for Connector {
    fn summary(&self) -> String {
        format!("postgres {} {}", self.database, self.tables.join(", "))
    }

    fn registers_schemas(&self) -> bool {
        self.schemas
    }

    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>> {
        Box::pin(self.run_check(context))
    }

    fn open<'a>(
        &'a self,
        context: &'a Context,
        committed: watch::Receiver<Positions>,
    ) -> Reply<'a, Box<dyn Source>> {
        Box::pin(async move { Ok(Box::new(self.open_reader(context, committed).await?) as _) })
    }

    fn external_state(&self, context: &Context) -> Option<String> {
        let publication = if self.publication.is_none() { " and publication" } else { "" };
        Some(format!("replication slot{publication} {} in {}", self.slot(context), self.database))
    }

    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()> {
        Box::pin(self.drop_objects(context))
    }
}

/// An open source.
struct Reader {
    settings: Connector,
    /// The name of the publication.
    publication: String,
    published: Option<Vec<u32>>,
    /// Each table's membership in the publication. `verified_at` is when these were last compared
    /// with the catalog.
    members: Vec<PublishedTable>,
    verified_at: Instant,
    /// The connection, tables and settings that the snapshot and the stream share.
    source_context: SourceContext,
    committed: watch::Receiver<Positions>,
    position: Position,
    /// Encrypts the row key at which a copy resumes, before it is stored with the position.
    cipher: KeyCipher,
    /// The alterations in the last position that the runner has stored or is about to store. They
    /// say, for example, which tables are stale.
    stored_alterations: Alterations,
    /// The cluster's record of which pipelines have sent which tables to a topic, and of requests
    /// for new copies.
    captures: Captures,
    /// The requests for new copies that were applied to the position. The next batch removes them.
    requests: RecopyRequests,
    /// The task that waits for another request or a new topic, and says which has come.
    next_request: Option<(Task, oneshot::Receiver<Result<String, Error>>)>,
    /// If set, the next read returns this text as an outage error. The runner then opens the source
    /// again, which takes a snapshot of the stale tables.
    restart_cause: Option<String>,
    /// The last position that was handed to the runner, and when.
    returned_position: Option<Position>,
    returned_at: Instant,
    /// Whether `prepare` has set up the publication and the slot.
    is_prepared: bool,
    snapshot: Option<Snapshot>,
    stream: Option<Stream>,
    /// Looks for changes that the WAL omits, such as attaching or detaching a table's partition.
    probe: Probe,
    /// The end of the WAL when the stream started. The source has not caught up before it.
    backlog_end: Lsn,
    /// Runs `monitor` until the reader is dropped.
    _monitor: Task,
}

impl Source for Reader {
    fn read(&mut self) -> Reply<'_, Batch> {
        Box::pin(self.next_batch())
    }

    fn described_tables(&self) -> Vec<String> {
        self.source_context.tables.iter().map(Table::label).collect()
    }
}

impl Reader {
    async fn next_batch(&mut self) -> Result<Batch, Error> {
        if let Some(cause) = self.restart_cause.take() {
            return Err(Error::Outage(cause));
        }
        if !self.is_prepared {
            // The position, which names the slot and the tables, is returned for committing first.
            // Only then does `prepare` create or change them on the server.
            if self.returned_position.as_ref() != Some(&self.position) {
                return Ok(self.hand_over_batch(Vec::new()));
            }
            self.prepare().await?;
            self.spawn_recopy_watcher();
            self.is_prepared = true;
            self.note_started_tables();
            return Ok(self.hand_over_batch(Vec::new()));
        }
        loop {
            let mut events = Events::new(SystemClock.now().0);
            if let Some(snapshot) = &mut self.snapshot
                && self.position.lsn >= Some(snapshot.lsn())
            {
                self.stream = None;
                snapshot.read(&self.source_context, &mut self.position, &mut events).await?;
                self.snapshot.take_if(|snapshot| snapshot.is_complete());
                self.note_started_tables();
                return Ok(self.hand_over_batch(events.into_records()));
            }
            if self.snapshot.is_none()
                && let Some((_, request)) = &mut self.next_request
                && let Ok(result) = request.try_recv()
            {
                self.restart_cause = Some(result?);
                return Ok(self.hand_over_batch(Vec::new()));
            }
            if self.verified_at.elapsed() >= limits::MONITOR_INTERVAL {
                self.verify_tables().await?;
                let causes = self.source_context.compare_with_catalog(&mut self.position).await?;
                if !causes.is_empty() {
                    self.restart_cause = Some(causes.join("; "));
                    return Ok(self.hand_over_batch(Vec::new()));
                }
            }
            if self.stream.is_none() {
                self.stream = Some(self.start_stream().await?);
            }
            let stream = self.stream.as_mut().expect("invariant: started above");
            stream.read(&self.source_context, &mut self.position, &mut events).await?;
            self.restart_cause = stream.take_alteration();
            if self.restart_cause.is_none() && self.snapshot.is_none() {
                let step = self.probe.step(
                    &self.settings.database,
                    &self.source_context,
                    &mut self.position,
                );
                self.restart_cause = Box::pin(step).await?;
            }
            let has_caught_up = stream.is_idle()
                && self.snapshot.is_none()
                && probe::unverified_changes(&self.source_context, &self.position).next().is_none()
                && self.position.lsn >= Some(self.backlog_end);
            let records = events.into_records();
            // The position is stored now and then even without records. Otherwise the slot would
            // not advance while the captured tables are idle, and the server would keep all the WAL
            // that other tables cause.
            let is_due = self.returned_at.elapsed() >= limits::IDLE_COMMIT_INTERVAL
                && self.returned_position.as_ref() != Some(&self.position);
            let is_altered = self.position.alterations != self.stored_alterations;
            if is_due || is_altered || !records.is_empty() || self.restart_cause.is_some() {
                return Ok(self.hand_over_batch(records));
            }
            if has_caught_up {
                return Ok(Batch::default());
            }
        }
    }

    /// Starts the task that waits until a new copy is requested, or a table's topic is created
    /// again.
    fn spawn_recopy_watcher(&mut self) {
        let captures = self.captures.clone();
        let (sender, receiver) = oneshot::channel();
        let labels = Vec::from_iter(self.source_context.tables.iter().map(Table::label));
        let work = async move {
            let cause = tokio::select! {
                result = captures.await_request() => {
                    result.map(|()| "a new copy was requested".to_owned())
                }
                topic = captures.await_new_topic(&labels) => {
                    Ok(format!("topic {topic} was created again"))
                }
            };
            drop(sender.send(cause));
        };
        self.next_request = Some((Task::spawn("postgres requests", work), receiver));
    }

    /// Notes in the position the OID and publication entry of each table whose rows are already in
    /// the topic.
    fn note_started_tables(&mut self) {
        for (table, member) in std::iter::zip(&self.source_context.tables, &self.members) {
            if self.position.has_started(table.oid) {
                self.position.known.insert(table.label(), *member);
            }
        }
    }

    /// Fails if a table was dropped, renamed or unpublished, which the stream does not report. When
    /// the runner opens the source again, it copies that table again, or stops.
    async fn verify_tables(&mut self) -> Result<(), Error> {
        let SourceContext { connection, tables, .. } = &self.source_context;
        let members = Publication::members(connection, &self.publication, tables).await?;
        self.settings.omissions.check(connection, tables).await?;
        self.verified_at = Instant::now();
        match std::iter::zip(&members, &self.members).position(|(now, before)| now != before) {
            Some(index) => Err(table_lost(&tables[index])),
            None => Ok(()),
        }
    }

    /// Builds the batch for the runner, with the records and the changes to the stored position.
    fn hand_over_batch(&mut self, records: Vec<Record>) -> Batch {
        if let Some(copying) = &mut self.position.copying {
            copying.sealed_key.get_or_insert_with(|| self.cipher.encrypt(&copying.key));
        }
        self.returned_position = Some(self.position.clone());
        self.returned_at = Instant::now();
        let mut positions = self.position.changes();
        positions.extend(self.position.alterations.changes_since(&self.stored_alterations));
        positions.extend(self.requests.take_keys().map(|key| (key, None)));
        self.stored_alterations = self.position.alterations.clone();
        Batch { records, positions, ..Batch::default() }
    }

    /// Sets up publication and slot, and takes a snapshot if a table needs one.
    async fn prepare(&mut self) -> Result<(), Error> {
        let position = &mut self.position;
        let SourceContext { connection, tables, .. } = &self.source_context;
        let database = &self.settings.database;
        let changes = position.changes();
        let is_stored = |stored: &Positions| {
            changes.iter().all(|(key, json)| stored.get(key) == json.as_ref())
                && RecopyRequests::among(stored).is_empty()
        };
        if self.committed.wait_for(is_stored).await.is_err() {
            return Err(Error::Outage("the position was not committed".to_owned()));
        }
        let labels = Vec::from_iter(tables.iter().map(Table::label));
        self.captures.note(&labels, &position.generation).await?;
        // The publication is set up before the slot, because a slot decodes each change with the
        // catalog as it was at that time.
        let is_current = self.published.as_ref().is_some_and(|oids| {
            oids.len() == tables.len() && tables.iter().all(|table| oids.contains(&table.oid))
        });
        if self.settings.publication.is_none() && !is_current {
            Publication::set(connection, &self.publication, self.published.is_some(), tables)
                .await?;
            let members = Publication::members(connection, &self.publication, tables).await?;
            for ((table, member), now) in tables.iter().zip(&mut self.members).zip(members) {
                if now.table != table.oid || (position.has_started(table.oid) && now != *member) {
                    return Err(table_lost(table));
                }
                *member = now;
            }
        }
        if position.lsn.is_none() {
            let mut slot = Slot::load_idle(connection, &position.slot, true).await?;
            if slot.is_none() {
                replication::create_slot(database, &position.slot).await?;
                slot = Slot::load(connection, &position.slot).await?;
            }
            let slot = slot.filter(|slot| slot.is_usable);
            position.advance(slot.ok_or_else(|| foreign_slot(&position.slot))?.confirmed);
        }
        if !self.settings.snapshot {
            // With `snapshot = false`, tables are marked as copied without being read. The
            // exception is a table for which a new copy was requested, or has begun and must be
            // finished.
            let needs_copy = |table: &Table| {
                let label = table.label();
                position.alterations.is_stale(&label)
                    || position.alterations.history(&label).is_some()
            };
            let skipped = tables.iter().filter(|table| !needs_copy(table));
            let mut oids: Vec<u32> = skipped.map(|table| table.oid).collect();
            oids.retain(|oid| !position.copied.contains(oid));
            for (oid, definition) in self.source_context.definitions(&oids).await? {
                let table = self.source_context.table(oid);
                let label = table.label();
                let empty = probe::empty_partitions(connection, table).await;
                let empty = empty.or_cannot(&format!("read the partitions of table {label}"))?;
                position.alterations.begin(&label, &definition, empty);
                position.alterations.end(&label);
            }
            position.copying.take_if(|copying| oids.contains(&copying.table));
            position.copied.extend(oids);
        }
        let is_pending = |table: &&Table| {
            !position.copied.contains(&table.oid) || position.alterations.is_stale(&table.label())
        };
        let mut pending: Vec<&Table> = tables.iter().filter(is_pending).collect();
        pending.sort_dyn_by_key(|table| position.copying(table.oid).is_none());
        if !pending.is_empty() {
            let now_ms = SystemClock.now().0;
            let snapshot = Snapshot::take(database, &self.source_context, &pending, now_ms).await?;
            if !tables.iter().any(|table| position.has_started(table.oid)) {
                position.advance(snapshot.lsn());
            }
            self.snapshot = Some(snapshot);
        }
        Ok(())
    }

    async fn start_stream(&mut self) -> Result<Stream, Error> {
        let name = &self.position.slot;
        let lsn = self.position.lsn.expect("invariant: set when the slot was created");
        let slot = Slot::load_idle(&self.source_context.connection, name, true).await?;
        self.backlog_end =
            Slot::check_resumable(slot, name, lsn, &self.source_context.identity.pipeline)?.wal_end;
        let database = &self.settings.database;
        let slot_reader =
            SlotReader::start(database, name, &self.publication, lsn, self.committed.clone());
        Ok(Stream::new(slot_reader.await?, self.snapshot.as_ref().map(Snapshot::lsn)))
    }
}

/// Reports lag and retained WAL, and writes the heartbeat. It continues after errors, because the
/// `Reader` notices and reports an outage.
async fn monitor(
    connection: Arc<Connection>,
    slot: String,
    heartbeat: Option<Duration>,
    context: Context,
    committed: watch::Receiver<Positions>,
) {
    let measure = async {
        loop {
            if let Ok(Some(slot)) = Slot::load(&connection, &slot).await {
                let read = Position::stored_lsn(&committed.borrow()).max(slot.confirmed);
                context.report.set_lag_bytes(slot.wal_end.0.saturating_sub(read.0));
                let help = "Bytes of WAL that the database keeps for the replication slot";
                context.report.set_gauge("retained_wal_bytes", help, slot.retained_bytes);
            }
            tokio::time::sleep(limits::MONITOR_INTERVAL).await;
        }
    };
    let beat = async {
        let Some(interval) = heartbeat else { return };
        loop {
            tokio::time::sleep(interval).await;
            let statement = "SELECT pg_logical_emit_message(true, 'purlin', $1::text)";
            let written = connection.execute(statement, &[&context.pipeline]).await;
            if let Err(error) = written.or_cannot("write the heartbeat") {
                purlin_base::warn!(%error);
            }
        }
    };
    tokio::join!(measure, beat);
}

/// Reads a slot or publication name. Only plain characters are allowed, because replication
/// commands take no parameters, so the name becomes part of their text.
fn object_name(settings: &mut Settings, key: &'static str) -> Result<Option<String>, Error> {
    let is_valid = |name: &str| {
        (1..=IDENTIFIER_BYTES_MAX).contains(&name.len()) && name.chars().all(is_slot_char)
    };
    match settings.string(key)? {
        Some(name) if !is_valid(&name) => {
            Err(settings.invalid(key, "must be 1 to 63 lower-case letters, digits or underscores"))
        }
        name => Ok(name),
    }
}

fn is_slot_char(character: char) -> bool {
    matches!(character, 'a'..='z' | '0'..='9' | '_')
}

/// `purlin_<pipeline>`. A name that had to be changed gets a checksum, and so stays distinct.
fn default_slot(pipeline: &str) -> String {
    let exact = format!("purlin_{pipeline}");
    if exact.len() <= IDENTIFIER_BYTES_MAX && exact.chars().all(is_slot_char) {
        return exact;
    }
    let suffix = format!("_{:08x}", crc32c::crc32c(pipeline.as_bytes()));
    (exact.to_ascii_lowercase().chars())
        .map(|character| if is_slot_char(character) { character } else { '_' })
        .take(IDENTIFIER_BYTES_MAX - suffix.len())
        .chain(suffix.chars())
        .collect()
}

fn random_name() -> String {
    purlin_base::env::rng::id_bytes().iter().take(6).map(|byte| format!("{byte:02x}")).collect()
}

/// The texts of a row at `indexes`, which are not NULL.
fn texts(row: &[ColumnData], indexes: &[usize]) -> Vec<String> {
    indexes.iter().map(|&index| String::from_utf8_lossy(row[index].as_bytes()).into()).collect()
}

/// Fails if `{table}` gives two tables the same topic.
fn check_topic_names(tables: &[Table]) -> Result<(), Error> {
    let mut labels = HashMap::new();
    for label in tables.iter().map(Table::label) {
        let part = topic_part(&label);
        if let Some(other) = labels.insert(part.clone(), label.clone()) {
            return Err(Error::Fatal(format!(
                "tables {other} and {label} would share a topic, as both become {part} in its \
                 name; capture one of them in another pipeline"
            )));
        }
    }
    Ok(())
}

fn table_lost(table: &Table) -> Error {
    let label = table.label();
    Error::Outage(format!("table {label} was dropped or renamed, or its publication was altered"))
}

/// The error for a slot of this name that the pipeline did not create.
fn foreign_slot(name: &str) -> Error {
    Error::Fatal(format!(
        "replication slot {name} exists, but this pipeline did not create it; set `slot` to \
         another name, or drop it if it is abandoned: SELECT pg_drop_replication_slot('{name}')"
    ))
}

fn key_changed(table: &Table) -> Error {
    Error::Fatal(format!(
        "the key of table {} changed during its snapshot; to start again, run `purlin connect \
         recopy` on the pipeline file",
        table.label()
    ))
}
