//! Fills a new sink from a later copy of a captured table, because retention has deleted the first
//! copy from the topic.
//!
//! A *captured* table is one whose changes a PostgreSQL source sends to a topic. A *copy* is a
//! truncation event followed by all rows of the table. The rows of a later copy have a header that
//! marks them as repeats. A *reload* is the stored choice of the copies from which one pipeline
//! begins in one topic.
//!
//! For a new sink, the later copy is the first that it sees. The copy includes the effect of all
//! earlier records, so those are dropped. The sink has never had the copy's rows, so they do not
//! count as repeats.

use super::columns::{Repetition, SUPERSEDED_HEADER, copy_of};
use super::error::Error;
use super::events::{is_raw_truncation_copy, table_of};
use super::origin::Origin;
use super::pipeline::Pipeline;
use super::record::Record;
use super::store::{self, View};
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const KEY_PREFIX: &str = "reload/";

/// Where a pipeline begins in a topic that had lost its first records.
#[derive(Serialize, Deserialize)]
pub(super) struct Reload {
    pub(super) topic_id: String,
    /// Where the copy of each table starts, by `schema.table`. The map is empty if the topic had no
    /// records left. Unless the user has accepted the loss, the pipeline then fails at the first
    /// event of a captured table, because the sink would lack that table's earlier rows.
    pub(super) tables: BTreeMap<String, CopyStart>,
}

/// A truncation, after which the topic has all rows of a table.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CopyStart {
    /// The name of the copy that follows. It is `None` after a `TRUNCATE`.
    pub(super) copy: Option<String>,
    /// The truncation's offset in each partition that has it.
    pub(super) offsets: BTreeMap<i32, Offset>,
}

impl Reload {
    /// Returns the key under which the reload of `topic` is stored, among the pipeline's positions
    /// in the state topic.
    pub(super) fn key(topic: &str) -> String {
        format!("{KEY_PREFIX}{topic}")
    }

    /// Returns, for each partition, the first offset that the pipeline needs. `starts` has the
    /// partitions' log starts. Returns `None` if a needed offset has been deleted.
    pub(super) fn offsets(&self, starts: &BTreeMap<i32, Offset>) -> Option<Vec<Offset>> {
        let first = |(partition, start): (&i32, &Offset)| {
            let of_table = |table: &CopyStart| table.offsets.get(partition).copied();
            let needed =
                self.tables.values().map(|table| of_table(table).unwrap_or_default()).min();
            needed.filter(|offset| offset >= start)
        };
        starts.iter().map(first).collect()
    }
}

/// The step that applies a pipeline's [`Reload`]s to its input.
pub(super) struct ReloadFilter {
    cluster: Arc<Cluster>,
    pipeline: String,
    /// Whether the pipeline leaves out repeated rows, because its sink would add them twice.
    skips_repeats: bool,
    /// Whether the user has accepted that earlier records are missing.
    accepts_loss: bool,
    /// The reloads by topic. They are loaded at the first record of a captured table.
    loaded: Option<BTreeMap<String, Reload>>,
}

impl ReloadFilter {
    /// Returns `None` unless the pipeline reads topics.
    pub(super) fn of(pipeline: &Pipeline, cluster: &Arc<Cluster>) -> Option<Self> {
        pipeline.route.topic_source().map(|source| Self {
            cluster: cluster.clone(),
            pipeline: pipeline.name.clone(),
            skips_repeats: pipeline.route.skips_repeats(),
            accepts_loss: source.skips_deleted || source.start.is_some(),
            loaded: None,
        })
    }

    /// Drops the cached reloads, because a new one may have been stored.
    pub(super) fn forget(&mut self) {
        self.loaded = None;
    }

