//! Scripts about offsets.

use crate::group::offsets::sweep::GROUP_SWEEP_OFFSETS_PER_STEP;
use crate::group::record::{OffsetKey, OffsetValue, Record};
use crate::group::testing::Script;
use crate::group::{FetchOffsets, GroupConfig, Request, Response};
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_base::protocol::messages::offset_delete::{
    OffsetDeletePartition, OffsetDeleteRequest, OffsetDeleteTopic,
};
use purlin_base::protocol::messages::offset_fetch::{
    OffsetFetchGroup, OffsetFetchGroupResult, OffsetFetchGroupTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

const DAY_MS: i64 = 24 * 3_600_000;

/// A commit of one consumer outside of any group's protocol.
pub(super) fn commit(topic: &str, partition: i32, offset: i64) -> OffsetCommitRequest {
    let row = OffsetCommitPartition {
        partition_index: PartitionIndex(partition),
        committed_offset: Offset(offset),
        committed_leader_epoch: LeaderEpoch(4),
        committed_metadata: Some(format!("at {offset}").into()),
        ..Default::default()
    };
    let topic =
        OffsetCommitTopic { name: topic.into(), partitions: vec![row], ..Default::default() };
    OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() }
}

/// Commits, and gives the codes of all rows.
pub(super) fn send(
    script: &mut Script,
    version: i16,
    request: OffsetCommitRequest,
) -> Vec<ErrorCode> {
    match script.call(version, Request::OffsetCommit(request)) {
        Some(Response::OffsetCommit(response)) => {
            let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
            rows.map(|row| row.error_code).collect()
        }
        other => panic!("{other:?}"),
    }
}

/// Commits one offset, given with its topic and partition, as a member.
pub(in crate::group) fn commit_as(
    script: &mut Script,
    version: i16,
    member: &str,
    epoch: i32,
    (topic, partition, offset): (&str, i32, i64),
) -> ErrorCode {
    let request = OffsetCommitRequest {
        member_id: member.into(),
        generation_id_or_member_epoch: epoch,
        ..commit(topic, partition, offset)
    };
    send(script, version, request)[0]
}

fn query(script: &mut Script, version: i16, group: OffsetFetchGroup) -> OffsetFetchGroupResult {
    let request = FetchOffsets { group, require_stable: true };
    match script.call(version, Request::OffsetFetch(request)) {
        Some(Response::OffsetFetch(result)) => result,
        other => panic!("{other:?}"),
    }
}

/// All offsets of a group, by topic and partition.
pub(in crate::group) fn all(script: &mut Script, group: &str) -> Vec<(String, i32, i64)> {
    let group = OffsetFetchGroup { group_id: group.into(), topics: None, ..Default::default() };
    let result = query(script, 8, group);
    assert_eq!(result.error_code, ErrorCode::None);
    let rows = result.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|row| (topic.name.to_string(), row.partition_index.0, row.committed_offset.0))
    });
    rows.collect()
}

/// One offset with what belongs to it.
fn fetch(script: &mut Script, topic: &str, partition: i32) -> (i64, i32, Option<Str>, ErrorCode) {
    let topic = OffsetFetchGroupTopic {
        name: topic.into(),
        partition_indexes: vec![PartitionIndex(partition)],
        ..Default::default()
    };
    let topics = Some(vec![topic]);
    let group = OffsetFetchGroup { group_id: "g".into(), topics, ..Default::default() };
    let result = query(script, 9, group);
    assert_eq!(result.error_code, ErrorCode::None);
    let row = &result.topics[0].partitions[0];
    (row.committed_offset.0, row.committed_leader_epoch.0, row.metadata.clone(), row.error_code)
}

const NO_OFFSET: (i64, i32, Option<Str>, ErrorCode) = (-1, -1, Some(Str::EMPTY), ErrorCode::None);

fn groups(script: &mut Script) -> Vec<String> {
    script.groups.table.groups.keys().map(Str::to_string).collect()
}

/// Section 7, commit, "Simple consumers": the first commit of a consumer without a group's protocol
/// makes the group; who claims a generation of an unknown group is told off in the version's words.
#[test]
fn trap_7_commit_simple_consumers_make_their_group() {
    let mut script = Script::default();
    script.create_topic("t", 2);
    let member = OffsetCommitRequest {
        generation_id_or_member_epoch: 0,
        member_id: "m".into(),
        ..commit("t", 0, 5)
    };
    assert_eq!(send(&mut script, 8, member.clone()), [ErrorCode::IllegalGeneration]);
    assert_eq!(send(&mut script, 9, member), [ErrorCode::GroupIdNotFound]);
    assert!(groups(&mut script).is_empty());
    assert_eq!(send(&mut script, 2, commit("t", 0, 5)), [ErrorCode::None]);
    assert_eq!(groups(&mut script), ["g"]);
    assert_eq!(send(&mut script, 9, commit("t", 1, 6)), [ErrorCode::None]);
    script.fail_over();
    assert_eq!(all(&mut script, "g"), [("t".into(), 0, 5), ("t".into(), 1, 6)]);
}

