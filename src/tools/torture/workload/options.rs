//! The timeouts, options and retries that the clients of all torture workloads have in common.

use purlin_client_core::{Address, ClusterOptions, ProducerOptions};
use std::time::{Duration, Instant};

/// How long a client may look for a broker, or wait for a response. It is much shorter than an
/// injected fault lasts.
pub(super) const CLIENT_TIMEOUT_MS: u64 = 3_000;

/// The pause before the next attempt after an error.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Topic configs that keep every record, whatever the cluster's defaults are, so that the end of a
/// run can read all of them back.
pub(super) const RETAIN_ALL_CONFIGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];

pub(super) fn cluster_options(bootstrap: Vec<Address>, client_id: &str) -> ClusterOptions {
    ClusterOptions {
        bootstrap,
        client_id: client_id.to_owned(),
        reach_timeout_ms: CLIENT_TIMEOUT_MS,
        connect_timeout_ms: CLIENT_TIMEOUT_MS,
        request_timeout_ms: CLIENT_TIMEOUT_MS,
        first_timeout_ms: CLIENT_TIMEOUT_MS,
        retry_backoff_ms: 20,
        // Metadata is refreshed often, because an isolated node may have returned a stale view.
        metadata_age_ms_max: 2_000,
    }
}

pub(super) fn producer_options(delivery_timeout_ms: u64) -> ProducerOptions {
    ProducerOptions {
        request_timeout_ms: CLIENT_TIMEOUT_MS,
        delivery_timeout_ms,
        ..Default::default()
    }
}

/// Repeats `attempt` after any error. The first error after `until` is returned.
pub(crate) async fn retry_until<T, E, F: Future<Output = Result<T, E>>>(
    until: Instant,
    pause: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(pause).await,
            result => return result,
        }
    }
}
