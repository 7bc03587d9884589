//! Parses and resolves the `TOPIC[:N,…]` arguments by which users select partitions.

use purlin_base::ordered::SortDyn as _;
use purlin_client_core::{Admin, Error};
use purlin_terminal::failure::Failure;
use std::collections::BTreeMap;

/// A topic, or some of its partitions: `TOPIC` or `TOPIC:0,3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) topic: String,
    /// The selected partitions. An empty list selects all.
    pub(super) partitions: Vec<i32>,
}

impl Selection {
    /// Parses the values of `--topic`.
    pub(super) fn parse_all(texts: &[String]) -> Result<Vec<Self>, Failure> {
        let invalid = |text: &String| {
            Failure::Usage(format!("--topic '{text}' is neither TOPIC nor TOPIC:0,1,…"))
        };
        let parse = |text: &String| Self::parse(text).ok_or_else(|| invalid(text));
        texts.iter().map(parse).collect()
    }

    /// Parses one argument, as a `value_parser` of clap.
    pub(super) fn argument(text: &str) -> Result<Self, &'static str> {
        Self::parse(text).ok_or("write TOPIC or TOPIC:0,1,…")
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

/// The selected partitions by topic, sorted. Fails if one does not exist.
pub(super) async fn resolve(
    admin: &Admin,
    selections: &[Selection],
) -> Result<BTreeMap<String, Vec<i32>>, Failure> {
    let mut selected: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for Selection { topic, partitions } in selections {
        let info = admin.topic(topic).await?;
        let count = info.partitions.len();
        if let Some(invalid) = partitions.iter().find(|number| info.partition(**number).is_none()) {
            let topic = topic.clone();
            return Err(Error::UnknownPartition { topic, partition: *invalid, count }.into());
        }
        let all = selected.entry(topic.clone()).or_default();
        match partitions.as_slice() {
            [] => all.extend(0..count as i32),
            some => all.extend(some),
        }
        all.sort_dyn();
        all.dedup();
    }
    Ok(selected)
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
}
