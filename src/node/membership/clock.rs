//! The node's wall clock, checked against those of the other nodes.
//!
//! Each clock is described by its *origin*, which is its wall time minus this node's elapsed time.
//! Elapsed time (`elapsed_ms`) ignores changes of the wall clock. Unlike monotonic time
//! (`monotonic_ms`), it goes on while the process is paused or its machine sleeps. So an origin
//! stays the same while its clock runs steadily. Two clocks agree if their origins are close.
//!
//! A jump of this node's wall clock changes its origin, and so shows without a call to another
//! node. The other clocks may have jumped too, as when their host has slept. Their readings
//! therefore count as unverified until one of them is read again. That differs from
//! `ClockStatus::Unverified`, which is the status of this node's own clock.
//!
//! Invariant: with one wrong clock, no timestamp is early, and nothing expires early. A node uses
//! the time of a majority. Without a majority, it takes timestamps from the latest clock, and
//! expires data by the earliest.

use super::broker::Broker;
use crate::limits::audit::CLOCK_CALL_MS;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use purlin_base::env::clock::Clock;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_metadata::Image;
use purlin_metadata::limits::{CLOCK_DIFFERENCE_MS_MAX, CONTROL_RETRY_MS};
use purlin_rpc::Pool;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Milliseconds between two attempts to read the clocks that are due.
const CLOCK_CHECK_MS: u64 = 1_000;
/// Age in milliseconds at which another node's clock is read again.
const CLOCK_REFRESH_MS: i64 = 5_000;
/// Age in milliseconds at which the reading of an unreachable node's clock is dropped.
const CLOCK_READING_MS_MAX: i64 = 3_600_000;
/// After this many milliseconds without any reading, the clock's status becomes `Unverified`. If
/// all other nodes are fenced, the node trusts its own clock instead.
const NO_READINGS_MS_MAX: i64 = 30_000;

/// The value in `extremes_ms` while there are no readings.
const NO_ORIGIN: i64 = i64::MIN;

/// The smallest change of this node's origin that counts as a jump. A smaller one could be the
/// measurement error of two readings.
const JUMP_MS_MIN: u64 = CLOCK_CALL_MS;

/// The result of comparing this node's clock with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClockStatus {
    /// The clock agrees with at least half of the others, or there are no others.
    Trusted,
    /// No other clock has been read yet, or none since this one jumped.
    Pending,
    /// This node's clock cannot be checked: other nodes are alive, but for `NO_READINGS_MS_MAX`
    /// there has been no reading of their clocks, or none since this clock jumped.
    Unverified,
    /// The clock disagrees with most others. `ahead_ms` is the difference from their median.
    Wrong { ahead_ms: i64 },
}

/// A clock that knows whether the other nodes agree with it.
#[derive(Debug)]
pub(crate) struct CheckedClock {
    /// The machine's own, unchecked clock.
    own: Arc<dyn Clock>,
    readings: Mutex<Readings>,
    /// The lowest and the highest origin that was read, or [`NO_ORIGIN`]. While this node's clock
    /// agrees with both, reading the time takes no lock, which matters for appends.
    extremes_ms: [AtomicI64; 2],
    /// Whether the first comparison with other clocks is over, which the node's start waits for.
    is_first_comparison_done: watch::Sender<bool>,
    /// Notified when this node's clock has jumped, so that the other clocks are read again at once.
    jumped: Notify,
}

/// The readings of the other nodes' clocks. Fields that end in `_at_ms` or `_since_ms` are on the
/// monotonic clock.
#[derive(Debug, Default)]
struct Readings {
    by_node: BTreeMap<NodeId, Reading>,
    /// Whether other nodes exist and are alive. `None` until the metadata has been seen.
    others: Option<PeerLiveness>,
    /// The time since which there have been other nodes, but no readings of their clocks.
    no_readings_since_ms: Option<i64>,
    /// This node's origin at the latest reading.
    own_origin_ms: i64,
    /// When a jump was noticed that made the readings unverified.
    unverified_since_ms: Option<i64>,
}

