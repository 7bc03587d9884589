//! Metrics that every layer can record, and their text format.
//!
//! Each node has one [`Recorder`], installed on all its threads, so several nodes can share a
//! process and no handle is passed around. On other threads the functions here do nothing.
//!
//! Invariant: cardinality is bounded. A label is a string literal, or a constant caps the number of
//! its values.

mod page;
mod recorder;
mod stages;
mod traffic;

pub use page::CONTENT_TYPE;
pub use page::Page;
pub use page::largest;
pub use recorder::Recorder;
pub(crate) use traffic::Traffic;

use crate::protocol::{ApiKey, ErrorCode};
use crate::types::stage::Stage;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

/// The most certificates whose expiry is exported.
const CERTIFICATES_MAX: usize = 64;

thread_local! {
    // The recorder that `install` set for this thread.
    static CURRENT: RefCell<Option<Arc<Recorder>>> = const { RefCell::new(None) };
}

/// Sends this thread's measurements to `recorder`, or nowhere.
pub fn install(recorder: Option<Arc<Recorder>>) {
    CURRENT.set(recorder);
}

/// The recorder of the node that this thread belongs to.
pub fn current() -> Option<Arc<Recorder>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Applies `update` to this thread's recorder, if it has one.
fn record(update: impl FnOnce(&Recorder)) {
    // This fails only while the thread is exiting.
    let _ = CURRENT.try_with(|current| current.borrow().as_deref().map(update));
}

/// As [`record`], for the measurements of single requests and batches, which a node can turn off.
fn record_detail(update: impl FnOnce(&Recorder)) {
    record(|recorder| {
        if recorder.is_detailed {
            update(recorder);
        }
    });
}

/// A request took `elapsed`, from its last byte until its response was ready.
pub fn request(api: ApiKey, elapsed: Duration) {
    record_detail(|recorder| {
        recorder.requests.get_or_create(&[("api", api.name())]).observe(elapsed.as_secs_f64());
    });
}

/// A request has ended, and spent these times in its stages.
pub fn request_stages(times: impl Iterator<Item = (Stage, Duration)>) {
    record_detail(|recorder| times.for_each(|(stage, time)| recorder.stages.observe(stage, time)));
}

/// A response carried `code`, for the whole request or one of its parts.
pub fn request_error(api: ApiKey, code: ErrorCode) {
    if code.is_err() {
        let labels = [("api", api.name()), ("error", code.name())];
        record_detail(|recorder| _ = recorder.errors.get_or_create(&labels).inc());
    }
}

/// A producer appended to a topic.
pub fn produced(topic: &str, records: u64, bytes: u64) {
    let traffic = Traffic { records_in: records, bytes_in: bytes, bytes_out: 0 };
    record_detail(|recorder| recorder.topics.add(topic, traffic));
}

/// A consumer fetched from a topic.
pub fn fetched(topic: &str, bytes: u64) {
    if bytes > 0 {
        record_detail(|recorder| {
            recorder.topics.add(topic, Traffic { bytes_out: bytes, ..Traffic::default() })
        });
    }
}

/// The ACLs denied an operation on a type of resource.
pub fn denied(resource: &'static str, operation: &'static str) {
    let labels = [("resource", resource), ("operation", operation)];
    record(|recorder| _ = recorder.denials.get_or_create(&labels).inc());
}

/// A quota delayed a client.
pub fn throttled(quota: &'static str, delay: Duration) {
    record(|recorder| {
        _ = recorder.throttle.get_or_create(&[("quota", quota)]).inc_by(delay.as_secs_f64())
    });
}

/// A login failed.
pub fn authentication_failed(mechanism: &'static str, reason: &'static str) {
    let labels = [("mechanism", mechanism), ("reason", reason)];
    record(|recorder| _ = recorder.login_failures.get_or_create(&labels).inc());
}

/// A TLS handshake failed on the `kafka`, `rpc` or `admin` port.
pub fn tls_failed(port: &'static str, reason: &'static str) {
    record(|recorder| {
        _ = recorder.tls_failures.get_or_create(&[("port", port), ("reason", reason)]).inc()
    });
}

