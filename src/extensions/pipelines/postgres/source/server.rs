//! Checks and sets up what a pipeline's PostgreSQL source needs on the server: settings, usable
//! tables, a publication and a replication slot.

use super::position::{Lsn, PublicationTerms, PublishedTable};
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::postgres::catalog::{Table, list, quote};
use crate::postgres::database::OrCannot;
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::types::PgLsn;

/// Fails unless the server supports logical replication. Returns its count of free slots.
pub(super) async fn check_settings(client: &Client) -> Result<i64, Error> {
    const QUERY: &str = "
        SELECT current_setting('wal_level'), pg_is_in_recovery(),
            current_setting('max_replication_slots')::int - count(*) FROM pg_replication_slots";
    let row = client.query_one(QUERY, &[]).await.or_cannot("read the server's settings")?;
    let wal_level: &str = row.get(0);
    if wal_level != "logical" {
        return Err(Error::Fatal(format!(
            "wal_level is {wal_level}; run ALTER SYSTEM SET wal_level = logical, and restart the \
             server"
        )));
    }
    if row.get(1) {
        return Err(Error::Outage("the server is a standby; connect to the primary".to_owned()));
    }
    Ok(row.get(2))
}

/// Fails unless the table can be published. Publishing a table without a replica identity would
/// make the application's updates and deletes fail.
pub(super) async fn check_table(
    client: &Client,
    table: &Table,
    all_tables: &[Table],
) -> Result<(), Error> {
    const QUERY: &str = "
        SELECT (SELECT p.oid::regclass::text FROM pg_class p WHERE p.relpersistence <> 'p'
                AND p.oid IN (SELECT c.oid UNION SELECT relid::oid FROM pg_partition_tree(c.oid) WHERE isleaf)
                LIMIT 1),
            row_security_active(c.oid),
            (SELECT a.relid::text FROM pg_partition_ancestors(c.oid) a
             WHERE a.relid <> c.oid AND a.relid::oid = ANY($2) LIMIT 1),
            CASE WHEN c.relreplident = 'n' THEN c.oid::regclass::text ELSE
                (SELECT part.relid::text
                 FROM pg_partition_tree(c.oid) part JOIN pg_class leaf ON leaf.oid = part.relid
                 WHERE part.isleaf AND part.level > 0 AND leaf.relreplident <> 'f'
                    AND (leaf.relreplident, c.relreplident) <> ('d', 'd')
                    AND NOT ($3 AND (leaf.relreplident, c.relreplident) = ('d', 'f')) LIMIT 1)
            END,
            c.relreplident = 'f'
        FROM pg_class c WHERE c.oid = $1";
    let refuse = |why: &str| Err(Error::Fatal(format!("table {} {why}", table.label())));
    let has_key = !table.key.is_empty();
    let oids: Vec<u32> = all_tables.iter().map(|table| table.oid).collect();
    let row = client
        .query_one(QUERY, &[&table.oid, &oids, &has_key])
        .await
        .or_cannot("read the catalog")?;
    if table.key_columns().any(|column| column.is_generated) {
        return refuse(
            "has no usable primary key; add one that is not computed, or set REPLICA IDENTITY USING INDEX",
        );
    }
    if !has_key && !row.get::<_, bool>(4) {
        return refuse(&format!(
            "has no usable primary key; add one that is not deferrable, or run: ALTER TABLE {} \
             REPLICA IDENTITY FULL",
            table.sql()
        ));
    }
    if let Some(name) = row.get::<_, Option<&str>>(0) {
        return refuse(&format!("is not in the WAL; run: ALTER TABLE {name} SET LOGGED"));
    }
    if row.get(1) {
        return refuse("has row security, which would hide rows; give the role BYPASSRLS");
    }
    if let Some(parent) = row.get::<_, Option<&str>>(2) {
        return refuse(&format!("is a partition of {parent}; list only one of the two"));
    }
    if let Some(name) = row.get::<_, Option<&str>>(3) {
        return refuse(&format!(
            "has no usable replica identity; run: ALTER TABLE {name} REPLICA IDENTITY FULL"
        ));
    }
    table.require(client, &["SELECT"]).await
}

/// A publication. `tables` has the OIDs of those tables that it publishes without a row filter or
/// column list.
pub(super) struct Publication {
    pub(super) tables: Vec<u32>,
}

