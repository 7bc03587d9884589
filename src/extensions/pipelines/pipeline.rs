//! Parses and validates the pipeline file: one source, an optional transform, and one sink. A
//! *keyed* sink is one that keeps one row for each key.
//!
//! A *dead letter* is a record that the pipeline cannot process, and writes to a separate topic.

use super::connector::{CommitInterval, Parse, SinkConnector, Sinks, SourceConnector};
use super::error::Error;
use super::fanout::Fanout;
use super::jq;
use super::names::{TABLE_PLACEHOLDER, check_name};
use super::registry;
use super::schemas::Schemas;
use super::settings::{self, Settings};
use super::store::STATE_TOPIC;
use super::webhook::Webhook;
use crate::limits::connect as limits;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::TopicName;
use purlin_base::types::idempotency::CLOCK_SLACK_MS;
use purlin_client_core::StartAt;
use purlin_records::time;
use std::path::Path;
use std::time::Duration;

/// The most bytes in a record's key, value and headers, unless `max_record_bytes` is set.
const RECORD_BYTES_DEFAULT: usize = 1024 * 1024;
/// The most consecutive dead letters that a keyed sink allows, unless `max_consecutive` is set.
const KEYED_CONSECUTIVE_DEAD_LETTERS_DEFAULT: u64 = 100;

/// A valid pipeline.
pub struct Pipeline {
    /// The pipeline's name, under which its state is stored.
    pub name: String,
    pub(super) route: Route,
    pub(super) transform: Option<jq::Program>,
    /// How records are decoded and encoded by registered schemas.
    pub(super) schemas: Schemas,
    /// The topic that receives the records which the pipeline cannot process.
    pub(super) dead_letter: Option<String>,
    /// The most consecutive records that may become dead letters before the pipeline stops.
    pub(super) consecutive_dead_letters_max: Option<u64>,
    pub(super) record_bytes_max: usize,
    pub(super) commit_interval: Duration,
}

/// Source and sink. At least one is a topic.
pub(super) enum Route {
    /// From another system to a topic.
    Import(Box<dyn SourceConnector>, TopicSink),
    /// From topics to a topic.
    Copy(TopicSource, TopicSink),
    /// From topics to another system.
    Export(TopicSource, Box<dyn SinkConnector>),
    /// From topics to an HTTP endpoint.
    Post(TopicSource, Box<Webhook>),
}

/// `[source]` with `type = "topic"`.
pub(super) struct TopicSource {
    pub(super) topics: Vec<String>,
    /// Whether to continue after records that were deleted before they were read.
    pub(super) skips_deleted: bool,
    /// Whether a sink continues at its stored offset without proof that the records before it are
    /// unchanged. A failover or a restore may have changed them.
    pub(super) trusts_offsets: bool,
    /// Where a new pipeline begins. `None` means the earliest offsets.
    pub(super) start: Option<Start>,
    /// What a keyed sink does about a key that occurs in several partitions.
    pub(super) moved_keys: MovedKeys,
    /// What to do with rows that a PostgreSQL source has written to the topic again, in a new
    /// snapshot. With `None`, the kind of sink decides.
    pub(super) repeated_rows: Option<RepeatedRows>,
    /// What to do with a row of a new snapshot if the PostgreSQL source cannot tell whether it has
    /// written that row to the topic before. With `None`, such a row stops a pipeline that skips
    /// repeated rows.
    pub(super) doubtful_rows: Option<RepeatedRows>,
}

/// Where a new pipeline begins.
pub(super) struct Start {
    /// The setting's text in the pipeline file.
    pub(super) setting: String,
    pub(super) at: StartAt,
}

/// What a keyed sink does if a key occurs in several partitions, and their order is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MovedKeys {
    /// The pipeline stops with an error.
    Stop,
    /// The sink orders the key's records by their timestamps.
    Continue,
    /// The sink does not look for such keys. If the partition count was increased, it only puts the
    /// records from before the increase first. The end offsets at the increase tell which those
    /// are.
    Ignore,
}

/// What becomes of the rows that the PostgreSQL source sends again after `ALTER TABLE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RepeatedRows {
    Skip,
    Write,
}

