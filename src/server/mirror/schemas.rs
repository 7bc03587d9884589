//! Copies the source's schema registry. Until the mirror ends, this one assigns no ids of its own.

use super::source::Source;
use super::{Error, Result, Task, fail};
use crate::metadata::state::mirror::{Intake, Mirror, Step};
use crate::schema_client::import::{Contents, Plan};
use crate::schema_client::{Mode, Registry};
use crate::types::registry::Reply;
use std::sync::Arc;

fn local(task: &Task) -> Registry {
    let node = Arc::clone(&task.node);
    Registry::local(Box::new(move |request| {
        let (node, registry) = (Arc::clone(&node), Arc::clone(&node.registry));
        Box::pin(async move {
            node.on_data(async move { Ok(registry.serve_own(request).await) })
                .await
                .unwrap_or(Reply { status: 503, body: String::new() })
        })
    }))
}

fn explain(Error(cause): Error) -> Error {
    Error(format!(
        "schemas are not copied: {cause}; to do without them: purlin mirror update --without-schemas"
    ))
}

/// `None` if the source has no registry.
pub(super) async fn plan(task: &Task, source: &Source) -> Result<Option<Plan>> {
    let plan = async {
        let Some(registry) = source.registry().await? else { return Ok(None) };
        let plan = Plan::new(Contents::read(&registry).await?, &local(task)).await?;
        source.confirm().await?;
        match plan.conflicts.first() {
            Some(conflict) => fail(format!("ids conflict: {conflict}")),
            None => Ok(Some(plan)),
        }
    };
    Box::pin(plan).await.map_err(explain)
}

pub(super) async fn copy(task: &Task, source: &Source) -> Result<()> {
    let Some(plan) = plan(task, source).await? else { return Ok(()) };
    let apply = async {
        let target = local(task);
        if !task.mirror(&task.node.image())?.holds_registry {
            task.commit(Step::HoldRegistry(true)).await?;
        }
        if target.mode(None).await?.as_deref() != Some(Mode::Import.name()) {
            target.set_mode(None, Mode::Import, true).await?;
        }
        plan.apply(&target, &|_| ()).await?.pop().map_or(Ok(()), fail)
    };
    Box::pin(apply).await.map_err(explain)
}

/// Ends the import mode once no mirror needs it.
pub(super) async fn release(task: &Task) -> Result<()> {
    let image = task.node.image();
    let needs = |it: &Mirror| {
        it.holds_registry && it.intake != Intake::Closed && !it.settings.without_schemas
    };
    let mirror = task.mirror(&image)?;
    if !mirror.holds_registry || needs(mirror) {
        return Ok(());
    }
    if !image.state().mirrors().all().any(|it| needs(it.1)) {
        local(task).set_mode(None, Mode::ReadWrite, true).await?;
    }
    task.commit(Step::HoldRegistry(false)).await
}
