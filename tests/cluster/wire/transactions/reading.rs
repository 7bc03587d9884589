//! What read_committed consumers see.

use std::time::Duration;

use purlin_base::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use purlin_base::protocol::messages::fetch::FetchRequest;
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::Offset;

use super::session::{END_V2, OK, PRODUCE_V2, Session, committed_fetch, node, visible};
use crate::harness::{Client, TestNode, Topic, batch, eventually, now, row_of};

#[test]
fn scenario_18_a_moving_high_watermark_exposes_nothing_unstable() {
    let (mut session, topic) = Session::start();
    let mut reader = Client::connect(node());
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..30 {
                let commit = round % 2 == 0;
                session.begin(&topic, if commit { "committed" } else { "aborted" });
                assert_eq!(session.end(END_V2, commit), OK);
            }
            session.begin(&topic, "open");
        });
        while !writer.is_finished() {
            assert!(visible(&mut reader, &topic, true).iter().all(|value| value == "committed"));
        }
    });
    assert_eq!(session.read(&topic), ["committed"; 15]);
    assert_eq!(visible(&mut reader, &topic, false).len(), 31);
}

#[test]
fn scenario_19_a_fetch_woken_by_an_abort_lists_it() {
    let (mut session, topic) = Session::start();
    session.begin(&topic, "aborted");
    let mut reader = Client::connect(node());
    reader.send(&FetchRequest { max_wait_ms: 50_000, ..committed_fetch(&topic, 0) }, 11);
    // Lets the fetch start waiting. The result is the same if it has not.
    std::thread::sleep(Duration::from_millis(50));
    session.finish(END_V2, false);
    let row = row_of(&reader.receive::<FetchRequest>(11).1);
    assert_eq!(row.last_stable_offset, Offset(2));
    let aborted = row.aborted_transactions.expect("a list");
    let aborted: Vec<_> = aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
    assert_eq!(aborted, [(session.producer.0, Offset(0))]);
}

#[test]
fn a_streamed_backlog_hides_aborted_and_open_transactions() {
    let mut node = TestNode::start(&[("transaction.state.log.num.partitions", "1")]);
    let (mut session, topic) = Session::on(node.address(), 600_000);
    let value = |round: usize| format!("{round:04}").repeat(20_000);
    for round in 0..30 {
        session.begin(&topic, &value(round));
        session.finish(END_V2, round % 3 != 0);
    }
    session.begin(&topic, &value(30));
    // Without the tail cache, a segment in the page cache is streamed.
    node.restart();
    std::fs::read(node.partition_dir(&topic).join("00000000000000000000.log")).expect("there");
    let committed: Vec<_> = (0..30).filter(|round| round % 3 != 0).map(value).collect();
    assert_eq!(visible(&mut node.client(), &topic, false).len(), 31);
    assert!(visible(&mut node.client(), &topic, true) == committed);
}

fn offset_at(client: &mut Client, topic: &Topic, timestamp: i64, isolation_level: i8) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics =
        vec![ListOffsetsTopic { name: topic.name.clone(), partitions, ..Default::default() }];
    let replica_id = purlin_base::types::NodeId::NONE;
    let request = ListOffsetsRequest { replica_id, isolation_level, topics, ..Default::default() };
    let row = client.call(&request, 7).topics.remove(0).partitions.remove(0);
    assert_eq!(row.error_code, OK);
    row.offset.0
}

#[test]
fn scenario_20_look_ups_stop_at_the_last_stable_offset() {
    let (mut session, topic) = Session::start();
    session.begin(&topic, "open");
    session.client.produce(&topic, batch(&["plain"]));
    let client = &mut Client::connect(node());
    let look =
        |client: &mut Client, level| [1, -1].map(|time| offset_at(client, &topic, time, level));
    assert_eq!((look(client, 0), look(client, 1)), ([0, 2], [-1, 0]));
    session.finish(END_V2, true);
    assert_eq!(look(client, 1), [0, 3]);
}

#[test]
fn scenario_22_compaction_stops_at_an_open_transaction() {
    let (mut session, _) = Session::start();
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0.0"),
        ("delete.retention.ms", "0"),
    ];
    let topic = session.client.create("compacted", 1, &configs);
    let mut client = Client::connect(node());
    // Each batch starts a segment.
    let pause = || std::thread::sleep(Duration::from_millis(3));
    let put = |client: &mut Client, key: &str, value: &str| {
        let mut builder = BatchBuilder::new(Compression::None);
        pause();
        builder.append(now(), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        assert_eq!(client.produce(&topic, builder.build()).error_code, OK);
        pause();
    };
    put(&mut client, "k", "old");
    put(&mut client, "k", "kept");
    session.begin(&topic, "first");
    put(&mut client, "other", "between");
    assert_eq!(session.write(&topic, PRODUCE_V2, 1, "second"), OK);
    put(&mut client, "other", "after");
    eventually(|| (session.read(&topic) == ["kept"]).then_some(()));
    assert_eq!(
        visible(&mut client, &topic, false),
        ["kept", "first", "between", "second", "after"]
    );

    session.finish(END_V2, false);
    eventually(|| {
        put(&mut client, "other", "last");
        let committed = session.read(&topic);
        assert!(
            committed[0] == "kept" && !committed.iter().any(|it| it == "first" || it == "second")
        );
        let stored = visible(&mut client, &topic, false);
        (stored[1..].iter().all(|value| value == "last")).then_some(())
    });
}

#[test]
fn an_abort_is_honoured_after_its_first_records_were_deleted() {
    let (mut session, topic) = Session::start();
    session.begin(&topic, "deleted");
    assert_eq!(session.write(&topic, PRODUCE_V2, 1, "aborted"), OK);
    let partitions = vec![DeleteRecordsPartition { offset: Offset(1), ..Default::default() }];
    let topics =
        vec![DeleteRecordsTopic { name: topic.name.clone(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    assert_eq!(session.client.call(&request, 2).topics[0].partitions[0].error_code, OK);
    let from_start =
        |session: &mut Session| row_of(&session.client.call(&committed_fetch(&topic, 1), 11));
    assert_eq!(from_start(&mut session).last_stable_offset, Offset(1));
    session.finish(END_V2, false);
    let row = from_start(&mut session);
    assert_eq!(
        (row.last_stable_offset, row.aborted_transactions.map(|all| all.len())),
        (Offset(3), Some(1))
    );
}

#[test]
fn a_fetch_lists_only_the_aborts_that_its_records_need() {
    let (mut session, topic) = Session::start();
    for _ in 0..3 {
        session.begin(&topic, "aborted");
        session.finish(END_V2, false);
    }
    let mut request = committed_fetch(&topic, 2);
    request.topics[0].partitions[0].partition_max_bytes = 1;
    let aborted = row_of(&session.client.call(&request, 11)).aborted_transactions.expect("a list");
    assert_eq!(aborted.iter().map(|one| one.first_offset).collect::<Vec<_>>(), [Offset(2)]);
}
