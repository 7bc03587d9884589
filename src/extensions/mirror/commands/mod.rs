//! Authorises and serves the requests of `purlin mirror`.
//!
//! A mirror copies topics from a source cluster until a cut-over makes them writable here. A
//! planned cut-over is a promotion, and an unplanned one is a failover. The director is the
//! mirror's task on the controller. It creates topics and copies groups in periodic rounds, and
//! carries out promotions. A `Task` is the handle through which one mirror uses its node, and a
//! `Step` is a metadata command that changes a mirror. A *failback* turns a former source topic
//! into a copy of the topic that replaced it.

pub(crate) mod failback;
pub(crate) mod failover;
pub(crate) mod report;
pub(crate) mod sizes;

use super::api::{Command, ItemState, Lineage, Report, Request, Update};
use super::error::{Error, Result, fail};
use super::node::calls::{self, Call};
use super::node::{Node, Task, on_thread};
use super::records::verify;
use super::source::Source;
use super::sync::schemas;
use super::sync::topics::SourceTopics;
use super::{fence, readiness, site, status};
use crate::limits::{
    COMMAND_TIMEOUT, NAME_BYTES_MAX, ROUND_INTERVAL, SETTINGS_BYTES_MAX, STALL_TIMEOUT,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{Offset, PartitionId, TopicId};
use purlin_metadata::state::mirror::{Intake, Link, Mirror, NoteKind, Phase, Settings, Step};
use purlin_metadata::{Cause, Image, state};
use purlin_security::access::{Operation, Resource, Session, audit};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The most mirrors that a cluster may have. Each has a thread on the nodes that lead its
/// partitions.
const MIRRORS_MAX: usize = 32;

/// Serves one request. Both the request and the reply are JSON.
pub(crate) fn serve(
    node: &Arc<Node>,
    session: Arc<Session>,
    json: &[u8],
) -> BoxFuture<'static, Vec<u8>> {
    // The parser's error is discarded, because it could quote a secret.
    let node = Arc::clone(node);
    let request =
        (json.len() <= 4 * SETTINGS_BYTES_MAX).then(|| serde_json::from_slice(json).ok()).flatten();
    Box::pin(async move {
        let reply = authorise_and_run(&node, &session, request)
            .await
            .map_err(|(code, cause)| (code.to_i16(), cause));
        serde_json::to_vec(&reply).expect("invariant: plain data encodes")
    })
}

async fn authorise_and_run(
    node: &Arc<Node>,
    session: &Session,
    request: Option<Request>,
) -> Result<Value, (ErrorCode, String)> {
    let Request { mirror, command } = request.ok_or((
        ErrorCode::InvalidRequest,
        "the request is too large, or needs a later release".to_owned(),
    ))?;
    let (operation, change) = match &command {
        Command::List
        | Command::Describe
        | Command::Access
        | Command::AddedMemberships
        | Command::Lineages => (Operation::Describe, None),
        Command::Sync
        | Command::Verify(_)
        | Command::VerifyRecords(..)
        | Command::Readiness(_)
        | Command::Expected
        | Command::Create { dry_run: true, .. }
        | Command::Failback { dry_run: true, .. } => (Operation::Alter, None),
        Command::Create { .. } => (Operation::Alter, Some("CreateMirror")),
        Command::Update(_) | Command::Waive { .. } => (Operation::Alter, Some("UpdateMirror")),
        Command::Pause => (Operation::Alter, Some("PauseMirror")),
        Command::Resume => (Operation::Alter, Some("ResumeMirror")),
        Command::Delete => (Operation::Alter, Some("DeleteMirror")),
        Command::Promote(_) => (Operation::Alter, Some("PromoteMirror")),
        Command::Site(request) => (Operation::Alter, request.change()),
        Command::Failover(_) | Command::FailoverWith { .. } => {
            (Operation::Alter, Some("FailoverMirror"))
        }
        Command::Move { .. } => (Operation::Alter, Some("FenceMirrorSource")),
        Command::Failback { .. } => (Operation::Alter, Some("FailbackMirror")),
    };
    let image = node.image();
    if !node.host.config.access_policy().authorize(
        node.host.enforced(&image),
        session,
        operation,
        Resource::CLUSTER,
        change.unwrap_or("Mirror"),
    ) {
        return Err((
            ErrorCode::ClusterAuthorizationFailed,
            format!("{} needs {operation} on the cluster", session.principal),
        ));
    }
    let cause = if change.is_some() { Cause::user(session, None) } else { Cause::default() };
    let outcome = timeout(
        COMMAND_TIMEOUT,
        cause.scope(run(&Task::new(node, &mirror), command, change.is_some())),
    )
    .await
    .unwrap_or_else(|_| {
        fail("the command timed out, and may have taken effect; see purlin mirror list")
    });
    if let Some(request) = change {
        audit::attempted(
            session,
            None,
            request,
            &format!("mirror {mirror:.NAME_BYTES_MAX$}"),
            if outcome.is_ok() { "ok" } else { "failed" },
        );
    }
    outcome.map_err(|error| (ErrorCode::InvalidRequest, error.0))
}

