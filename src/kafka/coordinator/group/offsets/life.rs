//! A randomized test that compares a shard's committed offsets with a plain map (the model),
//! through commits, deletions, topic changes, expiry and failovers. An acknowledged offset must
//! never move back, and may vanish only if it expires, is deleted or loses its topic. A shard is
//! one partition of `__consumer_offsets`.
//!
//! `PURLIN_TEST_SEED` selects another random run.

use super::tests::{all, commit, send};
use crate::group::testing::Script;
use crate::group::{GroupConfig, Request, Topics};
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_delete::{
    OffsetDeletePartition, OffsetDeleteRequest, OffsetDeleteTopic,
};
use purlin_base::types::PartitionIndex;
use std::collections::BTreeMap;

const GROUPS: [&str; 4] = ["", "a", "a\0", "b"];
const TOPICS: [&str; 3] = ["a", "t", "u"];
const PARTITIONS: i32 = 3;
const RETENTION_MS: i64 = 10_000;
/// How often the shard looks for expired offsets.
const EXPIRY_CHECK_MS: i64 = 1_000;

/// The model's entry for one partition: the committed offset, and when it expires.
#[derive(Debug, Clone, Copy)]
struct ExpectedOffset {
    offset: i64,
    expires_ms: i64,
    /// Whether the record lacks a topic id. A commit with its own retention time is stored in an
    /// old format that has none.
    lacks_topic_id: bool,
}

/// The expected offsets, by index in `GROUPS`, index in `TOPICS` and partition.
type Model = BTreeMap<(usize, usize, i32), ExpectedOffset>;

/// One random run: the shard under test, and its model.
struct Simulation {
    /// The shard, with its simulated clock and topics.
    script: Script,
    random: Seeded,
    model: Model,
    /// The offset of the latest commit. Each commit uses a higher one, so that any step back shows.
    last_offset: i64,
}

