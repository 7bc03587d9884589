//! The web console's requests to delete a group, and to *redrive* a share group's dead letters,
//! which sends them back to the topics that they came from.

use super::audit::audited;
use crate::api::call::Call;
use crate::api::dead_letters;
use crate::error::Error;
use crate::fields::Fields;
use crate::limits::console::REQUEST_MS_MAX;
use purlin_admin_api::queues::REDRIVE_PREFIX;
use purlin_base::types::Offset;
use purlin_client_core::redrive::{Options, RUNNING_PREFIX, TOPIC_CONFIG};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

pub(super) async fn delete(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let group = Fields::of(body, &["group"])?.required("group")?;
    call.permissions.require(Operation::Delete, Resource::group(group), "delete this group")?;
    let session = call.session().await?;
    audited(call, "delete-group", &[format!("group {group}")], session.admin.delete_group(group))
        .await?;
    Ok(json!({}))
}

pub(super) async fn redrive(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let fields = Fields::of(body, &["group", "force", "discard_skipped", "partition", "offset"])?;
    let group = fields.required("group")?;
    let partition = fields.int("partition", 0)?;
    let offset = fields.position("offset")?;
    let options = Options {
        is_dry_run: false,
        forces: fields.flag("force")?,
        discards: fields.flag("discard_skipped")?,
        deadline: Some(Instant::now() + Duration::from_millis(REQUEST_MS_MAX / 2)),
        from: Some((partition.unwrap_or(0), Offset(offset.unwrap_or(0)))),
    };
    let letters = dead_letters::open(call, group).await?;
    let letters =
        letters.ok_or_else(|| Error::BadRequest(format!("the group has no {TOPIC_CONFIG}")))?;
    let action = "redrive these dead letters";
    // A redrive keeps its progress in two consumer groups of its own, and sends in transactions.
    // The user needs the rights to all of these.
    let redrive_id = format!("{REDRIVE_PREFIX}{group}");
    call.permissions.require(Operation::Read, Resource::group(&redrive_id), action)?;
    call.permissions.require(
        Operation::Read,
        Resource::group(&format!("{RUNNING_PREFIX}{group}")),
        action,
    )?;
    call.permissions.require(Operation::Write, Resource::transactional_id(&redrive_id), action)?;
    for topic in letters.sources() {
        call.permissions.require(Operation::Read, Resource::topic(topic), action)?;
        call.permissions.require(Operation::Write, Resource::topic(topic), action)?;
    }
    let run = async { letters.redrive(options, &|_| ()).await.map_err(dead_letters::cause) };
    let report = audited(call, "redrive", &[format!("group {group}")], run).await?;
    // `foreign` counts the letters from topics that the group does not consume. `rest` is where
    // another request can continue.
    Ok(json!({
        "partitions": Vec::from_iter(report.rows.values()),
        "foreign": report.foreign.values().sum::<usize>(),
        "refusal": report.refusal.map(|error| crate::error::describe(&error)),
        "has_more": report.rest.is_some(),
        "rest": report.rest.map(|(partition, at)| json!({ "partition": partition, "offset": at.0 })),
    }))
}
