//! The replication rules of one partition.

use criterion::Criterion;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch};
use purlin_replication::replica::{Input, LogView, Settings, State, step};

/// One batch on its way: appended, flushed here, fetched and flushed by two followers, committed.
pub(crate) fn steps(criterion: &mut Criterion) {
    let epoch = LeaderEpoch(1);
    let empty = LogView { start: Offset::ZERO, end: Offset::ZERO, flushed: Offset::ZERO };
    let settings = Settings { min_insync_replicas: 2, ..Settings::default() };
    let mut state = State::new(NodeId(1), settings, empty, Offset::ZERO);
    let replicas: Vec<_> = (1..=3).map(NodeId).collect();
    step(
        &mut state,
        Input::Lead {
            epoch,
            partition_epoch: PartitionEpoch(1),
            replicas: replicas.iter().map(|node| (*node, Some(BrokerEpoch(1)))).collect(),
            isr: replicas.iter().copied().collect(),
            elr: [].into(),
            now_ms: 0,
        },
    );
    criterion.bench_function("replica steps of one batch", |bencher| {
        bencher.iter(|| {
            let end = Offset(state.log().end.0 + 1);
            step(&mut state, Input::Appended { end });
            step(&mut state, Input::Flushed { upto: end });
            for follower in [NodeId(2), NodeId(3)] {
                let (leader_epoch, broker_epoch) = (epoch, BrokerEpoch(1));
                let fetched = Input::Fetched {
                    follower,
                    leader_epoch,
                    broker_epoch,
                    end,
                    flushed: end,
                    now_ms: 1,
                };
                step(&mut state, fetched);
            }
            assert_eq!(state.high_watermark(), end);
        });
    });
}
