//! Records what a mirror had not copied from its source when it failed over, so that `purlin mirror
//! describe` can show it later. Each such thing, such as a topic's last records or an ACL, is a
//! gap.

use crate::api::items::{Item, ItemState, NamePatterns};
use crate::error::Result;
use crate::node::Task;
use crate::readiness::{commit_note_changes, notes, scope};
use crate::status;
use purlin_metadata::state::mirror::{Intake, NoteKind};

/// Stores the gaps that a failover of the topics matching `patterns` leaves. No patterns means all.
pub(crate) async fn record_gaps(task: &Task, patterns: &[String]) -> Result<()> {
    let image = task.node.image();
    let mirror = task.mirror(&image)?;
    // `intake` says whether the mirror takes on new topics. It is `Closed` once the whole mirror
    // has been promoted.
    if mirror.intake == Intake::Closed {
        return Ok(());
    }
    let description = status::describe_within(task, &scope(task, patterns.to_vec())).await?;
    // The gaps are stored as notes, which map each gap's name to its cause.
    let old = notes(task, NoteKind::FailoverGaps);
    let readiness = description.readiness.unwrap_or_default().without_values();
    let mut new = old.clone();
    let chosen = NamePatterns::new(patterns);
    // A topic is open once its cut-over is complete, so that clients can write to it.
    for row in
        description.topics.iter().filter(|row| !row.state.is_open() && chosen.selects(&row.topic))
    {
        let cause = match row.lag.lag_records {
            0 if patterns.is_empty() => continue,
            0 => "what the source gets from then on is not copied".to_owned(),
            lag => format!("at least {lag} of its records were not copied"),
        };
        new.insert(format!("topic:{}", row.topic), cause);
    }
    // A failover of only some topics does not record the gaps that concern all topics, because the
    // mirror keeps running and may still close them.
    let is_permanent = |gap: &&Item| {
        gap.name != crate::api::SOURCE_ITEM && (patterns.is_empty() || !gap.topics.is_empty())
    };
    new.extend(
        readiness
            .with(ItemState::LeftOut)
            .filter(is_permanent)
            .map(|gap| (gap.name.clone(), gap.cause.clone())),
    );
    commit_note_changes(task, NoteKind::FailoverGaps, &old, &new).await
}
