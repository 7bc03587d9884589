//! How the PostgreSQL sink deals with the triggers and foreign keys of its tables.
//!
//! A source database has already run its own triggers and foreign keys, and sends their effects as
//! events. So its changes, called *replicated*, are applied with `session_replication_role =
//! replica`, which turns both off. If they stay on, a change is called *checked*. Checked changes
//! are applied in order, and the sink stops where its table could come to differ from the source.

use super::changes::{Action, Change};
use crate::error::Error;
use crate::postgres::catalog::Table;
use crate::postgres::database::OrCannot;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

/// The advice for a role that may not set `session_replication_role`.
pub(super) const GRANT: &str = "to turn triggers and foreign keys off for change events, run: \
    GRANT SET ON PARAMETER session_replication_role TO the sink's role";

/// Whether the session can turn triggers and foreign keys off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TriggerBypass {
    /// The session can turn them off for the changes that need it.
    Possible,
    /// The role's or the database's settings do it for all changes.
    Always,
    /// The role lacks the privilege.
    Denied,
    /// They stay on, because of `triggers = true` or the mode `insert`.
    NotRequested,
}

impl TriggerBypass {
    /// Finds out what the session can do. `fires_triggers` tells that the settings ask to keep
    /// triggers on.
    pub(super) async fn probe(client: &Client, fires_triggers: bool) -> Result<Self, Error> {
        let action = "read the role's privileges";
        let query = "SELECT current_setting('session_replication_role') = 'replica'";
        if client.query_one(query, &[]).await.or_cannot(action)?.get(0) {
            return Ok(Self::Always);
        }
        if fires_triggers {
            return Ok(Self::NotRequested);
        }
        let set = "SELECT set_config('session_replication_role', 'replica', true)";
        match client.batch_execute(set).await {
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
                Ok(Self::Denied)
            }
            result => result.or_cannot(action).map(|()| Self::Possible),
        }
    }

    /// Whether triggers and foreign keys act on this change.
    pub(super) fn is_checked(self, change: &Change<'_>) -> bool {
        match self {
            Self::Possible => !change.is_replicated,
            Self::Always => false,
            Self::Denied | Self::NotRequested => true,
        }
    }

    /// Returns a line for `purlin connect check`.
    pub(super) fn describe(self) -> String {
        match self {
            Self::Possible | Self::Always => {
                "triggers and foreign keys are off for change events".to_owned()
            }
            Self::Denied => format!("change events are applied in order; {GRANT}"),
            Self::NotRequested => "triggers and foreign keys act on change events".to_owned(),
        }
    }

    /// The advice on how to get triggers and foreign keys turned off.
    fn remedy(self) -> &'static str {
        if self == Self::NotRequested { "remove `triggers = true`" } else { GRANT }
    }
}

struct Trigger {
    /// The index of the trigger's table among the sink's tables.
    table: usize,
    name: String,
    /// Whether the trigger has `ENABLE ALWAYS` or `ENABLE REPLICA`.
    fires_on_replica: bool,
}

/// A foreign key to one of the sink's tables, with an action such as `ON DELETE CASCADE` that
/// changes the referring rows.
struct Cascade {
    name: String,
    /// The index of the table that the foreign key refers to.
    parent: usize,
    /// The index of the table that has the foreign key, or `None` if the sink does not write that
    /// table.
    child: Option<usize>,
    /// Whether deleting a parent row changes or deletes the rows that refer to it.
    acts_on_delete: bool,
}

/// The triggers and cascading foreign keys of the sink's tables. Tables are given by their index,
/// and partitions count for their table.
pub(super) struct Rules {
    triggers: Vec<Trigger>,
    cascades: Vec<Cascade>,
}