/// Runs an authorised command. If it `changes_state`, this node's metadata is first brought up to
/// date.
async fn run(task: &Task, command: Command, changes_state: bool) -> Result<Value> {
    if changes_state {
        // An empty change of access rights only brings this node's metadata up to date.
        task.node
            .call_controller(async |controller| controller.alter_access(Vec::new()).await)
            .await?;
    } else if !task.name.is_empty() && task.mirror(&task.node.image()).is_err() {
        // This node catches up with the metadata, because another node may just have created the
        // mirror. If that fails, the command uses the metadata that this node has.
        drop(task.node.host.catch_up(ROUND_INTERVAL).await);
    }
    let image = task.node.image();
    let fences_source = match command {
        Command::FailoverWith { fences_source, .. } => Some(fences_source),
        _ => None,
    };
    let step = match command {
        Command::List => return Ok(json!(status::describe_all(&task.node).await)),
        Command::Describe => return Ok(json!(status::describe(task).await?)),
        Command::Lineages => {
            let lineage = |(id, link): (&TopicId, &Link)| {
                Some(Lineage {
                    topic: *id,
                    clusters: link.lineage.clone(),
                    is_mirrored: link.phase != Phase::Open,
                    refusal: image.state().read_only_reason(image.topic_by_id(*id)?.name.as_str()),
                    moved: link.moved.clone(),
                })
            };
            return Ok(json!(Vec::from_iter(image.state().mirrors().links().filter_map(lineage))));
        }
        Command::Sync => {
            task.mirror(&image)?;
            let controller = image.controller().unwrap_or(task.node.host.node);
            let problems = calls::call(task, controller, Call::Sync).await?;
            // This node catches up with the controller, because the client will next ask it about
            // the topics that the round has created.
            if controller != task.node.host.node {
                task.node.host.catch_up(STALL_TIMEOUT).await.map_err(Error)?;
            }
            return Ok(json!(problems));
        }
        Command::Access => {
            return task
                .mirror(&image)
                .map(|mirror| json!((&mirror.acls, &mirror.users, &mirror.group_configs)));
        }
        Command::AddedMemberships => {
            return Ok(json!(readiness::notes(task, NoteKind::AddedMemberships)));
        }
        Command::Expected => return expected_partition_counts(task, task.mirror(&image)?).await,
        Command::Verify(_) => return fail("this command line is too old; upgrade it"),
        Command::VerifyRecords(id, patterns) => {
            return Ok(json!(verify::poll_all(task, id, &patterns).await?));
        }
        Command::Readiness(requested) => {
            let mut scope = readiness::scope(task, requested.topics);
            scope.waivers.extend(requested.waivers);
            return Ok(json!(status::describe_within(task, &scope).await?.readiness));
        }
        Command::Waive { add, remove } => {
            return readiness::waive(task, add, remove).await.map(|()| Value::Null);
        }
        Command::Create { settings, dry_run } => {
            return with_source(task, settings, async move |task, source| {
                Ok(json!(create(task, &source, dry_run).await?))
            })
            .await;
        }
        Command::Failback { settings, cluster, forks, starts, dry_run } => {
            return with_source(task, settings, async move |task, source| {
                let source = source.require_cluster_id(&cluster)?;
                let split = site::Split { forks, starts };
                Ok(json!(Box::pin(failback::run(task, &source, &split, dry_run)).await?))
            })
            .await;
        }
        Command::Site(request) => return serve_site(task, request).await,
        Command::Move { topics, to } => return Ok(json!(set_moved(task, topics, to).await?)),
        Command::Update(update) => {
            Step::Configure(updated_settings(task, task.mirror(&image)?, update).await?)
        }
        Command::Pause => task.mirror(&image).map(|_| Step::Pause)?,
        Command::Resume => task.mirror(&image).map(|_| Step::Resume)?,
        Command::Delete => deletion_step(task, &image)?,
        Command::Promote(_) if task.mirror(&image)?.is_paused => {
            return fail("the mirror is paused; resume it first");
        }
        Command::Promote(_) if !task.topics_in(Phase::Returning).is_empty() => {
            return fail("the failback is not finished; see purlin mirror describe");
        }
        Command::Promote(patterns) => {
            check_all_matches_copied(task, task.mirror(&image)?, &patterns).await?;
            Step::Promote(matching_topic_ids(task, &task.node.image(), patterns)?)
        }
        Command::Failover(patterns) | Command::FailoverWith { patterns, .. } => {
            let topics = matching_topic_ids(task, &image, patterns.clone())?;
            failover::record_gaps(task, &patterns).await?;
            if topics.is_none() {
                schemas::prepare_release(task).await?;
            }
            fence::order(task, topics.as_deref(), fences_source).await?;
            // Each partition's progress is stored first, so that its last known lag can still be
            // shown after the copying has stopped.
            task.commit(status::gather(task).await.checkpoint()).await?;
            Step::Failover(topics)
        }
    };
    task.commit(step).await.map(|()| Value::Null)
}

