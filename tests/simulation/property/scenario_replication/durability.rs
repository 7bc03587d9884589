//! What replicas have on disk when a record is acknowledged, and what recovery reports after a
//! power loss. The simulation sees neither directly: it only notices a record that is lost.

use super::trio::{ONE, THREE, TWO, Trio};
use purlin_base::types::NodeId;

const NODES: [NodeId; 3] = [ONE, TWO, THREE];

#[test]
fn a_record_is_acknowledged_only_after_every_member_of_the_isr_has_flushed_it() {
    for last in NODES {
        let mut trio = Trio::led();
        let appended = trio.produce(ONE, "a").expect("taken");
        for _ in 0..3 {
            for id in NODES {
                trio.fetch(id);
                if id != last {
                    trio.flush(id);
                }
                trio.report(id);
            }
        }
        assert!(!trio.is_acknowledged(ONE, &appended), "node {last} has not flushed");
        trio.settle();
        assert!(trio.is_acknowledged(ONE, &appended));
        for id in NODES {
            assert!(trio.offsets(id).flushed > appended.last_offset, "node {id}");
        }
    }
}

/// Returns a cluster whose first node has checkpointed records that the new leader lacks.
fn diverged() -> Trio {
    let mut trio = Trio::led();
    trio.produce_each(&["a"]);
    for value in ["x", "y", "z"] {
        trio.produce(ONE, value).expect("taken");
    }
    trio.flush(ONE);
    trio.checkpoint(ONE);
    trio.elect(TWO, 2, &[TWO, THREE]);
    trio.produce(TWO, "b").expect("taken");
    trio.flush(TWO);
    trio
}

/// Writes the checkpoint again if the replica has asked for that, as a node does.
fn lower_checkpoint(trio: &mut Trio, id: NodeId) {
    let ears = &trio.running(id).ears;
    let is_lowered = std::mem::take(&mut ears.0.lock().expect("whole").is_recovery_point_lowered);
    if is_lowered {
        let checkpoint = trio.partition(id).checkpoints().checkpoint();
        trio.node(id).checkpoint = checkpoint;
    }
}

/// Lets the first node truncate its log and copy the leader's, and calls `check` after each fetch.
fn catch_up(trio: &mut Trio, check: impl Fn(&mut Trio)) {
    for _ in 0..6 {
        lower_checkpoint(trio, ONE);
        trio.fetch(ONE);
        lower_checkpoint(trio, ONE);
        check(trio);
        trio.flush(ONE);
        trio.clock.advance(20);
    }
}

#[test]
fn a_truncation_keeps_the_offsets_in_order_and_fails_no_healthy_disk() {
    let mut trio = diverged();
    catch_up(&mut trio, |trio| {
        let offsets = trio.offsets(ONE);
        assert!(
            offsets.log_start <= offsets.high_watermark
                && offsets.high_watermark <= offsets.log_end
                && offsets.flushed <= offsets.log_end,
            "{offsets:?}"
        );
    });
    trio.settle();
    for id in NODES {
        assert_eq!(trio.values(id), ["a", "b"], "node {id}");
        let failures = trio.running(id).ears.0.lock().expect("whole").failed.clone();
        assert!(failures.is_empty(), "node {id}: {failures:?}");
    }
}

/// A false report of lost records would keep an intact replica from being elected.
#[test]
fn a_power_loss_during_a_truncation_is_not_reported_as_lost_records() {
    let mut counted = diverged();
    let before = counted.node(ONE).disk.changes();
    catch_up(&mut counted, |_| {});
    let changes = counted.node(ONE).disk.changes() - before;
    assert!(changes > 0, "the follower has not truncated its log");

    for change in 0..=changes {
        let mut trio = diverged();
        let disk = &trio.node(ONE).disk;
        disk.cut_power_at(disk.changes() + change);
        catch_up(&mut trio, |_| {});
        trio.crash(ONE);
        trio.start(ONE);
        let report = &trio.running(ONE).report;
        assert!(!report.lost_flushed, "power loss at change {change}: {report:?}");
        trio.elect(TWO, 2, &[TWO, THREE]);
        catch_up(&mut trio, |_| {});
        trio.settle();
        assert_eq!(trio.values(ONE), ["a", "b"], "power loss at change {change}");
    }
}
