//! Tables, columns and types as PostgreSQL's system catalog describes them, for the PostgreSQL
//! source and sink of pipelines.

use super::database::OrCannot;
use super::values::{Format, Kind, numeric_precision_and_scale};
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::settings::Settings;
use tokio_postgres::Client;

/// An ordinary or partitioned table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    pub(super) is_partitioned: bool,
    pub(super) columns: Vec<Column>,
    /// Indexes into `columns`: the replica identity index, or else the primary key. Empty if there
    /// is none, or if it is deferrable.
    pub(super) key: Vec<usize>,
}

/// A column of a [`Table`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Column {
    /// `attnum`, which survives a rename.
    pub(super) number: i16,
    pub(super) name: String,
    pub(super) type_oid: u32,
    /// `atttypmod`, which holds a declared precision or scale.
    pub(super) modifier: Option<i32>,
    /// How the column's values appear in JSON.
    pub(super) format: Format,
    /// The base type as SQL, without a length: an explicit cast to `varchar(n)` would truncate.
    pub(super) type_sql: String,
    /// The collation as SQL, if the type has one.
    pub(super) collation_sql: Option<String>,
    /// Computed by the server: neither replicated nor writable.
    pub(super) is_generated: bool,
    /// `GENERATED ALWAYS AS IDENTITY`: can be inserted, but not updated.
    pub(super) is_identity: bool,
    /// `NOT NULL` without a default.
    pub(super) is_required: bool,
    /// Whether different texts can compare as equal, as in a collation that ignores case.
    pub(super) has_nondeterministic_collation: bool,
}

impl Column {
    /// SQL that converts the text expression `text` to this column's type.
    pub(super) fn cast(&self, text: &str) -> String {
        format!("{text}::{}", self.type_sql)
    }

    /// Whether it may store equal values with different texts, as the `numeric` 1.0 and 1.00.
    pub(super) fn has_several_spellings(&self) -> bool {
        const CANONICAL: [&str; 10] = [
            "smallint",
            "integer",
            "bigint",
            "uuid",
            "text",
            "character varying",
            "bytea",
            "date",
            "timestamp without time zone",
            "timestamp with time zone",
        ];
        // A declared scale or length (`modifier`) gives equal values one text, except in an
        // interval, where `1 day` equals `24:00:00` but is stored differently.
        self.has_nondeterministic_collation
            || self.format.kind == Kind::Interval
            || (self.modifier.is_none() && !CANONICAL.contains(&self.type_sql.as_str()))
    }

    /// The number of decimal places, if the column stores 1.0 and 1.00 alike. It is 0 for integers
    /// and floats.
    pub(super) fn fixed_scale(&self) -> Option<i32> {
        match self.format.kind {
            Kind::Decimal => self.modifier.map(|modifier| numeric_precision_and_scale(modifier).1),
            Kind::Number => Some(0),
            _ => None,
        }
    }
}

/// Quotes an identifier.
pub(super) fn quote(identifier: &str) -> String {
    format!("\"{}\"", identifier.replace('"', "\"\""))
}

/// Joins SQL fragments with commas.
pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().collect::<Vec<_>>().join(", ")
}

/// Reads the table names in `table` or `tables`.
pub(super) fn table_names(settings: &mut Settings) -> Result<Vec<String>, Error> {
    match (settings.string("table")?, settings.strings("tables")?) {
        (Some(name), None) => Ok(vec![name]),
        (None, Some(names)) if (1..=limits::TABLES_MAX).contains(&names.len()) => Ok(names),
        (None, Some(_)) => {
            Err(settings.invalid("tables", format!("must list 1 to {} tables", limits::TABLES_MAX)))
        }
        (Some(_), Some(_)) => Err(settings.invalid("tables", "must not be set beside `table`")),
        (None, None) => Err(settings.missing("table", "table = \"public.orders\"")),
    }
}

impl Table {
    /// Looks up tables by their names in SQL syntax, such as `public."Orders"`.
    pub(super) async fn named(client: &Client, names: &[String]) -> Result<Vec<Self>, Error> {
        let mut tables: Vec<Self> = Vec::new();
        for name in names {
            let row = client.query_one("SELECT to_regclass($1)::oid", &[name]).await;
            let table = match row.or_cannot(&format!("look up table {name}"))?.get(0) {
                Some(oid) => Self::load(client, oid).await?,
                None => None,
            };
            let table = table.ok_or_else(|| {
                Error::Fatal(format!(
                    "there is no table {name}; create it, or write its name as in SQL, such as \
                     public.\"Orders\""
                ))
            })?;
            if tables.iter().all(|other| other.oid != table.oid) {
                tables.push(table);
            }
        }
        Ok(tables)
    }

