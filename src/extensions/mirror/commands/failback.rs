//! The old source's part in a failback. Its topics were cut over to the cluster that mirrored them.
//! The old source now truncates them to the records that both clusters have, and mirrors them back.
//!
//! A partition's fork is the offset at which the other cluster's copy ended. Its tier is its
//! records in object storage, which a manifest lists. A partition that keeps no records is copied
//! afresh. A `Split` describes where the two clusters' topics forked.

use super::{add, check_creation, report, settled_ends};
use crate::api::Command;
use crate::error::{Error, Result, fail};
use crate::node::{Task, calls};
use crate::records::compare;
use crate::site::{Split, TopicOffsets, Truncation};
use crate::source::{Source, Topics};
use crate::sync::access::Preview;
use crate::sync::memberships;
use crate::{readiness, status};
use purlin_base::env::spawn;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::tier::Pointer;
use purlin_base::types::{Offset, PartitionId};
use purlin_client_core::bulk::concurrently;
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::mirror::{Mirror, NoteKind, Notes, Return, Step, splits_tier};
use purlin_tiering::Tiering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The most attempts to truncate. An attempt writes truncated manifests and then commits them. An
/// upload or retention in between can outdate them.
const ATTEMPTS_MAX: usize = 10;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(500);

/// One partition of the old source.
#[derive(Debug, Clone, Copy, Default)]
struct OldLog {
    start: Offset,
    end: Offset,
    fork: Offset,
    /// The offset from which readers may see different records in the two clusters: the fork, or
    /// the start of a transaction that the failover aborted. It comes from [`Split::starts`].
    differs_from: Option<Offset>,
    /// The end of its remote tier, if it is tiered.
    uploaded: Option<Offset>,
    is_compacted: bool,
}

impl OldLog {
    /// The offset at which to truncate the log, so that it keeps only records that the other
    /// cluster has too.
    fn truncation_offset(self) -> Offset {
        // A tiered log is also cut below the transactions that the failover aborted. An uploaded
        // segment records how its transactions ended, and the abort markers that are copied back
        // could not change that record.
        let end = match (self.uploaded, self.differs_from) {
            (Some(_), Some(offset)) => offset.min(self.fork),
            (Some(uploaded), None) if uploaded > self.fork => Offset::ZERO,
            _ => self.fork,
        };
        if end < self.start {
            Offset::ZERO
        } else if self.is_compacted && self.end > self.fork {
            // Nothing is kept, because compaction may have removed records below the fork in favour
            // of later ones that are now truncated.
            self.start
        } else {
            end
        }
    }
}

/// Decides where to truncate each partition of the topics in `split`.
fn plan(image: &Image, split: &Split, log_ends: &TopicOffsets) -> Vec<Truncation> {
    let plan_topic = |topic: &Topic, forks: &[Offset]| {
        let name = topic.name.to_string();
        let mut ends = Vec::new();
        let mut afresh = Vec::new();
        let is_compacted = compare::tombstone_ms(image, topic).is_some();
        for (at, (index, _)) in topic.partitions().enumerate() {
            let bounds = topic.bounds(index);
            let entry = |all: &TopicOffsets| all.get(&name)?.get(at).copied();
            let uploaded = bounds.pointer().map(|pointer| pointer.end);
            let log = OldLog {
                start: bounds.start(),
                end: entry(log_ends).unwrap_or(Offset::ZERO),
                fork: forks.get(at).copied().unwrap_or(Offset::ZERO),
                differs_from: entry(&split.starts),
                uploaded: uploaded.or(image.is_tiered(topic).then_some(Offset::ZERO)),
                is_compacted,
            };
            let end = log.truncation_offset();
            afresh.extend((end < log.fork && end <= log.start).then_some(index.0));
            ends.push(end);
        }
        Truncation { topic: name, id: topic.id, ends, afresh, is_replaced: false }
    };
    let forks = split.forks.iter();
    forks.filter_map(|(id, forks)| Some(plan_topic(image.topic_by_id(*id)?, forks))).collect()
}

