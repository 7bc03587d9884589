//! Puts each cause into words. Names that clients chose are escaped here.

use super::{Cause, Kind};
use crate::admin::{GroupMember, TopicPartition};
use crate::holds::{Hold, Owner};
use purlin_admin_api::lag::{Departure, DepartureReason, REBALANCES_WINDOW_MS};
use purlin_admin_api::load;
use purlin_admin_api::span::rounded;
use purlin_base::types::text::{printable, shell_word};
use std::fmt;

/// The most partitions or members that a message names.
const NAMED_MAX: usize = 3;
/// The most partitions that a cause lists.
const LISTED_MAX: usize = 100;

/// A present or former member, as a message names it.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    id: &'a str,
    client_id: &'a str,
    host: &'a str,
}

impl<'a> From<&'a GroupMember> for Member<'a> {
    fn from(member: &'a GroupMember) -> Self {
        Self { id: &member.id, client_id: &member.client_id, host: &member.host }
    }
}

impl<'a> From<&'a Departure> for Member<'a> {
    fn from(departure: &'a Departure) -> Self {
        Self { id: &departure.member, client_id: &departure.client_id, host: &departure.host }
    }
}

impl fmt::Display for Member<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [id, client_id, host] = [self.id, self.client_id, self.host].map(printable);
        write!(f, "member {id} (client '{client_id}' at {host})")
    }
}

impl Cause {
    fn new(kind: Kind, message: String, advice: &str) -> Self {
        Self {
            kind,
            message,
            advice: advice.to_owned(),
            command: None,
            age_ms: None,
            partitions: Vec::new(),
            member: None,
            client: None,
            transactional_id: None,
            producer_id: None,
        }
    }

    fn lasting(self, age_ms: Option<i64>) -> Self {
        Self { age_ms, ..self }
    }

    fn affecting(self, partitions: &[&TopicPartition]) -> Self {
        let listed = partitions.iter().take(LISTED_MAX);
        Self { partitions: listed.map(|name| partition_name(name)).collect(), ..self }
    }

    fn of_member(self, member: Option<Member<'_>>) -> Self {
        Self {
            member: member.map(|member| member.id.to_owned()),
            client: member.map(|member| member.client_id.to_owned()),
            ..self
        }
    }
}

fn partition_name((topic, partition): &TopicPartition) -> String {
    format!("{}-{partition}", printable(topic))
}

