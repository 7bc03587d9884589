//! A Flink word count with an exactly-once Kafka sink, restored from checkpoints.
//!
//! `PURLIN_TEST_AGAINST=kafka` runs it against one Apache Kafka broker.

use crate::common::pipeline::{INPUT, OUTPUT, Pipeline, java_in, word_counts};
use std::path::{Path, PathBuf};

/// The number and path of the newest complete checkpoint, `checkpoints/JOB/chk-NUMBER`.
fn latest_checkpoint(checkpoints: &Path) -> Option<(u64, PathBuf)> {
    let entries = |path: &Path| std::fs::read_dir(path).into_iter().flatten().flatten();
    let complete = entries(checkpoints).flat_map(|job| entries(&job.path())).filter_map(|entry| {
        let number = entry.file_name().to_str()?.strip_prefix("chk-")?.parse().ok()?;
        entry.path().join("_metadata").exists().then(|| (number, entry.path()))
    });
    complete.max()
}

/// `naming` is the sink's `TransactionNamingStrategy`, which decides how it finds and aborts the
/// transactions of a killed job.
fn count_through_kills(naming: &str) {
    // Fetches Flink before the brokers start.
    java_in("system/on_demand/flink", "512m");
    let mut pipeline = Pipeline::start(2, word_counts);
    let bootstrap = pipeline.site.bootstrap();
    let [scratch, checkpoints, stall, stalled] =
        ["", "checkpoints", "stall", "stalled"].map(|name| pipeline.path(name));
    let start = |pipeline: &mut Pipeline| {
        let mut job = java_in("system/on_demand/flink", "512m");
        job.arg(format!("-Djava.io.tmpdir={}", scratch.display()));
        job.args(["WordCount", &bootstrap, INPUT, OUTPUT, naming]).arg(&scratch);
        job.args(latest_checkpoint(&checkpoints).map(|(_, path)| path));
        pipeline.spawn("flink", &mut job);
    };
    start(&mut pipeline);
    pipeline.feed_topic();
    pipeline.wait_for_progress("the start");
    pipeline.kill_each_node();

    // The restored job aborts the open transactions, and repeats the checkpoint's commits.
    pipeline.wait_for_open_transaction(true);
    pipeline.kill("flink");
    start(&mut pipeline);
    pipeline.wait_for_progress("killing the job between checkpoints");

    // The restored job commits transactions that another process wrote, at another coordinator.
    std::fs::write(&stall, "").expect("the request to stall");
    pipeline.wait("a complete checkpoint without its commit", |_| {
        let number = std::fs::read_to_string(&stalled).ok().and_then(|text| text.parse().ok());
        number.is_some() && latest_checkpoint(&checkpoints).map(|(latest, _)| latest) >= number
    });
    pipeline.kill("flink");
    for id in pipeline.site.ids() {
        pipeline.site.kill(id);
        pipeline.site.revive(id);
    }
    pipeline.wait_for_open_transaction(true);
    start(&mut pipeline);
    pipeline.wait_for_progress("killing the job before its commit");
    pipeline.finish();
}

#[test]
fn counts_each_word_once_with_incrementing_ids() {
    count_through_kills("INCREMENTING");
}

#[test]
fn counts_each_word_once_with_pooled_ids() {
    count_through_kills("POOLING");
}
