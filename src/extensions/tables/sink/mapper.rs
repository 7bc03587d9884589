//! Evolves the table's schema to match the schemas of the records, and converts records to rows.
//!
//! A batch is converted against a draft of the schema. The draft counts only once the batch is
//! accepted, so a bad record never adds a column.
//!
//! A `Source` is the schema of a record's value, whereas the *source table* is the database table
//! whose change events an upsert sink applies. After an `ALTER TABLE`, that table is *reloaded*: a
//! truncation event *covers*, and so voids, all earlier events, and the rows are sent again.

use super::alterations::{self, SourceReload, TruncationStatus};
use super::conversion::{Converters, convert, envelope_of};
use super::fatal;
use super::options::Options;
use crate::files::{Key, Layout};
use crate::rows::{Batch, Converter, Row};
use crate::types::{Field, IncompatibleSchema, PartitionSpec, Schema, WantedColumns};
use aws_lc_rs::digest::{SHA256, digest};
use purlin_pipelines::columns::{Alteration, Description};
use purlin_pipelines::events::{Event, Object};
use purlin_pipelines::{Context, Error, Record, WriteError, WriterSchema};
use purlin_records::schema_client::{Registry, Selector};
use purlin_schema::{SchemaId, Shape};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Caching more record schemas than this forces a commit, after which the cache is cleared.
const CACHED_SCHEMAS_MAX: usize = 256;

/// The schema of a record's value. `None` stands for the latest schema of the setting `subject`, or
/// for plain JSON if that is not set.
pub(super) type Source = Option<Arc<WriterSchema>>;

/// The schema, partition spec and key with which rows and files are written.
pub(super) struct Format {
    /// The schema, with the primitive columns in which files store it.
    pub(super) layout: Arc<Layout>,
    pub(super) spec: PartitionSpec,
    pub(super) key: Option<Key>,
    /// A hash of the columns. As a part of file names, it tells which files can be merged.
    pub(super) label: String,
}

impl Format {
    fn new(
        schema: &Schema,
        spec: PartitionSpec,
        key: &[String],
    ) -> Result<Arc<Self>, IncompatibleSchema> {
        let key = (!key.is_empty()).then(|| Key::new(schema, key)).transpose()?;
        Ok(Arc::new(Self { layout: Layout::new(schema)?, spec, key, label: label_of(schema) }))
    }

    pub(super) fn key_columns(&self) -> &[Field] {
        self.key.as_ref().map_or(&[], Key::columns)
    }

    pub(super) fn schema(&self) -> &Schema {
        self.layout.schema()
    }
}

/// Hashes the columns of `schema`, for [`Format::label`].
pub(super) fn label_of(schema: &Schema) -> String {
    let hash = digest(&SHA256, schema.to_json()["fields"].to_string().as_bytes());
    format!("{:012x}", hash.as_ref()[..6].iter().fold(0, |all, byte| all << 8 | u64::from(*byte)))
}

/// Holds the table's current format, and converts the records of one sink to rows in that format.
pub(super) struct Mapper {
    options: Options,
    registry: Option<Registry>,
    /// The latest schema of the setting `subject` when the sink opened, if that is set.
    subject: Source,
    /// Whether a jq transform replaces the values. They then need not have the columns of their
    /// record schema.
    transforms: bool,
    /// The format of the rows so far. It is `None` until the table exists, or a batch was accepted.
    accepted: Option<Arc<Format>>,
    /// The changed format that the current batch needs, until that batch is accepted or discarded.
    draft: Option<Arc<Format>>,
    last_column_id: i32,
    /// The columns that each record schema calls for.
    wanted: BTreeMap<Source, WantedColumns>,
    /// The converters to the draft, or else to the accepted format, by record schema. A record
    /// schema has a converter only once that format has its columns, so `draft_for` skips such
    /// schemas.
    converters: Converters,
    /// Converts the keys of tombstones, which have no schema.
    key_converter: Option<Converter>,
}

impl Mapper {
    pub(super) async fn open(options: &Options, context: &Context) -> Result<Self, Error> {
        let mut mapper = Self {
            options: options.clone(),
            registry: context.registry.clone(),
            subject: None,
            transforms: context.transforms,
            accepted: None,
            draft: None,
            last_column_id: 0,
            wanted: BTreeMap::new(),
            converters: BTreeMap::new(),
            key_converter: None,
        };
        if let Some(subject) = &options.subject {
            mapper.subject = mapper.latest(subject).await?;
        }
        Ok(mapper)
    }

