//! The `iceberg` sink, which appends or upserts a pipeline's records into an Iceberg table.
//!
//! An instance is one run of the pipeline. It *claims* the table before it writes, and so fences
//! the earlier instances. *Upkeep* is the maintenance between commits: merging files, and expiring
//! snapshots.

use super::alterations::TruncationStatus;
use super::mapper::{Mapper, values_have_schemas};
use super::merge::Merger;
use super::open_files::{Destination, OpenFiles};
use super::options::{Options, parse_properties};
use super::upsert::{self, Upserts};
use super::{check, rewrite};
use crate::files::{Codec, Content};
use crate::iceberg::{Change, Location, Outcome, Table, TablePolicy};
use crate::store::Store;
use futures::future::BoxFuture;
use purlin_pipelines::events::Dialect;
use purlin_pipelines::{
    Advance, Bookmark, CommitInterval, Context, Error, Partition, Record, Reply, Report, Rewrite,
    Rewritten, Settings, Sink, SinkConnector, StoredTopics, WriteError,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The default memory limit of the index from keys to rows, which upserts need.
const INDEX_BYTES_DEFAULT: u64 = 256 << 20;

pub(crate) fn parse(settings: &mut Settings<'_>) -> Result<Box<dyn SinkConnector>, Error> {
    let location = Arc::new(Location::parse(settings)?);
    let options = Options::parse(settings, true)?;
    let index_bytes_max = settings.integer("max_index_bytes", 1 << 10..=1 << 40)?;
    if index_bytes_max.is_some() && !options.is_upsert() {
        return Err(settings.invalid("max_index_bytes", "needs mode = \"upsert\""));
    }
    let policy = TablePolicy {
        properties: parse_properties(settings)?,
        maintains: settings.boolean("maintain")?.unwrap_or(true),
        expires_history: settings.boolean("expire_history")?,
    };
    if policy.expires_history == Some(true) && !policy.maintains {
        return Err(settings.invalid("expire_history", "does not go with maintain = false"));
    }
    Ok(Box::new(Connector {
        location,
        options,
        policy,
        index_bytes_max: index_bytes_max.unwrap_or(INDEX_BYTES_DEFAULT),
    }))
}

/// The sink's parsed settings.
#[derive(Clone)]
struct Connector {
    /// Where the table is.
    location: Arc<Location>,
    options: Options,
    /// The table's properties, and which upkeep the sink does.
    policy: TablePolicy,
    /// The memory limit of the index from keys to rows.
    index_bytes_max: u64,
}

impl SinkConnector for Connector {
    fn summary(&self) -> String {
        format!("iceberg {}", self.location)
    }

    fn is_shared(&self) -> bool {
        false
    }

    fn commit_interval(&self) -> CommitInterval {
        CommitInterval::TABLE
    }

    fn is_keyed(&self) -> bool {
        self.options.is_upsert()
    }

    fn is_typed(&self) -> bool {
        true
    }

    fn needs_described_key(&self) -> bool {
        self.options.follows_key() && self.options.subject.is_none()
    }

    fn dialect(&self) -> Option<Dialect> {
        Some(self.options.dialect)
    }

    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>> {
        Box::pin(async move {
            let mut mapper = Mapper::open(&self.options, context).await?;
            let table = self.location.load(&context.pipeline).await?;
            let state = match &table {
                Some(table) => adopt_table_schema(&mut mapper, table).map(|()| "exists")?,
                None => "will be created",
            };
            let mut lines = vec![format!("table {} {state}", self.location)];
            if let Some(table) = &table {
                lines.extend(self.location.check_report(table, &self.policy).await);
            }
            lines.extend(check::columns(&mut mapper, context, |_, _| Ok(())).await?);
            lines.push(check::query(&self.location.query()));
            Ok(lines)
        })
    }

    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>> {
        Box::pin(async move {
            let mut writer = Writer {
                mapper: Mapper::open(&self.options, context).await?,
                settings: self.clone(),
                pipeline: context.pipeline.clone(),
                topics: context.topics.clone(),
                report: context.report.clone(),
                table: None,
                uncommitted_bookmarks: BTreeMap::new(),
                files: OpenFiles::default(),
                upserts: None,
                has_just_committed: false,
                merger: Merger::new(context.report.clone()),
            };
            let table = self.location.load(&context.pipeline).await?;
            // The settings are checked against the table before it is claimed, so that bad settings
            // do not fence a working instance.
            if let Some(table) = &table {
                adopt_table_schema(&mut writer.mapper, table)?;
            }
            if !values_have_schemas(context) {
                writer.mapper.prepare_source(&None).await?;
            }
            match table {
                Some(table) => writer.claim(table).await?,
                None => writer.create().await?,
            }
            Ok(Box::new(writer) as _)
        })
    }

    fn external_state(&self, _context: &Context) -> Option<String> {
        Some(format!("offsets in table {}", self.location))
    }

    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()> {
        Box::pin(self.location.forget(&context.pipeline))
    }

    fn rewrite<'a>(&'a self, context: &'a Context, request: Rewrite<'a>) -> Reply<'a, Rewritten> {
        Box::pin(rewrite::table(&self.location, &self.policy, &context.pipeline, request))
    }
}

