//! A share group through the loss of its coordinators.

use crate::common::cluster::Cluster;
use crate::common::direct::{self, Direct};
use crate::common::msg;
use crate::common::wait::Wait;
use purlin_base::protocol::messages::share_fetch::ShareFetchRequest;
use purlin_base::protocol::{ErrorCode, Request, Str};
use purlin_base::types::{Offset, TopicId};
use std::fmt::Debug;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);
const GROUP: Str = Str::from_static("workers");
const TOPIC: Str = Str::from_static("jobs");
const RECORDS: i64 = 8;

/// Sends a request to each node in turn, until `read` takes a response. Also returns that connection.
fn send_request<R: Request<Response: Debug>, T>(
    cluster: &Cluster,
    request: &R,
    version: i16,
    read: impl Fn(&R::Response) -> Option<T>,
) -> (T, Direct) {
    let deadline = Wait::up_to(LIMIT).start();
    loop {
        for (_, address) in cluster.clients() {
            let Ok(mut node) = Direct::connect(&address, LIMIT) else { continue };
            let Ok(response) = node.call(request, version) else { continue };
            if let Some(found) = read(&response) {
                return (found, node);
            }
            assert!(deadline.elapsed() < LIMIT, "{response:?}\n{}", cluster.logs());
        }
        deadline.pause(|| format!("no node responds\n{}", cluster.logs()));
    }
}

/// The member's epoch, once a coordinator accepts its heartbeat.
fn heartbeat(cluster: &Cluster, member_epoch: i32) -> i32 {
    let request = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
        group_id: GROUP,
        member_id: "member".into(),
        member_epoch,
        subscribed_topic_names: Some(vec![TOPIC]),
    });
    send_request(cluster, &request, 1, |it| it.error_code.is_ok().then_some(it.member_epoch)).0
}

/// The topic's id, and the leader of its first partition.
fn look_up(cluster: &Cluster, topic: &str) -> (TopicId, i32) {
    let topics = Some(vec![msg!(metadata::MetadataRequestTopic { name: Some(topic.into()) })]);
    let request = msg!(metadata::MetadataRequest { topics, allow_auto_topic_creation: false });
    let found = send_request(cluster, &request, 12, |response| {
        let leader = response.topics[0].partitions.first()?.leader_id.0;
        (leader >= 0).then_some((response.topics[0].topic_id, leader))
    });
    found.0
}

/// Acquires all available records in a new session, and accepts `offset`. Returns what it acquired.
fn work(cluster: &Cluster, topic_id: TopicId, offset: i64) -> Vec<i64> {
    let (group_id, member_id) = (Some(GROUP), Some(Str::from(format!("session-{offset}"))));
    let partitions = vec![Default::default()];
    let fetch = ShareFetchRequest {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        max_wait_ms: 500,
        min_bytes: 1,
        max_records: 500,
        batch_size: 500,
        topics: vec![msg!(share_fetch::ShareFetchTopic { topic_id, partitions })],
        ..Default::default()
    };
    let batch = msg!(share_fetch::AcknowledgementBatch {
        first_offset: Offset(offset),
        last_offset: Offset(offset),
        acknowledge_types: vec![1],
    });
    let partitions = vec![msg!(share_acknowledge::ShareAcknowledgePartition {
        acknowledgement_batches: vec![batch]
    })];
    let topics = vec![msg!(share_acknowledge::ShareAcknowledgeTopic { topic_id, partitions })];
    let accept = msg!(share_acknowledge::ShareAcknowledgeRequest {
        group_id,
        member_id,
        share_session_epoch: 1,
        topics
    });
    let mut first_seen = None;
    for _ in 0..5 {
        let (acquired, mut leader) = send_request(cluster, &fetch, 2, |response| {
            let ranges = &response.responses.first()?.partitions.first()?.acquired_records;
            let offsets = ranges.iter().flat_map(|it| it.first_offset.0..=it.last_offset.0);
            Some(offsets.collect::<Vec<_>>()).filter(|offsets| !offsets.is_empty())
        });
        // An accept that failed may still have been stored.
        let is_stored = first_seen.is_some() && !acquired.contains(&offset);
        first_seen.get_or_insert(acquired);
        let response = leader.call(&accept, 2).ok();
        let row = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
        if is_stored || row.is_some_and(|row| row.error_code == ErrorCode::None) {
            return first_seen.unwrap_or_default();
        }
    }
    panic!("offset {offset} was not accepted\n{}", cluster.logs());
}

