//! Disks that tear, flip, lie and fill up.

use super::trio::{ONE, THREE, TWO, Trio};
use bytes::Bytes;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::disk_memory::OpKind;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_replication::partition::{Error, Isolation, ReadRequest};
use std::io;
use std::path::Path;

const SEGMENT: &str = "/d/t-0/00000000000000000000.log";

fn flip(trio: &mut Trio, id: NodeId, byte: u64) {
    trio.node(id).disk.flip_bit(Path::new(SEGMENT), byte, 3);
}

/// Restarts a node whose replica an audit then finds to differ. No repair of a range mends that.
fn restart_with_wrong_contents(trio: &mut Trio, id: NodeId) {
    trio.checkpoint(id);
    trio.crash(id);
    trio.start(id);
    trio.partition(id).history().copy_afresh("it differs");
}

/// Reads from the disk: a restart has emptied the tail cache.
fn read_cold(trio: &Trio, id: NodeId) -> Result<Bytes, Error> {
    let partition = trio.partition(id);
    let response = partition.reads().read_from_any(ReadRequest {
        offset: Offset(0),
        bytes_max: 1 << 20,
        at_least_one: true,
        isolation: Isolation::ReadUncommitted,
        current_leader_epoch: LeaderEpoch::NONE,
    })?;
    trio.block_on(partition.reads().load(response.records))
}

#[test]
fn scenario_27_a_torn_tail_is_cut_and_copied_again() {
    let mut trio = Trio::led();
    trio.produce_each(&["a", "b", "c"]);
    trio.checkpoint(TWO);
    let length = trio.node(TWO).disk.open(Path::new(SEGMENT), OpenMode::Read);
    let length = length.and_then(|file| file.len()).expect("there");
    trio.crash(TWO);
    let file = trio.node(TWO).disk.open(Path::new(SEGMENT), OpenMode::Write).expect("there");
    file.set_len(length - 5).expect("cut");
    file.sync_data().expect("synced");
    trio.start(TWO);
    // What was flushed is gone: the node must tell before this replica may lead.
    assert!(trio.running(TWO).report.lost_flushed);
    assert_eq!(trio.offsets(TWO).log_end, Offset(2));
    trio.elect(ONE, 1, &[ONE, THREE]);
    trio.settle();
    assert_eq!(trio.values(TWO), ["a", "b", "c"]);
}

#[test]
fn scenario_28_a_follower_cuts_what_is_damaged_once_it_cannot_be_elected_and_copies_it() {
    let mut trio = Trio::led();
    trio.produce_each(&["a", "b", "c"]);
    restart_with_wrong_contents(&mut trio, TWO);
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(0)));
    // Still in the ISR, as far as it knows: it cuts nothing, and asks from the damage on.
    trio.elect(ONE, 2, &[ONE, TWO, THREE]);
    trio.fetch(TWO);
    assert_eq!(trio.offsets(TWO).log_end, Offset(3));
    trio.settle();
    assert_eq!(trio.proposals(ONE), [vec![ONE, THREE]], "the leader can do without it");
    // Even a start that scans nothing knows.
    trio.crash(TWO);
    trio.start(TWO);
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(0)));
    trio.elect(ONE, 2, &[ONE, THREE]);
    trio.settle();
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), None);
    assert_eq!(trio.values(TWO), ["a", "b", "c"]);
    assert_eq!(trio.proposals(ONE), [vec![ONE, TWO, THREE]]);
}

/// Two of three committed three records, and the second has damaged bytes that it can't be spared.
fn corrupt_and_needed() -> Trio {
    let mut trio = Trio::led();
    trio.node(THREE).running = None;
    trio.elect(ONE, 1, &[ONE, TWO]);
    trio.produce_each(&["a", "b", "c"]);
    restart_with_wrong_contents(&mut trio, TWO);
    trio.elect(ONE, 1, &[ONE, TWO]);
    trio.settle();
    assert_eq!(trio.proposals(ONE), Vec::<Vec<NodeId>>::new());
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(0)));
    trio
}

