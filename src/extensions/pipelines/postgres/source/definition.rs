//! A table's columns, their types and its key, as the PostgreSQL source compares them over time. A
//! change to the definition can alter rows without any change event.
//!
//! The WAL has no record of `ALTER TABLE`. Two readings of the catalog tell whether one has made
//! the rows that were already published wrong. The replication stream also describes a table's
//! columns, which reveals an alteration that was undone between two readings. A *copy* here is a
//! table that a sink fills from the published rows.

use super::tree::PartitionTree;
use crate::columns::{ColumnType, Description, SourceColumn};
use crate::error::Error;
use crate::postgres::catalog::{self, Table};
use crate::postgres::database::OrCannot;
use pg_walstream::ColumnInfo;
use purlin_base::ordered::SortDyn as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

/// A table's definition, as one reading of the catalog shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Definition {
    /// The table's OID.
    pub(super) table: u32,
    columns: Vec<Attribute>,
    /// The names of generated columns, which some publications send.
    generated: Vec<String>,
    /// The highest number that a column has had.
    last_number: i16,
    /// The numbers of the key's columns.
    key: Vec<i16>,
    /// The OID of the primary key of a table with a full replica identity. The stream does not show
    /// such a key, so only a new OID reveals that it was dropped and added again.
    key_constraint: u32,
    /// A hash of the files of the table and its partitions. Any rewrite changes it.
    storage: i32,
    /// The table's partitions and their files.
    #[serde(default, skip_serializing_if = "PartitionTree::is_empty")]
    pub(super) tree: PartitionTree,
}

/// One column of a definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Attribute {
    #[serde(flatten)]
    column: SourceColumn,
    type_oid: u32,
    /// A number that changes with each `ALTER COLUMN … TYPE`, even to the same type, but not with
    /// `VACUUM FULL`. It is the negated OID of the column's default, or else the id of the
    /// transaction that wrote the column's row in the catalog.
    version: i64,
    /// Whether rows that predate the column have its default value, which was never in the WAL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_backfilled: bool,
    /// The hashes of an enum's labels, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    labels: Vec<i32>,
    /// For a composite type, a hash of its attribute numbers. It changes if a field is added or
    /// dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fields: Option<i32>,
}

