//! The checks of the cluster tests, checked: each fault that a history may have is planted once,
//! and has to be found; and one node under load without any fault gives a history without fault.

use crate::common::cluster::Cluster;
use crate::common::load::latency::{latencies_us, longest_gap_us, percentile};
use crate::common::load::{History, Id, Outcome, Plan, Reading, Run, Sent, Watermark};
use purlin_torture::{Anomaly, Finding};
use std::time::Duration;

const ID: Id = Id { producer: 0, number: 0 };

fn id(number: u64) -> Id {
    Id { producer: 0, number }
}

/// Six records of one producer over two partitions, all well, with a reader and a watcher.
fn sound() -> History {
    let sent = |number: u64| Sent {
        id: id(number),
        partition: i32::try_from(number % 2).expect("small"),
        intended_us: number * 1000,
        responded_us: number * 1000 + 500,
        outcome: Outcome::Acknowledged(i64::try_from(number / 2).expect("small")),
    };
    let mut reading = Reading { reader: "reader".to_owned(), ..Reading::default() };
    for number in 0..6 {
        let sent: Sent = sent(number);
        let Outcome::Acknowledged(offset) = sent.outcome else { unreachable!("made above") };
        reading.seen.entry(sent.partition).or_default().push((offset, sent.id));
    }
    let mark = |at: u64, node: i32, offset: i64| Watermark {
        node,
        partition: 0,
        requested_us: at,
        responded_us: at + 10,
        offset,
    };
    History {
        sent: (0..6).map(sent).collect(),
        readings: vec![reading.clone()],
        end: reading,
        watermarks: vec![mark(0, 1, 1), mark(100, 1, 2), mark(200, 2, 2), mark(300, 2, 3)],
        no_zombies: true,
        ..History::default()
    }
}

/// The faults of a sound history after one change.
fn after(change: impl FnOnce(&mut History)) -> Vec<Finding> {
    let mut history = sound();
    assert_eq!(history.faults(), [], "the history is sound before it is changed");
    change(&mut history);
    history.faults()
}

/// Fails unless one of the faults is this anomaly, and its text has this part.
fn finds(faults: &[Finding], anomaly: Anomaly, part: &str) {
    let is_expected = |fault: &Finding| fault.anomaly == anomaly && fault.what.contains(part);
    assert!(faults.iter().any(is_expected), "{anomaly:?} with {part:?} is not among {faults:?}");
}

fn rows(reading: &mut Reading, partition: i32) -> &mut Vec<(i64, Id)> {
    reading.seen.get_mut(&partition).expect("a partition")
}

#[test]
fn a_lost_record_is_found() {
    let faults = after(|history| {
        rows(&mut history.end, 0).pop();
    });
    finds(&faults, Anomaly::LostWrite, "value 4 of key 0");
    let faults = after(|history| {
        rows(&mut history.end, 0).pop();
        history.readings.clear();
        assert_eq!(history.lost(), 1);
    });
    finds(&faults, Anomaly::Unseen, "at offset 2");
    // And so is what only a reader has seen: somebody was shown what was never committed.
    let faults = after(|history| {
        rows(&mut history.end, 0).pop();
        history.sent[4].outcome = Outcome::Unknown;
    });
    finds(&faults, Anomaly::LostWrite, "value 4 of key 0");
}

#[test]
fn a_record_at_another_offset_is_found() {
    let faults = after(|history| history.sent[0].outcome = Outcome::Acknowledged(7));
    finds(&faults, Anomaly::Duplicate, "offsets 0 and 7");
}

#[test]
fn a_record_that_failed_and_is_there_is_found() {
    let faults = after(|history| history.sent[3].outcome = Outcome::Failed);
    finds(&faults, Anomaly::AbortedRead, "value 3 of key 1");
    let faults = after(|history| history.sent[3].outcome = Outcome::Unknown);
    assert_eq!(faults, [], "what is unknown may be there");
}

#[test]
fn a_record_that_nobody_sent_is_found() {
    let faults = after(|history| {
        history.sent.remove(5);
    });
    finds(&faults, Anomaly::PhantomRead, "value 5 of key 1");
}

#[test]
fn a_record_that_is_there_twice_is_found() {
    let faults = after(|history| rows(&mut history.end, 0).push((3, id(4))));
    finds(&faults, Anomaly::Duplicate, "offsets 2 and 3");
    let faults = after(|history| {
        rows(&mut history.end, 0).push((3, id(4)));
        history.unordered.insert(ID.producer);
    });
    // The writers without idempotence never retry, so they may not repeat a record either.
    finds(&faults, Anomaly::Duplicate, "offsets 2 and 3");
}

