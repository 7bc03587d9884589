//! What finished jobs leave behind keeps no new application out, and its memory returns.

use crate::common::cluster::metric;
use crate::common::neighbours::{connect, megabyte, write};
use crate::common::share::{OK, Queue};
use crate::common::wait::eventually;
use crate::common::wire::{Client, Topic, idempotent, produce_request};
use crate::common::{Node, msg};
use purlin_base::types::{Offset, PartitionIndex, ProducerId};

const PARTITIONS: i32 = 100;

fn small_node(budget_mib: u64) -> (Node, Client, Topic) {
    let node = Node::init(&["--set", &format!("purlin.memory.bytes={budget_mib}MiB")]);
    let mut client = connect(node.bootstrap());
    let topic = client.create_named("jobs", PARTITIONS, &[("write.caching", "true")]);
    (node, client, topic)
}

fn partitions() -> impl Iterator<Item = PartitionIndex> {
    (0..PARTITIONS).map(PartitionIndex)
}

fn held_mib(node: &Node, pool: &str) -> i64 {
    let name = format!("purlin_memory_held_bytes{{pool=\"{pool}\"}}");
    metric(&node.ready().admin, &name).expect(pool) >> 20
}

fn find_coordinator(client: &mut Client, key_type: i8) {
    let request = msg!(find_coordinator::FindCoordinatorRequest { key: "new".into(), key_type });
    eventually("a coordinator", || client.call(&request, 3).error_code.is_ok().then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn empty_groups_keep_their_offsets_and_leave_room_for_new_applications() {
    const JOBS: i32 = 2500;
    let (node, mut client, topic) = small_node(128);
    find_coordinator(&mut client, 0);
    let offset = |job: i32, index: PartitionIndex| Offset((job * PARTITIONS + index.0).into());
    for job in 0..JOBS {
        let row = |partition_index| {
            msg!(offset_commit::OffsetCommitPartition {
                partition_index,
                committed_offset: offset(job, partition_index)
            })
        };
        let (name, partitions) = (topic.name.clone(), partitions().map(row).collect());
        let topics = vec![msg!(offset_commit::OffsetCommitTopic { name, partitions })];
        let group_id = format!("job-{job}").into();
        let request = msg!(offset_commit::OffsetCommitRequest { group_id, topics });
        let code = eventually("a commit", || {
            Some(client.call(&request, 8).topics[0].partitions[0].error_code)
                .filter(|it| !it.is_retriable())
        });
        assert_eq!(code, OK, "job {job}");
    }
    assert!(held_mib(&node, "coordinators") < 15);

    let join = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
        group_id: "new".into(),
        member_id: "member".into(),
        subscribed_topic_names: Some(vec![topic.name.clone()]),
    });
    eventually("a new member", || client.call(&join, 1).error_code.is_ok().then_some(()));
    find_coordinator(&mut client, 1);
    let init = msg!(init_producer_id::InitProducerIdRequest {
        transactional_id: Some("new".into()),
        transaction_timeout_ms: 10_000,
    });
    eventually("a new transactional id", || client.call(&init, 2).error_code.is_ok().then_some(()));
    for job in (0..JOBS).step_by(499) {
        let group_id = format!("job-{job}").into();
        let found =
            client.call(&msg!(offset_fetch::OffsetFetchRequest { group_id, topics: None }), 7);
        let found = found.topics[0].partitions.iter().map(|it| it.committed_offset);
        assert!(found.eq(partitions().map(|index| offset(job, index))), "job {job}");
    }
}

/// Sends one record to every partition, and expects each to get `offset`.
fn write_to_all(client: &mut Client, topic: &Topic, id: ProducerId, sequence: i32, offset: i64) {
    let mut request = produce_request(topic, Some(idempotent(id, 0, sequence, 1)), 1);
    let rows = &mut request.topic_data[0].partition_data;
    *rows = vec![rows[0].clone(); PARTITIONS as usize];
    rows.iter_mut().zip(partitions()).for_each(|(row, index)| row.index = index);
    for row in &client.call(&request, 12).responses[0].partition_responses {
        assert_eq!((row.error_code, row.base_offset.0), (OK, offset), "{row:?}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn finished_producers_stay_idempotent_and_leave_room_for_new_ones() {
    let (node, mut client, topic) = small_node(192);
    let ids = Vec::from_iter((0..1500).map(|_| client.producer_id()));
    for (id, offset) in ids.iter().zip(0..) {
        write_to_all(&mut client, &topic, *id, 0, offset);
    }
    assert!(held_mib(&node, "producers") < 9, "beyond its share");
    write_to_all(&mut client, &topic, ids[7], 0, 7);
    write_to_all(&mut client, &topic, ids[7], 1, 1500);
    write_to_all(&mut client, &topic, ids[7], 0, 7);
}

#[test]
#[ignore = "tests/tier long"]
fn idle_queues_make_way_and_resume_where_they_were() {
    const KEPT: i64 = 1024;
    let (node, _, topic) = small_node(128);
    let queue = || Queue::on(connect(node.bootstrap()), topic.clone(), &[]);
    let is_loaded = |queue: &Queue| {
        queue.metric(node.ready().admin.parse().unwrap(), "backlog_records").is_some()
    };
    let (mut finished, mut neglected) = (queue(), queue());
    neglected.fill(1, 3);
    finished.seek(3);
    eventually("idle queues, while there is room", || {
        (is_loaded(&finished) && is_loaded(&neglected)).then_some(())
    });

    // These sessions leave room for one idle queue.
    let readers = Vec::from_iter((0..11).map(|_| {
        let mut queue = queue();
        let read = || partitions().take(93);
        let start = |partition_index| {
            msg!(alter_share_group_offsets::AlterSharePartition {
                partition_index,
                start_offset: Offset(0)
            })
        };
        queue.reset(read().map(start).collect());
        let mut member = queue.member_on(connect(node.bootstrap()));
        let mut request = member.fetch_request(500, 0);
        let row = |partition_index| msg!(share_fetch::ShareFetchPartition { partition_index });
        request.topics[0].partitions = read().map(row).collect();
        assert_eq!(member.call(&request).error_code, OK);
        member
    }));
    eventually("the unloading", || {
        let loaded = metric(&node.ready().admin, "purlin_share_partitions");
        (loaded == Some(KEPT) && !is_loaded(&finished)).then_some(())
    });
    assert!(is_loaded(&neglected), "a backlog stays in sight");

    finished.fill(1, 2);
    finished.expect_progress(3, 2);
    assert_eq!(finished.member_on(connect(node.bootstrap())).fetch(10), [(3..5, 1)]);
    drop(readers);
}

#[test]
#[ignore = "tests/tier long"]
fn the_memory_of_a_burst_returns() {
    let node = Node::init(&[]);
    let anonymous_mib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        let kib = status.split_whitespace().skip_while(|it| *it != "RssAnon:").nth(1);
        kib.unwrap().parse::<u64>().unwrap() / 1024
    };
    let mut client = connect(node.bootstrap());
    let (topic, batch) = (client.create_named("burst", 1, &[]), megabyte());
    let before = anonymous_mib();
    (0..40).for_each(|_| assert_eq!(write(&mut client, &topic, 0, &batch), OK));
    assert!(anonymous_mib() > before + 20);
    // The cache keeps a batch for up to a minute.
    std::thread::sleep(std::time::Duration::from_secs(55));
    eventually("the memory", || (anonymous_mib() < before + 8).then_some(()));
    assert!(client.fetch(&topic, 39).records.is_some_and(|it| !it.is_empty()));
}