/// The query returns one row for each column, and a table's first row also has its partitions. It
/// takes no locks on the tables, so it never waits for an `ALTER TABLE`.
const QUERY: &str = "
    WITH RECURSIVE tree (root, part) AS (
        SELECT given, given FROM unnest($1::oid[]) given
        UNION ALL
        SELECT root, c.oid FROM tree JOIN pg_inherits i ON i.inhparent = part
            JOIN pg_class c ON c.oid = i.inhrelid AND c.relispartition),
    tables AS MATERIALIZED (
        SELECT c.oid, c.relnatts, files.storage, files.parts,
            (i.indkey::int2[])[0:i.indnkeyatts - 1] AS key,
            coalesce((SELECT k.oid FROM pg_constraint k
                WHERE k.conrelid = c.oid AND k.contype = 'p' AND c.relreplident = 'f'), 0::oid) AS pk,
            (SELECT json_strip_nulls(json_build_object(
                    'links', json_agg(ARRAY[p.oid::int8, coalesce(h.xmin::text::int8, 0)] ORDER BY p.oid),
                    'files', json_agg(ARRAY[p.oid::int8, p.relfilenode::int8, p.xmin::text::int8] ORDER BY p.oid)
                        FILTER (WHERE p.relfilenode NOT IN (0, p.oid)),
                    'branches', json_agg(p.oid::int8 ORDER BY p.oid) FILTER (WHERE p.relfilenode = 0),
                    'toasts', json_agg(ARRAY[p.oid::int8, p.reltoastrelid::int8] ORDER BY p.oid)
                        FILTER (WHERE p.reltoastrelid <> 0)))::text
                FROM pg_class p LEFT JOIN pg_inherits h ON h.inhrelid = p.oid AND p.oid <> c.oid
                WHERE p.oid = ANY(files.parts)
                    AND CASE p.oid WHEN c.oid THEN c.oid = ANY($2) ELSE NOT h.inhdetachpending END
            ) AS partitions
        FROM (SELECT root, array_agg(part ORDER BY part) AS parts,
                    hashtext(string_agg(p.relfilenode::text, ',' ORDER BY part)) AS storage
                FROM tree JOIN pg_class p ON p.oid = part GROUP BY root) files
            JOIN pg_class c ON c.oid = files.root
            LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
                AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END)
    SELECT c.oid, c.relnatts, c.storage, c.key, c.pk, a.attnum, a.attname::text, a.atttypid,
        format_type(a.atttypid, a.atttypmod), nullif(greatest(a.atttypmod, t.typtypmod), -1),
        a.attgenerated <> '',
        coalesce((SELECT -d.oid::int8 FROM pg_attrdef d
            WHERE (d.adrelid, d.adnum) = (a.attrelid, a.attnum)), a.xmin::text::int8),
        a.atthasmissing OR (cardinality(c.parts) > 1 AND EXISTS (SELECT FROM pg_attribute p
            WHERE p.attrelid = ANY(c.parts) AND p.attname = a.attname AND p.atthasmissing)),
        ARRAY(SELECT hashtext(e.enumlabel::text) FROM pg_enum e
            WHERE e.enumtypid IN (t.oid, t.typelem, t.typbasetype) ORDER BY e.oid),
        CASE WHEN a.attnum = min(a.attnum) OVER (PARTITION BY c.oid) THEN c.partitions END,
        (SELECT hashtext(string_agg(f.attnum::text, ',' ORDER BY f.attnum))
            FROM pg_type k JOIN pg_attribute f ON f.attrelid = k.typrelid
            WHERE k.oid IN (t.oid, t.typelem, t.typbasetype) AND f.attnum > 0 AND NOT f.attisdropped)
    FROM tables c
        JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
        JOIN pg_type t ON t.oid = a.atttypid
    ORDER BY c.oid, a.attnum";

impl Definition {
    /// Returns the definitions of those tables that exist, by OID. `leaves` are ordinary tables
    /// whose files are to be tracked like those of partitions, so each is listed as its own only
    /// partition.
    pub(super) async fn load(
        client: &Client,
        oids: &[u32],
        leaves: &[u32],
    ) -> Result<BTreeMap<u32, Self>, Error> {
        let rows = client.query(QUERY, &[&oids, &leaves]).await.or_cannot("read the catalog")?;
        let mut type_oids: Vec<u32> = rows.iter().map(|row| row.get(7)).collect();
        type_oids.sort_dyn();
        type_oids.dedup();
        let formats = catalog::types(client, &type_oids).await?;
        let mut definitions = BTreeMap::new();
        for row in rows {
            let definition = definitions.entry(row.get(0)).or_insert_with(|| Self {
                table: row.get(0),
                last_number: row.get(1),
                storage: row.get(2),
                key: row.get::<_, Option<_>>(3).unwrap_or_default(),
                key_constraint: row.get(4),
                ..Self::default()
            });
            if let Some(json) = row.get(14) {
                let invalid =
                    |error| Error::Fatal(format!("cannot read a table's partitions: {error}"));
                definition.tree = serde_json::from_str(json).map_err(invalid)?;
            }
            if row.get(10) {
                definition.generated.push(row.get(6));
                continue;
            }
            let type_oid = row.get(7);
            let (format, _) = formats[type_oids.partition_point(|oid| *oid < type_oid)];
            let kind = ColumnType { postgres: row.get(8), iceberg: format.iceberg(row.get(9)) };
            definition.columns.push(Attribute {
                column: SourceColumn { number: row.get(5), name: row.get(6), kind },
                type_oid,
                version: row.get(11),
                is_backfilled: row.get(12),
                labels: row.get(13),
                fields: row.get(15),
            });
        }
        Ok(definitions)
    }

