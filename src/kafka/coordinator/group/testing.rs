//! Scripts for tests of groups: one shard, topics, and a clock that moves when told to.
//!
//! ```ignore
//! let mut script = Script::default();
//! script.create_topic("t", 3);
//! let first = script.send(9, Request::JoinGroup(join));   // waits, or not
//! let reply = script.call(4, Request::Heartbeat(beat));   // Some(response), when it is there at once
//! script.advance(3_000);                                  // does all that becomes due
//! let joined = script.answer(first);                      // Some(response) once it was given
//! script.fail_over();                                     // another node loads the shard
//! ```
//!
//! Every step is checked: one response to a ticket, and no more records than fit one batch.
//! [`Script::fail_over`] also checks that what is stored leads to the same state however far the log
//! was compacted. For that, `ClassicGroup::stored` and `ConsumerGroup::stored` give as text all that
//! has to survive; a group of which nothing is stored gives nothing.

use super::record::{EncodedRecord, Record};
use super::{
    Call, Caller, Effects, Group, GroupConfig, Groups, Now, Request, Response, Ticket, Topic,
    Topics, TopicsChange,
};
use crate::limits::GROUP_BATCH_BYTES_MAX;
use bytes::Bytes;
use purlin_base::protocol::Str;
use purlin_base::types::{TimestampMs, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The topics of a cluster that only exists in a test.
#[derive(Debug, Default)]
pub(super) struct TestTopics {
    topics: BTreeMap<String, Topic>,
    created: u64,
    pub(super) has_copied_topics: bool,
    pub(super) is_cut_over: bool,
    pub(super) first_epoch: i32,
}

impl TestTopics {
    /// Creates a topic, or gives it more partitions. Groups do not hear of it.
    pub(super) fn create(&mut self, name: &str, partition_count: i32) -> TopicId {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.partition_count = partition_count;
            return topic.id;
        }
        self.created += 1;
        let mut id = [0; 16];
        id[8..].copy_from_slice(&self.created.to_be_bytes());
        let topic = Topic { name: name.into(), id: TopicId(id), partition_count };
        self.topics.insert(name.to_owned(), topic);
        TopicId(id)
    }

    /// Deletes a topic. Groups do not hear of it.
    pub(super) fn delete(&mut self, name: &str) -> TopicId {
        self.topics.remove(name).expect("a topic to delete").id
    }
}

impl Topics for TestTopics {
    fn has_copied_topics(&self) -> bool {
        self.has_copied_topics
    }

    fn is_cut_over(&self, _: TopicId) -> bool {
        self.is_cut_over
    }

    fn first_epoch(&self, _: TopicId) -> purlin_base::types::LeaderEpoch {
        purlin_base::types::LeaderEpoch(self.first_epoch)
    }

    fn by_name(&self, name: &str) -> Option<Topic> {
        self.topics.get(name).cloned()
    }

    fn by_id(&self, id: TopicId) -> Option<Topic> {
        self.topics.values().find(|topic| topic.id == id).cloned()
    }

    fn each_name(&self, each: &mut dyn FnMut(&str)) {
        self.topics.keys().for_each(|name| each(name));
    }
}

/// One shard, with the world around it.
pub(super) struct Script {
    pub(super) groups: Groups,
    pub(super) topics: TestTopics,
    /// All records written so far, in order.
    pub(super) log: Vec<EncodedRecord>,
    config: Arc<GroupConfig>,
    now: Now,
    calls: u64,
    responses: BTreeMap<Ticket, Response>,
    responded: BTreeSet<Ticket>,
}

impl Default for Script {
    fn default() -> Self {
        Self::new(GroupConfig::default())
    }
}

impl Script {
    pub(super) fn new(config: GroupConfig) -> Self {
        let config = Arc::new(config);
        let time = TimestampMs(1_700_000_000_000);
        let mut script = Self {
            groups: Groups::new(Arc::clone(&config)),
            topics: TestTopics::default(),
            log: Vec::new(),
            config,
            now: Now { monotonic_ms: 1_000_000, time },
            calls: 0,
            responses: BTreeMap::new(),
            responded: BTreeSet::new(),
        };
        script.load();
        script
    }

    /// The time of the script.
    pub(super) fn now(&self) -> Now {
        self.now
    }

    /// Creates a topic, or gives it more partitions, and tells the groups.
    pub(super) fn create_topic(&mut self, name: &str, partition_count: i32) -> TopicId {
        let id = self.topics.create(name, partition_count);
        let changed = BTreeSet::from([name.into()]);
        self.notify(&TopicsChange { changed, ..Default::default() });
        id
    }

    /// Deletes a topic, and tells the groups.
    pub(super) fn delete_topic(&mut self, name: &str) {
        let id = self.topics.delete(name);
        let deleted = BTreeSet::from([(name.into(), id)]);
        self.notify(&TopicsChange { deleted, ..Default::default() });
    }

    /// Tells the groups of topics that changed.
    pub(super) fn notify(&mut self, change: &TopicsChange) {
        let effects = self.groups.topics_changed(self.now, &self.topics, change);
        self.carry_out(effects);
        self.advance(0);
    }

    /// Calls with a request of that version. The response is at [`Self::response`], now or later.
    pub(super) fn send(&mut self, version: i16, request: Request) -> Ticket {
        let caller = Caller {
            version,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            fresh_id: Str::EMPTY,
        };
        self.send_as(caller, request)
    }

