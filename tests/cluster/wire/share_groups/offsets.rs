//! Start offsets and lag, through resets, deletions and changes of topics.

use super::*;
use crate::common::msg;
use crate::harness::{batch, produce_request};

/// A share session on a connection of its own, for one partition.
struct Session {
    client: Client,
    group: Str,
    topic: Topic,
    partition_index: PartitionIndex,
    member: Str,
    epoch: i32,
}

impl Session {
    fn new(group: &Group, partition: i32) -> Self {
        Self {
            client: Client::connect(node()),
            group: group.name.clone(),
            topic: group.topic.clone(),
            partition_index: PartitionIndex(partition),
            member: fresh_name("member").into(),
            epoch: 0,
        }
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// The offsets that one fetch acquires.
    fn fetch(&mut self) -> Vec<i64> {
        let partition_index = self.partition_index;
        let partitions = vec![msg!(share_fetch::ShareFetchPartition { partition_index })];
        let request = msg!(share_fetch::ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: 50,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![msg!(share_fetch::ShareFetchTopic {
                topic_id: self.topic.id,
                partitions
            })],
        });
        let response = self.client.call(&request, 2);
        assert_eq!(response.error_code, OK, "{response:?}");
        let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
        let ranges = rows.flat_map(|row| &row.acquired_records);
        ranges.flat_map(|range| range.first_offset.0..=range.last_offset.0).collect()
    }

    fn acquire(&mut self) -> Vec<i64> {
        eventually(|| Some(self.fetch()).filter(|offsets| !offsets.is_empty()))
    }

    fn accept(&mut self, first: i64, last: i64) -> ErrorCode {
        let batch = msg!(share_fetch::AcknowledgementBatch {
            first_offset: Offset(first),
            last_offset: Offset(last),
            acknowledge_types: vec![1],
        });
        let partitions = vec![msg!(share_acknowledge::ShareAcknowledgePartition {
            partition_index: self.partition_index,
            acknowledgement_batches: vec![batch],
        })];
        let topic_id = self.topic.id;
        let request = msg!(share_acknowledge::ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.next_epoch(),
            topics: vec![msg!(share_acknowledge::ShareAcknowledgeTopic { topic_id, partitions })],
        });
        self.client.call(&request, 2).responses[0].partitions[0].error_code
    }
}

impl Group {
    fn produce(&mut self, partition: i32, count: usize) {
        let mut request = produce_request(&self.topic, Some(batch(&vec!["job"; count])), -1);
        request.topic_data[0].partition_data[0].index = PartitionIndex(partition);
        eventually(|| {
            let response = self.client.call(&request, 9);
            response.responses[0].partition_responses[0].error_code.is_ok().then_some(())
        });
    }

    fn delete_offsets(&mut self) -> ErrorCode {
        let topic_name = self.topic.name.clone();
        let request = msg!(delete_share_group_offsets::DeleteShareGroupOffsetsRequest {
            group_id: self.name.clone(),
            topics: vec![msg!(delete_share_group_offsets::DeleteShareTopic { topic_name })],
        });
        let response = self.client.call(&request, 0);
        response.responses.first().map_or(response.error_code, |row| row.error_code)
    }
}

#[test]
fn scenario_14_added_partitions_start_at_zero_despite_latest() {
    let mut group = Group::new(1);
    group.produce(0, 2);
    let epoch = group.heartbeat("a", JOIN).member_epoch;
    let name = group.topic.name.clone();
    let topics = vec![msg!(create_partitions::CreatePartitionsTopic { name, count: 2 })];
    let request = msg!(create_partitions::CreatePartitionsRequest { topics, timeout_ms: 30_000 });
    assert_eq!(group.client.call(&request, 3).results[0].error_code, OK);
    group.produce(1, 3);

    assert_eq!(assigned(&group.heartbeat("a", epoch)), [0, 1]);
    assert_eq!(group.progress(), [(-1, -1), (0, 3)]);
    assert_eq!(Session::new(&group, 1).acquire(), [0, 1, 2]);
    assert!(Session::new(&group, 0).fetch().is_empty());
    eventually(|| (group.progress()[0] == (2, 0)).then_some(()));
}

