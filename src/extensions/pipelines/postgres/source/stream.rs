//! Turns the messages of a replication slot into the PostgreSQL source's change events.
//!
//! A *copy* sends a table's rows from a snapshot, in key order. After an interrupted copy, the
//! stream runs up to a new snapshot, from which the copy resumes. Until then, only changes to rows
//! that the topic already holds become events, because the snapshot has the other rows in their
//! newer state. If the copy only repeats an earlier one, the topic holds all rows, so all changes
//! become events. A table is *stale* if it was altered, and must be copied again. Here a
//! *partition* is part of a PostgreSQL table, not of a topic.

use super::POSTGRES_EPOCH_MS;
use super::definition::Definition;
use super::digest::{Digest, Salt};
use super::events::{Change, ChangeMetadata, Events, Field, Layout};
use super::keyless::{self, CopyCursor};
use super::partitions::{Partition, PartitionIdentities};
use super::position::{CopyProgress, Lsn, Position, Sequence};
use super::replication::SlotReader;
use super::sentinel::Write;
use super::source_context::SourceContext;
use crate::columns::{ColumnType, Description, SourceColumn};
use crate::error::Error;
use crate::limits::connect::BATCH_BYTES;
use crate::postgres::catalog::{self, Table, list, quote};
use crate::postgres::database::{Connection, OrCannot};
use bytes::{Buf, Bytes};
use pg_walstream::{
    ColumnData, ColumnInfo, LogicalReplicationMessage as Message, LogicalReplicationParser,
};
use purlin_base::ordered::SortDyn as _;
use std::collections::HashMap;
use std::ops::Range;

/// A slot that is being read.
pub(super) struct Stream {
    slot_reader: SlotReader,
    /// The messages that were received, and are not decoded yet.
    messages: std::vec::IntoIter<Bytes>,
    parser: LogicalReplicationParser,
    /// The tables that the stream has described, by OID.
    relations: HashMap<u32, Relation>,
    /// The server sends a Relation message for a partitioned table, and then one for the partition
    /// to which the next change belongs. This holds the table's OID, and the partition once it has
    /// arrived.
    pending_partition_description: Option<(u32, Option<Partition>)>,
    /// The last change of the open transaction.
    transaction: Option<ChangeMetadata>,
    /// The LSN at which the stream ends, if a snapshot continues from there.
    end: Option<Lsn>,
    /// Why a table has become stale. The stream cannot go on then.
    alteration: Option<String>,
}

/// A table as it was at this point of the WAL.
struct Relation {
    /// The columns of the table's rows, with the JSON that its events share.
    layout: Layout,
    /// The name that its rows were copied under.
    label: String,
    /// The table as it is now.
    table: Table,
    /// The positions of that table's key columns in a row, if it has them all.
    key: Option<Vec<usize>>,
    has_full_identity: bool,
    /// Whether it is going to be copied again, since `table` has other columns or values.
    is_stale: bool,
    /// The table's partitions whose replica identity is not full, so that the WAL has only some
    /// columns of their old rows.
    partitions: PartitionIdentities,
    /// The columns as the stream has described them.
    columns: Vec<ColumnInfo>,
    /// For a partitioned table, the end of the WAL when its columns were last compared with
    /// PostgreSQL's system catalog.
    compared_at_lsn: Option<Lsn>,
}

/// The batch in progress.
struct Output<'a> {
    source_context: &'a SourceContext,
    /// How far the source has read, which is committed with the batch.
    position: &'a mut Position,
    events: &'a mut Events,
    /// The ranges of records that belong to the partly copied table, each with its row's key.
    /// `discard_uncopied` later compares those keys with the copy's progress.
    records_awaiting_key_check: Vec<(Range<usize>, Vec<String>)>,
    /// The partition of the next change, if the server has described it.
    partition: Option<u32>,
    /// The table's OID and the transaction id of the last change that `record_for_verification` has
    /// recorded.
    last_recorded_transaction: Option<(u32, u32)>,
}