    pub(super) fn options(&self) -> &Options {
        &self.options
    }

    fn registry(&self) -> Result<&Registry, Error> {
        self.registry.as_ref().ok_or_else(|| fatal("the schema registry cannot be used"))
    }

    /// Fetches the latest schema of a registry subject.
    pub(super) async fn latest(&self, subject: &str) -> Result<Source, Error> {
        let version = self.registry()?.version(subject, Selector::Latest, false).await?;
        Ok(Some(Arc::new(WriterSchema { id: SchemaId::Id(version.id), message: Vec::new() })))
    }

    /// Returns `result`, unless it is a rejection and `subject` has a newer version, which the
    /// records may fit. In that case it returns `Error::Outage`, a temporary error, so that the
    /// sink reopens and reads that version.
    pub(super) async fn recheck_rejection<T>(
        &self,
        result: Result<T, WriteError>,
    ) -> Result<T, WriteError> {
        if matches!(result, Err(WriteError::Rejected(_)))
            && let Some(subject) = &self.options.subject
            && self.latest(subject).await? != self.subject
        {
            let cause = format!("subject {subject:?} has changed; writing the last rows again");
            return Err(Error::Outage(cause).into());
        }
        result
    }

    /// Continues from the schema that an existing table has stored. Without `spec`, the settings
    /// give the partitions. `last_column_id` is the highest column id that the table has ever
    /// assigned.
    pub(super) fn adopt(
        &mut self,
        schema: &Schema,
        spec: Option<&PartitionSpec>,
        last_column_id: i32,
    ) -> Result<(), Error> {
        self.accepted = Some(self.format_of(schema, spec).map_err(fatal)?);
        self.last_column_id = last_column_id;
        self.set_draft(None);
        Ok(())
    }

    fn format_of(
        &self,
        schema: &Schema,
        spec: Option<&PartitionSpec>,
    ) -> Result<Arc<Format>, IncompatibleSchema> {
        let spec = match spec {
            Some(spec) => spec.clone(),
            None => PartitionSpec::new(&self.options.partitions(), schema)?,
        };
        // `follows_key` means that the key comes from the records' schemas, not from the settings.
        if !self.options.follows_key() {
            return Format::new(schema, spec, &self.options.key);
        }
        match &schema.key()[..] {
            [] => Err(IncompatibleSchema(
                "neither the table nor the record's schema names a key; set `key` to columns that \
                 are unique, or use mode = \"append\""
                    .to_owned(),
            )),
            key => Format::new(schema, spec, key),
        }
    }

    fn set_draft(&mut self, draft: Option<Arc<Format>>) {
        (self.draft, self.key_converter) = (draft, None);
        self.converters.clear();
    }

    /// The draft, or else the accepted format.
    pub(super) fn format(&self) -> Option<&Arc<Format>> {
        self.draft.as_ref().or(self.accepted.as_ref())
    }

    /// Drafts a format that has the columns that `records` need.
    pub(super) async fn prepare(&mut self, records: &[Record]) -> Result<(), WriteError> {
        self.prepare_with_truncations(records, TruncationStatus::NEW).await
    }

    /// As `prepare`, for a table that has had truncations. An event that a truncation covers does
    /// not affect the columns.
    pub(super) async fn prepare_with_truncations(
        &mut self,
        records: &[Record],
        status: TruncationStatus<'_>,
    ) -> Result<(), WriteError> {
        self.discard();
        let mut sources = distinct_value_schemas(records);
        if !self.options.is_upsert() {
            return self.draft_for(&sources, None).await;
        }
        let truncations = self.check_alterations(records).await?;
        let mut reload = SourceReload::latest(records, truncations, status);
        // A table that other pipelines also write to is shared, and keeps its schema in a reload.
        if let Some(SourceReload { index, .. }) = reload.take_if(|_| status.is_shared) {
            self.require_same_key(&self.wanted[&records[index].value_schema])
                .map_err(|cause| WriteError::Stopped(index, fatal(cause)))?;
        }
        if reload.is_some() {
            self.set_draft(None);
        }
        let affects_columns = |index: usize| {
            !(status.is_obsolete)(&records[index])
                && !reload.as_ref().is_some_and(|reload| reload.covers(index, &records[index]))
        };
        sources.retain_mut(|(first, source)| {
            if source.is_none() || self.converters.contains_key(source) {
                return true;
            }
            let mut source_indexes =
                (*first..records.len()).filter(|at| records[*at].value_schema == **source);
            source_indexes.find(|at| affects_columns(*at)).inspect(|at| *first = *at).is_some()
        });
        let reload = reload.as_ref().map(|reload| (reload, &records[reload.index].value_schema));
        self.draft_for(&sources, reload).await
    }

