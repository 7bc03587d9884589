//! Online repair of corrupt ranges from peers, and the quarantine of truncated records.

use super::trio::{NOW, ONE, THREE, TOPIC, TWO, Trio};
use bytes::Bytes;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::disk_memory::OpKind;
use purlin_base::protocol::records::{
    BatchBuilder, BatchHeader, Compression, ControlKind, ControlRecord,
};
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{
    LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
};
use purlin_replication::partition::{
    Acks, Checkpoint, Isolation, LeaderResponse, ReadRequest, next_offset,
};
use purlin_rpc::replica::RangeRequest;
use purlin_storage::{Origin, Reason, read_small};
use std::path::{Path, PathBuf};

const ALL: [NodeId; 3] = [ONE, TWO, THREE];

/// Three replicas with four segments and three leader epochs.
fn filled() -> Trio {
    let mut trio = Trio::new();
    trio.gate.raise(MetadataVersion::LATEST);
    for epoch in 1..=3 {
        trio.elect(ONE, epoch, &ALL);
        for number in 0..18 {
            trio.produce(ONE, &format!("{epoch}-{number:02}")).expect("taken");
        }
        trio.settle();
    }
    trio
}

fn segments(trio: &mut Trio, id: NodeId) -> Vec<PathBuf> {
    let dir = Path::new("/d/t-0");
    let entries = trio.node(id).disk.list(dir).expect("listed").into_iter();
    entries.filter(|entry| entry.name.ends_with(".log")).map(|entry| dir.join(entry.name)).collect()
}

fn flip(trio: &mut Trio, id: NodeId, segment: usize, byte: u64) {
    let path = segments(trio, id).remove(segment);
    trio.node(id).disk.flip_bit(&path, byte, 1);
}

/// Kills and starts the processes, which empties their caches.
fn restart(trio: &mut Trio, leader: NodeId, epoch: i32) {
    for id in ALL {
        trio.node(id).running = None;
        trio.start(id);
    }
    trio.elect(leader, epoch, &ALL);
    trio.settle();
}

/// Does what a node's scrub and repair tasks do. Returns the number of repairs.
fn repair(trio: &Trio, id: NodeId) -> usize {
    let partition = trio.partition(id);
    partition.repairs().scrub(&mut |_| true).expect("scrubbed");
    let peers = || ALL.into_iter().filter(|peer| *peer != id).map(|peer| trio.partition(peer));
    let round = || {
        partition
            .repairs()
            .repair(&mut |range| peers().find_map(|peer| peer.repairs().read_range(range).ok()))
    };
    std::iter::repeat_with(|| round().expect("repaired")).take_while(|count| *count > 0).sum()
}

#[test]
fn any_fault_in_any_segment_of_a_leader_or_follower_is_repaired() {
    type Fault = fn(&dyn Disk, &Path) -> std::io::Result<()>;
    let faults: [Fault; 5] = [
        |disk, path| disk.open(path, OpenMode::Write)?.write_all_at(b"!", 140),
        |disk, path| disk.open(path, OpenMode::Write)?.write_all_at(&[1], 72 + 5),
        |disk, path| disk.open(path, OpenMode::Write)?.write_all_at(&[0; 512], 0),
        |disk, path| disk.open(path, OpenMode::Write)?.set_len(200),
        |disk, path| disk.remove_file(path),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        for segment in 0..4 {
            for (id, is_killed) in [(ONE, false), (TWO, false), (ONE, true), (TWO, true)] {
                println!("fault {number} in segment {segment} of node {id}, killed: {is_killed}");
                let mut trio = filled();
                let expected = trio.shown(THREE);
                let path = segments(&mut trio, id).remove(segment);
                fault(&trio.node(id).disk, &path).expect("injected");
                if is_killed {
                    // An election would not choose the replica that lost its tail.
                    restart(&mut trio, if segment == 3 { THREE } else { ONE }, 4);
                }
                repair(&trio, id);
                assert_eq!(
                    trio.partition(id).integrity().log_summary(),
                    trio.partition(THREE).integrity().log_summary()
                );
                assert!(is_killed || trio.partition(ONE).is_leader());
                trio.crash(id);
                restart(&mut trio, id, 5);
                assert_eq!(trio.shown(id), expected);
            }
        }
    }
}

