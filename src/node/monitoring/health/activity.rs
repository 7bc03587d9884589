//! The last few minutes of this node's traffic, so that the console's charts start filled.

use super::super::services::Services;
use purlin_admin_api::health::{Activity, Sample};
use purlin_base::env::sync::Mutex;
use purlin_broker::kafka::Metrics;
use purlin_console::limits::console::SAMPLE_MS;
use std::collections::VecDeque;

/// Samples that a node keeps: five minutes.
const SAMPLES_MAX: usize = 150;

/// Recent samples.
#[derive(Debug, Default)]
pub(crate) struct History(Mutex<Samples>);

#[derive(Debug, Default)]
struct Samples {
    /// The monotonic time of the last reading, and the counters then.
    last: Option<(i64, [u64; 3])>,
    rates: VecDeque<Sample>,
}

impl Samples {
    fn push(&mut self, unix_ms: i64, monotonic_ms: i64, counters: [u64; 3]) {
        let Some((then_ms, before)) = self.last.replace((monotonic_ms, counters)) else { return };
        let span_ms = monotonic_ms.abs_diff(then_ms).max(1);
        let [produced, fetched, requests] = std::array::from_fn(|index| {
            counters[index].saturating_sub(before[index]).saturating_mul(1000) / span_ms
        });
        if self.rates.len() == SAMPLES_MAX {
            self.rates.pop_front();
        }
        self.rates.push_back(Sample(unix_ms, produced, fetched, requests));
    }
}

/// Takes a sample, and returns the milliseconds until the next is due. Samples fall on multiples
/// of the interval, so that those of different nodes line up.
pub(crate) fn sample(services: &Services) -> u64 {
    let kafka = &services.kafka;
    let clock = &services.broker.clock;
    let counters = [&kafka.produce_bytes, &kafka.fetch_bytes, &kafka.requests].map(Metrics::get);
    let now = clock.now().0;
    let interval = SAMPLE_MS.cast_signed();
    let nearest = (now + interval / 2).div_euclid(interval) * interval;
    services.traffic.0.lock().push(nearest, clock.monotonic_ms(), counters);
    (nearest + interval).abs_diff(now)
}

pub(super) fn current(services: &Services) -> Activity {
    Activity {
        uptime_ms: u64::try_from(services.vitals.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        connections: Metrics::get(&services.kafka.connections_open),
        samples: services.traffic.0.lock().rates.iter().copied().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_become_a_bounded_series_of_rates() {
        let mut samples = Samples::default();
        samples.push(10_000, 0, [500, 0, 7]);
        samples.push(12_000, 2_000, [4_500, 100, 7]);
        assert_eq!(samples.rates, [Sample(12_000, 2_000, 50, 0)]);
        for step in 0..2 * SAMPLES_MAX as i64 {
            samples.push(14_000 + step, 3_000 + step, [4_500, 100, 7]);
        }
        assert_eq!(samples.rates.len(), SAMPLES_MAX);
    }
}