    /// As [`Self::send`], from a client of its own. A fresh id is made up if it has none.
    pub(super) fn send_as(&mut self, mut caller: Caller, request: Request) -> Ticket {
        self.calls += 1;
        let ticket = Ticket(self.calls);
        if caller.fresh_id.is_empty() {
            caller.fresh_id = format!("00000000-0000-4000-8000-{:012}", self.calls).into();
        }
        let call = Call { ticket, caller, request };
        let effects = self.groups.handle(self.now, &self.topics, call);
        self.carry_out(effects);
        ticket
    }

    /// Calls, and gives the response if it is there at once.
    pub(super) fn call(&mut self, version: i16, request: Request) -> Option<Response> {
        let ticket = self.send(version, request);
        self.response(ticket)
    }

    /// The response to a call, if it was given.
    pub(super) fn response(&self, ticket: Ticket) -> Option<Response> {
        self.responses.get(&ticket).cloned()
    }

    /// Lets time pass, does everything that becomes due at its time, and gives the responses that
    /// came of it.
    pub(super) fn advance(&mut self, by_ms: i64) -> Vec<(Ticket, Response)> {
        let end_ms = self.now.monotonic_ms + by_ms;
        let mut responses = Vec::new();
        for step in 0.. {
            assert!(step < 1_000_000, "timers that never stop being due");
            let Some(due_ms) = self.groups.due_at_ms().filter(|due_ms| *due_ms <= end_ms) else {
                break;
            };
            self.move_to(due_ms.max(self.now.monotonic_ms));
            let effects = self.groups.tick(self.now, &self.topics);
            responses.extend(effects.responses.iter().cloned());
            self.carry_out(effects);
        }
        self.move_to(end_ms);
        responses
    }

    fn move_to(&mut self, monotonic_ms: i64) {
        self.now.time.0 += monotonic_ms - self.now.monotonic_ms;
        self.now.monotonic_ms = monotonic_ms;
    }

    fn carry_out(&mut self, effects: Effects) {
        let size =
            |record: &EncodedRecord| record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
        let bytes: usize = effects.records.iter().map(size).sum();
        assert!(bytes < GROUP_BATCH_BYTES_MAX, "a step of {bytes} bytes");
        self.log.extend(effects.records);
        for (ticket, response) in effects.responses {
            assert!(self.responded.insert(ticket), "{ticket:?} was answered twice");
            self.responses.insert(ticket, response);
        }
    }

    /// Another node takes over: what was only in memory is gone. Calls that wait are never answered.
    pub(super) fn fail_over(&mut self) {
        let before = self.groups.stored();
        let whole = self.log.clone();
        let compacted = compact(&whole);
        let without_tombstones: Vec<EncodedRecord> =
            compacted.iter().filter(|record| record.value.is_some()).cloned().collect();
        for (log, what) in [
            (whole, "the whole log"),
            (compacted, "a compacted log"),
            (without_tombstones, "a compacted log without tombstones"),
        ] {
            self.replay(log);
            assert_eq!(before, self.groups.stored(), "the state before, and loaded from {what}");
        }
        self.load();
    }

    /// Another node takes over that has only the first `committed` records. What rested on the others
    /// must not have been told to anybody.
    pub(super) fn lose_after(&mut self, committed: usize) {
        let mut log = std::mem::take(&mut self.log);
        log.truncate(committed);
        self.replay(log);
        self.load();
    }

    fn replay(&mut self, log: Vec<EncodedRecord>) {
        self.groups = Groups::new(Arc::clone(&self.config));
        for EncodedRecord { key, value } in log.iter().cloned() {
            match Record::decode(key.clone(), value.clone()).expect("a record that decodes") {
                Some(record) => self.groups.replay(record),
                None => self.groups.replay_streams(key, value).expect("a record that decodes"),
            }
        }
        self.log = log;
    }

    fn load(&mut self) {
        let effects = self.groups.loaded(self.now, &self.topics);
        self.carry_out(effects);
        self.advance(0);
    }
}

/// The last record of each key, in the order of the log.
fn compact(log: &[EncodedRecord]) -> Vec<EncodedRecord> {
    let last: BTreeMap<&Bytes, usize> =
        log.iter().enumerate().map(|(index, record)| (&record.key, index)).collect();
    let is_last = |index: usize, record: &EncodedRecord| last.get(&record.key) == Some(&index);
    let kept = log.iter().enumerate().filter(|(index, record)| is_last(*index, record));
    kept.map(|(_, record)| record.clone()).collect()
}

impl Groups {
    /// All that has to survive a failover, as text.
    fn stored(&self) -> BTreeMap<String, String> {
        let mut stored = self.table.offsets.stored();
        for (name, group) in &self.table.groups {
            let text = match group {
                Group::Classic(group) => group.stored(),
                Group::Consumer(group) => group.stored(),
                Group::Streams(group) => Some(group.stored()),
                Group::Share(_) => None,
            };
            if let Some(text) = text {
                stored.insert(format!("group {name}"), text);
            }
        }
        stored
    }
}

#[test]
fn a_script_counts_its_answers_and_survives_failovers() {
    let mut script = Script::default();
    let id = script.create_topic("t", 3);
    assert_eq!(script.topics.by_id(id).map(|topic| topic.partition_count), Some(3));
    let ticket = script.send(5, Request::DescribeGroup("g".into()));
    assert!(script.response(ticket).is_some());
    assert!(script.call(5, Request::DescribeGroup("g".into())).is_some());
    let before = script.now();
    assert!(script.advance(10).is_empty());
    assert_eq!(script.now().time.0, before.time.0 + 10);
    script.delete_topic("t");
    script.fail_over();
    assert!(script.log.is_empty());
}