#[test]
fn replicas_with_different_holes_repair_each_other() {
    let mut trio = filled();
    let expected = trio.shown(ONE);
    for (id, byte) in [(ONE, 140), (TWO, 140), (TWO, 500), (THREE, 500), (ONE, 860)] {
        flip(&mut trio, id, 1, byte);
    }
    restart(&mut trio, ONE, 4);
    assert_eq!(ALL.map(|id| repair(&trio, id)), [2, 2, 1]);
    for id in ALL {
        assert_eq!(trio.shown(id), expected);
    }
}

#[test]
fn several_missing_segments_come_back_with_their_epochs() {
    let mut trio = filled();
    for path in &segments(&mut trio, ONE)[..3] {
        trio.node(ONE).disk.remove_file(path).expect("removed");
    }
    restart(&mut trio, ONE, 4);
    assert!(repair(&trio, ONE) > 0);
    assert_eq!((trio.shown(ONE).len(), trio.shown(TWO).len()), (54, 54));
    let end = trio.partition(ONE).lookups().epoch_end_offset(LeaderEpoch::NONE, LeaderEpoch(1));
    assert_eq!(end.expect("leads"), (LeaderEpoch(1), Offset(18)));
}

#[test]
fn a_directory_that_is_removed_while_running_comes_back() {
    let mut trio = filled();
    trio.node(TWO).disk.remove_dir_all(Path::new("/d/t-0")).expect("removed");
    repair(&trio, TWO);
    restart(&mut trio, TWO, 4);
    assert_eq!(trio.shown(TWO).len(), 54);
}

#[test]
fn records_appended_during_a_repair_are_kept() {
    let mut trio = filled();
    flip(&mut trio, ONE, 3, 140);
    flip(&mut trio, ONE, 3, 212);
    trio.partition(ONE).repairs().scrub(&mut |_| true).expect("scrubbed");
    let repaired = trio.partition(ONE).repairs().repair(&mut |range| {
        trio.produce(ONE, "more").expect("taken");
        Some(trio.partition(TWO).repairs().read_range(range).ok()?.slice(..72))
    });
    assert_eq!(repaired.expect("repaired"), 1);
    restart(&mut trio, ONE, 4);
    assert_eq!(trio.values(ONE)[53..], ["3-17", "more", "more"]);
}

#[test]
fn a_peer_that_may_have_diverged_supplies_nothing() {
    let mut trio = filled();
    flip(&mut trio, ONE, 0, 140);
    trio.elect(ONE, 4, &ALL);
    assert_eq!(repair(&trio, ONE), 0);
    trio.settle();
    assert_eq!(repair(&trio, ONE), 1);
}

#[test]
fn a_leader_yields_when_no_follower_can_get_past_its_hole() {
    let mut trio = filled();
    trio.produce(ONE, "mine").expect("taken");
    flip(&mut trio, ONE, 3, 12 * 72 + 68);
    assert_eq!(repair(&trio, ONE), 0);
    assert!(!trio.partition(ONE).is_leader() && trio.partition(ONE).health().can_reopen());
    restart(&mut trio, TWO, 4);
    assert_eq!(
        trio.partition(ONE).integrity().log_summary(),
        trio.partition(TWO).integrity().log_summary()
    );
}

#[test]
fn truncated_records_are_quarantined_unless_they_are_known_to_be_uncommitted() {
    for reason in [None, Some(Reason::Divergent), Some(Reason::Committed)] {
        let mut trio = filled();
        trio.crash(THREE);
        if reason == Some(Reason::Committed) {
            trio.elect(ONE, 3, &[ONE, TWO]);
        }
        trio.produce_each(&["gone"]);
        if reason == Some(Reason::Divergent) {
            trio.crash(ONE);
            trio.start(ONE);
        }
        trio.start(THREE);
        trio.elect(THREE, 4, &[THREE]);
        trio.settle();
        assert_eq!(trio.offsets(ONE).log_end, Offset(54));
        let files = trio.running(ONE).logs.integrity().quarantined;
        assert_eq!(files.first().map(|file| file.reason), reason);
        for file in files {
            let bytes =
                read_small(&trio.node(ONE).disk, &file.path).expect("read").expect("exists");
            assert!(
                bytes.ends_with(b"gone\0") && (file.from, file.upto) == (Offset(54), Offset(55))
            );
        }
    }
}

