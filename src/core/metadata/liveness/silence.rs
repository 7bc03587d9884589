//! Decides which voters of the metadata quorum have been silent for so long that a learner should
//! take their place. A voter is *silent* while the controller gets no heartbeat from it.
//!
//! Moving a vote copies no data, so it need not wait for the node timeout, after which a dead
//! node's replicas are rebuilt elsewhere. A node that was stopped on purpose keeps its vote: after
//! the nodes are shut down one by one, the voters must still be the ones that the operator knows.
//!
//! Silence is measured by the controller's heartbeat sessions with the brokers. The sessions exist
//! only in the controller's memory, so the measurement begins anew with each controller. The
//! measurement leaves out the time for which the controller itself was paused.

use super::{Fitness, Liveness};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;

/// The number of session timeouts for which a voter must be silent to lose its vote. A crashed
/// process restarts sooner.
const SILENT_VOTER_SESSIONS: u64 = 20;
/// The cap on that silence, in milliseconds, for clusters with long sessions.
const SILENT_VOTER_MS_MAX: u64 = 40_000;
/// Milliseconds for which the first controller after an outage waits for a voter to boot.
const LATE_VOTER_MS: u64 = 5 * 60 * 1_000;

/// What a controller knows of a fenced broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Silence {
    /// The time since its last heartbeat, its registration or the start of the term.
    pub(crate) quiet_ms: u64,
    /// Whether the broker's last heartbeat asked to stop. It is `None` if this controller has had
    /// no heartbeat under the broker's current registration.
    pub(crate) stop_requested: Option<bool>,
    /// Whether the metadata shows a controlled shutdown. That is also set for a running broker with
    /// a bad disk.
    pub(crate) in_controlled_shutdown: bool,
}

/// How long the controller of one term waits for a voter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VoterTimeout {
    /// How long a voter must be silent to lose its vote.
    silence_ms: u64,
    /// Whether this process has known no earlier controller, as after the whole cluster was down.
    is_after_outage: bool,
}

impl VoterTimeout {
    /// Creates the timeout. `is_after_outage` means that this process has known no earlier
    /// controller.
    pub(crate) fn new(session_ms: u64, is_after_outage: bool) -> Self {
        let silence_ms = session_ms.saturating_mul(SILENT_VOTER_SESSIONS).min(SILENT_VOTER_MS_MAX);
        Self { silence_ms, is_after_outage }
    }

    /// The brokers that should not vote, `term_ms` after the start of the term. A broker that
    /// `is_exempt` is in maintenance, or has no node timeout.
    pub(crate) fn silent_nodes(
        self,
        term_ms: u64,
        liveness: &Liveness,
        fitness: &Fitness,
        is_exempt: impl Fn(NodeId) -> bool,
    ) -> BTreeSet<NodeId> {
        let silent = liveness.silences().filter(|(id, silence)| {
            // Time in which the broker applied no entries counts as silence, because such a voter
            // is of no use even if it sends heartbeats.
            let quiet_ms = silence.quiet_ms.max(fitness.stalled_ms(*id));
            self.is_over(term_ms, Silence { quiet_ms, ..*silence }, is_exempt(*id))
        });
        silent.map(|(id, _)| id).collect_tree()
    }

    /// Whether a broker has been silent for long enough to lose its vote, and has no reason to keep
    /// it.
    pub(crate) fn is_over(self, term_ms: u64, silence: Silence, is_exempt: bool) -> bool {
        let has_stopped = silence.stop_requested.unwrap_or(silence.in_controlled_shutdown);
        // After an outage, a voter that has not been heard from gets time to boot. When a whole
        // cluster is shut down, no controller records the last stops, so they look like crashes.
        let may_be_booting =
            self.is_after_outage && silence.stop_requested.is_none() && term_ms < LATE_VOTER_MS;
        let keeps_vote = (has_stopped && !Mutant::StoppedVoterReplaced.is_active())
            || (is_exempt && !Mutant::ExemptVoterReplaced.is_active())
            || (may_be_booting && !Mutant::LateVoterReplaced.is_active())
            || Mutant::SilentVoterKept.is_active();
        silence.quiet_ms >= self.silence_ms && !keeps_vote
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BrokerView, Input, LivenessConfig, Output, SessionHeartbeat};
    use super::*;
    use crate::limits::CONTROL_CALL_MS_MAX;
    use purlin_base::types::{BrokerEpoch, IncarnationId};
    use purlin_settings::limits::{BROKER_HEARTBEAT_MS, BROKER_SESSION_TIMEOUT_MS};

