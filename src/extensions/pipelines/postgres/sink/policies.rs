//! Stops a pipeline's PostgreSQL sink if row-level security may hide rows from its role.
//!
//! An `UPDATE` or `DELETE` of a hidden row succeeds without effect, and no query tells that from a
//! row that does not exist. So the policies themselves must show that they hide nothing.

use crate::error::Error;
use crate::postgres::catalog::Table;
use crate::postgres::database::OrCannot;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

/// Fails unless the role can read and update every row of the tables, and with `deletes` also
/// delete it.
pub(super) async fn require_all_rows(
    client: &Client,
    tables: &[Table],
    deletes: bool,
) -> Result<(), Error> {
    // One permissive policy must pass every row, and so must each restrictive one.
    const QUERY: &str = "
        SELECT given::regclass::text, command
        FROM unnest($1::oid[]) given,
            (VALUES ('r', 'SELECT'), ('w', 'UPDATE'), ('d', 'DELETE')) commands (code, command)
        WHERE (code <> 'd' OR $2) AND CASE WHEN row_security_active(given) THEN (
            SELECT bool_or(polpermissive AND is_open) AND bool_and(polpermissive OR is_open)
            FROM pg_policy, LATERAL (SELECT pg_get_expr(polqual, polrelid) = 'true' AS is_open) qual
            WHERE polrelid = given AND polcmd::text IN ('*', code) AND polqual IS NOT NULL
                AND EXISTS (SELECT FROM unnest(polroles) role
                    WHERE CASE role WHEN 0 THEN true ELSE pg_has_role(role, 'USAGE') END)
        ) IS NOT TRUE END
        LIMIT 1";
    let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
    // `query_typed` saves the round trip that prepares the query, which matters because it runs for
    // every batch.
    let rows = client.query_typed(QUERY, &[(&oids, Type::OID_ARRAY), (&deletes, Type::BOOL)]).await;
    let Some(row) = rows.or_cannot("read the policies")?.pop() else { return Ok(()) };
    let table: &str = row.get(0);
    let command: &str = row.get(1);
    Err(Error::Fatal(format!(
        "row-level security on table {table} may hide rows from the role's {command}, so the copy \
         could keep rows that its source has changed or deleted; give the role BYPASSRLS, or policies \
         with USING (true); to leave hidden rows as they are, set hidden_rows = \"skip\" in [sink]"
    )))
}
