//! Fences a mirror's source after a failover: when the lost cluster returns, its topics are made to
//! refuse writes, so that only one cluster accepts them. A mirror copies topics from a source
//! cluster, and a topic's *link* is its state in that mirror.
//!
//! Each topic's fence is `Ordered` until the source is reached, and then `Done` or `Failed`. It is
//! `Withheld` if the source is to be left writable. The source itself records its fence as
//! `Imposed`.
//!
//! ```text
//! failover --> Ordered <--> Failed
//!     |           +--> Done <--+
//!     +--> Withheld <---+  (lifted at the source)
//! ```
//!
//! Invariant: a source that still works at the failover is fenced only if the operator asks for
//! that. The failover may be a rehearsal, with the source still in production.

use super::api::Command;
use super::error::{Error, Result, fail};
use super::node::{Task, on_thread};
use super::site;
use super::source::{self, Source, same_topic};
use crate::limits::{RETRY_TIMEOUT, ROUND_INTERVAL, STALL_TIMEOUT};
use futures::FutureExt;
use purlin_base::ordered::Tree as _;
use purlin_base::types::TopicId;
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::mirror::{Fence, Intake, Link, Mirror, Phase, Step};
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause between attempts to fence. It is short, because a source that has returned accepts
/// writes until the next attempt.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);
/// The cause that is reported if a topic cannot be fenced because the source does not list it.
const MISSING_TOPIC_CAUSE: &str = "the topic is deleted there, or hidden from the mirror's user";
/// The most topics that a description names. The others are only counted.
const NAMED_TOPICS_MAX: usize = 3;

/// The state in which a check of the source finds one topic.
#[derive(Debug, Clone)]
enum SourceTopicState {
    Unreachable,
    /// The topic is deleted or hidden.
    Missing,
    /// The source has a topic of this name, but with another id.
    Recreated,
    /// The source refuses writes to the topic.
    ReadOnly,
    Writable,
    /// The check or the fencing failed, for this reason.
    Unfenceable(String),
}

/// The fence's next state, or `None` once there is nothing left to fence or to report.
fn next_fence_state(fence: &Fence, observed: SourceTopicState) -> Option<Fence> {
    Some(match (fence, observed) {
        (_, SourceTopicState::Recreated)
        | (Fence::Done | Fence::Withheld, SourceTopicState::Missing) => return None,
        (Fence::Withheld, _) => Fence::Withheld,
        (_, SourceTopicState::ReadOnly) => Fence::Done,
        // An operator has lifted the fence at the source, so it is not imposed again.
        (Fence::Done, SourceTopicState::Writable) => Fence::Withheld,
        (Fence::Done, _) => Fence::Done,
        (_, SourceTopicState::Unfenceable(cause)) => Fence::Failed(cause),
        (_, SourceTopicState::Missing) => Fence::Failed(MISSING_TOPIC_CAUSE.to_owned()),
        _ => Fence::Ordered,
    })
}

/// Whether the topic's copying is ending or has ended, by a promotion or a failover.
fn is_cut_over(link: &Link) -> bool {
    matches!(link.phase, Phase::Ending | Phase::Open)
}

/// Decides and commits whether to fence the source of the `chosen` topics, or of all topics. Call
/// it before their failover. `fence_override` is the operator's choice. Without one, the source is
/// fenced if it is lost.
pub(super) async fn order(
    task: &Task,
    chosen: Option<&[TopicId]>,
    fence_override: Option<bool>,
) -> Result<()> {
    let image = task.node.image();
    let chosen = chosen.map(BTreeSet::from_iter);
    let topics: Vec<_> = (image.state().mirrored(&task.name))
        .filter(|(_, link)| !link.is_promoted && (fence_override.is_some() || !is_cut_over(link)))
        .map(|(topic, _)| topic.id)
        .filter(|id| chosen.as_ref().is_none_or(|ids| ids.contains(id)))
        .collect();
    if topics.is_empty() {
        return Ok(());
    }
    let mirror = task.mirror(&image)?.clone();
    let probe = move || {
        async move { timeout(2 * RETRY_TIMEOUT, is_source_lost(&mirror)).await.unwrap_or(true) }
            .boxed_local()
    };
    let should_fence = match fence_override {
        Some(fence_override) => fence_override,
        None => on_thread(probe).await?,
    };
    let fence = if should_fence { Fence::Ordered } else { Fence::Withheld };
    task.commit(Step::OrderFences(topics, fence)).await
}

