//! Resets a group's offsets from the web console, in two requests. `preview` turns a target, such
//! as a time, into offsets. `reset` then commits exactly the offsets that the browser sends back.

use super::audit::{audited, failure};
use crate::api::call::Call;
use crate::api::topics;
use crate::error::Error;
use crate::fan_out;
use crate::fields::Fields;
use crate::session::Session;
use purlin_base::ordered::Tree as _;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::StartAt;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::admin::positions::{partitions_to_reset, skip_ahead};
use purlin_client_core::requests::default_if_no_group;
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Where the user wants the group's offsets to move.
#[derive(Clone, Copy)]
enum Target {
    /// The start or end of the log, an offset, or a time.
    At(StartAt),
    /// Skips this many offsets past the committed one, but stays within the log.
    Skip(i64),
}

impl Target {
    fn parse(fields: Fields<'_>) -> Result<Self, Error> {
        Ok(match (fields.required("to")?, fields.position("at")?) {
            ("earliest", None) => Self::At(StartAt::Earliest),
            ("latest", None) => Self::At(StartAt::Latest),
            ("offset", Some(at)) => Self::At(StartAt::Offset(Offset(at))),
            ("time", Some(at)) => Self::At(StartAt::Timestamp(TimestampMs(at))),
            ("skip", Some(count)) => Self::Skip(count),
            _ => {
                let forms = "to must be earliest or latest; or offset, time or skip, with at";
                return Err(Error::BadRequest(forms.to_owned()));
            }
        })
    }
}

async fn member_count(session: &Session, group: &str) -> Result<usize, Error> {
    // A group that does not exist has no members, so that its offsets can be set before it first
    // reads.
    Ok(default_if_no_group(
        session.admin.describe_group(group).await.map(|description| description.members.len()),
    )?)
}

/// Validates the `given` partitions of a topic. An empty list means all of them.
async fn partitions_of(call: &Call<'_>, topic: &str, given: &[Value]) -> Result<Vec<i32>, Error> {
    let count = topics::find(call, topic).await?.2.partitions.len() as i32;
    let partition = |value: &Value| {
        let number = value.as_i64().filter(|number| (0..count.into()).contains(number));
        let range = || Error::BadRequest(format!("partitions must be from 0 to {}", count - 1));
        number.map(|number| number as i32).ok_or_else(range)
    };
    if given.is_empty() { Ok((0..count).collect()) } else { given.iter().map(partition).collect() }
}

/// Returns the offsets to which a reset would move the group, and its member count. Changes
/// nothing.
pub(super) async fn preview(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let fields = Fields::of(body, &["group", "topic", "partitions", "to", "at"])?;
    let group = fields.required("group")?;
    let target = Target::parse(fields)?;
    call.permissions.require(Operation::Describe, Resource::group(group), "describe this group")?;
    let session = call.session().await?;
    let members = member_count(&session, group).await?;
    let committed = session.admin.committed(group).await?;
    let selected_partitions = match (fields.text("topic")?, fields.list("partitions")?) {
        (Some(topic), given) => {
            let partitions = partitions_of(call, topic, given).await?;
            BTreeMap::of([(topic.to_owned(), partitions)])
        }
        (None, []) => {
            let existing = session.topics().await?;
            let visible =
                committed.keys().filter(|(topic, _)| call.permissions.can_see_topic(topic));
            partitions_to_reset(&existing, visible)
        }
        (None, _) => return Err(Error::BadRequest("partitions need a topic".to_owned())),
    };
    if selected_partitions.is_empty() {
        return Err(Error::BadRequest("the group has no offsets yet; name a topic".to_owned()));
    }
    let topic_partitions = selected_partitions
        .iter()
        .flat_map(|(topic, all)| all.iter().map(|number| (topic.as_str(), *number)));
    let bounds =
        fan_out::bounds(&session.cluster, &session.cluster.snapshot(), topic_partitions.collect())
            .await;
    let mut rows = Vec::new();
    for (topic, partitions) in &selected_partitions {
        let start = if let Target::At(start) = target { start } else { StartAt::Latest };
        let target_offsets =
            session.admin.find_offsets(topic, partitions, start).await.map_err(failure)?;
        for (partition, Offset(mut offset)) in target_offsets {
            let from = committed
                .get(&(topic.clone(), partition))
                .map(|committed_offset| committed_offset.offset.0);
            let bounds = bounds.get(topic, partition).copied().unwrap_or_default();
            if let Target::Skip(count) = target {
                let no_offset_error =
                    || Error::BadRequest(format!("{topic}-{partition} has no committed offset"));
                let range = (Offset(bounds.start.unwrap_or(0)), Offset(offset));
                offset = skip_ahead(Offset(from.ok_or_else(no_offset_error)?), count, range).0;
            }
            rows.push(json!({
                "topic": topic,
                "partition": partition,
                "committed": from,
                "offset": offset,
                "lag": bounds.lag(offset),
            }));
        }
    }
    Ok(json!({ "members": members, "offsets": rows }))
}

