//! The metrics of one process that runs a pipeline, served over HTTP in the Prometheus format.

use super::report::{Report, State};
use axum::Router;
use axum::http::header;
use axum::routing::get;
use purlin_base::metrics::{CONTENT_TYPE, Page};
use purlin_http_server::Limits;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Serves `/metrics` until it is dropped.
pub async fn serve(listener: TcpListener, pipeline: String, report: Arc<Report>) {
    let scrape = move || {
        std::future::ready(([(header::CONTENT_TYPE, CONTENT_TYPE)], page(&pipeline, &report)))
    };
    let routes = Router::new().route("/metrics", get(scrape));
    purlin_http_server::serve(listener, routes, None, Limits::DEFAULT).await;
}

fn page(pipeline: &str, report: &Report) -> String {
    let status = report.status();
    let counts = status.counts;
    let mut page = Page::default();
    let row = |value: u64| [([pipeline.to_owned()], value)];
    let mut counter = |name: &str, help: &str, value: u64| {
        page.counters(&format!("purlin_connect_{name}"), help, ["pipeline"], row(value));
    };
    counter("records_read", "Records taken from the source and committed", counts.read);
    counter("records_written", "Records committed to the sink", counts.written);
    counter(
        "written_bytes",
        "Keys, values and headers committed to the sink",
        counts.written_bytes,
    );
    counter("dead_letters", "Records sent to the dead-letter topic", counts.dead_letters);
    counter("commits", "Commits to the sink", status.commits);
    counter("commit_microseconds", "Time that the sink spent on commits", status.commit_us);
    counter("upkeep_microseconds", "Time that the sink spent on upkeep", status.upkeep_us);
    counter("retries", "Outages after which the pipeline started again", status.retries);
    let mut gauge = |name: &str, help: &str, value: u64| {
        page.gauges(&format!("purlin_connect_{name}"), help, ["pipeline"], row(value));
    };
    let is_running = status.state == State::Running;
    gauge("running", "1 unless the pipeline is starting or retrying", u64::from(is_running));
    gauge(
        "sink_failing",
        "1 from a failure of the sink until it recovers",
        status.sink_failing.into(),
    );
    gauge(
        "uncommitted_records",
        "Records that wait for the sink's next commit",
        status.uncommitted,
    );
    let bad_run = status.bad_runs.longest().map_or(0, |(_, length)| length);
    gauge(
        "consecutive_bad_records",
        "Dead letters since the last good record of their source",
        bad_run,
    );
    let seconds = |ms: Option<i64>| ms.and_then(|ms| u64::try_from(ms / 1000).ok());
    if let Some(at) = seconds(status.last_commit_ms) {
        gauge("last_commit_timestamp_seconds", "When records were last committed", at);
    }
    if let Some(at) = seconds(status.newest_record_ms) {
        gauge("newest_record_timestamp_seconds", "The latest timestamp in the last commit", at);
    }
    if let Some(at) = seconds(status.last_error_ms) {
        gauge("last_error_timestamp_seconds", "When the last outage or failure was", at);
    }
    if let Some(stuck) = &status.stuck {
        gauge("stuck_records", "Records that are being retried at a webhook", stuck.records);
        gauge(
            "paused",
            "1 while a webhook's bad records wait because of `max_consecutive`",
            stuck.is_paused.into(),
        );
    }
    if let Some(lag) = status.lag {
        gauge(&format!("lag_{}", status.lag_unit()), "Input that is not read yet", lag);
    }
    for (name, value) in &status.gauges {
        gauge(name, report.help(name), *value);
    }
    page.finish()
}
