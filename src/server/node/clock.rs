//! The node's wall clock, checked against those of the other nodes.
//!
//! A reading is kept as the other node's time when this node's monotonic clock was zero, its
//! *origin*. A jump of the own wall clock therefore shows at once, without another call.
//!
//! Invariant: nothing expires by a clock that disagrees with most readings, or has none.

use super::broker::Broker;
use crate::env::clock::Clock;
use crate::env::shutdown::Shutdown;
use crate::limits::CLOCK_DIFFERENCE_MS_MAX;
use crate::limits::audit::{
    CLOCK_ALONE_MS, CLOCK_CALL_MS, CLOCK_CHECK_MS, CLOCK_READING_MS_MAX, CLOCK_REFRESH_MS,
};
use crate::metadata::Image;
use crate::rpc::Pool;
use crate::types::mutant::Planted;
use crate::types::version::Feature;
use crate::types::{NodeId, TimestampMs};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The result of comparing the own clock with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It agrees with at least half of them, or there are none.
    Trusted,
    /// None has been read yet.
    Pending,
    /// None could be read for a long time.
    Unverified,
    /// It disagrees with most. `ahead_ms` is the difference from their median.
    Wrong { ahead_ms: i64 },
}

/// A clock that knows whether the other nodes agree with it.
#[derive(Debug)]
pub(super) struct CheckedClock {
    own: Arc<dyn Clock>,
    readings: Mutex<Readings>,
    /// [`Readings::agreed_origin`], or `i64::MIN`. Appends read it, and must not take a lock.
    agreed_origin_ms: AtomicI64,
}

/// Times named `at` are on the monotonic clock.
#[derive(Debug, Default)]
struct Readings {
    by_node: BTreeMap<NodeId, Reading>,
    /// `None` until the metadata has been seen.
    others: Option<Others>,
    /// Since when there are other nodes but no readings.
    empty_at_ms: Option<i64>,
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    origin_ms: i64,
    taken_at_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Others {
    None,
    AllFenced,
    Alive,
}

fn agree(a_ms: i64, b_ms: i64) -> bool {
    a_ms.abs_diff(b_ms) <= CLOCK_DIFFERENCE_MS_MAX.unsigned_abs()
}

impl Readings {
    fn median(&self) -> Option<i64> {
        let mut origins: Vec<i64> = self.by_node.values().map(|one| one.origin_ms).collect();
        origins.sort_unstable();
        origins.get(origins.len() / 2).copied()
    }

    fn agreeing_with(&self, origin_ms: i64) -> usize {
        self.by_node.values().filter(|one| agree(one.origin_ms, origin_ms)).count()
    }

    /// The origin of most nodes of the cluster, not counting on this one.
    fn agreed_origin(&self) -> Option<i64> {
        self.median().filter(|median| 2 * self.agreeing_with(*median) > self.by_node.len() + 1)
    }

    fn verdict(&self, own_origin_ms: i64, at_ms: i64) -> Verdict {
        if let Some(median) = self.median() {
            return match 2 * self.agreeing_with(own_origin_ms) >= self.by_node.len() {
                true => Verdict::Trusted,
                false => Verdict::Wrong { ahead_ms: own_origin_ms.saturating_sub(median) },
            };
        }
        let is_overdue = self.empty_at_ms.is_some_and(|since| at_ms - since >= CLOCK_ALONE_MS);
        match self.others {
            Some(Others::None) => Verdict::Trusted,
            Some(Others::AllFenced) if is_overdue => Verdict::Trusted,
            Some(Others::Alive) if is_overdue => Verdict::Unverified,
            _ => Verdict::Pending,
        }
    }
}

impl CheckedClock {
    /// It is not trusted before the first call of [`Self::due`].
    pub(super) fn new(own: Arc<dyn Clock>) -> Self {
        Self { own, readings: Mutex::default(), agreed_origin_ms: AtomicI64::new(i64::MIN) }
    }

    /// The machine's time, which is what other nodes compare with.
    pub(super) fn own_time(&self) -> TimestampMs {
        self.own.now()
    }