    /// Reads the table with this oid from the catalog. Returns `None` if it does not exist.
    pub(super) async fn load(client: &Client, oid: u32) -> Result<Option<Self>, Error> {
        const TABLE: &str = "
            SELECT n.nspname::text, c.relname::text, c.relkind = 'p',
                (SELECT (i.indkey::int2[])[0:i.indnkeyatts - 1] FROM pg_index i
                 WHERE i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
                    AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END)
            FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.oid = $1 AND c.relkind IN ('r', 'p')";
        const COLUMNS: &str = "
            SELECT attnum, attname::text, atttypid, nullif(attcollation, 0)::regcollation::text,
                attgenerated <> '', attidentity = 'a',
                attnotnull AND NOT atthasdef AND attidentity = '',
                nullif(greatest(atttypmod, (SELECT typtypmod FROM pg_type WHERE oid = atttypid)), -1),
                EXISTS (SELECT FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic)
            FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped
            ORDER BY attnum";
        let action = "read the catalog";
        let Some(table) = client.query_opt(TABLE, &[&oid]).await.or_cannot(action)? else {
            return Ok(None);
        };
        let rows = client.query(COLUMNS, &[&oid]).await.or_cannot(action)?;
        let types = types(client, &rows.iter().map(|row| row.get(2)).collect::<Vec<_>>()).await?;
        let columns: Vec<Column> = std::iter::zip(rows, types)
            .map(|(row, (format, type_sql))| Column {
                number: row.get(0),
                name: row.get(1),
                type_oid: row.get(2),
                format,
                type_sql,
                collation_sql: row.get(3),
                is_generated: row.get(4),
                is_identity: row.get(5),
                is_required: row.get(6),
                modifier: row.get(7),
                has_nondeterministic_collation: row.get(8),
            })
            .collect();
        let numbers: Option<Vec<i16>> = table.get(3);
        let key = numbers
            .iter()
            .flatten()
            .map(|number| columns.iter().position(|column| column.number == *number))
            .collect::<Option<_>>()
            .unwrap_or_default();
        let schema = table.get(0);
        let name = table.get(1);
        let is_partitioned = table.get(2);
        Ok(Some(Self { oid, schema, name, is_partitioned, columns, key }))
    }

    /// `schema.name`, for messages.
    pub(super) fn label(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// The quoted name.
    pub(super) fn sql(&self) -> String {
        format!("{}.{}", quote(&self.schema), quote(&self.name))
    }

    /// Returns the quoted name for a statement that is to cover the table's partitions, but not the
    /// tables that inherit from it.
    pub(super) fn sql_without_inheritors(&self) -> String {
        if self.is_partitioned { self.sql() } else { format!("ONLY {}", self.sql()) }
    }

    /// The key's columns, in the order of its index.
    pub(super) fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.key.iter().map(|&index| &self.columns[index])
    }

    /// The indexes of the `GENERATED ALWAYS AS IDENTITY` columns outside the key. An `UPDATE`
    /// cannot set them to a given value.
    pub(super) fn identity_columns(&self) -> impl Iterator<Item = usize> {
        (0..self.columns.len())
            .filter(|index| self.columns[*index].is_identity && !self.key.contains(index))
    }

    /// The key's quoted column names.
    pub(super) fn key_sql(&self) -> String {
        list(self.key_columns().map(|column| quote(&column.name)))
    }

    /// Returns a SQL row constructor whose parts are cast to the key's types and collations. `text`
    /// gives the SQL expression for the text of the key column with that index.
    pub(super) fn key_from(&self, text: impl Fn(usize) -> String) -> String {
        let parts = self.key_columns().enumerate().map(|(part, column)| {
            let value = column.cast(&text(part));
            match &column.collation_sql {
                Some(collation) => format!("{value} COLLATE {collation}"),
                None => value,
            }
        });
        format!("({})", list(parts))
    }

    /// Fails unless the role has each of the table privileges.
    pub(super) async fn require(&self, client: &Client, privileges: &[&str]) -> Result<(), Error> {
        let query = "SELECT string_agg(name, ', '), quote_ident(current_user) \
                     FROM unnest($2::text[]) name WHERE NOT has_table_privilege($1::oid, name)";
        let row = client.query_one(query, &[&self.oid, &privileges]).await;
        let row = row.or_cannot("read the role's privileges")?;
        match row.get::<_, Option<&str>>(0) {
            None => Ok(()),
            Some(missing) => Err(Error::Fatal(format!(
                "missing privileges on table {}; run: GRANT {missing} ON {} TO {}",
                self.label(),
                self.sql(),
                row.get::<_, &str>(1)
            ))),
        }
    }
}

/// For each type, the format of its values and its base type as SQL. Follows domains and arrays. A
/// type that no longer exists is text.
pub(super) async fn types(client: &Client, oids: &[u32]) -> Result<Vec<(Format, String)>, Error> {
    const QUERY: &str = "
        WITH RECURSIVE walk (place, oid, base, is_array, depth) AS (
            SELECT place, oid, oid, false, 0
            FROM unnest($1::oid[]) WITH ORDINALITY AS given (oid, place)
            UNION ALL
            SELECT place, CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END,
                CASE WHEN t.typtype = 'd' AND NOT is_array THEN t.typbasetype ELSE base END,
                is_array OR t.typtype <> 'd', depth + 1
            FROM walk JOIN pg_type t USING (oid)
            WHERE t.typtype = 'd'
                OR (NOT is_array AND t.typoutput = 'array_out'::regproc AND t.typdelim = ','))
        SELECT DISTINCT ON (place) oid, is_array, format_type(base, -1)
        FROM walk ORDER BY place, depth DESC";
    let rows = client.query(QUERY, &[&oids]).await.or_cannot("read the catalog")?;
    Ok(rows.iter().map(|row| (Format::of(row.get(0), row.get(1)), row.get(2))).collect())
}