    /// Returns the tables with a column that was altered since the replication slot last advanced,
    /// each with one such column. This serves tables for which an earlier Purlin release stored no
    /// definition to compare with.
    pub(super) async fn recently_altered(
        client: &Client,
        slot: &str,
        oids: &[u32],
    ) -> Result<BTreeMap<u32, String>, Error> {
        // A column is skipped if its catalog row was written by the same transaction as the table's
        // row type, because it has then not been altered since the table was created.
        const QUERY: &str = "
            SELECT a.attrelid, CASE WHEN a.attisdropped THEN a.attnum::text ELSE a.attname::text END
            FROM pg_attribute a JOIN pg_replication_slots s ON s.slot_name = $1
                JOIN pg_type t ON t.typrelid = a.attrelid
            WHERE a.attrelid = ANY($2) AND a.attnum > 0 AND NOT a.xmin = t.xmin
                AND age(a.xmin) BETWEEN 0 AND age(s.catalog_xmin)";
        let rows = client.query(QUERY, &[&slot, &oids]).await.or_cannot("read the catalog")?;
        let mut altered = BTreeMap::new();
        altered.extend(rows.iter().map(|row| (row.get::<_, u32>(0), row.get::<_, String>(1))));
        Ok(altered)
    }

    pub(super) fn description(&self) -> Description {
        let columns = self.columns.iter().map(|attribute| attribute.column.clone()).collect();
        Description { columns, key: self.key_names() }
    }

    pub(super) fn key_names(&self) -> Vec<String> {
        let name = |number: &i16| Some(self.column_by_number(*number)?.column.name.clone());
        self.key.iter().filter_map(name).collect()
    }

    /// Whether this is an ordinary table whose file is tracked like a partition's. `tree` then
    /// lists the table as its own only partition.
    pub(super) fn is_leaf(&self) -> bool {
        self.tree.link(self.table).is_some()
    }

    /// Finds the columns of this definition that the stream has not `sent`. Maps each one's name to
    /// its new name, if it was renamed. A column that still has its name in the present table `now`
    /// is left out, because it was merely added after the streamed changes.
    pub(super) fn gone_from(
        &self,
        sent: &[ColumnInfo],
        now: &Table,
    ) -> BTreeMap<String, Option<String>> {
        let is_sent = |name: &str| sent.iter().any(|column| *column.name == *name);
        let mut gone = BTreeMap::new();
        for SourceColumn { number, name, .. } in self.columns.iter().map(|stored| &stored.column) {
            let new_name = now.columns.iter().find(|column| column.number == *number);
            let new_name = new_name.map(|column| &column.name);
            if !is_sent(name) && new_name != Some(name) {
                gone.insert(name.clone(), new_name.filter(|new_name| is_sent(new_name)).cloned());
            }
        }
        gone
    }

    /// Whether no column was added, dropped or altered since `old`.
    pub(super) fn has_columns_of(&self, old: &Self) -> bool {
        self.columns == old.columns && self.generated == old.generated
    }

    /// Returns the column with this attribute number.
    fn column_by_number(&self, number: i16) -> Option<&Attribute> {
        self.columns.iter().find(|attribute| attribute.column.number == number)
    }

    /// Returns the stored column with the name and type of `sent`.
    pub(super) fn column_with_name_and_type_of(&self, sent: &ColumnInfo) -> Option<&SourceColumn> {
        self.columns
            .iter()
            .find(|stored| stored.has_name_and_type_of(sent))
            .map(|stored| &stored.column)
    }