    /// Removes the records that precede the copy, and removes the repeat header from the copy's
    /// rows. It is idempotent.
    pub(super) async fn apply(&mut self, input: &mut VecDeque<Record>) -> Result<(), Error> {
        if self.loaded.is_none() && input.iter().any(|record| table_of(record).is_some()) {
            self.loaded = Some(Box::pin(load(&self.cluster, &self.pipeline)).await?);
        }
        let Some(reloads) = self.loaded.as_ref().filter(|all| !all.is_empty()) else {
            return Ok(());
        };
        if !self.accepts_loss {
            input.iter().try_for_each(|record| require_copy_start(reloads, record))?;
        }
        let mut restart = None;
        input.retain_mut(|record| match role(reloads, record) {
            Role::Obsolete => false,
            Role::Row => {
                Repetition::remove_from(&mut record.headers);
                true
            }
            Role::Restart => {
                restart.get_or_insert_with(|| record.origin.clone());
                true
            }
            Role::Other => true,
        });
        match restart.filter(|_| self.skips_repeats) {
            Some(origin) => Err(Error::Fatal(format!(
                "the copy that fills this sink has begun again in {origin}, so rows would be added \
                 twice; run `purlin connect delete FILE`, delete this pipeline's rows, and run it again"
            ))),
            None => Ok(()),
        }
    }
}

/// Fails at an event of a captured table, if its topic was empty when the pipeline began.
fn require_copy_start(reloads: &BTreeMap<String, Reload>, record: &Record) -> Result<(), Error> {
    let topic = record.origin.name();
    let was_empty = reloads.get(topic).is_some_and(|reload| reload.tables.is_empty());
    let Some(table) = table_of(record).filter(|_| was_empty) else { return Ok(()) };
    Err(Error::Fatal(format!(
        "topic {topic} had lost the first records of table {} when this pipeline began, so the sink \
         would lack rows; to get a new copy, run `purlin connect recopy NAME` for the pipeline that \
         captures it, and let that send the rows; then run `purlin connect delete FILE` for this \
         pipeline, and run it again; to take only the records that remain, set deleted_records = \
         \"skip\" in [source]",
        String::from_utf8_lossy(table)
    )))
}

/// What a record is to a sink that begins at a later copy.
enum Role {
    /// The record is dropped. The copy already includes its effect, or it has `SUPERSEDED_HEADER`,
    /// which says that its table is certain to be copied again.
    Obsolete,
    /// It is a row of the copy.
    Row,
    /// The source could not resume the copy and began it again. The record is the truncation that
    /// starts the new attempt.
    Restart,
    /// The reload does not affect the record.
    Other,
}

fn role(reloads: &BTreeMap<String, Reload>, record: &Record) -> Role {
    let Origin::Topic { topic, partition, offset } = &record.origin else { return Role::Other };
    let table = table_of(record).and_then(|table| str::from_utf8(table).ok());
    let copy_start = table.and_then(|table| reloads.get(&**topic)?.tables.get(table));
    let Some(CopyStart { copy, offsets }) = copy_start else { return Role::Other };
    let truncation = offsets.get(partition).map_or(-1, |truncation| truncation.0);
    if *offset < truncation {
        Role::Obsolete
    } else if *offset == truncation || copy.is_none() || copy_of(record) != copy.as_deref() {
        Role::Other
    } else if record.headers.iter().any(|header| header.key == SUPERSEDED_HEADER) {
        Role::Obsolete
    } else if is_raw_truncation_copy(record) && Repetition::of(&record.headers).is_some() {
        Role::Restart
    } else {
        Role::Row
    }
}

/// Returns a pipeline's reloads by topic, without those of topics that were created again.
pub(super) async fn load(
    cluster: &Arc<Cluster>,
    pipeline: &str,
) -> Result<BTreeMap<String, Reload>, Error> {
    let mut reloads = BTreeMap::new();
    for (key, json) in store::load(cluster, pipeline, View::Uncommitted).await?.positions {
        if let Some(topic) = key.strip_prefix(KEY_PREFIX)
            && let Ok(reload) = Reload::deserialize(&json)
            && cluster.topic(topic).is_some_and(|info| info.id.to_string() == reload.topic_id)
        {
            reloads.insert(topic.to_owned(), reload);
        }
    }
    Ok(reloads)
}