/// The first replica leads with four records that no other has, and the second of them is corrupt.
fn leader_with_a_damaged_tail(isr: &[NodeId], elr: &[NodeId]) -> Trio {
    let mut trio = filled();
    for _ in 0..4 {
        trio.produce(ONE, "mine").expect("taken");
    }
    trio.flush(ONE);
    trio.checkpoint(ONE);
    flip(&mut trio, ONE, 3, 13 * 72 + 68);
    for id in ALL {
        trio.node(id).running = None;
        trio.start(id);
    }
    trio.elr = elr.iter().copied().collect();
    trio.elect(ONE, 4, isr);
    trio.settle();
    trio
}

#[test]
fn a_leader_yields_when_its_damaged_tail_is_from_an_earlier_epoch() {
    for (isr, elr) in [(&ALL[..], &[][..]), (&[ONE][..], &[TWO][..])] {
        let yields = || {
            let mut trio = leader_with_a_damaged_tail(isr, elr);
            repair(&trio, ONE);
            if !trio.partition(ONE).health().can_reopen() {
                return false;
            }
            trio.elr.clear();
            restart(&mut trio, TWO, 5);
            let appended = trio.produce(TWO, "next").expect("taken");
            trio.settle();
            trio.is_acknowledged(TWO, &appended) && trio.shown(ONE) == trio.shown(TWO)
        };
        assert!(yields(), "{isr:?}");
        assert!(!Mutant::DamagedTailOutranks.with(yields), "{isr:?}");
    }
}

#[test]
fn a_leader_keeps_a_damaged_tail_that_may_be_the_only_copy_of_committed_records() {
    let trio = leader_with_a_damaged_tail(&[ONE], &[]);
    repair(&trio, ONE);
    assert!(trio.partition(ONE).is_leader());
}

#[test]
fn followers_repair_a_corrupt_batch_before_an_epoch_that_only_the_leader_has() {
    // A checkpoint proves where any epoch begins, and `epoch-starts` where the very next one does.
    for (epoch, has_checkpoint) in [(5, true), (4, false)] {
        for (starts, elr) in [(1, None), (2, None), (1, Some(TWO))] {
            println!("epoch {epoch}, {starts} starts, eligible: {elr:?}");
            let mut trio = filled();
            trio.elect(ONE, epoch, &ALL);
            trio.produce(ONE, "mine").expect("taken");
            trio.flush(ONE);
            if has_checkpoint {
                trio.partition(ONE).checkpoints().advance_recovery_point();
            }
            flip(&mut trio, ONE, 3, 11 * 72 + 68);
            for id in ALL.repeat(starts) {
                trio.node(id).running = None;
                trio.start(id);
            }
            assert_eq!(trio.partition(ONE).integrity().corrupt_from(), Some(Offset(53)));
            trio.elr = elr.into_iter().collect();
            trio.elect(ONE, 7, &[ONE]);
            trio.settle();
            assert_eq!(repair(&trio, ONE), 1);
            assert_eq!(trio.proposals(ONE), [[ONE, TWO]]);
            trio.elr.clear();
            trio.elect(ONE, 7, &ALL);
            trio.settle();
            for id in ALL {
                assert_eq!(trio.values(id)[53..], ["3-17", "mine"]);
            }
        }
    }
}