/// One reading of another node's clock.
#[derive(Debug, Clone, Copy)]
struct Reading {
    origin_ms: i64,
    taken_at_ms: i64,
}

/// Whether the cluster has other nodes, and whether any of them is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerLiveness {
    /// This is the only node.
    None,
    /// There are other nodes, but the metadata shows none of them as alive.
    AllFenced,
    /// At least one other node is alive.
    Alive,
}

fn agree(a_ms: i64, b_ms: i64) -> bool {
    a_ms.abs_diff(b_ms) <= CLOCK_DIFFERENCE_MS_MAX.unsigned_abs()
}

impl Readings {
    /// The median of the other nodes' origins.
    fn median(&self) -> Option<i64> {
        let mut origins: Vec<i64> =
            self.by_node.values().map(|reading| reading.origin_ms).collect();
        origins.sort_dyn();
        origins.get(origins.len() / 2).copied()
    }

    fn agreeing_with(&self, origin_ms: i64) -> usize {
        self.by_node.values().filter(|reading| agree(reading.origin_ms, origin_ms)).count()
    }

    /// The origin on which a majority of the cluster agrees without this node's vote.
    fn agreed_origin(&self) -> Option<i64> {
        self.median().filter(|median| 2 * self.agreeing_with(*median) > self.by_node.len() + 1)
    }

    /// The lowest and the highest of the other nodes' origins.
    fn extremes(&self) -> Option<[i64; 2]> {
        let origins = || self.by_node.values().map(|reading| reading.origin_ms);
        Some([origins().min()?, origins().max()?])
    }

    /// Whether more than half of the other clocks disagree with this node's.
    fn is_outvoted(&self, own_origin_ms: i64) -> bool {
        2 * self.agreeing_with(own_origin_ms) < self.by_node.len()
    }

    /// How far this node's clock has jumped since the latest reading.
    fn jump_ms(&self, own_origin_ms: i64) -> Option<i64> {
        let jump_ms = own_origin_ms.saturating_sub(self.own_origin_ms);
        (jump_ms.unsigned_abs() > JUMP_MS_MIN && !Mutant::JumpOutvoted.is_active())
            .then_some(jump_ms)
    }

    /// Checks this node's clock for a jump, and returns whether that has newly made the readings
    /// unverified. A jump to the others' time is a correction, and leaves the readings verified.
    fn detect_jump(&mut self, own_origin_ms: i64, at_ms: i64) -> bool {
        let is_unverified =
            self.jump_ms(own_origin_ms).is_some() && self.is_outvoted(own_origin_ms);
        let before = self.unverified_since_ms;
        self.unverified_since_ms = is_unverified.then_some(before.unwrap_or(at_ms));
        is_unverified && before.is_none()
    }

    /// Stores a reading. If this node's clock has jumped, the older readings are dropped, unless
    /// the new reading shows that the other node's clock did not jump too.
    fn insert(&mut self, node: NodeId, reading: Reading, own_origin_ms: i64) {
        if let Some(jump_ms) = self.jump_ms(own_origin_ms) {
            let is_unmoved = |old: &Reading| {
                old.origin_ms.abs_diff(reading.origin_ms) < jump_ms.unsigned_abs() / 2
            };
            if !self.by_node.get(&node).is_some_and(is_unmoved) {
                self.by_node.clear();
            }
        }
        self.by_node.insert(node, reading);
        (self.own_origin_ms, self.unverified_since_ms) = (own_origin_ms, None);
    }

