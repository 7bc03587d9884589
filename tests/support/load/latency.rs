//! The latencies and outages that a load saw.

use super::recording::Sent;
use std::collections::BTreeMap;

/// The longest time without an acknowledgement of any one partition, within a window of time, in
/// µs: each partition counts for itself, so that those that go on do not hide those that stand. A
/// partition without one in the whole window counts with the window.
pub fn longest_gap_us(sent: &[Sent], from_us: u64, to_us: u64) -> u64 {
    let mut times: BTreeMap<i32, Vec<u64>> = BTreeMap::new();
    for sent in sent {
        let times = times.entry(sent.partition).or_insert_with(|| vec![from_us, to_us]);
        if sent.is_acknowledged() && (from_us..=to_us).contains(&sent.responded_us) {
            times.push(sent.responded_us);
        }
    }
    let mut longest = 0;
    for times in times.values_mut() {
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        longest = longest.max(gaps.max().unwrap_or(0));
    }
    longest
}

/// From intended time to acknowledgement, in µs, ascending, of records that were to be sent within a
/// window.
pub fn latencies_us(sent: &[Sent], from_us: u64, to_us: u64) -> Vec<u64> {
    let within = sent
        .iter()
        .filter(|sent| sent.is_acknowledged() && (from_us..=to_us).contains(&sent.intended_us));
    let mut all: Vec<u64> =
        within.map(|sent| sent.responded_us.saturating_sub(sent.intended_us)).collect();
    all.sort_unstable();
    all
}

/// The value at a percentage of an ascending list: the smallest that at least that many do not
/// exceed; 0 for an empty list.
pub fn percentile(ascending: &[u64], percent: usize) -> u64 {
    let rank = (ascending.len() * percent).div_ceil(100).max(1);
    ascending.get(rank - 1).copied().unwrap_or(0)
}
