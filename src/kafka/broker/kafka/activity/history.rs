//! The traffic of the last 15 minutes, as a list of *frames*, each the rows of one span of time.
//!
//! A frame has only the rows that had traffic and, if those are too many, the largest. Frames are
//! merged as they age. The traffic within a frame is taken to be even.

use super::Counts;
use super::key::{self, Key, Kind, Rows};
use ahash::HashMap;
use purlin_admin_api::load::{Rates, WINDOW_MS_MAX};
use std::sync::Arc;

/// From each age on, frames are merged up to this length. Both are in milliseconds.
const FRAME_LENGTHS_MS: [(u64, u64); 3] = [(120_000, 60_000), (10_000, 10_000), (0, 1_000)];
/// The most frames that those lengths leave.
const FRAMES_MAX: usize = 42;
/// The shortest window. A shorter one would turn single requests into high rates.
const WINDOW_MS_MIN: u64 = 1_000;

/// The frames. Clones share their rows, so that a query needs no lock.
#[derive(Debug, Clone)]
pub(super) struct History {
    /// The oldest comes first. A span without traffic has no frame.
    frames: Vec<Frame>,
    /// The time up to which all traffic is in `frames`.
    end_ms: u64,
    frame_bytes_max: usize,
}

#[derive(Debug, Clone)]
struct Frame {
    start_ms: u64,
    end_ms: u64,
    rows: Arc<[(Key, Counts)]>,
    bytes: usize,
}

impl History {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { frames: Vec::new(), end_ms: 0, frame_bytes_max: bytes_max / FRAMES_MAX }
    }

    pub(super) fn bytes(&self) -> usize {
        self.frames.iter().map(|frame| frame.bytes).sum()
    }

    /// Adds the traffic since the last call.
    pub(super) fn push(&mut self, now_ms: u64, rows: Rows) {
        let start_ms = std::mem::replace(&mut self.end_ms, now_ms);
        let newest = (!rows.is_empty()).then(|| self.frame(start_ms, now_ms, rows));
        let frames = std::mem::take(&mut self.frames).into_iter().chain(newest);
        for mut frame in frames.filter(|frame| frame.end_ms + WINDOW_MS_MAX > now_ms) {
            let length_ms = frame_length_ms(now_ms.saturating_sub(frame.end_ms));
            let slot = frame.end_ms / length_ms;
            if let Some(earlier) = self.frames.pop_if(|earlier| earlier.end_ms / length_ms == slot)
            {
                let mut rows = Rows::from_iter(earlier.rows.iter().cloned());
                for (key, counts) in frame.rows.iter() {
                    *rows.entry(key.clone()).or_default() += *counts;
                }
                frame = self.frame(earlier.start_ms, frame.end_ms, rows);
            }
            self.frames.push(frame);
        }
    }

    /// The rates of the rows of one kind, averaged over the last `window_ms`.
    pub(super) fn rates(&self, kind: Kind, window_ms: u64) -> HashMap<&Key, Rates> {
        let window_ms = window_ms.clamp(WINDOW_MS_MIN, WINDOW_MS_MAX);
        let from_ms = self.end_ms.saturating_sub(window_ms);
        let mut rates: HashMap<&Key, Rates> = HashMap::default();
        for frame in &self.frames {
            let part = if frame.start_ms >= from_ms {
                1.0
            } else if frame.end_ms > from_ms {
                (frame.end_ms - from_ms) as f64 / (frame.end_ms - frame.start_ms) as f64
            } else {
                continue;
            };
            let factor = part * 1e3 / window_ms as f64;
            for (key, counts) in frame.rows.iter().filter(|(key, _)| key.kind() == kind) {
                *rates.entry(key).or_default() += counts.as_rates() * factor;
            }
        }
        rates
    }

    fn frame(&self, start_ms: u64, end_ms: u64, rows: Rows) -> Frame {
        let rows = key::keep_largest(rows, self.frame_bytes_max);
        let bytes = rows.iter().map(|(key, _)| key.bytes()).sum();
        Frame { start_ms, end_ms, rows: rows.into(), bytes }
    }
}

fn frame_length_ms(age_ms: u64) -> u64 {
    let fitting = FRAME_LENGTHS_MS.into_iter().find(|(from_ms, _)| age_ms >= *from_ms);
    fitting.expect("invariant: the last length is for any age").1
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::{PartitionIndex, TopicName};

    fn partition(index: i32) -> Key {
        Key::Partition(TopicName::new("t").expect("valid"), PartitionIndex(index))
    }

    fn written(bytes_in: u64) -> Counts {
        Counts { bytes_in, requests: 1, ..Counts::default() }
    }

    fn bytes_in(history: &History, key: &Key, window_ms: u64) -> Option<u64> {
        let rates = history.rates(Kind::Partitions, window_ms);
        rates.get(key).map(|rates| rates.bytes_in.round() as u64)
    }

    #[test]
    fn a_flood_shows_in_each_window_that_reaches_it_until_it_is_too_old() {
        let mut history = History::new(1 << 20);
        for second in 1..=1_300 {
            let mut rows = Rows::from_iter([(partition(0), written(100))]);
            if (301..=305).contains(&second) {
                rows.insert(partition(1), written(180_000));
            }
            history.push(second * 1_000, rows);
            assert!(history.frames.len() <= FRAMES_MAX);
            let flood = |window_ms| bytes_in(&history, &partition(1), window_ms);
            match second {
                305 => assert_eq!(flood(3_000), Some(180_000)),
                365 => assert_eq!([flood(30_000), flood(90_000)], [None, Some(10_000)]),
                1_100 => assert_eq!([flood(600_000), flood(u64::MAX)], [None, Some(1_000)]),
                1_300 => assert_eq!(flood(u64::MAX), None),
                _ => {}
            }
        }
        for window_ms in [0, 2_500, 47_000, 333_000, WINDOW_MS_MAX] {
            assert_eq!(bytes_in(&history, &partition(0), window_ms), Some(100), "{window_ms}");
        }
        history.push(1_300_000 + WINDOW_MS_MAX, Rows::default());
        assert_eq!(history.bytes(), 0);
    }

    #[test]
    fn many_rows_and_many_queries_leave_the_largest_and_exact_totals() {
        const BYTES_MAX: usize = 200_000;
        let mut history = History::new(BYTES_MAX);
        for step in 1..=600 {
            let mut rows = Rows::from_iter((0..200).map(|index| (partition(index), written(1))));
            rows.insert(partition(200), written(50));
            rows.insert(partition(201), Counts::error());
            history.push(step * 250, rows);
            assert!(history.bytes() <= BYTES_MAX && history.frames.len() <= FRAMES_MAX);
        }
        assert_eq!(bytes_in(&history, &partition(200), 150_000), Some(200));
        let rates = history.rates(Kind::Partitions, 150_000);
        assert_eq!(rates[&partition(201)].errors.round(), 4.0);
        assert_eq!(rates.values().map(|rates| rates.bytes_in).sum::<f64>().round(), 1_000.0);
    }
}