/// The leader knows of a fetch at the full end, and asks for the follower's return the moment it
/// hears that the follower is out: the follower must not cut on the word of the metadata alone.
#[test]
fn scenario_28_nothing_is_cut_while_the_leader_may_be_asking_for_the_followers_return() {
    let mut trio = corrupt_and_needed();
    trio.start(THREE);
    trio.elect(ONE, 1, &[ONE, TWO]);
    trio.settle();
    assert_eq!(trio.proposals(ONE), [vec![ONE, TWO, THREE]]);
    // The controller decides otherwise: by its count the second has been away for too long.
    trio.elect(ONE, 1, &[ONE, THREE]);
    assert_eq!(trio.proposals(ONE), [vec![ONE, TWO, THREE]]);
    assert_eq!(trio.offsets(TWO).log_end, Offset(3), "it may be in the ISR by now");
    trio.fetch(TWO);
    assert_eq!(trio.offsets(TWO).log_end, Offset(3));
    // It is; and now the leader can do without it.
    trio.elect(ONE, 1, &[ONE, TWO, THREE]);
    trio.settle();
    assert_eq!(trio.offsets(TWO).log_end, Offset(3));
    assert_eq!(trio.proposals(ONE), [vec![ONE, THREE]]);
    trio.elect(ONE, 1, &[ONE, THREE]);
    trio.settle();
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), None);
    assert_eq!(trio.values(TWO), ["a", "b", "c"]);
    assert_eq!(trio.proposals(ONE), [vec![ONE, TWO, THREE]]);
}

/// With one in sync of two that are needed: first the damaged one leaves the ELR, then it cuts,
/// copies and comes back.
#[test]
fn scenario_28_a_damaged_member_of_the_elr_leaves_it_and_then_repairs_itself() {
    let mut trio = corrupt_and_needed();
    trio.crash(TWO);
    trio.start(TWO);
    trio.elr = [TWO].into();
    trio.elect(ONE, 1, &[ONE]);
    trio.settle();
    assert_eq!(trio.offsets(TWO).log_end, Offset(3), "it may still be elected");
    let said = std::mem::take(&mut trio.running(ONE).ears.0.lock().expect("whole").proposals);
    let last = said.last().expect("a proposal");
    assert_eq!((last.isr.len(), &last.lost[..]), (1, &[TWO][..]));
    trio.elr.clear();
    trio.elect(ONE, 1, &[ONE]);
    trio.settle();
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), None);
    assert_eq!(trio.values(TWO), ["a", "b", "c"]);
    assert_eq!(trio.proposals(ONE), [vec![ONE, TWO]]);
}

#[test]
fn scenario_28_a_leader_with_wrong_contents_yields() {
    let mut trio = Trio::led();
    trio.produce_each(&["a", "b"]);
    trio.checkpoint(ONE);
    trio.crash(ONE);
    trio.start(ONE);
    trio.elect(ONE, 2, &[ONE, TWO, THREE]);
    trio.settle();
    trio.partition(ONE).history().copy_afresh("it differs");
    assert!(!trio.partition(ONE).is_leader());
    let failed = trio.running(ONE).ears.0.lock().expect("whole").failed.clone();
    assert_eq!(failed.len(), 1, "the node is told, so that another one leads");
    // After its restart it repairs itself.
    trio.crash(ONE);
    trio.elect(TWO, 3, &[TWO, THREE]);
    trio.start(ONE);
    trio.elect(TWO, 3, &[TWO, THREE]);
    trio.settle();
    assert_eq!(trio.values(ONE), ["a", "b"]);
}

/// Flips a bit in the leader epoch of a batch, which no checksum covers, while the node is down. The
/// files that would correct it are missing, as in an old directory. All batches have the same size.
fn flip_epoch(trio: &mut Trio, id: NodeId, batch: u64, batches: u64) {
    trio.checkpoint(id);
    trio.crash(id);
    let file = trio.node(id).disk.open(Path::new(SEGMENT), OpenMode::Read).expect("there");
    let length = file.len().expect("known") / batches;
    flip(trio, id, batch * length + 14);
    for newer in ["/d/durable-offsets", "/d/epoch-starts"] {
        trio.node(id).disk.remove_file(Path::new(newer)).expect("removed");
    }
    trio.start(id);
}

/// The leader epochs of all batches, as they are read from the disk.
fn epochs_cold(trio: &Trio, id: NodeId) -> Vec<i32> {
    let bytes = read_cold(trio, id).expect("read");
    BatchIter::new(&bytes).map(|batch| batch.expect("whole").0.leader_epoch.0).collect()
}