/// Section 7, commit, "Metadata dropped": it comes back as it was; too much of it is refused for its
/// partition alone, and so are partitions and topics that do not exist.
#[test]
fn trap_7_commit_metadata_comes_back_or_is_refused_by_partition() {
    let mut script = Script::default();
    let id = script.create_topic("t", 3);
    let mut request = commit("t", 0, 5);
    let rows = &mut request.topics[0].partitions;
    let with =
        |row: &OffsetCommitPartition, partition, metadata: Option<Str>| OffsetCommitPartition {
            partition_index: PartitionIndex(partition),
            committed_metadata: metadata,
            ..row.clone()
        };
    rows.push(with(&rows[0], 1, Some("x".repeat(4097).into())));
    rows.push(with(&rows[0], 2, Some("ß".repeat(2048).into())));
    rows.push(with(&rows[0], 3, None));
    rows.push(with(&rows[0], -1, None));
    let codes = [
        ErrorCode::None,
        ErrorCode::OffsetMetadataTooLarge,
        ErrorCode::None,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicOrPartition,
    ];
    assert_eq!(send(&mut script, 9, request.clone()), codes);
    assert_eq!(fetch(&mut script, "t", 0), (5, 4, Some("at 5".into()), ErrorCode::None));
    assert_eq!(fetch(&mut script, "t", 1), NO_OFFSET);
    assert_eq!(fetch(&mut script, "t", 2).2, Some("ß".repeat(2048).into()));
    assert_eq!(send(&mut script, 9, commit("u", 0, 5)), [ErrorCode::UnknownTopicOrPartition]);

    // From version 10, topics go by id, and an unknown one has a code of its own.
    request.topics[0].name = Str::EMPTY;
    request.topics[0].partitions.truncate(1);
    assert_eq!(send(&mut script, 10, request.clone()), [ErrorCode::UnknownTopicId]);
    request.topics[0].topic_id = id;
    assert_eq!(send(&mut script, 10, request), [ErrorCode::None]);
}

/// Section 7, fetch, "Missing offset as error".
#[test]
fn trap_7_fetch_a_missing_offset_is_no_error() {
    let mut script = Script::default();
    let id = script.create_topic("t", 2);
    assert_eq!(fetch(&mut script, "t", 0), NO_OFFSET);
    assert_eq!(fetch(&mut script, "nothing", 7), NO_OFFSET);
    assert!(all(&mut script, "g").is_empty());
    send(&mut script, 9, commit("t", 1, 5));
    assert_eq!(fetch(&mut script, "t", 0), NO_OFFSET);
    assert_eq!(all(&mut script, "g"), [("t".into(), 1, 5)]);

    // By id: of all topics, or of one that does not exist.
    let by_id = |topics| OffsetFetchGroup { group_id: "g".into(), topics, ..Default::default() };
    let result = query(&mut script, 10, by_id(None));
    assert_eq!(result.topics[0].topic_id, id);
    assert_eq!(result.topics[0].partitions[0].committed_offset, Offset(5));
    let topic = |topic_id| OffsetFetchGroupTopic {
        topic_id,
        partition_indexes: vec![PartitionIndex(1)],
        ..Default::default()
    };
    let result = query(&mut script, 10, by_id(Some(vec![topic(id), topic(TopicId([9; 16]))])));
    let rows: Vec<_> = result
        .topics
        .iter()
        .map(|topic| (topic.partitions[0].committed_offset.0, topic.partitions[0].error_code))
        .collect();
    assert_eq!(rows, [(5, ErrorCode::None), (-1, ErrorCode::UnknownTopicId)]);
}

/// Section 7, retention, "Offsets expired under live groups": for a group without members, the time
/// of retention counts from its last commit; the group goes with its last offset.
#[test]
fn trap_7_retention_begins_when_nobody_reads() {
    let mut script = Script::default();
    script.create_topic("t", 2);
    send(&mut script, 9, commit("t", 0, 5));
    script.advance(4 * DAY_MS);
    send(&mut script, 9, commit("t", 1, 6));
    script.fail_over();
    script.advance(3 * DAY_MS - 1);
    assert_eq!(all(&mut script, "g").len(), 2);
    script.advance(3_600_000);
    assert_eq!(all(&mut script, "g"), [("t".into(), 1, 6)]);
    script.advance(4 * DAY_MS);
    assert!(all(&mut script, "g").is_empty());
    assert!(groups(&mut script).is_empty());
    script.fail_over();
}

