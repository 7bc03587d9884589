//! Partitions as people name them, and how far behind a group is in them.

use crate::cli::failure::Failure;
use crate::client::Admin;
use crate::client::admin::TopicPartition;
use crate::client::group::Committed;
use crate::types::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one topic's leaders may take to tell its offsets: a listing must not hang on a partition
/// whose leader is away.
const TELL_MAX: Duration = Duration::from_secs(3);

/// A topic, or some of its partitions: `TOPIC` or `TOPIC:0,3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) topic: String,
    /// Empty for all.
    pub(super) partitions: Vec<i32>,
}

impl Selection {
    pub(super) fn parse_all(texts: &[String]) -> Result<Vec<Self>, Failure> {
        let wrong = |text: &String| {
            Failure::Usage(format!("--topic '{text}' is neither TOPIC nor TOPIC:0,1,…"))
        };
        let parse = |text: &String| Self::parse(text).ok_or_else(|| wrong(text));
        texts.iter().map(parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let (topic, partitions) = match text.split_once(':') {
            None => (text, Vec::new()),
            Some((topic, numbers)) => {
                let number =
                    |number: &str| number.trim().parse().ok().filter(|number| *number >= 0);
                (topic, numbers.split(',').map(number).collect::<Option<Vec<i32>>>()?)
            }
        };
        (!topic.is_empty()).then(|| Self { topic: topic.to_owned(), partitions })
    }

    pub(super) fn has(&self, topic: &str, partition: i32) -> bool {
        self.topic == topic && (self.partitions.is_empty() || self.partitions.contains(&partition))
    }
}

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
            let asked = tokio::time::timeout(TELL_MAX, admin.offsets(topic)).await;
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
    fn partitions_are_named_by_topic_and_number() {
        let read = |text: &str| Selection::parse(text).map(|one| (one.topic, one.partitions));
        assert_eq!(read("orders"), Some(("orders".to_owned(), vec![])));
        assert_eq!(read("orders:0,3"), Some(("orders".to_owned(), vec![0, 3])));
        for bad in ["", ":1", "orders:", "orders:x", "orders:-1", "orders:1,"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }

    #[test]
    fn lag_counts_what_can_still_be_read() {
        let range = (Offset(10), Offset(30));
        assert_eq!(lag(Offset(25), range), 5);
        assert_eq!(lag(Offset(3), range), 20, "the records before 10 are gone");
        assert_eq!(lag(Offset(40), range), 0, "the end was there once");
    }
}