#[test]
fn disorder_is_found() {
    let reorder = |history: &mut History| {
        let swap = |rows: &mut Vec<(i64, Id)>| {
            let first = rows[0].1;
            rows[0].1 = std::mem::replace(&mut rows[1].1, first);
        };
        swap(rows(&mut history.end, 0));
        swap(rows(&mut history.readings[0], 0));
        history.sent[0].outcome = Outcome::Acknowledged(1);
        history.sent[2].outcome = Outcome::Acknowledged(0);
    };
    let faults = after(reorder);
    assert_eq!(faults.len(), 1, "only the order is wrong: {faults:?}");
    finds(&faults, Anomaly::IntNonmonotonicSend, "of key 0");
    let faults = after(|history| {
        reorder(history);
        history.sent[0].outcome = Outcome::Unknown;
    });
    finds(&faults, Anomaly::IntNonmonotonicSend, "of key 0");
    let faults = after(|history| {
        reorder(history);
        history.unordered.insert(ID.producer);
    });
    assert_eq!(faults, [], "a producer that is not idempotent has no order");
}

#[test]
fn an_offset_that_nobody_saw_is_found() {
    let faults = after(|history| {
        history.sent[4].outcome = Outcome::Acknowledged(3);
        rows(&mut history.end, 0)[2].0 = 3;
        rows(&mut history.readings[0], 0)[2].0 = 3;
    });
    finds(&faults, Anomaly::IntPollSkip, "from offset 1 to 3");
}

#[test]
fn an_offset_with_two_records_is_found() {
    // Two epochs that both committed: one record was acknowledged, the other is there.
    let faults = after(|history| {
        let extra = Sent { id: id(9), partition: 0, ..history.sent[0] };
        history.sent.push(extra);
    });
    finds(&faults, Anomaly::InconsistentOffsets, "offset 0 of key 0");
    let faults = after(|history| rows(&mut history.readings[0], 1)[1].1 = id(1));
    finds(&faults, Anomaly::InconsistentOffsets, "offset 1 of key 1");
}

#[test]
fn readers_that_skip_or_go_back_are_found() {
    let faults = after(|history| {
        rows(&mut history.readings[0], 0).remove(1);
    });
    finds(&faults, Anomaly::IntPollSkip, "offset 1 was next");
    let faults = after(|history| {
        let again = rows(&mut history.readings[0], 0)[1];
        rows(&mut history.readings[0], 0).push(again);
    });
    finds(&faults, Anomaly::IntNonmonotonicPoll, "at offset 1");
}

#[test]
fn a_high_watermark_that_goes_back_is_found() {
    let back = Anomaly::WatermarkBack;
    finds(&after(|history| history.watermarks[1].offset = 0), back, "from 1 to 0");
    finds(&after(|history| history.watermarks[2].offset = 1), back, "from 2 to 1");
    let faults = after(|history| {
        history.watermarks[2].offset = 1;
        history.no_zombies = false;
    });
    assert_eq!(faults, [], "a zombie may be behind");
    let faults = after(|history| {
        history.watermarks[1].offset = 0;
        history.no_zombies = false;
    });
    finds(&faults, back, "from 1 to 0");
    let faults = after(|history| {
        history.watermarks[1].requested_us = 5;
        history.watermarks[1].offset = 0;
    });
    assert_eq!(faults, [], "two questions at the same time may be answered in any order");
}

#[test]
fn gaps_count_for_each_partition_and_from_the_windows_edges() {
    let history = sound();
    // Partition 0 is acknowledged at 500, 2,500 and 4,500 µs, partition 1 at 1,500, 3,500, 5,500.
    assert_eq!(longest_gap_us(&history.sent, 0, 6000), 2000);
    assert_eq!(longest_gap_us(&history.sent, 500, 9000), 4500);
    assert_eq!(longest_gap_us(&history.sent, 10_000, 12_000), 2000);
    assert_eq!(latencies_us(&history.sent, 0, 3000), [500; 4]);
    assert_eq!(percentile(&[1, 2, 3, 4], 50), 2);
    assert_eq!(percentile(&[1, 2, 3, 4], 95), 4);
    assert_eq!(percentile(&[], 95), 0);
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_under_load_without_faults_gives_a_faultless_history() {
    let cluster = Cluster::start(1);
    cluster.create_topic("calm", 4, 1, &[]);
    let nodes = vec![(cluster.ids()[0], cluster.bootstrap())];
    let run = Run::start(&nodes, Plan::native("calm", 4));
    run.load.wait_for_more(400, Duration::from_secs(30));
    let history = run.finish(true);
    history.assert_faultless("calm");
    assert!(history.watermarks.len() > 10, "the watcher saw something");
    assert!(history.readings[0].seen.values().map(Vec::len).sum::<usize>() > 200);
}