/// `[sink]` with `type = "topic"`.
pub(super) struct TopicSink {
    /// The topic's name. It may contain [`TABLE_PLACEHOLDER`], which stands for the source table.
    pub(super) topic: String,
    /// The partition count, if the topic has to be created.
    pub(super) partitions: Option<i32>,
    /// Whether to write records that the topic's retention will delete at once.
    pub(super) accepts_expired: bool,
}

/// One end of a pipeline: its source or its sink.
enum End<T, C: ?Sized> {
    Topic(T),
    Webhook(Box<Webhook>),
    /// Another system, which a connector reads or writes.
    Other(Box<C>),
}

/// Parses a topic or a webhook, which the pipeline handles itself, and not through a connector.
type ParseBuiltIn<T, C> = fn(&mut Settings<'_>) -> Result<End<T, C>, Error>;

const BUILT_IN_SOURCES: &[(&str, ParseBuiltIn<TopicSource, dyn SourceConnector>)] =
    &[("topic", |settings| parse_topic_source(settings).map(End::Topic))];

const BUILT_IN_SINKS: &[(&str, ParseBuiltIn<TopicSink, dyn SinkConnector>)] = &[
    ("topic", |settings| parse_topic_sink(settings).map(End::Topic)),
    ("http", |settings| Ok(End::Webhook(Box::new(Webhook::parse(settings)?)))),
];

impl Pipeline {
    /// Reads a pipeline file, with the secrets that it refers to. `sinks` has the additional sink
    /// types that other crates implement.
    pub fn load(path: &Path, sinks: Sinks) -> Result<Self, Error> {
        let file = path.display().to_string();
        let text = settings::read_text(path).map_err(|error| {
            Error::Settings(format!("cannot read the pipeline file {file}: {error}"))
        })?;
        Self::parse(&file, &text.replace("\r\n", "\n").replace('\r', "\n"), sinks)
    }

    fn parse(file: &str, text: &str, sinks: Sinks) -> Result<Self, Error> {
        let mut top = Settings::parse(file, text)?;
        let name = top.string("name")?;
        let record_bytes_max =
            top.integer("max_record_bytes", 1..=limits::RECORD_BYTES_MAX as u64)?;
        let commit_interval = top.duration("commit_interval")?;
        let source = top.section("source")?;
        let transform = top.section("transform")?;
        let sink = top.section("sink")?;
        let dead_letter = top.section("dead_letter")?;
        let decode = top.section("decode")?;
        let encode = top.section("encode")?;
        let schema_registry = top.section("schema_registry")?;
        top.finish()?;
        let name = name.ok_or_else(|| top.missing("name", "name = \"errors\", before [source]"))?;
        check_name(&name).map_err(|cause| top.invalid("name", cause))?;
        let mut source = source.ok_or_else(|| top.missing("source", "[source]"))?;
        let mut sink = sink.ok_or_else(|| top.missing("sink", "[sink]"))?;
        let route = parse_route(&mut source, &mut sink, sinks)?;
        let connector = if let Route::Export(_, sink) = &route { Some(&**sink) } else { None };
        if let Route::Export(from, to) = &route
            && to.is_keyed()
            && from.repeated_rows == Some(RepeatedRows::Skip)
        {
            let cause = "cannot be \"skip\" for a sink that keeps one row for each key";
            return Err(source.invalid("repeated_rows", cause));
        }
        let doubtful_rows = route.topic_source().and_then(|from| from.doubtful_rows);
        if doubtful_rows == Some(RepeatedRows::Skip) && !route.skips_repeats() {
            let cause = "cannot be \"skip\" for a pipeline that writes repeated rows";
            return Err(source.invalid("doubtful_rows", cause));
        }
        let CommitInterval { default, min, max } =
            connector.map_or(CommitInterval::SHORT, SinkConnector::commit_interval);
        let commit_interval = commit_interval.unwrap_or(default);
        if !(min.as_millis()..=max.as_millis()).contains(&commit_interval.as_millis()) {
            let cause = format!("must be from {}ms to {}ms", min.as_millis(), max.as_millis());
            return Err(top.invalid("commit_interval", cause));
        }
        if encode.is_some() && route.topic_sink().is_none() {
            return Err(top.invalid("encode", "needs a topic as the sink"));
        }
        if decode.is_some() && route.topics().is_empty() {
            return Err(top.invalid("decode", "needs a topic as the source"));
        }
        let is_typed = connector.is_some_and(SinkConnector::is_typed);
        let registers = matches!(&route, Route::Import(source, _) if source.registers_schemas());
        if registers && (transform.is_some() || encode.is_some()) {
            let cause = "describes the events as they are, so it cannot be used with [transform] or \
                         [encode]; transform them in the pipeline that reads the topic";
            return Err(source.invalid("schemas", cause));
        }
        let mut schemas = Schemas::parse(decode, encode, schema_registry, is_typed, registers)?;
        let csv = if let Route::Import(source, _) = &route { source.csv() } else { None };
        let transform = transform
            .map(|table| jq::Program::parse(table, schemas.encodes_key(), csv.is_some()))
            .transpose()?;
        let sets_value = transform.as_ref().is_some_and(jq::Program::sets_value);
        if connector.is_some_and(SinkConnector::needs_described_key)
            && (sets_value || !schemas.decodes_values())
        {
            return Err(sink.missing("key", "key = [\"id\"]"));
        }
        if let Some(csv) = csv {
            schemas.set_csv_input(csv, transform.as_ref());
        }
        let dead_letter = dead_letter.map(|table| parse_dead_letter(table, &route)).transpose()?;
        let (dead_letter, consecutive_dead_letters_max) = dead_letter.unzip();
        Ok(Self {
            name,
            schemas,
            transform,
            dead_letter,
            consecutive_dead_letters_max: consecutive_dead_letters_max.flatten(),
            route,
            record_bytes_max: record_bytes_max.map_or(RECORD_BYTES_DEFAULT, |bytes| bytes as usize),
            commit_interval,
        })
    }
}

impl Route {
    /// The source, if it is a topic.
    pub(super) fn topic_source(&self) -> Option<&TopicSource> {
        match self {
            Self::Import(..) => None,
            Self::Copy(source, _) | Self::Export(source, _) | Self::Post(source, _) => Some(source),
        }
    }

    /// The topics that are read.
    pub(super) fn topics(&self) -> &[String] {
        self.topic_source().map_or(&[], |source| &source.topics)
    }

    /// Whether the rows that the PostgreSQL source sends again are left out.
    pub(super) fn skips_repeats(&self) -> bool {
        let adds_rows = match self {
            Self::Import(..) | Self::Copy(..) => false,
            Self::Export(_, sink) => sink.dialect().is_some() && !sink.is_keyed(),
            Self::Post(..) => true,
        };
        let setting = self.topic_source().and_then(|source| source.repeated_rows);
        setting.map_or(adds_rows, |setting| setting == RepeatedRows::Skip)
    }

    /// The sink, if it is a topic.
    pub(super) fn topic_sink(&self) -> Option<&TopicSink> {
        match self {
            Self::Import(_, sink) | Self::Copy(_, sink) => Some(sink),
            Self::Export(..) | Self::Post(..) => None,
        }
    }

    /// Source and sink, in one line each.
    pub(super) fn summaries(&self) -> (String, String) {
        let topics = || format!("topic {}", self.topics().join(","));
        match self {
            Self::Import(source, sink) => (source.summary(), format!("topic {}", sink.topic)),
            Self::Copy(_, sink) => (topics(), format!("topic {}", sink.topic)),
            Self::Export(_, sink) => (topics(), sink.summary()),
            Self::Post(_, webhook) => (topics(), format!("http {}", webhook.origin())),
        }
    }
}

fn parse_route(
    source: &mut Settings<'_>,
    sink: &mut Settings<'_>,
    sinks: Sinks,
) -> Result<Route, Error> {
    let from = parse_end(source, registry::SOURCES, BUILT_IN_SOURCES)?;
    let table_sink = sinks.iter().find(|(name, _)| sink.peek("type") == Some(name));
    // A fan-out is a sink that writes to several tables.
    let fanout = match (&from, table_sink) {
        (End::Topic(from), Some((_, parse))) => Fanout::parse(sink, &from.topics, *parse)?,
        _ => None,
    };
    let to = match fanout {
        Some(fanout) => End::Other(Box::new(fanout) as _),
        None => parse_end(sink, &[registry::SINKS, sinks].concat(), BUILT_IN_SINKS)?,
    };
    if let End::Topic(to) = &to
        && to.topic.contains(TABLE_PLACEHOLDER)
        && source.string("type")?.is_some_and(|kind| kind == "file" || kind == "topic")
    {
        return Err(sink.invalid("topic", "has {table}, which needs a database as the source"));
    }
    match (from, to) {
        (End::Other(from), End::Topic(to)) => Ok(Route::Import(from, to)),
        (End::Topic(from), End::Other(to)) => Ok(Route::Export(from, to)),
        (End::Topic(from), End::Topic(to)) if from.topics.contains(&to.topic) => {
            Err(sink.invalid("topic", "is also the source, so records would loop for ever"))
        }
        (End::Topic(from), End::Topic(to)) => Ok(Route::Copy(from, to)),
        (End::Topic(from), End::Webhook(to)) => Ok(Route::Post(from, to)),
        _ => Err(sink.invalid(
            "type",
            "must be \"topic\" unless the source is one; use two pipelines with a topic between them",
        )),
    }
}

fn parse_end<T, C: ?Sized>(
    settings: &mut Settings<'_>,
    connectors: &[(&'static str, Parse<C>)],
    built_in: &[(&'static str, ParseBuiltIn<T, C>)],
) -> Result<End<T, C>, Error> {
    let names =
        built_in.iter().map(|(name, _)| *name).chain(connectors.iter().map(|(name, _)| *name));
    let types: Vec<(&str, usize)> = names.zip(0..).collect();
    let end = match settings.choice("type", &types)? {
        Some(index) if index < built_in.len() => built_in[index].1(settings)?,
        Some(index) => End::Other(connectors[index - built_in.len()].1(settings)?),
        None => return Err(settings.missing("type", "type = \"topic\"")),
    };
    settings.finish()?;
    Ok(end)
}

fn parse_topic_source(settings: &mut Settings<'_>) -> Result<TopicSource, Error> {
    let (key, mut topics) = match (settings.string("topic")?, settings.strings("topics")?) {
        (Some(topic), None) => ("topic", vec![topic]),
        (None, Some(topics)) => ("topics", topics),
        (None, None) => return Err(settings.missing("topic", "topic = \"logs\"")),
        (Some(_), Some(_)) => return Err(settings.invalid("topics", "cannot be used with `topic`")),
    };
    topics.iter().try_for_each(|topic| check_topic(settings, key, topic))?;
    topics.sort_dyn();
    topics.dedup();
    let skips_deleted = settings.choice("deleted_records", &[("stop", false), ("skip", true)])?;
    let trusts_offsets =
        settings.choice("unproven_offsets", &[("stop", false), ("continue", true)])?;
    let policies = [
        ("stop", MovedKeys::Stop),
        ("continue", MovedKeys::Continue),
        ("ignore", MovedKeys::Ignore),
    ];
    let repeats = [("skip", RepeatedRows::Skip), ("write", RepeatedRows::Write)];
    Ok(TopicSource {
        topics,
        skips_deleted: skips_deleted.unwrap_or(false),
        trusts_offsets: trusts_offsets.unwrap_or(false),
        start: parse_start(settings)?,
        moved_keys: settings.choice("moved_keys", &policies)?.unwrap_or(MovedKeys::Stop),
        repeated_rows: settings.choice("repeated_rows", &repeats)?,
        doubtful_rows: settings.choice("doubtful_rows", &repeats)?,
    })
}

fn parse_start(settings: &mut Settings<'_>) -> Result<Option<Start>, Error> {
    let Some(setting) = settings.string("start")? else { return Ok(None) };
    let now = SystemClock.now();
    let at = match (&*setting, time::timestamp(setting.trim_start_matches('@'), now)) {
        ("earliest", _) => return Ok(None),
        ("latest", _) => StartAt::Latest,
        (_, Ok(time)) if time.0 > now.0.saturating_add(CLOCK_SLACK_MS) => {
            return Err(
                settings.invalid("start", "is in the future; use \"latest\", or an earlier time")
            );
        }
        (_, Ok(time)) => match time::unit_mistaken_for_ms(time.0) {
            Some((unit, ms)) => {
                let cause =
                    format!("looks like {unit}; write milliseconds, as in \"{ms}\", or a date");
                return Err(settings.invalid("start", cause));
            }
            None => StartAt::Timestamp(time),
        },
        (_, Err(_)) => {
            let cause = "must be \"earliest\", \"latest\", a time such as \"2026-03-01T12:00:00Z\", or a \
                         span before the first run such as \"-90m\"";
            return Err(settings.invalid("start", cause));
        }
    };
    Ok(Some(Start { setting, at }))
}

fn parse_topic_sink(settings: &mut Settings<'_>) -> Result<TopicSink, Error> {
    let topic = settings.string("topic")?;
    let topic = topic.ok_or_else(|| settings.missing("topic", "topic = \"logs\""))?;
    check_topic(settings, "topic", &topic.replace(TABLE_PLACEHOLDER, "t"))?;
    let partitions = settings.integer("partitions", 1..=i32::MAX as u64)?;
    let accepts_expired =
        settings.choice("expired_records", &[("stop", false), ("write", true)])?;
    Ok(TopicSink {
        topic,
        partitions: partitions.map(|count| count as i32),
        accepts_expired: accepts_expired.unwrap_or(false),
    })
}

/// Returns the topic, and the most dead letters in a row.
fn parse_dead_letter(
    mut settings: Settings<'_>,
    route: &Route,
) -> Result<(String, Option<u64>), Error> {
    let topic = settings.string("topic")?;
    let run_max = settings.integer("max_consecutive", 1..=i64::MAX as u64)?;
    settings.finish()?;
    let topic = topic.ok_or_else(|| settings.missing("topic", "topic = \"rejected\""))?;
    check_topic(&settings, "topic", &topic)?;
    if route.topics().contains(&topic) || route.topic_sink().is_some_and(|to| to.topic == topic) {
        return Err(settings.invalid("topic", "must differ from the source and the sink"));
    }
    // A keyed sink has a limit by default, because its table would differ more from the source with
    // each skipped change.
    let is_keyed = matches!(route, Route::Export(_, sink) if sink.is_keyed());
    Ok((topic, run_max.or(is_keyed.then_some(KEYED_CONSECUTIVE_DEAD_LETTERS_DEFAULT))))
}

fn check_topic(settings: &Settings<'_>, key: &str, topic: &str) -> Result<(), Error> {
    match TopicName::new(topic) {
        Ok(_) if topic == STATE_TOPIC => Err(settings.invalid(key, "is reserved for stored state")),
        Ok(_) => Ok(()),
        Err(error) => Err(settings.invalid(key, format!("is not a topic name: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutations;

    #[test]
    fn a_mutated_file_is_valid_or_has_an_error_with_its_name_and_without_its_password() {
        let samples = [
            "name = 'a'\ncommit_interval = '2s'\nmax_record_bytes = 100\n[source]\ntype = 'file'\n\
             paths = ['l/[ab]*.log']\n[sink]\ntype = 'topic'\ntopic = 't'\npartitions = 3\n",
            "name = 'b'\n[source]\ntype = 'topic'\ntopics = ['t', 'u']\n[sink]\ntype = 'postgres'\n\
             url = 'postgres://u:hunter2@h:1/d%41?sslmode=disable'\ntable = 'public.\"T\"'\n\
             [dead_letter]\ntopic = 'bad'\n",
            "name = 'c'\n[source]\ntype = 'postgres'\nurl = 'postgres://u@h/d'\n\
             password = 'hunter2'\ntables = ['a', 'b']\n[sink]\ntype = 'topic'\ntopic = 'x.{table}'\n",
            "name = 'd'\n[source]\ntype = 'topic'\ntopic = 't'\n[sink]\ntype = 'topic'\ntopic = 'u'\n\
             [decode]\nkey = true\n[encode]\nsubject = 's'\nversion = 2\n[schema_registry]\n\
             url = 'http://h:1/p'\nuser_info = 'u:hunter2'\n",
            "name = 'e'\n[source]\ntype = 'topic'\ntopic = 't'\n[sink]\ntype = 'http'\n\
             url = 'https://h:1/hunter2'\nsecret = 'whsec_hunter2AAAAAAAAAAAAAAAAAAAAAAAAA'\n\
             headers = { a = 'hunter2' }\ntimeout = '3s'\nattempts = 2\n",
        ];
        for sample in samples {
            assert_eq!(Pipeline::parse("p.toml", sample, &[]).err(), None);
        }
        for data in mutations::of(&samples, 10_000) {
            let text = String::from_utf8_lossy(&data);
            if let Err(error) = Pipeline::parse("p.toml", &text, &[]) {
                let error = error.to_string();
                assert!(
                    error.starts_with("p.toml") && !error.contains("hunter2"),
                    "{error}\n{text}"
                );
            }
        }
    }
}