#[test]
fn a_leader_that_cannot_write_its_repair_yields() {
    let mut trio = filled();
    flip(&mut trio, ONE, 0, 140);
    trio.partition(ONE).repairs().scrub(&mut |_| true).expect("scrubbed");
    trio.node(ONE).disk.fail(OpKind::Write, "repair-", 0, std::io::ErrorKind::Other);
    let peer = trio.partition(TWO);
    assert!(
        trio.partition(ONE)
            .repairs()
            .repair(&mut |range| peer.repairs().read_range(range).ok())
            .is_err()
    );
    assert!(trio.partition(ONE).health().can_reopen());
}

#[test]
fn a_flipped_bit_in_a_running_leaders_transaction_index_shows_no_aborted_record() {
    let hides = || {
        let mut trio = filled();
        let marker = ControlRecord { kind: ControlKind::Abort, coordinator_epoch: 0 };
        for is_marker in [false, true] {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.append(NOW, Some(&marker.key()), Some(&marker.value()), &[]);
            let sequence = if is_marker { Sequence::NONE } else { Sequence(0) };
            batch.set_producer(ProducerId(8), ProducerEpoch(0), sequence);
            batch.set_transactional(true);
            batch.set_control(is_marker);
            let origin = if is_marker { Origin::Coordinator } else { Origin::Client };
            trio.partition(ONE).append_from(batch.build(), Acks::All, origin).expect("taken");
        }
        trio.settle();
        let index = segments(&mut trio, ONE).pop().expect("a segment").with_extension("txnindex");
        trio.node(ONE).disk.flip_bit(&index, 9, 0);
        let aborted = || {
            let response = trio.partition(ONE).reads().read(ReadRequest {
                offset: Offset(54),
                bytes_max: 1 << 20,
                at_least_one: true,
                isolation: Isolation::ReadCommitted,
                current_leader_epoch: LeaderEpoch::NONE,
            });
            response.ok().and_then(|response| response.aborted)
        };
        let expected = Some(vec![(ProducerId(8), Offset(54))]);
        let first = aborted();
        trio.partition(ONE).repairs().repair(&mut |_| None).expect("rebuilt");
        (first.is_none() || first == expected) && aborted() == expected
    };
    assert!(hides());
    assert!(!Mutant::TxnIndexTrusted.with(hides));
}

#[test]
fn a_bad_block_that_the_scrub_finds_is_repaired_from_a_peer() {
    for (id, segment) in [ONE, TWO].into_iter().flat_map(|id| (0..4).map(move |at| (id, at))) {
        let is_repaired = || {
            let mut trio = filled();
            let (expected, path) = (trio.shown(THREE), segments(&mut trio, id).remove(segment));
            trio.node(id).disk.make_unreadable(&path, 300);
            let (partition, peer) = (trio.partition(id), trio.partition(THREE));
            let _ = partition.repairs().scrub(&mut |_| true);
            let is_reported = partition.integrity().corrupt_from().is_some();
            for _ in 0..2 {
                let _ =
                    partition.repairs().repair(&mut |range| peer.repairs().read_range(range).ok());
            }
            if !is_reported || trio.node(id).disk.first_unreadable(&path).is_some() {
                return false;
            }
            assert_eq!(partition.integrity().log_summary(), peer.integrity().log_summary());
            restart(&mut trio, id, 4);
            trio.shown(id) == expected
        };
        assert!(is_repaired(), "segment {segment} of node {id}");
        assert!(!Mutant::ScrubReadErrorIgnored.with(is_repaired));
    }
}

#[test]
fn a_bad_block_that_a_followers_fetch_meets_is_repaired_and_the_leader_stays() {
    let mut trio = filled();
    restart(&mut trio, ONE, 4);
    let (expected, path) = (trio.shown(TWO), segments(&mut trio, ONE).remove(1));
    trio.node(ONE).disk.make_unreadable(&path, 300);
    trio.node(THREE).running = None;
    trio.node(THREE).disk.remove_dir_all(Path::new("/d/t-0")).expect("removed");
    trio.start(THREE);
    trio.elect(ONE, 4, &[ONE, TWO]);
    trio.settle();
    let (leader, peer) = (trio.partition(ONE), trio.partition(TWO));
    assert!(leader.is_leader() && leader.integrity().corrupt_from().is_some());
    assert_eq!(
        leader
            .repairs()
            .repair(&mut |range| peer.repairs().read_range(range).ok())
            .expect("repaired"),
        1
    );
    trio.clock.advance(5_000);
    trio.settle();
    assert_eq!(trio.shown(THREE), expected);
}

