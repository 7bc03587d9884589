//! Records what a failover leaves behind, so that `purlin mirror describe` can show it later.

use crate::api::items::{Item, ItemState, NamePatterns};
use crate::error::Result;
use crate::node::Task;
use crate::readiness::{notes, rewrite, scope};
use crate::status;
use purlin_metadata::state::mirror::{Intake, NoteKind};

/// Stores what a failover of these topics leaves behind.
pub(crate) async fn record_gaps(task: &Task, patterns: &[String]) -> Result<()> {
    let image = task.node.image();
    let mirror = task.mirror(&image)?;
    if mirror.intake == Intake::Closed {
        return Ok(());
    }
    let description = status::describe_within(task, &scope(task, patterns.to_vec())).await?;
    let old = notes(task, NoteKind::FailoverGaps);
    let readiness = description.readiness.unwrap_or_default().without_values();
    let mut new = old.clone();
    let chosen = NamePatterns::new(patterns);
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
    // While other topics are mirrored, the gaps that concern all of them can still be closed.
    let is_permanent = |gap: &&Item| {
        gap.name != crate::api::SOURCE_ITEM && (patterns.is_empty() || !gap.topics.is_empty())
    };
    new.extend(
        readiness
            .with(ItemState::LeftOut)
            .filter(is_permanent)
            .map(|gap| (gap.name.clone(), gap.cause.clone())),
    );
    rewrite(task, NoteKind::FailoverGaps, &old, &new).await
}
