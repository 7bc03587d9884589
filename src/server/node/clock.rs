//! The node's wall clock, checked against those of the other nodes.
//!
//! A reading is kept as the other node's time when this node's monotonic clock was zero, its
//! *origin*. A jump of the own wall clock therefore shows at once, without another call.
//!
//! Invariant: with one wrong clock, no stamp is early, and nothing expires early. A node uses the
//! time of a majority. Without one, it stamps with the latest clock, and expires by the earliest.

use super::broker::Broker;
use crate::env::clock::Clock;
use crate::env::shutdown::Shutdown;
use crate::limits::audit::{
    CLOCK_ALONE_MS, CLOCK_CALL_MS, CLOCK_CHECK_MS, CLOCK_READING_MS_MAX, CLOCK_REFRESH_MS,
};
use crate::limits::{CLOCK_DIFFERENCE_MS_MAX, CONTROL_RETRY_MS};
use crate::metadata::Image;
use crate::rpc::Pool;
use crate::types::mutant::Planted;
use crate::types::version::Feature;
use crate::types::{NodeId, TimestampMs};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

const NO_ORIGIN: i64 = i64::MIN;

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
    /// The lowest and the highest origin that was read, or [`NO_ORIGIN`]. While the own clock agrees
    /// with both, appends take no lock.
    extremes_ms: [AtomicI64; 2],
    /// Whether the first readings are in.
    is_compared: watch::Sender<bool>,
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

    fn extremes(&self) -> Option<[i64; 2]> {
        let origins = || self.by_node.values().map(|one| one.origin_ms);
        Some([origins().min()?, origins().max()?])
    }

    /// The earliest and the latest origin that can be right.
    fn bounds(&self, own_origin_ms: i64) -> [i64; 2] {
        let is_outvoted = 2 * self.agreeing_with(own_origin_ms) < self.by_node.len();
        let Some([low, high]) = self.extremes().filter(|_| is_outvoted) else {
            return [own_origin_ms; 2];
        };
        match self.agreed_origin() {
            Some(agreed) => [agreed; 2],
            None if Planted::SlowClockStamps.is_active() => [low.min(own_origin_ms), own_origin_ms],
            None => [low.min(own_origin_ms), high.max(own_origin_ms)],
        }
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
        Self {
            own,
            readings: Mutex::default(),
            extremes_ms: [NO_ORIGIN; 2].map(AtomicI64::new),
            is_compared: watch::Sender::new(false),
        }
    }

    /// Returns once another clock has confirmed this one, or all have been asked and one has responded.
    pub(super) async fn compared(&self) {
        // The sender lives in `self`.
        let _ = self.is_compared.subscribe().wait_for(|is_compared| *is_compared).await;
    }

    /// The earliest and the latest time that it can be, by the readings so far.
    fn bounds(&self) -> [TimestampMs; 2] {
        let (own, at_ms) = (self.own.now(), self.own.monotonic_ms());
        let origin_ms = own.0.saturating_sub(at_ms);
        let mut extremes = self.extremes_ms.iter().map(|one| one.load(Ordering::Relaxed));
        if extremes.all(|one| one == NO_ORIGIN || agree(one, origin_ms))
            || Planted::WrongClockExpires.is_active()
        {
            return [own; 2];
        }
        self.readings()
            .bounds(origin_ms)
            .map(|origin_ms| TimestampMs(origin_ms.saturating_add(at_ms)))
    }

    fn is_known(&self) -> bool {
        !matches!(self.verdict(), Verdict::Pending | Verdict::Unverified)
            || Planted::WrongClockExpires.is_active()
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
        let extremes = readings.extremes().unwrap_or([NO_ORIGIN; 2]);
        for (slot, origin_ms) in self.extremes_ms.iter().zip(extremes) {
            slot.store(origin_ms, Ordering::Relaxed);
        }
    }

    fn readings(&self) -> MutexGuard<'_, Readings> {
        self.readings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clock for CheckedClock {
    /// An early stamp would look old to the next leader. A late one only keeps data longer.
    fn now(&self) -> TimestampMs {
        self.bounds()[1]
    }

    fn monotonic_ms(&self) -> i64 {
        self.own.monotonic_ms()
    }

    fn is_trusted(&self) -> bool {
        let [earliest, latest] = self.bounds();
        self.is_known() && earliest == latest
    }

    fn expiry_time(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.is_known().then(|| now.min(self.bounds()[0]))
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
        let mut changes = broker.metadata.subscribe();
        let is_current = |image: &Image| {
            image
                .broker(broker.node_id())
                .is_some_and(|own| own.incarnation == broker.registration.incarnation)
        };
        while changes.next().await.is_some_and(|(image, _)| !is_current(&image)) {}
        drop(changes);
        let mut was_wrong = false;
        loop {
            let image = broker.metadata.image();
            let due = clock.due(&image, pool.own().node_id);
            let mut calls: FuturesUnordered<_> =
                due.into_iter().map(|node| read(&clock, &image, &pool, node)).collect();
            while calls.next().await.is_some() {
                // A dead node must not delay the start.
                if clock.is_trusted() {
                    clock.is_compared.send_replace(true);
                }
            }
            // A sole voter may be the only node that runs.
            if clock.verdict() != Verdict::Pending
                || broker.metadata.status().voters == [broker.node_id()]
            {
                clock.is_compared.send_replace(true);
            }
            match (clock.verdict(), was_wrong) {
                (Verdict::Wrong { ahead_ms }, false) => {
                    was_wrong = true;
                    purlin_base::warn!(ahead_ms, "the clock disagrees with most nodes");
                }
                (Verdict::Trusted, true) => {
                    was_wrong = false;
                    purlin_base::info!("the clock agrees with the other nodes again");
                }
                _ => {}
            }
            let pause_ms =
                if *clock.is_compared.borrow() { CLOCK_CHECK_MS } else { CONTROL_RETRY_MS };
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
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
            assert_eq!(among(others).1.verdict() == Verdict::Trusted, is_trusted, "{others:?}");
        }
    }

    #[test]
    fn a_jump_is_ignored_before_the_next_reading() {
        let (own, clock) = among(&[0, 0]);
        own.advance(60_000);
        assert!(clock.is_trusted());
        own.jump(DAY_MS);
        assert_eq!(clock.verdict(), Verdict::Wrong { ahead_ms: DAY_MS });
        let expiry = || clock.expiry_time(own.now());
        assert_eq!(expiry(), Some(TimestampMs(NOW_MS + 60_000)));
        assert_eq!(Planted::WrongClockExpires.with(expiry), Some(own.now()));
        own.jump(-DAY_MS);
        assert!(clock.is_trusted());
    }

    #[test]
    fn one_wrong_clock_makes_no_stamp_early_and_stops_no_retention() {
        let cases: [(&[i64], i64, i64); 6] = [
            (&[DAY_MS, DAY_MS], DAY_MS, DAY_MS),
            (&[-15_000, -15_000], -15_000, -15_000),
            (&[0, DAY_MS], 0, 0),
            (&[900, 900], 0, 0),
            (&[DAY_MS], DAY_MS, 0),
            (&[-DAY_MS], 0, -DAY_MS),
        ];
        for (others, stamp_ms, expiry_ms) in cases {
            let (_, clock) = among(others);
            assert_eq!(clock.now().0, NOW_MS + stamp_ms, "{others:?}");
            assert_eq!(clock.expiry_time(clock.now()), Some(TimestampMs(NOW_MS + expiry_ms)));
        }
        assert_eq!(Planted::SlowClockStamps.with(|| among(&[DAY_MS]).1.now().0), NOW_MS);
        assert_eq!(among(&[]).1.expiry_time(TimestampMs(NOW_MS)), None);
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
