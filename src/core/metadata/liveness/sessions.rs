//! The session of each registered broker, and the rules that fence or unfence it.
//!
//! A session is renewed only by a heartbeat with the broker epoch and incarnation (the id of one
//! run of the process) of its registration. A *probe* is the controller's attempt to connect to a
//! broker whose connections have closed, to learn whether its process is gone.

use super::silence::Silence;
use super::{
    BrokerView, FenceReason, Input, LivenessConfig, Output, ProbeOutcome, SessionHeartbeat,
    SessionHeartbeatResponse,
};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{BrokerEpoch, NodeId};
use std::collections::BTreeMap;

/// If the heartbeats of most voters are missing, no session expires for this many milliseconds.
/// That is enough time to learn whether the voters can still connect to the controller.
pub(crate) const FENCING_HOLD_MS_MAX: u64 = 6_000;

/// The sessions of all brokers. It does nothing outside of a term in which this node is the
/// controller.
#[derive(Debug, Clone)]
pub struct Liveness {
    config: LivenessConfig,
    /// The sessions, or `None` while this node is not the controller.
    sessions: Option<BTreeMap<NodeId, Session>>,
    /// When the last input came.
    last_input_ms: u64,
    /// Since when the heartbeats of most voters are missing.
    voters_missed_since_ms: Option<u64>,
}

/// What is known of one registered broker.
#[derive(Debug, Clone)]
struct Session {
    /// Its registration, as the applied metadata has it.
    view: BrokerView,
    /// When its last heartbeat arrived, or when its session began.
    last_heartbeat_ms: u64,
    /// How much shorter its session is, until its next heartbeat.
    shortened_by_ms: u64,
    /// Its last heartbeat under this registration.
    beat: Option<SessionHeartbeat>,
    /// Set when a probe finds the process gone, which fences the broker before its session ends. A
    /// later heartbeat clears it.
    gone_reason: Option<FenceReason>,
    /// The last output for this broker and its time, so that it is not repeated too soon.
    last_proposal: Option<(Output, u64)>,
    /// When the probe that is in flight was requested.
    probe_requested_ms: Option<u64>,
}

/// The settings by which a session expires.
#[derive(Debug, Clone, Copy)]
struct ExpiryRules {
    config: LivenessConfig,
    /// Whether an expired session is not yet a reason to fence.
    suspends_expiry: bool,
}

impl Session {
    fn new(view: BrokerView, now_ms: u64) -> Self {
        Self {
            view,
            last_heartbeat_ms: now_ms,
            shortened_by_ms: 0,
            beat: None,
            gone_reason: None,
            last_proposal: None,
            probe_requested_ms: None,
        }
    }

    /// The fencing change that is due for the broker, if any.
    fn due_output(&self, now_ms: u64, rules: &ExpiryRules) -> Option<Output> {
        let BrokerView { node_id, broker_epoch, fenced, in_controlled_shutdown, index, .. } =
            self.view;
        let expired = now_ms.saturating_sub(self.last_heartbeat_ms) + self.shortened_by_ms
            >= rules.config.session_ms;
        let fence_reason = self.gone_reason.or(expired.then_some(FenceReason::SessionExpired));
        if let Some(reason) = fence_reason {
            let is_suspended = rules.suspends_expiry && self.gone_reason.is_none();
            return (!fenced && !is_suspended).then_some(Output::Fence {
                node_id,
                broker_epoch,
                reason,
            });
        }
        let beat = self.beat.as_ref()?;
        if beat.wants_shutdown {
            let grant = Output::GrantShutdown { node_id, broker_epoch };
            return (!fenced && !in_controlled_shutdown).then_some(grant);
        }
        let caught_up = beat.applied_index >= index;
        (fenced && beat.ready && caught_up).then_some(Output::Unfence { node_id, broker_epoch })
    }
}

impl Liveness {
    /// Creates a tracker that knows no broker until a term starts.
    #[must_use]
    pub fn new(config: LivenessConfig) -> Self {
        Self { config, sessions: None, last_input_ms: 0, voters_missed_since_ms: None }
    }

    /// Takes one input at a monotonic time, and returns the actions for the controller.
    pub fn step(&mut self, now_ms: u64, input: Input) -> Vec<Output> {
        let now_ms = now_ms.max(self.last_input_ms);
        self.extend_sessions_by_pause(now_ms);
        self.last_input_ms = now_ms;
        match input {
            Input::TermStarted(brokers) => {
                let session = |view: BrokerView| (view.node_id, Session::new(view, now_ms));
                self.sessions = Some(brokers.into_iter().map(session).collect_tree());
                Vec::new()
            }
            Input::TermEnded => {
                self.sessions = None;
                Vec::new()
            }
            Input::Registered(view) => self.on_registered(now_ms, view),
            Input::Unregistered(node_id) => {
                self.sessions.as_mut().map(|sessions| sessions.remove(&node_id));
                Vec::new()
            }
            Input::Heartbeat(beat) => self.on_heartbeat(now_ms, beat),
            Input::Suspected(node_id) => self.on_suspected(now_ms, node_id),
            Input::Probed { node_id, broker_epoch, outcome } => {
                self.on_probed(now_ms, node_id, broker_epoch, outcome)
            }
            Input::Tick => {
                let rules = self.rules();
                let sessions = self.sessions.iter_mut().flat_map(BTreeMap::values_mut);
                sessions.filter_map(|session| propose(session, now_ms, &rules)).collect()
            }
        }
    }

