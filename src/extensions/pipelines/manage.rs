//! The commands `purlin connect check`, `rewrite` and `delete`. They test a pipeline before it
//! runs, rewrite the data files of its sink, and delete its stored state. An *instance* is one
//! process that runs the pipeline. A *dead letter* is a bad record that goes to a topic of its own
//! instead of stopping the pipeline. A route is an `Import` from another system to a topic, an
//! `Export` from topics to another system, a `Copy` between topics, or a `Post` to an HTTP
//! endpoint.

use super::connector::{Context, Rewrite, Rewritten};
use super::error::{Error, shorten};
use super::names::TABLE_PLACEHOLDER;
use super::pipeline::{Pipeline, Route, TopicSink, TopicSource};
use super::record::Record;
use super::report::Status;
use super::retention::{Sources, TopicRetention};
use super::run::{self, sample, writer};
use super::steps::Steps;
use super::store::{self, Entry, STATE_TOPIC, View};
use super::webhook::Endpoint;
use super::{inspect, topics};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::ErrorCode;
use purlin_client_core::admin::NewTopic;
use purlin_client_core::{Admin, Cluster};
use purlin_records::schema_client::Registry;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The result of one test that `check` makes.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    /// `file`, `source`, `sink`, `schemas`, `dead_letter` or `state`.
    pub part: &'static str,
    /// Whether the test passed.
    pub ok: bool,
    /// What was found.
    pub message: String,
}

impl Finding {
    /// Returns the finding that the pipeline file is valid.
    pub fn valid(pipeline: &Pipeline) -> Self {
        let (source, sink) = pipeline.route.summaries();
        let steps = [
            (pipeline.schemas.decodes(), " -> decode"),
            (pipeline.transform.is_some(), " -> jq"),
            (pipeline.schemas.encodes(), " -> encode"),
        ];
        let steps: String = steps.iter().filter(|step| step.0).map(|step| step.1).collect();
        let message = format!("{}: {source}{steps} -> {sink}", pipeline.name);
        Self { part: "file", ok: true, message }
    }
}

/// What [`delete`] did.
#[derive(Debug, Clone, Serialize)]
pub struct Deleted {
    /// The pipeline.
    pub name: String,
    /// State outside the cluster that was removed.
    pub removed: Option<String>,
    /// State outside the cluster that remains, because removing it needs the pipeline file, which
    /// was not given.
    pub remaining: Option<String>,
}

/// Tests every part of a pipeline, and changes nothing.
pub async fn check(cluster: &Arc<Cluster>, pipeline: &Pipeline) -> Vec<Finding> {
    let mut context = run::context(pipeline);
    let mut findings = Vec::new();
    let mut add = |part, result: Result<Vec<String>, Error>| match result {
        Ok(lines) => {
            findings.extend(lines.into_iter().map(|message| Finding { part, ok: true, message }));
        }
        Err(error) => findings.push(Finding { part, ok: false, message: error.to_string() }),
    };
    let mut steps = Steps::open(pipeline, cluster).await;
    if let Route::Import(source, _) = &pipeline.route {
        let (sender, records) = mpsc::channel(1);
        let read = async move {
            source.check(&Context { preview: Some(sender), ..run::context(pipeline) }).await
        };
        let (read, dry_run_result) =
            tokio::join!(read, dry_run(steps.as_mut().ok(), records, context.has_dead_letters));
        add("source", read);
        add("source", dry_run_result);
    }
    for topic in pipeline.route.topics() {
        let found = cluster.require_topic(topic).await.map_err(Error::from);
        if found.is_ok() {
            add("source", run::expired::check(cluster, pipeline, topic).await.map(|()| Vec::new()));
        }
        add("source", found.map(|info| describe_existing_topic(topic, info.partitions.len())));
    }
    // The error is ignored, because an unreachable source has been reported above.
    let sources = Sources::load(cluster, pipeline).await.unwrap_or_default();
    match &pipeline.route {
        Route::Export(source, sink) => {
            context.registry =
                Some(steps.as_ref().map_or_else(|_| Registry::through(cluster), Steps::registry));
            if let (Some(_), Ok(steps)) = (sink.dialect(), &mut steps) {
                match sample::take(cluster, &pipeline.name, source, steps).await {
                    Ok(mut sample) => add("source", sample.move_good_to(&mut context.sample)),
                    Err(error) => add("source", Err(error)),
                }
            }
            // If the sink refuses the sample of records, it is checked again without the records
            // that a running pipeline would skip.
            let mut found = sink.check(&context).await;
            if matches!(found, Err(Error::Fatal(_)))
                && sink.applies_deletions()
                && let Ok(true) =
                    run::superseded::remove_from_sample(cluster, pipeline, &mut context.sample)
                        .await
            {
                found = sink.check(&context).await;
            }
            add("sink", found);
        }
        Route::Post(_, webhook) => add("sink", Endpoint::check(webhook).await),
        Route::Import(_, sink) if sink.topic.contains(TABLE_PLACEHOLDER) => {
            add("sink", Ok(vec![format!("topics {} are created as needed", sink.topic)]));
        }
        Route::Import(_, sink) | Route::Copy(_, sink) => {
            add("sink", check_topic(cluster, &sources.sink_topic(sink), |_| Ok(())).await);
            if let (Route::Copy(source, _), Ok(steps)) = (&pipeline.route, &mut steps) {
                let ages = check_not_expired_at_sink(
                    cluster,
                    &pipeline.name,
                    source,
                    &sources,
                    sink,
                    steps,
                )
                .await;
                add("sink", ages.map(|()| Vec::new()));
            }
        }
    }
    match steps {
        Ok(_) => add("schemas", pipeline.schemas.check().await),
        Err(error) => add("schemas", Err(error)),
    }
    if let Some(name) = &pipeline.dead_letter {
        let topic = sources.dead_letter_topic(name);
        add("dead_letter", check_topic(cluster, &topic, writer::check_dead_letter_topic).await);
    }
    add("state", check_topic(cluster, &store::new_topic(cluster), store::verify).await);
    findings
}

