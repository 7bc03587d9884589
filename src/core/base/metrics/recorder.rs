//! One node's counters and histograms.

use super::page::Page;
use super::stages::StageHistograms;
use super::traffic::{Topics, Traffic};
use crate::env::disk_watch::SyncObserver;
use crate::env::sync::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper bounds of the buckets of duration histograms, in seconds.
pub(super) const DURATION_BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0, 30.0,
];

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Holds a node's metrics. The functions of [`super`] update the recorder of the calling thread.
#[derive(Debug)]
pub struct Recorder {
    /// Whether metrics are also recorded for each request, batch and disk sync.
    pub(super) is_detailed: bool,
    /// The time to handle a request, by API.
    pub(super) requests: Family<Labels<1>, Histogram>,
    /// The time that requests spend in each stage.
    pub(super) stages: StageHistograms,
    /// The number of error codes in responses.
    pub(super) errors: Family<Labels<2>, Counter>,
    /// The records and bytes that were produced and fetched, by topic.
    pub(super) topics: Topics,
    /// The time to sync to disk.
    syncs: Family<Labels<1>, Histogram>,
    /// The number of operations that ACLs denied.
    pub(super) denials: Family<Labels<2>, Counter>,
    /// The seconds of delay that quotas imposed, by quota.
    pub(super) throttle: Family<Labels<1>, Counter<f64>>,
    pub(super) login_failures: Family<Labels<2>, Counter>,
    pub(super) tls_failures: Family<Labels<2>, Counter>,
    /// When each certificate expires, in Unix seconds, by its name.
    pub(super) certificates: Mutex<BTreeMap<String, i64>>,
    /// The number of group rebalances, by group protocol.
    pub(super) rebalances: Family<Labels<1>, Counter>,
    /// The number of completed transactions, by outcome.
    pub(super) transactions: Family<Labels<1>, Counter>,
    pub(super) unclean_elections: Counter,
}

impl SyncObserver for Recorder {
    fn observe(&self, scope: &'static str, elapsed: Duration) {
        self.record_sync(scope, elapsed);
    }
}

impl Recorder {
    pub fn new(is_detailed: bool) -> Self {
        let durations =
            || Family::<_, Histogram>::new_with_constructor(|| Histogram::new(DURATION_BUCKETS));
        // These series start at zero, because Prometheus sees no increase in a series that appears
        // with its first event.
        let zeroed = |label, values: [&'static str; 2]| {
            let family = Family::<Labels<1>, Counter>::default();
            for value in values {
                drop(family.get_or_create(&[(label, value)]));
            }
            family
        };
        Self {
            is_detailed,
            requests: durations(),
            stages: StageHistograms::default(),
            errors: Family::default(),
            topics: Topics::default(),
            syncs: durations(),
            denials: Family::default(),
            throttle: Family::default(),
            login_failures: Family::default(),
            tls_failures: Family::default(),
            certificates: Mutex::default(),
            rebalances: zeroed("protocol", ["classic", "consumer"]),
            transactions: zeroed("outcome", ["commit", "abort"]),
            unclean_elections: Counter::default(),
        }
    }

    /// Records the duration of a sync. The disk calls this from any thread.
    pub(crate) fn record_sync(&self, scope: &'static str, elapsed: std::time::Duration) {
        if self.is_detailed {
            self.syncs.get_or_create(&[("scope", scope)]).observe(elapsed.as_secs_f64());
        }
    }

    /// The traffic since the node started, by topic.
    pub(crate) fn topic_traffic(&self) -> Vec<(String, Traffic)> {
        self.topics.all()
    }

    /// Drops the series of deleted topics.
    pub fn retain_topics(&self, exists: impl Fn(&str) -> bool) {
        self.topics.retain(exists);
    }

    /// Adds everything to a scrape.
    pub fn export(&self, page: &mut Page) {
        page.add(
            "purlin_request_duration_seconds",
            "Time to handle a request, waiting included.",
            self.requests.clone(),
        );
        if self.is_detailed {
            page.add(
                "purlin_request_stage_seconds",
                "Time that a request spent in one stage, if it spent any.",
                self.stages.clone(),
            );
        }
        page.add("purlin_request_errors", "Error codes in responses.", self.errors.clone());
        page.add("purlin_fsync_duration_seconds", "Time to sync to disk.", self.syncs.clone());
        page.add(
            "purlin_authorization_denials",
            "Operations that ACLs denied.",
            self.denials.clone(),
        );
        page.add("purlin_throttle_seconds", "Delay imposed by quotas.", self.throttle.clone());
        page.add("purlin_authentication_failures", "Failed logins.", self.login_failures.clone());
        page.add("purlin_tls_failures", "Failed TLS handshakes.", self.tls_failures.clone());
        page.add(
            "purlin_group_rebalances",
            "Rebalances of the groups that this node coordinates.",
            self.rebalances.clone(),
        );
        page.add(
            "purlin_transactions",
            "Transactions that this node's coordinator completed.",
            self.transactions.clone(),
        );
        page.add(
            "purlin_unclean_leader_elections",
            "Leaderships that began here through an unclean election.",
            self.unclean_elections.clone(),
        );

        let certificates = self.certificates.lock().clone();
        page.gauges(
            "purlin_certificate_expiry_timestamp_seconds",
            "When a certificate in use expires.",
            ["certificate"],
            certificates.into_iter().map(|(name, expiry)| ([name], expiry)),
        );

        let traffic = self.topic_traffic();
        let mut by_topic = |name, help, value: fn(&Traffic) -> u64| {
            let rows = traffic.iter().map(|(topic, totals)| ([topic.clone()], value(totals)));
            page.counters(name, help, ["topic"], rows);
        };
        by_topic("purlin_topic_produce_records", "Records produced.", |totals| totals.records_in);
        by_topic("purlin_topic_produce_bytes", "Bytes produced.", |totals| totals.bytes_in);
        by_topic("purlin_topic_fetch_bytes", "Bytes that consumers fetched.", |totals| {
            totals.bytes_out
        });
    }
}