/// Whether the source is unreachable or has no quorum. A source that refuses the login does not
/// count as lost.
async fn is_source_lost(mirror: &Mirror) -> bool {
    match connect_to_source(mirror).await {
        Ok(Some(source)) => {
            let session = source.session();
            session.retrying(Some(&[]), async || session.all_topics().await).await.is_err()
        }
        outcome => outcome.is_ok(),
    }
}

/// Connects to the source. Returns `None` if nothing responds, or another cluster does.
async fn connect_to_source(mirror: &Mirror) -> Result<Option<Source>> {
    match source::connect(&mirror.settings).await? {
        Ok(cluster) => Ok(Source::from_connection(cluster, &mirror.settings)?
            .require_cluster_id(&mirror.source)
            .ok()),
        Err(error) if error.is_retriable() => Ok(None),
        Err(error) => fail(format!("{error}; see purlin mirror update --from-config")),
    }
}

/// A topic with a fence.
struct FencedTopic<'a> {
    mirror: &'a str,
    topic: &'a Topic,
    link: &'a Link,
    fence: &'a Fence,
}

/// The topics that have a fence, except those whose failover was never committed.
fn fenced_topics(image: &Image) -> impl Iterator<Item = FencedTopic<'_>> {
    let mirrors = image.state().mirrors();
    mirrors.fences().filter_map(move |(id, fence)| {
        let (topic, link) = image.topic_by_id(*id).zip(mirrors.link(*id))?;
        let mirror = match (fence, &link.moved) {
            (Fence::Imposed, Some((mirror, _))) => mirror,
            _ => link.mirror.as_ref().filter(|_| is_cut_over(link) && !link.is_promoted)?,
        };
        Some(FencedTopic { mirror, topic, link, fence })
    })
}

/// Fences the source where that is ordered, and keeps the state of each fence current. It runs on
/// the controller.
pub(super) async fn maintain_fences(task: &Task) {
    let mut connected = None;
    let mut failing_since = None;
    loop {
        let image = task.node.image();
        let is_maintained =
            |row: &FencedTopic<'_>| row.mirror == task.name && *row.fence != Fence::Imposed;
        let rows = Vec::from_iter(fenced_topics(&image).filter(is_maintained));
        let Some(mirror) = task.mirror(&image).ok().filter(|_| !rows.is_empty()) else {
            connected = None;
            task.node.changed(&image, ROUND_INTERVAL).await;
            continue;
        };
        let reached = match connected.take() {
            Some(source) => Ok(Some(source)),
            None => connect_to_source(mirror).await,
        };
        let is_absent = matches!(reached, Ok(None));
        let since = failing_since.take().unwrap_or_else(Instant::now);
        let observed = match reached {
            Ok(Some(source)) => match Box::pin(check_and_fence(task, &source, &rows)).await {
                Ok(observed) => {
                    connected = Some(source);
                    observed
                }
                Err(Error(cause)) => {
                    failing_since = Some(since);
                    // A source that is starting returns errors for a while. So no topic is reported
                    // as unfenceable until the errors have lasted for `STALL_TIMEOUT`.
                    let count = if since.elapsed() > STALL_TIMEOUT { rows.len() } else { 0 };
                    vec![SourceTopicState::Unfenceable(cause); count]
                }
            },
            Ok(None) => vec![SourceTopicState::Unreachable; rows.len()],
            Err(Error(cause)) => vec![SourceTopicState::Unfenceable(cause); rows.len()],
        };
        let is_urgent = (is_absent || observed.is_empty())
            && rows.iter().any(|row| *row.fence == Fence::Ordered);
        let changes: Vec<_> = (rows.iter().zip(observed))
            .map(|(row, observed)| {
                (row.topic.id, row.fence.clone(), next_fence_state(row.fence, observed))
            })
            .filter(|(_, from, to)| to.as_ref() != Some(from))
            .collect();
        if !changes.is_empty() {
            // If the commit fails, the next iteration finds the same changes.
            let _ = task.commit(Step::AdvanceFences(changes)).await;
        }
        sleep(if is_urgent { ATTEMPT_PAUSE } else { ROUND_INTERVAL }).await;
    }
}

