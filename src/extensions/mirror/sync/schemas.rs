//! Copies the schema registry of a mirror's source cluster. Until the mirror ends, it *holds* the
//! local registry: it keeps the registry in import mode, in which the registry assigns no ids of
//! its own. To *release* the registry is to end that hold.
//!
//! An `Item` is one line of the mirror's readiness report, and a *gap* is an item that the source
//! has and this cluster lacks.

use crate::api::items::Item;
use crate::error::{Error, Result};
use crate::node::Task;
use crate::readiness;
use crate::source::Source;
use purlin_admin_api::registry::Reply;
use purlin_base::ordered::{CollectTree as _, Tree};
use purlin_base::types::text::shell_word;
use purlin_metadata::state::mirror::{Intake, Mirror, NoteKind, Step};
use purlin_records::schema_client::import::{Plan, Problem};
use purlin_records::schema_client::{Mode, Registry};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many ids the local registry skips on release, because the source may have given them out
/// since its registry was last read.
const UNSEEN_IDS: i32 = 100_000;

/// Returns a client that calls this cluster's registry within the process.
fn local(task: &Task) -> Registry {
    let node = Arc::clone(&task.node);
    Registry::local(Box::new(move |request| {
        let node = Arc::clone(&node);
        let registry = Arc::clone(&node.registry);
        Box::pin(async move {
            node.on_data_runtime(async move { Ok(registry.serve_own(request).await) })
                .await
                .unwrap_or(Reply { status: 503, body: String::new() })
        })
    }))
}

/// Adds to an error the advice on how to mirror without schemas.
fn explain(Error(cause): Error) -> Error {
    Error(format!(
        "schemas are not copied: {cause}; to do without them: purlin mirror update --without-schemas"
    ))
}

/// Returns the report's items for the subjects, as they stand once `plan` is applied. The plan
/// lists what must be copied for the local registry to match the source's. `refusals` are the
/// changes that the local registry refuses.
fn items(plan: &Plan, refusals: &[Problem]) -> Vec<Item> {
    let name = |problem: &Problem| {
        problem
            .subject
            .as_ref()
            .map_or("subjects".to_owned(), |subject| format!("subject:{subject}"))
    };
    let conflicts = plan.conflicts.iter().map(|conflict| {
        let subject = shell_word(conflict.subject.as_deref().unwrap_or_default());
        let advice = match conflict.is_about_id {
            true => {
                "an id is never reused, so mirror into a cluster in which nothing was registered"
                    .to_owned()
            }
            false => format!(
                "to take the source's subject, run purlin schema delete --permanent {subject}"
            ),
        };
        Item::left_out(name(conflict), format!("ids conflict: {conflict}; {advice}"))
    });
    let failed = plan.unreadable.iter().chain(refusals);
    let mut items = Vec::from_iter(conflicts.chain(
        failed.map(|problem| Item::left_out(name(problem), format!("not copied: {problem}"))),
    ));
    items.extend(plan.subjects.iter().map(|subject| Item::equal(format!("subject:{subject}"))));
    items.extend(
        plan.surplus
            .iter()
            .map(|subject| Item::noted(format!("subject:{subject}"), "only this cluster has it")),
    );
    // Only the first item of each subject is kept.
    let mut seen = BTreeSet::new();
    items.retain(|finding| seen.insert(finding.name.clone()));
    items.extend(
        plan.skipped
            .iter()
            .map(|setting| Item::noted("subjects", format!("Purlin lacks the setting {setting}"))),
    );
    items
}

/// Copies the schemas, and returns the subjects' items and the number of their versions. A failure
/// is returned as a gap, unless the source cluster itself is unavailable.
pub(crate) async fn copy(
    task: &Task,
    source: &Source,
    dry_run: bool,
) -> Result<(Vec<Item>, usize)> {
    match Box::pin(try_copy(task, source, dry_run)).await {
        Err(error) => {
            Ok((readiness::failure_as_gap(source, "subjects", Err(explain(error))).await?, 0))
        }
        copied => copied,
    }
}

