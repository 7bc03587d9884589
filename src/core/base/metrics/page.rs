//! One scrape, in Prometheus's text format.

use crate::ordered::{CollectTree as _, SortDyn as _};
use crate::types::text::printable;
use prometheus_client::encoding::{EncodeGaugeValue, EncodeMetric, MetricEncoder, prometheus_text};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Metric, Registry};
use std::collections::BTreeMap;
use std::fmt::{self, Debug};

pub use prometheus_text::CONTENT_TYPE;

/// A number that a gauge can show.
pub trait Number: EncodeGaugeValue + Debug + Send + Sync + 'static {}

impl<T: EncodeGaugeValue + Debug + Send + Sync + 'static> Number for T {}

/// Collects the metrics of one scrape. Counters are named without `_total`, which the encoder adds.
#[derive(Debug, Default)]
pub struct Page(Registry);

impl Page {
    pub(super) fn add(&mut self, name: &str, help: &str, metric: impl Metric) {
        // The help text's final full stop is removed, because the registry appends its own.
        self.0.register(name, help.trim_end_matches('.'), metric);
    }

    pub fn gauge(&mut self, name: &str, help: &str, value: impl Number) {
        self.add(name, help, ConstGauge::new(value));
    }

    /// A gauge that is 1 or 0.
    pub fn flag(&mut self, name: &str, help: &str, value: bool) {
        self.gauge(name, help, u64::from(value));
    }

    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.add(name, help, ConstCounter::new(value));
    }

    /// Adds a counter whose value is a time in seconds.
    pub fn seconds(&mut self, name: &str, help: &str, value: f64) {
        self.add(name, help, ConstCounter::new(value));
    }

    /// Adds a gauge with one series for each item of `rows`. An item holds the values of `labels`,
    /// and the series' number.
    pub fn gauges<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&'static str; N],
        rows: impl IntoIterator<Item = ([String; N], impl Number)>,
    ) {
        let rows = rows.into_iter().map(|(row, value)| (row, ConstGauge::new(value))).collect();
        self.add(name, help, Series { labels, rows });
    }

    /// As [`Self::gauges`], for counters.
    pub fn counters<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&'static str; N],
        rows: impl IntoIterator<Item = ([String; N], u64)>,
    ) {
        let rows = rows.into_iter().map(|(row, value)| (row, ConstCounter::new(value))).collect();
        self.add(name, help, Series { labels, rows });
    }

    pub fn finish(self) -> String {
        let mut text = String::new();
        prometheus_text::encode(&mut text, &self.0).expect("invariant: a string takes any write");
        text
    }
}

/// Values that were computed for this scrape, in a fixed order.
#[derive(Debug)]
struct Series<M, const N: usize> {
    labels: [&'static str; N],
    rows: Vec<([String; N], M)>,
}

impl<M: EncodeMetric + TypedMetric, const N: usize> EncodeMetric for Series<M, N> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.rows.iter().try_for_each(|(values, metric)| {
            // Line feeds are kept, because the format can escape them. It cannot escape other
            // control characters, so `printable` replaces those.
            let escape =
                |value: &String| Vec::from_iter(value.split('\n').map(printable)).join("\n");
            let labels: Vec<_> = self.labels.into_iter().zip(values.iter().map(escape)).collect();
            metric.encode(encoder.encode_family(&labels)?)
        })
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

/// The most series of one metric whose label values come from users, such as topic names. If there
/// are more, those with the smallest values are left out.
const SERIES_MAX: usize = 10_000;

/// Keeps the `SERIES_MAX` largest values, in the order of their labels.
pub fn largest<L: Ord, V: Ord>(rows: impl IntoIterator<Item = (L, V)>) -> BTreeMap<L, V> {
    let mut rows: Vec<_> = rows.into_iter().collect();
    rows.sort_dyn_by(|a, b| b.1.cmp(&a.1));
    rows.into_iter().take(SERIES_MAX).collect_tree()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_written_as_prometheus_reads_them() {
        let mut page = Page::default();
        page.counter("a", "All of a.", 3);
        page.gauges("b", "By topic.", ["topic"], [(["x\"y\\z\n".to_owned()], 1.5)]);
        let expected = "# HELP a_total All of a.\n# TYPE a_total counter\na_total 3\n\
                        # HELP b By topic.\n# TYPE b gauge\nb{topic=\"x\\\"y\\\\z\\n\"} 1.5\n";
        assert_eq!(page.finish(), expected);
    }
}
