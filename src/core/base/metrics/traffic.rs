//! Traffic per topic, for a bounded number of topics.

use crate::env::sync::RwLock;
use crate::ordered::SortDyn as _;
use prometheus_client::metrics::counter::Counter;
use std::collections::HashMap;

/// The most topics that have their own traffic series on one node. The rest share one series.
pub(crate) const TRAFFIC_TOPICS_MAX: usize = 1_000;

/// The label of the topics beyond the cap. No topic can have this name.
const OTHER: &str = "(other)";

/// What clients wrote to a topic and read from it through this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) records_in: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
}

#[derive(Debug, Default)]
struct Counters {
    records_in: Counter,
    bytes_in: Counter,
    bytes_out: Counter,
}

impl Counters {
    fn add(&self, traffic: Traffic) {
        self.records_in.inc_by(traffic.records_in);
        self.bytes_in.inc_by(traffic.bytes_in);
        self.bytes_out.inc_by(traffic.bytes_out);
    }

    fn get(&self) -> Traffic {
        Traffic {
            records_in: self.records_in.get(),
            bytes_in: self.bytes_in.get(),
            bytes_out: self.bytes_out.get(),
        }
    }
}

/// The counters by topic. The Prometheus client's `Family` is not used, because it would need an
/// owned key for every lookup, and does not limit the number of topics.
#[derive(Debug, Default)]
pub(super) struct Topics {
    by_topic: RwLock<HashMap<String, Counters>>,
    /// The combined traffic of the topics beyond `TRAFFIC_TOPICS_MAX`.
    other: Counters,
}

impl Topics {
    pub(super) fn add(&self, topic: &str, traffic: Traffic) {
        {
            let by_topic = self.by_topic.read();
            match by_topic.get(topic) {
                Some(counters) => return counters.add(traffic),
                None if by_topic.len() >= TRAFFIC_TOPICS_MAX => return self.other.add(traffic),
                None => {}
            }
        }
        let mut by_topic = self.by_topic.write();
        if by_topic.len() < TRAFFIC_TOPICS_MAX || by_topic.contains_key(topic) {
            by_topic.entry(topic.to_owned()).or_default().add(traffic);
        } else {
            self.other.add(traffic);
        }
    }

    pub(super) fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.by_topic.write().retain(|topic, _| keep(topic));
    }

    /// Returns the traffic of every topic, sorted by name. Topics beyond the limit appear as
    /// `OTHER`.
    pub(super) fn all(&self) -> Vec<(String, Traffic)> {
        let by_topic = self.by_topic.read();
        let mut all: Vec<_> =
            by_topic.iter().map(|(topic, counters)| (topic.clone(), counters.get())).collect();
        drop(by_topic);
        if self.other.get() != Traffic::default() {
            all.push((OTHER.to_owned(), self.other.get()));
        }
        all.sort_dyn_by(|a, b| a.0.cmp(&b.0));
        all
    }
}