/// Names the first few of `count` items.
fn some(items: impl Iterator<Item = String>, count: usize) -> String {
    let named = Vec::from_iter(items.take(NAMED_MAX)).join(", ");
    match count.saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

fn places(partitions: &[&TopicPartition]) -> String {
    some(partitions.iter().map(|name| partition_name(name)), partitions.len())
}

/// A command with one operand, which may look like a flag.
fn with_operand(command: &str, operand: &str) -> String {
    let separator = if operand.starts_with('-') { "-- " } else { "" };
    format!("{command} {separator}{}", shell_word(operand))
}

/// `hold` is the transaction in the first of the `blocked` partitions.
pub(super) fn transaction(hold: &Hold, age_ms: i64, blocked: &[&TopicPartition]) -> Cause {
    let mut message = hold.summary();
    if hold.age_ms.is_none() {
        message += &format!("; it has been open for at least {}", rounded(age_ms));
    }
    if let [_, others @ ..] = blocked
        && !others.is_empty()
    {
        message += &format!("; also held back: {}", places(others));
    }
    let waits = "Consumers with isolation.level=read_committed wait for it.";
    let (advice, command) = match &hold.owner {
        Owner::Tracked { transactional_id, timeout_ms, .. } => (
            format!(
                "{waits} It ends when its producer finishes or restarts, or {} after it began. If \
                 the producer is gone for good, abort it, which discards its records.",
                rounded((*timeout_ms).into())
            ),
            Some(with_operand("purlin txn abort", transactional_id)),
        ),
        Owner::Hanging => (format!("{waits} Aborting it discards its records."), hold.command()),
        Owner::Unknown(_) => match hold.command() {
            None => (format!("{waits} Ask an administrator to describe this group."), None),
            command => (waits.to_owned(), command),
        },
    };
    Cause {
        command,
        transactional_id: hold.transactional_id().map(str::to_owned),
        producer_id: hold.producer_id.map(|id| id.0),
        ..Cause::new(Kind::Transaction, message, &advice).lasting(Some(age_ms)).affecting(blocked)
    }
}

pub(super) fn pending_offsets(
    producer_id: i64,
    transactional_id: Option<&str>,
    age_ms: i64,
    stalled: &[&TopicPartition],
) -> Cause {
    let subject = match transactional_id {
        Some(id) => format!("the open transaction '{}'", printable(id)),
        None => format!("an open transaction of producer {producer_id}"),
    };
    let message = format!(
        "{subject} has the group's next offsets in {}, which have not moved for {}",
        places(stalled),
        rounded(age_ms)
    );
    let advice = "A member that takes these partitions over waits until it ends. If its producer \
                  is gone for good, abort it, which discards its records.";
    Cause {
        command: transactional_id.map(|id| with_operand("purlin txn abort", id)),
        transactional_id: transactional_id.map(str::to_owned),
        producer_id: Some(producer_id),
        ..Cause::new(Kind::Transaction, message, advice).lasting(Some(age_ms)).affecting(stalled)
    }
}

/// Says who left, when and why.
fn departure_message(departure: &Departure) -> String {
    let member = Member::from(departure);
    let ago = rounded(departure.ago_ms);
    let limit = rounded(departure.poll_interval_ms);
    match departure.reason {
        DepartureReason::PollTimeout => format!(
            "{member} stopped polling, and left {ago} ago when its max.poll.interval.ms of {limit} \
             ran out"
        ),
        DepartureReason::Stalled => format!(
            "{member} stopped committing, and left {ago} ago, as a consumer does that has not \
             polled within its max.poll.interval.ms of {limit}"
        ),
        DepartureReason::SessionTimeout => {
            format!("{member} stopped sending heartbeats, and was removed {ago} ago")
        }
        DepartureReason::RebalanceTimeout => format!(
            "{member} did not take part in a rebalance within {limit}, and was removed {ago} ago"
        ),
        DepartureReason::Left => format!("{member} left {ago} ago"),
    }
}

fn departure_advice(reason: DepartureReason) -> &'static str {
    match reason {
        DepartureReason::PollTimeout
        | DepartureReason::Stalled
        | DepartureReason::RebalanceTimeout => {
            "Read that process's log, and restart it if it hangs. If it is only slow, lower \
             max.poll.records or raise max.poll.interval.ms."
        }
        DepartureReason::SessionTimeout => {
            "That process was killed, frozen or cut off. Read its log, and start it again."
        }
        DepartureReason::Left => {
            "Start a consumer. If that process still runs, it has stopped polling: a consumer \
             leaves its group after max.poll.interval.ms without a poll."
        }
    }
}

pub(super) fn no_members(empty_ms: Option<i64>, last: Option<&Departure>) -> Cause {
    let message = match (last, empty_ms) {
        (Some(last), _) => format!("the group has no members: {}", departure_message(last)),
        (None, Some(ms)) => format!("the group has had no members for {}", rounded(ms)),
        (None, None) => "the group has no members".to_owned(),
    };
    let advice = last.map_or("Start a consumer, or delete the group if it is not used.", |last| {
        departure_advice(last.reason)
    });
    Cause::new(Kind::NoMembers, message, advice).lasting(empty_ms).of_member(last.map(Member::from))
}

pub(super) fn standalone_stalled(age_ms: i64, stalled: &[&TopicPartition]) -> Cause {
    let message = format!(
        "the group has no members, and the consumer that commits for it has not advanced in {} for \
         {}",
        places(stalled),
        rounded(age_ms)
    );
    let advice = "That consumer assigns its own partitions. Check that it still runs.";
    Cause::new(Kind::NoMembers, message, advice).lasting(Some(age_ms)).affecting(stalled)
}

pub(super) fn lost_member(departure: &Departure) -> Cause {
    Cause::new(Kind::MemberLeft, departure_message(departure), departure_advice(departure.reason))
        .lasting(Some(departure.ago_ms))
        .of_member(Some(departure.into()))
}

