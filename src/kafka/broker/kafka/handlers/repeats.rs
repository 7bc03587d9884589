//! Removes what a request names more than once, so that it is answered once.

use purlin_base::types::PartitionIndex;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// Keeps the first item with each key, in the request's order.
pub(super) fn keep_first<T, K: Hash + Eq>(items: &mut Vec<T>, key: impl Fn(&T) -> K) {
    if items.len() > 1 {
        let mut seen = HashSet::new();
        items.retain(|item| seen.insert(key(item)));
    }
}

/// The partitions that a request has named so far. `K` identifies a topic.
pub(super) struct NamedPartitions<K> {
    by_topic: HashMap<K, HashSet<PartitionIndex>>,
    /// Whether the request has already asked for all topics.
    has_all: bool,
}

impl<K> Default for NamedPartitions<K> {
    fn default() -> Self {
        Self { by_topic: HashMap::new(), has_all: false }
    }
}

impl<K: Hash + Eq> NamedPartitions<K> {
    /// Removes the partitions that were named before, and the topics that this leaves empty.
    /// `parts` returns a topic's key and its list of partitions.
    pub(super) fn remove_repeats<T>(
        &mut self,
        topics: &mut Vec<T>,
        parts: impl Fn(&mut T) -> (K, &mut Vec<PartitionIndex>),
    ) {
        topics.retain_mut(|topic| {
            let (key, indexes) = parts(topic);
            let was_empty = indexes.is_empty();
            let seen = self.by_topic.entry(key).or_default();
            indexes.retain(|index| seen.insert(*index));
            was_empty || !indexes.is_empty()
        });
    }

    /// Does the same as `remove_repeats` for a list in which `None` means all topics. Returns false
    /// if the list held only repeats, so that the caller can drop it.
    pub(super) fn retain_new_partitions<T>(
        &mut self,
        topics: &mut Option<Vec<T>>,
        parts: impl Fn(&mut T) -> (K, &mut Vec<PartitionIndex>),
    ) -> bool {
        let Some(topics) = topics else { return !std::mem::replace(&mut self.has_all, true) };
        let was_empty = topics.is_empty();
        self.remove_repeats(topics, parts);
        was_empty || !topics.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type RequestedTopic = (char, Vec<PartitionIndex>);

    fn topic(name: char, indexes: &[i32]) -> RequestedTopic {
        (name, indexes.iter().copied().map(PartitionIndex).collect())
    }

    #[test]
    fn only_repeats_are_removed_and_the_order_stays() {
        let mut names = vec!['b', 'a', 'b', 'c', 'a'];
        keep_first(&mut names, |name| *name);
        assert_eq!(names, ['b', 'a', 'c']);

        let mut named = NamedPartitions::<char>::default();
        let mut query = |mut topics: Option<Vec<RequestedTopic>>| {
            named
                .retain_new_partitions(&mut topics, |topic| (topic.0, &mut topic.1))
                .then_some(topics)
        };
        let repeating =
            vec![topic('a', &[2, 1, 2]), topic('b', &[1]), topic('a', &[1]), topic('c', &[])];
        let once = vec![topic('a', &[2, 1]), topic('b', &[1]), topic('c', &[])];
        assert_eq!(query(Some(repeating)), Some(Some(once)));
        assert_eq!(query(Some(vec![topic('b', &[1])])), None);
        assert_eq!(query(Some(vec![topic('b', &[1, 3])])), Some(Some(vec![topic('b', &[3])])));
        assert_eq!(query(Some(Vec::new())), Some(Some(Vec::new())));
        assert_eq!([query(None), query(None)], [Some(None), None]);
    }
}
