//! Lets a restore point advance although some topics cannot be saved. It does no I/O.
//!
//! A *restore point* has the offsets of all groups and saved partitions as of one moment. A topic
//! that cannot be saved is *held back*: it keeps its offsets from the earlier point. So do all
//! topics and groups that are tied to it by transactions or group offsets.
//!
//! Invariant: a transaction that committed since the last point is included by the new point in all
//! its topics and groups, or in none.

use super::catalog::Catalog;
use super::point::{Point, positions};
use crate::error::listed;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The topics and groups that keep their state of an earlier point.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Lag {
    /// Why the topics cannot be saved.
    cause: String,
    /// The names of the topics, by id.
    topics: BTreeMap<String, String>,
    /// The consumer groups that are held back.
    groups: BTreeSet<String>,
    /// The committed transactions that touch a held-back topic or group. They are stored so that
    /// the next restore point also includes each of them entirely or not at all.
    ties: BTreeSet<Tie>,
    /// The names of the entries in `topics` that do not use the bucket, so that no restore point
    /// saves their records. They matter only because their transactions may include saved topics.
    #[serde(skip)]
    unsaved: BTreeSet<String>,
}

/// The topics and `__consumer_offsets` partitions (shards) that one transaction has committed to.
/// It is sent between nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tie {
    pub topics: BTreeSet<String>,
    /// The partitions of `__consumer_offsets` that the transaction wrote to. They stand in for its
    /// groups, which a transaction does not record.
    pub shards: BTreeSet<PartitionIndex>,
}

impl Lag {
    pub fn add(&mut self, topic: TopicId, name: &str, cause: &str) {
        self.topics.insert(topic.to_string(), name.to_owned());
        cause.clone_into(&mut self.cause);
    }

    /// Adds an unavailable topic that does not use the bucket. Its records are never saved, but a
    /// transaction that includes it may be unable to complete its commit.
    pub fn add_unsaved(&mut self, topic: TopicId, name: &str, cause: &str) {
        self.topics.insert(topic.to_string(), name.to_owned());
        self.unsaved.insert(name.to_owned());
        if self.cause.is_empty() {
            cause.clone_into(&mut self.cause);
        }
    }

    pub fn has_topic(&self, topic: TopicId) -> bool {
        self.topics.contains_key(&topic.to_string())
    }

    pub(super) fn has_group(&self, group: &str) -> bool {
        self.groups.contains(group)
    }

    pub fn topic_names(&self) -> BTreeSet<String> {
        self.topics.values().cloned().collect_tree()
    }

    pub fn tie_count(&self) -> usize {
        self.ties.len()
    }

    /// The cause, and what it holds back.
    pub fn describe(&self) -> String {
        let topics = listed(&Vec::from_iter(self.topics.values().map(String::as_str)));
        let groups = listed(&Vec::from_iter(self.groups.iter().map(String::as_str)));
        let and = if groups.is_empty() { "" } else { ", and the groups " };
        format!("{}, which holds back the topics {topics}{and}{groups}", self.cause)
    }

    /// Adds the topics and groups that cannot advance from `last` to `next` without those that are
    /// held back already.
    fn add_dependents(
        &mut self,
        [last, next]: [&Point; 2],
        catalog: &Catalog,
        ties: &BTreeSet<Tie>,
        shard_of: &dyn Fn(&str) -> Option<PartitionIndex>,
    ) {
        let before: BTreeSet<_> = positions(&last.groups, &[]).collect_tree();
        let moved = positions(&catalog.groups, &[]).filter(|position| !before.contains(position));
        let moved: BTreeSet<_> = moved.map(|((group, topic, _), _)| (group, topic)).collect_tree();
        loop {
            let size = self.topics.len() + self.groups.len();
            let names = self.topic_names();
            let shards: BTreeSet<_> =
                self.groups.iter().filter_map(|group| shard_of(group)).collect_tree();
            let mut tied = Tie::default();
            for tie in ties.iter().chain(last.lag.iter().flat_map(|lag| &lag.ties)) {
                if !(tie.topics.is_disjoint(&names) && tie.shards.is_disjoint(&shards)) {
                    tied.topics.extend(tie.topics.iter().cloned());
                    tied.shards.extend(&tie.shards);
                    self.ties.insert(tie.clone());
                }
            }
            let topics = next.saved_topics().filter(|(_, topic)| tied.topics.contains(&topic.name));
            self.topics.extend(topics.map(|(id, topic)| (id.clone(), topic.name.clone())));
            let groups = moved.iter().filter(|(group, topic)| {
                (names.contains(*topic) && !self.unsaved.contains(*topic))
                    || shard_of(group).is_some_and(|shard| tied.shards.contains(&shard))
            });
            self.groups.extend(groups.map(|(group, _)| (*group).to_owned()));
            if self.topics.len() + self.groups.len() == size {
                return;
            }
        }
    }
}

