//! A Kafka Streams word count with `exactly_once_v2`.

use super::harness::{INPUT, OUTPUT, Pipeline, java_in, word_counts};

/// Every count is emitted once and in order, through a kill of a node and of the application,
/// which then rebuilds its store from the changelog.
pub fn count_through_kills(protocol: &str) {
    let mut application = java_in("interop/clients/transactions/streams", "192m");
    let mut pipeline = Pipeline::start(2, word_counts);
    application.args(["WordCount", &pipeline.site.bootstrap(), INPUT, OUTPUT]);
    application.arg(format!("state.dir={}", pipeline.path("state").display()));
    application.args([
        // Without the cache every update is emitted, so a lost or repeated one shows.
        "statestore.cache.max.bytes=0",
        "commit.interval.ms=200",
        &format!("group.protocol={protocol}"),
        "reconnect.backoff.max.ms=200",
    ]);
    if protocol == "classic" {
        application.args(["session.timeout.ms=6000", "heartbeat.interval.ms=500"]);
    }
    // RocksDB unpacks its library there, and a killed JVM leaves it behind.
    application.env("ROCKSDB_SHAREDLIB_DIR", pipeline.path(""));
    pipeline.spawn("streams", &mut application);
    pipeline.feed_topic();
    pipeline.wait_for_progress("the start");

    super::kill_nodes(&mut pipeline, "word-count");
    pipeline.restart_program("streams", &mut application);
    pipeline.finish();
}
