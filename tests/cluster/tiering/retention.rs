//! Expiry, DeleteRecords, and turning tiering on and off.

use super::s3::Action;
use super::tiered_cluster::{EARLIEST, LOCAL, PENDING, TIERED, TieredCluster, is_put, numbered};
use crate::common::now_ms;
use crate::common::wait::eventually;
use purlin_base::protocol::ErrorCode;

#[test]
#[ignore = "tests/tier long"]
fn scenario_8_failed_uploads_and_a_retention_beyond_the_clock_expire_nothing() {
    let site = TieredCluster::with_topic(1, &[1]);
    site.alter(&format!("retention.bytes=20000 retention.ms={}", i64::MAX));
    site.write(0..6);
    site.wait_tiered(6);
    site.when(|it| is_put(it, ".index"), Action::Status(403));
    site.write(6..18);
    eventually("orphans", || (site.stored().len() >= 30).then_some(()));
    site.heal();
    site.wait_tiered(18);
    site.wait_for_exactly(0..18);
    site.assert_log(0..18);

    site.write(18..30);
    let start = site.wait_for(EARLIEST, 8);
    assert!(start <= 11, "fewer than 20,000 bytes are left from {start}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_log_that_is_emptied_before_its_first_upload_leaves_its_end_in_the_bucket() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    // A partition that never had a record needs no head.
    crate::audit::create(&mut site.cluster, "unused", &[1], "remote.storage.enable=true");
    site.when(|request| is_put(request, ".data"), Action::Status(403));
    site.write(0..3);
    site.cluster.output("topic delete-records t --before 3");
    site.wait_for_exactly(0..0);

    site.heal();
    site.write(3..4);
    site.wait_for_exactly(3..4);
    site.assert_log(3..4);
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_12_delete_records_holds_within_a_block_and_past_the_last_upload() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    site.write(0..12);
    site.wait_tiered(12);
    site.when(|it| is_put(it, ""), Action::Status(403));
    for start in [1, 2] {
        site.cluster.output(&format!("topic delete-records t --before {start}"));
        site.assert_log(start..12);
    }
    site.crash_and_restart(1);
    site.assert_log(2..12);
    assert_eq!(site.leader().fetch("t", 1).error_code, ErrorCode::OffsetOutOfRange);
    assert_eq!((site.offset(0), site.leader().fetch("t", 11).log_start_offset.0), (2, 2));

    site.write(12..21);
    site.cluster.output("topic delete-records t --before 14");
    assert_eq!(site.offset(PENDING), 14);
    site.cluster.node(1).kill_nine();
    site.heal();
    site.cluster.restart(1);
    site.wait_tiered(21);
    site.assert_log(14..21);
    site.wait_for_exactly(14..21);
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_14_pausing_copies_or_turning_tiering_off_and_on_leaves_no_hole() {
    let site = TieredCluster::with_topic(1, &[1]);
    site.write(0..9);
    site.wait_tiered(9);
    for refused in
        ["remote.log.copy.disable=true", "remote.storage.enable=false", "cleanup.policy=compact"]
    {
        assert!(
            site.cluster.command(&["topic", "alter", "t", "-c", refused]).is_err(),
            "{refused}"
        );
    }
    site.alter("remote.log.copy.disable=true local.retention.bytes=-2");
    site.write(9..18);
    // Sweeps show that the leader has looked at the log since.
    site.when(|it| it.key.ends_with(".index"), Action::Serve).wait_for(3);
    assert_eq!(site.offset(PENDING), 9);
    site.assert_log(0..18);
    site.alter("remote.log.copy.disable=false local.retention.bytes=1");
    site.wait_tiered(18);
    site.assert_log(0..18);

    site.alter("remote.storage.enable=false remote.log.delete.on.disable=true");
    let is_empty = || site.objects("/topics/").is_empty() && site.objects("/heads/").is_empty();
    eventually("an empty tier", || is_empty().then_some(()));
    site.write(18..24);
    site.assert_log(15..24);
    assert_eq!(site.offset(TIERED), -1);
    site.alter("remote.storage.enable=true");
    site.wait_tiered(24);
    site.assert_log(15..24);
    site.wait_for_exactly(15..24);

    site.alter("remote.log.copy.disable=true local.retention.bytes=-2 retention.bytes=1");
    site.write(24..33);
    site.wait_for(EARLIEST, 30);
    site.assert_log(30..33);
}

#[test]
#[ignore = "tests/tier long"]
fn records_expire_by_age_through_index_pages() {
    let mut site = TieredCluster::start(1, "");
    site.create(&[1], "retention.ms=-1");
    let now = now_ms();
    for offset in 0..300 {
        site.send_to(0, numbered(offset, now - if offset < 200 { 7_200_000 } else { 0 }).build());
    }
    // One record to a block.
    site.alter("segment.bytes=1024");
    site.crash_and_restart(1);
    site.alter("remote.storage.enable=true local.retention.ms=1");
    site.wait_for(LOCAL, 300);
    assert_eq!(site.objects(".index").len(), 3, "a manifest and two pages");
    site.crash_and_restart(1);
    assert_eq!(site.offset(now), 200);
    site.assert_log(0..300);

    site.alter("retention.ms=3600000");
    site.wait_for(EARLIEST, 200);
    site.assert_log(200..300);
    // An object has 64 blocks, and goes with its last.
    site.wait_for_exactly(192..300);
}

#[test]
#[ignore = "tests/tier long"]
fn timestamps_in_the_future_keep_no_uploaded_record_on_the_disk() {
    let mut site = TieredCluster::start(1, "");
    site.create(
        &[1],
        "remote.storage.enable=true segment.bytes=4096 local.retention.ms=100 retention.ms=200",
    );
    for number in 0..6 {
        site.send_to(0, numbered(number, now_ms() + 1_800_000).build());
    }
    site.wait_for(LOCAL, 6);
    site.assert_log(0..6);
}

/// No log shows the last committed epoch any more, so the election rests on the recorded commit.
#[test]
#[ignore = "tests/tier long"]
fn a_partition_whose_records_all_expired_continues_after_an_outage() {
    let mut site = TieredCluster::with_topic(3, &[1, 2, 3]);
    site.write(0..9);
    site.wait_tiered(9);
    site.alter("retention.ms=1");
    site.wait_for(EARLIEST, 9);
    site.alter("retention.ms=-1");
    site.cluster.kill_together(&[1, 2, 3]);
    site.cluster.restart_together(&[1, 2, 3]);
    site.cluster.wait_healthy();
    site.write(9..18);
    site.wait_tiered(18);
    site.assert_log(9..18);
}
