//! The decided log start and compaction horizon, as one replica applies them.

use super::compacted::{compacted, keyed, stamped};
use super::*;
use crate::replica::FetchClaim;
use purlin_base::protocol::records::decode_records;
use purlin_base::types::mutant::Mutant;
use purlin_rpc::replica::RangeRequest;
use purlin_storage::compact::Expiry;

const PEER: NodeId = NodeId(2);

impl Fixture {
    fn current(disk: MemoryDisk) -> Self {
        let fixture = Self::at(disk, None, MetadataVersion::LATEST);
        fixture.partition.configure(compacted(), Settings::default());
        fixture
    }

    fn bound(&self, log_start: i64, horizon: i64) {
        let bounds = LogBounds {
            log_start: Offset(log_start),
            horizon: Offset(horizon),
            ..LogBounds::default()
        };
        self.partition.history().set_bounds(bounds);
    }

    fn lead_with_peer(&self, epoch: i32, isr: &[NodeId]) {
        self.partition.assign(ME, assignment(ME, epoch, &[ME, PEER], isr));
    }

    /// Offers the next batch until it is taken or the log is truncated, and returns the log end.
    fn offer(&self, epoch: i32) -> i64 {
        let before = self.offsets().log_end;
        for _ in 0..2 {
            let records = stamped(before.0, 3);
            let high_watermark = Offset(100);
            let log_start = Offset::ZERO;
            let response = LeaderResponse::Records { high_watermark, log_start, records };
            self.partition
                .following()
                .append_from_leader(LeaderEpoch(epoch), before, response)
                .expect("taken");
            let _ = self.partition.checkpoints().checkpoint();
        }
        self.flusher.flush_waiting();
        self.offsets().log_end.0
    }

    /// Writes a few segments, and compacts them.
    fn churn(&self, expiry: Expiry) {
        for _ in 0..6 {
            self.append_and_commit(keyed(None, "churn", Some("fills segments")));
        }
        self.partition
            .compaction()
            .compact_below(None, 1 << 16, expiry, &mut |_| true)
            .expect("compacts");
    }

    async fn has_tombstone(&self) -> bool {
        let mut offset = 0;
        while offset < self.offsets().high_watermark.0 {
            let bytes =
                self.partition.reads().load(self.read(offset).expect("in range").records).await;
            for (header, batch) in BatchIter::new(&bytes.expect("intact")).map_while(Result::ok) {
                let records = decode_records(&Bytes::copy_from_slice(batch), 1 << 20);
                if records.expect("records").any(|record| record.expect("whole").value.is_none()) {
                    return true;
                }
                offset = header.next_offset().0;
            }
        }
        false
    }
}

/// A leader of epoch 3 whose tombstone at offset 1 has passed its delete horizon.
fn with_expired_tombstone() -> Fixture {
    let fixture = Fixture::current(MemoryDisk::new());
    fixture.lead(3);
    fixture.append_and_commit(keyed(None, "key", Some("value")));
    fixture.append_and_commit(keyed(None, "key", None));
    fixture.churn(Expiry::Below(Offset::ZERO));
    fixture
}

#[test]
fn a_new_leader_starts_at_the_decided_log_start() {
    let elect = |log_start| {
        let fixture = Fixture::current(MemoryDisk::new());
        fixture.follow(2, 5);
        (0..10).for_each(|_| _ = fixture.offer(5));
        fixture.bound(log_start, 0);
        fixture.lead(6);
        let offsets = fixture.offsets();
        (offsets.log_start.0, offsets.log_end.0)
    };
    assert_eq!(elect(9), (9, 10));
    assert_eq!(elect(50), (50, 50), "after an unclean election");
    assert_eq!(Mutant::LogStartForgotten.with(|| elect(9)), (0, 10));
}

#[test]
fn a_follower_deletes_only_what_it_knows_to_be_committed() {
    let fixture = Fixture::current(MemoryDisk::new());
    fixture.follow(2, 5);
    fixture.copy(5, &[stamped(0, 3), stamped(1, 3), stamped(2, 3)], 2);
    fixture.bound(3, 0);
    fixture.partition.history().adopt_log_start();
    assert_eq!(fixture.offsets().log_start, Offset(2));
    assert_eq!(
        fixture.partition.history().retention_start(&Default::default()).expect("looks"),
        None
    );
}

