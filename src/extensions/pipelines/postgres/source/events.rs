//! Encodes the PostgreSQL source's change events in Debezium's JSON envelope. If schemas are
//! registered, the schema's id precedes the JSON.
//!
//! After an *alteration* (`ALTER TABLE`), the source sends a truncate event and then a *copy*: a
//! snapshot of all the table's rows. Record headers tell sinks about that. An event is *superseded*
//! if a coming copy will include its effect. It is *repeated* if its row is already in the topic.

use super::position::{Lsn, Sequence};
use crate::columns::{
    Alteration, COPY_HEADER, Description, GONE_HEADER, Neighbour, Repetition, SUPERSEDED_HEADER,
};
use crate::events::{TABLE_HEADER, UNCHANGED, UNCHANGED_HEADER, truncation_key};
use crate::origin::Origin;
use crate::postgres::values::{self, Format, Kind};
use crate::record::Record;
use bytes::Bytes;
use pg_walstream::ColumnData;
use purlin_base::protocol::records::Header;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::ops::Range;
use std::sync::Arc;

/// The fields of `source` that all events of a pipeline share.
pub(super) struct Identity {
    pub(super) pipeline: String,
    pub(super) database: String,
    /// The random name that the source chose when it last started anew.
    pub(super) generation: String,
}

/// The columns of a table's rows, with the JSON that its events share.
pub(super) struct Layout {
    /// The table's name, as `schema.table`.
    label: Arc<str>,
    /// The record header that names the table.
    table_header: Header,
    /// `"source":{` and its constant fields.
    source: String,
    fields: Vec<Field>,
    has_key: bool,
    /// The id of the events' schema, if it is registered.
    schema_id: Option<i32>,
    /// The header that marks row events as superseded, or tells sinks of the table's alterations.
    row_header: Option<Header>,
    /// The corresponding header for truncate events.
    truncation_header: Option<Header>,
    /// The header by which truncate events name a neighbour: another table whose events go to the
    /// same topic.
    neighbour: Option<Header>,
    /// Whether the next events repeat rows that the topic has had.
    repetition: Option<Repetition>,
    /// The header that identifies the copy to which the next events belong.
    copy: Option<Header>,
}

/// A column of a [`Layout`].
pub(super) struct Field {
    /// The name as a JSON string.
    name: String,
    format: Format,
    is_key: bool,
}

impl Field {
    /// A column with this name.
    pub(super) fn new(name: &str, format: Format, is_key: bool) -> Self {
        Self { name: json(name), format, is_key }
    }
}

