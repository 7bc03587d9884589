//! File -> topic -> jq -> topic -> jq -> file, while the log is written and rotated, and the
//! pipelines are killed.

use super::harness::{PipelineDir, Running, WAIT, assert_same, file_sink, topic};
use crate::data::Chance;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PIPELINES: [&str; 3] = ["once-in", "once-split", "once-out"];

/// Kills each pipeline `kills` times. `halfway` runs once, between two kills.
pub fn file_to_topic_to_jq_to_file(site: &PipelineDir, kills: usize, mut halfway: impl FnMut()) {
    let seed = crate::seed::get(1);
    println!("repeat with PURLIN_TEST_SEED={seed}");
    let quick = "commit_interval = '20ms'\n";
    // A line that is written in two parts must not count as complete in between.
    let source = "[source]\ntype = 'file'\npaths = ['logs/*.log']\nrotate_wait = '10m'\n";
    site.pipeline(
        "once-in",
        &format!("{quick}{source}{}partitions = 3", topic("sink", "once-lines")),
    );
    let (from, to) = (topic("source", "once-lines"), topic("sink", "once-halves"));
    site.pipeline(
        "once-split",
        &format!("{quick}{from}{to}[transform]\njq = '{{n: (.n * 2 + (0, 1))}}'"),
    );
    let (from, to) = (topic("source", "once-halves"), file_sink("out/numbers"));
    site.pipeline("once-out", &format!("{quick}{from}{to}[transform]\njq = '.n'"));
    let mut running: Vec<Running> = PIPELINES.iter().map(|name| site.start(name)).collect();

    let is_over = AtomicBool::new(false);
    let (lines, rotations) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_and_rotate(site, seed, &is_over));
        let _end = SetOnDrop(&is_over);
        let mut chance = Chance::new(seed);
        for round in 0..kills {
            for (index, name) in PIPELINES.iter().enumerate() {
                // Most kills hit a pipeline that is at work, and the others one that is starting.
                if round % 4 != 3 {
                    running[index].wait_for("ready ");
                }
                std::thread::sleep(Duration::from_millis(chance.below(100)));
                running[index].assert_alive();
                drop(running.remove(index));
                running.insert(index, site.spawn(&format!("{name}.toml")));
            }
            // However slow the machine is, lines get through all three between the kills.
            if round % 4 == 1 {
                let before = site.read("out/numbers").len();
                let after = WAIT.last(|| site.read("out/numbers").len(), |after| *after > before);
                assert!(after > before, "no progress in round {round}");
            }
            if round == kills / 2 {
                halfway();
            }
        }
        is_over.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    assert!(rotations >= 5, "only {rotations} rotations");

    let expected: String = (0..2 * lines).map(|number| format!("{number}\n")).collect();
    let last = format!("\n{}\n", 2 * lines - 1);
    WAIT.last(|| site.read("out/numbers"), |found| found.ends_with(&last));
    for (mut pipeline, name) in running.into_iter().zip(PIPELINES) {
        pipeline.wait_for("ready ");
        pipeline.stop();
        // Anything that a restart would repeat shows up here.
        site.drain(name);
    }
    assert_same(site.read("out/numbers").as_bytes(), expected.as_bytes());
    println!("{lines} lines, {rotations} rotations, {kills} kills of each pipeline");
}

/// Rotates in turn by renaming and by `copytruncate`. Returns the counts of lines and rotations.
fn write_and_rotate(site: &PipelineDir, seed: u64, is_over: &AtomicBool) -> (u64, u64) {
    let mut chance = Chance::new(seed + 1);
    let (mut lines, mut rotations, mut rotate_at) = (0, 0, 5);
    let mut log = site.open("logs/app.log");
    for step in 1_u64.. {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let count = 1 + chance.below(20);
        let line = |n: u64| format!("{{\"n\":{n},\"pad\":\"{}\"}}\n", "x".repeat(n as usize % 50));
        let text: String = (lines..lines + count).map(line).collect();
        lines += count;
        let (first, second) = text.split_at(chance.below(text.len() as u64) as usize);
        log.write_all(first.as_bytes()).unwrap();
        std::thread::sleep(Duration::from_millis(20));
        log.write_all(second.as_bytes()).unwrap();
        if step == rotate_at {
            // Ever more slowly, to keep the number of files down in a long run.
            rotate_at += 5 + rotations / 2;
            for number in (1..=rotations).rev() {
                site.rename(
                    &format!("logs/app.log.{number}"),
                    &format!("logs/app.log.{}", number + 1),
                );
            }
            rotations += 1;
            if rotations % 3 == 0 {
                std::fs::copy(site.path("logs/app.log"), site.path("logs/app.log.1")).unwrap();
                log.set_len(0).unwrap();
            } else {
                site.rename("logs/app.log", "logs/app.log.1");
                log = site.open("logs/app.log");
            }
        }
    }
    (lines, rotations)
}

/// Ends the writer also if the test fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