/// Refuses a promotion whose patterns match a topic of the source that has no copy here. The
/// director, which carries out the promotion, could not notice such a topic, because it gets only
/// the ids of the existing copies, and not the patterns.
async fn check_all_matches_copied(task: &Task, mirror: &Mirror, patterns: &[String]) -> Result<()> {
    if patterns.is_empty() || mirror.intake == Intake::Closed {
        return Ok(());
    }
    let id = mirror.source.clone();
    let scope = readiness::scope(task, patterns.to_vec());
    let check = async move |task: &Task, source: Source| {
        let source_topics =
            Box::pin(SourceTopics::take(task, &source.require_cluster_id(&id)?)).await?;
        if !source_topics.gaps_for_missing_copies(&task.node.image()).is_empty() {
            calls::call(
                task,
                task.node.image().controller().unwrap_or(task.node.host.node),
                Call::Sync,
            )
            .await?;
        }
        let items =
            [source_topics.gaps_for_missing_copies(&task.node.image()), source_topics.items]
                .concat();
        readiness::require(task, &items, &scope, ItemState::LeftOut).map(|()| Value::Null)
    };
    let checked = with_source(task, mirror.settings.clone(), check).await;
    checked.map(drop).map_err(|Error(cause)| Error(format!("nothing was promoted: {cause}")))
}

/// Checks the settings, connects to the source with them, and runs `work` on its own thread.
async fn with_source(
    task: &Task,
    settings: Settings,
    work: impl AsyncFnOnce(&Task, Source) -> Result<Value> + Send + 'static,
) -> Result<Value> {
    check_settings(&settings)?;
    let _turn = task.node.jobs.acquire().await?;
    let thread_task = task.clone();
    on_thread(move || {
        async move { work(&thread_task, Source::connect_unverified(&settings).await?).await }
            .boxed_local()
    })
    .await?
}

/// Checks the size of the settings, the rate and the topic patterns.
fn check_settings(settings: &Settings) -> Result<()> {
    if state::codec::encoded_bytes(settings) > SETTINGS_BYTES_MAX {
        return fail(format!("the settings exceed {SETTINGS_BYTES_MAX} bytes"));
    }
    if settings.max_rate.is_some_and(|rate| rate < 1024) {
        return fail("the rate must be at least 1024 bytes a second");
    }
    settings.patterns.iter().try_for_each(|pattern| Ok(glob::Pattern::new(pattern).map(drop)?))
}

