//! Log starts and compaction horizons.

use super::super::bounds::{Advance, AdvanceBounds, advance};
use super::*;
use crate::types::Offset;

const FIRST: PartitionIndex = PartitionIndex(0);

fn script() -> Script {
    let mut script = super::versions::upgraded();
    script.by_hand("t", &[&[1, 2, 3]], &[]);
    script
}

impl Script {
    /// What the present leader would propose: a log start and a horizon.
    fn advances(&self, log_start: i64, horizon: i64) -> Vec<Advance> {
        let (id, now) = (self.state.topic_by_name("t").unwrap().id, self.partition("t", 0));
        vec![
            Advance::log_start(id, FIRST, now.leader_epoch, Offset(log_start)),
            Advance::horizon(id, FIRST, (now.leader_epoch, now.partition_epoch), Offset(horizon)),
        ]
    }

    fn advance(&mut self, advances: Vec<Advance>) -> (i64, i64) {
        let (before, mut delta) = (self.state.clone(), Delta::default());
        for command in AdvanceBounds::batches(advances) {
            advance(&mut self.state, command, &mut delta);
        }
        assert_eq!(delta, Delta::between(&before, &self.state));
        let changes = record::changes(&before, &self.state, &delta);
        assert_eq!(changes.len(), usize::from(before != self.state));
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