/// Found by `purlin torture --seed 7000`: what the leader had sent was refused for ever, since it was
/// of an older epoch than the follower's last batch.
#[test]
fn scenario_28_a_follower_whose_last_epoch_never_was_copies_the_batch_again() {
    let mut trio = Trio::led();
    trio.produce_each(&["a", "b", "c"]);
    flip_epoch(&mut trio, TWO, 2, 3);
    trio.elect(ONE, 2, &[ONE, TWO, THREE]);
    trio.partition(TWO).integrity().distrust_epochs_after(LeaderEpoch(2));
    assert_eq!(trio.partition(TWO).integrity().corrupt_from(), Some(Offset(2)));
    trio.produce(ONE, "d").expect("taken");
    trio.settle();
    assert_eq!(trio.proposals(ONE), [vec![ONE, THREE]]);
    trio.elect(ONE, 2, &[ONE, THREE]);
    trio.settle();
    assert_eq!(trio.values(TWO), ["a", "b", "c", "d"]);
    assert_eq!(trio.proposals(ONE), [vec![ONE, TWO, THREE]]);
}

#[test]
fn scenario_28_a_damaged_epoch_among_others_is_put_right_when_it_is_read() {
    let mut trio = Trio::led();
    trio.produce_each(&["a", "b", "c"]);
    flip_epoch(&mut trio, ONE, 1, 3);
    trio.elect(ONE, 2, &[ONE, TWO, THREE]);
    trio.partition(ONE).integrity().distrust_epochs_after(LeaderEpoch(2));
    assert!(trio.partition(ONE).is_leader(), "nothing is lost");
    assert_eq!(epochs_cold(&trio, ONE), [1, 1, 1]);
}

/// One replica leads in epoch 1, and may; the others are down.
fn alone() -> Trio {
    let mut trio = Trio::new();
    trio.settings.min_insync_replicas = 1;
    for id in [ONE, TWO, THREE] {
        trio.node(id).running = None;
    }
    trio.start(ONE);
    trio.elect(ONE, 1, &[ONE]);
    trio
}

#[test]
fn scenario_28_the_last_replica_goes_on_with_an_epoch_that_never_was() {
    let mut trio = alone();
    for value in ["a", "b"] {
        trio.produce(ONE, value).expect("taken");
        trio.flush(ONE);
    }
    flip_epoch(&mut trio, ONE, 1, 2);
    trio.elect(ONE, 2, &[ONE]);
    // The metadata may be older than the log, until this start is registered.
    assert!(matches!(trio.produce(ONE, "too soon"), Err(Error::NotLeader)));
    trio.partition(ONE).integrity().distrust_epochs_after(LeaderEpoch(2));
    trio.produce(ONE, "c").expect("taken");
    trio.flush(ONE);
    trio.checkpoint(ONE);
    trio.crash(ONE);
    trio.start(ONE);
    trio.elect(ONE, 3, &[ONE]);
    assert_eq!(trio.values(ONE), ["a", "b", "c"]);
    assert_eq!(epochs_cold(&trio, ONE), [1, 1, 2]);
}

/// The only copy of a record is not thrown away, and the others are still served.
#[test]
fn scenario_28_the_last_replica_keeps_what_it_has() {
    let mut trio = alone();
    trio.produce(ONE, "a").expect("taken");
    trio.flush(ONE);
    trio.checkpoint(ONE);
    trio.crash(ONE);
    trio.start(ONE);
    trio.elect(ONE, 2, &[ONE]);
    flip(&mut trio, ONE, 64);
    assert!(matches!(read_cold(&trio, ONE), Err(Error::Corrupt(_))));
    assert!(trio.partition(ONE).is_leader());
    assert_eq!(trio.partition(ONE).integrity().corrupt_from(), Some(Offset(0)));
}

#[test]
fn scenario_29_no_damaged_index_or_snapshot_keeps_a_replica_from_coming_back() {
    let mut trio = Trio::led();
    for number in 0..40 {
        trio.produce(ONE, &format!("value {number} of a log with several segments"))
            .expect("taken");
    }
    trio.settle();
    trio.checkpoint(TWO);
    trio.crash(TWO);
    let disk = trio.node(TWO).disk.clone();
    for entry in disk.list(Path::new("/d/t-0")).expect("there") {
        let name = entry.name.as_str();
        if name.ends_with(".index") || name.ends_with("timeindex") || name.ends_with(".snapshot") {
            let path = Path::new("/d/t-0").join(name);
            let file = disk.open(&path, OpenMode::CreateOrTruncate).expect("there");
            file.write_all_at(b"nonsense", 0).expect("written");
            file.sync_data().expect("synced");
        }
    }
    trio.start(TWO);
    trio.elect(TWO, 2, &[TWO, ONE, THREE]);
    trio.settle();
    assert_eq!(trio.values(TWO).len(), 40);
}

