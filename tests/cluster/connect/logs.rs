//! The file source with the logs that people have: linked, compressed, unreadable, and with stack traces.

use super::harness::{PipelineDir, Scenario, topic};
use super::kubelet;
use crate::common::commands::{finish, well};
use crate::common::{http_get, purlin_within};
use serde_json::json;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::UNIX_EPOCH;

pub const SCENARIOS: &[Scenario] = &[
    ("linked", a_linked_log_is_rotated_and_compressed_while_nothing_runs),
    ("compressed copies", compressed_and_moved_copies_repeat_nothing),
    ("plain copy", a_copy_is_not_read_after_its_original_is_renamed),
    ("suffixes", rotated_names_may_have_times_and_numbered_bases),
    ("empty", an_empty_log_that_is_compressed_is_no_loss),
    ("loss", a_loss_is_reported),
    ("unreadable", unreadable_paths_do_not_stop_the_others),
    ("traces", a_stack_trace_is_one_record),
    ("quiet trace", the_last_record_ends_when_its_file_is_quiet),
    ("typed", utf16_and_an_unfinished_line_are_named),
    ("released positions", positions_of_release_1691147_resume),
];

fn lines(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("line {number}\n")).collect()
}

/// Runs a pipeline to the end of its source, and returns its output.
fn drain(site: &PipelineDir, name: &str) -> String {
    site.fails(&format!("connect run {name}.toml --exit-at-end"), 0, &[]).all()
}

/// The rotated files are deleted before the broker returns.
pub fn a_linked_log_rotates_during_an_outage(site: &PipelineDir, mut set_broker: impl FnMut(bool)) {
    site.file_pipeline("outage", "", "");
    kubelet::create(site);
    site.append(kubelet::LIVE, lines(0..100));
    let mut running = site.start("outage");
    site.expect("outage", lines(0..100));
    set_broker(false);
    for round in 1..=3 {
        // More batches than the source reads ahead.
        site.append(kubelet::LIVE, lines(round * 100..round * 100 + 100) + &"\n".repeat(30_000));
        kubelet::rotate(site, round, 0);
        running.wait_until_open(&site.path(kubelet::LIVE));
    }
    site.append(kubelet::LIVE, lines(400..500));
    set_broker(true);
    let written = |round: usize| lines(round * 100..round * 100 + 100) + &"\n".repeat(30_000);
    let rotated: String = (1..=3).map(written).collect();
    site.expect("outage", lines(0..100) + &rotated + &lines(400..500));
    assert!(!running.stop().contains("are lost"));
}

fn a_linked_log_is_rotated_and_compressed_while_nothing_runs(site: &PipelineDir) {
    site.file_pipeline("linked", "", "");
    kubelet::create(site);
    site.append(kubelet::LIVE, "before the first run\n");
    kubelet::rotate(site, 0, 9);
    site.append(kubelet::LIVE, lines(0..10));
    drain(site, "linked");
    for round in 1..=3 {
        site.append(kubelet::LIVE, lines(round * 10..round * 10 + 10));
        kubelet::rotate(site, round, 9);
    }
    site.append(kubelet::LIVE, lines(40..50));
    for _ in 0..3 {
        let output = drain(site, "linked");
        assert!(!output.contains("are lost"), "{output}");
    }
    site.expect("linked", lines(0..50));
}

fn compressed_and_moved_copies_repeat_nothing(site: &PipelineDir) {
    site.file_pipeline("copies", "", "");
    let copy = |from, to| fs::copy(site.path(from), site.path(to)).unwrap();
    site.write("logs/app.log", lines(0..10));
    drain(site, "copies");
    // `copytruncate` with `compress`.
    site.append("logs/app.log", lines(10..20));
    copy("logs/app.log", "logs/app.log-1");
    kubelet::compress(site, "logs/app.log-1");
    site.write("logs/app.log", "");
    drain(site, "copies");
    site.append("logs/app.log", lines(20..30));
    drain(site, "copies");
    // `renamecopy`.
    site.append("logs/app.log", lines(30..40));
    site.rename("logs/app.log", "logs/app.log.tmp");
    site.write("logs/app.log", "");
    copy("logs/app.log.tmp", "logs/app.log-2");
    fs::remove_file(site.path("logs/app.log.tmp")).unwrap();
    site.append("logs/app.log", lines(40..50));
    drain(site, "copies");
    // `copytruncate` with `extension .log`.
    copy("logs/app.log", "logs/app.3.log");
    site.write("logs/app.log", lines(50..60));
    drain(site, "copies");
    site.expect("copies", lines(0..60));
}