async fn try_copy(task: &Task, source: &Source, dry_run: bool) -> Result<(Vec<Item>, usize)> {
    const CONFLUENT_TOPIC: &str = "_schemas";
    let Some(registry) = source.registry().await? else {
        if !source.settings.without_schemas
            && source.topics(Some(&[CONFLUENT_TOPIC])).await?.contains_key(CONFLUENT_TOPIC)
        {
            return crate::error::fail("set schema.registry.url in the --from-config file");
        }
        return Ok(Default::default());
    };
    let target = local(task);
    let noted = readiness::notes(task, NoteKind::CopiedSubjects);
    // Subjects that were copied earlier may be replaced only if the registry is still held.
    // Otherwise, clients may have added their own versions to them.
    let is_held = task.mirror(&task.node.image()).is_ok_and(|mirror| mirror.holds_registry);
    let known = noted.keys().filter(|_| is_held).cloned().collect_tree();
    let plan = Plan::following(&registry, &target, &known).await?;
    source.confirm_cluster_id().await?;
    let versions = plan.versions.len() + plan.present;
    if dry_run {
        return Ok((items(&plan, &plan.refused), versions));
    }
    let copies = plan.copies.iter().map(|subject| (subject.clone(), String::new())).collect_tree();
    readiness::commit_note_changes(task, NoteKind::CopiedSubjects, &noted, &copies).await?;
    if !task.mirror(&task.node.image())?.holds_registry {
        task.commit(Step::HoldRegistry(true)).await?;
    }
    if target.mode(None).await?.as_deref() != Some(Mode::Import.name()) {
        target.set_mode(None, Mode::Import, true).await?;
    }
    Ok((items(&plan, &plan.apply(&target, &|_| ()).await?), versions))
}

/// Whether the mirror's last known gaps, which it stores as notes in the metadata, include any
/// about schema subjects.
fn has_gaps(task: &Task) -> bool {
    readiness::notes(task, NoteKind::Gaps).keys().any(|name| name.starts_with("subject"))
}

/// Marks the local registry as held if schemas are missing. `release` skips ids only in a held
/// registry, and a mirror that could never read the source's registry has not held the local one
/// yet. Call it before the mirror's last cut-over.
pub(crate) async fn prepare_release(task: &Task) -> Result<()> {
    let is_unheld = task
        .mirror(&task.node.image())
        .is_ok_and(|mirror| !mirror.holds_registry && mirror.intake != Intake::Closed);
    if is_unheld && has_gaps(task) {
        task.commit(Step::HoldRegistry(true)).await?;
    }
    Ok(())
}

/// Ends the import mode once no mirror needs it. A mirror needs it while it copies schemas and its
/// intake is not closed, which means that it still takes on the source's new topics.
pub(crate) async fn release(task: &Task) -> Result<()> {
    let image = task.node.image();
    let needs = |mirror: &Mirror| {
        mirror.holds_registry && mirror.intake != Intake::Closed && !mirror.settings.without_schemas
    };
    let mirror = task.mirror(&image)?;
    if !mirror.holds_registry || needs(mirror) {
        return Ok(());
    }
    // Copied records may use schema ids that the local registry lacks, because records are copied
    // sooner than their schemas. The registry skips a range of ids, so that it does not give those
    // ids to other schemas. A promotion (a planned cut-over) without gaps needs no skip, because it
    // reads the source's registry after the last record.
    let mut links = image.state().mirrored(&task.name).peekable();
    let is_promoted = links.peek().is_some() && links.all(|(_, link)| link.is_promoted);
    if !is_promoted || has_gaps(task) {
        match local(task).skip_ids(UNSEEN_IDS).await {
            // The refusal is only recorded as a gap, because a full registry must not delay a
            // failover.
            Err(error @ purlin_records::schema_client::Error::Refused { .. }) => {
                let gap = [(
                    "subjects".to_owned(),
                    format!("the source's ids could not be reserved: {error}"),
                )];
                readiness::commit_note_changes(
                    task,
                    NoteKind::FailoverGaps,
                    &Default::default(),
                    &Tree::of(gap),
                )
                .await?;
            }
            skipped => skipped?,
        }
    }
    if !image.state().mirrors().all().any(|entry| needs(entry.1)) {
        local(task).set_mode(None, Mode::ReadWrite, true).await?;
    }
    task.commit(Step::HoldRegistry(false)).await
}