/// The partition count of each source topic that the mirror selects. It is empty once the mirror
/// takes on no more topics.
async fn expected_partition_counts(task: &Task, mirror: &Mirror) -> Result<Value> {
    let id = mirror.source.clone();
    let is_open = mirror.intake != Intake::Closed;
    with_source(task, mirror.settings.clone(), async move |task, source| {
        let topics =
            Box::pin(SourceTopics::take(task, &source.require_cluster_id(&id)?)).await?.selected;
        Ok(topics
            .into_iter()
            .filter(|_| is_open)
            .map(|(name, topic)| (name, topic.partitions.len()))
            .collect())
    })
    .await
}

/// Checks that a mirror with this name and source may be created, and returns the source's topics.
pub(super) async fn check_creation(task: &Task, source: &Source) -> Result<SourceTopics> {
    let name = &task.name;
    let image = task.node.image();
    if name.len() > NAME_BYTES_MAX || purlin_base::types::TopicName::new(name).is_err() {
        return fail(format!(
            "a mirror's name has 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-'"
        ));
    }
    if task.mirror(&image).is_ok() {
        return fail(format!("mirror '{name}' already exists"));
    }
    if image.state().mirrors().all().count() >= MIRRORS_MAX {
        return fail(format!("a cluster has at most {MIRRORS_MAX} mirrors"));
    }
    if source.id == image.cluster_id().to_string() {
        return fail("the source is this cluster itself");
    }
    let source_topics = Box::pin(SourceTopics::take(task, source)).await?;
    match &source_topics.cycle {
        Some(topic) => fail(format!(
            "this would be a cycle: the source's topic '{topic}' is a mirror of this cluster; choose others with --topic"
        )),
        None => Ok(source_topics),
    }
}

/// Creates the mirror in the metadata. Its settings and source id come from `source`, and its
/// remaining state from `inherited`. `step` wraps it in the metadata command to commit.
pub(super) async fn add(
    task: &Task,
    source: &Source,
    inherited: Mirror,
    step: impl FnOnce(Box<Mirror>) -> Step,
) -> Result<()> {
    let mirror = Mirror {
        settings: source.settings.clone(),
        source: source.id.clone(),
        created_at: task.now(),
        ..inherited
    };
    task.commit(step(Box::new(mirror))).await?;
    if task.mirror(&task.node.image())?.settings == source.settings {
        Ok(())
    } else {
        fail(format!("mirror '{}' already exists", task.name))
    }
}

async fn create(task: &Task, source: &Source, dry_run: bool) -> Result<Report> {
    let report =
        Box::pin(report::write(task, source, &check_creation(task, source).await?)).await?;
    if !dry_run {
        add(task, source, Mirror::default(), |mirror| Step::Create(mirror, Vec::new())).await?;
    }
    Ok(report)
}

/// Applies `update` to the mirror's settings, and checks the result. A new address or login must
/// reach the same source cluster.
async fn updated_settings(task: &Task, mirror: &Mirror, update: Update) -> Result<Settings> {
    let old = mirror.settings.clone();
    if update.from.as_ref().is_some_and(|from| *from != old.from)
        && update.login.is_none()
        && !old.login.0.is_empty()
    {
        return fail("the stored login is not sent to a new address; add --from-config");
    }
    let connects = update.from.is_some() || update.login.is_some();
    let new = Settings {
        from: update.from.unwrap_or(old.from),
        login: update.login.unwrap_or(old.login),
        patterns: update.patterns.unwrap_or(old.patterns),
        max_rate: update.max_rate.or(old.max_rate).filter(|rate| *rate > 0),
        without_access: update.without_access.unwrap_or(old.without_access),
        without_schemas: update.without_schemas.unwrap_or(old.without_schemas),
    };
    if connects {
        let id = mirror.source.clone();
        with_source(task, new.clone(), async move |_, source| {
            source.require_cluster_id(&id).map(|_| Value::Null)
        })
        .await?;
    }
    check_settings(&new).map(|()| new)
}