impl Stream {
    /// Decodes `slot_reader` up to `end`, or for ever.
    pub(super) fn new(slot_reader: SlotReader, end: Option<Lsn>) -> Self {
        Self {
            slot_reader,
            messages: Vec::new().into_iter(),
            parser: LogicalReplicationParser::with_protocol_version(1),
            relations: HashMap::new(),
            pending_partition_description: None,
            transaction: None,
            end,
            alteration: None,
        }
    }

    /// Why a table has become stale in the last read. The stream must not be read again then.
    pub(super) fn take_alteration(&mut self) -> Option<String> {
        self.alteration.take()
    }

    /// Whether every received transaction has been decoded to its end.
    pub(super) fn is_idle(&self) -> bool {
        self.transaction.is_none() && !self.has_input()
    }

    fn has_input(&self) -> bool {
        self.messages.len() > 0 || self.slot_reader.is_ready()
    }

    /// Waits for messages, decodes up to a batch of them, and moves `position` past them.
    pub(super) async fn read(
        &mut self,
        source_context: &SourceContext,
        position: &mut Position,
        events: &mut Events,
    ) -> Result<(), Error> {
        let mut output = Output {
            source_context,
            position,
            events,
            records_awaiting_key_check: Vec::new(),
            partition: None,
            last_recorded_transaction: None,
        };
        let mut input_bytes = 0;
        loop {
            let Some(message) = self.messages.next() else {
                self.messages = self.slot_reader.next().await?.into_iter();
                continue;
            };
            input_bytes += message.len();
            self.receive(message, &mut output).await?;
            let is_full = input_bytes.max(output.events.bytes()) >= BATCH_BYTES;
            let has_ended = output.position.lsn == self.end || self.alteration.is_some();
            if is_full || has_ended || !self.has_input() {
                return output.discard_uncopied().await;
            }
        }
    }

    async fn receive(&mut self, mut frame: Bytes, output: &mut Output<'_>) -> Result<(), Error> {
        // Both kinds of frame start with a tag and an LSN. Data has two more fields of 8 bytes.
        let (Ok(tag), Ok(lsn)) = (frame.try_get_u8(), frame.try_get_u64()) else {
            return Err(malformed("it is too short"));
        };
        if tag == b'k' {
            if self.transaction.is_none() {
                output.position.advance(self.clamp_to_end(lsn));
            }
            return Ok(());
        }
        if tag != b'w' || frame.len() < 16 {
            return Err(malformed("its type is unknown"));
        }
        frame.advance(16);
        let parsed = self.parser.parse_wal_message_bytes(frame);
        let message = parsed.map_err(|error| malformed(&error.to_string()))?.message;
        output.partition = None;
        if !matches!(message, Message::Relation { .. } | Message::Type { .. })
            && let Some((table, Some(partition))) = self.pending_partition_description.take()
            && !matches!(message, Message::Truncate { .. })
            && let Some(relation) = self.relations.get_mut(&table)
        {
            relation.describe_partition(&partition)?;
            output.partition = Some(partition.oid);
        }
        match message {
            Message::Begin { final_lsn, timestamp, xid } => {
                output.position.advance(self.clamp_to_end(final_lsn));
                self.transaction = Some(ChangeMetadata {
                    sequence: Sequence { commit: Lsn(final_lsn), change: 0 },
                    lsn,
                    xid: Some(xid),
                    time_ms: timestamp / 1000 + POSTGRES_EPOCH_MS,
                });
            }
            Message::Commit { end_lsn, .. } => {
                self.transaction = None;
                output.position.advance(self.clamp_to_end(end_lsn));
            }
            Message::Relation { relation_id, replica_identity, columns, .. }
                if output.position.has_started(relation_id) =>
            {
                self.describe(relation_id, replica_identity == b'f', columns, output).await?;
            }
            Message::Relation {
                relation_id,
                namespace,
                relation_name,
                replica_identity,
                columns,
            } => {
                if let Some((_, partition @ None)) = &mut self.pending_partition_description {
                    *partition = Some(Partition {
                        oid: relation_id,
                        sql: format!("{}.{}", quote(&namespace), quote(&relation_name)),
                        identity: Partition::identity_of(replica_identity == b'f', &columns),
                    });
                }
            }
            Message::Insert { relation_id, tuple } => {
                if let Some(metadata) = self.count(lsn, output)?
                    && let Some(relation) = self.relation(relation_id, output)?
                {
                    output.push(relation, &metadata, Change::Create(&tuple.columns))?;
                }
            }
            Message::Update { relation_id, old_tuple, mut new_tuple, key_type } => {
                if let Some(metadata) = self.count(lsn, output)?
                    && let Some(relation) = self.relation(relation_id, output)?
                {
                    let old = old_tuple.as_ref().map(|tuple| &*tuple.columns);
                    let is_whole = key_type == Some('O');
                    output
                        .update(relation, &metadata, old, is_whole, &mut new_tuple.columns)
                        .await?;
                }
            }
            Message::Delete { relation_id, old_tuple, .. } => {
                if let Some(metadata) = self.count(lsn, output)?
                    && let Some(relation) = self.relation(relation_id, output)?
                {
                    let row = &old_tuple.columns;
                    let key_only = relation.is_partial(row)?;
                    output.push(
                        relation,
                        &metadata,
                        Change::Delete { row, key_only, is_rekeyed: false },
                    )?;
                }
            }
            Message::Truncate { relation_ids, .. } => {
                for relation_id in relation_ids {
                    if let Some(metadata) = self.count(lsn, output)?
                        && let Some(relation) = self.relation(relation_id, output)?
                    {
                        output.push(relation, &metadata, Change::Truncate)?;
                    }
                }
            }
            // Type and Origin messages are not needed. The server sends the other messages only
            // with options that are off.
            _ => {}
        }
        Ok(())
    }

