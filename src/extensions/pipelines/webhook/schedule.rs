//! Decides which request the webhook sink makes next. Times are inputs, counted from any fixed
//! moment.
//!
//! The *window* holds the records that were read and are not yet committed. A *slot* is one of the
//! `concurrency` requests that may be in flight. The setting `attempts` limits the failed requests
//! of a record.
//!
//! A response does not tell a failing record from a failing receiver, so both back off. A failed
//! record waits for its retry without taking a slot. The slot that it used stays empty for a while
//! too, which is a *pause*, but each success ends one pause. So a receiver that accepts other
//! records keeps its slots, and one that is down gets few requests.
//!
//! Invariants:
//! - Requests and pauses together take at most `concurrency` slots.
//! - Retries and their pauses take at most half of the slots, or, if there is only one slot and
//!   untried records wait for it, half of its time.
//! - While nothing succeeds, a pause is at least as long as its record's wait. A record that uses
//!   up its `attempts` thus keeps a slot empty for the sum of its waits, so an outage exhausts
//!   records only slowly, however large the backlog is.

use super::Window;
use crate::limits::connect as limits;
use purlin_base::env::backoff::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For this long after a success, a request that the receiver refuses because of its rate limit
/// does not count against `attempts`. Many rate limits are per minute.
const THROTTLE_GRACE: Duration = Duration::from_secs(60);

/// Whether a request is a record's first, or a retry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Retry,
    First,
}

/// A record whose requests have all failed.
pub(crate) struct FailingRecord {
    /// The number of the record's failed requests.
    pub(crate) failures: u64,
    /// The failures that count against `attempts`.
    counted: u64,
    /// The cause of the last failure.
    pub(crate) cause: String,
    /// When the back-off ends, so that the record may be retried.
    due: Duration,
}

/// The state of requests, retries and pauses. Records are identified by their numbers in the
/// window.
#[derive(Default)]
pub(crate) struct Schedule {
    concurrency: usize,
    /// When each request began.
    in_flight: BTreeMap<u64, Duration>,
    retries_in_flight: usize,
    /// The kind of request that caused each pause, and its end.
    pauses: Vec<(Kind, Duration)>,
    /// The records that have failed and are still being retried.
    failing: BTreeMap<u64, FailingRecord>,
    /// The records that wait for a retry, ordered by the end of their back-off.
    waiting: BTreeSet<(Duration, u64)>,
    /// The records whose back-off is over, ordered by when it ended. `due_by_failures` has the same
    /// records, ordered by their number of failures.
    due_by_time: BTreeSet<(Duration, u64)>,
    due_by_failures: BTreeSet<(u64, u64)>,
    last_success: Option<Duration>,
    /// Failed requests since the last success.
    consecutive_failures: u64,
    /// How many of those failures were a record's first.
    consecutive_first_failures: u64,
    /// With a `concurrency` of 1, untried records go before retries until this time.
    retries_yield_until: Duration,
    /// The number of retries so far, by which `start_retry` alternates between its two orders.
    retries_begun: u64,
    /// How many untried records were picked from across the window, while the oldest kept failing.
    samples_begun: u64,
}

impl Schedule {
    pub(crate) fn new(concurrency: usize) -> Self {
        Self { concurrency, ..Self::default() }
    }

    /// Gives a slot to a record, if one may be sent.
    pub(crate) fn start(&mut self, window: &mut Window, now: Duration) -> Option<u64> {
        self.advance(now);
        if self.in_flight.len() + self.pauses.len() >= self.concurrency {
            return None;
        }
        let number = if now < self.retries_yield_until {
            self.start_untried(window).or_else(|| self.start_retry())
        } else {
            self.start_retry().or_else(|| self.start_untried(window))
        }?;
        self.in_flight.insert(number, now);
        Some(number)
    }

    /// Ends the pauses and back-offs that are over at `now`.
    fn advance(&mut self, now: Duration) {
        self.pauses.retain(|(_, end)| *end > now);
        while let Some(&(due, number)) = self.waiting.first().filter(|(due, _)| *due <= now) {
            self.waiting.pop_first();
            self.due_by_time.insert((due, number));
            self.due_by_failures.insert((self.failing[&number].failures, number));
        }
    }