impl Rules {
    pub(super) async fn load(client: &Client, tables: &[Table]) -> Result<Self, Error> {
        // The mask 28 selects the bits of `tgtype` for INSERT, DELETE and UPDATE.
        const QUERY: &str = "
            WITH part AS (
                SELECT place::int - 1 AS place, coalesce(tree.relid::oid, given.oid) AS oid
                FROM unnest($1::oid[]) WITH ORDINALITY AS given (oid, place)
                    LEFT JOIN pg_partition_tree(given.oid) tree ON true)
            SELECT true, tgname::text, place, NULL::int, tgenabled <> 'O'
            FROM part JOIN pg_trigger ON tgrelid = part.oid
            WHERE NOT tgisinternal AND tgenabled <> 'D' AND tgtype & 28 <> 0
            UNION
            SELECT false, conname::text, parent.place, child.place, confdeltype NOT IN ('a', 'r')
            FROM pg_constraint JOIN part parent ON confrelid = parent.oid
                LEFT JOIN part child ON conrelid = child.oid
            WHERE contype = 'f' AND (confdeltype NOT IN ('a', 'r') OR confupdtype NOT IN ('a', 'r'))";
        let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
        let mut rules = Self { triggers: Vec::new(), cascades: Vec::new() };
        for row in client.query(QUERY, &[&oids]).await.or_cannot("read the catalog")? {
            let name = row.get(1);
            let table = row.get::<_, i32>(2) as usize;
            let flag = row.get(4);
            if row.get(0) {
                rules.triggers.push(Trigger { table, name, fires_on_replica: flag });
            } else {
                let child = row.get::<_, Option<i32>>(3).map(|child| child as usize);
                rules.cascades.push(Cascade { name, parent: table, child, acts_on_delete: flag });
            }
        }
        Ok(rules)
    }

    /// Whether the outcome of checked changes depends on their order across keys and tables.
    pub(super) fn needs_order(&self) -> bool {
        !self.cascades.is_empty()
    }

    /// One line for each trigger that cannot be turned off.
    pub(super) fn warnings(&self, tables: &[Table]) -> Vec<String> {
        let warning = |trigger: &Trigger| {
            format!(
                "trigger {} on table {} is enabled for replicas, so it fires for change events too",
                trigger.name,
                tables[trigger.table].label()
            )
        };
        self.triggers.iter().filter(|trigger| trigger.fires_on_replica).map(warning).collect()
    }

    /// The sink calls this if replicated changes may come from several Kafka partitions, so that it
    /// cannot apply them in the source's order. Fails if a cascading foreign key between the sink's
    /// tables depends on that order.
    pub(super) fn refuse_several_partitions(&self, bypass: TriggerBypass) -> Result<(), Error> {
        match self.cascades.iter().find(|cascade| cascade.child.is_some()) {
            Some(Cascade { name, .. }) => Err(Error::Fatal(format!(
                "foreign key {name} changes rows, so its tables need one topic with one \
                 partition; or, {}",
                bypass.remedy()
            ))),
            None => Ok(()),
        }
    }

    /// Validates a replicated change on which triggers and foreign keys will act. Returns a reason
    /// if the change must be treated as a bad record, and an error if the sink must stop.
    pub(super) fn validate(
        &self,
        change: &mut Change<'_>,
        table: &Table,
        bypass: TriggerBypass,
    ) -> Result<Option<String>, Error> {
        let remedy = bypass.remedy();
        let mut triggers = self.triggers.iter().filter(|trigger| !trigger.fires_on_replica);
        if bypass == TriggerBypass::Denied
            && let Some(Trigger { name, .. }) =
                triggers.find(|trigger| trigger.table == change.table)
        {
            return Err(Error::Fatal(format!(
                "trigger {name} on table {} could make the copy differ from its source; {remedy}, \
                 or let it fire with `triggers = true`",
                table.label()
            )));
        }
        for Cascade { name, parent, child, acts_on_delete } in &self.cascades {
            if *child == Some(change.table) {
                if change.action == Action::Replace {
                    return Err(Error::Fatal(format!(
                        "foreign key {name} changes rows of table {}, which has no key to find \
                         them by; {remedy}",
                        table.label()
                    )));
                }
                // An update must find its row. If the row is missing, a cascade has deleted it here
                // but not at the source, and an upsert would hide that.
                change.needs_row |= change.is_update;
            }
            let empties_only_itself = change.action == Action::Truncate && *child == Some(*parent);
            if *parent == change.table
                && change.is_followed_by_rows
                && *acts_on_delete
                && child.is_some()
                && !empties_only_itself
            {
                return Ok(Some(format!(
                    "it is part of a change of key or a new snapshot, but foreign key {name} would \
                     take it for a deletion; {remedy}"
                )));
            }
        }
        Ok(None)
    }
}
