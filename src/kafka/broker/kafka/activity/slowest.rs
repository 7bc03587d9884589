//! The slowest requests of the last hour.
//!
//! Requests compete only with those that ended in the same interval, and whose longest stage is the
//! same. So an old spike hides no later one, and a throttled client hides no slow follower.

use super::key;
use super::stages::{Replica, Stages};
use purlin_admin_api::load::ClientKey;
use purlin_admin_api::slow::{Stage, WINDOW_MS_MAX};
use purlin_base::protocol::{ApiKey, ErrorCode};
use purlin_base::types::PartitionId;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A faster request is never kept.
pub(super) const SLOW_MS_MIN: u64 = 20;
const INTERVAL_MS: u64 = 10_000;
/// The requests that are kept in one interval, for each stage that can be the longest.
const KEPT_PER_STAGE: usize = 5;
/// A request is logged from this time on, not counting its throttle.
const LOGGED_MS_MIN: u64 = 250;
/// The shortest time between two lines of the log.
const LOG_INTERVAL_MS: u64 = 10_000;

/// One slow request.
#[derive(Debug, Clone)]
pub(super) struct Slow {
    pub(super) received_ms: u64,
    pub(super) ended_ms: u64,
    pub(super) api: ApiKey,
    pub(super) client: Arc<ClientKey>,
    pub(super) partition: Option<PartitionId>,
    pub(super) stages: Stages,
    pub(super) waited_for: Option<Replica>,
    pub(super) error: Option<ErrorCode>,
}

impl Slow {
    fn bytes(&self) -> usize {
        size_of::<Self>() + key::client_key_bytes(&self.client)
    }
}

/// For each stage, the time that a request must exceed to be kept in the current interval. On an
/// overloaded node every request is slow, and this keeps most of them from the lock of [`Slowest`].
///
/// The upper half of a value is the interval's number, and the lower half the milliseconds.
#[derive(Debug, Default)]
pub(super) struct Floors([AtomicU64; Stage::ALL.len()]);

impl Floors {
    pub(super) fn admits(&self, stages: &Stages, now_ms: u64) -> bool {
        Self::pack(stages.total(), now_ms) > self.0[stages.longest() as usize].load(Relaxed)
    }

    pub(super) fn raise(&self, stage: Stage, floor: Duration, now_ms: u64) {
        self.0[stage as usize].fetch_max(Self::pack(floor, now_ms), Relaxed);
    }

    fn pack(time: Duration, now_ms: u64) -> u64 {
        ((now_ms / INTERVAL_MS) << 32) | time.as_millis().min(u32::MAX.into()) as u64
    }
}

#[derive(Debug)]
pub(super) struct Slowest {
    /// The oldest comes first. None is empty.
    intervals: VecDeque<Interval>,
    bytes: usize,
    bytes_max: usize,
    /// The slowest request since the last line of the log, if any is slow enough for one.
    unlogged: Option<Slow>,
    next_line_ms: u64,
}

#[derive(Debug)]
struct Interval {
    number: u64,
    /// The slowest comes first.
    requests: Vec<Slow>,
}

impl Slowest {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { intervals: VecDeque::new(), bytes: 0, bytes_max, unlogged: None, next_line_ms: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Slow> {
        self.intervals.iter().flat_map(|interval| &interval.requests)
    }

    /// Offers a request. Returns the time that the next with the same longest stage must exceed.
    pub(super) fn add(&mut self, request: Slow) -> Duration {
        let unthrottled = |slow: &Slow| slow.stages.total() - slow.stages.get(Stage::Throttle);
        let to_beat =
            self.unlogged.as_ref().map_or(Duration::from_millis(LOGGED_MS_MIN), unthrottled);
        if unthrottled(&request) >= to_beat {
            self.unlogged = Some(request.clone());
        }
        let number = request.ended_ms / INTERVAL_MS;
        if self.intervals.back().is_none_or(|last| last.number < number) {
            self.intervals.push_back(Interval { number, requests: Vec::new() });
        }
        let requests = &mut self.intervals.back_mut().expect("invariant: just added").requests;
        let stage = request.stages.longest();
        let place = requests.partition_point(|kept| kept.stages.total() >= request.stages.total());
        self.bytes += request.bytes();
        requests.reserve_exact(1);
        requests.insert(place, request);
        let mut rivals = (0..requests.len()).filter(|at| requests[*at].stages.longest() == stage);
        let floor = rivals.nth(KEPT_PER_STAGE - 1).map(|last| requests[last].stages.total());
        if let Some(surplus) = rivals.next() {
            self.bytes -= requests.remove(surplus).bytes();
        }
        while self.bytes > self.bytes_max {
            self.thin_out();
        }
        floor.unwrap_or_default()
    }

