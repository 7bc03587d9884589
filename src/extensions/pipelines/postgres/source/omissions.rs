//! Stops a PostgreSQL source if a `SELECT` from one of its tables shows data that the table's
//! change events would lack: generated columns, or the rows of tables that inherit from it.

use crate::error::Error;
use crate::postgres::catalog::Table;
use crate::postgres::database::OrCannot;
use crate::settings::Settings;
use tokio_postgres::Client;

/// What the user has agreed to leave out.
#[derive(Debug, Clone, Copy)]
pub(super) struct Omissions {
    skips_generated_columns: bool,
    skips_inherited_rows: bool,
}

impl Omissions {
    pub(super) fn parse(settings: &mut Settings) -> Result<Self, Error> {
        let mut skips = |key| {
            let choice = settings.choice(key, &[("stop", false), ("skip", true)])?;
            Ok::<_, Error>(choice.unwrap_or(false))
        };
        Ok(Self {
            skips_generated_columns: skips("generated_columns")?,
            skips_inherited_rows: skips("inherited_rows")?,
        })
    }

    /// Fails if the events of `tables` would omit something that the user has not agreed to leave
    /// out.
    pub(super) async fn check(self, client: &Client, tables: &[Table]) -> Result<(), Error> {
        // The query finds generated columns, and direct child tables that the pipeline does not
        // list. A listed child has its own children checked in turn. Temporary children are
        // ignored, because their rows show only in their own session.
        const QUERY: &str = "
            SELECT given,
                (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
                 WHERE attrelid = given AND attgenerated <> '' AND NOT attisdropped),
                (SELECT string_agg(c.oid::regclass::text, ', ' ORDER BY c.oid)
                 FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid
                 WHERE inhparent = given AND NOT c.relispartition AND c.relpersistence <> 't'
                    AND c.oid <> ALL($1))
            FROM unnest($1::oid[]) given";
        let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
        for row in client.query(QUERY, &[&oids]).await.or_cannot("read the catalog")? {
            let oid: u32 = row.get(0);
            let Some(table) = tables.iter().find(|table| table.oid == oid) else { continue };
            let label = table.label();
            if let Some(columns) = row.get::<_, Option<&str>>(1)
                && !self.skips_generated_columns
            {
                return Err(Error::Fatal(format!(
                    "table {label} has generated columns ({columns}), which its events would lack; \
                     define them as generated in each copy, or leave them out there, and set \
                     generated_columns = \"skip\" in [source]"
                )));
            }
            if let Some(children) = row.get::<_, Option<&str>>(2)
                && !self.skips_inherited_rows
            {
                return Err(Error::Fatal(format!(
                    "table {label} shows the rows of tables that inherit from it ({children}), which \
                     its events would lack; add those to `tables`, so that each is captured under its \
                     own name, or set inherited_rows = \"skip\" in [source] to leave their rows out"
                )));
            }
        }
        Ok(())
    }
}