    /// The earliest and the latest origin that can be right.
    fn bounds(&self, own_origin_ms: i64) -> [i64; 2] {
        let if_jumped_alone = self.bounds_if_others_unchanged(own_origin_ms);
        let Some(jump_ms) = self.unverified_since_ms.and(self.jump_ms(own_origin_ms)) else {
            return if_jumped_alone;
        };
        let if_all_jumped = self
            .bounds_if_others_unchanged(self.own_origin_ms)
            .map(|origin_ms| origin_ms.saturating_add(jump_ms));
        [if_jumped_alone[0].min(if_all_jumped[0]), if_jumped_alone[1].max(if_all_jumped[1])]
    }

    /// As [`Self::bounds`], if the other clocks are still as they were read.
    fn bounds_if_others_unchanged(&self, own_origin_ms: i64) -> [i64; 2] {
        let Some([low, high]) = self.extremes().filter(|_| self.is_outvoted(own_origin_ms)) else {
            return [own_origin_ms; 2];
        };
        match self.agreed_origin() {
            Some(agreed) => [agreed; 2],
            None if Mutant::SlowClockStamps.is_active() => [low.min(own_origin_ms), own_origin_ms],
            None => [low.min(own_origin_ms), high.max(own_origin_ms)],
        }
    }

    fn status(&self, own_origin_ms: i64, at_ms: i64) -> ClockStatus {
        if let Some(median) = self.median().filter(|_| self.unverified_since_ms.is_none()) {
            return match self.is_outvoted(own_origin_ms) {
                true => ClockStatus::Wrong { ahead_ms: own_origin_ms.saturating_sub(median) },
                false => ClockStatus::Trusted,
            };
        }
        let unread_at_ms = self.unverified_since_ms.or(self.no_readings_since_ms);
        let is_overdue = unread_at_ms.is_some_and(|since| at_ms - since >= NO_READINGS_MS_MAX);
        match self.others {
            Some(PeerLiveness::None) => ClockStatus::Trusted,
            Some(PeerLiveness::AllFenced) if is_overdue => ClockStatus::Trusted,
            Some(PeerLiveness::Alive) if is_overdue => ClockStatus::Unverified,
            _ => ClockStatus::Pending,
        }
    }
}