/// Checks each row's topic at the source, and fences those whose fence is ordered or has failed.
async fn check_and_fence(
    task: &Task,
    source: &Source,
    rows: &[FencedTopic<'_>],
) -> Result<Vec<SourceTopicState>> {
    // This call fails if the source has no quorum. Its metadata could then lack an existing fence.
    source.session().all_topics().await?;
    let listed = source.topics(None).await?;
    // A topic's lineage has a `refusal` if the source refuses writes to that topic.
    let lineages = source.lineages().await?;
    // The fences are read again, because the operator may have cancelled one while the source was
    // being contacted.
    let image = task.node.image();
    let current = BTreeMap::of(image.state().mirrors().fences());
    let mut observed = Vec::new();
    let mut due = BTreeMap::new();
    for (at, FencedTopic { topic, link, .. }) in rows.iter().enumerate() {
        observed.push(match same_topic(&listed, topic.name.as_str(), link.source_id) {
            Err(_) if listed.contains_key(topic.name.as_str()) => SourceTopicState::Recreated,
            Err(_) => SourceTopicState::Missing,
            Ok(source_topic)
                if lineages
                    .get(&source_topic.id)
                    .is_some_and(|lineage| lineage.refusal.is_some()) =>
            {
                SourceTopicState::ReadOnly
            }
            Ok(source_topic) => {
                if matches!(current.get(&topic.id), Some(Fence::Ordered | Fence::Failed(_))) {
                    due.insert(at, source_topic.id);
                }
                SourceTopicState::Writable
            }
        });
    }
    if !due.is_empty() && task.node.is_director(&image) {
        let outcome = fence_topics(task, source, due.values().copied().collect()).await?;
        due.into_keys().for_each(|at| observed[at] = outcome.clone());
    }
    Ok(observed)
}

/// Asks the source to refuse writes to `topics`, given by their ids there. Returns their new state.
async fn fence_topics(
    task: &Task,
    source: &Source,
    topics: Vec<TopicId>,
) -> Result<SourceTopicState> {
    if !source.admin.features().is_purlin().await? {
        let cause = "it is not Purlin, so deny Write there with `purlin acl add --deny`";
        return Ok(SourceTopicState::Unfenceable(cause.to_owned()));
    }
    let count = topics.len();
    let to = task.node.image().cluster_id().to_string();
    let request = site::Request::Fence { topics: topics.clone(), to: to.clone() };
    let reply = match source.send_command::<IgnoredAny>(&task.name, Command::Site(request)).await {
        // A source that runs an older release does not know the `Fence` request. `Move` also makes
        // it refuse writes, but that source does not report the topics as fenced.
        Err(Error(cause)) if cause.contains(site::UNKNOWN_REQUEST) => {
            source.send_command(&task.name, Command::Move { topics, to: Some(to) }).await?
        }
        reply => reply?,
    };
    if reply.is_none() {
        return Ok(SourceTopicState::Unfenceable(
            "the mirror's user needs Alter on that cluster".to_owned(),
        ));
    }
    purlin_base::warn!(mirror = task.name, topics = count, "fenced the source after a failover");
    Ok(SourceTopicState::ReadOnly)
}

/// Describes the fences in one sentence for each mirror and state.
fn describe_by_state(image: &Image) -> Vec<(&str, &Fence, String)> {
    let mut groups = BTreeMap::new();
    for FencedTopic { mirror, topic, link, fence } in fenced_topics(image) {
        let state = match fence {
            Fence::Withheld => "the source is not fenced, and may accept writes".to_owned(),
            Fence::Ordered => {
                "the source will be fenced when it returns, if it is Purlin".to_owned()
            }
            Fence::Failed(cause) => format!("the source is back, and cannot be fenced: {cause}"),
            Fence::Done => "the source is back, and fenced".to_owned(),
            Fence::Imposed => {
                format!("failed over to cluster {}", link.moved.as_ref().map_or("?", |(_, to)| to))
            }
        };
        let (_, names) = groups.entry((mirror, state)).or_insert((fence, BTreeSet::new()));
        names.insert(topic.name.as_str());
    }
    let sentences = groups.into_iter().map(|((mirror, state), (fence, names))| {
        let mut topics = Vec::from_iter(names.iter().copied().take(NAMED_TOPICS_MAX)).join(", ");
        if names.len() > NAMED_TOPICS_MAX {
            topics += &format!(" and {} more", names.len() - NAMED_TOPICS_MAX);
        }
        (mirror, fence, format!("{topics}: {state}"))
    });
    sentences.collect()
}

/// The sentences about this mirror's fences, for `purlin mirror describe`.
pub(super) fn describe(image: &Image, name: &str) -> Vec<String> {
    let of_mirror = describe_by_state(image).into_iter().filter(|(mirror, ..)| *mirror == name);
    of_mirror.map(|(.., text)| text).collect()
}

/// The operator's next step for a fence. It includes `--topic` while the mirror still copies other
/// topics, which the command would otherwise cut over too.
fn advice(name: &str, fence: &Fence, is_all_cut_over: bool) -> String {
    let failover = format!(
        "purlin mirror failover {name}{}",
        if is_all_cut_over { "" } else { " --topic TOPIC" }
    );
    match fence {
        Fence::Withheld if is_all_cut_over => {
            format!("after a rehearsal, delete the mirror; to stop those writes, run {failover} --fence-source")
        }
        Fence::Withheld => format!("to stop those writes, run {failover} --fence-source"),
        Fence::Ordered => format!("after a rehearsal, cancel that with {failover} --keep-source"),
        Fence::Failed(_) => format!("to stop trying, run {failover} --keep-source"),
        Fence::Done if is_all_cut_over => {
            format!("run purlin mirror failback {name}, or delete the mirror to give that site up")
        }
        Fence::Done => "back those topics up at the source and delete them there, or fail back once all are cut over".to_owned(),
        Fence::Imposed => format!(
            "run purlin mirror failback {name} against that cluster, or purlin mirror delete {name} \
             here to accept writes again"
        ),
    }
}

/// The fences of all mirrors, as lines for the health findings.
#[derive(Default)]
pub(crate) struct FenceFindings {
    /// This cluster is a source that was fenced.
    pub imposed: Vec<String>,
    /// The source has returned, whether or not it could be fenced.
    pub returned: Vec<String>,
    /// The source is not fenced, and may accept writes.
    pub open: Vec<String>,
}

impl FenceFindings {
    pub(crate) fn of(image: &Image) -> Self {
        let mut all = Self::default();
        for (mirror, fence, text) in describe_by_state(image) {
            let list = match fence {
                Fence::Imposed => &mut all.imposed,
                Fence::Done | Fence::Failed(_) => &mut all.returned,
                Fence::Withheld | Fence::Ordered => &mut all.open,
            };
            let stored_mirror = image.state().mirrors().get(mirror);
            let next = advice(
                mirror,
                fence,
                stored_mirror.is_some_and(|mirror| mirror.intake == Intake::Closed),
            );
            list.push(format!("mirror {mirror} ({text}; {next})"));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_lasts_until_it_is_carried_out_and_is_never_repeated() {
        let denied = SourceTopicState::Unfenceable("no".into());
        let failed = Fence::Failed("no".into());
        for pending in [Fence::Ordered, failed.clone()] {
            for observed in [SourceTopicState::Unreachable, SourceTopicState::Writable] {
                assert_eq!(next_fence_state(&pending, observed), Some(Fence::Ordered));
            }
            assert_eq!(next_fence_state(&pending, denied.clone()), Some(failed.clone()));
            assert_eq!(
                next_fence_state(&pending, SourceTopicState::Missing),
                Some(Fence::Failed(MISSING_TOPIC_CAUSE.into()))
            );
            assert_eq!(next_fence_state(&pending, SourceTopicState::Recreated), None);
            assert_eq!(next_fence_state(&pending, SourceTopicState::ReadOnly), Some(Fence::Done));
        }
        for observed in [SourceTopicState::Unreachable, SourceTopicState::ReadOnly, denied] {
            assert_eq!(next_fence_state(&Fence::Withheld, observed.clone()), Some(Fence::Withheld));
            assert_eq!(next_fence_state(&Fence::Done, observed), Some(Fence::Done));
        }
        assert_eq!(
            next_fence_state(&Fence::Done, SourceTopicState::Writable),
            Some(Fence::Withheld)
        );
        assert_eq!(next_fence_state(&Fence::Done, SourceTopicState::Missing), None);
    }
}