    /// Handles a Relation message for a table whose copy has started, and notes whether the table
    /// has become stale. `is_full` says whether its replica identity is full.
    async fn describe(
        &mut self,
        oid: u32,
        is_full: bool,
        columns: Vec<ColumnInfo>,
        output: &mut Output<'_>,
    ) -> Result<(), Error> {
        let Output { source_context, position, .. } = output;
        // The server describes a partitioned table again for each of its partitions. An unchanged
        // description needs no new comparison with the catalog while the stream is before
        // `compared_at_lsn`, because the last comparison already saw every alteration up to that
        // LSN.
        if let Some(known) = self.relations.get(&oid)
            && (known.has_full_identity, &known.columns) == (is_full, &columns)
            && position.lsn < known.compared_at_lsn
        {
            self.pending_partition_description = Some((oid, None));
            return Ok(());
        }
        let mut compared_at_lsn = None;
        if source_context.table(oid).is_partitioned {
            compared_at_lsn =
                Some(source_context.wal_end().await.or_cannot("read the end of the WAL")?);
        }
        self.alteration =
            source_context.compare_with_stream(position, oid, &columns, is_full).await?;
        if self.alteration.is_some() {
            return Ok(());
        }
        let former = self.relations.remove(&oid);
        let Some(relation) = Relation::new(source_context, position, oid, is_full, columns).await?
        else {
            // The changes identify no row and cannot be published, so only the new copy will have
            // their effect. The table is reset, so that the new copy counts as its first. Some
            // sinks skip a copy that is marked as repeating an earlier one, and would miss these
            // changes.
            position.reset(oid);
            return Ok(());
        };
        let partitions = former.map(|former| former.partitions).unwrap_or_default();
        self.pending_partition_description = relation.table.is_partitioned.then_some((oid, None));
        self.relations.insert(oid, Relation { partitions, compared_at_lsn, ..relation });
        Ok(())
    }

    /// Limits an LSN to the one at which the stream ends.
    fn clamp_to_end(&self, lsn: u64) -> Lsn {
        self.end.map_or(Lsn(lsn), |end| end.min(Lsn(lsn)))
    }

    /// Numbers the next change of the open transaction, and returns its metadata. Returns `None` if
    /// the change was already published before a restart.
    fn count(
        &mut self,
        lsn: u64,
        output: &mut Output<'_>,
    ) -> Result<Option<ChangeMetadata>, Error> {
        let metadata =
            self.transaction.as_mut().ok_or_else(|| malformed("no transaction is open"))?;
        metadata.sequence.change += 1;
        metadata.lsn = lsn;
        Ok(output.position.count(metadata.sequence).then_some(*metadata))
    }

