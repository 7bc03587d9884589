//! The Rust share consumer.

use super::{TIMEOUT, join, shown, take, wait_for_lag, write};
use crate::common::cluster::{Cluster, block_on};
use crate::common::load::native;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::share::AckKind;
use purlin_client_core::{ShareConsumer, ShareOptions};

fn queue(cluster: &Cluster, name: &str, replicas: i32) {
    cluster.create_topic(name, 1, replicas, &[]);
    cluster.output(&format!("group alter {name} -c share.auto.offset.reset=earliest"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_share_consumer_reports_its_acknowledgements_and_follows_a_failover() {
    let mut cluster = Cluster::start_with(
        3,
        &[
            "--set=offsets.topic.num.partitions=1",
            "--set=share.coordinator.state.topic.num.partitions=1",
        ],
    );
    queue(&cluster, "jobs", 3);
    block_on(async {
        write(&cluster, "jobs", &["a", "b", "c", "d", "e"]).await;
        let mut first = join(&cluster, "jobs").await;
        first.set_records_max(4);
        let records = take(&mut first, 4).await;
        assert_eq!(shown(&records), ["a/1", "b/1", "c/1", "d/1"]);
        assert_eq!(first.assignment(), [("jobs".to_owned(), 0)]);
        assert_eq!(first.lock_duration().map(|lock| lock.as_secs()), Some(30));
        first.renew(&records[0]);
        first.release(&records[1]);
        first.reject(&records[2]);
        first.accept(&records[3]);
        let commit = first.commit().await;
        let kinds: Vec<_> = commit.confirmed.iter().map(|ack| ack.kind).collect();
        let expected = [AckKind::Renew, AckKind::Release, AckKind::Reject, AckKind::Accept];
        assert_eq!(kinds, expected, "{commit:?}");

        // The member no longer owns a record that it released.
        first.accept(&records[1]);
        let error = first.commit().await.into_result().expect_err("refused");
        assert_eq!(error.code(), Some(ErrorCode::InvalidRecordState));
        // Closing releases the renewed record.
        first.close().await.into_result().expect("closed");
        assert_eq!(cluster.json("group describe jobs")[0]["state"], "Empty");

        let mut second = join(&cluster, "jobs").await;
        let held = take(&mut second, 3).await;
        assert_eq!(shown(&held), ["a/2", "b/2", "e/1"]);
        second.accept(&held[0]);
        second.commit().await.into_result().expect("confirmed");

        let leader = cluster.view().expect("a view")[&("jobs".to_owned(), 0)].leader;
        let leader = leader.expect("a leader");
        cluster.node(leader).kill_nine();
        second.accept(&held[1]);
        let commit = second.commit().await;
        assert_eq!((commit.confirmed.len(), commit.failed.len()), (0, 1), "{commit:?}");
        let again = take(&mut second, 2).await;
        assert_eq!(again.iter().map(|it| it.offset.0).collect::<Vec<_>>(), [1, 4]);
        // A poll sends these, and the commit reports them.
        again.iter().for_each(|record| second.accept(record));
        assert!(second.poll(std::time::Duration::ZERO).await.expect("polled").is_empty());
        assert_eq!(second.commit().await.confirmed.len(), 2);

        cluster.output("group seek readers --to earliest --topic jobs");
        let client = native::connect(&cluster.bootstrap(), TIMEOUT).await;
        let joined = ShareConsumer::join(client, ShareOptions::new("readers", vec!["jobs".into()]));
        let error = joined.await.expect_err("a consumer group has that name");
        assert_eq!(error.code(), Some(ErrorCode::GroupIdNotFound), "{error}");
    });
    wait_for_lag(&cluster, "jobs", 0);
}