    /// Starts the oldest untried record. If first requests keep failing, it also samples the rest
    /// of the window, to find good records behind a long run of failing ones.
    fn start_untried(&mut self, window: &mut Window) -> Option<u64> {
        if self.consecutive_first_failures < self.concurrency as u64 {
            return window.start();
        }
        let number = window.start_at(match self.samples_begun % 3 {
            0 => 100,
            // The value is a percentage of the window. Steps of 61%, near the golden ratio, spread
            // the samples evenly.
            1 => (self.samples_begun / 3 + 1) * 61 % 100,
            _ => 0,
        })?;
        self.samples_begun += 1;
        Some(number)
    }

    /// Starts a retry. It alternates between the record that has been due longest and the one with
    /// the fewest failures, so that no record starves, and one that has failed once does not queue
    /// behind all that always fail.
    fn start_retry(&mut self) -> Option<u64> {
        let (&(_, longest_due), &(_, least_failed)) =
            self.due_by_time.first().zip(self.due_by_failures.first())?;
        let paused = self.pauses.iter().filter(|(kind, _)| *kind == Kind::Retry).count();
        if self.retries_in_flight + paused >= (self.concurrency / 2).max(1) {
            return None;
        }
        let number = if self.retries_begun.is_multiple_of(2) { longest_due } else { least_failed };
        let failing = &self.failing[&number];
        self.due_by_time.remove(&(failing.due, number));
        self.due_by_failures.remove(&(failing.failures, number));
        self.retries_begun += 1;
        self.retries_in_flight += 1;
        Some(number)
    }

    /// Records that the receiver has accepted a record.
    pub(crate) fn succeeded(&mut self, number: u64, now: Duration) {
        self.remove(number);
        self.last_success = Some(now);
        (self.consecutive_failures, self.consecutive_first_failures) = (0, 0);
        // A success ends only one pause, because ending all would flood a receiver that accepts
        // only a trickle.
        if let Some(index) = (0..self.pauses.len()).max_by_key(|index| self.pauses[*index]) {
            self.pauses.swap_remove(index);
        }
    }

    /// Plans the retry of a failed request. Returns how many `attempts` its record has used.
    pub(crate) fn failed(
        &mut self,
        number: u64,
        cause: String,
        retry_after: Duration,
        is_throttled: bool,
        now: Duration,
    ) -> u64 {
        let began = self.in_flight[&number];
        let is_uncounted =
            is_throttled && self.last_success.is_some_and(|at| now < at + THROTTLE_GRACE);
        let before = self.failing.get(&number);
        let failures = before.map_or(0, |failing| failing.failures) + 1;
        let counted = before.map_or(0, |failing| failing.counted) + u64::from(!is_uncounted);
        self.remove(number);
        let due = now + backoff(failures).max(retry_after);
        self.failing.insert(number, FailingRecord { failures, counted, cause, due });
        self.waiting.insert((due, number));

        self.consecutive_failures += 1;
        self.consecutive_first_failures += u64::from(failures == 1);
        // The length of the pause after a record's first request depends only on how many first
        // requests have failed, and not on failed retries. On a quiet topic, one bad record's
        // retries can fail many times in a row although the receiver works, and they should not
        // lengthen the pause after a new record.
        let (kind, consecutive_failures) = match failures {
            1 => (Kind::First, self.consecutive_first_failures),
            _ => (Kind::Retry, self.consecutive_failures),
        };
        let rounds = consecutive_failures.div_ceil(self.concurrency as u64);
        let end = now + backoff(rounds.max(failures.min(consecutive_failures))).max(retry_after);
        self.pauses.push((kind, end));
        if self.concurrency == 1 && kind == Kind::Retry {
            self.retries_yield_until = end + end.saturating_sub(began);
        }
        counted
    }

    /// Forgets a record that is in flight, or has just failed.
    pub(crate) fn remove(&mut self, number: u64) {
        let was_in_flight = self.in_flight.remove(&number).is_some();
        if let Some(failing) = self.failing.remove(&number) {
            self.retries_in_flight -= usize::from(was_in_flight);
            self.waiting.remove(&(failing.due, number));
        }
    }