    /// Fails if the source table's key has changed. This is for a sink's table that other pipelines
    /// also write to. Such a table cannot take the new key, and under its old key the sink would
    /// reject all later events.
    fn require_same_key(&self, wanted: &WantedColumns) -> Result<(), String> {
        // `is_described` means that the columns come from a description of the source table.
        let follows = self.options.follows_key() && wanted.is_described();
        let Some(format) = self.format().filter(|_| follows) else { return Ok(()) };
        let stored = format.key_columns();
        let key = wanted.key();
        if stored.len() == key.len()
            && key.iter().all(|name| stored.iter().any(|field| field.has_name(name)))
        {
            return Ok(());
        }
        Err(format!(
            "the source table was altered: the key is now ({}), but the rows of other pipelines have \
             the key ({}); give this pipeline a table of its own, which gets all rows",
            key.join(", "),
            format.schema().key().join(", ")
        ))
    }

    /// Stops the pipeline if the settings contradict an altered source table. Returns the
    /// truncations among `records`.
    async fn check_alterations(
        &mut self,
        records: &[Record],
    ) -> Result<Vec<(usize, Alteration)>, WriteError> {
        let mut truncations = Vec::new();
        for (index, alteration, row) in Alteration::among(records) {
            if row.is_none() && (self.transforms || alteration.table.is_none()) {
                continue;
            }
            let source = &records[index].value_schema;
            self.load_wanted_columns(index, source).await?;
            let table = self.format().map(|format| format.schema());
            let is_described = self.wanted[source].is_described();
            alterations::check(&self.options, table, is_described, &alteration, row.as_ref())
                .map_err(|cause| WriteError::Stopped(index, fatal(cause)))?;
            truncations.extend(row.is_none().then_some((index, alteration)));
        }
        Ok(truncations)
    }

    /// Caches in `wanted` the columns that the record schema `source` calls for. If no columns can
    /// be derived, the error names the record at `index`.
    async fn load_wanted_columns(
        &mut self,
        index: usize,
        source: &Source,
    ) -> Result<(), WriteError> {
        if !self.wanted.contains_key(source) {
            let wanted = self.columns_of(source).await?;
            let wanted = wanted.map_err(|cause| WriteError::Stopped(index, fatal(cause)))?;
            self.wanted.insert(source.clone(), wanted);
        }
        Ok(())
    }

    /// The schema for the rows that follow a truncation, which has the columns of `wanted`.
    fn schema_after_reload(
        &self,
        wanted: &WantedColumns,
        alteration: &Alteration,
    ) -> Result<Schema, IncompatibleSchema> {
        let Some(format) = self.format() else { return Ok(self.new_schema(wanted)) };
        let old = format.schema();
        let gone = alteration.gone_from(&alterations::value_column_names(&old.fields));
        let cleared =
            old.without_replaced_columns(wanted, &Vec::from_iter(gone.keys().map(String::as_str)));
        let mut partitions = format.spec.fields.iter().map(|field| field.source_id);
        if let Some(lost_column) =
            partitions.find(|id| cleared.field(*id).is_none()).and_then(|id| old.field(id))
        {
            return Err(IncompatibleSchema(format!(
                "the source has altered column {:?}, by which the table is partitioned; correct \
                 `partition_by`, and write to a new table",
                lost_column.name
            )));
        }
        let last_id = self.last_column_id.max(old.highest_field_id());
        let mut schema = cleared.evolved(wanted, last_id)?.unwrap_or(cleared);
        if wanted.is_described() {
            schema.reorder_to_match(wanted);
        }
        if self.options.follows_key() && wanted.is_described() {
            schema.set_key(wanted.key());
        }
        Ok(schema)
    }

    fn new_schema(&self, wanted: &WantedColumns) -> Schema {
        let mut schema = Schema::for_new_table(wanted);
        if self.options.follows_key() {
            schema.set_key(wanted.key());
        }
        schema
    }

    /// Drafts a format for a record schema before any of its records is read.
    pub(super) async fn prepare_source(&mut self, source: &Source) -> Result<(), Error> {
        self.draft_for(&[(0, source)], None).await.map_err(into_pipeline_error)
    }

