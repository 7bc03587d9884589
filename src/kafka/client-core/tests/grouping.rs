//! A member of a group against a coordinator that does as the test says.

use super::cluster;
use super::fake::{Fake, FakeResponse, ReceivedRequest, USUAL, Usual};
use crate::group::Next;
use crate::{Admin, Error, GroupConsumer, GroupOptions};
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    AssignedTopicPartitions, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    MemberAssignment,
};
use purlin_base::protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use purlin_base::protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartitionResult, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopicResult,
};
use purlin_base::protocol::messages::offset_fetch::{
    OffsetFetchGroupResult, OffsetFetchGroupTopicResult, OffsetFetchPartitionResult,
    OffsetFetchRequest, OffsetFetchResponse,
};
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Every partition holds so many records, from offset 0.
const END: i64 = 6;
const PARTITIONS: i32 = 3;

/// The coordinator of one member.
#[derive(Debug, Default)]
struct Group {
    epoch: i32,
    /// What the member should have.
    target: Vec<i32>,
    committed: BTreeMap<i32, i64>,
    /// Responses to heartbeats and commits that come before all others.
    errors: Vec<(ApiKey, ErrorCode)>,
    /// The log start offset, for look-ups.
    start: i64,
    /// Requests that take their time, in this order, and what the member should have by then.
    slow: Vec<(ApiKey, Vec<i32>)>,
    /// What the member has said, in order.
    said: Vec<String>,
}

type Shared = Arc<Mutex<Group>>;

impl Group {
    fn error(&mut self, api: ApiKey) -> ErrorCode {
        let Some(index) = self.errors.iter().position(|(of, _)| *of == api) else {
            return ErrorCode::None;
        };
        let code = self.errors.remove(index).1;
        self.said.push(code.name().to_owned());
        code
    }

    fn heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        let error_code = self.error(ApiKey::ConsumerGroupHeartbeat);
        match (request.member_epoch, &request.topic_partitions) {
            (-1, _) => self.said.push("leaves".to_owned()),
            (0, _) => self.said.push("joins".to_owned()),
            (_, Some(held)) => {
                let held = held.iter().flat_map(|topic| &topic.partitions);
                self.said.push(format!("holds {:?}", held.map(|one| one.0).collect::<Vec<_>>()));
            }
            _ => {}
        }
        let topic = AssignedTopicPartitions {
            topic_id: USUAL.topic_id,
            partitions: self.target.iter().copied().map(PartitionIndex).collect(),
            ..Default::default()
        };
        let assignment = MemberAssignment { topic_partitions: vec![topic], ..Default::default() };
        ConsumerGroupHeartbeatResponse {
            error_code,
            member_epoch: if request.member_epoch < 0 { -1 } else { self.epoch },
            heartbeat_interval_ms: 20,
            assignment: Some(assignment),
            ..Default::default()
        }
    }

    fn commit(&mut self, request: &OffsetCommitRequest) -> OffsetCommitResponse {
        let error_code = self.error(ApiKey::OffsetCommit);
        let mut results = Vec::new();
        for one in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let partition = one.partition_index.0;
            let offset = one.committed_offset.0;
            if error_code.is_ok() {
                self.said.push(format!("commits {partition}={offset}"));
                self.committed.insert(partition, offset);
            }
            let partition_index = one.partition_index;
            results.push(OffsetCommitPartitionResult {
                partition_index,
                error_code,
                ..Default::default()
            });
        }
        let topic = OffsetCommitTopicResult {
            topic_id: USUAL.topic_id,
            partitions: results,
            ..Default::default()
        };
        OffsetCommitResponse { topics: vec![topic], ..Default::default() }
    }

    fn offsets(&self) -> OffsetFetchResponse {
        let partition = |partition: i32| OffsetFetchPartitionResult {
            partition_index: PartitionIndex(partition),
            committed_offset: Offset(self.committed.get(&partition).copied().unwrap_or(-1)),
            ..Default::default()
        };
        let topic = OffsetFetchGroupTopicResult {
            topic_id: USUAL.topic_id,
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..Default::default()
        };
        let group = OffsetFetchGroupResult { topics: vec![topic], ..Default::default() };
        OffsetFetchResponse { groups: vec![group], ..Default::default() }
    }
}