    const NODE: NodeId = NodeId(3);
    const MINUTE_MS: u64 = 60_000;
    const SILENCE_MS: u64 = SILENT_VOTER_SESSIONS * BROKER_SESSION_TIMEOUT_MS;

    /// What the broker does while time passes.
    #[derive(Clone, Copy, PartialEq, Eq)]
    enum Conduct {
        Serves,
        /// It sends heartbeats, and is not ready yet.
        Starts,
        Stops,
        /// It sends heartbeats, and applies nothing.
        Stalls,
        Absent,
    }

    /// A controller with the default settings, and one broker.
    struct Term {
        now_ms: u64,
        broker: BrokerView,
        liveness: Liveness,
        fitness: Fitness,
        voter_timeout: VoterTimeout,
        is_exempt: bool,
    }

    impl Term {
        fn begin(broker: BrokerView, is_after_outage: bool) -> Self {
            let mut liveness = Liveness::new(LivenessConfig {
                session_ms: BROKER_SESSION_TIMEOUT_MS,
                heartbeat_ms: BROKER_HEARTBEAT_MS,
                repeat_ms: CONTROL_CALL_MS_MAX,
            });
            liveness.step(0, Input::TermStarted(vec![broker.clone()]));
            Self {
                now_ms: 0,
                broker,
                liveness,
                fitness: Fitness::default(),
                voter_timeout: VoterTimeout::new(BROKER_SESSION_TIMEOUT_MS, is_after_outage),
                is_exempt: false,
            }
        }

        /// The broker has served for a second.
        fn serving() -> Self {
            let broker = BrokerView {
                node_id: NODE,
                broker_epoch: BrokerEpoch(1),
                incarnation: IncarnationId([1; 16]),
                fenced: false,
                in_controlled_shutdown: false,
                index: 0,
            };
            let mut term = Self::begin(broker, false);
            assert_eq!(term.run(Conduct::Serves, 1_000), None);
            term
        }

        fn successor(&self, is_after_outage: bool) -> Self {
            Self::begin(self.broker.clone(), is_after_outage)
        }

        /// Commits what the sessions ask for at once.
        fn step(&mut self, input: Input) {
            for output in self.liveness.step(self.now_ms, input) {
                match output {
                    Output::Fence { .. } => self.broker.fenced = true,
                    Output::Unfence { .. } => self.broker.fenced = false,
                    Output::GrantShutdown { .. } => self.broker.in_controlled_shutdown = true,
                    Output::Probe { .. } => {}
                }
                self.step(Input::Registered(self.broker.clone()));
            }
        }

        fn register(&mut self) {
            self.broker.broker_epoch.0 += 1;
            self.broker.fenced = true;
            self.broker.in_controlled_shutdown = false;
            self.step(Input::Registered(self.broker.clone()));
        }

        fn beat(&mut self, conduct: Conduct) {
            let beat = SessionHeartbeat {
                node_id: NODE,
                broker_epoch: self.broker.broker_epoch,
                incarnation: self.broker.incarnation,
                applied_index: if conduct == Conduct::Stalls { 0 } else { self.now_ms },
                ready: conduct == Conduct::Serves,
                wants_shutdown: conduct == Conduct::Stops,
            };
            self.fitness.observe(self.now_ms, &beat, self.now_ms);
            // As the controller's task does, this lets the session of a stalled broker expire.
            if self.broker.fenced || !self.fitness.is_stalled(NODE) {
                self.step(Input::Heartbeat(beat));
            }
        }

        /// Lets up to `span_ms` pass. Returns after how long the broker was found silent.
        fn run(&mut self, conduct: Conduct, span_ms: u64) -> Option<u64> {
            let began_ms = self.now_ms;
            while self.now_ms < began_ms + span_ms {
                self.now_ms += BROKER_HEARTBEAT_MS;
                if conduct != Conduct::Absent {
                    self.beat(conduct);
                }
                self.step(Input::Tick);
                let is_exempt = |_| self.is_exempt;
                let silent = self.voter_timeout.silent_nodes(
                    self.now_ms,
                    &self.liveness,
                    &self.fitness,
                    is_exempt,
                );
                if silent.contains(&NODE) {
                    return Some(self.now_ms - began_ms);
                }
            }
            None
        }
    }