/// The start offset and the lag.
fn progress(cluster: &Cluster) -> (i64, i64) {
    let groups =
        vec![msg!(describe_share_group_offsets::DescribeShareOffsetsGroup { group_id: GROUP })];
    let request = msg!(describe_share_group_offsets::DescribeShareGroupOffsetsRequest { groups });
    let found = send_request(cluster, &request, 1, |response| {
        let row = response.groups[0].topics.first()?.partitions.first()?;
        (row.lag >= 0).then_some((row.start_offset.0, row.lag))
    });
    found.0
}

// CI has this in `scenario_09_10_21_08_accepts_and_dead_letters_survive_their_leaders`,
// `a_node_without_settings_keeps_members_and_offsets_through_a_restart` and
// `java_franz_go_and_librdkafka_work_off_a_queue_through_kills`.
#[test]
#[ignore = "tests/tier long"]
fn soak_members_and_accepts_survive_the_loss_of_each_coordinator() {
    let settings = [
        "--set=offsets.topic.num.partitions=1",
        "--set=share.coordinator.state.topic.num.partitions=1",
        "--set=group.share.delivery.count.limit=10",
        "--set=group.share.session.timeout.ms=600000",
    ];
    let mut cluster = Cluster::start_with(3, &settings);
    cluster.create_topic(&TOPIC, 1, 3, &[]);
    let (topic_id, _) = look_up(&cluster, &TOPIC);
    let find = msg!(find_coordinator::FindCoordinatorRequest { key: GROUP });
    send_request(&cluster, &find, 3, |it| it.error_code.is_ok().then_some(()));
    let produce = direct::produce(&TOPIC, 0, "job", 60_000);
    let mut end = 0;
    while end < RECORDS {
        (end, _) = send_request(&cluster, &produce, direct::PRODUCE_VERSION, |response| {
            let row = &response.responses[0].partition_responses[0];
            row.error_code.is_ok().then_some(row.base_offset.0 + 1)
        });
    }
    let partitions = vec![Default::default()];
    let topics =
        vec![msg!(alter_share_group_offsets::AlterShareTopic { topic_name: TOPIC, partitions })];
    let seek =
        msg!(alter_share_group_offsets::AlterShareGroupOffsetsRequest { group_id: GROUP, topics });
    send_request(&cluster, &seek, 0, |it| {
        it.responses.first()?.partitions[0].error_code.is_ok().then_some(())
    });
    let epoch = heartbeat(&cluster, 0);

    let mut left: Vec<i64> = (0..end).collect();
    let mut accept = |cluster: &Cluster, offset: i64| {
        let acquired = work(cluster, topic_id, offset);
        assert!(
            acquired.iter().all(|it| left.contains(it)),
            "{acquired:?}, but only {left:?} are left"
        );
        left.retain(|it| *it != offset);
        assert_eq!(progress(cluster), (left[0], i64::try_from(left.len()).expect("few")));
    };
    accept(&cluster, 2);
    for (topic, offset) in [("__share_group_state", 0), ("__consumer_offsets", 1)] {
        cluster.wait_in_sync(LIMIT);
        let (_, coordinator) = look_up(&cluster, topic);
        cluster.node(coordinator).kill_nine();
        assert_eq!(heartbeat(&cluster, epoch), epoch);
        accept(&cluster, offset);
        cluster.restart(coordinator);
    }
    cluster.assert_alive();
}
