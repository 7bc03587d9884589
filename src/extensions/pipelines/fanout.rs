//! Lets one pipeline write to many tables, by giving each source topic a sink of its own. The
//! runner, which drives the pipeline, sees them as a single sink.
//!
//! Each table stores the offsets of its topic with its rows, so the tables need not commit
//! together.
//!
//! An `Advance` moves the offset that a table stores for one partition.

use super::connector::{
    Advance, Bookmark, CommitInterval, Context, Parse, Partition, Reply, Rewrite, Rewritten, Sink,
    SinkConnector, StoredTopics, WriteError,
};
use super::error::Error;
use super::events::Dialect;
use super::names::TABLE_PLACEHOLDER;
use super::origin::Origin;
use super::record::Record;
use super::report::Report;
use super::settings::Settings;
use crate::limits::connect as limits;
use futures::future::{BoxFuture, try_join_all};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most tables of one pipeline that are opened at once.
const FANOUT_OPENS_MAX: usize = 8;
/// The most tables of one pipeline that commit at once. Each encodes its files during its commit.
const FANOUT_COMMITS_MAX: usize = 4;
/// A commit is forced once all tables together have this many bytes of uncommitted records.
const FANOUT_PENDING_BYTES_MAX: usize = 128 << 20;

/// The placeholder for a topic's whole name, whereas [`TABLE_PLACEHOLDER`] stands for the part
/// after its last dot.
const TOPIC_PLACEHOLDER: &str = "{topic}";

/// The settings that may have a placeholder. The first that is set names the table.
const TARGET_KEYS: [&str; 3] = ["url", "table", "location"];

/// The sinks' settings, by topic. There is at least one.
pub(super) struct Fanout(BTreeMap<String, TopicConnector>);

/// The parsed sink of one topic.
struct TopicConnector {
    connector: Box<dyn SinkConnector>,
    /// The gauges of this sink. The pipeline reports their sums over all sinks.
    report: Arc<Report>,
}

impl Fanout {
    /// Parses a sink for each topic. Returns `None` unless the table's name has a placeholder.
    pub(super) fn parse(
        settings: &Settings<'_>,
        topics: &[String],
        parse: Parse<dyn SinkConnector>,
    ) -> Result<Option<Self>, Error> {
        let named = TARGET_KEYS.into_iter().find_map(|key| Some((key, settings.peek(key)?)));
        let is_template = |text: &str| {
            [TABLE_PLACEHOLDER, TOPIC_PLACEHOLDER].iter().any(|mark| text.contains(mark))
        };
        let Some((key, _)) = named.filter(|(_, text)| is_template(text)) else {
            return Ok(None);
        };
        if topics.len() > limits::TOPICS_MAX {
            let cause =
                format!("names more than {} tables; split the pipeline", limits::TOPICS_MAX);
            return Err(settings.invalid(key, cause));
        }
        let mut connectors = BTreeMap::new();
        let mut names = BTreeMap::new();
        for topic in topics {
            // No two topics may get the same table or location. In a shared location, a catalog's
            // maintenance would take the files of other tables for orphans.
            for (key, text) in
                TARGET_KEYS.into_iter().filter_map(|key| Some((key, settings.peek(key)?)))
            {
                // Catalogs and file systems may ignore case.
                if let Some(other) =
                    names.insert((key, fill_placeholders(text, topic).to_lowercase()), topic)
                {
                    let target_kind = if key == "location" { "directory" } else { "table" };
                    let cause = format!(
                        "gives topics {other} and {topic} the same {target_kind}; write {TOPIC_PLACEHOLDER} for \
                         a topic's whole name, or use two pipelines"
                    );
                    return Err(settings.invalid(key, cause));
                }
            }
            let mut for_topic =
                settings.rewritten(&TARGET_KEYS, |text| fill_placeholders(text, topic));
            for_topic.string("type")?;
            let connector = parse(&mut for_topic)?;
            for_topic.finish()?;
            connectors.insert(topic.clone(), TopicConnector { connector, report: Arc::default() });
        }
        Ok(Some(Self(connectors)))
    }

    /// Returns the first connector. All have the same settings, apart from their table names.
    fn first(&self) -> &dyn SinkConnector {
        &*self.0.values().next().expect("invariant: a source has a topic").connector
    }

    /// Appends the number of other sinks to `first`, a text that describes the first sink.
    fn with_count_of_others(&self, first: String) -> String {
        match self.0.len() {
            1 => first,
            count => format!("{first} and {} more", count - 1),
        }
    }
}

/// Fills in the placeholders for `topic`. Its dots are replaced, because a dot would begin another
/// level of a catalog's namespace.
fn fill_placeholders(template: &str, topic: &str) -> String {
    let table = topic.rsplit('.').find(|part| !part.is_empty()).unwrap_or("_");
    template.replace(TABLE_PLACEHOLDER, table).replace(TOPIC_PLACEHOLDER, &topic.replace('.', "_"))
}

fn topic_of(record: &Record) -> &str {
    record.origin.name()
}

