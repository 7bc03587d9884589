//! The file source and the file sink, with the ways in which files change under them.

use super::harness::{PipelineDir, Scenario, file_sink, topic};
use rustix::process::Signal;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;

pub const SCENARIOS: &[Scenario] = &[
    ("fencing", a_second_source_fences_the_first),
    ("deleted", a_deleted_file_is_read_to_its_end),
    ("renamed", a_renamed_file_is_followed),
    ("identity", files_are_told_apart),
    ("copytruncate", copytruncate_repeats_nothing),
    ("rsync", a_longer_copy_repeats_nothing),
    ("again", a_file_that_is_created_again_loses_nothing),
    ("lines", lines_keep_their_bytes),
    ("long lines", a_long_line_is_a_bad_record),
    ("history", only_new_rotated_files_are_read),
    ("sink", the_sink_owns_its_file),
];

fn files_are_told_apart(site: &PipelineDir) {
    site.file_pipeline("identity", "", "");
    // Two files begin alike, and a link gives one of them a second name.
    let banner = format!("{}\n", "#".repeat(2_000));
    site.write("logs/a.log", &banner);
    site.drain("identity");
    site.write("logs/b.log", &banner);
    std::os::unix::fs::symlink("a.log", site.path("logs/link.log")).unwrap();
    site.drain("identity");
    site.write("logs/short.log", "s\n");
    site.drain("identity");
    let mut expected = format!("{banner}{banner}s\n");
    site.expect("identity", &expected);

    // A short file grows past the checksummed part.
    site.append("logs/short.log", &banner);
    site.append("logs/short.log", "old\n");
    site.drain("identity");
    expected += &format!("{banner}old\n");
    // It is refilled past the position, with the same first kilobyte.
    let refilled = format!("s\n{banner}new\nlonger\n");
    site.write("logs/short.log", &refilled);
    site.drain("identity");
    expected += &refilled;
    // A new file probably gets the inode of a deleted one.
    std::fs::remove_file(site.path("logs/b.log")).unwrap();
    site.write("logs/b.log", format!("b{banner}"));
    site.drain("identity");
    site.expect("identity", format!("{expected}b{banner}"));
}

fn a_deleted_file_is_read_to_its_end(site: &PipelineDir) {
    site.file_pipeline("deleted", "", "");
    let mut old = site.open("logs/app.log");
    old.write_all(b"1\n").unwrap();
    let running = site.start("deleted");
    site.expect("deleted", "1\n");
    running.signal(Signal::STOP);
    old.write_all(b"2\n").unwrap();
    std::fs::remove_file(site.path("logs/app.log")).unwrap();
    site.write("logs/app.log", "3\n");
    running.signal(Signal::CONT);
    site.expect("deleted", "1\n2\n3\n");
    // Its position goes once all is committed: what is left is the new file's, and the start mark.
    site.described("deleted", |found| {
        found["positions"].as_object().is_some_and(|all| all.len() == 2)
    });
}

fn a_renamed_file_is_followed(site: &PipelineDir) {
    site.file_pipeline("renamed", "", "");
    let mut old = site.open("logs/app.log");
    old.write_all(b"1\n").unwrap();
    let running = site.start("renamed");
    site.rename("logs/app.log", "logs/app.log.1");
    site.write("logs/app.log", "2\n");
    site.expect("renamed", "1\n2\n");
    // The writer has not reopened yet, and its last line has no newline.
    old.write_all(b"3\n4").unwrap();
    site.expect("renamed", "1\n2\n3\n4\n");
    running.stop();

    // While nothing runs, one file gets an unrelated name, and the next is created and rotated.
    site.append("logs/app.log", "5\n");
    site.rename("logs/app.log", "logs/archived");
    site.write("logs/app.log", "6\n");
    site.rename("logs/app.log.1", "logs/app.log.2");
    site.rename("logs/app.log", "logs/app.log.1");
    site.write("logs/app.log", "7\n");
    site.drain("renamed");
    site.expect("renamed", "1\n2\n3\n4\n5\n6\n7\n");
}