    /// Returns the voters whose heartbeats are overdue. If that is most of them, sessions do not
    /// expire for a while: the others may be alive and only unable to connect to this controller.
    /// Fencing them would then shrink every ISR to this node, just before it resigns as controller.
    pub(crate) fn note_overdue_voters(&mut self, now_ms: u64, voters: &[NodeId]) -> Vec<NodeId> {
        let is_missed = |(node, age_ms): &(NodeId, u64)| {
            *age_ms >= self.config.session_ms / 2 && voters.contains(node)
        };
        let missed: Vec<NodeId> =
            self.ages_ms(now_ms).into_iter().filter(is_missed).map(|(node, _)| node).collect();
        let misses_majority = 2 * missed.len() > voters.len() && voters.len() > 1;
        self.voters_missed_since_ms =
            misses_majority.then(|| self.voters_missed_since_ms.unwrap_or(now_ms));
        missed
    }

    fn rules(&self) -> ExpiryRules {
        let is_recent =
            |since_ms| self.last_input_ms.saturating_sub(since_ms) < FENCING_HOLD_MS_MAX;
        ExpiryRules {
            config: self.config,
            suspends_expiry: self.voters_missed_since_ms.is_some_and(is_recent),
        }
    }

    /// Shortens a broker's session by `shortened_by_ms`, until its next heartbeat. A new controller
    /// calls this for its predecessor, which relied on a shorter session than other brokers get,
    /// and can therefore be fenced sooner.
    pub(crate) fn shorten_session(&mut self, node_id: NodeId, shortened_by_ms: u64) {
        if let Some(session) = self.session(node_id) {
            session.shortened_by_ms = shortened_by_ms;
        }
    }

    /// Extends all sessions by the time for which this process was paused, since their heartbeats
    /// waited unread.
    fn extend_sessions_by_pause(&mut self, now_ms: u64) {
        // Inputs come at least with every tick, so only a gap of more than two ticks is a stall.
        let stalled_ms = (now_ms - self.last_input_ms).saturating_sub(2 * self.config.heartbeat_ms);
        for session in self.sessions.iter_mut().flat_map(BTreeMap::values_mut) {
            session.last_heartbeat_ms = (session.last_heartbeat_ms + stalled_ms).min(now_ms);
        }
    }

    fn session(&mut self, node_id: NodeId) -> Option<&mut Session> {
        self.sessions.as_mut()?.get_mut(&node_id)
    }

    /// Handles a broker's new registration, or a change of its status in the metadata.
    fn on_registered(&mut self, now_ms: u64, view: BrokerView) -> Vec<Output> {
        let rules = self.rules();
        let Some(sessions) = self.sessions.as_mut() else { return Vec::new() };
        let node_id = view.node_id;
        match sessions.get_mut(&node_id) {
            Some(session) if session.view.broker_epoch > view.broker_epoch => Vec::new(),
            Some(session) if session.view.broker_epoch == view.broker_epoch => {
                if same_status(&session.view, &view) {
                    // The session keeps its old view. A newer `index` would only make the broker
                    // apply more entries before it is unfenced, although its status has not
                    // changed.
                    return Vec::new();
                }
                session.view = view;
                // The status changed, so the last output is either applied or obsolete.
                session.last_proposal = None;
                propose(session, now_ms, &rules).into_iter().collect()
            }
            _ => {
                // A new registration is a sign of life.
                sessions.insert(node_id, Session::new(view, now_ms));
                Vec::new()
            }
        }
    }

    fn on_heartbeat(&mut self, now_ms: u64, beat: SessionHeartbeat) -> Vec<Output> {
        let rules = self.rules();
        let Some(session) = self.session(beat.node_id) else { return Vec::new() };
        let view = &session.view;
        if (view.broker_epoch, view.incarnation) != (beat.broker_epoch, beat.incarnation) {
            return Vec::new();
        }
        (session.last_heartbeat_ms, session.shortened_by_ms) = (now_ms, 0);
        session.gone_reason = None;
        session.beat = Some(beat);
        propose(session, now_ms, &rules).into_iter().collect()
    }