impl TopicConnector {
    /// Returns the pipeline's context, narrowed to `topic` and with this sink's own gauges.
    fn context(&self, topic: &str, pipeline_context: &Context) -> Context {
        let mut context = pipeline_context.clone();
        context.topics = vec![topic.to_owned()];
        context.report = self.report.clone();
        context.sample.retain(|record| topic_of(record) == topic);
        context
    }
}

/// Says which topic an error is about.
fn with_topic(topic: &str, error: Error) -> Error {
    match error {
        Error::Fatal(cause) => Error::Fatal(format!("topic {topic}: {cause}")),
        Error::Outage(cause) => Error::Outage(format!("topic {topic}: {cause}")),
        error => error,
    }
}

impl SinkConnector for Fanout {
    fn summary(&self) -> String {
        self.with_count_of_others(self.first().summary())
    }

    fn is_shared(&self) -> bool {
        self.first().is_shared()
    }

    fn commit_interval(&self) -> CommitInterval {
        self.first().commit_interval()
    }

    fn is_typed(&self) -> bool {
        self.first().is_typed()
    }

    fn is_keyed(&self) -> bool {
        self.first().is_keyed()
    }

    fn applies_deletions(&self) -> bool {
        self.first().applies_deletions()
    }

    fn dialect(&self) -> Option<Dialect> {
        self.first().dialect()
    }

    fn needs_described_key(&self) -> bool {
        self.first().needs_described_key()
    }

    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>> {
        Box::pin(async move {
            let mut lines = Vec::new();
            for (topic, topic_connector) in &self.0 {
                let findings =
                    topic_connector.connector.check(&topic_connector.context(topic, context)).await;
                lines.extend(findings.map_err(|error| with_topic(topic, error))?);
            }
            Ok(lines)
        })
    }

    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>> {
        Box::pin(async move {
            let mut open_sinks = Vec::new();
            for connectors in Vec::from_iter(&self.0).chunks(FANOUT_OPENS_MAX) {
                let opening = connectors.iter().map(|(topic, topic_connector)| {
                    OpenSink::open(topic, topic_connector, context)
                });
                open_sinks.extend(try_join_all(Vec::from_iter(opening)).await?);
            }
            let report = context.report.clone();
            let sinks = FanoutSink { open_sinks, report, bytes: 0, upkeep: Upkeep::default() };
            sinks.update_gauges();
            Ok(Box::new(sinks) as _)
        })
    }

    fn external_state(&self, context: &Context) -> Option<String> {
        self.first().external_state(context).map(|state| self.with_count_of_others(state))
    }

    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()> {
        Box::pin(async move {
            for (topic, topic_connector) in &self.0 {
                let deleted = topic_connector
                    .connector
                    .delete(&topic_connector.context(topic, context))
                    .await;
                deleted.map_err(|error| with_topic(topic, error))?;
            }
            Ok(())
        })
    }

    fn rewrite<'a>(&'a self, context: &'a Context, request: Rewrite<'a>) -> Reply<'a, Rewritten> {
        Box::pin(async move {
            let mut total = Rewritten::default();
            for (topic, topic_connector) in &self.0 {
                let context = topic_connector.context(topic, context);
                let progress = move |done: &Rewritten| (request.progress)(&total.plus(done));
                let for_topic = Rewrite { is_dry_run: request.is_dry_run, progress: &progress };
                let done = topic_connector.connector.rewrite(&context, for_topic).await;
                total = total.plus(&done.map_err(|error| with_topic(topic, error))?);
            }
            Ok(total)
        })
    }
}

/// The open sink of one topic.
struct OpenSink {
    topic: String,
    sink: Box<dyn Sink>,
    report: Arc<Report>,
    /// The offsets after the records that it has accepted since its last commit.
    advances: Vec<Advance>,
    /// Whether it has accepted its part of the current write. The flag stays set if a later sink
    /// refuses its part, and the runner may then repeat the whole write. This sink cannot undo its
    /// part, so it skips the repeat, which would duplicate its rows. It commits `advances`, and not
    /// the runner's offsets.
    has_accepted_write: bool,
}

impl OpenSink {
    async fn open(
        topic: &str,
        topic_connector: &TopicConnector,
        context: &Context,
    ) -> Result<Self, Error> {
        let sink = topic_connector.connector.open(&topic_connector.context(topic, context)).await;
        Ok(Self {
            topic: topic.to_owned(),
            sink: sink.map_err(|error| with_topic(topic, error))?,
            report: topic_connector.report.clone(),
            advances: Vec::new(),
            has_accepted_write: false,
        })
    }

    /// Writes the records at `indexes`. An error has indexes into `records` too.
    async fn write(
        &mut self,
        records: &[Record],
        indexes: &[usize],
        advances: Vec<Advance>,
    ) -> Result<(), WriteError> {
        if self.has_accepted_write || (indexes.is_empty() && advances == self.advances) {
            return Ok(());
        }
        let for_topic: Vec<Record> = indexes.iter().map(|index| records[*index].clone()).collect();
        match self.sink.write(&for_topic, &advances).await {
            Ok(()) => {
                self.advances = advances;
                self.has_accepted_write = true;
                Ok(())
            }
            Err(WriteError::Rejected(bad)) => Err(WriteError::Rejected(
                bad.into_iter().map(|(index, cause)| (indexes[index], cause)).collect(),
            )),
            Err(WriteError::Stopped(index, error)) => Err(match indexes.get(index) {
                Some(index) => WriteError::Stopped(*index, with_topic(&self.topic, error)),
                None => with_topic(&self.topic, error).into(),
            }),
            Err(WriteError::Failed(error)) => Err(with_topic(&self.topic, error).into()),
        }
    }