fn copytruncate_repeats_nothing(site: &PipelineDir) {
    let source = "[source]\ntype = 'file'\npaths = 'logs/app.log*'\nrotate_wait = '10m'\n";
    site.pipeline("copied", &format!("{source}{}", topic("sink", "copied")));
    let copy = |to| std::fs::copy(site.path("logs/app.log"), site.path(to)).unwrap();
    site.write("logs/app.log", "1\n");
    let running = site.start("copied");
    // A line is written and read between the copy and the truncation.
    copy("logs/app.log.1");
    site.append("logs/app.log", "2\n");
    site.expect("copied", "1\n2\n");
    site.write("logs/app.log", "3\n");
    site.expect("copied", "1\n2\n3\n");
    // A line is only in the copy.
    running.signal(Signal::STOP);
    site.append("logs/app.log", "4\n");
    site.rename("logs/app.log.1", "logs/app.log.2");
    copy("logs/app.log.1");
    site.write("logs/app.log", "5\n");
    running.signal(Signal::CONT);
    site.expect("copied", "1\n2\n3\n4\n5\n");
    site.described("copied", |found| found["statuses"][0]["gauges"]["file_truncations"] == 2);
    running.stop();

    // While nothing runs, it is copied and truncated, and later renamed.
    site.append("logs/app.log", "6\n");
    copy("logs/app.log.4");
    std::thread::sleep(std::time::Duration::from_millis(50));
    site.write("logs/app.log", "7\n");
    site.rename("logs/app.log", "logs/app.log.3");
    site.write("logs/app.log", "8\n");
    site.drain("copied");
    site.expect("copied", "1\n2\n3\n4\n5\n6\n7\n8\n");
}

fn a_longer_copy_repeats_nothing(site: &PipelineDir) {
    let source = "[source]\ntype = 'file'\npaths = 'logs/app.log'\nrotate_wait = '10m'\n";
    site.pipeline("synced", &format!("{source}{}", topic("sink", "synced")));
    let lines = |count: usize| (0..count).map(|line| format!("line {line}\n")).collect::<String>();
    let replace = |name: &str, content: &str| {
        site.write("logs/.copy", content);
        site.rename("logs/.copy", name);
    };
    site.write("logs/app.log", lines(1_000));
    site.drain("synced");
    // While nothing runs: twice in a row, and with a backup.
    replace("logs/app.log", &lines(1_005));
    replace("logs/app.log", &lines(1_010));
    assert!(!site.fails("connect run synced.toml -e", 0, &[]).all().contains("lost"));
    site.rename("logs/app.log", "logs/app.log~");
    site.write("logs/app.log", lines(1_020));
    let running = site.start("synced");
    site.expect("synced", lines(1_020));

    // Both files have lines that were not read, and the original's writer goes on.
    let mut original = site.open("logs/app.log");
    running.signal(Signal::STOP);
    original.write_all(b"line 1020\n").unwrap();
    replace("logs/app.log", &lines(1_030));
    running.signal(Signal::CONT);
    site.expect("synced", lines(1_030));
    original.write_all(b"late\n").unwrap();
    let mut expected = lines(1_030) + "late\n";
    site.expect("synced", &expected);
    running.stop();

    // The log was rotated at its origin. Its successor begins alike, but is another file.
    replace("logs/app.log.1", &(lines(1_030) + "last\n"));
    replace("logs/app.log", &lines(2));
    site.drain("synced");
    expected += &format!("last\n{}", lines(2));
    site.expect("synced", &expected);
}

fn a_file_that_is_created_again_loses_nothing(site: &PipelineDir) {
    // The file system's clock has ticks of up to 10 ms.
    let wait_a_tick = || std::thread::sleep(std::time::Duration::from_millis(20));
    site.file_pipeline("again", "", "");
    let log = site.path("logs/app.log");
    site.write("logs/app.log", "started\n");
    site.drain("again");
    // While nothing runs, neither a short start nor a later change of mode is evidence of a copy.
    std::fs::remove_file(&log).unwrap();
    let mut content = "started\n1\n".to_owned();
    site.write("logs/app.log", &content);
    wait_a_tick();
    std::fs::set_permissions(&log, std::fs::Permissions::from_mode(0o640)).unwrap();
    site.drain("again");
    let mut expected = format!("started\n{content}");
    site.expect("again", &expected);

    // A copy with its source's time, as `rsync -t` makes it, may be short too.
    let more = "a line that follows\n".repeat(100);
    content += &more;
    site.write("logs/.copy", &content);
    site.open("logs/.copy").set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    site.rename("logs/.copy", "logs/app.log");
    let running = site.start("again");
    expected += &more;
    site.expect("again", &expected);

    // A running source knows when the file was deleted, however much the next one repeats.
    running.signal(Signal::STOP);
    std::fs::remove_file(&log).unwrap();
    wait_a_tick();
    content += "2\n";
    site.write("logs/app.log", &content);
    running.signal(Signal::CONT);
    site.expect("again", expected + &content);
    running.stop();
}

