//! The `range` assignor: each topic is split into as many ranges as it has subscribers, in the
//! order of the members. Topics with the same subscribers and as many partitions are split alike,
//! so that a member gets the same partition numbers of each. Static members come first, by their
//! names: one that restarts gets what it had.

use super::AssignmentInput;
use crate::group::consumer::partitions::Partitions;
use purlin_base::types::PartitionIndex;

/// What each member should have.
pub(in crate::group::consumer) fn range(problem: &AssignmentInput<'_>) -> Vec<Partitions> {
    let mut rank: Vec<usize> = (0..problem.members.len()).collect();
    rank.sort_unstable_by_key(|member| {
        let candidate = &problem.members[*member];
        (candidate.instance.is_none(), candidate.instance, candidate.id)
    });

    // Topics that are wanted by the same classes have the same subscribers: one list does for them.
    let classes = problem.classes_by_topic();
    let mut order: Vec<usize> = (0..problem.topics.len()).collect();
    order.sort_by(|a, b| classes[*a].cmp(&classes[*b]));
    let mut subscribers = Vec::new();
    let mut listed = None;

    let mut result = vec![Partitions::new(); problem.members.len()];
    for topic in order {
        let wanted_by = &classes[topic];
        if listed != Some(wanted_by) {
            let wants =
                |member: &&usize| wanted_by.binary_search(&problem.members[**member].class).is_ok();
            subscribers = rank.iter().filter(wants).copied().collect();
            listed = Some(wanted_by);
        }
        let (id, partition_count) = problem.topics[topic];
        let count = i32::try_from(subscribers.len()).unwrap_or(i32::MAX).max(1);
        let each = partition_count / count;
        let extra = partition_count % count;
        let mut next = 0;
        for (member_index, member) in (0..).zip(&subscribers) {
            let end = next + each + i32::from(member_index < extra);
            if next == end {
                break;
            }
            result[*member].extend((next..end).map(|index| (id, PartitionIndex(index))));
            next = end;
        }
    }
    result
}
