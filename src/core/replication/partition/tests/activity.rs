//! Idle partitions leave the periodic passes, and return with their next input.

use super::*;
use crate::partition::activity::PARTITION_QUIET_MS;
use crate::replica::FetchClaim;

const FOLLOWER: NodeId = NodeId(2);

/// A leader with one follower, in a table.
struct Hosted(Fixture, Table);

impl Hosted {
    fn new() -> Self {
        let fixture = Fixture::idle();
        let table = Table::new();
        table.insert(Arc::clone(&fixture.partition));
        fixture.partition.assign(ME, assignment(ME, 3, &[ME, FOLLOWER], &[ME, FOLLOWER]));
        Self(fixture, table)
    }

    fn write(&self) {
        self.0.append(Acks::All, &["a"]).expect("appended");
        self.0.flusher.flush_waiting();
    }

    fn replicate(&self) {
        let end = self.0.offsets().log_end;
        let epoch = LeaderEpoch(3);
        let claim = FetchClaim {
            follower: FOLLOWER,
            broker_epoch: BrokerEpoch(2),
            leader_epoch: epoch,
            end,
            last_epoch: epoch,
        };
        let fetch = ReplicaFetch {
            claim,
            flushed: end,
            log_start: Offset::ZERO,
            bytes_max: 1,
            at_least_one: true,
            fresh: true,
        };
        self.0.partition.followers().fetch_as_replica(&fetch).expect("served");
    }

    fn is_active_after(&self, ms: i64) -> bool {
        self.1.tick();
        self.0.clock.advance(ms);
        self.1.tick();
        !self.1.active().is_empty()
    }

    fn resting() -> Self {
        let hosted = Self::new();
        hosted.write();
        assert!(hosted.is_active_after(PARTITION_QUIET_MS), "the follower lacks a record");
        hosted.replicate();
        assert!(hosted.is_active_after(PARTITION_QUIET_MS), "its epoch is in no checkpoint");
        hosted.0.partition.checkpoints().advance_recovery_point();
        assert!(!hosted.is_active_after(0));
        hosted
    }
}

#[test]
fn the_first_record_after_a_rest_makes_no_follower_late() {
    let hosted = Hosted::resting();
    assert!(!hosted.is_active_after(10 * Settings::default().lag_ms_max));
    hosted.write();
    assert!(hosted.is_active_after(1));
    hosted.replicate();
    assert!(hosted.0.partition.lock().replica.is_settled(), "a smaller ISR was proposed");
    assert!(hosted.is_active_after(PARTITION_QUIET_MS - 1));
    assert!(!hosted.is_active_after(1));
}

#[test]
fn damage_and_failures_keep_a_partition_active() {
    let faults: [fn(&Partition); 2] = [
        |partition| partition.history().copy_afresh("it differs"),
        |partition| partition.change(|inner| inner.fail("no disk")),
    ];
    for fault in faults {
        let hosted = Hosted::resting();
        fault(&hosted.0.partition);
        assert!(hosted.is_active_after(2 * PARTITION_QUIET_MS));
    }
}

#[test]
fn a_checkpoint_flushes_files_that_changed_at_rest() {
    let Hosted(fixture, _table) = Hosted::resting();
    let is_flushed =
        || fixture.partition.lock().log.as_ref().expect("open").durability().is_flushed();
    fixture.partition.lock().log.as_mut().expect("open").seal_for_compaction(1).expect("sealed");
    assert!(!is_flushed());
    fixture.partition.checkpoints().advance_recovery_point();
    fixture.flusher.flush_waiting();
    assert!(is_flushed());
}

#[test]
fn a_checkpoint_stops_a_replica_whose_log_failed_at_rest() {
    let Hosted(fixture, table) = Hosted::resting();
    fixture.partition.lock().log.as_mut().expect("open").log_dir_mut().fail("no disk");
    fixture.partition.checkpoints().advance_recovery_point();
    fixture.flusher.flush_waiting();
    assert_eq!(fixture.partition.failure().as_deref(), Some("no disk"));
    assert_eq!(table.active().len(), 1);
}

#[test]
fn a_sweep_reaches_resting_partitions_once() {
    let hosted = Hosted::resting();
    let mut sweep = Sweep::default();
    assert_eq!(hosted.1.sweep(&mut sweep).len(), 1);
    hosted.write();
    assert_eq!(hosted.1.sweep(&mut sweep).len(), 1);
    hosted.1.remove(hosted.0.partition.topic_id(), PartitionIndex(0));
    assert_eq!(hosted.1.sweep(&mut sweep).len(), 0);
}