impl CheckedClock {
    /// Wraps `own`. The clock is not trusted before the first call of [`Self::due`].
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            readings: Mutex::default(),
            extremes_ms: [NO_ORIGIN; 2].map(AtomicI64::new),
            is_first_comparison_done: watch::Sender::new(false),
            jumped: Notify::new(),
        }
    }

    /// Returns once another clock has confirmed this one, or all have been asked and one has responded.
    pub(crate) async fn wait_until_compared(&self) {
        // The sender lives in `self`.
        let _ = self.is_first_comparison_done.subscribe().wait_for(|is_done| *is_done).await;
    }

    /// The earliest and the latest possible current time, according to the readings.
    fn bounds(&self) -> [TimestampMs; 2] {
        let own = self.own.now();
        let elapsed_ms = self.own.elapsed_ms();
        let origin_ms = own.0.saturating_sub(elapsed_ms);
        if self.agrees_with_all(origin_ms) {
            return [own; 2];
        }
        let (readings, _) = self.lock_and_detect_jump();
        readings
            .bounds(origin_ms)
            .map(|origin_ms| TimestampMs(origin_ms.saturating_add(elapsed_ms)))
    }

    fn agrees_with_all(&self, own_origin_ms: i64) -> bool {
        let mut extremes = self.extremes_ms.iter().map(|extreme| extreme.load(Ordering::Relaxed));
        extremes.all(|extreme| extreme == NO_ORIGIN || agree(extreme, own_origin_ms))
            || Mutant::WrongClockExpires.is_active()
    }

    fn own_origin_ms(&self) -> i64 {
        self.own.now().0.saturating_sub(self.own.elapsed_ms())
    }

    /// Locks the readings after checking for a jump, and returns them with this node's origin.
    fn lock_and_detect_jump(&self) -> (MutexGuard<'_, Readings>, i64) {
        let mut readings = self.readings.lock();
        let origin_ms = self.own_origin_ms();
        if readings.detect_jump(origin_ms, self.own.monotonic_ms()) {
            self.jumped.notify_one();
        }
        (readings, origin_ms)
    }

    /// Whether the current time is known well enough to expire data by it.
    fn is_time_known(&self) -> bool {
        let (readings, origin_ms) = self.lock_and_detect_jump();
        let is_time_known = match readings.status(origin_ms, self.own.monotonic_ms()) {
            ClockStatus::Trusted | ClockStatus::Wrong { .. } => true,
            // Readings from before a jump of this node's clock still give an earliest and a latest
            // possible time.
            ClockStatus::Pending => !readings.by_node.is_empty(),
            ClockStatus::Unverified => false,
        };
        is_time_known || Mutant::WrongClockExpires.is_active()
    }

    /// The machine's time, which is what other nodes compare with.
    pub(crate) fn own_time(&self) -> TimestampMs {
        self.own.now()
    }

    pub(crate) fn status(&self) -> ClockStatus {
        let (readings, origin_ms) = self.lock_and_detect_jump();
        readings.status(origin_ms, self.own.monotonic_ms())
    }

    /// Drops the readings that are too old or whose nodes have left the cluster, and returns the
    /// nodes whose clocks should be read now.
    pub(crate) fn due(&self, image: &Image, node: NodeId) -> Vec<NodeId> {
        let ids = image.brokers().map(|broker| broker.id);
        let mut others: Vec<NodeId> = ids.filter(|id| *id != node).collect();
        let at_ms = self.own.monotonic_ms();
        let is_trusted = self.status() == ClockStatus::Trusted;
        let age_ms = |reading: &Reading| at_ms - reading.taken_at_ms;

        let mut readings = self.readings.lock();
        readings
            .by_node
            .retain(|id, entry| others.contains(id) && age_ms(entry) < CLOCK_READING_MS_MAX);
        readings.others = Some(match others.iter().any(|id| image.is_alive(*id)) {
            true => PeerLiveness::Alive,
            false if others.is_empty() => PeerLiveness::None,
            false => PeerLiveness::AllFenced,
        });
        let is_waiting = readings.by_node.is_empty() && !others.is_empty();
        readings.no_readings_since_ms =
            is_waiting.then_some(readings.no_readings_since_ms.unwrap_or(at_ms));
        self.publish_extremes(&readings);
        let is_settled = is_trusted && readings.jump_ms(self.own_origin_ms()).is_none();
        let is_fresh = |entry: &Reading| is_settled && age_ms(entry) < CLOCK_REFRESH_MS;
        others.retain(|id| !readings.by_node.get(id).is_some_and(is_fresh));
        others
    }

    /// Records another node's time, which was requested at `requested_at_ms` on the monotonic clock.
    pub(crate) fn record(&self, node: NodeId, time: TimestampMs, requested_at_ms: i64) {
        let taken_at_ms = self.own.monotonic_ms();
        let read_ms = self.own.elapsed_ms() - (taken_at_ms - requested_at_ms) / 2;
        let reading = Reading { origin_ms: time.0.saturating_sub(read_ms), taken_at_ms };
        let mut readings = self.readings.lock();
        readings.insert(node, reading, self.own_origin_ms());
        self.publish_extremes(&readings);
    }

    fn publish_extremes(&self, readings: &Readings) {
        let extremes = readings.extremes().unwrap_or([NO_ORIGIN; 2]);
        for (slot, origin_ms) in self.extremes_ms.iter().zip(extremes) {
            slot.store(origin_ms, Ordering::Relaxed);
        }
    }
}

impl Clock for CheckedClock {
    /// The latest possible current time. If this node stamped a record too early, the partition's
    /// next leader would take it for older than it is, and could expire it too soon. A late
    /// timestamp only keeps data longer.
    fn now(&self) -> TimestampMs {
        self.bounds()[1]
    }