/// The truncations that [`run`] would make now. The topics may still be written meanwhile.
pub(crate) async fn preview(task: &Task, split: &Split) -> Vec<Truncation> {
    let image = task.node.image();
    let topics =
        Vec::from_iter(split.forks.iter().filter_map(|(id, _)| image.topic_by_id(*id).cloned()));
    let log_ends = calls::ends(task, &topics, false).await;
    let ends = topics.iter().map(|topic| {
        // If a leader does not respond, its log is assumed to extend beyond the fork.
        let end = |index| {
            log_ends
                .get(&PartitionId::new(topic.id, index))
                .map_or(Offset(i64::MAX), |end| end.committed)
        };
        (topic.name.to_string(), topic.partitions().map(|(index, _)| end(index)).collect())
    });
    plan(&image, split, &ends.collect_tree())
}

/// Fails if the topic belongs to another mirror, or if the other cluster (`source`) hides it or has
/// fewer partitions of it.
fn check_can_mirror_back(
    image: &Image,
    source: &Source,
    listed: &Topics,
    planned: &Truncation,
    dry_run: bool,
) -> Result<()> {
    let name = &planned.topic;
    let count = planned.ends.len();
    let mirrors = image.state().mirrors();
    let moved = mirrors.link(planned.id).and_then(|link| link.moved.as_ref());
    if mirrors.is_mirrored(planned.id) || moved.map_or(!dry_run, |(_, to)| *to != source.id) {
        return fail(format!("topic '{name}' of the source belongs to another mirror"));
    }
    match listed.get(name) {
        None => fail(format!("topic '{name}' is hidden from the user that would copy it back")),
        Some(source_topic) if source_topic.partitions.len() < count => fail(format!(
            "topic '{name}' has more partitions at the old source; add them with \
             `purlin topic alter {name} -p {count} -b {}`, or back the topic up at the old source \
             and delete it there",
            source.settings.from
        )),
        Some(_) => Ok(()),
    }
}

/// Truncates the topics and creates the mirror that copies them back, unless it is a dry run.
/// Returns the partitions that are copied afresh.
pub(crate) async fn run(
    task: &Task,
    source: &Source,
    split: &Split,
    dry_run: bool,
) -> Result<Vec<String>> {
    let source_topics = check_creation(task, source).await?;
    let listed = source.topics(None).await?;
    let (acls, users, group_configs) =
        source.send_command(&task.name, Command::Access).await?.unwrap_or_default();
    // The new mirror takes over the ACLs, users and group configs that the old mirror had copied.
    let inherited = Mirror { acls, users, group_configs, ..Mirror::default() };
    let truncations = if dry_run {
        preview(task, split).await
    } else {
        let ids = Vec::from_iter(split.forks.iter().map(|(id, _)| *id));
        let ends = settled_ends(task, &ids).await?;
        plan(&task.node.image(), split, &ends)
    };
    let returning = Vec::from_iter(truncations.iter().map(|truncation| truncation.topic.clone()));
    let added_memberships = Box::pin(memberships::added_by(source, &task.name)).await?;
    let preview =
        Preview { mirror: inherited.clone(), added_memberships: added_memberships.clone() };
    let waivers = report::check_failback(task, source, &source_topics, &returning, preview).await?;
    let image = task.node.image();
    let mut returns = Vec::new();
    let mut afresh = Vec::new();
    for truncation in truncations {
        check_can_mirror_back(&image, source, &listed, &truncation, dry_run)?;
        if let Some(source_topic) = listed.get(&truncation.topic) {
            afresh.extend(
                truncation.afresh.iter().map(|index| format!("{}-{index}", truncation.topic)),
            );
            returns.push(Return {
                origin: source_topics.origin(truncation.id, source_topic),
                ends: truncation.ends,
            });
        }
    }
    if dry_run {
        if !tiers_to_truncate(&image, &returns).is_empty() {
            let probed = with_tiering(task, |tiering| async move { tiering.probe().await }).await;
            probed
                .map_err(|Error(cause)| Error(format!("it cannot write to its bucket: {cause}")))?;
        }
        return Ok(afresh);
    }
    truncate(task, source, &inherited, &returns).await?;
    readiness::commit_note_changes(
        task,
        NoteKind::AddedMemberships,
        &Notes::new(),
        &added_memberships,
    )
    .await?;
    readiness::waive(task, waivers, Vec::new()).await?;
    Ok(afresh)
}