#[test]
fn scenario_30_a_torn_epoch_checkpoint_is_made_anew_from_the_batches() {
    let mut trio = Trio::led();
    trio.produce(ONE, "a").expect("taken");
    trio.settle();
    trio.elect(ONE, 2, &[ONE, TWO, THREE]);
    trio.produce(ONE, "b").expect("taken");
    trio.settle();
    trio.checkpoint(ONE);
    trio.crash(ONE);
    let path = Path::new("/d/t-0/leader-epoch-checkpoint");
    let file = trio.node(ONE).disk.open(path, OpenMode::CreateOrTruncate).expect("there");
    file.write_all_at(b"0\n2\n1 ", 0).expect("written");
    file.sync_data().expect("synced");
    trio.start(ONE);
    trio.elect(ONE, 4, &[ONE, TWO, THREE]);
    let ends = trio.partition(ONE).lookups().epoch_end_offset(LeaderEpoch::NONE, LeaderEpoch(1));
    assert_eq!(ends.expect("leads"), (LeaderEpoch(1), Offset(1)));
    trio.settle();
    assert_eq!(trio.values(THREE), ["a", "b"]);
}

#[test]
fn scenario_31_a_failed_sync_ends_the_replica_and_is_never_made_an_acknowledgement() {
    let mut trio = Trio::led();
    let appended = trio.produce(ONE, "a").expect("taken");
    let disk = trio.node(ONE).disk.clone();
    disk.fail(OpKind::SyncData, "t-0", 0, io::ErrorKind::Other);
    trio.settle();
    assert!(!trio.is_acknowledged(ONE, &appended));
    assert!(trio.partition(ONE).failure().is_some());
    assert!(!trio.partition(ONE).is_leader());
    assert!(matches!(trio.produce(ONE, "b"), Err(Error::Storage(_) | Error::NotLeader)));
    assert_eq!(trio.running(ONE).ears.0.lock().expect("whole").failed.len(), 1);
    // A follower's too: it stops, and the leader goes on without it once that is decided.
    let mut trio = Trio::led();
    let appended = trio.produce(ONE, "a").expect("taken");
    let disk = trio.node(TWO).disk.clone();
    disk.fail(OpKind::SyncData, "t-0", 0, io::ErrorKind::Other);
    trio.settle();
    assert!(trio.partition(TWO).failure().is_some());
    assert!(!trio.is_acknowledged(ONE, &appended));
    trio.elect(ONE, 1, &[ONE, THREE]);
    trio.settle();
    assert!(trio.is_acknowledged(ONE, &appended));
}

#[test]
fn scenario_32_a_follower_without_room_leaves_the_isr_and_comes_back_by_itself() {
    let mut trio = Trio::led();
    trio.produce(ONE, "a").expect("taken");
    trio.settle();
    let used = 2_000;
    trio.node(TWO).disk.set_capacity(used);
    let big = "x".repeat(800);
    for _ in 0..4 {
        trio.produce(ONE, &big).expect("taken");
    }
    trio.settle();
    assert!(trio.partition(TWO).failure().is_none(), "a full disk is no broken one");
    let stuck = trio.offsets(TWO).log_end;
    assert!(stuck < trio.offsets(ONE).log_end);
    trio.clock.advance(20_000);
    trio.partition(ONE).tick();
    assert_eq!(trio.proposals(ONE), [vec![ONE, THREE]]);
    trio.elect(ONE, 1, &[ONE, THREE]);
    trio.settle();
    assert_eq!(trio.values(ONE).len(), 5, "the others go on");
    trio.node(TWO).disk.set_capacity(1 << 30);
    for _ in 0..5 {
        trio.clock.advance(1_000);
        trio.settle();
    }
    assert_eq!(trio.values(TWO).len(), 5);
    assert_eq!(trio.proposals(ONE), [vec![ONE, TWO, THREE]]);
}