    async fn commit(&mut self) -> Result<(), Error> {
        let advances = std::mem::take(&mut self.advances);
        self.sink.commit(&advances).await.map_err(|error| with_topic(&self.topic, error))
    }
}

/// The open sinks of all topics, which the runner uses as one sink.
struct FanoutSink {
    /// Sorted by topic.
    open_sinks: Vec<OpenSink>,
    report: Arc<Report>,
    /// The bytes written to all sinks since the last commit. Each sink bounds only its own memory.
    bytes: usize,
    upkeep: Upkeep,
}

/// A round of table maintenance, in which each call of `Sink::upkeep` serves one of the sinks.
#[derive(Default)]
struct Upkeep {
    /// The indexes in `open_sinks` of the sinks that have more to do.
    waiting: std::collections::VecDeque<usize>,
    /// Whether this is the final round, before the pipeline exits.
    is_last: bool,
}

impl FanoutSink {
    fn sink_index(&self, topic: &str) -> usize {
        let sink_index =
            self.open_sinks.binary_search_by(|open_sink| open_sink.topic.as_str().cmp(topic));
        sink_index.expect("invariant: each source topic has a sink")
    }

    /// Sets the pipeline's gauges from those of all sinks.
    fn update_gauges(&self) {
        self.report.aggregate(self.open_sinks.iter().map(|open_sink| &*open_sink.report));
    }
}

impl Sink for FanoutSink {
    fn topics(&mut self) -> Reply<'_, StoredTopics> {
        Box::pin(async move {
            let mut topics = StoredTopics::new();
            for open_sink in &mut self.open_sinks {
                topics.extend(open_sink.sink.topics().await?);
            }
            Ok(topics)
        })
    }

    fn bookmark<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Bookmark>> {
        let sink_index = self.sink_index(&partition.topic);
        self.open_sinks[sink_index].sink.bookmark(partition)
    }

    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            let mut per_sink = vec![(Vec::new(), Vec::new()); self.open_sinks.len()];
            for (index, record) in records.iter().enumerate() {
                per_sink[self.sink_index(topic_of(record))].0.push(index);
            }
            for advance in advances {
                per_sink[self.sink_index(&advance.partition.topic)].1.push(advance.clone());
            }
            for (open_sink, (indexes, advances)) in std::iter::zip(&mut self.open_sinks, per_sink) {
                open_sink.write(records, &indexes, advances).await?;
            }
            self.open_sinks.iter_mut().for_each(|open_sink| open_sink.has_accepted_write = false);
            self.bytes += records.iter().map(Record::bytes).sum::<usize>();
            Ok(())
        })
    }

    fn has_passed(&self, record: &Record) -> bool {
        let Origin::Topic { topic, partition, offset } = &record.origin else { return false };
        let mut advances = self.open_sinks[self.sink_index(topic)].advances.iter();
        // If the topic was restored from a backup, several advances can have this partition index.
        // The first is that of the current topic, and the later ones are those of the topics that
        // it was restored from.
        advances
            .find(|advance| advance.partition.index == *partition)
            .is_some_and(|advance| *offset < advance.to.0)
    }

    fn wants_commit(&self) -> bool {
        self.bytes >= FANOUT_PENDING_BYTES_MAX
            || self.open_sinks.iter().any(|open_sink| open_sink.sink.wants_commit())
    }

    fn commit<'a>(&'a mut self, _advances: &'a [Advance]) -> Reply<'a, ()> {
        Box::pin(async move {
            let mut written = Vec::from_iter(&mut self.open_sinks);
            written.retain(|open_sink| !open_sink.advances.is_empty());
            for open_sinks in written.chunks_mut(FANOUT_COMMITS_MAX) {
                try_join_all(Vec::from_iter(
                    open_sinks.iter_mut().map(|open_sink| open_sink.commit()),
                ))
                .await?;
            }
            self.bytes = 0;
            self.update_gauges();
            Ok(())
        })
    }

    fn upkeep(&mut self, is_last: bool) -> Reply<'_, bool> {
        Box::pin(async move {
            if self.upkeep.waiting.is_empty() || self.upkeep.is_last != is_last {
                self.upkeep = Upkeep { waiting: (0..self.open_sinks.len()).collect(), is_last };
            }
            if let Some(sink_index) = self.upkeep.waiting.pop_front() {
                let OpenSink { sink, topic, .. } = &mut self.open_sinks[sink_index];
                if sink.upkeep(is_last).await.map_err(|error| with_topic(topic, error))? {
                    self.upkeep.waiting.push_back(sink_index);
                }
            }
            self.update_gauges();
            Ok(!self.upkeep.waiting.is_empty())
        })
    }
}