fn records(from: i64) -> bytes::Bytes {
    if from >= END {
        return bytes::Bytes::new();
    }
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_position(Offset(from), LeaderEpoch(3));
    for offset in from..END {
        builder.append(TimestampMs(5), None, Some(offset.to_string().as_bytes()), &[]);
    }
    builder.build()
}

fn fetch(start: i64, request: &FetchRequest) -> FetchResponse {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let partition = |one: &purlin_base::protocol::messages::fetch::FetchPartition| {
        let there = one.fetch_offset.0 >= start && one.fetch_offset.0 <= END;
        PartitionData {
            partition_index: one.partition,
            error_code: if there { ErrorCode::None } else { ErrorCode::OffsetOutOfRange },
            high_watermark: Offset(END),
            last_stable_offset: Offset(END),
            records: there.then(|| records(one.fetch_offset.0)),
            ..Default::default()
        }
    };
    FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: USUAL.topic_id,
            partitions: partitions.map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn list(start: i64, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let partition = |one: &purlin_base::protocol::messages::list_offsets::ListOffsetsPartition| {
        ListOffsetsPartitionResponse {
            partition_index: one.partition_index,
            offset: Offset(if one.timestamp == -2 { start } else { END }),
            ..Default::default()
        }
    };
    ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResponse {
            name: Str::from("t"),
            partitions: partitions.map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn coordinating(group: &Shared) -> Fake {
    let group = group.clone();
    let usual = Usual { partitions: PARTITIONS, ..USUAL };
    Fake::start(usual, move |received: &mut ReceivedRequest| {
        let mut group = group.lock().expect("no test panics here");
        if group.slow.first().is_some_and(|(api, _)| *api == received.api) {
            std::thread::sleep(Duration::from_millis(300));
            group.target = group.slow.remove(0).1;
        }
        match received.api {
            ApiKey::FindCoordinator => {
                group.said.push("looks".to_owned());
                let node = Coordinator { node_id: NodeId(1), ..Default::default() };
                let response =
                    FindCoordinatorResponse { coordinators: vec![node], ..Default::default() };
                received.response::<FindCoordinatorRequest>(&response)
            }
            ApiKey::ConsumerGroupHeartbeat => {
                let request = received.read();
                let response = group.heartbeat(&request);
                received.response::<ConsumerGroupHeartbeatRequest>(&response)
            }
            ApiKey::OffsetCommit => {
                let request = received.read();
                let response = group.commit(&request);
                received.response::<OffsetCommitRequest>(&response)
            }
            ApiKey::OffsetFetch => received.response::<OffsetFetchRequest>(&group.offsets()),
            ApiKey::ListOffsets => {
                let request = received.read();
                received.response::<ListOffsetsRequest>(&list(group.start, &request))
            }
            ApiKey::Fetch => {
                let request = received.read();
                received.response::<FetchRequest>(&fetch(group.start, &request))
            }
            _ => FakeResponse::Usual,
        }
    })
}

fn group(target: &[i32], committed: &[(i32, i64)]) -> Shared {
    Arc::new(Mutex::new(Group {
        epoch: 1,
        target: target.to_vec(),
        committed: committed.iter().copied().collect(),
        ..Group::default()
    }))
}

async fn member(fake: &Fake, change: impl FnOnce(&mut GroupOptions)) -> GroupConsumer {
    let mut options = GroupOptions {
        group: "g".to_owned(),
        topics: vec!["t".to_owned()],
        commit_interval_ms: Some(60_000),
        ..GroupOptions::default()
    };
    change(&mut options);
    GroupConsumer::join(cluster(fake).await, options).await.expect("the topic is there")
}

/// The offsets of the next batch, with its partition.
async fn read(member: &mut GroupConsumer) -> (i32, Vec<i64>) {
    match member.next().await.expect("records") {
        Next::Records(batch) => {
            let (_, partition) = batch.place();
            (partition, batch.map(|record| record.expect("valid").offset.0).collect())
        }
        other => panic!("{other:?}"),
    }
}

/// What the member has said, from the `last` time of something on.
fn said_since(group: &Shared, last: &str) -> Vec<String> {
    let group = group.lock().expect("no test panics here");
    let from = group.said.iter().rposition(|said| said == last);
    group.said[from.unwrap_or_else(|| panic!("'{last}' in {:?}", group.said))..].to_vec()
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    for _ in 0..1_000 {
        if is_so() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("never: {what}");
}

#[tokio::test]
async fn a_member_goes_on_where_the_group_was_and_commits_what_is_done() {
    let group = group(&[0, 1], &[(0, 4), (1, 0)]);
    let fake = coordinating(&group);
    let mut member = member(&fake, |_| {}).await;
    let mut both = [read(&mut member).await, read(&mut member).await];
    both.sort();
    assert_eq!(both, [(0, vec![4, 5]), (1, (0..END).collect())]);
    member.done();
    let topic: Arc<str> = Arc::from("t");
    member.seek(&topic, 1, Offset(2));
    assert_eq!(read(&mut member).await.1, [2, 3, 4, 5], "read again, and not done with");
    member.close().await.expect("closed");
    let said = said_since(&group, "holds [0, 1]");
    assert_eq!(said, ["holds [0, 1]", "commits 0=6", "commits 1=6", "leaves"]);
}

#[tokio::test]
async fn partitions_go_after_what_is_done_was_committed() {
    let group = group(&[0, 1], &[]);
    let fake = coordinating(&group);
    let mut member = member(&fake, |_| {}).await;
    read(&mut member).await;
    read(&mut member).await;
    group.lock().expect("no test panics here").target = vec![1, 2];
    // Records of partition 0 are not done with: the member gets a chance.
    assert!(matches!(member.next().await, Ok(Next::Revoking)));
    member.done();
    assert_eq!(read(&mut member).await, (2, (0..END).collect()));
    until("all is told", || {
        let said = group.lock().expect("no test panics here").said.clone();
        said.contains(&"holds [1, 2]".to_owned())
    })
    .await;
    let said = said_since(&group, "holds [0, 1]").join(", ");
    let commit = said.find("commits 0=6");
    let release = said.find("holds [1");
    assert!(commit.is_some() && commit < release, "{said}");
}

/// Else a member told the coordinator that it held nothing, and took partitions on that others got by that
/// (`purlin torture --faults corrupt,membership,moves,kill --seed 20007`).
#[tokio::test]
async fn nothing_is_taken_on_while_the_coordinator_hears_that_it_is_not_held() {
    let group = group(&[0, 1], &[(0, 0), (1, 0)]);
    // The offsets are known while a heartbeat is open; by its response partition 1 is somebody
    // else's.
    group.lock().expect("no test panics here").slow =
        vec![(ApiKey::OffsetFetch, vec![0, 1]), (ApiKey::ConsumerGroupHeartbeat, vec![0])];
    let fake = coordinating(&group);
    let mut member = member(&fake, |_| {}).await;
    assert_eq!(read(&mut member).await.0, 0);
    until("it is told", || {
        let said = group.lock().expect("no test panics here").said.clone();
        said.iter().any(|said| said.starts_with("holds [0"))
    })
    .await;
    let said = said_since(&group, "joins");
    assert!(!said.iter().any(|said| said.contains('1')), "nothing about partition 1: {said:?}");
}

#[tokio::test]
async fn who_was_fenced_joins_again_and_reads_from_the_committed_offset() {
    let group = group(&[0], &[(0, 1)]);
    let fake = coordinating(&group);
    let mut member = member(&fake, |_| {}).await;
    assert_eq!(read(&mut member).await, (0, vec![1, 2, 3, 4, 5]));
    let fenced = (ApiKey::ConsumerGroupHeartbeat, ErrorCode::FencedMemberEpoch);
    group.lock().expect("no test panics here").errors.push(fenced);
    assert_eq!(read(&mut member).await, (0, vec![1, 2, 3, 4, 5]), "nothing was committed");
    let said = said_since(&group, "FENCED_MEMBER_EPOCH");
    assert!(said.contains(&"joins".to_owned()), "{said:?}");
}

#[tokio::test]
async fn a_coordinator_that_moves_is_followed() {
    let group = group(&[0], &[]);
    let fake = coordinating(&group);
    let mut member = member(&fake, |options| options.commit_interval_ms = None).await;
    read(&mut member).await;
    {
        let mut group = group.lock().expect("no test panics here");
        let passing = [
            ErrorCode::NotCoordinator,
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::StaleMemberEpoch,
        ];
        group.errors.extend(passing.map(|code| (ApiKey::OffsetCommit, code)));
        group.errors.push((ApiKey::ConsumerGroupHeartbeat, ErrorCode::NotCoordinator));
    }
    member.done();
    member.commit().await.expect("committed in the end");
    let said = said_since(&group, "STALE_MEMBER_EPOCH");
    assert!(said.contains(&"commits 0=6".to_owned()), "{said:?}");
    let looked = |said: &&String| *said == "looks";
    let looks = group.lock().expect("no test panics here").said.iter().filter(looked).count();
    assert!(looks >= 2, "{looks}");
    // Refusals for good are told.
    let refusal = (ApiKey::OffsetCommit, ErrorCode::OffsetMetadataTooLarge);
    group.lock().expect("no test panics here").errors.push(refusal);
    let topic: Arc<str> = Arc::from("t");
    member.seek(&topic, 0, Offset(3));
    member.done();
    let error = member.commit().await.expect_err("refused");
    assert_eq!(error.code(), Some(ErrorCode::OffsetMetadataTooLarge));
}

#[tokio::test]
async fn an_offset_that_is_gone_is_replaced_as_the_settings_say() {
    let group = group(&[0], &[(0, 1)]);
    group.lock().expect("no test panics here").start = 3;
    let fake = coordinating(&group);
    let mut reset = member(&fake, |_| {}).await;
    assert_eq!(read(&mut reset).await, (0, vec![3, 4, 5]));
    let mut strict = member(&fake, |options| options.consumer.reset = None).await;
    let error = strict.next().await.expect_err("offset 1 is gone");
    assert!(matches!(error, Error::OffsetOutOfRange { asked: Offset(1), .. }), "{error}");
}

#[tokio::test]
async fn an_offset_reset_outlasts_heartbeats_and_dropped_calls() {
    const SLOW_LOOKUPS: usize = 10;
    let group = group(&[0], &[(0, 1)]);
    {
        let mut group = group.lock().expect("no test panics here");
        group.start = 3;
        group.slow = vec![(ApiKey::ListOffsets, vec![0]); SLOW_LOOKUPS];
    }
    let fake = coordinating(&group);
    let mut member = member(&fake, |_| {}).await;
    let batch = loop {
        let outcome = tokio::time::timeout(Duration::from_millis(50), read(&mut member)).await;
        let lookups = SLOW_LOOKUPS - group.lock().expect("no test panics here").slow.len();
        // Both ends of the log, and then the new position.
        assert!(lookups <= 3, "the reset was restarted");
        if let Ok(batch) = outcome {
            break batch;
        }
    };
    assert_eq!(batch, (0, vec![3, 4, 5]));
}

#[tokio::test]
async fn reading_to_the_end_waits_for_what_others_have() {
    let group = group(&[0], &[]);
    let fake = coordinating(&group);
    let mut member = member(&fake, |options| options.exit_at_end = true).await;
    assert_eq!(read(&mut member).await.0, 0);
    member.done();
    {
        // One is read by another member, one comes to this one.
        let mut group = group.lock().expect("no test panics here");
        group.committed.insert(1, END);
        group.target = vec![0, 2];
    }
    assert_eq!(read(&mut member).await.0, 2);
    member.done();
    assert!(matches!(member.next().await, Ok(Next::End)));
}

#[tokio::test]
async fn committed_offsets_of_a_group_are_told_to_its_operator() {
    let group = group(&[], &[(1, 5)]);
    let fake = coordinating(&group);
    let refusal = (ApiKey::OffsetCommit, ErrorCode::UnknownMemberId);
    let admin = Admin::new(cluster(&fake).await);
    let wanted = BTreeMap::from([(("t".to_owned(), 1), Offset(2))]);
    admin.commit("g", &wanted).await.expect("committed");
    assert_eq!(group.lock().expect("no test panics here").committed[&1], 2);
    group.lock().expect("no test panics here").errors.push(refusal);
    let error = admin.commit("g", &wanted).await.expect_err("it has members");
    assert_eq!(error.code(), Some(ErrorCode::UnknownMemberId));
}
