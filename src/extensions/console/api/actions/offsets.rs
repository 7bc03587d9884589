//! Resets a group's offsets from the web console, in two requests. `preview` turns a target, such
//! as a time, into offsets. `reset` then commits exactly the offsets that the browser sends back,
//! provided that the group still stands where the preview found it.

use super::audit::{audited, failure};
use crate::api::call::Call;
use crate::api::topics;
use crate::error::Error;
use crate::fan_out;
use crate::fields::Fields;
use crate::session::Session;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::Tree as _;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::StartAt;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::admin::reset::{self, Current, Plan, Target};
use purlin_client_core::requests::default_if_no_group;
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn parse_target(fields: Fields<'_>) -> Result<Target, Error> {
    Ok(match (fields.required("to")?, fields.position("at")?) {
        ("earliest", None) => Target::At(StartAt::Earliest),
        ("latest", None) => Target::At(StartAt::Latest),
        ("offset", Some(at)) => Target::At(StartAt::Offset(Offset(at))),
        ("time", Some(at)) => Target::At(StartAt::Timestamp(TimestampMs(at))),
        ("skip", Some(count)) => Target::Skip(count),
        _ => {
            let forms = "to must be earliest or latest; or offset, time or skip, with at";
            return Err(Error::BadRequest(forms.to_owned()));
        }
    })
}

/// The group's committed offsets in the topics that the caller may see.
async fn current_offsets(
    call: &Call<'_>,
    session: &Session,
    group: &str,
) -> Result<Current, Error> {
    let mut current = Current::new();
    for (topic_partition, committed) in session.admin.committed(group).await? {
        if call.permissions.can_see_topic(&topic_partition.0) {
            current.insert(topic_partition, committed.offset);
        }
    }
    Ok(current)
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

/// Returns the offsets to which a reset would move the group, what that means in words, and the
/// group's member count. Changes nothing.
pub(super) async fn preview(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let fields = Fields::of(body, &["group", "topic", "partitions", "to", "at"])?;
    let group = fields.required("group")?;
    let target = parse_target(fields)?;
    call.permissions.require(Operation::Describe, Resource::group(group), "describe this group")?;
    let session = call.session().await?;
    let members = member_count(&session, group).await?;
    let current = current_offsets(call, &session, group).await?;
    let selected_partitions = match (fields.text("topic")?, fields.list("partitions")?) {
        (Some(topic), given) => {
            let partitions = partitions_of(call, topic, given).await?;
            BTreeMap::of([(topic.to_owned(), partitions)])
        }
        (None, []) => {
            let existing = session.topics().await?;
            reset::default_partitions(&existing, current.keys())
        }
        (None, _) => return Err(Error::BadRequest("partitions need a topic".to_owned())),
    };
    if selected_partitions.is_empty() {
        return Err(Error::BadRequest("the group has no offsets yet; name a topic".to_owned()));
    }
    let plan = Plan::new(&session.admin, &current, &selected_partitions, target).await;
    let plan = plan.map_err(|error| match error {
        reset::Error::NoCommit(_) => Error::BadRequest(error.to_string()),
        reset::Error::NoLeader(_) => Error::Unavailable(error.to_string()),
        reset::Error::Client(error) => failure(error),
    })?;
    let rows = plan.moves.iter().map(|one| {
        json!({
            "topic": one.topic,
            "partition": one.partition,
            "committed": one.from.map(|from| from.0),
            "offset": one.to.0,
            "lag": one.lag(),
        })
    });
    Ok(json!({
        "members": members,
        "offsets": Vec::from_iter(rows),
        "summary": plan.summary(),
        "warning": target.warning(SystemClock.now()),
    }))
}

/// Commits the given offsets, provided that the group has no members. A row that has `committed`,
/// even as null, also requires that to be the group's offset still.
pub(super) async fn reset(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let fields = Fields::of(body, &["group", "offsets"])?;
    let group = fields.required("group")?;
    let mut offsets: BTreeMap<TopicPartition, Offset> = BTreeMap::new();
    let mut by_topic: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut expected: Vec<(TopicPartition, Option<Offset>)> = Vec::new();
    let incomplete =
        || Error::BadRequest("offsets must list topic, partition and offset".to_owned());
    for row in fields.list("offsets")? {
        let has_expectation = row.get("committed").is_some();
        // `lag` is accepted and ignored, so that the rows of a preview can be sent back unchanged.
        let row = Fields::of(row, &["topic", "partition", "offset", "committed", "lag"])?;
        let topic = row.required("topic")?;
        let partition = row.int("partition", 0)?;
        let (partition, offset) = partition.zip(row.position("offset")?).ok_or_else(incomplete)?;
        offsets.insert((topic.to_owned(), partition), Offset(offset));
        if has_expectation {
            expected.push(((topic.to_owned(), partition), row.position("committed")?.map(Offset)));
        }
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
    let current = current_offsets(call, &session, group).await?;
    let moved = expected.iter().find(|(key, offset)| current.get(key) != offset.as_ref());
    if let Some(((topic, number), _)) = moved {
        let message = format!("the group's offset in {topic}-{number} has moved since the preview");
        return Err(Error::Conflict(message));
    }
    let subject = |(topic, all): (&&str, &Vec<String>)| {
        format!("group {group}: topic {topic} to {}", all.join(","))
    };
    let subjects: Vec<String> = by_topic.iter().map(subject).collect();
    audited(call, "reset-offsets", &subjects, session.admin.reset_offsets(group, &offsets)).await?;
    Ok(json!({}))
}