    /// Returns the table's relation, or `None` if its changes are not wanted.
    fn relation(&self, oid: u32, output: &Output<'_>) -> Result<Option<&Relation>, Error> {
        match self.relations.get(&oid) {
            _ if !output.position.has_started(oid) => Ok(None),
            None => Err(malformed("its table is undescribed")),
            relation => Ok(relation),
        }
    }
}

fn malformed(why: &str) -> Error {
    Error::Fatal(format!("cannot decode a replication message: {why}"))
}

impl Relation {
    /// Builds the relation from the stream's description. Returns `None` if the changes identify no
    /// row, and a new copy will include their effect.
    async fn new(
        source_context: &SourceContext,
        position: &Position,
        oid: u32,
        has_full_identity: bool,
        columns: Vec<ColumnInfo>,
    ) -> Result<Option<Self>, Error> {
        // Events keep the name that the rows were copied under, even if the table had another.
        let Table { schema, name, .. } = source_context.table(oid);
        let table = match Table::load(&source_context.connection, oid).await? {
            Some(table) => table,
            None => source_context.table(oid).clone(),
        };
        let label = source_context.table(oid).label();
        let definition = position.alterations.definition(&label);
        let is_stale = position.alterations.is_stale(&label);
        // A renamed column is found by its position and type.
        let key: Option<Vec<usize>> = table
            .key_columns()
            .map(|part| {
                columns.iter().position(|column| *column.name == part.name).or_else(|| {
                    let mut replicated = table.columns.iter().filter(|column| !column.is_generated);
                    let column_index =
                        replicated.position(|column| column.number == part.number)?;
                    (columns.get(column_index)?.type_id == part.type_oid).then_some(column_index)
                })
            })
            .collect();
        // Changes from before a new key column was added still have the stored key.
        let key = key.or_else(|| {
            let names = definition.filter(|_| is_stale)?.key_names();
            let column_index =
                |name: &String| columns.iter().position(|column| *column.name == **name);
            names.iter().map(column_index).collect()
        });
        // With a full replica identity, the server flags every column as part of the key, so the
        // key from the catalog is used instead.
        let is_key = |column_index: usize| match has_full_identity {
            true => key.as_ref().is_some_and(|key| key.contains(&column_index)),
            false => columns[column_index].is_key(),
        };
        // In a table without a key, the whole row identifies itself. That does not hold if the
        // table has a key that these rows lack.
        let is_keyless = has_full_identity && table.key.is_empty();
        if !is_keyless && !(0..columns.len()).any(is_key) {
            if is_stale {
                return Ok(None);
            }
            return Err(Error::Fatal(format!(
                "table {schema}.{name} was changed while it had no primary key; remove it from \
                 the pipeline, and add it again once it has one"
            )));
        }
        let oids: Vec<u32> = columns.iter().map(|column| column.type_id).collect();
        let types = catalog::types(&source_context.connection, &oids).await?;
        let mut fields = Vec::new();
        let mut description = Description::default();
        for (column_index, (column, (format, postgres))) in
            std::iter::zip(&columns, types).enumerate()
        {
            fields.push(Field::new(&column.name, format, is_key(column_index)));
            let known =
                definition.and_then(|definition| definition.column_with_name_and_type_of(column));
            description.columns.push(known.cloned().unwrap_or_else(|| {
                let iceberg = format.iceberg(Some(column.type_modifier).filter(|size| *size >= 0));
                let kind = ColumnType { postgres, iceberg };
                SourceColumn { number: 0, name: column.name.to_string(), kind }
            }));
            description.key.extend(is_key(column_index).then(|| column.name.to_string()));
        }
        // The key's columns are sorted in the order of the index, as in the schema of the copy.
        let order = definition.map(Definition::key_names).unwrap_or_default();
        description.key.sort_dyn_by_key(|name| order.iter().position(|part| part == name));
        let mut layout = Layout::new(&source_context.identity, schema, name, fields);
        layout.set_neighbour(source_context.neighbour(&label, false));
        source_context.describe(&mut layout, &label, description, position, false).await?;
        if let Some(definition) = definition.filter(|_| is_stale) {
            layout.set_superseded_gone_columns(definition.gone_from(&columns, &table));
        }
        Ok(Some(Self {
            layout,
            label,
            table,
            key,
            has_full_identity,
            is_stale,
            partitions: PartitionIdentities::default(),
            columns,
            compared_at_lsn: None,
        }))
    }

