//! Lists a share group's dead letters (the entries for records that it gave up on) for the web
//! console, except those that were *redriven* (sent back to their source topic). The list has no
//! keys or values: the browser reads those from the dead-letter topic through
//! `topics/NAME/records`.

use super::call::{Call, to_json};
use crate::error::Error;
use purlin_admin_api::queues::REDRIVE_PREFIX;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::redrive::{DeadLetters, Letter, Stopped};
use purlin_security::access::{Operation, Resource};
use serde_json::json;
use std::sync::Arc;

/// Checks the caller's rights, and opens the group's dead letters. Returns `None` if the group has
/// no dead-letter topic.
pub(super) async fn open(call: &Call<'_>, group: &str) -> Result<Option<DeadLetters>, Error> {
    call.permissions.require(Operation::Describe, Resource::group(group), "describe this group")?;
    call.permissions.require(
        Operation::DescribeConfigs,
        Resource::group(group),
        "see this group's configs",
    )?;
    let letters =
        DeadLetters::open(Arc::clone(&call.session().await?.cluster), group, None).await?;
    if let Some(letters) = &letters {
        call.permissions.require(
            Operation::Read,
            Resource::topic(letters.topic()),
            "read the dead letters",
        )?;
        call.permissions.require(
            Operation::Describe,
            Resource::group(&format!("{REDRIVE_PREFIX}{group}")),
            "see which letters were redriven",
        )?;
    }
    Ok(letters)
}

/// Converts the reason why a redrive stopped to a client error.
pub(super) fn cause(error: Stopped) -> purlin_client_core::Error {
    match error {
        Stopped::Client(error) => error,
        Stopped::Transaction(error) => {
            let code = error
                .cause()
                .and_then(purlin_client_core::Error::code)
                .unwrap_or(ErrorCode::CoordinatorNotAvailable);
            purlin_client_core::Error::refused("the redrive", code, Some(&error.to_string()))
        }
    }
}

pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    // This refuses the request if the console may not show records to this caller.
    call.check_exposure()?;
    let params = call.params(&["id", "skip", "limit"])?;
    let id = params.text("id").ok_or_else(|| Error::BadRequest("id is required".to_owned()))?;
    let skip = params.number("skip", 0..=1_000_000)?.unwrap_or(0);
    let limit = params.limit()?;
    let letters = open(call, id).await?;
    let mut rows = Vec::new();
    let mut seen = 0;
    let mut visit = |letter: Letter| {
        if (skip..skip + limit).contains(&seen) {
            rows.push(json!({
                "partition": letter.record.partition,
                "offset": letter.record.offset.0,
                "timestamp": letter.record.timestamp.0,
                "source_topic": format!("{:.249}", letter.source.0),
                "source_partition": letter.source.1,
                "source_offset": letter.source_offset.0,
                "deliveries": letter.deliveries,
                "cause": letter.cause.as_ref().map(|cause| format!("{cause:.500}")),
                "has_copy": letter.has_copy(),
            }));
        }
        seen += 1;
        seen <= skip + limit
    };
    if let Some(letters) = &letters {
        letters.list(&mut visit).await?;
    }
    let topic = letters.as_ref().map(DeadLetters::topic);
    to_json(&json!({ "topic": topic, "letters": rows, "has_more": seen > skip + limit }))
}