    /// Requests a probe of a broker whose connections have closed, unless it is fenced, known to be
    /// gone, or being probed.
    fn on_suspected(&mut self, now_ms: u64, node_id: NodeId) -> Vec<Output> {
        let repeat_ms = self.config.repeat_ms;
        let Some(session) = self.session(node_id) else { return Vec::new() };
        let probing = session.probe_requested_ms.is_some_and(|probed| now_ms - probed < repeat_ms);
        if session.view.fenced || session.gone_reason.is_some() || probing {
            return Vec::new();
        }
        session.probe_requested_ms = Some(now_ms);
        vec![Output::Probe { node_id, broker_epoch: session.view.broker_epoch }]
    }

    /// Handles the outcome of a probe, and proposes fencing if the process is gone.
    fn on_probed(
        &mut self,
        now_ms: u64,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
        outcome: ProbeOutcome,
    ) -> Vec<Output> {
        let rules = self.rules();
        let Some(session) = self.session(node_id) else { return Vec::new() };
        if session.view.broker_epoch != broker_epoch {
            return Vec::new();
        }
        session.probe_requested_ms = None;
        session.gone_reason = match outcome {
            ProbeOutcome::Refused => Some(FenceReason::Refused),
            ProbeOutcome::Alive(incarnation) if incarnation != session.view.incarnation => {
                Some(FenceReason::Replaced)
            }
            // The probe did not show that the process is gone, so only the session's expiry can
            // fence the broker.
            ProbeOutcome::Alive(_) | ProbeOutcome::Unknown => None,
        };
        propose(session, now_ms, &rules).into_iter().collect()
    }

    /// The response to a heartbeat that [`Self::step`] has taken.
    #[must_use]
    pub fn response(&self, node_id: NodeId, broker_epoch: BrokerEpoch) -> SessionHeartbeatResponse {
        let session = self.sessions.as_ref().and_then(|sessions| sessions.get(&node_id));
        let session = session.filter(|session| session.view.broker_epoch == broker_epoch);
        let Some(session) = session else {
            return SessionHeartbeatResponse {
                fenced: true,
                shutdown_granted: false,
                unknown: true,
            };
        };
        let view = &session.view;
        let is_stopping = self.wants_shutdown(node_id);
        SessionHeartbeatResponse {
            fenced: view.fenced,
            // A fenced broker leads nothing, so it has nothing to hand over.
            shutdown_granted: is_stopping && (view.in_controlled_shutdown || view.fenced),
            unknown: false,
        }
    }

    /// Whether a broker's last heartbeat asked to stop.
    pub(crate) fn wants_shutdown(&self, node_id: NodeId) -> bool {
        let session = self.sessions.as_ref().and_then(|sessions| sessions.get(&node_id));
        session.and_then(|session| session.beat.as_ref()).is_some_and(|beat| beat.wants_shutdown)
    }

    /// For each fenced broker, how long it has sent no heartbeat and whether it was shutting down,
    /// as of the last input.
    pub(super) fn silences(&self) -> impl Iterator<Item = (NodeId, Silence)> {
        let fenced = self.sessions.iter().flatten().filter(|(_, session)| session.view.fenced);
        fenced.map(move |(id, session)| {
            let silence = Silence {
                quiet_ms: self.last_input_ms.saturating_sub(session.last_heartbeat_ms),
                stop_requested: session.beat.as_ref().map(|beat| beat.wants_shutdown),
                in_controlled_shutdown: session.view.in_controlled_shutdown,
            };
            (*id, silence)
        })
    }

    /// When the next session of an unfenced broker ends, at the earliest; nothing outside of a
    /// term or without brokers.
    #[must_use]
    pub fn next_expiry_ms(&self) -> Option<u64> {
        let sessions = self.sessions.iter().flat_map(BTreeMap::values);
        let unfenced = sessions.filter(|session| !session.view.fenced);
        unfenced
            .map(|session| {
                session.last_heartbeat_ms + self.config.session_ms - session.shortened_by_ms
            })
            .min()
    }

    /// Milliseconds since each broker was last heard of, or since the term began; for status pages.
    pub fn ages_ms(&self, now_ms: u64) -> Vec<(NodeId, u64)> {
        let sessions = self.sessions.iter().flatten();
        sessions
            .map(|(id, session)| (*id, now_ms.saturating_sub(session.last_heartbeat_ms)))
            .collect()
    }
}

fn same_status(first: &BrokerView, second: &BrokerView) -> bool {
    first.fenced == second.fenced && first.in_controlled_shutdown == second.in_controlled_shutdown
}

/// Returns the output that is due, and notes it in the session. Returns `None` if the same output
/// was given a moment ago.
fn propose(session: &mut Session, now_ms: u64, rules: &ExpiryRules) -> Option<Output> {
    let due = session.due_output(now_ms, rules)?;
    let last_output = session.last_proposal.as_ref();
    if last_output
        .is_some_and(|(last, at_ms)| *last == due && now_ms - at_ms < rules.config.repeat_ms)
    {
        return None;
    }
    session.last_proposal = Some((due.clone(), now_ms));
    Some(due)
}