#[test]
fn scenario_18_a_reset_needs_an_empty_group_and_fences_old_writes() {
    let mut group = Group::new(1);
    group.produce(0, 6);
    assert_eq!(group.seek(0, &[]).error_code, OK);
    group.heartbeat("a", JOIN);
    let mut old = Session::new(&group, 0);
    assert_eq!(old.acquire(), [0, 1, 2, 3, 4, 5]);
    assert_eq!(group.seek(2, &[]).error_code, ErrorCode::NonEmptyGroup);
    assert_eq!(group.delete_offsets(), ErrorCode::NonEmptyGroup);

    group.heartbeat("a", LEAVE);
    assert_eq!(group.seek(2, &[]).error_code, OK);
    assert_eq!(group.progress(), [(2, 4)]);
    assert_ne!(old.accept(0, 5), OK);
    assert_eq!(group.progress(), [(2, 4)]);
    assert_eq!(Session::new(&group, 0).acquire(), [2, 3, 4, 5]);
}

#[test]
fn a_leader_with_nothing_to_write_learns_of_a_reset() {
    let mut group = Group::new(1);
    group.produce(0, 2);
    group.seek(0, &[]);
    let mut session = Session::new(&group, 0);
    assert_eq!((session.acquire(), session.accept(0, 1)), (vec![0, 1], OK));
    assert_eq!(group.progress(), [(2, 0)]);
    group.seek(1, &[]);
    assert_eq!(Session::new(&group, 0).acquire(), [1]);
}

#[test]
fn scenario_19_a_recreated_topic_starts_afresh() {
    let mut group = Group::new(1);
    group.produce(0, 4);
    group.seek(2, &[]);
    let epoch = group.heartbeat("a", JOIN).member_epoch;
    let mut session = Session::new(&group, 0);
    assert_eq!(session.acquire(), [2, 3]);

    let topic_names = vec![group.topic.name.clone()];
    let request = msg!(delete_topics::DeleteTopicsRequest { topic_names, timeout_ms: 30_000 });
    assert_eq!(group.client.call(&request, 5).responses[0].error_code, OK);
    assert_eq!(session.accept(2, 3), ErrorCode::UnknownTopicId);
    assert_eq!(group.offsets(), []);

    group.topic = group.client.create_named(&group.topic.name.clone(), 1, &[]);
    group.produce(0, 1);
    assert_eq!(group.configure("share.auto.offset.reset", "earliest").0, OK);
    let assignment = group.heartbeat("a", epoch).assignment.expect("a new assignment");
    let topics: Vec<_> = assignment.topic_partitions.iter().map(|it| it.topic_id).collect();
    assert_eq!(topics, [group.topic.id]);
    assert_eq!(group.progress(), [(-1, -1)]);
    assert_eq!(Session::new(&group, 0).acquire(), [0]);
}

#[test]
fn finished_ranges_are_saved_and_loaded_into_another_group() {
    let mut group = Group::new(1);
    group.produce(0, 8);
    group.seek(0, &[]);
    let mut session = Session::new(&group, 0);
    assert_eq!(session.acquire().len(), 8);
    assert_eq!([session.accept(0, 0), session.accept(2, 3), session.accept(6, 6)], [OK; 3]);
    let saved = group.offsets().remove(0);
    let finished: Vec<_> =
        saved.finished.iter().map(|it| (it.first_offset.0, it.last_offset.0)).collect();
    assert_eq!((saved.start_offset.0, saved.lag, &finished[..]), (1, 4, &[(2, 3), (6, 6)][..]));

    group.name = fresh_name("restored").into();
    group.await_coordinator();
    let unsorted = group.seek(1, &[(6, 6), (2, 3)]);
    assert_eq!(unsorted.responses[0].partitions[0].error_code, ErrorCode::InvalidRequest);
    assert_eq!(group.seek(1, &finished).error_code, OK);
    assert_eq!(Session::new(&group, 0).acquire(), [1, 4, 5, 7]);
}

#[test]
fn offsets_follow_deleted_records_and_can_be_deleted() {
    let mut group = Group::new(1);
    assert_eq!(group.delete_offsets(), ErrorCode::GroupIdNotFound);
    group.produce(0, 8);
    group.seek(1, &[(4, 5)]);
    let partitions = vec![msg!(delete_records::DeleteRecordsPartition { offset: Offset(4) })];
    let name = group.topic.name.clone();
    let topics = vec![msg!(delete_records::DeleteRecordsTopic { name, partitions })];
    group
        .client
        .call(&msg!(delete_records::DeleteRecordsRequest { topics, timeout_ms: 30_000 }), 2);
    assert_eq!(group.progress(), [(6, 2)]);

    assert_eq!(group.delete_offsets(), OK);
    assert_eq!(group.offsets(), []);
    assert_eq!(group.delete_offsets(), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(group.describe().group_state, "Empty");
}
