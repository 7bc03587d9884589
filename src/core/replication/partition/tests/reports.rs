//! Flush reports of followers.

use super::*;
use crate::replica::FetchClaim;
use purlin_rpc::replica::{ReplicaError, ReportPartition};

#[test]
fn a_report_that_overtakes_the_fetch_after_a_truncation_has_to_be_repeated() {
    let follower = NodeId(2);
    let broker_epoch = BrokerEpoch(2);
    let leader_epoch = LeaderEpoch(3);
    let fixture = Fixture::idle();
    fixture.partition.assign(ME, assignment(ME, leader_epoch.0, &[ME, follower], &[ME]));
    fixture.append(Acks::All, &["a", "b"]).expect("appended");
    let fetch = |end: i64| {
        let last_epoch = if end > 0 { leader_epoch } else { LeaderEpoch::NONE };
        let fetch = ReplicaFetch {
            claim: FetchClaim {
                follower,
                broker_epoch,
                leader_epoch,
                end: Offset(end),
                last_epoch,
            },
            flushed: Offset::ZERO,
            log_start: Offset::ZERO,
            bytes_max: 1 << 20,
            at_least_one: true,
            fresh: true,
        };
        fixture.partition.followers().fetch_as_replica(&fetch).expect("served");
    };
    let flushed = ReportPartition {
        topic_id: fixture.partition.topic_id(),
        partition: PartitionIndex(0),
        leader_epoch,
        end: Offset(2),
        flushed: Offset(2),
    };
    let report =
        || fixture.partition.followers().report_from_replica(follower, broker_epoch, &flushed);

    fetch(2);
    fetch(0);
    assert_eq!(report(), Err(ReplicaError::ResendPosition));
    fetch(2);
    assert_eq!(report(), Ok(()));
}