/// The same row, for groups whose partitions the broker assigns: their offsets are kept for the time
/// of retention after the last member left, however old they are.
#[test]
fn trap_7_retention_of_consumer_groups() {
    const MINUTE_MS: i64 = 60_000;
    let config = GroupConfig {
        offsets_retention_ms: 10 * MINUTE_MS,
        offsets_retention_check_ms: MINUTE_MS,
        ..Default::default()
    };
    let mut script = Script::new(config);
    script.create_topic("t", 1);
    let beat = |script: &mut Script, member_epoch| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch,
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: (member_epoch == 0).then(|| vec!["t".into()]),
            topic_partitions: (member_epoch == 0).then(Vec::new),
            ..Default::default()
        };
        match script.call(1, Request::ConsumerGroupHeartbeat(request)) {
            Some(Response::ConsumerGroupHeartbeat(response)) => {
                assert_eq!(response.error_code, ErrorCode::None);
                response.member_epoch
            }
            other => panic!("{other:?}"),
        }
    };
    let epoch = beat(&mut script, 0);
    let generation_id_or_member_epoch = epoch;
    let request = OffsetCommitRequest {
        generation_id_or_member_epoch,
        member_id: "m".into(),
        ..commit("t", 0, 5)
    };
    assert_eq!(send(&mut script, 9, request), [ErrorCode::None]);
    for _ in 0..50 {
        script.advance(MINUTE_MS / 2);
        assert_eq!(beat(&mut script, epoch), epoch);
    }
    beat(&mut script, -1);
    script.advance(9 * MINUTE_MS);
    script.fail_over();
    assert_eq!(all(&mut script, "g").len(), 1, "an old offset, but the group was there just now");
    script.advance(2 * MINUTE_MS);
    assert!(all(&mut script, "g").is_empty());
    assert!(groups(&mut script).is_empty());
    script.fail_over();
}

/// The same row: versions 2 to 4 may say how long an offset is to be kept.
#[test]
fn trap_7_retention_of_old_commits() {
    let mut script = Script::default();
    script.create_topic("t", 2);
    let request = OffsetCommitRequest { retention_time_ms: DAY_MS, ..commit("t", 0, 5) };
    send(&mut script, 4, request);
    send(&mut script, 4, commit("t", 1, 6));
    script.advance(DAY_MS - 1);
    script.fail_over();
    assert_eq!(all(&mut script, "g").len(), 2);
    script.advance(3_600_000);
    assert_eq!(all(&mut script, "g"), [("t".into(), 1, 6)]);
}

/// A cluster that was down for long: members have time to come back before anything expires.
#[test]
fn nothing_expires_while_a_shard_is_loaded() {
    let mut script = Script::default();
    script.create_topic("t", 1);
    send(&mut script, 9, commit("t", 0, 5));
    script.advance(7 * DAY_MS - 1);
    script.fail_over();
    script.advance(GroupConfig::default().offsets_retention_check_ms - 1);
    assert_eq!(all(&mut script, "g").len(), 1);
    script.advance(1);
    assert!(all(&mut script, "g").is_empty());
}

/// Section 7, retention, "Offsets survive topic deletion".
#[test]
fn trap_7_retention_offsets_go_with_their_topic() {
    let mut script = Script::default();
    for topic in ["a", "b", "c"] {
        script.create_topic(topic, 1);
        send(&mut script, 9, commit(topic, 0, 5));
    }
    script.delete_topic("a");
    assert_eq!(all(&mut script, "g"), [("b".into(), 0, 5), ("c".into(), 0, 5)]);
    script.create_topic("a", 1);
    assert_eq!(fetch(&mut script, "a", 0), NO_OFFSET);

    // While nobody coordinates, one is deleted, and another is made anew.
    script.topics.delete("b");
    script.topics.delete("c");
    script.topics.create("c", 1);
    assert_eq!(fetch(&mut script, "c", 0), NO_OFFSET, "the new topic begins anew at once");
    script.fail_over();
    assert!(all(&mut script, "g").is_empty());
    assert_eq!(groups(&mut script), ["g"], "a group stays until it expires");
}