    /// When the next pause or back-off ends.
    pub(crate) fn next_wake(&self) -> Option<Duration> {
        let ends = self.pauses.iter().map(|(_, end)| *end);
        ends.chain(self.waiting.first().map(|(due, _)| *due)).min()
    }

    /// Whether some record's first request is in flight.
    pub(crate) fn has_first_requests(&self) -> bool {
        self.in_flight.len() > self.retries_in_flight
    }

    /// The records that are being retried, oldest first.
    pub(crate) fn failing(&self) -> &BTreeMap<u64, FailingRecord> {
        &self.failing
    }
}

fn backoff(failures: u64) -> Duration {
    let failures = u32::try_from(failures).unwrap_or(u32::MAX);
    Backoff::between(limits::BACKOFF_MS_MIN, limits::BACKOFF_MS_MAX).after(failures)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::Origin;
    use crate::record::Record;
    use purlin_base::env::rng::Seeded;

    /// A request's milliseconds, and the `Retry-After` of a failure in milliseconds.
    type Response = (u64, Option<u64>);
    const OK: Response = (10, None);
    const ERROR: Response = (10, Some(0));
    const HANG: Response = (30_000, Some(0));

    /// A pipeline in simulated time, which checks each request.
    #[derive(Default)]
    struct Run {
        schedule: Schedule,
        window: Window,
        attempts: Option<u64>,
        is_throttled: bool,
        now: Duration,
        responses: BTreeSet<(Duration, u64, Option<u64>)>,
        keys: Vec<u64>,
        unfinished: BTreeSet<(u64, u64)>,
        not_before: BTreeMap<u64, Duration>,
        failures: u64,
        delivered: u64,
        dead: u64,
    }

    impl Run {
        fn new(concurrency: u64, keys: std::ops::Range<u64>) -> Self {
            let mut run = Self { schedule: Schedule::new(concurrency as usize), ..Self::default() };
            keys.for_each(|key| run.push(key));
            run
        }

        fn push(&mut self, key: u64) {
            let offset = self.keys.len() as i64;
            let origin = Origin::Topic { topic: "t".into(), partition: 0, offset };
            self.window.push(Record::new(Some(key.to_string().into()), None, origin));
            self.unfinished.insert((key, self.keys.len() as u64));
            self.keys.push(key);
        }

        /// `respond` gets a request's key.
        fn pass(&mut self, ms: u64, respond: &mut dyn FnMut(u64) -> Response) {
            let end = self.now + Duration::from_millis(ms);
            while self.now < end {
                while let Some(number) = self.schedule.start(&mut self.window, self.now) {
                    let key = self.keys[number as usize];
                    assert_eq!(self.unfinished.range((key, 0)..).next(), Some(&(key, number)));
                    assert!(self.not_before.insert(number, Duration::MAX) <= Some(self.now));
                    let (ms, failure) = respond(key);
                    self.responses.insert((self.now + Duration::from_millis(ms), number, failure));
                    assert!(self.responses.len() <= self.schedule.concurrency);
                }
                let wake = self.schedule.next_wake().unwrap_or(end).min(end);
                assert!(wake > self.now, "the pipeline would spin");
                self.now = wake;
                if let Some(&(at, number, failure)) = self.responses.first()
                    && at <= wake
                {
                    self.responses.pop_first();
                    self.now = at;
                    self.settle(number, failure.map(Duration::from_millis));
                }
            }
        }

        fn settle(&mut self, number: u64, failure: Option<Duration>) {
            if let Some(wait) = failure {
                self.failures += 1;
                let made =
                    self.schedule.failed(number, String::new(), wait, self.is_throttled, self.now);
                if self.attempts != Some(made) {
                    self.not_before.insert(number, self.now + wait.max(backoff(made.max(1))));
                    return;
                }
                self.schedule.remove(number);
                self.dead += 1;
            } else {
                self.schedule.succeeded(number, self.now);
                self.delivered += 1;
            }
            self.window.finish(number);
            self.unfinished.remove(&(self.keys[number as usize], number));
        }
    }

    #[test]
    fn good_keys_pass_any_mix_of_failing_ones_and_all_arrive_in_the_end() {
        for seed in 0..30 {
            let mut rng = Seeded::new(seed);
            let mut run = Run::new([1, 2, 3, 16, 64][seed as usize % 5], 0..0);
            let bad = rng.below(40);
            (0..300).for_each(|_| run.push(rng.below(60)));
            run.pass(3_600_000, &mut |key| match key {
                _ if key < bad => [ERROR, HANG, (5, Some(20_000))][key as usize % 3],
                _ => (1 + rng.below(50), rng.chance(2).then_some(0)),
            });
            assert!(run.unfinished.iter().all(|(key, _)| *key < bad), "seed {seed}");
            run.pass(60_000, &mut |_| OK);
            assert!(run.delivered == 300 && run.schedule.failing().is_empty(), "seed {seed}");
        }
    }

    #[test]
    fn an_outage_costs_no_more_than_retrying_one_record_in_each_slot() {
        for seed in 0..40 {
            let mut rng = Seeded::new(seed);
            let slots = [1, 2, 5, 16][rng.below(4) as usize];
            let request_ms = [10, 300, 30_000][rng.below(3) as usize];
            let wait_ms = [0, 0, 1_000, 120_000][rng.below(4) as usize];
            let mut run = Run::new(slots, 0..1_000);
            run.attempts = rng.chance(60).then(|| 1 + rng.below(12));
            let mut at = Duration::ZERO;
            let mut requests = 0;
            let attempts = run.attempts.unwrap_or(u64::MAX);
            for ms in [1_000, 10_000, 60_000, 600_000] {
                run.pass(ms, &mut |_| (request_ms, Some(wait_ms)));
                while at <= run.now {
                    requests += 1;
                    at += Duration::from_millis(request_ms);
                    if let failures @ 1.. = requests % attempts {
                        at += backoff(failures).max(Duration::from_millis(wait_ms));
                    }
                }
                // First requests and retries each take some rounds to reach the longest pause.
                assert!(run.failures <= slots * (requests + 7), "seed {seed}");
                assert!(run.dead <= slots * (requests / attempts), "seed {seed}");
            }
            run.pass(request_ms + wait_ms + 21_000, &mut |_| OK);
            assert_eq!(run.delivered + run.dead, 1_000, "seed {seed}");
        }
    }

    #[test]
    fn stuck_records_leave_half_of_the_slots_to_new_ones() {
        for (stuck, failure) in [(16, ERROR), (16, HANG), (300, ERROR), (300, HANG)] {
            let mut run = Run::new(16, 0..stuck);
            let mut respond = |key| if key < stuck { failure } else { OK };
            run.pass(3_600_000, &mut respond);
            (1_000..1_800).for_each(|key| run.push(key));
            run.pass(1_001, &mut respond);
            assert_eq!(run.delivered, 800);
            // A record that fails once does not wait for a retry of all the others.
            run.push(2_000);
            run.pass(1, &mut |_| ERROR);
            run.pass(41_000, &mut respond);
            assert_eq!(run.delivered, 801);
        }
    }

    #[test]
    fn good_records_are_found_behind_a_long_run_of_failing_ones() {
        for good in [1_900..2_000, 800..1_200] {
            let mut run = Run::new(16, 0..2_000);
            run.pass(120_000, &mut |key| if good.contains(&key) { OK } else { ERROR });
            assert_eq!(run.delivered, good.end - good.start);
        }
    }

    #[test]
    fn a_rate_limit_gets_one_more_request_for_each_that_it_accepts() {
        let mut run = Run::new(16, 0..2_000);
        (run.attempts, run.is_throttled) = (Some(2), true);
        for _ in 0..600 {
            let mut token = Some(OK);
            run.pass(100, &mut |_| token.take().unwrap_or((10, Some(1_000))));
        }
        assert!(run.delivered >= 60 && run.failures <= run.delivered + 16 * 60);
        assert_eq!(run.dead, 0);
        run.pass(3_600_000, &mut |_| ERROR);
        assert!(run.dead > 0, "a limit that lets nothing pass is an outage");
    }
}
