//! Keeps a mirror's list of items, which tells whether it is ready for a cut-over. An item is one
//! thing to copy from the source, such as a topic or an ACL. A gap is an item that is left out or
//! behind, and a waiver is the operator's acceptance of a gap.
//!
//! The director, the mirror's task on the controller, has the current list in memory. The waivers
//! and the last known gaps are stored in the metadata as notes, so that they survive a change of
//! controller.

pub(crate) mod group_items;

use super::api::items::{Item, ItemState, Readiness, Scope, check_waiver};
use super::api::{State, TopicRow};
use super::error::{Error, Result, fail};
use super::node::Task;
use super::node::calls::{self, Call};
use super::node::progress::{DirectorJob, MirrorProgress};
use super::source::Source;
use crate::limits::{ROWS_MAX, SETTINGS_BYTES_MAX};
use purlin_base::ordered::CollectTree as _;
use purlin_metadata::state::mirror::{Intake, NOTES_MAX, NoteKind, Notes, Step};

/// The sections of the list. Each pairs the director's job that recomputes the section with the
/// kinds of item in it.
const SECTIONS: [(DirectorJob, &[&str]); 5] = [
    (DirectorJob::Topics, &["topic"]),
    (DirectorJob::Configs, &["setting", "quota"]),
    (DirectorJob::Groups, &["group"]),
    (DirectorJob::Access, &["user", "membership", "acl"]),
    (DirectorJob::Schemas, &["subject"]),
];

/// Turns the failure to copy a whole kind of item into one gap, so that the other kinds are still
/// copied. `plural` is the plural of that kind, and becomes the gap's name. Fails if the source is
/// unreachable.
///
/// The gap cannot be waived. Its name, such as `groups`, is also that of the gap which says that
/// the mirror's login may not see all such items. An operator who has waived that gap must still
/// learn of this failure.
pub(super) async fn failure_as_gap(
    source: &Source,
    plural: &str,
    outcome: Result<Vec<Item>>,
) -> Result<Vec<Item>> {
    let Err(Error(cause)) = outcome else { return outcome };
    source.confirm_cluster_id().await?;
    Ok(vec![Item::left_out(plural, cause).unwaivable()])
}

/// The mirror's stored notes of this kind, as a text for each item name.
pub(super) fn notes(task: &Task, note_kind: NoteKind) -> Notes {
    task.node.image().state().mirrors().notes(&task.name, note_kind).clone()
}

/// Changes the mirror's notes of this kind from `old` to `new`, by committing their difference.
pub(super) async fn commit_note_changes(
    task: &Task,
    note_kind: NoteKind,
    old: &Notes,
    new: &Notes,
) -> Result<()> {
    let removed =
        old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), None));
    let changed = new.iter().filter(|(item, text)| old.get(*item) != Some(*text));
    let changed = changed.take(NOTES_MAX.saturating_sub(old.len()));
    let rows = Vec::from_iter(
        removed.chain(changed.map(|(item, text)| (item.clone(), Some(text.clone())))),
    );
    for part in rows.chunks(ROWS_MAX) {
        task.commit(Step::Note(note_kind, part.to_vec())).await?;
    }
    Ok(())
}

/// Builds the `Scope` for a readiness check, from these topics and the mirror's stored waivers.
pub(super) fn scope(task: &Task, topics: Vec<String>) -> Scope {
    Scope { topics, waivers: notes(task, NoteKind::Waivers).into_keys().collect() }
}

/// Adds and removes stored waivers. Fails if one in `remove` does not exist.
pub(super) async fn waive(task: &Task, add: Vec<String>, remove: Vec<String>) -> Result<()> {
    let image = task.node.image();
    let old = notes(task, NoteKind::Waivers);
    task.mirror(&image)?;
    let mut new = old.clone();
    if let Some(name) = remove.iter().find(|name| new.remove(*name).is_none()) {
        return fail(format!("'{name}' is not waived; see purlin mirror describe"));
    }
    for name in add {
        new.insert(check_waiver(&name).map_err(Error)?, String::new());
    }
    if new.len() > NOTES_MAX || new.keys().map(String::len).sum::<usize>() > SETTINGS_BYTES_MAX {
        return fail("the mirror has too many waivers; use patterns, such as 'group:test-*'");
    }
    commit_note_changes(task, NoteKind::Waivers, &old, &new).await
}