    /// Notes a partition's replica identity. Fails if that does not cover the table's key.
    fn describe_partition(&mut self, partition: &Partition) -> Result<(), Error> {
        let is_new = self.partitions.describe(partition);
        let (Some(identity), sql) = (&partition.identity, &partition.sql) else { return Ok(()) };
        let mut key =
            self.key.iter().flatten().map(|&column_index| &self.columns[column_index].name);
        if !identity.is_empty() && !key.all(|name| identity.contains(name)) {
            return Err(self.identity_error());
        }
        if is_new && self.has_full_identity {
            purlin_base::warn!(
                "a partition of {} has no full replica identity, so its events lack the old \
                 values; run: ALTER TABLE {sql} REPLICA IDENTITY FULL",
                self.table.label()
            );
        }
        Ok(())
    }

    /// The salted hash of the row's key, or of the whole row if the table has no key.
    fn digest(&self, salt: &Salt, row: &[ColumnData]) -> Digest {
        match self.key.as_ref().filter(|key| !key.is_empty()) {
            Some(key) => salt.digest(key.iter().map(|&column_index| row[column_index].as_bytes())),
            None => salt.digest(row.iter().map(ColumnData::as_bytes)),
        }
    }

    /// Hashes the row without generated columns, which some publications send but a copy leaves
    /// out.
    fn keyless_digest(&self, row: &[ColumnData]) -> String {
        let generated = || self.table.columns.iter().filter(|column| column.is_generated);
        let is_copied = |sent: &ColumnInfo| generated().all(|column| column.name != *sent.name);
        let cells = std::iter::zip(&self.columns, row).filter(|(sent, _)| is_copied(sent));
        keyless::digest(cells.map(|(_, cell)| cell))
    }

    /// Whether an old row may have only its key, although the table's replica identity is full.
    /// That happens if the row is from a partition whose own replica identity is not.
    fn is_partial(&self, old: &[ColumnData]) -> Result<bool, Error> {
        let is_partial =
            self.has_full_identity && self.partitions.may_be_partial(&self.columns, old);
        if is_partial && !self.layout.has_key() {
            return Err(self.identity_error());
        }
        Ok(is_partial)
    }

    fn identity_error(&self) -> Error {
        Error::Fatal(format!(
            "a partition of table {} was changed while its replica identity did not identify the \
             row; give every partition REPLICA IDENTITY FULL, remove the table from the pipeline, \
             and add it again",
            self.table.label()
        ))
    }

    /// Queries the large unchanged values that the WAL omits from an update, if the update has
    /// changed the row's key. Consumers have no row under the new key to take them from. The values
    /// may be newer than the change, in which case a later event repeats them.
    async fn fetch_unchanged_toast_values(
        &self,
        connection: &Connection,
        old: &[ColumnData],
        new: &mut [ColumnData],
    ) -> Result<(), Error> {
        let table = &self.table;
        let exists = |name: &str| table.columns.iter().any(|column| column.name == name);
        let wanted: Vec<usize> = (0..new.len())
            .filter(|&column_index| {
                new[column_index].is_unchanged() && exists(&self.columns[column_index].name)
            })
            .collect();
        let Some(key) = self.key.as_ref().filter(|key| !key.is_empty() && !wanted.is_empty())
        else {
            return Ok(());
        };
        // `format` gives a type's output text, which a cast does not always do.
        let values = list(wanted.iter().map(|&column_index| {
            let name = quote(&self.columns[column_index].name);
            format!("CASE num_nulls({name}) WHEN 0 THEN format('%s', {name}) END")
        }));
        let has_key = |parameter: usize| {
            let key = table.key_from(|part| format!("(${parameter}::text[])[{}]", part + 1));
            format!("({}) = {key}", table.key_sql())
        };
        // The row is looked up under both keys, preferring the new one. A commit can be in the WAL
        // before it is visible, and the row then still has its old key.
        let query = format!(
            "SELECT {values} FROM {} WHERE {new} OR {old} ORDER BY {new} DESC LIMIT 1",
            table.sql_without_inheritors(),
            new = has_key(1),
            old = has_key(2),
        );
        let new_key = super::texts(new, key);
        let old_key = super::texts(old, key);
        let row = connection.query_opt(&query, &[&new_key, &old_key]).await;
        if let Some(row) = row.or_cannot(&format!("read a row of table {}", table.label()))? {
            for (index, column_index) in wanted.into_iter().enumerate() {
                let text: Option<String> = row.get(index);
                new[column_index] =
                    text.map_or(ColumnData::null(), |text| ColumnData::text(text.into()));
            }
        }
        Ok(())
    }
}