    /// Drafts a format that has the columns of the record schemas in `sources`. Each comes with the
    /// index of its first record. With `reload`, the schema starts from the columns after that
    /// truncation.
    async fn draft_for(
        &mut self,
        sources: &[(usize, &Source)],
        reload: Option<(&SourceReload<'_>, &Source)>,
    ) -> Result<(), WriteError> {
        let stop =
            |index| move |cause: IncompatibleSchema| WriteError::Stopped(index, fatal(cause));
        self.discard();
        let mut changed: Option<(usize, Schema)> = None;
        if let Some((SourceReload { index, alteration, .. }, source)) = reload {
            let schema =
                self.schema_after_reload(&self.wanted[source], alteration).map_err(stop(*index))?;
            changed = Some((*index, schema));
        }
        // New columns get ids above every id that was ever assigned, so that none reuses that of a
        // dropped column.
        let highest_id = self.format().map_or(0, |format| format.schema().highest_field_id());
        let last_id = self.last_column_id.max(highest_id);
        for &(index, source) in sources {
            if self.converters.contains_key(source) {
                continue;
            }
            self.load_wanted_columns(index, source).await?;
            let wanted = &self.wanted[source];
            let base = changed.as_ref().map(|(_, schema)| schema);
            let next = match base.or(self.format().map(|format| format.schema())) {
                Some(base) => base.evolved(wanted, last_id).map_err(stop(index))?,
                None => Some(self.new_schema(wanted)),
            };
            let newest = next.as_ref().or(base).or(self.format().map(|format| format.schema()));
            let next = newest.and_then(|schema| self.options.renamed(schema)).or(next);
            changed = next.map(|schema| (index, schema)).or(changed);
        }
        if let Some((index, schema)) = changed {
            let draft = self.format_of(&schema, self.format().map(|format| &format.spec));
            self.set_draft(Some(draft.map_err(stop(index))?));
        }
        for &(index, source) in sources {
            self.converter(source).map_err(stop(index))?;
        }
        Ok(())
    }

    /// The columns that a record schema calls for. The outer error is a failure to fetch the
    /// schema, and the inner one means that no columns can be derived from it.
    async fn columns_of(
        &self,
        source: &Source,
    ) -> Result<Result<WantedColumns, IncompatibleSchema>, Error> {
        let Some(source) = source.as_ref().or(self.subject.as_ref()) else {
            return Ok(WantedColumns::new(&self.options.columns, None));
        };
        let parsed = self.registry()?.schema(source.id).await?;
        if self.options.is_upsert()
            && parsed.format() == purlin_schema::Format::Json
            && let Some(table) = Description::in_schema(&parsed.stored(false).text)
        {
            return Ok(WantedColumns::from_table_description(&self.options.columns, &table));
        }
        let shape = parsed.shape(&source.message);
        Ok(shape.map_err(|error| IncompatibleSchema(error.to_string())).and_then(|shape| {
            let is_event = shape.field("op").is_some() && shape.field("source").is_some();
            let row = shape.field("after").filter(|_| is_event && self.options.is_upsert());
            WantedColumns::new(&self.options.columns, Some(row.map_or(&shape, Shape::bare)))
        }))
    }

    /// Keeps the draft, since rows have been written with it.
    pub(super) fn accept(&mut self) {
        self.accepted = self.draft.take().or(self.accepted.take());
        for warning in self.converters.values_mut().flat_map(Converter::take_warnings) {
            purlin_base::warn!("{warning}");
        }
    }

    /// Drops a draft that was not accepted.
    pub(super) fn discard(&mut self) {
        if self.draft.is_some() {
            self.set_draft(None);
        }
    }

    /// Whether so many record schemas are cached that the sink must commit.
    pub(super) fn is_full(&self) -> bool {
        self.wanted.len() > CACHED_SCHEMAS_MAX
    }

    /// Clears the caches of record schemas after a commit, if they are full.
    pub(super) fn committed(&mut self) {
        if self.is_full() {
            self.wanted.clear();
            self.converters.clear();
        }
    }

    fn new_converter(&self, wanted: &WantedColumns) -> Result<Converter, IncompatibleSchema> {
        let format = self.format().expect("invariant: a batch is prepared before it is converted");
        Converter::new(&format.layout, wanted, &format.spec, format.key.as_ref())
    }

    fn converter(&mut self, source: &Source) -> Result<&mut Converter, IncompatibleSchema> {
        if !self.converters.contains_key(source) {
            // A record schema is missing here only if the draft skipped it, because a truncation
            // covers all of its events.
            let wanted = self.wanted.get(source).ok_or_else(|| {
                IncompatibleSchema(
                    "it has the columns that its table had before it was altered".to_owned(),
                )
            })?;
            self.converters.insert(source.clone(), self.new_converter(wanted)?);
        }
        Ok(self.converters.get_mut(source).expect("invariant: it was inserted"))
    }

    /// The row of a record that was prepared since the last commit, with `json` as its value.
    pub(super) fn row(&mut self, record: &Record, json: &[u8]) -> Result<Row, String> {
        let converter = self.converter(&record.value_schema).map_err(|cause| cause.to_string())?;
        converter.row(json, &envelope_of(record)?).cloned()
    }

    /// The hash of the key columns in the object `json`.
    pub(super) fn key_hash(&mut self, record: &Record, json: &[u8]) -> Result<u128, String> {
        let converter = match record.value {
            Some(_) => self.converter(&record.value_schema),
            None => self.key_converter(),
        };
        converter.map_err(|cause| cause.to_string())?.key_hash(json)
    }

    fn key_converter(&mut self) -> Result<&mut Converter, IncompatibleSchema> {
        let converter = match self.key_converter.take() {
            Some(converter) => converter,
            None => self.new_converter(&WantedColumns::new(&[], None)?)?,
        };
        Ok(self.key_converter.insert(converter))
    }

    /// The rows of prepared records, without tombstones. `validate_row` may find further faults.
    pub(super) fn rows(
        &mut self,
        records: &[Record],
        validate_row: RowValidator,
    ) -> Result<Vec<Batch>, WriteError> {
        let Some(format) = self.format().cloned() else { return Ok(Vec::new()) };
        // The converters are created again if necessary, because a draft that was made after the
        // records were prepared has dropped them.
        for (index, source) in distinct_value_schemas(records) {
            self.converter(source).map_err(|cause| WriteError::Stopped(index, fatal(cause)))?;
        }
        reject_misread_change_event(records, format.schema())?;
        convert(records, &mut self.converters, &format, validate_row)
    }
}

/// Stops the pipeline if change events are appended as plain rows by mistake: the row inside the
/// event matches the table's columns, but the event's own members do not, so all columns would be
/// null. Only the first value of a write is tested, since the values of a topic have one form.
fn reject_misread_change_event(records: &[Record], schema: &Schema) -> Result<(), WriteError> {
    let mut values = records
        .iter()
        .enumerate()
        .filter_map(|(index, record)| Some((index, record.value.as_deref()?)));
    let Some((index, value)) = values.next() else { return Ok(()) };
    let Ok(value) = Object::parse(value) else { return Ok(()) };
    let Ok(Some(event)) = Event::of(&value) else { return Ok(()) };
    let fills_a_column = |object: &Object<'_>| {
        object.0.iter().any(|(name, _)| schema.fields.iter().any(|field| field.has_name(name)))
    };
    if fills_a_column(&value) || !fills_a_column(&event.row) {
        return Ok(());
    }
    let cause = format!(
        "{} is a change event, and the table's columns are those of the row in it; to add each new \
         row, add to [transform]: jq = '.after | values'; to keep one row for each key, use an \
         Iceberg table with mode = \"upsert\"",
        records[index].origin
    );
    Err(WriteError::Stopped(index, fatal(cause)))
}

/// Returns each distinct value schema in `records`, with the index of the first record that has it.
fn distinct_value_schemas(records: &[Record]) -> Vec<(usize, &Source)> {
    let mut sources: Vec<(usize, &Source)> = Vec::new();
    for (index, record) in records.iter().enumerate() {
        if record.value.is_some()
            && !sources.iter().any(|(_, schema)| **schema == record.value_schema)
        {
            sources.push((index, &record.value_schema));
        }
    }
    sources
}

/// A sink's own check of a row. An error says why the record is bad.
pub(super) type RowValidator = fn(&Format, &Row) -> Result<(), String>;

/// Whether values come with schemas, so that the settings alone do not tell the columns.
pub(super) fn values_have_schemas(context: &Context) -> bool {
    context.decodes && !context.transforms
}

/// Converts a write's error for a caller that cannot set bad records aside.
pub(super) fn into_pipeline_error(error: WriteError) -> Error {
    match error {
        WriteError::Failed(error) | WriteError::Stopped(_, error) => error,
        WriteError::Rejected(bad) => fatal(bad.first().map_or("", |(_, cause)| cause)),
    }
}