/// Removes the `producer:TOPIC` and `producers` waivers, with which the operator let a promotion
/// skip the check for producers that still write to the source. If they stayed, the next promotion
/// would skip that check too.
pub(super) async fn end_producer_waivers(task: &Task) -> Result<()> {
    let old = notes(task, NoteKind::Waivers);
    let new =
        old.clone().into_iter().filter(|(name, _)| !name.starts_with("producer")).collect_tree();
    commit_note_changes(task, NoteKind::Waivers, &old, &new).await
}

/// Fails with the gaps that are in the state `least_severe` or a worse one. The message omits the
/// values of settings, because it is stored and shown to all who may describe the mirror.
pub(super) fn require(
    task: &Task,
    items: &[Item],
    scope: &Scope,
    least_severe: ItemState,
) -> Result<()> {
    let list = Readiness::of(items, scope).without_values();
    list.refusal(&task.name, least_severe).map_or(Ok(()), fail)
}

/// The last known gaps in the section of `job`, from the metadata.
fn stored_gaps(task: &Task, job: DirectorJob) -> Notes {
    let kinds = SECTIONS.iter().filter(|(owner, _)| *owner == job).flat_map(|(_, kinds)| *kinds);
    let mut gaps = notes(task, NoteKind::Gaps);
    gaps.retain(|name, _| kinds.clone().any(|kind| name.starts_with(kind)));
    gaps
}

/// Replaces the section of `job` in the director's list, and stores its gaps in the metadata.
pub(super) async fn publish(task: &Task, job: DirectorJob, items: Vec<Item>) -> Result<()> {
    let old = stored_gaps(task, job);
    let readiness = Readiness::of(&items, &scope(task, Vec::new())).without_values();
    let mut new = group_items::uncompared_gaps(&old, &items);
    let before =
        task.with_progress(|mirror_progress| mirror_progress.sections.insert(job, items.into()));
    if before
        .is_none_or(|section| section.iter().all(|finding| finding.state != ItemState::LeftOut))
        && let Some(gap) = readiness.with(ItemState::LeftOut).next()
    {
        purlin_base::warn!(mirror = task.name, cause = gap.to_string(), "a mirror is incomplete");
    }
    // A stored gap keeps its first cause, so that a number that changes in the text does not cause
    // a metadata commit each time.
    let gaps = readiness.with(ItemState::LeftOut).chain(readiness.with(ItemState::Waived));
    new.extend(
        gaps.map(|gap| (gap.name.clone(), old.get(&gap.name).unwrap_or(&gap.cause).clone())),
    );
    commit_note_changes(task, NoteKind::Gaps, &old, &new).await
}

fn gap_notes_as_items(notes: Notes) -> impl Iterator<Item = Item> {
    notes.into_iter().map(|(name, cause)| match name.split_once(':') {
        Some((kind @ ("topic" | "topic-config"), topic)) => {
            Item::of_topic(ItemState::LeftOut, kind, topic, cause)
        }
        _ => Item::left_out(name, cause),
    })
}

/// Adds the gaps to the problems in `mirror_progress`, from which the health findings are built.
pub(super) fn add_problems(task: &Task, mirror_progress: &mut MirrorProgress) {
    let scope = scope(task, Vec::new());
    for (job, items) in &mirror_progress.sections {
        let list =
            Readiness::of(items.iter().filter(|finding| finding.is_gap()), &scope).without_values();
        let gaps =
            Vec::from_iter(list.with(ItemState::LeftOut).take(ROWS_MAX).map(Item::to_string));
        if !gaps.is_empty() {
            mirror_progress.problems.entry(*job).or_default().extend(gaps);
        }
    }
}

/// Whether the whole mirror is cut over, so that it takes on no more topics.
fn is_fully_cut_over(task: &Task) -> bool {
    task.mirror(&task.node.image()).is_ok_and(|mirror| mirror.intake == Intake::Closed)
}