impl Destination for Table {
    fn store(&self) -> &Store {
        self.store()
    }

    fn new_url(&self, label: &str) -> String {
        self.new_file(label)
    }

    fn codec(&self) -> Codec {
        self.codec()
    }
}

/// Makes the mapper continue from the table's schema and partition spec.
fn adopt_table_schema(mapper: &mut Mapper, table: &Table) -> Result<(), Error> {
    mapper.adopt(table.schema(), Some(table.spec()), table.last_column_id())
}

/// The open sink of one instance.
struct Writer {
    settings: Connector,
    /// The pipeline's name.
    pipeline: String,
    /// The topics that the pipeline reads.
    topics: Vec<String>,
    /// The instance's status, which gets the gauges and the last error.
    report: Arc<Report>,
    /// Converts records to rows in the table's current format.
    mapper: Mapper,
    /// The table. It is `None` until a record supplies the columns with which to create it.
    table: Option<Table>,
    /// The *bookmarks*, the sink's positions in its partitions, that were reached while the table
    /// did not exist, because no record had given a row. The table's first commit stores them.
    uncommitted_bookmarks: BTreeMap<Partition, Bookmark>,
    /// The data files that are being written for the next commit.
    files: OpenFiles,
    /// The key index and the pending rows in upsert mode. It is `None` in append mode, and until
    /// the table is claimed.
    upserts: Option<Upserts>,
    /// Merges the table's files during upkeep.
    merger: Merger,
    /// Whether the next upkeep can do without reading the table again.
    has_just_committed: bool,
}

impl Writer {
    /// Creates the table, if its columns are known.
    async fn create(&mut self) -> Result<(), Error> {
        let Some(format) = self.mapper.format() else { return Ok(()) };
        let Connector { location, policy, .. } = &self.settings;
        let table = location.create(&self.pipeline, format.schema(), &format.spec, policy).await?;
        self.claim(table).await
    }

    /// Claims the table, and makes the writer continue from its schema and its rows.
    async fn claim(&mut self, mut table: Table) -> Result<(), Error> {
        self.settings.location.claim(&mut table, &self.settings.policy).await?;
        table.adopt()?;
        adopt_table_schema(&mut self.mapper, &table)?;
        if let Some(warning) = check::ignored_partitions(&self.mapper) {
            purlin_base::warn!("{warning}");
        }
        if self.settings.options.is_upsert() {
            self.upserts = Some(Upserts::new(&table, self.settings.index_bytes_max)?);
        }
        self.table = Some(table);
        self.catch_up_with_table().await
    }

    /// Creates the table for the first rows, unless some of `records` are bad.
    async fn create_table_for_records(&mut self, records: &[Record]) -> Result<(), WriteError> {
        self.mapper.prepare(records).await?;
        if self.settings.options.is_upsert() {
            upsert::dry_run(&mut self.mapper, records)?;
        } else {
            self.mapper.rows(records, |_, _| Ok(()))?;
        }
        self.create().await?;
        if self.table.as_ref().is_some_and(|table| !table.position().topics().is_empty()) {
            return Err(Error::Outage("another instance has created the table".to_owned()).into());
        }
        Ok(())
    }

    /// Adds all of `records` to the next commit, or none.
    async fn add(&mut self, records: &[Record]) -> Result<(), WriteError> {
        if self.table.is_none() {
            self.create_table_for_records(records).await?;
        }
        let upserts = self.upserts.as_ref();
        let is_obsolete =
            |record: &Record| upserts.is_some_and(|upserts| upserts.is_obsolete(record));
        let is_shared =
            self.table.as_ref().is_some_and(|table| table.has_other_sources(&self.topics));
        self.mapper
            .prepare_with_truncations(
                records,
                TruncationStatus { is_obsolete: &is_obsolete, is_shared },
            )
            .await?;
        let (Some(table), Some(format)) = (&self.table, self.mapper.format().cloned()) else {
            return Ok(());
        };
        if let Some(upserts) = &mut self.upserts {
            upserts.write(&mut self.mapper, records)?;
        } else {
            let batches = self.mapper.rows(records, |_, _| Ok(()))?;
            self.files.extend(table, &format, batches).await?;
        }
        self.mapper.accept();
        Ok(())
    }

