//! The last few minutes of this node's traffic, so that the console's charts start filled.

use purlin_admin_api::health::{Activity, Sample};
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_broker::kafka::Metrics;
use purlin_console::limits::console::SAMPLE_MS;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

/// Samples that a node keeps: five minutes.
const SAMPLES_MAX: usize = 150;

/// Samples the client port's counters, and keeps the recent rates.
#[derive(Debug)]
pub(crate) struct History {
    /// The counters of the port for Kafka clients.
    kafka: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    /// When the node started.
    started: Instant,
    /// The address to which the admin port is bound.
    admin: SocketAddr,
    samples: Mutex<Samples>,
}

impl History {
    pub(crate) fn new(
        kafka: Arc<Metrics>,
        clock: Arc<dyn Clock>,
        started: Instant,
        admin: SocketAddr,
    ) -> Self {
        Self { kafka, clock, started, admin, samples: Mutex::default() }
    }

    /// Takes a sample, and returns the milliseconds until the next is due. Samples fall on multiples
    /// of the interval, so that those of different nodes line up.
    pub(crate) fn sample(&self) -> u64 {
        let kafka = &self.kafka;
        let clock = &self.clock;
        let counters =
            [&kafka.produce_bytes, &kafka.fetch_bytes, &kafka.requests].map(Metrics::get);
        let now = clock.now().0;
        let interval = SAMPLE_MS.cast_signed();
        let nearest = (now + interval / 2).div_euclid(interval) * interval;
        self.samples.lock().push(nearest, clock.monotonic_ms(), counters);
        (nearest + interval).abs_diff(now)
    }

    /// Returns the node's uptime, its open connections and the recent rates.
    pub(super) fn current(&self) -> Activity {
        Activity {
            uptime_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            connections: Metrics::get(&self.kafka.connections_open),
            samples: self.samples.lock().rates.iter().copied().collect(),
            admin: Some(self.admin),
        }
    }
}

#[derive(Debug, Default)]
struct Samples {
    /// The monotonic time of the last reading, and the counters then.
    last: Option<(i64, [u64; 3])>,
    /// The bytes produced, bytes fetched and requests per second, oldest sample first.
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