/// An offset that does not say which topic it means goes with the first of that name.
#[test]
fn offsets_without_topic_id_go_with_the_name() {
    let mut script = Script::default();
    let old = script.create_topic("t", 2);
    let key = OffsetKey { group: "g".into(), topic: "t".into(), partition: PartitionIndex(0) };
    let value =
        OffsetValue { offset: Offset(3), commit_time: script.now().time, ..Default::default() };
    let record = Record::Offset { key, value: Some(value) };
    script.log.push(record.encode());
    script.groups.replay(record);
    script.fail_over();
    assert_eq!(fetch(&mut script, "t", 0).0, 3);
    script.topics.delete("t");
    assert_ne!(script.topics.create("t", 2), old);
    script.notify(&crate::group::TopicsChange {
        changed: [Str::from("t")].into(),
        deleted: [(Str::from("t"), old)].into(),
    });
    assert_eq!(fetch(&mut script, "t", 0), NO_OFFSET);
}

#[test]
fn offsets_are_deleted_on_request() {
    let mut script = Script::default();
    script.create_topic("t", 2);
    let delete = |group: &str, topic: &str, partition| {
        let partition_index = PartitionIndex(partition);
        let partitions = vec![OffsetDeletePartition { partition_index, ..Default::default() }];
        let topic = OffsetDeleteTopic { name: topic.into(), partitions, ..Default::default() };
        let group_id = group.into();
        let request = OffsetDeleteRequest { group_id, topics: vec![topic], ..Default::default() };
        Request::OffsetDelete(request)
    };
    let codes = |script: &mut Script, request| match script.call(0, request) {
        Some(Response::OffsetDelete(response)) => {
            let row = response.topics.first().map(|topic| topic.partitions[0].error_code);
            (response.error_code, row)
        }
        other => panic!("{other:?}"),
    };
    let unknown = codes(&mut script, delete("g", "t", 0));
    assert_eq!(unknown, (ErrorCode::GroupIdNotFound, None));
    assert_eq!(codes(&mut script, delete("", "t", 0)).0, ErrorCode::InvalidGroupId);
    send(&mut script, 9, commit("t", 0, 5));
    send(&mut script, 9, commit("t", 1, 6));
    let done = (ErrorCode::None, Some(ErrorCode::None));
    assert_eq!(codes(&mut script, delete("g", "t", 0)), done);
    assert_eq!(codes(&mut script, delete("g", "t", 0)), done, "nothing to delete is no error");
    let no_topic = (ErrorCode::None, Some(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(codes(&mut script, delete("g", "u", 0)), no_topic);
    assert_eq!(all(&mut script, "g"), [("t".into(), 1, 6)]);
    script.fail_over();
}

/// Many offsets expire in many steps, each of them bounded, and what was committed meanwhile stays.
#[test]
fn a_sweep_takes_many_steps() {
    let mut script = Script::default();
    let partitions = 3 * GROUP_SWEEP_OFFSETS_PER_STEP as i32;
    script.create_topic("t", partitions);
    let mut request = commit("t", 0, 5);
    let row = request.topics[0].partitions.remove(0);
    let rows = (0..partitions).map(PartitionIndex);
    request.topics[0].partitions = rows
        .map(|partition_index| OffsetCommitPartition { partition_index, ..row.clone() })
        .collect();
    send(&mut script, 9, request);
    // The first look after that is at the next multiple of the check interval.
    script.advance(7 * DAY_MS - 1);
    assert_eq!(all(&mut script, "g").len(), partitions as usize);
    let records = script.log.len();
    script.advance(1);
    let first = script.log.len() - records;
    assert!((1..=GROUP_SWEEP_OFFSETS_PER_STEP).contains(&first), "{first} in one step");
    send(&mut script, 9, commit("t", partitions - 1, 7));
    script.advance(1_000);
    assert_eq!(all(&mut script, "g"), [("t".into(), partitions - 1, 7)]);
    script.fail_over();
}

/// Section 12, "offsets log": the kinds of keys, the versions of values, and a null value that takes
/// back what a plain key stands for.
#[test]
fn trap_12_offsets_log_has_kafkas_records() {
    let mut script = Script::default();
    script.topics.create("t", 1);
    send(&mut script, 9, commit("t", 0, 5));
    script.delete_topic("t");
    let [written, taken_back] = script.log.as_slice() else { panic!("{:?}", script.log) };
    let key = b"\0\x01\0\x01g\0\x01t\0\0\0\0";
    assert_eq!((&written.key[..], &taken_back.key[..]), (&key[..], &key[..]));
    assert_eq!(taken_back.value, None);
    let value = written.value.as_ref().expect("an offset");
    assert_eq!(value[..2], [0, 4], "the version that Kafka 4.3 writes");
    assert_eq!(value[2..10], [0, 0, 0, 0, 0, 0, 0, 5]);
    assert_eq!(TimestampMs::NONE, OffsetValue::default().expire_time);
}