    #[test]
    fn a_crash_costs_the_vote_within_a_minute_even_if_the_controller_changes() {
        let mut term = Term::serving();
        assert_eq!(term.run(Conduct::Absent, MINUTE_MS), Some(SILENCE_MS));
        let again = term.successor(false).run(Conduct::Absent, MINUTE_MS);
        assert_eq!(again, Some(SILENCE_MS), "a new controller has heard nobody yet");
        assert!(again.is_some_and(|ms| SILENCE_MS + ms < MINUTE_MS));
        assert!(VoterTimeout::new(u64::MAX, false).silence_ms < MINUTE_MS);
    }

    #[test]
    fn a_slow_rolling_restart_keeps_the_vote_under_any_controller() {
        let mut term = Term::serving();
        assert_eq!(term.run(Conduct::Stops, 1_000), None);
        assert_eq!(term.run(Conduct::Absent, 10 * MINUTE_MS), None);
        let mut term = term.successor(false);
        assert_eq!(term.run(Conduct::Absent, 10 * MINUTE_MS), None);
        term.register();
        assert_eq!(term.run(Conduct::Starts, 10 * MINUTE_MS), None, "its logs take long to open");
        assert_eq!(term.run(Conduct::Absent, MINUTE_MS), Some(SILENCE_MS), "this is a crash");
    }

    #[test]
    fn a_broker_that_stops_while_it_is_fenced_keeps_the_vote() {
        let mut term = Term::serving();
        term.register();
        assert_eq!(term.run(Conduct::Stops, 1_000), None);
        assert!(!term.broker.in_controlled_shutdown);
        assert_eq!(term.run(Conduct::Absent, MINUTE_MS), None);
    }

    #[test]
    fn after_an_outage_a_voter_has_minutes_to_boot() {
        // The metadata shows neither a power loss, nor a stop after the quorum had ended.
        let before = Term::serving();
        let never = before.successor(true).run(Conduct::Absent, 10 * MINUTE_MS);
        assert_eq!(never, Some(LATE_VOTER_MS));

        let mut late = before.successor(true);
        assert_eq!(late.run(Conduct::Absent, 3 * MINUTE_MS), None);
        late.register();
        assert_eq!(late.run(Conduct::Serves, 1_000), None);
        assert_eq!(late.run(Conduct::Absent, MINUTE_MS), Some(SILENCE_MS), "it had returned");

        let mut stopped = Term::serving();
        assert_eq!(stopped.run(Conduct::Stops, 1_000), None);
        assert_eq!(stopped.successor(true).run(Conduct::Absent, 10 * MINUTE_MS), None);
    }

    #[test]
    fn the_time_for_which_the_controller_was_frozen_does_not_count() {
        let mut term = Term::serving();
        assert_eq!(term.run(Conduct::Absent, SILENCE_MS / 2), None);
        term.now_ms += 10 * MINUTE_MS;
        let rest_ms = term.run(Conduct::Absent, MINUTE_MS).expect("it is still absent");
        assert!(rest_ms.abs_diff(SILENCE_MS / 2) <= 2 * BROKER_HEARTBEAT_MS, "{rest_ms}");
    }

    #[test]
    fn short_absences_do_not_add_up() {
        let mut term = Term::serving();
        for _ in 0..10 {
            assert_eq!(term.run(Conduct::Absent, SILENCE_MS - 1_000), None);
            assert_eq!(term.run(Conduct::Serves, 1_000), None);
        }
    }

    #[test]
    fn a_hung_disk_is_silence_although_its_demotion_looks_like_a_stop() {
        let mut term = Term::serving();
        term.broker.in_controlled_shutdown = true;
        term.step(Input::Registered(term.broker.clone()));
        assert_eq!(term.run(Conduct::Starts, MINUTE_MS), None, "it still takes entries");
        let found_ms = term.run(Conduct::Stalls, MINUTE_MS);
        assert_eq!(found_ms, Some(SILENCE_MS + BROKER_HEARTBEAT_MS));
    }

    #[test]
    fn an_exempt_node_keeps_its_vote_until_the_exemption_ends() {
        let mut term = Term { is_exempt: true, ..Term::serving() };
        assert_eq!(term.run(Conduct::Absent, 10 * MINUTE_MS), None);
        term.is_exempt = false;
        assert_eq!(term.run(Conduct::Absent, MINUTE_MS), Some(BROKER_HEARTBEAT_MS));
    }
}