fn a_copy_is_not_read_after_its_original_is_renamed(site: &PipelineDir) {
    site.file_pipeline("plain", "", "");
    site.write("logs/app.log", lines(0..5));
    let running = site.start("plain");
    site.expect("plain", lines(0..5));
    // File times advance in ticks.
    let tick = || std::thread::sleep(std::time::Duration::from_millis(50));
    tick();
    fs::copy(site.path("logs/app.log"), site.path("logs/app.log.20261226")).unwrap();
    tick();
    site.append("logs/app.log", lines(5..10));
    site.rename("logs/app.log", "logs/app.log.1");
    site.write("logs/app.log", lines(10..15));
    site.expect("plain", lines(0..15));
    running.stop();
    site.append("logs/app.log", lines(15..20));
    drain(site, "plain");
    site.expect("plain", lines(0..20));
}

fn rotated_names_may_have_times_and_numbered_bases(site: &PipelineDir) {
    let source = "[source]\ntype = 'file'\npaths = 'logs/worker-1'\n";
    site.pipeline("suffixes", &format!("{source}{}", topic("sink", "suffixes")));
    site.write("logs/worker-1", lines(0..5));
    drain(site, "suffixes");
    for (round, suffix) in (1..).zip([".3", ".2", "-2026-12-26T131301Z"]) {
        site.rename("logs/worker-1", &format!("logs/worker-1{suffix}"));
        std::thread::sleep(std::time::Duration::from_millis(20));
        site.write("logs/worker-1", lines(round * 5..round * 5 + 5));
    }
    drain(site, "suffixes");
    site.expect("suffixes", lines(0..20));
}

fn an_empty_log_that_is_compressed_is_no_loss(site: &PipelineDir) {
    site.file_pipeline("empty", "", "");
    site.write("logs/app.log", "");
    drain(site, "empty");
    site.append("logs/app.log", lines(0..5));
    site.rename("logs/app.log", "logs/app.log.1");
    site.write("logs/app.log", lines(5..10));
    kubelet::compress(site, "logs/app.log.1");
    let output = drain(site, "empty");
    assert!(!output.contains("are lost"), "{output}");
    site.expect("empty", lines(0..10));
    fs::remove_file(site.path("logs/app.log")).unwrap();
    assert!(drain(site, "empty").contains("are lost"));
    assert!(!drain(site, "empty").contains("are lost"), "it is said once");
}

fn a_loss_is_reported(site: &PipelineDir) {
    site.file_pipeline("loss", "", "");
    site.write("logs/app.log", lines(0..100));
    drain(site, "loss");
    // The copy with the unread lines has expired. The next one is short, and has new lines.
    std::thread::sleep(std::time::Duration::from_millis(50));
    site.write("logs/app.log", "");
    site.write("logs/app.log.1", "second copy\n");
    assert!(drain(site, "loss").contains("lines after byte 790 are lost"));
    site.expect("loss", lines(0..100) + "second copy\n");
    assert_eq!(site.json("connect describe loss")["statuses"][0]["gauges"]["file_losses"], 1);
}

fn unreadable_paths_do_not_stop_the_others(site: &PipelineDir) {
    let source = "[source]\ntype = 'file'\npaths = 'logs/**/*.log'\n";
    site.pipeline("denied", &format!("{source}{}", topic("sink", "denied")));
    let set_mode = |name, mode| fs::set_permissions(site.path(name), Permissions::from_mode(mode));
    site.write("logs/app.log", "1\n");
    // Root reads everything, unless it gives up its capabilities.
    let within = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"].map(str::to_owned);
    let mut command =
        purlin_within(if rustix::process::geteuid().is_root() { &within } else { &[] });
    command.args([
        "connect",
        "run",
        "denied.toml",
        "--metrics",
        "127.0.0.1:0",
        "-b",
        &site.bootstrap,
    ]);
    let mut running = site.spawn_command(command.current_dir(site.path("")));
    running.wait_for("metrics=");
    fs::create_dir(site.path("private")).unwrap();
    site.write("private/inner.log", "4\n");
    site.write("secret.log", "3\n");
    set_mode("secret.log", 0o200).and(set_mode("private", 0o300)).unwrap();
    site.rename("secret.log", "logs/secret.log");
    site.rename("private", "logs/private");
    running.wait_for("cannot read logs/secret.log");
    running.wait_for("cannot read logs/private");
    site.append("logs/app.log", "2\n");
    site.expect("denied", "1\n2\n");
    let log = running.log();
    let address = log.split("metrics=").nth(1).unwrap().split_whitespace().next().unwrap();
    let (_, metrics) = http_get(address, "/metrics");
    assert!(
        metrics.contains("purlin_connect_unreadable_files{pipeline=\"denied\"} 2"),
        "{metrics}"
    );

    set_mode("logs/secret.log", 0o600).unwrap();
    site.expect("denied", "1\n2\n3\n");
    set_mode("logs/private", 0o700).unwrap();
    site.expect("denied", "1\n2\n3\n4\n");
    assert_eq!(running.stop().matches("cannot read").count(), 2);
}