    fn monotonic_ms(&self) -> i64 {
        self.own.monotonic_ms()
    }

    fn elapsed_ms(&self) -> i64 {
        self.own.elapsed_ms()
    }

    fn is_settling(&self) -> bool {
        if self.agrees_with_all(self.own_origin_ms()) {
            return false;
        }
        let (readings, _) = self.lock_and_detect_jump();
        readings
            .unverified_since_ms
            .is_some_and(|since| self.own.monotonic_ms().abs_diff(since) < CLOCK_CALL_MS)
    }

    fn is_trusted(&self) -> bool {
        let [earliest, latest] = self.bounds();
        self.is_time_known() && earliest == latest
    }

    fn expiry_time(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.is_time_known().then(|| now.min(self.bounds()[0]))
    }
}

/// Reads the other nodes' clocks until the shutdown.
pub(crate) async fn compare(
    clock: Arc<CheckedClock>,
    broker: Arc<Broker>,
    pool: Pool,
    mut shutdown: Shutdown,
) {
    let comparing = async {
        // Waits for this process's registration, because older metadata may lack nodes.
        let mut changes = broker.metadata.subscribe();
        let is_current = |image: &Image| {
            image
                .broker(broker.node_id())
                .is_some_and(|own| own.incarnation == broker.registration.incarnation)
        };
        while changes.next().await.is_some_and(|(image, _)| !is_current(&image)) {}
        drop(changes);
        let mut was_wrong = false;
        'rounds: loop {
            let image = broker.metadata.image();
            let due = clock.due(&image, pool.own().node_id);
            let mut calls: FuturesUnordered<_> =
                due.into_iter().map(|node| read_peer_clock(&clock, &image, &pool, node)).collect();
            while !calls.is_empty() {
                tokio::select! {
                    _ = calls.next() => {}
                    () = clock.jumped.notified() => continue 'rounds,
                }
                // The node's start goes on as soon as the clock is trusted, without waiting for
                // calls to dead nodes.
                if clock.is_trusted() {
                    clock.is_first_comparison_done.send_replace(true);
                }
            }
            // The node's start also goes on without any reading if this node is the sole voter,
            // because it may be the only node that runs.
            if clock.status() != ClockStatus::Pending
                || broker.metadata.status().voters == [broker.node_id()]
            {
                clock.is_first_comparison_done.send_replace(true);
            }
            match (clock.status(), was_wrong) {
                (ClockStatus::Wrong { ahead_ms }, false) => {
                    was_wrong = true;
                    purlin_base::warn!(ahead_ms, "the clock disagrees with most nodes");
                }
                (ClockStatus::Trusted, true) => {
                    was_wrong = false;
                    purlin_base::info!("the clock agrees with the other nodes again");
                }
                _ => {}
            }
            let is_settled = *clock.is_first_comparison_done.borrow() && !clock.is_settling();
            let pause_ms = if is_settled { CLOCK_CHECK_MS } else { CONTROL_RETRY_MS };
            let _ = tokio::time::timeout(Duration::from_millis(pause_ms), clock.jumped.notified())
                .await;
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = comparing => {}
    }
}