/// The step that deletes the mirror. On a former source, which has no such mirror, it lets the
/// moved topics accept writes again.
fn deletion_step(task: &Task, image: &Image) -> Result<Step> {
    let moved: Vec<_> = image
        .state()
        .mirrors()
        .links()
        .filter(|(_, link)| {
            link.moved.as_ref().is_some_and(|destination| destination.0 == task.name)
        })
        .map(|entry| *entry.0)
        .collect();
    match task.mirror(image) {
        Err(_) if !moved.is_empty() => Ok(Step::Move(moved, None)),
        Ok(mirror)
            if mirror.intake != Intake::Closed
                || mirror.holds_registry
                || image
                    .state()
                    .mirrored(&task.name)
                    .any(|mirrored| mirrored.1.phase != Phase::Open) =>
        {
            fail("the mirror is not cut over yet")
        }
        lookup => lookup.map(|_| Step::Delete),
    }
}

/// The mirror's topics that match the patterns, or `None`, which stands for all, if there is no
/// pattern. Fails if a pattern matches nothing.
fn matching_topic_ids(
    task: &Task,
    image: &Image,
    patterns: Vec<String>,
) -> Result<Option<Vec<TopicId>>> {
    task.mirror(image)?;
    let mut ids = Vec::new();
    for text in &patterns {
        let pattern = glob::Pattern::new(text)?;
        let before = ids.len();
        ids.extend(
            image
                .state()
                .mirrored(&task.name)
                .filter(|mirrored| pattern.matches(mirrored.0.name.as_str()))
                .map(|mirrored| mirrored.0.id),
        );
        if ids.len() == before {
            return fail(format!("mirror '{}' has no topic that matches '{text}'", task.name));
        }
    }
    Ok((!patterns.is_empty()).then_some(ids))
}

/// Makes the topics refuse writes, or accept them again if `to` is `None`. Returns their end
/// offsets.
async fn set_moved(
    task: &Task,
    ids: Vec<TopicId>,
    to: Option<String>,
) -> Result<BTreeMap<String, Vec<Offset>>> {
    if task.name.len().max(to.as_ref().map_or(0, String::len)) > NAME_BYTES_MAX {
        return fail("the name is too long");
    }
    task.commit(Step::Move(ids.clone(), to.clone())).await?;
    let image = task.node.image();
    for topic in ids.iter().filter_map(|id| image.topic_by_id(*id)) {
        if let Some((_, cluster)) =
            image.state().mirrors().link(topic.id).and_then(|link| link.moved.as_ref())
            && to.as_ref().is_some_and(|to| to != cluster)
        {
            return fail(format!("topic '{}' has already moved to cluster {cluster}", topic.name));
        }
    }
    settled_ends(task, &ids).await
}

/// The end offsets of the topics, once each leader has applied the current metadata and committed
/// its whole log.
pub(super) async fn settled_ends(
    task: &Task,
    ids: &[TopicId],
) -> Result<BTreeMap<String, Vec<Offset>>> {
    let deadline = Instant::now() + STALL_TIMEOUT;
    loop {
        let topics: Vec<_> =
            ids.iter().filter_map(|id| task.node.image().topic_by_id(*id).cloned()).collect();
        let ends = calls::ends(task, &topics, false).await;
        let by_topic: Result<_> = topics
            .iter()
            .map(|topic| {
                let topic_ends = topic.partitions().map(|(index, _)| {
                    ends.get(&PartitionId::new(topic.id, index))
                        .filter(|end| end.is_settled)
                        .map(|end| end.committed)
                        .ok_or_else(|| {
                            Error(format!(
                                "{}-{index} of the source waits for its replicas",
                                topic.name
                            ))
                        })
                });
                Ok((topic.name.to_string(), topic_ends.collect::<Result<_>>()?))
            })
            .collect();
        if by_topic.is_ok() || Instant::now() >= deadline {
            return by_topic;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Serves the requests that concern the other cluster of a failover or a failback: a preview of the
/// truncations, the sizes of records, and the fence that makes topics refuse writes.
async fn serve_site(task: &Task, request: site::Request) -> Result<Value> {
    match request {
        site::Request::Truncations(split) => Ok(json!(failback::preview(task, &split).await)),
        site::Request::Sizes(starts) => Ok(json!(sizes::request_sizes(task, &starts).await?)),
        site::Request::Fence { to, .. } if to.len().max(task.name.len()) > NAME_BYTES_MAX => {
            fail("the name is too long")
        }
        site::Request::Fence { topics, to } => {
            task.commit(Step::Fenced(topics, to)).await.map(|()| Value::Null)
        }
    }
}