pub(super) fn rebalance(group: &str, age_ms: Option<i64>, awaited: &[Member<'_>]) -> Cause {
    let mut message = match age_ms {
        Some(ms) => format!("the group has been rebalancing for {}", rounded(ms)),
        None => "the group is rebalancing".to_owned(),
    };
    let advice = if awaited.is_empty() {
        "If that goes on, look for a member that has stopped polling."
    } else {
        message += ", and waits for ";
        message += &some(awaited.iter().map(Member::to_string), awaited.len());
        "A member takes part in a rebalance only when it polls. Read that process's log, and \
         restart it. Otherwise it is removed after its max.poll.interval.ms."
    };
    Cause {
        command: awaited.is_empty().then(|| with_operand("purlin group describe --members", group)),
        ..Cause::new(Kind::Rebalance, message, advice)
            .lasting(age_ms)
            .of_member(awaited.first().copied())
    }
}

pub(super) fn frequent_rebalances(count: usize) -> Cause {
    let message = format!(
        "the group has rebalanced {count} times in the last {}",
        rounded(REBALANCES_WINDOW_MS)
    );
    let advice = "Each rebalance interrupts its members. Look for consumers that restart, or that \
                  exceed max.poll.interval.ms.";
    Cause::new(Kind::Rebalance, message, advice)
}

pub(super) fn quota(client: &load::Client, slowed: &[&TopicPartition]) -> Cause {
    let client_id = client.key.client_id.as_deref().unwrap_or_default();
    // The delays of several connections add up, and may exceed the time that has passed.
    let percent = (client.rates.throttled_ms / 10.0).min(100.0);
    let message = format!(
        "a quota has delayed client '{}' of user {} at {}, which reads {}, for {percent:.0} % of \
         the last minute",
        printable(client_id),
        printable(&client.key.user),
        printable(&client.key.host),
        places(slowed),
    );
    let advice = "Raise or remove its consumer_byte_rate or request_percentage.";
    Cause {
        command: Some("purlin quota list".to_owned()),
        client: client.key.client_id.clone(),
        ..Cause::new(Kind::Quota, message, advice).affecting(slowed)
    }
}

pub(super) fn silent(member: Member<'_>, silent_ms: i64, behind: &[&TopicPartition]) -> Cause {
    let message = format!(
        "{member} has sent no heartbeat for {}, and still owns {}",
        rounded(silent_ms),
        places(behind)
    );
    let advice = "That process was killed, frozen or cut off, or it is a static member that has \
                  stopped polling. Its partitions go to other members when its session ends.";
    Cause::new(Kind::MemberSilent, message, advice)
        .lasting(Some(silent_ms))
        .affecting(behind)
        .of_member(Some(member))
}

/// `commit_age_ms` is the time since the last commit in any of the `stalled` partitions.
pub(super) fn stalled(
    member: Member<'_>,
    waited_ms: i64,
    commit_age_ms: Option<i64>,
    stalled: &[&TopicPartition],
) -> Cause {
    let places = places(stalled);
    let waited = rounded(waited_ms);
    let (message, advice) = match commit_age_ms {
        Some(ms) if 2 * ms < waited_ms => (
            format!(
                "{member} has committed the same offset in {places} for {waited}, while records wait"
            ),
            "It still polls. It may have paused the partition, may keep retrying one record, or \
             may lack Read on the topic. Read that process's log.",
        ),
        Some(ms) => (
            format!(
                "{member} has stopped polling or committing: its last commit in {places} was {} \
                 ago, and records have waited for {waited}",
                rounded(ms)
            ),
            "It still sends heartbeats. Read that process's log, and restart it if it hangs. Also \
             check that it has Read on the topic and on the group.",
        ),
        None => (
            format!(
                "{member} has never committed in {places}, where records have waited for {waited}"
            ),
            "If it gets records, make it commit them. Otherwise read that process's log, and \
             restart it if it hangs.",
        ),
    };
    Cause::new(Kind::MemberStalled, message, advice)
        .lasting(Some(waited_ms))
        .affecting(stalled)
        .of_member(Some(member))
}

pub(super) fn undecided(partitions: &[&TopicPartition]) -> String {
    format!(
        "the lag in {} is unknown: the group has no commit there, and its consumer may have \
         started at the earliest record or at the end",
        places(partitions)
    )
}

pub(super) fn unreachable(partitions: &[&TopicPartition]) -> String {
    format!("the lag in {} is unknown: no leader has reported the offsets", places(partitions))
}