impl Simulation {
    /// A random number below `end`.
    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as u64) as usize
    }

    /// Picks a random key of the model.
    fn random_key(&mut self) -> (usize, usize, i32) {
        let group = self.below(GROUPS.len());
        let topic = self.below(TOPICS.len());
        (group, topic, self.below(PARTITIONS as usize) as i32)
    }

    fn exists(&self, topic: usize) -> bool {
        self.script.topics.by_name(TOPICS[topic]).is_some()
    }

    fn now_ms(&self) -> i64 {
        self.script.now().time.0
    }

    /// Takes one random action.
    fn step(&mut self) {
        match self.below(100) {
            0..60 => self.commit(),
            60..70 => self.delete(),
            70..74 => self.change_topic(),
            74..78 => self.script.fail_over(),
            _ => {
                let by_ms = self.random.below(EXPIRY_CHECK_MS as u64) as i64;
                self.script.advance(by_ms);
            }
        }
    }

    fn commit(&mut self) {
        let row @ (group, topic, partition) = self.random_key();
        self.last_offset += 1;
        let mut request = commit(TOPICS[topic], partition, self.last_offset);
        request.group_id = GROUPS[group].into();
        let mut retention_ms = RETENTION_MS;
        let lacks_topic_id = self.random.below(5) == 0;
        if lacks_topic_id {
            retention_ms = self.random.below(2 * RETENTION_MS as u64) as i64;
            request.retention_time_ms = retention_ms;
        }
        let codes = send(&mut self.script, 4, request);
        if self.exists(topic) {
            assert_eq!(codes, [ErrorCode::None]);
            let expires_ms = self.now_ms() + retention_ms;
            self.model.insert(
                row,
                ExpectedOffset { offset: self.last_offset, expires_ms, lacks_topic_id },
            );
        } else {
            assert_eq!(codes, [ErrorCode::UnknownTopicOrPartition]);
        }
    }

    fn delete(&mut self) {
        let row @ (group, topic, partition) = self.random_key();
        let partition_index = PartitionIndex(partition);
        let partitions = vec![OffsetDeletePartition { partition_index, ..Default::default() }];
        let topics = vec![OffsetDeleteTopic {
            name: TOPICS[topic].into(),
            partitions,
            ..Default::default()
        }];
        let request =
            OffsetDeleteRequest { group_id: GROUPS[group].into(), topics, ..Default::default() };
        self.script.call(0, Request::OffsetDelete(request)).expect("an answer");
        // The group with the empty name may commit offsets, but OffsetDelete refuses it.
        if self.exists(topic) && !GROUPS[group].is_empty() {
            self.model.remove(&row);
        }
    }

    /// Deletes a topic or makes it anew, while the shard serves or while nobody coordinates it.
    fn change_topic(&mut self) {
        let topic = self.below(TOPICS.len());
        let name = TOPICS[topic];
        match (self.exists(topic), self.random.chance(50)) {
            (false, _) => drop(self.script.create_topic(name, PARTITIONS)),
            (true, true) => self.script.delete_topic(name),
            (true, false) => {
                // The topic is created again only if all its offsets have a topic id. The next
                // coordinator never sees the deletion, so it would take an offset without an id for
                // one of the new topic, and keep it.
                let of_topic = self.model.iter().filter(|(row, _)| row.1 == topic);
                let any_lacks_topic_id = of_topic.clone().any(|(_, known)| known.lacks_topic_id);
                self.script.topics.delete(name);
                if !any_lacks_topic_id {
                    self.script.topics.create(name, PARTITIONS);
                }
                self.script.fail_over();
            }
        }
        self.model.retain(|row, _| row.1 != topic);
    }

    /// Compares the shard's offsets with the model. An expired offset may remain until the shard's
    /// next expiry check.
    fn check(&mut self) {
        let now_ms = self.now_ms();
        for (group, name) in GROUPS.iter().enumerate() {
            let found: BTreeMap<(usize, usize, i32), i64> = all(&mut self.script, name)
                .into_iter()
                .map(|(topic, partition, offset)| {
                    let topic = TOPICS.iter().position(|name| *name == topic);
                    ((group, topic.expect("a known topic"), partition), offset)
                })
                .collect();
            let ours = self.model.iter().filter(|(row, _)| row.0 == group);
            for (row, known) in ours.clone() {
                match found.get(row) {
                    Some(offset) => assert_eq!(*offset, known.offset, "{row:?}"),
                    None => assert!(now_ms >= known.expires_ms, "{row:?} is gone: {known:?}"),
                }
            }
            for row in found.keys() {
                assert!(self.model.contains_key(row), "{row:?} was taken back");
            }
        }
        // Offsets that the shard has expired are removed from the model, so that a later check
        // fails if one of them reappears.
        let store = &self.script.groups.table.offsets.store;
        self.model.retain(|(group, topic, partition), _| {
            store.get(GROUPS[*group], TOPICS[*topic], PartitionIndex(*partition)).is_some()
        });
    }
}

#[test]
fn acknowledged_commits_never_regress() {
    for seed in purlin_base::testing::seed::range(0..60) {
        println!("PURLIN_TEST_SEED={seed}");
        let config = GroupConfig {
            offsets_retention_ms: RETENTION_MS,
            offsets_retention_check_ms: EXPIRY_CHECK_MS,
            ..Default::default()
        };
        let mut simulation = Simulation {
            script: Script::new(config),
            random: Seeded::new(seed),
            model: Model::new(),
            last_offset: 0,
        };
        for _ in 0..300 {
            simulation.step();
            simulation.check();
        }
        // After the longest retention without commits, no offsets or groups may be left.
        simulation.script.advance(2 * RETENTION_MS + 3 * EXPIRY_CHECK_MS);
        assert!(
            simulation.script.groups.table.groups.is_empty(),
            "{:?}",
            simulation.script.groups.table.groups
        );
        assert_eq!(simulation.script.groups.table.offsets.store.bytes(), 0);
    }
}