#[test]
fn a_deposed_leader_acknowledges_nothing_by_its_successors_log_start() {
    let fixture = Fixture::current(MemoryDisk::new());
    fixture.lead_with_peer(3, &[ME, PEER]);
    fixture.append_and_commit(keyed(None, "key", Some("never replicated")));
    fixture.bound(5, 0);
    fixture.partition.history().adopt_log_start();
    assert_eq!(fixture.offsets().high_watermark, Offset::ZERO);
}

#[test]
fn a_log_that_ends_below_the_horizon_is_copied_afresh_from_each_leader() {
    let stale = || {
        let fixture = Fixture::current(MemoryDisk::new());
        fixture.follow(2, 5);
        assert_eq!([(); 2].map(|()| fixture.offer(5)), [1, 2]);
        fixture.bound(0, 3);
        fixture.follow(2, 6);
        assert!(fixture.partition.history().lacks_committed());
        fixture
    };
    assert_eq!(Mutant::HorizonIgnored.with(|| stale().offer(6)), 3);
    let fixture = stale();
    assert_eq!([(); 3].map(|()| fixture.offer(6)), [0, 1, 2]);
    fixture.follow(3, 7);
    assert_eq!([(); 4].map(|()| fixture.offer(7)), [0, 1, 2, 3]);
    fixture.follow(2, 8);
    assert_eq!(fixture.offer(8), 4, "it has reached the horizon");
}

#[test]
fn a_tail_that_was_lost_after_divergent_records_is_no_loss() {
    let fixture = Fixture::current(MemoryDisk::new());
    fixture.follow(2, 5);
    fixture.copy(5, &[stamped(0, 3), stamped(1, 3)], 1);
    fixture.partition.lock().log.as_mut().expect("open").corruption_marks().note_missing(Offset(9));
    fixture.follow(3, 6);
    let response = LeaderResponse::Diverging {
        epoch: LeaderEpoch(3),
        end: Offset(1),
        log_start: Offset::ZERO,
    };
    fixture
        .partition
        .following()
        .append_from_leader(LeaderEpoch(6), Offset(2), response)
        .expect("taken");
    fixture.lead(7);
    assert_eq!(fixture.offsets().log_end, Offset(1));
}

#[test]
fn an_unclean_leader_assigns_no_offset_below_the_horizon() {
    let fixture = Fixture::current(MemoryDisk::new());
    fixture.bound(0, 40);
    fixture.lead(3);
    assert_eq!(fixture.offsets().log_end, Offset(40));
}

#[tokio::test]
async fn a_tombstone_expires_only_below_the_horizon() {
    let fixture = with_expired_tombstone();
    fixture.churn(Expiry::Below(Offset::ZERO));
    let (wanted, _) =
        fixture.partition.history().wanted_horizon().expect("a tombstone has expired");
    assert_eq!(wanted, Offset(2));
    fixture.churn(Expiry::Below(wanted));
    assert!(fixture.has_tombstone().await, "the horizon is not decided yet");
    assert_eq!(fixture.partition.history().horizon().expect("open").expiries, 0);
    fixture.bound(0, wanted.0);
    fixture.churn(Expiry::Below(wanted));
    assert!(!fixture.has_tombstone().await);
    assert_eq!(fixture.partition.history().horizon().expect("open").expiries, 1);
    assert_eq!(fixture.partition.history().wanted_horizon(), None);
}

#[tokio::test]
async fn a_leader_keeps_tombstones_while_a_follower_may_be_copying() {
    let fixture = with_expired_tombstone();
    fixture.lead_with_peer(4, &[ME]);
    assert_eq!(fixture.partition.history().wanted_horizon(), None);
    fixture.bound(0, 2);
    fixture.churn(Expiry::Below(Offset(2)));
    assert!(fixture.has_tombstone().await);
}

