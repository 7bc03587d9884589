//! Limits of metrics and change logs.

/// Topics with traffic series of their own on one node. The rest share one series.
pub(crate) const TRAFFIC_TOPICS_MAX: usize = 1_000;

/// Certificates whose expiry is exported.
pub(crate) const CERTIFICATES_MAX: usize = 64;

/// Upper bounds of the buckets of duration histograms, in seconds.
pub(crate) const DURATION_BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0, 30.0,
];