fn multiline_pipeline(site: &PipelineDir, name: &str, settings: &str) {
    let source = format!("[source]\ntype = 'file'\npaths = 'logs/*.log'\n{settings}\n");
    site.pipeline(name, &format!("max_record_bytes = 400_000\n{source}{}", topic("sink", name)));
}

fn a_stack_trace_is_one_record(site: &PipelineDir) {
    multiline_pipeline(site, "traces", "multiline_start = '^\\d+ '\nmultiline_wait = '1h'");
    let mut expected = "1 ok|".to_owned();
    site.write("logs/app.log", "1 ok\n2 failed\n\tat a\n");
    assert!(drain(site, "traces").contains("its last record waits"));
    site.expect_as("traces", "%s|", &expected);

    // The trace goes on after a restart, and through two rotations.
    let mut running = site.start("traces");
    site.append("logs/app.log", "\tat b\n");
    for (rotated, more) in [("logs/app.log-1", "Caused by: c\r\n"), ("logs/app.log-2", "\tat d\n")]
    {
        site.rename("logs/app.log", rotated);
        site.write("logs/app.log", more);
        running.wait_until_open(&site.path("logs/app.log"));
    }
    drop(running);
    // One record is larger than a batch, and one has to be split at max_record_bytes.
    let frames = |count: usize| format!("\n{}", "x".repeat(999)).repeat(count);
    site.append("logs/app.log", format!("3 long{}\n4 huge{}\n5 ok\n", frames(300), frames(500)));
    drain(site, "traces");
    expected += "2 failed\n\tat a\n\tat b\nCaused by: c\r\n\tat d|";
    expected += &format!("3 long{}|4 huge{}|{}|", frames(300), frames(399), &frames(101)[1..]);
    site.expect_as("traces", "%s|", &expected);
}

fn the_last_record_ends_when_its_file_is_quiet(site: &PipelineDir) {
    multiline_pipeline(site, "quiet", "multiline_continue = '^\\s'\nmultiline_wait = '200ms'");
    site.write("logs/app.log", "first\n more\nsecond\n more\n");
    let running = site.start("quiet");
    site.expect_as("quiet", "%s|", "first\n more|second\n more|");
    running.stop();
}

fn utf16_and_an_unfinished_line_are_named(site: &PipelineDir) {
    site.file_pipeline("typed", "", "");
    let wide = "\u{feff}one\r\ntwo\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    site.write("logs/wide.log", wide.collect::<Vec<u8>>());
    site.write("logs/app.log", "one\ntwo\nthree");
    let output = site.fails("connect run typed.toml -e", 1, &["not read: logs/wide.log"]).all();
    assert!(output.contains("logs/wide.log is UTF-16"), "{output}");
    site.expect("typed", "one\ntwo\n");
    site.write("logs/wide.log", "converted\n");
    let output = drain(site, "typed");
    let unfinished = "logs/app.log has 5 unread bytes: its last line waits for a newline";
    assert!(output.contains(unfinished), "{output}");
    site.expect("typed", "one\ntwo\nconverted\n");
}

/// That release read a link's target, and listed neither the files beside it nor archives.
fn positions_of_release_1691147_resume(site: &PipelineDir) {
    site.file_pipeline("state", "", "");
    drain(site, "state");
    site.file_pipeline("old", "", "");
    kubelet::create(site);
    for round in 0..2 {
        site.append(kubelet::LIVE, "read earlier\n");
        std::thread::sleep(std::time::Duration::from_millis(50));
        kubelet::rotate(site, round, 9);
    }
    site.append(kubelet::LIVE, "read\nunread\n");
    let file = fs::metadata(site.path(kubelet::LIVE)).unwrap();
    let born = file.created().ok().map(|born| born.duration_since(UNIX_EPOCH).unwrap());
    let crc = crc32c::crc32c(b"read\n");
    let position = json!({
        "path": "logs/web.log", "offset": 5, "head_crc": crc, "tail_crc": crc,
        "born_ns": born.map(|born| born.as_nanos() as u64),
    });
    let status = json!({"instance": "a", "last_error_ms": 1, "last_error": "bad record in t-0 at offset 1: jq: secret"});
    let (device, inode) = (file.dev(), file.ino());
    site.write(
        "state",
        format!(
            "old/position/started\ttrue\nold/position/file:{device}:{inode}\t{position}\n\
             old/status/a\t{status}\n"
        ),
    );
    let partition = crc32c::crc32c(b"old") % 8;
    well(&mut site.command(&format!("produce _purlin_connect -p {partition} -K \\t state")));
    assert_eq!(finish(&mut site.command("connect run old.toml -e --instance a")).code, 0);
    drain(site, "old");
    site.expect("old", "unread\n");
    let described = site.output("connect describe old");
    assert!(described.contains("t-0 at offset 1") && !described.contains("secret"), "{described}");
}