/// Passes the records that the source's check has read through the decode, transform and encode
/// `steps`, and fails at the first that would stop the pipeline. With a dead-letter topic, it
/// counts the bad records, and fails only if all are bad.
async fn dry_run(
    steps: Option<&mut Steps<'_>>,
    mut records: mpsc::Receiver<Vec<Record>>,
    has_dead_letters: bool,
) -> Result<Vec<String>, Error> {
    let Some(steps) = steps else { return Ok(Vec::new()) };
    let mut total = 0;
    let mut bad_count = 0;
    let mut first = None;
    while let Some(mut input) = records.recv().await.map(VecDeque::from) {
        total += input.len();
        while !input.is_empty() {
            for bad in
                steps.process(&mut input).await?.iter().filter(|record| record.fault.is_some())
            {
                if !has_dead_letters {
                    return Err(bad.to_error());
                }
                bad_count += 1;
                first.get_or_insert_with(|| (bad.origin.clone(), bad.fault.clone()));
            }
        }
    }
    let Some((origin, cause)) = first else { return Ok(Vec::new()) };
    let cause = shorten(&cause.unwrap_or_default());
    let line =
        format!("rows that become dead letters: {bad_count}; the first is {origin}: {cause}");
    if bad_count == total {
        Err(Error::Fatal(format!("no row is good; {line}")))
    } else {
        Ok(vec![line])
    }
}

/// Fails if the next records are so old that the sink's topic would delete them at once.
async fn check_not_expired_at_sink(
    cluster: &Arc<Cluster>,
    pipeline: &str,
    source: &TopicSource,
    sources: &Sources,
    sink: &TopicSink,
    steps: &mut Steps<'_>,
) -> Result<(), Error> {
    let target = topics::find(cluster, &sink.topic).await.ok().flatten();
    let Some(target) = target.filter(|_| !sink.accepts_expired) else { return Ok(()) };
    let target = TopicRetention::load(cluster, target).await?;
    if !sources.retain_longer_than(&target) {
        return Ok(());
    }
    let sample = sample::take(cluster, pipeline, source, steps).await?;
    let unread = sample.into_unread(cluster, pipeline).await?;
    let expired = sources.first_expired(&target, &unread, SystemClock.now().0);
    expired.map_or(Ok(()), |(_, error)| Err(error))
}

/// Tests an existing topic with `verify`, or else tests that the topic could be created.
async fn check_topic(
    cluster: &Arc<Cluster>,
    topic: &NewTopic,
    verify: fn(&topics::Topic) -> Result<(), Error>,
) -> Result<Vec<String>, Error> {
    if let Some(found) = topics::find(cluster, &topic.name).await? {
        return verify(&found).map(|()| describe_existing_topic(&topic.name, found.partitions));
    }
    Admin::new(cluster.clone()).create_topic(topic, true).await?;
    let configs = topic.configs.iter().filter(|_| topic.name != STATE_TOPIC);
    let configs = Vec::from_iter(configs.map(|(key, value)| format!("{key}={value}")));
    let with = if configs.is_empty() { "" } else { " with " };
    Ok(vec![format!("topic {} will be created{with}{}", topic.name, configs.join(", "))])
}

