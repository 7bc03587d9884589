//! Deletions within the grace period, and after it.

use super::s3::Action;
use super::tiered_cluster::{EARLIEST, TIERED_TOPIC, TieredCluster};
use crate::common::now_ms;
use crate::common::wait::eventually;

#[test]
#[ignore = "tests/tier long"]
fn each_kind_of_deletion_can_be_undone_until_its_grace_period_ends() {
    for (deletion, reason) in [
        ("topic alter t -c retention.ms=1", "retention"),
        ("topic delete-records t --before 9", "DeleteRecords"),
        (
            "topic alter t -c remote.storage.enable=false -c remote.log.delete.on.disable=true",
            "tiering was turned off",
        ),
        ("topic delete t", "the topic was deleted"),
    ] {
        let mut site = TieredCluster::start(
            1,
            "purlin.remote.delete.grace.ms purlin.remote.sweep.interval.ms=300",
        );
        site.create(&[1], TIERED_TOPIC);
        site.write(0..9);
        site.wait_tiered(9);
        site.wait_for_exactly(0..9);
        let (before, originals) = (now_ms(), site.objects(".data"));
        site.cluster.output(deletion);
        if deletion == "topic delete t" {
            site.create(&[1], TIERED_TOPIC);
        } else {
            site.wait_for(EARLIEST, 6);
        }
        site.when(|it| it.method == "LIST" && it.key.contains("/topics/"), Action::Serve)
            .wait_for(3);
        site.with_keys(&format!(
            "cluster restore s3://bucket/prod --at {before} --topic t --as back"
        ));

        site.cluster.output("cluster config set purlin.remote.delete.grace.ms=1");
        eventually(reason, || {
            let (left, log) = (site.objects(".data"), site.cluster.logs());
            let is_gone = originals.iter().all(|it| !left.contains(it))
                && site.objects("/retired/").is_empty();
            (is_gone && log.contains(&format!("reason=\"{reason}\""))).then_some(())
        });
        assert_eq!(site.numbers("back"), Vec::from_iter(0..9), "{deletion}");
    }
}