impl Layout {
    /// The layout of `schema.table`.
    pub(super) fn new(identity: &Identity, schema: &str, table: &str, fields: Vec<Field>) -> Self {
        let mut source = format!(
            r#""source":{{"version":"{}","connector":"postgresql","name":{},"generation":{},"db":{},"schema":{},"table":{}"#,
            env!("CARGO_PKG_VERSION"),
            json(&identity.pipeline),
            json(&identity.generation),
            json(&identity.database),
            json(schema),
            json(table),
        );
        let has_key = fields.iter().any(|field| field.is_key);
        if !has_key {
            source.push_str(r#","keyless":true"#);
        }
        let label = format!("{schema}.{table}");
        let table_header = Header { key: TABLE_HEADER.into(), value: Some(label.clone().into()) };
        Self {
            label: label.into(),
            table_header,
            source,
            fields,
            has_key,
            schema_id: None,
            row_header: None,
            truncation_header: None,
            neighbour: None,
            repetition: None,
            copy: None,
        }
    }

    pub(super) fn set_schema(&mut self, id: i32) {
        self.schema_id = Some(id);
    }

    /// Marks all events as those of a table that is going to be copied again.
    pub(super) fn supersede(&mut self) {
        self.row_header = Some(true_header(SUPERSEDED_HEADER));
        self.truncation_header.clone_from(&self.row_header);
    }

    /// Makes superseded rows list the former column names that they lack. Append-only sinks do not
    /// skip such rows, and so need to know which columns are gone.
    pub(super) fn set_superseded_gone_columns(&mut self, gone: BTreeMap<String, Option<String>>) {
        if !gone.is_empty() {
            self.row_header = Some(Alteration::gone_header(SUPERSEDED_HEADER, gone));
        }
    }

    /// Makes rows list the columns that are gone after an alteration for which the source sent no
    /// new copy, as with `on_alter = "ignore"`. No truncate event has then told the sinks of them.
    /// It does nothing if rows already have a `row_header`.
    pub(super) fn set_ignored_gone_columns(&mut self, gone: BTreeMap<String, Option<String>>) {
        if !gone.is_empty() {
            self.row_header.get_or_insert_with(|| Alteration::gone_header(GONE_HEADER, gone));
        }
    }

    /// Makes truncations name another table of their topic.
    pub(super) fn set_neighbour(&mut self, neighbour: Option<Neighbour>) {
        self.neighbour = neighbour.as_ref().map(Neighbour::to_header);
    }

    /// Sets whether the next events repeat rows that the topic has had. With `None`, they are new.
    pub(super) fn set_repetition(&mut self, repetition: Option<Repetition>) {
        self.repetition = repetition;
    }

    /// Sets the LSN that identifies the copy to which the next events belong. Only a copy that
    /// replaces earlier rows has one.
    pub(super) fn set_copy(&mut self, copy: Option<Lsn>) {
        self.copy = copy.map(copy_header);
    }

    /// Makes truncations carry the table's alterations and its present description. With `is_copy`,
    /// the rows carry the alterations too, for sinks whose transform hides the columns of a
    /// truncation.
    pub(super) fn set_alteration(
        &mut self,
        history: &Alteration,
        table: Option<Description>,
        is_copy: bool,
    ) {
        self.row_header =
            (is_copy && *history != Alteration::default()).then(|| history.to_header(None));
        self.truncation_header = Some(history.to_header(table));
    }

    /// The number of columns.
    pub(super) fn width(&self) -> usize {
        self.fields.len()
    }

    /// Whether its rows have a key.
    pub(super) fn has_key(&self) -> bool {
        self.has_key
    }

    /// Whether two rows have the same key.
    pub(super) fn same_key(&self, a: &[ColumnData], b: &[ColumnData]) -> bool {
        self.fields.iter().zip(a.iter().zip(b)).all(|(field, (a, b))| !field.is_key || a == b)
    }

    /// Writes a row to `out` as a JSON object, or `null`. Adds to `numbers` the offsets in `out` of
    /// the strings that hold `numeric` values.
    fn write_row(
        &self,
        row: Option<&[ColumnData]>,
        key_only: bool,
        out: &mut Vec<u8>,
        numbers: &mut Vec<usize>,
    ) {
        let Some(row) = row else { return out.extend_from_slice(b"null") };
        out.push(b'{');
        let start = out.len();
        for (field, cell) in self.fields.iter().zip(row) {
            if key_only && !field.is_key {
                continue;
            }
            if out.len() > start {
                out.push(b',');
            }
            out.extend_from_slice(field.name.as_bytes());
            out.push(b':');
            if cell.is_null() {
                out.extend_from_slice(b"null");
            } else if cell.is_unchanged() {
                values::write_string(UNCHANGED.as_bytes(), out);
            } else {
                let at = out.len();
                field.format.write_json(cell.as_bytes(), out);
                if field.format.kind == Kind::Decimal {
                    let quotes = memchr::memchr_iter(b'"', &out[at..]);
                    numbers.extend(quotes.step_by(2).map(|quote| at + quote));
                }
            }
        }
        out.push(b'}');
    }
}

/// Returns a header with the value `true`.
fn true_header(key: &'static str) -> Header {
    Header { key: key.into(), value: Some("true".into()) }
}

fn copy_header(copy: Lsn) -> Header {
    Header { key: COPY_HEADER.into(), value: Some(copy.to_string().into()) }
}

fn json(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// When and where a change happened.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChangeMetadata {
    /// The change's position in the stream.
    pub(super) sequence: Sequence,
    /// The LSN of the change itself.
    pub(super) lsn: u64,
    /// The transaction id; `None` for a row that a copy of the table read.
    pub(super) xid: Option<u32>,
    /// The time of the commit, or of the copy that read the row.
    pub(super) time_ms: i64,
}

/// What happened to a row or table.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    /// A row that a copy of the table read.
    Read(&'a [ColumnData]),
    Create(&'a [ColumnData]),
    Update {
        before: Option<&'a [ColumnData]>,
        after: &'a [ColumnData],
    },
    /// With `key_only`, the other columns are unknown. With `is_rekeyed`, an update changed the
    /// row's key, and a `Create` with the new key follows.
    Delete {
        row: &'a [ColumnData],
        key_only: bool,
        is_rekeyed: bool,
    },
    Truncate,
}

/// The events of one batch, in one buffer.
pub(super) struct Events {
    buffer: Vec<u8>,
    /// The batch's records, in order.
    buffered_records: Vec<BufferedRecord>,
    now_ms: i64,
}

/// One record of the batch: where its key and value are in the buffer, and its headers.
struct BufferedRecord {
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    /// The offsets in the value of the strings that hold `numeric` values.
    numbers: Vec<u32>,
    origin: Origin,
    /// The record header that names the table.
    table_header: Header,
    /// The header that marks the record as superseded, or tells sinks of the table's alterations.
    alteration_header: Option<Header>,
    neighbour: Option<Header>,
    /// The JSON list of the columns whose large values the WAL omitted as unchanged. It is `None`
    /// unless a cell has the stand-in text for such values.
    unchanged: Option<Bytes>,
    is_truncate: bool,
    repetition: Option<Repetition>,
    copy: Option<Header>,
    /// Whether the record is left out of the batch.
    is_discarded: bool,
}

impl Events {
    /// An empty batch, processed at `now_ms`.
    pub(super) fn new(now_ms: i64) -> Self {
        Self { buffer: Vec::new(), buffered_records: Vec::new(), now_ms }
    }

    /// The number of records so far.
    pub(super) fn count(&self) -> usize {
        self.buffered_records.len()
    }

    /// The bytes of the records so far.
    pub(super) fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Appends an event.
    pub(super) fn push(&mut self, layout: &Layout, metadata: &ChangeMetadata, change: Change<'_>) {
        let (op, before, after) = match change {
            Change::Read(row) => ('r', None, Some(row)),
            Change::Create(row) => ('c', None, Some(row)),
            Change::Update { before, after } => ('u', before, Some(after)),
            Change::Delete { row, .. } => ('d', Some(row), None),
            Change::Truncate => ('t', None, None),
        };
        let out = &mut self.buffer;
        let key_start = out.len();
        match after.or(before) {
            Some(_) if !layout.has_key => {}
            Some(row) => layout.write_row(Some(row), true, out, &mut Vec::new()),
            None => out.extend_from_slice(truncation_key(&layout.label).as_bytes()),
        }
        let value_start = out.len();
        let mut numbers = Vec::new();
        if let Some(id) = layout.schema_id {
            out.push(0);
            out.extend_from_slice(&id.to_be_bytes());
        }
        out.extend_from_slice(br#"{"before":"#);
        layout.write_row(
            before,
            matches!(change, Change::Delete { key_only: true, .. }),
            out,
            &mut numbers,
        );
        out.extend_from_slice(br#","after":"#);
        layout.write_row(after, false, out, &mut numbers);
        out.push(b',');
        out.extend_from_slice(layout.source.as_bytes());
        if matches!(change, Change::Delete { is_rekeyed: true, .. }) {
            out.extend_from_slice(br#","rekeyed":true"#);
        }
        let ChangeMetadata { sequence: Sequence { commit, change }, lsn, xid, time_ms } = *metadata;
        let _ = write!(
            out,
            r#","ts_ms":{time_ms},"sequence":"[\"{}\",\"{change}\"]","lsn":{lsn}"#,
            commit.0
        );
        match xid {
            Some(xid) => drop(write!(out, r#","snapshot":"false","txId":{xid}"#)),
            None => out.extend_from_slice(br#","snapshot":"true","txId":null"#),
        }
        // The WAL omits a large value that an update left unchanged, so the row has a stand-in text
        // for it. Those columns are listed, so that sinks can tell the stand-in from a real value
        // with the same text.
        let unchanged: Vec<&str> = std::iter::zip(&layout.fields, after.unwrap_or_default())
            .filter(|(_, cell)| cell.is_unchanged())
            .map(|(field, _)| field.name.as_str())
            .collect();
        if !unchanged.is_empty() {
            let _ = write!(out, r#","unchanged":[{}]"#, unchanged.join(","));
        }
        let _ = write!(out, r#"}},"transaction":null,"op":"{op}","ts_ms":{}}}"#, self.now_ms);
        let has_stand_in = !unchanged.is_empty()
            || after.unwrap_or_default().iter().any(|cell| cell.as_bytes() == UNCHANGED.as_bytes());
        self.buffered_records.push(BufferedRecord {
            unchanged: has_stand_in.then(|| format!("[{}]", unchanged.join(",")).into()),
            key: Some(key_start..value_start).filter(|key| !key.is_empty()),
            value: Some(value_start..out.len()),
            numbers: numbers.into_iter().map(|at| (at - value_start) as u32).collect(),
            origin: Origin::Table { table: layout.label.clone(), lsn: commit.0 },
            table_header: layout.table_header.clone(),
            alteration_header: if op == 't' {
                &layout.truncation_header
            } else {
                &layout.row_header
            }
            .clone(),
            neighbour: layout.neighbour.as_ref().filter(|_| op == 't').cloned(),
            is_truncate: op == 't',
            repetition: layout.repetition,
            copy: layout.copy.clone(),
            is_discarded: false,
        });
    }

    /// Appends a tombstone for the key of the last event.
    pub(super) fn push_tombstone(&mut self) {
        let last =
            self.buffered_records.last().expect("invariant: a tombstone follows its delete event");
        let key = last.key.clone();
        let origin = last.origin.clone();
        let table_header = last.table_header.clone();
        self.buffered_records.push(BufferedRecord {
            key,
            value: None,
            numbers: Vec::new(),
            origin,
            table_header,
            alteration_header: last.alteration_header.clone(),
            neighbour: None,
            copy: last.copy.clone(),
            unchanged: None,
            ..*last
        });
    }

    /// Leaves these records out of the batch.
    pub(super) fn discard(&mut self, records: Range<usize>) {
        self.buffered_records[records].iter_mut().for_each(|buffered| buffered.is_discarded = true);
    }

    /// Marks these records as superseded, because the copy in progress has yet to send their rows.
    pub(super) fn supersede(&mut self, records: Range<usize>, copy: Option<Lsn>) {
        for buffered in &mut self.buffered_records[records] {
            buffered.alteration_header = Some(true_header(SUPERSEDED_HEADER));
            buffered.copy = copy.map(copy_header);
        }
    }

    /// Marks these records as repeated rows of the copy in progress. The change that caused them is
    /// already published in another event.
    pub(super) fn repeat(&mut self, records: Range<usize>, copy: Option<Lsn>) {
        for buffered in &mut self.buffered_records[records] {
            buffered.repetition = Some(Repetition::Certain);
            buffered.copy = copy.map(copy_header);
        }
    }

    /// The records, which share one allocation.
    pub(super) fn into_records(self) -> Vec<Record> {
        let buffer = Bytes::from(self.buffer.into_boxed_slice());
        let record = |buffered: BufferedRecord| {
            let value = buffered.value.map(|value| buffer.slice(value));
            let mut record =
                Record::new(buffered.key.map(|key| buffer.slice(key)), value, buffered.origin);
            (record.headers, record.numbers) = (vec![buffered.table_header], buffered.numbers);
            if buffered.unchanged.is_some() {
                record
                    .headers
                    .push(Header { key: UNCHANGED_HEADER.into(), value: buffered.unchanged });
            }
            record.headers.extend(buffered.alteration_header);
            record.headers.extend(buffered.repetition.map(Repetition::to_header));
            record.headers.extend(buffered.copy);
            record.headers.extend(buffered.neighbour);
            record.broadcast = buffered.is_truncate;
            record
        };
        self.buffered_records
            .into_iter()
            .filter(|buffered| !buffered.is_discarded)
            .map(record)
            .collect()
    }
}