impl Publication {
    /// `None` if it does not exist.
    pub(super) async fn load(client: &Client, name: &str) -> Result<Option<Self>, Error> {
        // The row filter and column list are read through `to_jsonb`, so that the query also works
        // on PostgreSQL 14, which lacks those catalog columns.
        const QUERY: &str = "
            SELECT p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate, ARRAY(
                SELECT t.relid FROM pg_get_publication_tables(p.pubname::text) t
                WHERE NOT EXISTS (
                    SELECT FROM pg_publication_rel r WHERE (r.prpubid, r.prrelid) = (p.oid, t.relid)
                        AND coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') <> ''))
            FROM pg_publication p WHERE p.pubname = $1";
        let row = client.query_opt(QUERY, &[&name]).await.or_cannot("read the publication")?;
        match row {
            Some(row) if !row.get::<_, bool>(0) => Err(Error::Fatal(format!(
                "publication {name} omits some changes; run: ALTER PUBLICATION {name} SET \
                 (publish = 'insert, update, delete, truncate')"
            ))),
            row => Ok(row.map(|row| Self { tables: row.get(1) })),
        }
    }

    /// Looks up how each table is published now. The result has the table's OID, and in
    /// `membership` the OID of the table's entry in the publication. If the table has no entry of
    /// its own, `membership` is the publication's OID. An OID is 0 if its object does not exist.
    pub(super) async fn members(
        client: &Client,
        name: &str,
        tables: &[Table],
    ) -> Result<Vec<PublishedTable>, Error> {
        // A schema's entry in the publication is found through `pg_depend`, so that the query also
        // works on PostgreSQL 14, which lacks `pg_publication_namespace`.
        const QUERY: &str = "
            SELECT coalesce(to_regclass(given.name)::oid, 0::oid), coalesce(r.oid, p.oid, 0::oid),
                coalesce(p.xmin::text::oid, 0::oid), coalesce(p.pubowner, 0::oid),
                (SELECT hashtext(concat(entry.objid, ',', home.xmin))
                 FROM pg_depend entry JOIN pg_depend listed USING (classid, objid), pg_depend home
                 WHERE r.oid IS NULL
                    AND (entry.refclassid, entry.refobjid) = ('pg_publication'::regclass, p.oid)
                    AND (home.classid, home.objid) = ('pg_class'::regclass, to_regclass(given.name))
                    AND home.refclassid = 'pg_namespace'::regclass
                    AND (listed.refclassid, listed.refobjid) = (home.refclassid, home.refobjid))
            FROM unnest($2::text[]) WITH ORDINALITY AS given (name, place)
                LEFT JOIN pg_publication p ON p.pubname = $1
                LEFT JOIN pg_publication_rel r
                    ON r.prpubid = p.oid AND r.prrelid = to_regclass(given.name)::oid
            ORDER BY place";
        let names: Vec<String> = tables.iter().map(Table::sql).collect();
        let rows = client.query(QUERY, &[&name, &names]).await.or_cannot("read the publication")?;
        let known = rows.iter().map(|row| PublishedTable {
            table: row.get(0),
            membership: row.get(1),
            terms: Some(PublicationTerms {
                options: row.get(2),
                owner: row.get(3),
                schema: row.get(4),
            }),
        });
        Ok(known.collect())
    }

    /// Returns the OIDs of the unpartitioned tables that the publication includes without naming
    /// them. Only such tables can be made unlogged while they are published.
    pub(super) async fn implicitly_published(
        client: &Client,
        name: &str,
        tables: &[Table],
    ) -> Result<Vec<u32>, Error> {
        const QUERY: &str = "
            SELECT ARRAY(SELECT unnest($2::oid[]) EXCEPT
                SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
                WHERE p.pubname = $1)";
        let ordinary = tables.iter().filter(|table| !table.is_partitioned);
        let oids: Vec<u32> = ordinary.map(|table| table.oid).collect();
        let row = client.query_one(QUERY, &[&name, &oids]).await;
        Ok(row.or_cannot("read the publication")?.get(0))
    }

    /// Fails unless the role may create the publication, and add these tables.
    pub(super) async fn check_privileges(
        client: &Client,
        exists: bool,
        tables: &[Table],
    ) -> Result<(), Error> {
        const QUERY: &str = "
            SELECT has_database_privilege(current_database(), 'CREATE'),
                (SELECT oid::regclass::text FROM pg_class
                 WHERE oid = ANY($1) AND NOT pg_has_role(relowner, 'USAGE') LIMIT 1)";
        let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
        let row =
            client.query_one(QUERY, &[&oids]).await.or_cannot("read the role's privileges")?;
        let cause = match row.get::<_, Option<&str>>(1) {
            Some(table) => format!("does not own table {table}"),
            None if !exists && !row.get::<_, bool>(0) => "lacks CREATE on the database".to_owned(),
            None => return Ok(()),
        };
        Err(Error::Fatal(format!(
            "cannot create the publication: the role {cause}; have the owner run CREATE \
             PUBLICATION, and name it in `publication`"
        )))
    }

    /// Creates or alters the publication so that it has exactly these tables.
    pub(super) async fn set(
        client: &Client,
        name: &str,
        exists: bool,
        tables: &[Table],
    ) -> Result<(), Error> {
        let quoted = quote(name);
        let tables = list(tables.iter().map(Table::sql_without_inheritors));
        let statement = if exists {
            format!("ALTER PUBLICATION {quoted} SET TABLE {tables}")
        } else {
            format!(
                "CREATE PUBLICATION {quoted} FOR TABLE {tables} \
                 WITH (publish_via_partition_root = true)"
            )
        };
        client.batch_execute(&statement).await.or_cannot(&format!("set up publication {name}"))
    }
}

/// The state of a replication slot.
pub(super) struct Slot {
    /// Whether it belongs to this database, and uses `pgoutput`.
    pub(super) is_usable: bool,
    /// Whether the server has removed WAL that it needs.
    pub(super) is_lost: bool,
    /// The process id of the server session that is using the slot.
    pub(super) holder: Option<i32>,
    /// The slot's `confirmed_flush_lsn`, before which it can no longer deliver changes.
    pub(super) confirmed: Lsn,
    /// The WAL that the server keeps for it.
    pub(super) retained_bytes: u64,
    /// The end of the server's flushed WAL.
    pub(super) wal_end: Lsn,
}

impl Slot {
    /// `None` if it does not exist.
    pub(super) async fn load(client: &Client, name: &str) -> Result<Option<Self>, Error> {
        const QUERY: &str = "
            SELECT (database = current_database() AND plugin = 'pgoutput') IS TRUE,
                (wal_status = 'lost') IS TRUE, active_pid, confirmed_flush_lsn, restart_lsn,
                pg_current_wal_flush_lsn()
            FROM pg_replication_slots WHERE slot_name = $1";
        let row = client.query_opt(QUERY, &[&name]).await.or_cannot("read the replication slot")?;
        Ok(row.map(|row| {
            let lsn = |column: usize| row.get::<_, Option<PgLsn>>(column).map(u64::from);
            let wal_end = lsn(5).unwrap_or_default();
            Self {
                is_usable: row.get(0),
                is_lost: row.get(1),
                holder: row.get(2),
                confirmed: Lsn(lsn(3).unwrap_or_default()),
                retained_bytes: lsn(4).map_or(0, |restart| wal_end.saturating_sub(restart)),
                wal_end: Lsn(wal_end),
            }
        }))
    }

    /// Loads the slot once no session uses it. With `evict`, a session that uses the slot is
    /// terminated. Such a session belongs to an earlier process of this pipeline, which is fenced
    /// or dead.
    pub(super) async fn load_idle(
        client: &Client,
        name: &str,
        evict: bool,
    ) -> Result<Option<Self>, Error> {
        let deadline = Instant::now() + limits::SLOT_RELEASE_TIMEOUT;
        loop {
            let holder = match Self::load(client, name).await? {
                Some(Self { holder: Some(holder), is_usable: true, .. }) => holder,
                slot => return Ok(slot),
            };
            if Instant::now() >= deadline {
                return Err(Error::Outage(format!(
                    "replication slot {name} is in use by server process {holder}; stop the \
                     pipeline that reads it"
                )));
            }
            if evict {
                let ended = client.execute("SELECT pg_terminate_backend($1)", &[&holder]).await;
                ended.or_cannot(&format!("take over replication slot {name}"))?;
            }
            tokio::time::sleep(limits::SLOT_POLL_INTERVAL).await;
        }
    }

    /// Drops the slot if it exists, and is of the kind that a source creates.
    pub(super) async fn remove(client: &Client, name: &str) -> Result<(), Error> {
        if Self::load_idle(client, name, false).await?.is_some_and(|slot| slot.is_usable) {
            let dropped = client.execute("SELECT pg_drop_replication_slot($1)", &[&name]).await;
            dropped.or_cannot(&format!("drop replication slot {name}"))?;
        }
        Ok(())
    }

    /// Fails unless the slot still has every change from `lsn` on.
    pub(super) fn check_resumable(
        slot: Option<Self>,
        name: &str,
        lsn: Lsn,
        pipeline: &str,
    ) -> Result<Self, Error> {
        let cause = match slot {
            Some(slot) if slot.is_lost => {
                "has lost its WAL (see max_slot_wal_keep_size)".to_owned()
            }
            Some(slot) if slot.confirmed > lsn => {
                format!("is at {}, ahead of the stored position {lsn}", slot.confirmed)
            }
            Some(slot) if slot.wal_end < lsn => {
                format!("is on a server whose WAL ends before the stored position {lsn}")
            }
            Some(slot) if slot.is_usable => return Ok(slot),
            _ => "is gone".to_owned(),
        };
        Err(Error::Fatal(format!(
            "replication slot {name} {cause}, so changes may be missing; to replace the copies \
             of its tables from a new slot, run `purlin connect recopy {pipeline}`, and then run the \
             pipeline again"
        )))
    }
}
