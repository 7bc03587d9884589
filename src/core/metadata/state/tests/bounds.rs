//! Log starts and compaction horizons.

use super::super::bounds::{Advance, AdvanceBounds, Bound, advance};
use super::*;
use purlin_base::types::tier::{ObjectId, Pointer};
use purlin_base::types::{ClusterId, LeaderEpoch, Offset, TimestampMs};

const FIRST: PartitionIndex = PartitionIndex(0);

fn script() -> Script {
    let mut script = super::versions::upgraded();
    script.by_hand("t", &[&[1, 2, 3]], &[]);
    script
}

impl Script {
    /// What the present leader would propose: a log start and a horizon.
    fn advances(&self, log_start: i64, horizon: i64) -> Vec<Advance> {
        let id = self.state.topic_by_name("t").unwrap().id;
        let now = self.partition("t", 0);
        vec![
            Advance::log_start(id, FIRST, now.leader_epoch, Offset(log_start)),
            Advance::new(
                id,
                FIRST,
                now.leader_epoch,
                Bound::Horizon(Offset(horizon), now.partition_epoch),
            ),
        ]
    }

    fn advance(&mut self, advances: Vec<Advance>) -> (i64, i64) {
        let before = self.state.clone();
        let mut delta = Delta::default();
        for command in AdvanceBounds::batches(advances) {
            advance(&mut self.state, command, &mut delta);
        }
        assert_eq!(delta, Delta::between(&before, &self.state));
        let changes = record::changes(&before, &self.state, &delta);
        let [old, new] =
            [&before, &self.state].map(|state| state.topic_by_name("t").unwrap().bounds(FIRST));
        let has_moved = (old.log_start, old.horizon) != (new.log_start, new.horizon);
        let changed = [has_moved, old.tier != new.tier, old.tombstones != new.tombstones];
        assert_eq!(changes.len(), changed.into_iter().filter(|is_changed| *is_changed).count());
        let mut loader = record::Loader::default();
        record::visit(&self.state, |key, value| loader.add(&key, &value).unwrap());
        assert_eq!(loader.finish().unwrap(), self.state);
        let bounds = self.state.topic_by_name("t").unwrap().bounds(FIRST);
        (bounds.log_start.0, bounds.horizon.0)
    }
}

#[test]
fn bounds_only_advance() {
    let mut script = script();
    assert_eq!(script.advance(script.advances(10, 20)), (10, 20));
    assert_eq!(script.advance(script.advances(5, 15)), (10, 20));
}

#[test]
fn a_deposed_leader_decides_nothing() {
    let mut script = script();
    let late = script.advances(10, 20);
    script.fence(1);
    assert_eq!(script.advance(late), (0, 0));
}

#[test]
fn the_horizon_waits_for_every_replica() {
    let mut script = script();
    script.isr("t", 0, &[1, 2]);
    let early = script.advances(0, 20);
    assert_eq!(script.advance(script.advances(10, 20)), (10, 0));
    script.isr("t", 0, &[1, 2, 3]);
    assert_eq!(script.advance(early), (10, 0));
}

#[test]
fn the_tombstone_horizon_passes_no_markers_unless_a_leader_cannot_tell() {
    let mut script = script();
    let id = script.state.topic_by_name("t").unwrap().id;
    let now = script.partition("t", 0).clone();
    let reported =
        |horizon, end| Bound::Horizons(Offset(horizon), now.partition_epoch, Offset(end));
    let untold = |horizon| Bound::Horizon(Offset(horizon), now.partition_epoch);
    for (bound, expected) in [
        (untold(5), 5),
        (reported(10, 0), 5),
        (reported(20, 12), 12),
        (reported(30, 0), 12),
        (untold(40), 40),
    ] {
        script.advance(vec![Advance::new(id, FIRST, now.leader_epoch, bound)]);
        let bounds = script.state.topic_by_name("t").unwrap().bounds(FIRST);
        assert_eq!(bounds.tombstone_horizon(), Offset(expected));
    }
}

fn pointer(generation: u64, first: i64, end: i64) -> Option<Pointer> {
    let epoch = LeaderEpoch(0);
    Some(Pointer {
        cluster: ClusterId::ZERO,
        manifest: ObjectId { generation, leader_epoch: epoch, nonce: 0 },
        length: 0,
        crc: 0,
        first: (Offset(first), epoch),
        end: Offset(end),
        last_epoch: epoch,
        bytes: 0,
        max_timestamp: TimestampMs(0),
    })
}

#[test]
fn a_tier_changes_only_from_its_current_generation_and_leader() {
    let mut script = script();
    let id = script.state.topic_by_name("t").unwrap().id;
    let epoch = script.partition("t", 0).leader_epoch;
    // The generation, the log start and the local start.
    let apply = |script: &mut Script, bound| {
        script.advance(vec![Advance::new(id, FIRST, epoch, bound)]);
        let bounds = script.state.topic_by_name("t").unwrap().bounds(FIRST);
        (bounds.generation(), bounds.start().0, bounds.log_start.0)
    };
    let evict = |upto| Bound::LocalStart(Offset(upto), TimestampMs(0));
    for (bound, expected) in [
        (evict(5), (0, 0, 0)),
        (Bound::Pointer(0, pointer(1, 1, 10)), (1, 1, 1)),
        (Bound::Pointer(0, pointer(2, 1, 20)), (1, 1, 1)),
        (evict(11), (1, 1, 1)),
        (evict(8), (1, 1, 8)),
        (Bound::LogStart(Offset(4)), (1, 4, 8)),
        (Bound::LogStart(Offset(2)), (1, 4, 8)),
        (Bound::Pointer(1, pointer(2, 1, 20)), (2, 4, 8)),
        (Bound::Pointer(2, None), (3, 8, 8)),
        (Bound::Pointer(3, pointer(4, 9, 20)), (4, 9, 9)),
    ] {
        assert_eq!(apply(&mut script, bound), expected, "{bound:?}");
    }
    script.fence(1);
    assert_eq!(apply(&mut script, Bound::Pointer(4, pointer(5, 9, 30))), (4, 9, 9));
}
