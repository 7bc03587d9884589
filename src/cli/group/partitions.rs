//! How far behind a group is in its partitions.

use crate::client::Admin;
use crate::client::admin::TopicPartition;
use crate::client::group::Committed;
use crate::types::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one topic's leaders may take to tell its offsets: a listing must not hang on a partition
/// whose leader is away.
const TELL_MAX: Duration = Duration::from_secs(3);

/// Start and end of each partition of the topics that were asked about so far.
#[derive(Debug, Default)]
pub(super) struct Lags {
    topics: BTreeMap<String, BTreeMap<i32, (Offset, Offset)>>,
}

impl Lags {
    /// Log start offset and end of a partition; nothing for a topic that is gone, or whose leader
    /// does not answer.
    pub(super) async fn range(
        &mut self,
        admin: &Admin,
        topic: &str,
        partition: i32,
    ) -> Option<(Offset, Offset)> {
        if !self.topics.contains_key(topic) {
            let asked = tokio::time::timeout(TELL_MAX, admin.known_offsets(topic)).await;
            let offsets = asked.ok().and_then(Result::ok).unwrap_or_default();
            self.topics.insert(topic.to_owned(), offsets);
        }
        self.topics.get(topic)?.get(&partition).copied()
    }

    /// Records that a group has not read, over all partitions that it has committed; nothing when
    /// that is known of none.
    pub(super) async fn total(
        &mut self,
        admin: &Admin,
        committed: &BTreeMap<TopicPartition, Committed>,
    ) -> Option<i64> {
        let mut total = None;
        for ((topic, partition), at) in committed {
            if let Some(range) = self.range(admin, topic, *partition).await {
                *total.get_or_insert(0) += lag(at.offset, range);
            }
        }
        total
    }
}

/// Records between a committed offset and the end. What retention has taken is not waited for.
pub(super) fn lag(committed: Offset, (start, end): (Offset, Offset)) -> i64 {
    end.since(committed.max(start)).max(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_what_can_still_be_read() {
        let range = (Offset(10), Offset(30));
        assert_eq!(lag(Offset(25), range), 5);
        assert_eq!(lag(Offset(3), range), 20, "the records before 10 are gone");
        assert_eq!(lag(Offset(40), range), 0, "the end was there once");
    }
}