/// Truncates the topics in `returns` and creates the mirror, in one metadata change. It writes the
/// truncated manifests first, and makes up to `ATTEMPTS_MAX` attempts.
async fn truncate(
    task: &Task,
    source: &Source,
    inherited: &Mirror,
    returns: &[Return],
) -> Result<()> {
    let mut tiers = BTreeMap::new();
    let mut cause = None;
    for _ in 0..ATTEMPTS_MAX {
        cause = write_truncated_manifests(task, returns, &mut tiers).await.err();
        if cause.is_none() {
            let step = |mirror| Step::FailBack(mirror, returns.to_vec(), tiers.clone());
            let added = add(task, source, inherited.clone(), step).await;
            if task.mirror(&task.node.image()).is_ok() {
                return added;
            }
            cause = added.err();
        }
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
    let cause = cause.map(|error| error.0).unwrap_or_default();
    fail(format!(
        "nothing was truncated ({cause}); check the old source's health, and run this again"
    ))
}

/// The partitions whose new end falls inside their tier, each with that end and the generation of
/// its current manifest.
fn tiers_to_truncate(image: &Image, returns: &[Return]) -> Vec<(PartitionId, Offset, u64)> {
    let mut all = Vec::new();
    for Return { origin, ends } in returns {
        let Some(topic) = image.topic_by_id(origin.local_id) else { continue };
        for ((index, _), end) in topic.partitions().zip(ends) {
            let bounds = topic.bounds(index);
            all.extend(splits_tier(bounds, *end).then_some((
                PartitionId::new(topic.id, index),
                *end,
                bounds.generation(),
            )));
        }
    }
    all
}

/// Writes a truncated manifest for each partition whose new end falls inside its tier, and records
/// it in `tiers`. Entries from an earlier attempt are reused unless the tier has changed since.
async fn write_truncated_manifests(
    task: &Task,
    returns: &[Return],
    tiers: &mut BTreeMap<PartitionId, Pointer>,
) -> Result<()> {
    let image = task.node.image();
    let mut wanted = tiers_to_truncate(&image, returns);
    wanted.retain(|(partition_id, _, generation)| {
        tiers.get(partition_id).is_none_or(|pointer| pointer.manifest.generation <= *generation)
    });
    let writes = wanted.into_iter().map(async |(partition_id, end, _)| {
        let written = with_tiering(task, |tiering| async move {
            tiering.write_truncated(partition_id, end).await
        });
        written.await.map(|pointer| (partition_id, pointer)).map_err(|Error(cause)| {
            Error(format!(
                "the tier of {} cannot be truncated: {cause}",
                status::label(&image, partition_id)
            ))
        })
    });
    tiers.extend(concurrently(writes).await?);
    Ok(())
}

/// Runs `work` with this node's tiered storage.
async fn with_tiering<T: Send + 'static, F>(
    task: &Task,
    work: impl FnOnce(Arc<Tiering>) -> F,
) -> Result<T>
where
    F: Future<Output = Result<T, purlin_tiering::Error>> + Send + 'static,
{
    let stopped = || Error("the node is starting or stopping".to_owned());
    let tiering = task.node.tiering.upgrade().ok_or_else(stopped)?;
    // The work runs on the tiering runtime, because the connections to the bucket that it opens
    // must outlive this command's thread.
    let runtime = tiering.runtime()?;
    Ok(spawn::run_on(&runtime, "mirror", work(tiering)).await.ok_or_else(stopped)??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_only_what_both_sites_agree_on() {
        let [start, aborted, fork, end] = [10, 80, 90, 100].map(Offset);
        let plain = OldLog { start, end, fork, differs_from: Some(aborted), ..OldLog::default() };
        let tiered = OldLog { uploaded: Some(end), ..plain };
        for (log, expected) in [
            (plain, fork),
            (OldLog { start: end, ..plain }, Offset::ZERO),
            (OldLog { fork: Offset::ZERO, ..tiered }, Offset::ZERO),
            (OldLog { is_compacted: true, ..plain }, start),
            (OldLog { is_compacted: true, end: fork, ..plain }, fork),
            (tiered, aborted),
            (OldLog { differs_from: Some(fork), ..tiered }, fork),
            (OldLog { differs_from: None, ..tiered }, Offset::ZERO),
            (OldLog { differs_from: None, uploaded: Some(fork), ..plain }, fork),
        ] {
            assert_eq!(log.truncation_offset(), expected, "{log:?}");
        }
    }
}
