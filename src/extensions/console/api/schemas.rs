//! The web console's API for the schema registry: subjects, their versions, and the differences
//! between two versions.

use super::call::{Call, to_json};
use crate::error::Error;
use crate::fan_out::NODE_WAIT;
use crate::limits::console::PAGE_ROWS_MAX;
use futures::future::join_all;
use purlin_base::env::spawn;
use purlin_records::schema_client::{self as schemas, Registry, Selector};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};

/// Awaits an optional detail of a page. Returns `None` if the registry is slow or refuses it.
async fn detail<T>(call: impl Future<Output = Result<T, schemas::Error>>) -> Option<T> {
    tokio::time::timeout(NODE_WAIT, call).await.ok()?.ok()
}

/// One subject in the list, with its latest version if the caller may read that.
async fn row(call: &Call<'_>, registry: &Registry, name: &str, is_deleted: bool) -> Value {
    let latest =
        match !is_deleted && call.permissions.allows(Operation::Read, Resource::subject(name)) {
            true => detail(registry.version(name, Selector::Latest, false)).await,
            false => None,
        };
    json!({
        "name": name,
        "deleted": is_deleted,
        "version": latest.as_ref().map(|latest| latest.version),
        "id": latest.as_ref().map(|latest| latest.id),
        "format": latest.as_ref().map(|latest| latest.source.format),
    })
}

/// Responds with one page of the subjects that the caller may describe.
pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "deleted", "skip", "limit"])?;
    let registry = &call.session().await?.registry;
    let (live, is_enabled) = match registry.subjects(false).await {
        Err(schemas::Error::Absent) => (Vec::new(), false),
        names => (names?, true),
    };
    let mut names = match params.flag("deleted")? && is_enabled {
        true => registry.subjects(true).await?,
        false => live.clone(),
    };
    let matches = params.search();
    names.retain(|name| {
        matches(name) && call.permissions.allows(Operation::Describe, Resource::subject(name))
    });
    let page = params.page(names)?;
    let rows = page.items.iter().map(|name| {
        let is_deleted = live.binary_search(name).is_err();
        row(call, registry, name, is_deleted)
    });
    let mut rows = join_all(rows).await.into_iter();
    let url = if is_enabled { detail(registry.url()).await.flatten() } else { None };
    to_json(&json!({ "subjects": page.map(|_| rows.next()), "enabled": is_enabled, "url": url }))
}

/// Responds with a subject's versions and the schema of one. With the parameter `compare`, it adds
/// the differences from that other version.
pub(super) async fn show(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["name", "version", "compare"])?;
    let name =
        params.text("name").ok_or_else(|| Error::BadRequest("name is required".to_owned()))?;
    let number = |parameter| -> Result<Option<i32>, Error> {
        Ok(params.number(parameter, 1..=i32::MAX as usize)?.map(|number| number as i32))
    };
    let chosen = number("version")?;
    let compared = number("compare")?;
    call.permissions.require(Operation::Read, Resource::subject(name), "read this subject")?;
    let registry = &call.session().await?.registry;
    let numbers = registry.numbers(name).await?;
    let latest = numbers.iter().rfind(|(_, is_deleted)| !is_deleted).or(numbers.last());
    let latest = latest.map(|(number, _)| *number);
    let chosen = chosen.or(latest);
    let shown = registry.version(name, chosen.map_or(Selector::Latest, Selector::Number), true);
    let shown = shown.await?;
    let old = match compared {
        Some(number) => Some(registry.version(name, Selector::Number(number), true).await?.source),
        None => None,
    };
    let (config, mode) =
        match call.permissions.allows(Operation::DescribeConfigs, Resource::subject(name)) {
            true => tokio::join!(
                detail(registry.effective_config(name)),
                detail(registry.effective_mode(name))
            ),
            false => (None, None),
        };
    let source = shown.source.clone();
    let render = move || {
        (
            purlin_schema::pretty(source.format, &source.text),
            old.map(|old| purlin_schema::diff(&old, &source)),
        )
    };
    let (text, diff) = spawn::blocking("schema text", render).await.ok_or(Error::Internal)?;
    let listed = numbers.iter().rev().enumerate().filter(|(index, (number, _))| {
        *index < PAGE_ROWS_MAX || [chosen, compared].contains(&Some(*number))
    });
    let listed =
        listed.map(|(_, (number, is_deleted))| json!({ "version": number, "deleted": is_deleted }));
    to_json(&json!({
        "name": name,
        "versions": listed.collect::<Vec<_>>(),
        "version_count": numbers.len(),
        "latest": latest,
        "compatibility": config.and_then(|mut config| config.remove("compatibility")),
        "mode": mode.flatten(),
        "schema": {
            "version": shown.version,
            "id": shown.id,
            "format": shown.source.format,
            "deleted": numbers.contains(&(shown.version, true)),
            "references": shown.source.references,
            "text": text,
        },
        "diff": diff,
    }))
}
