//! Leaves out repeated rows, for a sink that would add them a second time.
//!
//! A PostgreSQL source may *copy* a table again, which sends all its rows to the topic once more. A
//! header marks each such row as a certain repeat, or as a *doubtful* one if the source cannot tell
//! whether the topic has ever received the row.

use super::columns::Repetition;
use super::error::Error;
use super::events::is_truncation_copy;
use super::origin::Origin;
use super::pipeline::{Pipeline, RepeatedRows};
use super::record::Record;
use super::store::{self, View};
use super::topics;
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A topic's end offsets when a pipeline began. They are stored only if the topic's oldest records
/// had already been deleted. A repeated row below these offsets is then unsafe to skip, because the
/// sink may never have received the deleted original.
#[derive(Serialize, Deserialize)]
pub(super) struct Backlog {
    pub(super) topic_id: String,
    /// The end offset of each partition.
    pub(super) ends: Vec<Offset>,
}

impl Backlog {
    /// Returns the backlog's key among the pipeline's positions.
    pub(super) fn key(topic: &str) -> String {
        format!("backlog/{topic}")
    }
}

/// The step that removes repeated rows from a pipeline's output.
pub(super) struct RepeatFilter {
    cluster: Arc<Cluster>,
    pipeline: String,
    /// Whether the pipeline file sets `repeated_rows`.
    is_requested: bool,
    /// The setting `doubtful_rows`. Without it, a doubtful row stops the pipeline.
    doubtful_rows: Option<RepeatedRows>,
    /// The topics in which repeated rows were seen. Each has the offsets, by partition, from which
    /// such rows are safe to skip.
    checked: Vec<(Arc<str>, Vec<Offset>)>,
}

impl RepeatFilter {
    /// Returns `None` if the pipeline's sink is to get repeated rows.
    pub(super) fn of(pipeline: &Pipeline, cluster: &Arc<Cluster>) -> Option<Self> {
        let source = pipeline.route.topic_source().filter(|_| pipeline.route.skips_repeats())?;
        Some(Self {
            cluster: cluster.clone(),
            pipeline: pipeline.name.clone(),
            is_requested: source.repeated_rows.is_some(),
            doubtful_rows: source.doubtful_rows,
            checked: Vec::new(),
        })
    }

    /// Whether the filter needs the pipeline's [`Backlog`] to tell which rows are safe to skip. It
    /// does not if the pipeline file sets `repeated_rows`.
    pub(super) fn needs_backlog(&self) -> bool {
        !self.is_requested
    }

    /// Removes the repeated rows from `records`. Fails if the sink may lack one of those rows, and
    /// the pipeline file does not say what to do.
    pub(super) async fn remove_from(&mut self, records: &mut Vec<Record>) -> Result<(), Error> {
        let doubtful_rows = self.doubtful_rows;
        let repetition = |record: &Record| {
            let is_written = doubtful_rows == Some(RepeatedRows::Write);
            Repetition::of(&record.headers)
                .filter(|repetition| *repetition == Repetition::Certain || !is_written)
        };
        // A repeated truncation is dropped without the checks below, because it carries no row that
        // the sink could lack.
        records.retain(|record| repetition(record).is_none() || !is_truncation_copy(record));
        for record in records.iter() {
            let Some(repetition) = repetition(record) else { continue };
            let Origin::Topic { topic, partition, offset } = &record.origin else { continue };
            if repetition == Repetition::Doubtful && doubtful_rows.is_none() {
                return Err(Error::Fatal(format!(
                    "the source has copied a table again, and cannot tell whether it has \
                     sent the row in {} before; set doubtful_rows = \"write\" in [source] to get such rows, \
                     perhaps twice, or doubtful_rows = \"skip\" to leave them out",
                    record.origin
                )));
            }
            let known = self.checked.iter().position(|(name, _)| name == topic);
            let index = known.unwrap_or(self.checked.len());
            if known.is_none() {
                self.checked.push((topic.clone(), Box::pin(self.check(topic)).await?));
            }
            if self.checked[index].1.get(*partition as usize).is_some_and(|end| *offset < end.0) {
                return Err(Error::Fatal(format!(
                    "the source has sent all rows of a table again, and the first records of topic \
                     {topic} were gone before this pipeline began; set repeated_rows = \"write\" in \
                     [source] to get those rows, or repeated_rows = \"skip\" to get only the changes"
                )));
            }
            if known.is_none() {
                purlin_base::warn!(
                    "leaving out the rows that topic {topic} repeats in a new copy; a pipeline that \
                     needs them must set repeated_rows = \"write\" in [source]"
                );
            }
        }
        if !self.checked.is_empty() {
            records.retain(|record| repetition(record).is_none());
        }
        Ok(())
    }

    /// Fails if compaction may have removed the original events of the repeated rows. Returns the
    /// offset in each partition from which repeated rows are safe to skip.
    async fn check(&self, topic: &str) -> Result<Vec<Offset>, Error> {
        if self.is_requested {
            return Ok(Vec::new());
        }
        let reason = match topics::find(&self.cluster, topic).await? {
            Some(info) if info.is_compacted => {
                format!("in the compacted topic {topic} they replace earlier events")
            }
            Some(info) if info.expires.is_none() => format!(
                "they replace earlier events if topic {topic} is compacted, which needs DescribeConfigs to tell"
            ),
            _ => return self.backlog(topic).await,
        };
        Err(Error::Fatal(format!(
            "the source has sent all rows of a table again, and {reason}; set repeated_rows = \"skip\" \
             in [source] if this pipeline has read those events, and otherwise repeated_rows = \"write\""
        )))
    }

    /// The end offsets of the stored `Backlog` of `topic`, or none if it has no backlog.
    async fn backlog(&self, topic: &str) -> Result<Vec<Offset>, Error> {
        // The state topic may not exist yet, because `connect check` can precede the first run.
        if topics::find(&self.cluster, store::STATE_TOPIC).await?.is_none() {
            return Ok(Vec::new());
        }
        let topic_id = self.cluster.require_topic(topic).await?.id.to_string();
        let positions = store::load(&self.cluster, &self.pipeline, View::Complete).await?.positions;
        let stored =
            positions.get(&Backlog::key(topic)).and_then(|json| Backlog::deserialize(json).ok());
        Ok(stored
            .filter(|backlog| backlog.topic_id == topic_id)
            .map(|backlog| backlog.ends)
            .unwrap_or_default())
    }
}