/// Asks `node` for its time, and records the response.
async fn read_peer_clock(clock: &CheckedClock, image: &Image, pool: &Pool, node: NodeId) {
    let Some(peer) = image.broker(node).map(|peer| pool.control(node, &peer.rpc)) else { return };
    let requested_at = clock.own_time();
    let requested_at_ms = clock.monotonic_ms();
    match peer.clock(Duration::from_millis(CLOCK_CALL_MS)).await {
        // The response is dropped if the process paused or its clock jumped during the call,
        // because it then says little about the present.
        Ok(_) if clock.own_time().0.abs_diff(requested_at.0) > CLOCK_CALL_MS => {}
        Ok(time) => clock.record(node, time, requested_at_ms),
        Err(error) => purlin_base::debug!(%node, %error, "cannot read a node's clock"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::clock::ManualClock;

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
            assert_eq!(among(others).1.status() == ClockStatus::Trusted, is_trusted, "{others:?}");
        }
    }

    #[test]
    fn a_jump_of_one_clock_expires_nothing_and_one_reading_outvotes_it() {
        let (own, clock) = among(&[0, 0]);
        own.advance(60_000);
        assert!(clock.is_trusted());
        own.jump(DAY_MS);
        let expiry = || clock.expiry_time(own.now());
        assert_eq!(expiry(), Some(TimestampMs(NOW_MS + 60_000)));
        assert_eq!(Mutant::WrongClockExpires.with(expiry), Some(own.now()));
        clock.record(NodeId(2), TimestampMs(NOW_MS + 60_000), 60_000);
        assert_eq!(clock.status(), ClockStatus::Wrong { ahead_ms: DAY_MS });
        assert_eq!(clock.bounds(), [TimestampMs(NOW_MS + 60_000); 2]);
        own.jump(-DAY_MS);
        assert!(clock.is_trusted() && !clock.is_settling());
    }

    #[test]
    fn a_jump_of_all_clocks_is_followed_even_if_most_nodes_are_down() {
        for jump_ms in [DAY_MS, -DAY_MS, 11_000] {
            let (own, clock) = among(&[0; 4]);
            own.jump(jump_ms);
            assert_eq!(Mutant::JumpOutvoted.with(|| clock.now().0), NOW_MS);
            assert_eq!((clock.status(), clock.is_settling()), (ClockStatus::Pending, true));
            assert_eq!(
                clock.bounds().map(|time| time.0 - NOW_MS),
                [jump_ms.min(0), jump_ms.max(0)]
            );
            clock.record(NodeId(2), own.now(), 0);
            assert_eq!((clock.status(), clock.is_settling()), (ClockStatus::Trusted, false));
            assert_eq!(clock.bounds(), [own.now(); 2]);
        }
    }

    #[test]
    fn a_jump_that_no_node_confirms_holds_requests_briefly_and_is_reported() {
        let (own, clock) = among(&[0, 0]);
        clock.readings.lock().others = Some(PeerLiveness::Alive);
        own.jump(DAY_MS);
        assert!(clock.is_settling());
        own.advance(CLOCK_CALL_MS.cast_signed());
        assert!(!clock.is_settling() && !clock.is_trusted());
        own.advance(NO_READINGS_MS_MAX);
        assert_eq!((clock.status(), clock.expiry_time(own.now())), (ClockStatus::Unverified, None));
    }

    #[test]
    fn a_pause_changes_no_verdict() {
        for ahead_ms in [0, DAY_MS] {
            let (own, clock) = among(&[ahead_ms; 2]);
            let before = clock.status();
            own.pause(DAY_MS);
            assert_eq!((clock.status(), clock.now().0), (before, own.now().0 + ahead_ms));
        }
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
        assert_eq!(Mutant::SlowClockStamps.with(|| among(&[DAY_MS]).1.now().0), NOW_MS);
        assert_eq!(among(&[]).1.expiry_time(TimestampMs(NOW_MS)), None);
    }

    #[test]
    fn without_readings_a_node_trusts_itself_only_when_it_stays_alone() {
        let statuses = |others| {
            let readings = Readings {
                others: Some(others),
                no_readings_since_ms: Some(0),
                ..Readings::default()
            };
            [0, NO_READINGS_MS_MAX].map(|at_ms| readings.status(NOW_MS, at_ms))
        };
        assert_eq!(statuses(PeerLiveness::None), [ClockStatus::Trusted; 2]);
        assert_eq!(statuses(PeerLiveness::AllFenced), [ClockStatus::Pending, ClockStatus::Trusted]);
        assert_eq!(statuses(PeerLiveness::Alive), [ClockStatus::Pending, ClockStatus::Unverified]);
    }
}