/// Three replicas at the latest version that have committed "a" in epoch 1.
fn with_one_record() -> Trio {
    let mut trio = Trio::new();
    trio.gate.raise(MetadataVersion::LATEST);
    trio.elect(ONE, 1, &ALL);
    trio.settle();
    trio.produce_each(&["a"]);
    trio
}

/// Appends "b" and "c" in one batch, which no follower has fetched yet.
fn produce_pair(trio: &mut Trio) {
    trio.partition(ONE).append(Trio::batch(None, &["b", "c"]), Acks::All).expect("taken");
    trio.flush(ONE);
}

/// Restarts the second replica with these bytes of its segments corrupt, and without its epochs' file.
fn restart_with_hidden_epochs(trio: &mut Trio, flips: &[(usize, u64)]) {
    trio.flush(TWO);
    trio.node(TWO).running = None;
    for &(segment, byte) in flips {
        flip(trio, TWO, segment, byte);
    }
    let epochs = Path::new("/d/t-0/leader-epoch-checkpoint");
    let disk = &trio.node(TWO).disk;
    if disk.exists(epochs).expect("looked") {
        disk.remove_file(epochs).expect("removed");
    }
    trio.start(TWO);
}

/// The first replica leads in epoch 4 with a batch at 1 and 2. From 1 on, the second has truncated
/// its log to `holes` corrupt batches of a divergent epoch, each in a segment of its own.
fn with_divergent_holes(holes: u8) -> Trio {
    let mut trio = with_one_record();
    produce_pair(&mut trio);
    trio.produce(ONE, "d").expect("taken");
    trio.flush(ONE);
    trio.elect(TWO, 2, &ALL);
    for _ in 0..holes {
        trio.produce(TWO, &"x".repeat(600)).expect("taken");
    }
    trio.flush(TWO);
    trio.elect(TWO, 3, &ALL);
    trio.produce(TWO, "y").expect("taken");
    let flips = Vec::from_iter((0..usize::from(holes)).map(|segment| (segment, 300)));
    restart_with_hidden_epochs(&mut trio, &flips);
    trio.elect(ONE, 4, &[ONE, THREE]);
    // The first response may only announce the truncation.
    trio.fetch(TWO);
    trio.fetch(TWO);
    assert_eq!(trio.offsets(TWO).log_end, Offset(1 + i64::from(holes)));
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(1)));
    trio
}

/// Replicates, repairs and grants the leader's proposals, until the second replica must be back.
fn assert_rejoins(trio: &mut Trio, epoch: i32, values: &[&str]) {
    let mut isr = vec![ONE, THREE];
    for _ in 0..10 {
        trio.settle();
        repair(trio, TWO);
        if let Some(proposed) = trio.proposals(ONE).pop() {
            isr = proposed;
            trio.elect(ONE, epoch, &isr);
        }
        trio.clock.advance(1_000);
    }
    assert_eq!(isr, ALL);
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), None);
    assert_eq!(trio.values(TWO), values);
}

/// The second replica takes a response to a fetch from its log end.
fn respond(trio: &Trio, epoch: i32, records: Bytes) {
    let response =
        LeaderResponse::Records { high_watermark: Offset(1), log_start: Offset::ZERO, records };
    let end = trio.offsets(TWO).log_end;
    trio.partition(TWO)
        .following()
        .append_from_leader(LeaderEpoch(epoch), end, response)
        .expect("taken");
}

#[test]
fn a_follower_rejoins_although_its_hole_ends_inside_a_batch_of_the_leader() {
    // With two holes, the log continues after them, and only the bound between them is wrong.
    for holes in [1, 2] {
        assert_rejoins(&mut with_divergent_holes(holes), 4, &["a", "b", "c", "d"]);
    }
}