/// Commits the given offsets, provided that the group has no members.
pub(super) async fn reset(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let fields = Fields::of(body, &["group", "offsets"])?;
    let group = fields.required("group")?;
    let mut offsets: BTreeMap<TopicPartition, Offset> = BTreeMap::new();
    let mut by_topic: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let incomplete =
        || Error::BadRequest("offsets must list topic, partition and offset".to_owned());
    for row in fields.list("offsets")? {
        // `committed` and `lag` are accepted and ignored, so that the rows of a preview can be sent
        // back as they are.
        let row = Fields::of(row, &["topic", "partition", "offset", "committed", "lag"])?;
        let topic = row.required("topic")?;
        let partition = row.int("partition", 0)?;
        let (partition, offset) = partition.zip(row.position("offset")?).ok_or_else(incomplete)?;
        offsets.insert((topic.to_owned(), partition), Offset(offset));
        by_topic.entry(topic).or_default().push(format!("{partition}:{offset}"));
    }
    if offsets.is_empty() {
        return Err(incomplete());
    }
    call.permissions.require(
        Operation::Read,
        Resource::group(group),
        "reset this group's offsets",
    )?;
    for topic in by_topic.keys() {
        call.permissions.require(
            Operation::Read,
            Resource::topic(topic),
            &format!("read topic {topic:.249}"),
        )?;
    }
    let session = call.session().await?;
    // All partitions are checked first. If one did not exist, the others would be committed, and
    // the missing one would be retried until the timeout.
    let existing = session.admin.all_topics().await?;
    for (topic, number) in offsets.keys() {
        if existing.topics.get(topic).is_none_or(|info| info.partition(*number).is_none()) {
            return Err(Error::NotFound(format!("there is no partition {topic:.249}-{number}")));
        }
    }
    let topic_partitions = offsets.keys().map(|(topic, number)| (topic.as_str(), *number));
    let bounds = fan_out::bounds(&session.cluster, &existing, topic_partitions.collect()).await;
    for ((topic, number), Offset(offset)) in &offsets {
        let end = bounds.get(topic, *number).and_then(|bounds| bounds.end);
        if let Some(end) = end.filter(|end| offset > end) {
            let message =
                format!("offset {offset} is out of range: {topic}-{number} ends at {end}");
            return Err(Error::BadRequest(message));
        }
    }
    if member_count(&session, group).await? > 0 {
        return Err(Error::Conflict("the group has members; stop its consumers first".to_owned()));
    }
    let subject = |(topic, all): (&&str, &Vec<String>)| {
        format!("group {group}: topic {topic} to {}", all.join(","))
    };
    let subjects: Vec<String> = by_topic.iter().map(subject).collect();
    audited(call, "reset-offsets", &subjects, session.admin.commit(group, &offsets)).await?;
    Ok(json!({}))
}
