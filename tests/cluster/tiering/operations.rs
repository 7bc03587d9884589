//! What health, metrics, `topic describe` and the console show of tiered storage.

use super::s3::Action;
use super::tiered_cluster::{LOCAL, TIERED_TOPIC, TieredCluster, is_get};
use crate::common::cluster::{Cluster, metric};
use crate::common::scratch;
use crate::common::wait::eventually;
use serde_json::Value;
use std::fs;
use std::time::Duration;

fn wait_for_metric(cluster: &Cluster, name: &str, is_wanted: impl Fn(i64) -> bool) {
    let (admin, name) = (&cluster.nodes()[0].ready().admin, format!("purlin_remote_{name}"));
    eventually(&name, || metric(admin, &name).filter(|value| is_wanted(*value)));
}

#[test]
#[ignore = "tests/tier long"]
fn findings_and_metrics_appear_and_clear() {
    let folder = scratch("tiering-");
    let (bucket, away) = (folder.path().join("bucket"), folder.path().join("away"));
    // A file in place of the directory fails every request.
    fs::write(&bucket, "").unwrap();
    let mut site =
        TieredCluster::start(1, &format!("purlin.remote.url=file://{}", bucket.display()));
    site.cluster.expect_finding(1, "remote_unusable", true);
    wait_for_metric(&site.cluster, "bucket_usable", |it| it == 0);
    fs::remove_file(&bucket).unwrap();
    site.create(&[1], TIERED_TOPIC);
    site.write(0..9);
    site.wait_tiered(9);
    site.cluster.wait_healthy();

    // Only the topic's objects fail.
    let only_entry = |dir| fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    let objects = only_entry(only_entry(bucket).join("topics"));
    fs::rename(&objects, &away).unwrap();
    // A write in flight may create the directory again.
    eventually("a file", || {
        let _ = fs::remove_dir_all(&objects);
        fs::write(&objects, "").ok()
    });
    site.write(9..10);
    eventually("a failed read", || (!site.leader().fetch("t", 0).error_code.is_ok()).then_some(()));
    site.cluster.expect_finding(1, "remote_upload_failing", true);
    site.cluster.expect_finding(1, "remote_unreadable", true);
    let faults = ["upload_lag_bytes{topic=\"t\"}", "failing_partitions", "unreadable_partitions"];
    faults.iter().for_each(|name| wait_for_metric(&site.cluster, name, |it| it > 0));
    let row = &site.cluster.json("topic describe t")[0]["partitions"][0];
    assert_eq!(row["remote_end_offset"], 9);
    assert_eq!(row["remote_bytes"], 9 * row["pending_bytes"].as_i64().unwrap());
    assert_eq!(row["local_start_offset"], site.offset(LOCAL));
    assert!(site.cluster.output("topic describe t").contains("REMOTE BYTES  PENDING BYTES"));

    // In one step, so that no upload finds an empty directory.
    let link = folder.path().join("link");
    std::os::unix::fs::symlink(&away, &link).unwrap();
    fs::rename(&link, &objects).unwrap();
    site.cluster.wait_healthy();
    faults.iter().for_each(|name| wait_for_metric(&site.cluster, name, |it| it == 0));
    site.assert_log(0..10);
    let used = "bucket_usable bytes{topic=\"t\"} requests_total{kind=\"put\"} errors_total \
                uploaded_bytes_total downloaded_bytes_total served_bytes_total";
    used.split(' ').for_each(|name| wait_for_metric(&site.cluster, name, |it| it > 0));
}

#[test]
#[ignore = "tests/tier long"]
fn the_console_waits_for_records_that_come_later_than_a_fetch_response() {
    let site = TieredCluster::with_topic(1, &[1]);
    site.write(0..6);
    site.wait_tiered(6);
    let slow = site.when(|it| is_get(it, ".data"), Action::Delay(Duration::from_millis(1_200)));
    let (_, page) =
        site.cluster.nodes()[0].admin_get("/api/v1/topics/t/records?offset=earliest&limit=1");
    let page: Value = serde_json::from_str(&page).unwrap();
    assert!(page["records"][0]["offset"] == 0 && slow.count() > 0, "{page}");
}