/// A certificate was loaded that expires at `unix_seconds`.
pub fn certificate_expiry(name: &str, unix_seconds: i64) {
    record(|recorder| {
        let mut certificates = recorder.certificates.lock();
        if certificates.len() < CERTIFICATES_MAX || certificates.contains_key(name) {
            certificates.insert(name.to_owned(), unix_seconds);
        }
    });
}

/// A group that this node coordinates completed a rebalance.
pub fn group_rebalanced(protocol: &'static str) {
    record(|recorder| _ = recorder.rebalances.get_or_create(&[("protocol", protocol)]).inc());
}

/// A transaction that this node coordinates was committed or aborted.
pub fn transaction_ended(committed: bool) {
    let outcome = if committed { "commit" } else { "abort" };
    record(|recorder| _ = recorder.transactions.get_or_create(&[("outcome", outcome)]).inc());
}

/// This node became a partition's leader through an unclean election.
pub fn elected_uncleanly() {
    record(|recorder| _ = recorder.unclean_elections.inc());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::traffic::TRAFFIC_TOPICS_MAX;

    fn scrape(recorder: &Recorder, exists: impl Fn(&str) -> bool) -> String {
        let mut page = Page::default();
        recorder.retain_topics(exists);
        recorder.export(&mut page);
        page.finish()
    }

    #[test]
    fn measurements_reach_only_the_recorder_of_their_thread() {
        let ours = Arc::new(Recorder::new(true));
        let other = Recorder::new(true);
        produced("early", 1, 1);
        install(Some(Arc::clone(&ours)));
        request(ApiKey::Metadata, Duration::from_millis(3));
        request_error(ApiKey::Metadata, ErrorCode::from_i16(3));
        request_error(ApiKey::Metadata, ErrorCode::from_i16(0));
        let text = scrape(&ours, |_| true);
        for line in [
            "purlin_request_duration_seconds_bucket{api=\"Metadata\",le=\"0.0025\"} 0\n",
            "purlin_request_duration_seconds_bucket{api=\"Metadata\",le=\"0.005\"} 1\n",
            "purlin_request_errors_total{api=\"Metadata\",error=\"UNKNOWN_TOPIC_OR_PARTITION\"} 1\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        assert!(!text.contains("NONE") && !text.contains("early"), "{text}");
        assert!(!scrape(&other, |_| true).contains("Metadata"));
    }

    #[test]
    fn each_stage_has_a_histogram_unless_details_are_off() {
        for is_detailed in [true, false] {
            let recorder = Arc::new(Recorder::new(is_detailed));
            install(Some(Arc::clone(&recorder)));
            for ms in [500, 600, 60_000] {
                request_stages([(Stage::Followers, Duration::from_millis(ms))].into_iter());
            }
            let text = scrape(&recorder, |_| true);
            for line in [
                "purlin_request_stage_seconds_bucket{stage=\"followers\",le=\"0.25\"} 0\n",
                "purlin_request_stage_seconds_bucket{stage=\"followers\",le=\"0.5\"} 1\n",
                "purlin_request_stage_seconds_bucket{stage=\"followers\",le=\"+Inf\"} 3\n",
                "purlin_request_stage_seconds_sum{stage=\"followers\"} 61.1\n",
                "purlin_request_stage_seconds_count{stage=\"sync\"} 0\n",
            ] {
                assert_eq!(text.contains(line), is_detailed, "{line} in {text}");
            }
        }
    }

    #[test]
    fn topics_beyond_the_cap_share_a_series_until_others_are_deleted() {
        let recorder = Arc::new(Recorder::new(true));
        install(Some(Arc::clone(&recorder)));
        (0..TRAFFIC_TOPICS_MAX + 5).for_each(|number| produced(&format!("t{number}"), 1, 10));
        let text = scrape(&recorder, |_| true);
        let series = text.matches("purlin_topic_produce_bytes_total{").count();
        assert_eq!(series, TRAFFIC_TOPICS_MAX + 1);
        assert!(text.contains("purlin_topic_produce_bytes_total{topic=\"(other)\"} 50\n"));

        assert!(!scrape(&recorder, |topic| topic != "t0").contains("\"t0\""));
        fetched("new", 7);
        let text = scrape(&recorder, |_| true);
        assert!(text.contains("purlin_topic_fetch_bytes_total{topic=\"new\"} 7\n"));
    }
}