fn lines_keep_their_bytes(site: &PipelineDir) {
    site.file_pipeline("bytes", "", "");
    let lines: &[u8] = b"crlf\r\n\n\xff\xfe\x00 not text\n";
    site.write("logs/app.log", [lines, b"hal"].concat());
    site.drain("bytes");
    site.expect("bytes", lines);
    assert_eq!(site.json("connect describe bytes")["lag"], 3);
    // More than one batch, by bytes and by count.
    let many: String = (0..30_000).map(|number| format!("line {number}\n")).collect();
    site.append("logs/app.log", format!("f\n{many}"));
    site.drain("bytes");
    site.expect("bytes", [lines, b"half\n", many.as_bytes()].concat());
}

fn a_long_line_is_a_bad_record(site: &PipelineDir) {
    let (fits, long) = ("f".repeat(300_000), "x".repeat(3_000_000));
    site.write("logs/app.log", format!("1\n{fits}\n{long}"));
    site.file_pipeline("long", "max_record_bytes = 300_000", "");
    let words = ["logs/app.log at byte 300003", "max_record_bytes (300000)", "[dead_letter]"];
    for _ in 0..2 {
        site.fails("connect run long.toml", 1, &words);
    }
    site.expect("long", format!("1\n{fits}\n"));
    site.file_pipeline("long", "max_record_bytes = 300_000", "[dead_letter]\ntopic = 'long-bad'");
    site.drain("long");
    // The rest of the line is skipped also after a restart.
    site.append("logs/app.log", "xxx\n2\n");
    site.drain("long");
    site.expect("long", format!("1\n{fits}\n2\n"));
    site.expect_as("long-bad", "%S\\n", "300001\n");
}

fn only_new_rotated_files_are_read(site: &PipelineDir) {
    site.file_pipeline("history", "", "");
    site.write("logs/app.log.1", "before the first run\n");
    site.write("logs/app.log.2.gz", "compressed\n");
    site.write("logs/.hidden.log", "hidden\n");
    std::fs::create_dir(site.path("logs/directory.log")).unwrap();
    site.write("logs/app.log", "1\n");
    site.drain("history");
    site.write("logs/other.log-20260101", "2\n");
    site.write("logs/other.log", "3\n");
    site.drain("history");
    site.expect("history", "1\n2\n3\n");
}

fn a_second_source_fences_the_first(site: &PipelineDir) {
    site.file_pipeline("fenced", "", "");
    site.write("logs/app.log", "1\n");
    let first = site.start("fenced");
    let second = site.start("fenced");
    site.append("logs/app.log", "2\n");
    assert!(first.exits(1).contains("fenced"));
    site.expect("fenced", "1\n2\n");
    // An idle instance finds out too.
    let third = site.start("fenced");
    assert!(second.exits(1).contains("fenced"));
    third.stop();
    site.expect("fenced", "1\n2\n");
}

fn the_sink_owns_its_file(site: &PipelineDir) {
    site.pipeline("sink", &format!("{}{}", topic("source", "sink"), file_sink("out")));
    site.produce("sink --create", "1\n");
    site.write("out", "was here");
    site.drain("sink");
    site.expect_file("out", "was here\n1\n");
    // As after a crash between the lines and their offsets.
    site.append("out", "2\nhal");
    site.produce("sink", "2\n");
    let first = site.start("sink");
    site.described("sink", |found| found["lag"] == 0);
    assert_eq!(site.read("out"), "was here\n1\n2\n");

    let mut second = site.spawn("sink.toml");
    second.wait_for("another process is writing out");
    site.rename("out", "out.1");
    site.produce("sink", "3\n");
    site.expect_file("out", "3\n");
    first.stop();
    site.produce("sink", "4\n");
    site.expect_file("out", "3\n4\n");
    second.stop();
    assert_eq!(site.read("out.1"), "was here\n1\n2\n");

    site.pipeline("thief", &format!("{}{}", topic("source", "sink"), file_sink("out")));
    site.fails("connect run thief.toml", 1, &["belongs to pipeline sink"]);
    site.write("out", "something else entirely\n");
    site.fails("connect run sink.toml", 1, &["changed by another program"]);
    assert_eq!(site.read("out"), "something else entirely\n");
}
