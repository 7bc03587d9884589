//! The client port's part in the cluster's history of events: it names the caller as the cause of a
//! change, records the changes that bypass the metadata, and answers queries under the ACLs.

mod conduct;
mod streaks;

pub(super) use conduct::{Conduct, Evidence, Scrutiny};
pub(super) use streaks::{Listing, Streaks};

use super::broker::Broker;
use super::call::Call;
use purlin_admin_api::events::{Page, Query, SubjectKind, kind};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{Offset, PartitionIndex};
use purlin_metadata::state::events::partition_list;
use purlin_metadata::{Cause, Draft};
use purlin_security::access::{Operation, Resource};

/// The events that match a query, and that the caller may see.
pub(super) fn page(broker: &Broker, call: &Call, query: &Query) -> Page {
    broker.context.metadata.events(query, &|event| {
        let (operation, resource) = required_right(event);
        call.access.allows(operation, resource)
            && event.topic().is_none_or(|topic| call.access.may_list_topic(topic))
    })
}

/// The right to see an event, which is the right to describe what it changed.
fn required_right(event: &Draft) -> (Operation, Resource<'_>) {
    let name = event.subject().name.as_str();
    let resource = match event.subject().kind {
        SubjectKind::Topic => Resource::topic(name),
        SubjectKind::Group => Resource::group(name),
        SubjectKind::Transaction => Resource::transactional_id(name),
        SubjectKind::Schema => Resource::subject(name),
        SubjectKind::Cluster
        | SubjectKind::Node
        | SubjectKind::User
        | SubjectKind::Acl
        | SubjectKind::Quota
        | SubjectKind::Mirror => Resource::CLUSTER,
    };
    match event.kind() {
        kind::CONFIG_CHANGED | kind::QUOTA_CHANGED => (Operation::DescribeConfigs, resource),
        _ => (Operation::Describe, resource),
    }
}

/// The caller, as the cause of the changes that its request makes.
pub(super) fn cause(call: &Call) -> Cause {
    Cause::user(&call.session, call.client_id.as_deref())
}

/// Records a change that the caller has made outside the metadata.
pub(super) fn record(broker: &Broker, call: &Call, draft: Draft) {
    broker.context.metadata.record(cause(call), draft);
}

/// An offset before or after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    At(Offset),
    /// There is no offset.
    Absent,
    /// The offset could not be read.
    Unknown,
}

impl From<Option<Offset>> for Position {
    fn from(offset: Option<Offset>) -> Self {
        offset.filter(|offset| *offset >= Offset::ZERO).map_or(Self::Absent, Self::At)
    }
}

impl Position {
    fn text(self) -> String {
        match self {
            Self::At(offset) => offset.to_string(),
            Self::Absent => "none".to_owned(),
            Self::Unknown => "unknown".to_owned(),
        }
    }
}

/// The change of one partition's offset, such as a group's position or the log's start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OffsetChange {
    pub(super) partition: PartitionIndex,
    pub(super) from: Position,
    pub(super) to: Position,
}

impl OffsetChange {
    pub(super) fn is_rewind(&self) -> bool {
        matches!((self.from, self.to), (Position::At(from), Position::At(to)) if to < from)
    }
}

/// Completes a draft with the offsets of one topic, in the order of the partitions that its detail
/// lists. Returns `None` if no offset has changed.
pub(super) fn with_offsets(draft: Draft, mut changes: Vec<OffsetChange>) -> Option<Draft> {
    changes.retain(|change| change.from != change.to);
    changes.sort_dyn_by_key(|change| change.partition);
    changes.dedup_by_key(|change| change.partition);
    if changes.is_empty() {
        return None;
    }
    let list = |side: fn(&OffsetChange) -> Position| {
        let is_absent = changes.iter().all(|change| side(change) == Position::Absent);
        let texts: Vec<_> = changes.iter().map(|change| side(change).text()).collect();
        (!is_absent).then(|| texts.join(", "))
    };
    let partitions: Vec<_> = changes.iter().map(|change| change.partition).collect();
    let topic = draft.topic().map(|topic| format!("topic {topic}, ")).unwrap_or_default();
    let draft = draft.detail(topic + &partition_list(&partitions));
    Some(draft.was(list(|change| change.from)).became(list(|change| change.to)))
}

/// Records that the caller has set or deleted a group's offsets in one topic.
pub(super) fn record_group_offsets(
    broker: &Broker,
    call: &Call,
    subject: (&str, &str),
    changes: Vec<OffsetChange>,
) {
    if let Some(draft) = group_offsets(subject, changes) {
        record(broker, call, draft);
    }
}

/// The event of a group's offsets in one topic, unless none has changed.
pub(super) fn group_offsets(
    (group, topic): (&str, &str),
    changes: Vec<OffsetChange>,
) -> Option<Draft> {
    let deletes = changes.iter().all(|change| change.to == Position::Absent);
    let kind = if deletes { kind::OFFSETS_DELETED } else { kind::OFFSETS_RESET };
    with_offsets(Draft::new(kind, SubjectKind::Group, group).in_topic(topic), changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_listed_by_partition_and_unchanged_ones_give_no_event() {
        let change = |partition, from: Option<i64>, to: i64| OffsetChange {
            partition: PartitionIndex(partition),
            from: from.map(Offset).into(),
            to: Position::At(Offset(to)),
        };
        let draft = || Draft::new(kind::OFFSETS_RESET, SubjectKind::Group, "g").in_topic("t");
        let changes = vec![change(3, None, 4), change(1, Some(7), 7), change(0, Some(9), 2)];
        let expected = draft().detail("topic t, partitions 0, 3").was(Some("9, none"));
        assert_eq!(with_offsets(draft(), changes), Some(expected.became(Some("2, 4"))));
        assert_eq!(with_offsets(draft(), vec![change(1, Some(7), 7)]), None);
    }
}