/// The director's items, as far as this node knows them. The items about the copying of topics'
/// records are not among them. A section that this node has not compared yet counts as behind.
pub(super) fn local(task: &Task, scope: &Scope) -> Readiness {
    let (mut sections, awaits_schemas) = task.with_progress(|mirror_progress| {
        (
            mirror_progress.sections.clone(),
            mirror_progress.schema_rounds_completed < mirror_progress.rounds_requested,
        )
    });
    sections.retain(|_, _| task.node.is_director(&task.node.image()));
    // The `Watch` job reports writes and new topics that appear at the source after a cut-over.
    let late = sections.remove(&DirectorJob::Watch);
    if is_fully_cut_over(task) {
        return Readiness::of(late.iter().flat_map(|section| section.iter()), scope);
    }
    let mut unknown = Vec::new();
    for (job, kinds) in SECTIONS {
        let is_missing = !sections.contains_key(&job);
        if is_missing {
            unknown.extend(gap_notes_as_items(stored_gaps(task, job)));
        }
        if is_missing || (job == DirectorJob::Schemas && awaits_schemas) {
            let pending = |kind| {
                Item::new(ItemState::Behind, format!("{kind}s"), "not compared yet").unwaivable()
            };
            unknown.extend(kinds.iter().map(pending));
        }
    }
    Readiness::of(sections.values().flat_map(|section| section.iter()).chain(&unknown), scope)
}

/// Asks the controller for the director's items. Falls back to what this node knows.
async fn director_items(task: &Task, scope: &Scope) -> Readiness {
    let Some(node) =
        task.node.image().controller().filter(|controller| *controller != task.node.host.node)
    else {
        return local(task, scope);
    };
    let response = calls::call(task, node, |reply| Call::Items(scope.clone(), reply)).await;
    response.unwrap_or_else(|_| local(task, scope))
}

/// Combines the director's items with those for records. `topics` must be sorted by name.
pub(super) async fn gather(
    task: &Task,
    mirror_progress: &MirrorProgress,
    topics: &[TopicRow],
    scope: &Scope,
) -> Result<Readiness> {
    let image = task.node.image();
    let mirror = task.mirror(&image)?;
    if mirror.intake == Intake::Closed {
        // The whole mirror is cut over, so the gaps stored at its failover are added. The gaps of
        // topics that exist here are skipped, because their records can be compared directly.
        let has_copy =
            |name: &str| topics.binary_search_by(|status| status.topic.as_str().cmp(name)).is_ok();
        let mut gaps = failover_gaps(task);
        for gap in &mut gaps {
            gap.cause = "it was missing at the failover; see purlin mirror describe, and waive it once that is handled".to_owned();
        }
        return Ok(director_items(task, scope).await.and(
            gaps.iter().filter(|gap| !gap.name.strip_prefix("topic:").is_some_and(has_copy)),
            scope,
        ));
    }
    let mut items =
        Vec::from_iter(topics.iter().filter(|topic| !topic.state.is_open()).map(Item::of_records));
    let paused = format!("the mirror is paused; run purlin mirror resume {}", task.name);
    let outage = mirror
        .is_paused
        .then_some(paused)
        .or(mirror_progress.problems.get(&DirectorJob::Source).map(|problems| problems.concat()));
    if outage.is_some() {
        // All copies fail because of this outage, so it is reported once and they count as behind.
        let is_stopped = |name: &String| {
            topics.iter().any(|status| status.state == State::Stopped && status.topic == *name)
        };
        let failing = items.iter_mut().filter(|finding| {
            finding.state == ItemState::LeftOut && !finding.topics.iter().any(is_stopped)
        });
        failing.for_each(|finding| {
            (finding.state, finding.cause) =
                (ItemState::Behind, "it waits for the source".to_owned())
        });
    }
    items.extend(outage.map(|cause| Item::left_out(super::api::SOURCE_ITEM, cause).unwaivable()));
    Ok(director_items(task, scope).await.and(&items, scope))
}

/// The gaps that were stored when the mirror failed over, that is, was cut over without waiting for
/// the source.
pub(super) fn failover_gaps(task: &Task) -> Vec<Item> {
    gap_notes_as_items(notes(task, NoteKind::FailoverGaps)).collect()
}
