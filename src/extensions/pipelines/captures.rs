//! Records which pipelines have *captured* which PostgreSQL tables, that is, written their change
//! events to a topic. Also reads the requests for a new *copy*, which is a snapshot of all rows of
//! a table.
//!
//! A topic no longer shows who wrote to it once its records have expired, so a *note* is stored for
//! each capture. Notes outlast `purlin connect delete`, because a sink keeps the rows of a deleted
//! capture, and its successor must replace them. Notes and requests are stored as *positions*, the
//! key-value entries in which a source keeps its progress.

use super::error::Error;
use super::names::{TABLE_PLACEHOLDER, topic_part};
use super::positions::Positions;
use super::store::{self, Entry, View};
use super::topics;
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use purlin_client_core::consumer::{Isolation, OffsetQuery, list_offsets};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The notes are stored as the positions `TOPIC/PIPELINE/TABLE` of a pipeline with this name, which
/// no real pipeline can have.
const NOTES_PIPELINE: &str = "_captures";

/// The prefix of a position that asks a source for a new copy. A table's name or [`ALL_TABLES`]
/// follows it.
pub(super) const REQUEST_PREFIX: &str = "recopy/";
/// Stands for every table in a request for a new copy.
pub(super) const ALL_TABLES: &str = "*";

/// How often a running source looks whether one of its topics was created again.
const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The key of a [`Note`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Capture {
    pub(super) topic: String,
    pub(super) pipeline: String,
    /// The table's name, as `schema.table`.
    pub(super) table: String,
}

/// What is stored about one capture.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    /// A random name that identifies the source, and changes when the source starts anew.
    generation: String,
    /// The id that the topic had when the note was written, if it was known.
    topic_id: Option<String>,
    /// False once the pipeline has run without the table, or with another topic.
    is_current: bool,
}

/// Says who has written a table's events to its topic, before a source starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CaptureHistory {
    /// The topic has had only this source's events of the table, or no events at all.
    SameSource,
    /// This source's events went to another topic, or to one that was deleted.
    OtherTopic,
    /// The topic has had the events of a deleted pipeline. `is_topic_deleted` is true if the topic
    /// was deleted too.
    Predecessor { is_topic_deleted: bool },
    /// This other pipeline writes the same table to the topic.
    CompetingWriter(String),
}

/// One source's access to the notes.
#[derive(Debug, Clone)]
pub(crate) struct Captures {
    cluster: Arc<Cluster>,
    pipeline: String,
    /// The sink's topic as the pipeline file names it, possibly with a placeholder for the table.
    topic: String,
}

impl Captures {
    pub(super) fn new(cluster: &Arc<Cluster>, pipeline: &str, topic: &str) -> Self {
        Self { cluster: cluster.clone(), pipeline: pipeline.to_owned(), topic: topic.to_owned() }
    }

    /// The key of this pipeline's note for `table`.
    fn capture_of(&self, table: &str) -> Capture {
        Capture {
            topic: self.topic.replace(TABLE_PLACEHOLDER, &topic_part(table)),
            pipeline: self.pipeline.clone(),
            table: table.to_owned(),
        }
    }

    /// Returns the history of each of the `tables`, for the source with this `generation`.
    pub(super) async fn histories(
        &self,
        tables: &[String],
        generation: &str,
    ) -> Result<Vec<CaptureHistory>, Error> {
        let notes = load_notes(&self.cluster).await?;
        let mut histories = Vec::new();
        for table in tables {
            histories.push(self.history(&notes, &self.capture_of(table), generation).await?);
        }
        Ok(histories)
    }

    /// Finds out from `notes` whose events the topic of `target` has received.
    async fn history(
        &self,
        notes: &BTreeMap<Capture, Note>,
        target: &Capture,
        generation: &str,
    ) -> Result<CaptureHistory, Error> {
        let mut history = CaptureHistory::SameSource;
        let of_table =
            Vec::from_iter(notes.iter().filter(|(other, _)| other.table == target.table));
        for &(capture, note) in &of_table {
            if capture.pipeline == target.pipeline
                && note.generation == generation
                && note.is_current
            {
                let is_intact =
                    capture == target && !self.is_topic_deleted(&target.topic, note).await?;
                return Ok(if is_intact {
                    CaptureHistory::SameSource
                } else {
                    CaptureHistory::OtherTopic
                });
            }
        }
        for (capture, note) in of_table.into_iter().filter(|(other, _)| other.topic == target.topic)
        {
            if capture != target
                && note.is_current
                && pipeline_exists(&self.cluster, &capture.pipeline).await?
            {
                return Ok(CaptureHistory::CompetingWriter(capture.pipeline.clone()));
            }
            if history != (CaptureHistory::Predecessor { is_topic_deleted: false }) {
                history = CaptureHistory::Predecessor {
                    is_topic_deleted: self.is_topic_deleted(&target.topic, note).await?,
                };
            }
        }
        Ok(history)
    }

    /// Whether the topic in `note` was deleted, so that its records are lost. A topic that was
    /// restored has a new id too, but does not count, because it still has the records.
    async fn is_topic_deleted(&self, topic: &str, note: &Note) -> Result<bool, Error> {
        let info = match self.cluster.require_topic(topic).await {
            Err(purlin_client_core::Error::UnknownTopic { .. }) => {
                return Ok(note.topic_id.is_some());
            }
            info => info?,
        };
        let Some(noted_id) = note.topic_id.as_ref().filter(|id| **id != info.id.to_string()) else {
            return Ok(false);
        };
        // The id has changed, so the topic was either restored or recreated. It was recreated if
        // its ancestors, the topics that it was restored from, are known and lack the noted id.
        // This is tested before the topic's emptiness, because a running source also writes records
        // to a recreated topic.
        if let Some(ancestors) = topics::ancestors(&self.cluster, topic).await?
            && !ancestors.iter().any(|ancestor| ancestor.id.to_string() == *noted_id)
        {
            return Ok(true);
        }
        let indexes = Vec::from_iter(0..info.partitions.len() as i32);
        let isolation = Isolation::ReadUncommitted;
        let ends =
            list_offsets(&self.cluster, topic, &indexes, OffsetQuery::Latest, isolation).await?;
        Ok(ends.values().all(|end| *end == Offset::ZERO))
    }