    /// Forgets what is too old. Returns a request if it is time to log one.
    pub(super) fn tick(&mut self, now_ms: u64) -> Option<Slow> {
        while self
            .intervals
            .front()
            .is_some_and(|oldest| (oldest.number + 1) * INTERVAL_MS + WINDOW_MS_MAX <= now_ms)
        {
            self.drop_oldest();
        }
        let due = self.unlogged.take_if(|_| now_ms >= self.next_line_ms)?;
        self.next_line_ms = now_ms + LOG_INTERVAL_MS;
        Some(due)
    }

    /// Forgets one request. Each interval keeps its slowest for as long as possible.
    fn thin_out(&mut self) {
        let Some(oldest) = self.intervals.iter_mut().find(|interval| interval.requests.len() > 1)
        else {
            return self.drop_oldest();
        };
        self.bytes -= oldest.requests.pop().map_or(0, |fastest| fastest.bytes());
        oldest.requests.shrink_to_fit();
    }

    fn drop_oldest(&mut self) {
        let requests = self.intervals.pop_front().into_iter().flat_map(|oldest| oldest.requests);
        self.bytes -= requests.map(|request| request.bytes()).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow(ended_ms: u64, stage: Stage, time_ms: u64) -> Slow {
        let mut stages = Stages::default();
        stages.add(stage, Duration::from_millis(time_ms));
        let client = ClientKey { client_id: None, user: "u".to_owned(), host: "h".to_owned() };
        Slow {
            received_ms: ended_ms.saturating_sub(time_ms),
            ended_ms,
            api: ApiKey::Produce,
            client: Arc::new(client),
            partition: None,
            stages,
            waited_for: None,
            error: None,
        }
    }

    fn time_ms(request: &Slow) -> u128 {
        request.stages.total().as_millis()
    }

    #[test]
    fn neither_an_old_spike_nor_another_cause_hides_a_request() {
        let mut slowest = Slowest::new(1 << 20);
        let floors = Floors::default();
        let mut admitted = 0;
        let spike = (0..1_000).map(|number| slow(number, Stage::Throttle, 9_000 - number));
        let others = [slow(2_000, Stage::Followers, 600), slow(INTERVAL_MS, Stage::Throttle, 30)];
        for request in spike.chain(others) {
            let Slow { stages, ended_ms, .. } = request;
            if floors.admits(&stages, ended_ms) {
                floors.raise(stages.longest(), slowest.add(request), ended_ms);
                admitted += 1;
            }
        }
        assert_eq!(admitted, KEPT_PER_STAGE + 2);
        slowest.add(slow(INTERVAL_MS, Stage::Throttle, 40));
        let kept = Vec::from_iter(slowest.requests().map(time_ms));
        assert_eq!(kept, [9_000, 8_999, 8_998, 8_997, 8_996, 600, 40, 30]);
        slowest.tick(INTERVAL_MS + WINDOW_MS_MAX);
        assert_eq!(slowest.requests().count(), 2);
        slowest.tick(2 * INTERVAL_MS + WINDOW_MS_MAX);
        assert_eq!(slowest.bytes(), 0);
    }

    #[test]
    fn a_full_list_keeps_the_slowest_of_each_interval() {
        let bytes_max = 12 * slow(0, Stage::Sync, 1).bytes();
        let mut slowest = Slowest::new(bytes_max);
        for interval in 0..10 {
            for time_ms in 100..=110 {
                slowest.add(slow(interval * INTERVAL_MS, Stage::Sync, time_ms));
                assert!(slowest.bytes() <= bytes_max);
            }
        }
        assert_eq!(slowest.requests().filter(|request| time_ms(request) == 110).count(), 10);
    }

    #[test]
    fn the_log_gets_the_slowest_request_of_each_period_but_no_throttled_one() {
        let mut slowest = Slowest::new(1 << 20);
        let mut line = |now_ms, requests: &[(Stage, u64)]| {
            for &(stage, time_ms) in requests {
                slowest.add(slow(now_ms, stage, time_ms));
            }
            slowest.tick(now_ms).as_ref().map(time_ms)
        };
        assert_eq!(line(0, &[(Stage::Throttle, 5_000), (Stage::Sync, 249)]), None);
        assert_eq!(line(1_000, &[(Stage::Sync, 300)]), Some(300));
        assert_eq!(line(2_000, &[(Stage::Sync, 700), (Stage::Send, 400)]), None);
        assert_eq!(line(11_000, &[]), Some(700));
        assert_eq!(line(30_000, &[]), None);
    }
}
