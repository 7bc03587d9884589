//! Counts and lists a share group's dead letters (the entries for records that it gave up on) for
//! the web console, except those that were *redriven* (sent back to their source topic). The list
//! has no keys or values: the browser reads those from the dead-letter topic through
//! `topics/NAME/records`.

use super::call::{Call, to_json};
use crate::error::{Error, describe};
use crate::fan_out::NODE_WAIT;
use crate::session::Session;
use futures::future::join_all;
use purlin_admin_api::queues::REDRIVE_PREFIX;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::redrive::{
    self, DeadLetters, Letter, RUNNING_PREFIX, SourceRights, Stopped, Waiting,
};
use purlin_security::access::{Operation, Resource};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The groups in which the redrives of `group` keep their progress.
fn ledger_groups(group: &str) -> [String; 2] {
    [format!("{REDRIVE_PREFIX}{group}"), format!("{RUNNING_PREFIX}{group}")]
}

/// The count of a group's dead letters, as far as the caller's rights allow it.
#[derive(Default, Serialize)]
pub(super) struct Count {
    #[serde(flatten)]
    waiting: Waiting,
    /// The right that the caller lacks for counting and listing the letters.
    dead_letters_need: Option<String>,
}

impl Count {
    fn needs(topic: Option<String>, right: String) -> Self {
        let waiting = Waiting::unknown(topic, format!("that needs {right}"));
        Self { waiting, dead_letters_need: Some(right) }
    }

    fn of(waiting: Waiting) -> Self {
        Self { waiting, dead_letters_need: None }
    }

    /// A count that the request had no time for.
    pub(super) fn late() -> Self {
        Self::of(Waiting::unknown(None, "the cluster did not respond in time"))
    }
}

/// Counts the letters that wait for a redrive. Pages poll this, so a missing right is reported in
/// the result, and is not audited.
pub(super) async fn count(call: &Call<'_>, session: &Session, group: &str) -> Count {
    let permissions = &call.permissions;
    if !permissions.allows(Operation::DescribeConfigs, Resource::group(group)) {
        return Count::needs(None, "DescribeConfigs on this group".to_owned());
    }
    let lookup = redrive::configured_topic(&session.admin, group);
    let topic = match tokio::time::timeout(NODE_WAIT, lookup).await {
        Ok(Ok(Some(topic))) => topic,
        Ok(Ok(None)) => return Count::default(),
        Ok(Err(error)) => return Count::of(Waiting::unknown(None, describe(&error))),
        Err(_) => return Count::late(),
    };
    if !permissions.allows(Operation::Read, Resource::topic(&topic)) {
        let right = format!("Read on the topic {topic}");
        return Count::needs(Some(topic), right);
    }
    for ledger in ledger_groups(group) {
        if !permissions.allows(Operation::Describe, Resource::group(&ledger)) {
            return Count::needs(Some(topic), format!("Describe on the group {ledger}"));
        }
    }
    Count::of(call.console.dead_letters.count(&session.cluster, group, topic, NODE_WAIT).await)
}

/// Checks the caller's rights, and opens the group's dead letters. Returns `None` if the group has
/// no dead-letter topic.
pub(super) async fn open(call: &Call<'_>, group: &str) -> Result<Option<DeadLetters>, Error> {
    call.permissions.require(Operation::Describe, Resource::group(group), "describe this group")?;
    call.permissions.require(
        Operation::DescribeConfigs,
        Resource::group(group),
        "see this group's configs",
    )?;
    let session = call.session().await?;
    let Some(topic) = redrive::configured_topic(&session.admin, group).await? else {
        return Ok(None);
    };
    call.permissions.require(Operation::Read, Resource::topic(&topic), "read the dead letters")?;
    for ledger in ledger_groups(group) {
        let action = "see which letters were redriven";
        call.permissions.require(Operation::Describe, Resource::group(&ledger), action)?;
    }
    Ok(DeadLetters::open(Arc::clone(&session.cluster), group, Some(topic)).await?)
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
    let Some(letters) = open(call, id).await? else {
        return to_json(&json!({ "topic": null, "letters": [], "has_more": false }));
    };
    let mut rows = Vec::new();
    let mut shown = Vec::new();
    let mut seen = 0;
    let mut visit = |mut letter: Letter| {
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
                "job_removed": null,
            }));
            letter.forget_contents();
            shown.push(letter);
        }
        seen += 1;
        seen <= skip + limit
    };
    letters.list(&mut visit).await?;
    for (index, is_removed) in removed_jobs(call, &letters, &shown).await {
        rows[index]["job_removed"] = json!(is_removed);
    }
    let has_more = seen > skip + limit;
    to_json(&json!({ "topic": letters.topic(), "letters": rows, "has_more": has_more }))
}

/// Tells for indexes of `shown` whether that letter's job has been removed from its topic. Topics
/// that the caller may not see are left out.
async fn removed_jobs(
    call: &Call<'_>,
    letters: &DeadLetters,
    shown: &[Letter],
) -> Vec<(usize, Option<bool>)> {
    let mut by_source: BTreeMap<&TopicPartition, (Vec<usize>, Vec<&Letter>)> = BTreeMap::new();
    for (index, letter) in shown.iter().enumerate() {
        if call.permissions.can_see_topic(&letter.source.0) {
            let (indexes, of_source) = by_source.entry(&letter.source).or_default();
            indexes.push(index);
            of_source.push(letter);
        }
    }
    let mut indexes = Vec::new();
    let mut searches = Vec::new();
    for (source, (positions, of_source)) in &by_source {
        let rights = SourceRights {
            may_read: call.permissions.allows(Operation::Read, Resource::topic(&source.0)),
            may_read_configs: call
                .permissions
                .allows(Operation::DescribeConfigs, Resource::topic(&source.0)),
        };
        indexes.extend_from_slice(positions);
        searches.push(letters.are_jobs_removed(source, of_source, rights, NODE_WAIT));
    }
    let answers = join_all(searches).await;
    indexes.into_iter().zip(answers.into_iter().flatten()).collect()
}