    /// Updates the mapper, the key index and the gauges after the table has changed. No row may be
    /// pending.
    async fn catch_up_with_table(&mut self) -> Result<(), Error> {
        let Some(table) = &mut self.table else { return Ok(()) };
        if table.adopt()? {
            adopt_table_schema(&mut self.mapper, table)?;
        }
        if let Some(upserts) = &mut self.upserts {
            upserts.follow(table, &self.mapper).await?;
            self.report.set_gauge(
                "index_bytes",
                "Memory of the index of keys",
                upserts.index_bytes(),
            );
        }
        let data_files = table.files().filter(|file| file.content == Content::Data).count() as u64;
        let delete_files = table.files().count() as u64 - data_files;
        self.report.set_gauge("table_data_files", "Data files in the table", data_files);
        self.report.set_gauge("table_delete_files", "Delete files in the table", delete_files);
        Ok(())
    }
}

impl Sink for Writer {
    fn topics(&mut self) -> Reply<'_, StoredTopics> {
        let topics = self.table.as_ref().map(|table| table.position().topics());
        Box::pin(async { Ok(topics.unwrap_or_default()) })
    }

    fn bookmark<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Bookmark>> {
        let stored = self.table.as_ref().and_then(|table| table.position().bookmark(partition));
        Box::pin(async move { Ok(stored.or(self.uncommitted_bookmarks.get(partition).copied())) })
    }

    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        _advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            let result = self.add(records).await;
            // If the schema's subject has a newer version that may fit, a rejection becomes a
            // temporary error, so that the sink reopens with that version.
            self.mapper.recheck_rejection(result).await
        })
    }

    fn wants_commit(&self) -> bool {
        self.files.wants_commit()
            || self.mapper.is_full()
            || self.upserts.as_ref().is_some_and(Upserts::wants_commit)
    }

    fn commit<'a>(&'a mut self, advances: &'a [Advance]) -> Reply<'a, ()> {
        Box::pin(async move {
            self.mapper.discard();
            if self.table.is_none() || !self.uncommitted_bookmarks.is_empty() {
                self.uncommitted_bookmarks.extend(advances.iter().map(|advance| {
                    (
                        advance.partition.clone(),
                        Bookmark { offset: advance.to, basis: advance.basis },
                    )
                }));
            }
            let Some(table) = &mut self.table else {
                self.mapper.committed();
                return Ok(());
            };
            let advances = if self.uncommitted_bookmarks.is_empty() {
                advances.to_vec()
            } else {
                let uncommitted_bookmarks =
                    std::mem::take(&mut self.uncommitted_bookmarks).into_iter();
                uncommitted_bookmarks
                    .map(|(partition, at)| Advance {
                        partition,
                        from: None,
                        to: at.offset,
                        basis: at.basis,
                    })
                    .collect()
            };
            let schema = self.mapper.format().map(|format| format.schema());
            let schema = schema.filter(|schema| schema.fields != table.schema().fields).cloned();
            let has_evolved = schema.is_some();
            let change =
                Change { added: self.files.finish().await?, schema, advances, ..Change::default() };
            let outcome = match &mut self.upserts {
                Some(upserts) => upserts.commit(table, &mut self.mapper, change).await?,
                None => table.commit(&change).await?,
            };
            if matches!(outcome, Outcome::Conflict) {
                return Err(Error::Outage(
                    "the commit conflicts with those of another writer".into(),
                ));
            }
            self.mapper.committed();
            self.has_just_committed = true;
            if has_evolved {
                adopt_table_schema(&mut self.mapper, table)?;
            }
            self.catch_up_with_table().await
        })
    }

    fn upkeep(&mut self, is_last: bool) -> Reply<'_, bool> {
        Box::pin(async move {
            let Some(table) = &mut self.table else { return Ok(false) };
            let has_committed = std::mem::take(&mut self.has_just_committed);
            if !has_committed {
                table.refresh().await?;
            }
            let mut has_more = false;
            if self.settings.policy.maintains {
                // A failure may have left uncommitted files (orphans). Each file belongs to an
                // epoch of the writer, and upkeep deletes only the orphans of earlier epochs.
                // Starting a new epoch adds a snapshot to the table, so the writer does not start
                // one after each failure. It waits until a commit shows that the outage is over, or
                // until the last upkeep.
                if has_committed || is_last {
                    table.end_epoch_if_orphans_possible().await?;
                }
                has_more = self.merger.step(table, self.upserts.as_ref()).await?;
                has_more |= table.upkeep(is_last && !has_more).await?;
            } else if !self.settings.location.has_catalog() {
                // Old metadata files are deleted even with `maintain = false`. Each repeats the
                // whole history, and without a catalog nothing else deletes them.
                table.prune().await;
            }
            if let Some(warning) = table.take_warning() {
                self.report.set_last_error(&warning);
            }
            self.catch_up_with_table().await?;
            Ok(has_more)
        })
    }
}