#[test]
fn a_follower_rejoins_although_an_older_leader_calls_a_split_batch_empty() {
    let mut trio = with_divergent_holes(1);
    respond(&trio, 4, Bytes::new());
    assert_eq!(
        trio.partition(TWO).repairs().repair(&mut |_| Some(Bytes::new())).expect("no error"),
        0
    );
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(1)));
    assert_rejoins(&mut trio, 4, &["a", "b", "c", "d"]);
}

#[test]
fn a_follower_rejoins_although_an_intact_batch_ends_its_log_inside_one_of_the_leader() {
    let mut trio = with_one_record();
    produce_pair(&mut trio);
    // It stands for the filler that an earlier release wrote.
    let mut batch = Trio::batch(None, &["x"]).to_vec();
    BatchHeader::stamp(&mut batch, Offset(1), LeaderEpoch(1));
    respond(&trio, 1, batch.into());
    trio.flush(TWO);
    trio.elect(ONE, 2, &[ONE, THREE]);
    assert_rejoins(&mut trio, 2, &["a", "b", "c"]);
}

#[test]
fn a_follower_fills_a_range_without_records_if_an_intact_batch_follows() {
    let mut trio = filled();
    flip(&mut trio, TWO, 0, 140);
    trio.partition(TWO).repairs().scrub(&mut |_| true).expect("scrubbed");
    assert_eq!(
        trio.partition(TWO).repairs().repair(&mut |_| Some(Bytes::new())).expect("repaired"),
        1
    );
}

#[test]
fn a_range_that_splits_a_batch_is_refused_unless_the_log_starts_there() {
    let mut trio = with_one_record();
    produce_pair(&mut trio);
    trio.produce_each(&["d"]);
    let leader = trio.partition(ONE);
    let supplied_upto = |from, upto| {
        let offsets = Offset(from)..Offset(upto);
        let request = RangeRequest::new(TOPIC, PartitionIndex(0), LeaderEpoch(1), offsets);
        leader.repairs().read_range(&request).ok().map(|batches| next_offset(&batches))
    };
    for (from, upto) in [(0, 2), (1, 2), (2, 3), (2, 4)] {
        assert_eq!(supplied_upto(from, upto), None, "{from} to {upto}");
    }
    for (from, upto) in [(0, 1), (1, 3), (0, 4)] {
        assert_eq!(supplied_upto(from, upto), Some(Some(Offset(upto))));
    }
    leader.history().set_bounds(LogBounds { log_start: Offset(2), ..LogBounds::default() });
    leader.history().adopt_log_start();
    assert_eq!(supplied_upto(2, 3), Some(Some(Offset(3))));
}

#[test]
fn a_hole_before_an_uncommitted_record_is_no_loss_of_committed_records() {
    // A committed record is lost whether or not the leader has another at its offset.
    for (is_committed, leader_has_more) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        println!("committed: {is_committed}, the leader has more: {leader_has_more}");
        let mut trio = with_one_record();
        if leader_has_more {
            trio.produce(ONE, "other").expect("taken");
            trio.flush(ONE);
        }
        trio.node(ONE).running = None;
        trio.elect(TWO, 2, &[TWO, THREE]);
        trio.settle();
        trio.produce(TWO, "mine").expect("taken");
        if is_committed {
            trio.settle();
        }
        let checkpoint = trio.partition(TWO).checkpoints().checkpoint().expect("open");
        assert_eq!(checkpoint.high_watermark, Offset(1 + i64::from(is_committed)));
        trio.node(TWO).checkpoint = Some(Checkpoint { flushed: Offset::ZERO, ..checkpoint });
        // Epoch 2 now seems to begin at the log start.
        restart_with_hidden_epochs(&mut trio, &[(0, 67)]);
        trio.start(ONE);
        trio.elect(ONE, 3, &[ONE]);
        trio.settle();
        assert_eq!(
            trio.partition(TWO).integrity().log_summary(),
            trio.partition(ONE).integrity().log_summary()
        );
        let files = trio.running(TWO).logs.integrity().quarantined;
        assert_eq!(files.iter().any(|file| file.reason == Reason::Committed), is_committed);
    }
}

