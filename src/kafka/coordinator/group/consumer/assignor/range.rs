//! The `range` assignor: each topic is split into as many ranges as it has subscribers, in the
//! order of the members. Topics with the same subscribers and as many partitions are split alike,
//! so that a member gets the same partition numbers of each. Static members come first, sorted by
//! instance id, so that a restarted static member gets the same partitions again.

use super::AssignmentInput;
use crate::group::consumer::partitions::Partitions;
use purlin_base::types::{PartitionId, PartitionIndex};

/// Computes the target assignment of each member.
pub(in crate::group::consumer) fn range(input: &AssignmentInput<'_>) -> Vec<Partitions> {
    let mut sorted_members: Vec<usize> = (0..input.members.len()).collect();
    sorted_members.sort_unstable_by_key(|member| {
        let candidate = &input.members[*member];
        (candidate.instance.is_none(), candidate.instance, candidate.id)
    });

    // A class is a set of members with the same subscription. Topics are sorted by the classes that
    // subscribe to them, so that consecutive topics can reuse the list of subscribers.
    let classes = input.classes_by_topic();
    let mut order: Vec<usize> = (0..input.topics.len()).collect();
    order.sort_by(|a, b| classes[*a].cmp(&classes[*b]));
    let mut subscribers = Vec::new();
    let mut previous_classes = None;

    let mut result = vec![Partitions::new(); input.members.len()];
    for topic in order {
        let wanted_by = &classes[topic];
        if previous_classes != Some(wanted_by) {
            let wants =
                |member: &&usize| wanted_by.binary_search(&input.members[**member].class).is_ok();
            subscribers = sorted_members.iter().filter(wants).copied().collect();
            previous_classes = Some(wanted_by);
        }
        let (id, partition_count) = input.topics[topic];
        let count = i32::try_from(subscribers.len()).unwrap_or(i32::MAX).max(1);
        let per_member = partition_count / count;
        let extra = partition_count % count;
        let mut next = 0;
        for (member_index, member) in (0..).zip(&subscribers) {
            let end = next + per_member + i32::from(member_index < extra);
            if next == end {
                break;
            }
            result[*member]
                .extend((next..end).map(|index| PartitionId::new(id, PartitionIndex(index))));
            next = end;
        }
    }
    result
}