impl Point {
    /// Resets the held-back topics and groups to their state in the previous point, `last`. `ties`
    /// are the transactions that have committed since `last`.
    pub fn hold_back(
        &mut self,
        mut lag: Lag,
        last: &Self,
        catalog: &Catalog,
        ties: &BTreeSet<Tie>,
        shard_of: &dyn Fn(&str) -> Option<PartitionIndex>,
    ) {
        lag.add_dependents([last, self], catalog, ties, shard_of);
        let mut untied = std::mem::take(&mut lag.unsaved);
        untied.retain(|name| !lag.ties.iter().any(|tie| tie.topics.contains(name)));
        lag.topics.retain(|_, name| !untied.contains(name));
        if lag.topics.is_empty() {
            return;
        }
        lag.topics.retain(|id, _| catalog.topics.contains_key(id));
        for id in lag.topics.keys() {
            self.topics.remove(id);
            if let Some(mut topic) = last.topics.get(id).cloned() {
                topic.as_of = topic.as_of.or(Some(last.moment()));
                topic.partitions.iter_mut().for_each(|partition| partition.follows_loss = false);
                self.topics.insert(id.clone(), topic);
            }
        }
        let same = self.saved_topics().filter(|(id, _)| last.topics.contains_key(*id));
        let same: BTreeSet<_> = same.map(|(_, topic)| &topic.name).collect_tree();
        let mut groups = catalog.groups.clone();
        let mut shares = catalog.share_groups.clone();
        for group in groups.iter_mut().filter(|group| lag.has_group(&group.name)) {
            let before = last.groups.iter().filter(|previous| previous.name == group.name);
            let rows = before
                .flat_map(|previous| &previous.offsets)
                .filter(|commit| same.contains(&commit.topic));
            group.offsets = rows.cloned().collect();
        }
        // A share group is set back only in the topics that are held back, because it takes part in
        // no transaction.
        let names = lag.topic_names();
        for group in &mut shares {
            let before = last.share_groups.iter().filter(|previous| previous.name == group.name);
            let rows = before
                .flat_map(|previous| &previous.partitions)
                .filter(|partition| names.contains(&partition.topic));
            group.partitions.retain(|partition| !names.contains(&partition.topic));
            group.partitions.extend(rows.cloned());
        }
        self.set_groups(groups, shares);
        self.lag = Some(lag);
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::CatalogTopic;
    use super::*;
    use purlin_base::types::point::OffsetSnapshot;
    use purlin_base::types::tier::TopicFacts;
    use purlin_base::types::{Offset, TimestampMs};
    use purlin_client_core::bulk::{Group, GroupOffset};

    const TOPICS: [&str; 4] = ["a", "b", "c", "d"];

    fn id(name: &str) -> TopicId {
        TopicId([name.as_bytes()[0]; 16])
    }

    fn shard(group: &str) -> PartitionIndex {
        PartitionIndex(group.as_bytes()[0].into())
    }

    /// Each topic ends at `end`, and a group of its name has read it.
    fn state(end: Offset) -> (Point, Catalog) {
        let mut catalog = Catalog::default();
        for name in TOPICS.map(str::to_owned) {
            let facts = TopicFacts {
                name: name.clone(),
                created: TimestampMs(0),
                partitions: 1,
                replication_factor: 1,
                configs: BTreeMap::new(),
            };
            let topic = CatalogTopic {
                facts,
                uploaded: Vec::new(),
                retired: BTreeMap::new(),
                synced_ms: None,
            };
            catalog.topics.insert(id(&name).to_string(), topic);
            let row = GroupOffset {
                topic: name.clone(),
                partition: 0,
                offset: end,
                metadata: String::new(),
            };
            catalog.groups.push(Group { name, offsets: vec![row] });
        }
        let cuts = TOPICS
            .into_iter()
            .map(|topic| (id(topic), OffsetSnapshot { end, ..OffsetSnapshot::default() }));
        (Point::new(0, &catalog, cuts, |_| false), catalog)
    }

    /// The topics and groups that stay behind with `a`. A commit has letters for topics and groups.
    fn held(commits: &[(&str, &str)]) -> [String; 2] {
        let (last, _) = state(Offset(1));
        let (mut next, catalog) = state(Offset(2));
        let ties = commits.iter().map(|(topics, groups)| Tie {
            topics: topics.chars().map(String::from).collect(),
            shards: groups.chars().map(|group| shard(&group.to_string())).collect(),
        });
        let mut lag = Lag::default();
        lag.add(id("a"), "a", "a-0 has no leader");
        next.hold_back(lag, &last, &catalog, &ties.collect(), &|group| Some(shard(group)));
        let topics = next.topics.values().filter(|topic| topic.partitions[0].cut.end == Offset(1));
        let groups = next.groups.iter().filter(|group| group.offsets[0].offset == Offset(1));
        let topics = BTreeSet::from_iter(topics.map(|topic| &*topic.name));
        [topics.into_iter().collect(), groups.map(|group| &*group.name).collect()]
    }

    #[test]
    fn a_topic_that_recovers_catches_up_with_its_ties_although_another_still_lags() {
        let tie =
            |topics: [&str; 2]| Tie { topics: topics.map(String::from).into(), ..Tie::default() };
        let mut last = state(Offset(1)).0;
        let mut ties = BTreeSet::from([tie(["a", "b"]), tie(["c", "d"])]);
        for (end, at_fault) in [(2, &["a", "c"][..]), (3, &["a"])] {
            let (mut next, catalog) = state(Offset(end));
            let mut lag = Lag::default();
            at_fault.iter().for_each(|topic| lag.add(id(topic), topic, "no leader"));
            next.hold_back(lag, &last, &catalog, &std::mem::take(&mut ties), &|group| {
                Some(shard(group))
            });
            last = next;
        }
        assert_eq!(
            TOPICS.map(|topic| last.topics[&id(topic).to_string()].partitions[0].cut.end.0),
            [1, 1, 3, 3]
        );
    }

    #[test]
    fn a_topic_that_is_not_saved_holds_back_its_transactions_but_not_its_readers() {
        let lag_with = |written: &[&str]| {
            let (last, _) = state(Offset(1));
            let (mut next, mut catalog) = state(Offset(2));
            let row = GroupOffset { topic: "x".into(), ..catalog.groups[0].offsets[0].clone() };
            catalog.groups[0].offsets.push(row);
            let tie = |topics: &[&str], groups: &[&str]| Tie {
                topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
                shards: groups.iter().map(|group| shard(group)).collect(),
            };
            let ties = BTreeSet::from([tie(&["b"], &["a"]), tie(written, &[])]);
            let mut lag = Lag::default();
            lag.add_unsaved(id("x"), "x", "x-0 has no leader");
            next.hold_back(lag, &last, &catalog, &ties, &|group| Some(shard(group)));
            next.lag.map(|lag| String::from_iter(lag.topic_names()))
        };
        assert_eq!(lag_with(&["c"]), None);
        assert_eq!(lag_with(&["c", "x"]).as_deref(), Some("c"));
    }

    #[test]
    fn a_lag_spreads_along_transactions_and_no_further() {
        assert_eq!(held(&[("cd", "b")]), ["a", "a"]);
        assert_eq!(held(&[("ab", ""), ("bc", "")]), ["abc", "abc"]);
        // Pipelines that read the topic, and one that writes it.
        assert_eq!(held(&[("b", "a"), ("c", "b")]), ["abc", "abc"]);
        assert_eq!(held(&[("a", "d")]), ["a", "ad"]);
        // `x` is not saved.
        assert_eq!(held(&[("ax", ""), ("xb", "")]), ["a", "a"]);
    }
}
