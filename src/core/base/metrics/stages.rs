//! One histogram for each stage of a request.
//!
//! The Prometheus client's histograms are not used, because each observation would hash its labels
//! and take a lock that all threads share, several times for each request.

use super::recorder::DURATION_BUCKETS;
use crate::types::stage::Stage;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The histograms, in the order of [`Stage::ALL`]. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct StageHistograms(Arc<[Histogram; Stage::ALL.len()]>);

#[derive(Debug, Default)]
struct Histogram {
    /// The observations in each bucket. The last bucket has no upper bound.
    counts: [AtomicU64; DURATION_BUCKETS.len() + 1],
    sum_us: AtomicU64,
}

impl StageHistograms {
    pub(super) fn observe(&self, stage: Stage, time: Duration) {
        let histogram = &self.0[stage as usize];
        let seconds = time.as_secs_f64();
        let bucket = DURATION_BUCKETS.partition_point(|bound| *bound < seconds);
        histogram.counts[bucket].fetch_add(1, Relaxed);
        histogram.sum_us.fetch_add(time.as_micros() as u64, Relaxed);
    }
}

impl EncodeMetric for StageHistograms {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        Stage::ALL.into_iter().zip(self.0.iter()).try_for_each(|(stage, histogram)| {
            let bounds = DURATION_BUCKETS.into_iter().chain([f64::INFINITY]);
            let counts = histogram.counts.iter().map(|count| count.load(Relaxed));
            let buckets = Vec::from_iter(bounds.zip(counts));
            let count = buckets.iter().map(|(_, count)| count).sum();
            let seconds = histogram.sum_us.load(Relaxed) as f64 / 1e6;
            let labels = [("stage", stage.name())];
            let mut series = encoder.encode_family(&labels)?;
            series.encode_histogram::<NoLabelSet>(seconds, count, &buckets, None)
        })
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