impl Output<'_> {
    /// Adds the events of one change to the batch.
    fn push(
        &mut self,
        relation: &Relation,
        metadata: &ChangeMetadata,
        change: Change<'_>,
    ) -> Result<(), Error> {
        let row = match change {
            Change::Read(row) | Change::Create(row) | Change::Delete { row, .. } => Some(row),
            Change::Update { after, .. } => Some(after),
            Change::Truncate => None,
        };
        if row.is_some_and(|row| row.len() != relation.layout.width()) {
            return Err(malformed("a row does not match its table"));
        }
        if let Some(xid) =
            metadata.xid.filter(|_| self.source_context.examines_files(&relation.table))
        {
            self.record_for_verification(relation, xid, change);
        }
        if self.position.copying(relation.table.oid).is_some_and(CopyProgress::is_keyless) {
            return self.push_keyless(relation, metadata, change);
        }
        let first = self.events.count();
        self.events.push(&relation.layout, metadata, change);
        if self.source_context.tombstones
            && relation.layout.has_key()
            && matches!(change, Change::Delete { .. })
        {
            self.events.push_tombstone();
        }
        if let (Some(row), Some(copying)) = (row, self.position.copying(relation.table.oid)) {
            let key = relation.key.as_ref().filter(|key| key.len() == copying.key.len());
            let key = key.ok_or_else(|| super::key_changed(&relation.table))?;
            self.records_awaiting_key_check
                .push((first..self.events.count(), super::texts(row, key)));
        }
        Ok(())
    }

    /// Publishes a change to a partly copied table without a key, as far as it concerns rows that
    /// the copy has already sent.
    fn push_keyless(
        &mut self,
        relation: &Relation,
        metadata: &ChangeMetadata,
        change: Change<'_>,
    ) -> Result<(), Error> {
        let copy = self.position.alterations.copy(&relation.label);
        let copying = self.position.copying.as_mut().expect("invariant: the caller has checked it");
        let cursor = CopyCursor::from_key(&copying.key);
        let mut cursor = cursor.ok_or_else(|| super::key_changed(&relation.table))?;
        let (old, new) = match change {
            Change::Read(row) | Change::Create(row) => (None, Some(row)),
            Change::Update { before, after } => (before, Some(after)),
            Change::Delete { row, .. } => (Some(row), None),
            Change::Truncate => {
                cursor.truncate();
                (None, None)
            }
        };
        let copied_old = old.filter(|row| cursor.delete(&relation.keyless_digest(row)));
        let copied_new = new.filter(|row| cursor.insert(&relation.keyless_digest(row)));
        copying.key = cursor.into_key();
        copying.sealed_key = None;
        let first = self.events.count();
        if copied_old.is_some() == old.is_some() && copied_new.is_some() == new.is_some() {
            self.events.push(&relation.layout, metadata, change);
            return Ok(());
        }
        if copying.is_repeat {
            self.events.push(&relation.layout, metadata, change);
            self.events.supersede(first..first + 1, copy);
        }
        // Such a table is copied in the order of its rows' hashes, so an update can move a row into
        // or out of the part that was already sent. It then becomes an insert or a delete.
        let deletion =
            copied_old.map(|row| Change::Delete { row, key_only: false, is_rekeyed: false });
        if let Some(half) = deletion.or(copied_new.map(Change::Create)) {
            self.events.push(&relation.layout, metadata, half);
            if copying.is_repeat {
                self.events.repeat(first + 1..first + 2, copy);
            }
        }
        Ok(())
    }

    /// Records a change for the later verification of its table's partitions. That is needed
    /// because the WAL may omit some changes, such as the truncation of a partition.
    fn record_for_verification(&mut self, relation: &Relation, xid: u32, change: Change<'_>) {
        let label = &relation.label;
        let alterations = &mut self.position.alterations;
        let (old, new) = match change {
            Change::Read(row) | Change::Create(row) => (None, Some(row)),
            Change::Update { before, after } => (before.or(Some(after)), Some(after)),
            Change::Delete { row, .. } => (Some(row), None),
            Change::Truncate => return alterations.truncate(label, xid),
        };
        if self.partition.is_none() && !alterations.is_watching(label) {
            return;
        }
        let [old, new] =
            [old, new].map(|row| row.map(|row| relation.digest(&self.source_context.salt, row)));
        alterations.write(label, Write { xid, old, new }, self.partition.take());
        let writer = (relation.table.oid, xid);
        if self.last_recorded_transaction.replace(writer) != Some(writer) {
            alterations.commit(label, xid);
        }
    }

    /// Publishes an update. `old` holds all columns if `is_whole`, and otherwise only the key. It
    /// is `None` if the server sent no old row, as for an unchanged key without a full replica
    /// identity.
    async fn update(
        &mut self,
        relation: &Relation,
        metadata: &ChangeMetadata,
        old: Option<&[ColumnData]>,
        is_whole: bool,
        new: &mut [ColumnData],
    ) -> Result<(), Error> {
        let Some(old) = old else {
            if !relation.layout.has_key() {
                return Err(relation.identity_error());
            }
            return self.push(relation, metadata, Change::Update { before: None, after: new });
        };
        if old.len() != relation.layout.width() || new.len() != old.len() {
            return Err(malformed("a row does not match its table"));
        }
        for (new, old) in new.iter_mut().zip(old) {
            if new.is_unchanged() && old.is_text() {
                *new = old.clone();
            }
        }
        let key_only = relation.is_partial(old)?;
        if relation.layout.same_key(old, new) {
            let before = (is_whole && !key_only).then_some(old);
            return self.push(relation, metadata, Change::Update { before, after: new });
        }
        if !relation.is_stale {
            relation
                .fetch_unchanged_toast_values(&self.source_context.connection, old, new)
                .await?;
        }
        self.push(relation, metadata, Change::Delete { row: old, key_only, is_rekeyed: true })?;
        self.push(relation, metadata, Change::Create(new))
    }

    /// Discards the records of rows that the snapshot has yet to copy, or marks them as superseded
    /// by the copy if that is a repeat. The server compares the keys, since only it knows their
    /// order.
    async fn discard_uncopied(self) -> Result<(), Error> {
        let Some(copying) =
            self.position.copying.as_ref().filter(|_| !self.records_awaiting_key_check.is_empty())
        else {
            return Ok(());
        };
        let table = self.source_context.table(copying.table);
        let copy = self.position.alterations.copy(&table.label());
        let width = copying.key.len();
        let query = format!(
            "SELECT {} > {} FROM (SELECT generate_series(1, $3::int) AS place, {}) given \
             ORDER BY place",
            table.key_from(|part| format!("part{part}")),
            table.key_from(|part| format!("($2::text[])[{}]", part + 1)),
            list((0..width).map(|part| {
                format!("unnest(($1::text[])[$3 * {part} + 1 : $3 * {}]) AS part{part}", part + 1)
            })),
        );
        let parts: Vec<&str> = (0..width)
            .flat_map(|part| {
                self.records_awaiting_key_check.iter().map(move |(_, key)| key[part].as_str())
            })
            .collect();
        let count = i32::try_from(self.records_awaiting_key_check.len())
            .expect("invariant: a batch is small");
        let rows =
            self.source_context.connection.query(&query, &[&parts, &copying.key, &count]).await;
        let rows = rows.or_cannot(&format!("compare keys of table {}", table.label()))?;
        for ((records, _), row) in self.records_awaiting_key_check.into_iter().zip(rows) {
            match (row.get(0), copying.is_repeat) {
                (true, true) => self.events.supersede(records, copy),
                (true, false) => self.events.discard(records),
                (false, _) => {}
            }
        }
        Ok(())
    }
}