    pub(super) fn verdict(&self) -> Verdict {
        let readings = self.readings();
        let at_ms = self.own.monotonic_ms();
        readings.verdict(self.own.now().0.saturating_sub(at_ms), at_ms)
    }

    /// Follows the cluster's membership, and returns the nodes whose clocks should be read now.
    pub(super) fn due(&self, image: &Image, node: NodeId) -> Vec<NodeId> {
        let is_enabled = image.state().metadata_version().supports(Feature::ReplicaAudit);
        let ids = image.brokers().map(|broker| broker.id);
        let mut others: Vec<NodeId> = ids.filter(|id| is_enabled && *id != node).collect();
        let (at_ms, is_trusted) = (self.own.monotonic_ms(), self.verdict() == Verdict::Trusted);
        let age_ms = |reading: &Reading| at_ms - reading.taken_at_ms;

        let mut readings = self.readings();
        readings
            .by_node
            .retain(|id, one| others.contains(id) && age_ms(one) < CLOCK_READING_MS_MAX);
        readings.others = Some(match others.iter().any(|id| image.is_alive(*id)) {
            true => Others::Alive,
            false if others.is_empty() => Others::None,
            false => Others::AllFenced,
        });
        let is_waiting = readings.by_node.is_empty() && !others.is_empty();
        readings.empty_at_ms = is_waiting.then_some(readings.empty_at_ms.unwrap_or(at_ms));
        self.note_agreement(&readings);
        let is_fresh = |one: &Reading| is_trusted && age_ms(one) < CLOCK_REFRESH_MS;
        others.retain(|id| !readings.by_node.get(id).is_some_and(is_fresh));
        others
    }

    /// Records another node's time, which was requested at `asked_at_ms` on the monotonic clock.
    pub(super) fn record(&self, node: NodeId, time: TimestampMs, asked_at_ms: i64) {
        let taken_at_ms = self.own.monotonic_ms();
        // After a pause of this process, the response says little about the present.
        if taken_at_ms.abs_diff(asked_at_ms) > CLOCK_CALL_MS {
            return;
        }
        let origin_ms = time.0.saturating_sub(asked_at_ms.midpoint(taken_at_ms));
        let mut readings = self.readings();
        readings.by_node.insert(node, Reading { origin_ms, taken_at_ms });
        self.note_agreement(&readings);
    }

    fn note_agreement(&self, readings: &Readings) {
        let origin_ms = readings.agreed_origin().unwrap_or(i64::MIN);
        self.agreed_origin_ms.store(origin_ms, Ordering::Relaxed);
    }