    /// Says why rows that were published under `old` may now be wrong, if they may.
    /// `was_column_name` tells whether a dropped or renamed column once had the given name. Copies
    /// may then still have that column's values under the name.
    pub(super) fn alteration_since(
        &self,
        old: &Self,
        was_column_name: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let is_rewritten = self.storage != old.storage;
        for before in &old.columns {
            let name = &before.column.name;
            let Some(now) = self.column_by_number(before.column.number) else {
                return Some(format!("column {name} was dropped"));
            };
            if now.column.name != *name {
                return Some(format!("column {name} was renamed to {}", now.column.name));
            }
            if !now.is_compatible_with_old(before) {
                return Some(format!("column {name} is now {}", now.column.kind.postgres));
            }
            if is_rewritten && now.version != before.version {
                return Some(format!("the values of column {name} were rewritten"));
            }
            if !now.labels.starts_with(&before.labels) {
                return Some(format!("a value of column {name} was renamed"));
            }
            if before.fields.is_some() && now.fields != before.fields {
                return Some(format!("the type of column {name} has other attributes"));
            }
        }
        for added in
            self.columns.iter().filter(|now| old.column_by_number(now.column.number).is_none())
        {
            let SourceColumn { number, name, .. } = &added.column;
            if was_column_name(name) {
                return Some(format!("column {name} was added again"));
            }
            // Older rows may have values in an added column in three cases: it has a constant
            // default, a volatile default has rewritten the table, or it used to be a generated
            // column. In the last case its attribute number existed already in `old`, which did not
            // count it among `columns`.
            if added.is_backfilled || is_rewritten || *number <= old.last_number {
                return Some(format!("column {name} was added, and older rows may have values"));
            }
        }
        let is_new_key = self.key != old.key
            || (self.key_constraint != old.key_constraint
                && self.key_constraint.min(old.key_constraint) != 0);
        is_new_key.then(|| format!("the key is now ({})", self.key_names().join(", ")))
    }

    /// Says how the columns that the stream has `sent` differ from this definition, if they do. The
    /// stream may lack the last columns, which were added after its changes.
    pub(super) fn mismatch(&self, sent: &[ColumnInfo], has_full_identity: bool) -> Option<String> {
        let mut stored = self.columns.iter();
        for column in
            sent.iter().filter(|sent| !self.generated.iter().any(|stored| *stored == *sent.name))
        {
            let name = &column.name;
            let Some(stored) = stored.next().filter(|stored| stored.has_name_and_type_of(column))
            else {
                return Some(format!("some changes were made with another column {name}"));
            };
            if !has_full_identity && column.is_key() != self.key.contains(&stored.column.number) {
                return Some(format!("column {name} has joined or left the key for some changes"));
            }
        }
        None
    }
}

impl Attribute {
    /// Whether the column that the stream has `sent` has this column's name and type.
    fn has_name_and_type_of(&self, sent: &ColumnInfo) -> bool {
        self.column.name == *sent.name
            && varchar_as_text(self.type_oid) == varchar_as_text(sent.type_id)
    }

    /// Whether the column's change of type is harmless. Old values must keep their text. A copy
    /// that still has the old type must refuse a new value that does not fit, rather than round it.
    fn is_compatible_with_old(&self, old: &Self) -> bool {
        fn scale(attribute: &Attribute) -> Option<&str> {
            let sizes = attribute.column.kind.postgres.strip_prefix("numeric(")?;
            Some(sizes.split_once(',')?.1)
        }
        let kind = &self.column.kind;
        let old_kind = &old.column.kind;
        // Only the sizes in parentheses are compared as text, because a type's name may change, or
        // depend on the search path.
        let sizes =
            |kind: &ColumnType| kind.postgres.split_once('(').map(|(_, end)| end.to_owned());
        varchar_as_text(self.type_oid) == varchar_as_text(old.type_oid)
            && (sizes(kind) == sizes(old_kind)
                || varchar_as_text(self.type_oid) == Type::TEXT.oid()
                || (scale(self).is_some()
                    && scale(self) == scale(old)
                    && kind.iceberg.contains("decimal") == old_kind.iceberg.contains("decimal")))
    }
}

/// Maps the OID of `varchar` to that of `text`, because a change between the two keeps all values.
fn varchar_as_text(type_oid: u32) -> u32 {
    if type_oid == Type::VARCHAR.oid() { Type::TEXT.oid() } else { type_oid }
}