#[test]
fn corruption_that_no_scrub_has_located_is_no_loss_of_committed_records() {
    // The record after the corruption is intact, so it is lost if it was committed.
    for (is_short, is_committed) in [(false, false), (true, false), (false, true), (true, true)] {
        println!("the segment is short: {is_short}, committed: {is_committed}");
        let mut trio = with_one_record();
        trio.elect(ONE, 2, &ALL);
        trio.settle();
        let large = "x".repeat(600);
        trio.partition(ONE).append(Trio::batch(None, &[&large, "b"]), Acks::All).expect("taken");
        trio.settle();
        trio.node(ONE).running = None;
        trio.elect(TWO, 3, &[TWO, THREE]);
        trio.settle();
        // This begins a second segment, and recovery isolates nothing before that.
        trio.produce(TWO, &large).expect("taken");
        trio.flush(TWO);
        if is_committed {
            trio.settle();
        }
        trio.node(TWO).checkpoint = trio.partition(TWO).close().expect("closed");
        if is_short {
            let path = segments(&mut trio, TWO).remove(0);
            let file = trio.node(TWO).disk.open(&path, OpenMode::Write).expect("opened");
            file.set_len(Trio::batch(None, &["a"]).len() as u64).expect("shortened");
        } else {
            flip(&mut trio, TWO, 0, 300);
        }
        restart_with_hidden_epochs(&mut trio, &[]);
        assert_eq!(trio.offsets(TWO).high_watermark, Offset(3 + i64::from(is_committed)));
        assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(1)));
        trio.start(ONE);
        trio.elect(ONE, 4, &[ONE]);
        trio.settle();
        assert_eq!(
            trio.partition(TWO).integrity().log_summary(),
            trio.partition(ONE).integrity().log_summary()
        );
        let files = trio.running(TWO).logs.integrity().quarantined;
        assert_eq!(files.iter().any(|file| file.reason == Reason::Committed), is_committed);
    }
}

#[test]
fn a_committed_hole_whose_epoch_is_known_is_reported_as_lost() {
    let mut trio = with_one_record();
    produce_pair(&mut trio);
    trio.node(ONE).running = None;
    trio.elect(TWO, 2, &[TWO, THREE]);
    trio.settle();
    trio.produce(TWO, "committed").expect("taken");
    trio.settle();
    trio.produce(TWO, "uncommitted").expect("taken");
    trio.flush(TWO);
    // The scrub finds the second batch corrupt, while the log knows where epoch 2 begins.
    flip(&mut trio, TWO, 0, 140);
    trio.partition(TWO).repairs().scrub(&mut |_| true).expect("scrubbed");
    trio.node(TWO).checkpoint = trio.partition(TWO).close().expect("closed");
    trio.node(TWO).running = None;
    trio.start(TWO);
    assert_eq!(trio.offsets(TWO).high_watermark, Offset(2));
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(1)));
    trio.start(ONE);
    trio.elect(ONE, 3, &[ONE]);
    trio.settle();
    let files = trio.running(TWO).logs.integrity().quarantined;
    assert!(files.iter().any(|file| file.reason == Reason::Committed), "{files:?}");
}

#[test]
fn a_follower_rejoins_although_its_holes_meet_inside_a_later_batch_of_the_leader() {
    let mut trio = with_one_record();
    trio.produce(ONE, "first").expect("taken");
    produce_pair(&mut trio);
    trio.elect(TWO, 2, &ALL);
    let large = "x".repeat(600);
    trio.partition(TWO).append(Trio::batch(None, &[&large, "x"]), Acks::All).expect("taken");
    trio.produce(TWO, &large).expect("taken");
    trio.flush(TWO);
    trio.elect(TWO, 3, &ALL);
    trio.produce(TWO, "y").expect("taken");
    restart_with_hidden_epochs(&mut trio, &[(0, 300), (1, 300)]);
    trio.elect(ONE, 4, &[ONE, THREE]);
    assert_rejoins(&mut trio, 4, &["a", "first", "b", "c"]);
}