    fn readings(&self) -> MutexGuard<'_, Readings> {
        self.readings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clock for CheckedClock {
    /// A node that is behind uses the others' time. What it stamped with its own would look old
    /// to the next leader, which would delete it. A stamp that is ahead only keeps data longer.
    fn now(&self) -> TimestampMs {
        let own = self.own.now();
        let origin_ms = self.agreed_origin_ms.load(Ordering::Relaxed);
        let agreed_ms = origin_ms.saturating_add(self.own.monotonic_ms());
        let is_behind = own.0 < agreed_ms && !agree(own.0, agreed_ms);
        if is_behind && !Planted::WrongClockExpires.is_active() {
            return TimestampMs(agreed_ms);
        }
        own
    }

    fn monotonic_ms(&self) -> i64 {
        self.own.monotonic_ms()
    }

    fn is_trusted(&self) -> bool {
        self.verdict() == Verdict::Trusted || Planted::WrongClockExpires.is_active()
    }
}

/// Reads the other nodes' clocks until the shutdown.
pub(super) async fn compare(
    clock: Arc<CheckedClock>,
    broker: Arc<Broker>,
    pool: Pool,
    mut shutdown: Shutdown,
) {
    let comparing = async {
        // Until then, the metadata may lack nodes or the current version.
        broker.unfenced().await;
        let mut was_wrong = false;
        loop {
            let image = broker.metadata.image();
            let due = clock.due(&image, pool.own().node_id);
            join_all(due.into_iter().map(|node| read(&clock, &image, &pool, node))).await;
            match (clock.verdict(), was_wrong) {
                (Verdict::Wrong { ahead_ms }, false) => {
                    was_wrong = true;
                    purlin_base::warn!(
                        ahead_ms,
                        "the clock disagrees with most nodes; expiry stops"
                    );
                }
                (Verdict::Trusted, true) => {
                    was_wrong = false;
                    purlin_base::info!("the clock agrees with the other nodes; expiry resumes");
                }
                _ => {}
            }
            tokio::time::sleep(Duration::from_millis(CLOCK_CHECK_MS)).await;
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = comparing => {}
    }
}

async fn read(clock: &CheckedClock, image: &Image, pool: &Pool, node: NodeId) {
    let Some(peer) = image.broker(node).map(|peer| pool.control(node, &peer.rpc)) else { return };
    let asked_at_ms = clock.monotonic_ms();
    match peer.clock(Duration::from_millis(CLOCK_CALL_MS)).await {
        Ok(time) => clock.record(node, time, asked_at_ms),
        Err(error) => purlin_base::debug!(%node, %error, "cannot read a node's clock"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::clock::ManualClock;

    const NOW_MS: i64 = 1_700_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// A clock that has read others which are ahead of it by so much.
    fn among(ahead_ms: &[i64]) -> (ManualClock, CheckedClock) {
        let own = ManualClock::at(TimestampMs(NOW_MS));
        let clock = CheckedClock::new(Arc::new(own.clone()));
        for (node, ahead_ms) in (2..).zip(ahead_ms) {
            clock.record(NodeId(node), TimestampMs(NOW_MS + ahead_ms), 0);
        }
        (own, clock)
    }

    #[test]
    fn a_clock_is_wrong_only_if_most_others_disagree() {
        let cases: [(&[i64], bool); 6] = [
            (&[], false),
            (&[DAY_MS], false),
            (&[900, DAY_MS], true),
            (&[-DAY_MS, -DAY_MS], false),
            (&[0, DAY_MS, DAY_MS], false),
            (&[0, 0, -DAY_MS], true),
        ];
        for (others, is_trusted) in cases {
            assert_eq!(among(others).1.is_trusted(), is_trusted, "{others:?}");
        }
    }

    #[test]
    fn a_jump_suspends_expiry_before_the_next_reading() {
        let (own, clock) = among(&[0, 0]);
        own.advance(60_000);
        assert!(clock.is_trusted());
        own.jump(DAY_MS);
        assert_eq!(clock.verdict(), Verdict::Wrong { ahead_ms: DAY_MS });
        assert!(!clock.is_trusted() && Planted::WrongClockExpires.with(|| clock.is_trusted()));
        own.jump(-DAY_MS);
        assert!(clock.is_trusted());
    }

    #[test]
    fn a_clock_that_is_behind_a_majority_stamps_with_their_time() {
        assert_eq!(among(&[DAY_MS, DAY_MS]).1.now().0, NOW_MS + DAY_MS);
        for others in [&[DAY_MS][..], &[0, DAY_MS], &[-DAY_MS, -DAY_MS], &[900, 900]] {
            assert_eq!(among(others).1.now().0, NOW_MS, "{others:?}");
        }
    }

    #[test]
    fn without_readings_a_node_trusts_itself_only_when_it_stays_alone() {
        let verdicts = |others| {
            let readings =
                Readings { others: Some(others), empty_at_ms: Some(0), ..Readings::default() };
            [0, CLOCK_ALONE_MS].map(|at_ms| readings.verdict(NOW_MS, at_ms))
        };
        assert_eq!(verdicts(Others::None), [Verdict::Trusted; 2]);
        assert_eq!(verdicts(Others::AllFenced), [Verdict::Pending, Verdict::Trusted]);
        assert_eq!(verdicts(Others::Alive), [Verdict::Pending, Verdict::Unverified]);
    }
}