    /// Notes that the source with this `generation` now captures exactly these `tables`.
    pub(super) async fn note(&self, tables: &[String], generation: &str) -> Result<(), Error> {
        let mut stored = load_notes(&self.cluster).await?;
        stored.retain(|capture, _| capture.pipeline == self.pipeline);
        let mut notes = stored.clone();
        notes.values_mut().for_each(|note| note.is_current = false);
        for capture in tables.iter().map(|table| self.capture_of(table)) {
            let topic_id = self.cluster.topic(&capture.topic).map(|info| info.id.to_string());
            // The stored id is kept if the present one is unknown, as when the source stops before
            // it has opened the topic.
            let topic_id = topic_id.or_else(|| stored.get(&capture)?.topic_id.clone());
            let note = Note { generation: generation.to_owned(), topic_id, is_current: true };
            notes.insert(capture, note);
        }
        notes.retain(|capture, note| stored.get(capture) != Some(note));
        let records = notes.iter().map(|(Capture { topic, pipeline, table }, note)| {
            store::set(
                NOTES_PIPELINE,
                Entry::Position(&format!("{topic}/{pipeline}/{table}")),
                note,
            )
        });
        let records = Vec::from_iter(records);
        store::write(&self.cluster, records).await
    }

    /// Waits until the pipeline is asked for a new copy.
    pub(super) async fn await_request(&self) -> Result<(), Error> {
        store::await_position(&self.cluster, &self.pipeline, REQUEST_PREFIX).await
    }

    /// Waits until the topic of one of the `tables` has another id, and returns its name.
    pub(super) async fn await_new_topic(&self, tables: &[String]) -> String {
        let mut topic_ids = BTreeMap::new();
        for table in tables {
            let topic = self.capture_of(table).topic;
            if let Some(info) = self.cluster.topic(&topic) {
                topic_ids.insert(topic, info.id);
            }
        }
        let names: Vec<&str> = topic_ids.keys().map(String::as_str).collect();
        loop {
            tokio::time::sleep(TOPIC_CHECK_INTERVAL).await;
            // The error is ignored, because the pipeline notices an outage of the cluster when it
            // produces its records.
            let _ = self.cluster.refresh(Some(names.as_slice())).await;
            for (topic, id) in &topic_ids {
                if self.cluster.topic(topic).is_some_and(|info| info.id != *id) {
                    return topic.clone();
                }
            }
        }
    }
}

/// Reads the notes of all pipelines.
async fn load_notes(cluster: &Arc<Cluster>) -> Result<BTreeMap<Capture, Note>, Error> {
    let mut notes = BTreeMap::new();
    for (key, json) in store::load(cluster, NOTES_PIPELINE, View::Uncommitted).await?.positions {
        let mut parts = key.splitn(3, '/').map(str::to_owned);
        if let (Some(topic), Some(pipeline), Some(table)) =
            (parts.next(), parts.next(), parts.next())
            && let Ok(note) = Note::deserialize(&json)
        {
            notes.insert(Capture { topic, pipeline, table }, note);
        }
    }
    Ok(notes)
}

/// Whether the pipeline exists, which is so if it has stored positions.
async fn pipeline_exists(cluster: &Arc<Cluster>, pipeline: &str) -> Result<bool, Error> {
    Ok(!store::load(cluster, pipeline, View::Uncommitted).await?.positions.is_empty())
}

/// Returns the tables that existing pipelines capture in `topic`.
pub(super) async fn current_captures_in_topic(
    cluster: &Arc<Cluster>,
    topic: &str,
) -> Result<Vec<Capture>, Error> {
    let mut current = Vec::new();
    let mut existing = BTreeMap::new();
    for (capture, note) in load_notes(cluster).await? {
        if capture.topic != topic || !note.is_current {
            continue;
        }
        if !existing.contains_key(&capture.pipeline) {
            existing.insert(
                capture.pipeline.clone(),
                pipeline_exists(cluster, &capture.pipeline).await?,
            );
        }
        if existing[&capture.pipeline] {
            current.push(capture);
        }
    }
    Ok(current)
}

/// The requests for new copies among a source's positions.
pub(super) struct RecopyRequests(BTreeSet<String>);

impl RecopyRequests {
    pub(super) fn among(positions: &Positions) -> Self {
        let mut tables = BTreeSet::new();
        let keys = positions.keys().filter_map(|key| key.strip_prefix(REQUEST_PREFIX));
        tables.extend(keys.map(str::to_owned));
        Self(tables)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_for_all(&self) -> bool {
        self.0.contains(ALL_TABLES)
    }

    pub(super) fn is_for(&self, table: &str) -> bool {
        self.is_for_all() || self.0.contains(table)
    }

    /// Removes the requests, and returns their keys among the positions.
    pub(super) fn take_keys(&mut self) -> impl Iterator<Item = String> + use<> {
        std::mem::take(&mut self.0).into_iter().map(|table| format!("{REQUEST_PREFIX}{table}"))
    }
}