/// Returns the finding for a topic that exists.
fn describe_existing_topic(topic: &str, partitions: usize) -> Vec<String> {
    let plural = if partitions == 1 { "" } else { "s" };
    vec![format!("topic {topic} has {partitions} partition{plural}")]
}

fn require_stopped(name: &str, statuses: &[Status]) -> Result<(), Error> {
    let Some(alive) = statuses.iter().find(|status| status.state.is_alive()) else { return Ok(()) };
    Err(Error::Fatal(format!(
        "pipeline {name} is still running as instance {}; stop it first, or pass --force if it was killed",
        alive.instance
    )))
}

/// Rewrites the sink's data files that earlier releases wrote in a form that some readers refuse.
/// `force` skips the test for live instances.
pub async fn rewrite(
    cluster: &Arc<Cluster>,
    pipeline: &Pipeline,
    force: bool,
    request: Rewrite<'_>,
) -> Result<Rewritten, Error> {
    let Route::Export(_, sink) = &pipeline.route else { return Err(Rewrite::unsupported()) };
    if !force && let Some(described) = inspect::describe(cluster, &pipeline.name).await? {
        require_stopped(&pipeline.name, &described.statuses)?;
    }
    sink.rewrite(&run::context(pipeline), request).await
}

/// Removes a pipeline's stored state, and with its `file` also the state outside the cluster.
/// Returns `None` if neither is known. `force` skips the test for live instances.
pub async fn delete(
    cluster: &Arc<Cluster>,
    name: &str,
    file: Option<&Pipeline>,
    force: bool,
) -> Result<Option<Deleted>, Error> {
    let described = inspect::describe(cluster, name).await?;
    if described.is_none() && file.is_none() {
        return Ok(None);
    }
    let statuses = described.map(|description| description.statuses).unwrap_or_default();
    if !force {
        require_stopped(name, &statuses)?;
    }
    match Admin::new(cluster.clone()).delete_group(&store::client_name(name)).await {
        Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => {
            return Err(Error::Fatal(format!(
                "{error}; stop the pipeline's instances, and wait until the sessions of killed ones \
                 expire (45 s by default)"
            )));
        }
        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => return Err(error.into()),
        _ => {}
    }
    // The state outside the cluster is deleted first. If that fails, the cluster still has the
    // pipeline's entries, so `purlin connect list` still shows it.
    let (removed, remaining) = match file {
        Some(pipeline) => (delete_external(pipeline).await?, None),
        None => (None, statuses.first().and_then(|status| status.external_state.clone())),
    };
    if topics::find(cluster, STATE_TOPIC).await?.is_some() {
        delete_state_topic_entries(cluster, name).await?;
    }
    Ok(Some(Deleted { name: name.to_owned(), removed, remaining }))
}

/// Deletes the state that the source or sink keeps outside the cluster. Returns its description.
async fn delete_external(pipeline: &Pipeline) -> Result<Option<String>, Error> {
    let context = run::context(pipeline);
    match &pipeline.route {
        Route::Import(source, _) => source.delete(&context).await?,
        Route::Export(_, sink) => sink.delete(&context).await?,
        Route::Copy(..) | Route::Post(..) => {}
    }
    Ok(context.report.status().external_state)
}

/// Removes the pipeline's entries from the state topic. It uses the source's transactional id,
/// which fences an instance that is still running.
async fn delete_state_topic_entries(cluster: &Arc<Cluster>, name: &str) -> Result<(), Error> {
    let mut producer = writer::producer(cluster, store::client_name(name), 0, None).await?;
    let stored = store::load(cluster, name, View::Complete).await?;
    let positions = stored.positions.keys().map(|key| Entry::Position(key));
    let statuses = stored.statuses.keys().map(|instance| Entry::Status(instance));
    producer.begin().await?;
    for entry in positions.chain(statuses).chain([Entry::Owner]).collect::<Vec<_>>() {
        producer.send(store::remove(name, entry)).await?;
    }
    Ok(producer.commit().await?)
}