#[test]
fn a_compacted_range_is_neither_taken_from_a_peer_nor_supplied_to_one() {
    let is_exchanged = || {
        let fixture = with_expired_tombstone();
        fixture.bound(0, 2);
        let topic_id = fixture.partition.topic_id();
        let partition = PartitionIndex(0);
        let leader_epoch = LeaderEpoch(3);
        let from = Offset(0);
        let upto = Offset(2);
        let request = RangeRequest::new(topic_id, partition, leader_epoch, from..upto);
        let is_supplied = fixture.partition.repairs().read_range(&request).is_ok();
        fixture.disk.flip_bit(Path::new("/d/t-0/00000000000000000000.log"), 30, 0);
        fixture.partition.repairs().scrub(&mut |_| true).expect("scrubs");
        assert_eq!(fixture.partition.integrity().corrupt_from(), Some(Offset::ZERO));
        let mut is_requested = false;
        let mut fetch = |_: &RangeRequest| {
            is_requested = true;
            None
        };
        fixture.partition.repairs().repair(&mut fetch).expect("no error");
        (is_supplied, is_requested)
    };
    assert_eq!(is_exchanged(), (false, false));
    assert_eq!(Mutant::RepairMixesCompaction.with(is_exchanged), (true, true));
}

#[test]
fn a_fresh_copy_is_still_owed_after_the_leader_yields_and_reopens() {
    let fixture = with_expired_tombstone();
    fixture.lead_with_peer(4, &[ME, PEER]);
    fixture.partition.history().copy_afresh("it differs");
    assert!(fixture.partition.health().can_reopen());
    fixture.partition.retire();
    let reopened = Fixture::current(fixture.disk.clone());
    reopened.follow(2, 5);
    reopened.partition.repairs().scrub(&mut |_| true).expect("scrubs");
    assert_eq!(reopened.partition.following().fetch_position().expect("follows").end, Offset::ZERO);
}

/// A follower of epoch 6 with offsets 0 to 3 of epoch 3, which has to fetch again from `corrupted`.
fn refetching_from(corrupted: i64) -> Fixture {
    let fixture = Fixture::current(MemoryDisk::new());
    fixture.follow(2, 5);
    fixture.copy(5, &[0, 1, 2, 3].map(|offset| stamped(offset, 3)), 0);
    fixture.follow(3, 6);
    let mut inner = fixture.partition.lock();
    inner
        .log
        .as_mut()
        .expect("open")
        .corruption_marks()
        .mark_corrupt(Offset(corrupted))
        .expect("marked");
    inner.condition.begin_refetch();
    drop(inner);
    fixture
}

#[test]
fn a_damaged_log_that_the_leader_rejects_is_truncated() {
    let diverging = LeaderResponse::Diverging {
        epoch: LeaderEpoch(3),
        end: Offset(2),
        log_start: Offset::ZERO,
    };
    let deleted = LeaderResponse::OutOfRange { start: Offset(9), end: Offset(12) };
    for (response, end) in [(diverging, 2), (deleted, 9)] {
        let fixture = refetching_from(3);
        assert_eq!(fixture.partition.following().fetch_position().expect("follows").end, Offset(3));
        fixture
            .partition
            .following()
            .append_from_leader(LeaderEpoch(6), Offset(3), response)
            .expect("taken");
        assert_eq!(fixture.offsets().log_end, Offset(end));
        assert_eq!(fixture.partition.integrity().corrupt_from(), None);
    }
}

#[test]
fn damage_below_the_decided_log_start_is_fetched_again_from_there() {
    let fixture = refetching_from(1);
    fixture.bound(3, 0);
    assert_eq!(fixture.partition.following().fetch_position().expect("follows").end, Offset(3));
    fixture.partition.lock().replicas = replicas::Replicas::new([NodeId(2)].into(), [].into(), 2);
    fixture.partition.integrity().truncate_if_unneeded(LeaderEpoch(6), Offset(3));
    assert_eq!(
        (fixture.offsets().log_end, fixture.partition.integrity().corrupt_from()),
        (Offset(1), None)
    );
}

#[tokio::test]
async fn a_tombstone_deletes_although_a_checkpoint_says_that_it_already_has() {
    let fixture = Fixture::current(MemoryDisk::new());
    fixture.lead(3);
    fixture.append_and_commit(keyed(None, "key", Some("value")));
    fixture.append_and_commit(keyed(None, "key", None));
    fixture.partition.compaction().restore_compacted_offset(Offset(2));
    fixture.churn(Expiry::Below(Offset::ZERO));
    let bytes = fixture.partition.reads().load(fixture.read(0).expect("in range").records).await;
    let bytes = bytes.expect("intact");
    let (first, _) = BatchIter::new(&bytes).next().expect("a batch").expect("whole");
    assert!(first.base_offset > Offset::ZERO || first.record_count == 0, "{first:?}");
    assert!(fixture.has_tombstone().await);
}

/// The disk after a crash, with a batch in each of `epochs` and no checkpoint. The second is
/// corrupt.
fn with_second_batch_corrupt(epochs: [i32; 3]) -> MemoryDisk {
    let fixture = Fixture::at(MemoryDisk::new(), None, MetadataVersion::LATEST);
    fixture.follow(2, 6);
    let batches = (0..).zip(epochs).map(|(offset, epoch)| stamped(offset, epoch));
    fixture.copy(6, &Vec::from_iter(batches), 0);
    let disk = fixture.disk.fork();
    let segment = Path::new("/d/t-0/00000000000000000000.log");
    disk.flip_bit(segment, 2 * stamped(0, 3).len() as u64 - 3, 0);
    disk
}

/// Whether the replica on `disk`, once it leads, responds to a follower with this log.
fn serves(disk: MemoryDisk, last_epoch: i32, end: i64) -> bool {
    let fixture = Fixture::at(disk, None, MetadataVersion::LATEST);
    fixture.lead_with_peer(7, &[ME]);
    let claim = FetchClaim {
        follower: PEER,
        broker_epoch: BrokerEpoch(2),
        leader_epoch: LeaderEpoch(7),
        end: Offset(end),
        last_epoch: LeaderEpoch(last_epoch),
    };
    let fetch = ReplicaFetch {
        claim,
        flushed: claim.end,
        log_start: Offset::ZERO,
        bytes_max: 1_000,
        at_least_one: true,
        fresh: true,
    };
    fixture.partition.followers().fetch_as_replica(&fetch).is_ok()
}

#[test]
fn a_hole_at_the_start_of_an_epoch_confirms_no_follower() {
    let disk = with_second_batch_corrupt;
    assert!(serves(disk([3, 5, 5]), 5, 3));
    assert!(!serves(disk([3, 5, 5]), 3, 2), "its record at offset 1 was never committed");
    assert!(!serves(disk([3, 5, 5]), 4, 2), "a whole epoch may lie in the hole");
    assert!(!serves(disk([3, 4, 5]), 3, 2), "a whole epoch does lie in the hole");
    assert!(!serves(disk([4, 5, 5]), 4, 2), "the next epoch began in the hole");
    assert!(serves(disk([4, 4, 5]), 4, 2), "the next epoch is on record as beginning after it");
    assert!(Mutant::HiddenEpochIgnored.with(|| serves(disk([3, 5, 5]), 3, 2)));
}

#[test]
fn a_restart_does_not_prove_the_epochs_that_recovery_has_guessed() {
    let restarted =
        |version| Fixture::at(with_second_batch_corrupt([3, 5, 5]), None, version).disk.fork();
    for version in [MetadataVersion(11), MetadataVersion::LATEST] {
        assert!(!serves(restarted(version), 3, 2), "{version}");
        assert!(Mutant::GuessedEpochsTrusted.with(|| serves(restarted(version), 3, 2)));
        let disk = restarted(version);
        disk.remove_file(Path::new("/d/t-0/damaged-from")).expect("removed");
        assert!(!serves(disk, 3, 2), "{version}, without the record of the corruption");
    }
}

#[test]
fn a_refetch_ends_once_the_log_start_has_passed_the_damage() {
    for (log_start, must_refetch) in [(1, true), (3, false)] {
        let fixture = refetching_from(1);
        let response = LeaderResponse::Records {
            high_watermark: Offset(4),
            log_start: Offset(log_start),
            records: Bytes::new(),
        };
        fixture
            .partition
            .following()
            .append_from_leader(LeaderEpoch(6), Offset(4), response)
            .expect("taken");
        assert_eq!(fixture.offsets().log_start, Offset(log_start));
        assert_eq!(fixture.partition.lock().condition.must_refetch(), must_refetch);
    }
}
