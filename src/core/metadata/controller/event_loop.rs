//! The controller's event loop: it registers and fences brokers while this node leads the metadata
//! Raft group.
//!
//! Heartbeats go into the pure `liveness` module, which decides whom to fence, unfence or probe.
//! Proposals and probes run as concurrent jobs, so that they never delay a heartbeat's response.
//!
//! A term's work begins only once all entries of earlier terms are applied here. A request that is
//! pending when the term ends fails, and is not kept for the next. No decision uses the wall clock.
//!
//! A probe connects to a broker's address to see which process runs there. A broker with a hung or
//! full disk is demoted: it is put in controlled shutdown, but keeps running. A partition leader
//! drains by pausing its writes until its successor has caught up. A link is the direct connection
//! between two nodes.

mod registration;

use super::super::controller::proposer::{HandoverMode, Proposer};
use super::super::liveness::{
    BrokerView, Fitness, Input, Liveness, LivenessConfig, Output, ProbeOutcome, SessionHeartbeat,
    VoterTimeout,
};
use super::super::ownership::{Probe, Process, Registrations};
use super::super::peers::Peers;
use super::super::raft::{Contacts, node_id};
use super::super::session_lease::own_session_reduction_ms;
use super::super::state::plan::{plan_elections_after_growth, plan_preferred_leaders};
use super::super::state::proposal::{Extension, Proposal};
use super::super::state::{
    Broker, ChangeFencing, Command, ElectLeaders, ElectionKind, FencingChange, Refusal,
    RegisterBroker, Response,
};
use super::super::{Cause, ControllerOptions, Delta, Error, Image};
use super::fencing_reasons::{self, Evidence};
use super::links::LinkWatch;
use super::rebalancer::Rebalancer;
use super::unconfirmed_brokers::UnconfirmedBrokers;
use super::validator::Validator;
use super::{handover, membership};
use crate::limits::{
    CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS, CONTROLLER_QUEUE_MAX, METADATA_QUORUM_CHECK_MS,
};
use crate::messages::control::{BrokerHeartbeatResponse, Heartbeat};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::errors::RaftError;
use purlin_base::env::coalesced_timer;
use purlin_base::env::running::RunningInstant;
use purlin_base::env::spawn::{self, AbortOnDrop};
use purlin_base::types::{BrokerEpoch, IncarnationId, NodeId, PartitionIndex};
use purlin_rpc::ProbeResponse;
use registration::PendingRegistration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

/// The most preferred leaders that one command elects.
const LEADER_REBALANCE_PARTITIONS_MAX: usize = 1_000;

/// The channel for the response to a [`Message`].
pub(super) type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// The outcome of a registration, and the count of applied metadata entries at that point.
pub(super) type Registered = (Result<BrokerEpoch, Refusal>, u64);

/// A request to the controller's task.
#[derive(Debug)]
pub(super) enum Message {
    Heartbeat(Heartbeat, Reply<BrokerHeartbeatResponse>),
    Register(Box<RegisterBroker>, Reply<Registered>),
    /// The connections to this process of a broker were closed or reset, so it may have died.
    Suspected(NodeId, IncarnationId),
}

/// The controller's task, which lives across terms.
#[derive(Debug)]
pub(super) struct EventLoop {
    /// This node's Raft member, through which commands are proposed.
    pub(super) proposer: Arc<Proposer>,
    /// Proposes moves of replicas between nodes.
    pub(super) rebalancer: Arc<Rebalancer>,
    /// Serialises validated commands, so that each sees the effect of those before it.
    pub(super) validator: Arc<Validator>,
    /// What is known of other Raft members from their calls and responses.
    pub(super) contacts: Arc<Contacts>,
    /// The network to other nodes, which probes them and reports lost connections.
    pub(super) peers: Arc<dyn Peers>,
    pub(super) options: ControllerOptions,
    pub(super) messages: mpsc::Receiver<Message>,
    /// Whether this process has been the controller before.
    pub(super) has_been_controller: bool,
}

/// Why a term's work ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopReason {
    /// This node no longer leads.
    LeadershipLost,
    /// openraft has stopped.
    EngineStopped,
}

/// The result of a proposal or probe that ran concurrently with the loop.
enum JobResult {
    /// A probe of a suspected broker has ended.
    Probed { node_id: NodeId, broker_epoch: BrokerEpoch, outcome: ProbeOutcome },
    /// The proposal of fencing changes has ended, with or without success.
    FencingProposalEnded,
    /// A registration had to wait, and must now be accepted or refused. It comes with what a probe
    /// has found, if one was made.
    Undecided(Box<PendingRegistration>, Option<Probe>),
    /// The registration of the given broker was committed, or has failed.
    Registered(NodeId),
    /// A job has ended that needs no follow-up.
    Other,
}

impl EventLoop {
    /// Runs until the engine stops.
    pub(super) async fn run(mut self) {
        let mut roles = self.proposer.raft.role_changes();
        loop {
            let term = self.led_term();
            if let Some(term) = term {
                if self.lead(term).await == StopReason::EngineStopped {
                    return;
                }
                continue;
            }
            tokio::select! {
                changed = roles.changed() => if changed.is_err() { return },
                message = self.messages.recv() => match message {
                    Some(message) => self.refuse(message),
                    None => return,
                },
                // openraft signals no change when a quorum responds again, so the loop has to poll.
                () = coalesced_timer::sleep(Duration::from_millis(METADATA_QUORUM_CHECK_MS)) => {}
            }
        }
    }

    /// The term that this node leads, if it does.
    fn led_term(&self) -> Option<u64> {
        let leads = self.proposer.leads();
        leads.then(|| self.proposer.raft.roles().vote.leader_id().term)
    }

    /// Responds to a message with the error that this node is not the controller.
    fn refuse(&self, message: Message) {
        let error = || self.proposer.not_controller();
        // The caller may have given up meanwhile.
        match message {
            Message::Heartbeat(_, reply) => drop(reply.send(Err(error()))),
            Message::Register(_, reply) => drop(reply.send(Err(error()))),
            Message::Suspected(..) => {}
        }
    }

    /// Does the controller's work for one term.
    async fn lead(&mut self, term: u64) -> StopReason {
        let mut roles = self.proposer.raft.role_changes();
        if let Some(end) = self.catch_up(term).await {
            return end;
        }
        purlin_base::info!(term, node = %self.proposer.node_id, "this node is the controller");
        let proposer = Arc::clone(&self.proposer);
        let validator = Arc::clone(&self.validator);
        let (silent, silent_receiver) = watch::channel(BTreeSet::new());
        let members = AbortOnDrop(spawn::spawn("metadata members", async move {
            membership::maintain(&proposer, &validator, silent_receiver).await;
        }));
        let rebalancer =
            AbortOnDrop(spawn::spawn("rebalance", Arc::clone(&self.rebalancer).drive()));
        let postponed = handover::retry_postponed(Arc::clone(&self.proposer));
        let postponed = AbortOnDrop(spawn::spawn("postponed moves", postponed));
        let mut changes = self.proposer.publisher.subscribe();
        let Some((image, _)) = changes.next().await else { return StopReason::EngineStopped };
        let mut term_state = TermState::new(self, &image);
        self.has_been_controller = true;
        let mut ticks = coalesced_timer::interval(Duration::from_millis(self.options.heartbeat_ms));
        // `disconnections` is `None` if this node has no network to other nodes. It then gets no
        // heartbeats from them, so it must not expire sessions.
        let sees_disconnections = self.peers.disconnections().is_some();
        let rebalance_interval = Duration::from_secs(self.options.rebalance_interval_s.max(1));
        let mut rebalance =
            tokio::time::interval_at(Instant::now() + rebalance_interval, rebalance_interval);
        rebalance.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let end = loop {
            tokio::select! {
                // The order matters: a broker sends heartbeats as soon as it learns of its
                // registration, and the loop must see the registration first.
                biased;
                changed = roles.changed() => match changed {
                    Err(_) => break StopReason::EngineStopped,
                    Ok(()) if self.led_term() != Some(term) => break StopReason::LeadershipLost,
                    Ok(()) => {}
                },
                change = changes.next() => match change {
                    None => break StopReason::EngineStopped,
                    Some((image, delta)) => term_state.on_applied(&image, &delta),
                },
                Some(job_result) = term_state.jobs.next() => term_state.job_finished(job_result),
                _ = ticks.tick() => {
                    if self.led_term() != Some(term) {
                        break StopReason::LeadershipLost;
                    }
                    if sees_disconnections {
                        term_state.tick();
                        term_state.move_leaders_off_broken_links();
                        silent.send_replace(term_state.silent_nodes(&self.rebalancer));
                    }
                }
                _ = rebalance.tick(), if self.options.auto_leader_rebalance => term_state.rebalance_leaders(),
                message = self.messages.recv() => match message {
                    None => break StopReason::EngineStopped,
                    Some(message) => term_state.handle_message(message),
                },
            }
        };
        drop((members, rebalancer, postponed));
        purlin_base::info!(term, node = %self.proposer.node_id, "this node is not the controller any more");
        end
    }

    /// Waits until everything that was committed before this term is applied here.
    async fn catch_up(&self, term: u64) -> Option<StopReason> {
        loop {
            match self.proposer.raft.catch_up().await {
                Ok(()) => return None,
                Err(RaftError::Fatal(_)) => return Some(StopReason::EngineStopped),
                // The members may not have heard of this leader yet.
                Err(RaftError::APIError(error)) => {
                    purlin_base::debug!(%error, term, "the controller waits for a quorum");
                }
            }
            if self.led_term() != Some(term) {
                return Some(StopReason::LeadershipLost);
            }
            tokio::time::sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
        }
    }
}

/// The controller's in-memory state for one term.
struct TermState {
    proposer: Arc<Proposer>,
    peers: Arc<dyn Peers>,
    /// The session timeout of brokers.
    session_ms: u64,
    auto_leader_rebalance: bool,
    /// The origin of the times that `liveness` gets.
    term_began: RunningInstant,
    liveness: Liveness,
    /// Which brokers have stopped applying metadata, or report a bad disk.
    fitness: Fitness,
    /// Decides when a voter has been unresponsive for so long that it should lose its vote.
    voter_timeout: VoterTimeout,
    /// Which links between nodes are broken.
    links: LinkWatch,
    /// The newest applied metadata that this loop has seen.
    image: Arc<Image>,
    /// The fencing changes for the next proposal.
    pending_fencing: BTreeMap<NodeId, FencingChange>,
    /// Why each broker in `pending_fencing` changes, for the history.
    pending_reasons: BTreeMap<NodeId, String>,
    /// Whether a proposal of fencing changes is in flight.
    is_proposing_fencing: bool,
    /// Dropping this sender makes the proposal in flight stop waiting for leaders to drain.
    cancel_drain: Option<oneshot::Sender<()>>,
    /// After an outage, the brokers that are not yet known to run or to have stopped. Fencing waits
    /// for them, so that all stopped brokers are fenced in one command.
    unconfirmed: UnconfirmedBrokers,
    /// Registrations that wait until the unconfirmed brokers are fenced. A registration fences its
    /// broker's earlier process, which would otherwise happen outside that one command.
    deferred_registrations: BTreeMap<NodeId, (RegisterBroker, Reply<Registered>)>,
    /// The registrations that are admitted, but not committed yet.
    registrations: Registrations,
    /// The proposals and probes that are in flight.
    jobs: FuturesUnordered<BoxFuture<'static, JobResult>>,
}

/// A broker's registration, in the form that `liveness` takes.
fn broker_view(broker: &Broker, image: &Image) -> BrokerView {
    BrokerView {
        node_id: broker.id,
        broker_epoch: broker.epoch,
        incarnation: broker.incarnation,
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        index: image.applied_count().saturating_sub(1),
    }
}

impl TermState {
    fn new(event_loop: &EventLoop, image: &Arc<Image>) -> Self {
        let options = &event_loop.options;
        let config = LivenessConfig {
            session_ms: options.session_timeout_ms,
            heartbeat_ms: options.heartbeat_ms,
            repeat_ms: CONTROL_CALL_MS_MAX,
        };
        let predecessor = event_loop.contacts.take_predecessor();
        event_loop.proposer.journal.record_election(predecessor.map(|(node, _)| node));
        let is_after_outage = predecessor.is_none() && !event_loop.has_been_controller;
        let mut this = Self {
            proposer: Arc::clone(&event_loop.proposer),
            peers: Arc::clone(&event_loop.peers),
            session_ms: options.session_timeout_ms,
            auto_leader_rebalance: options.auto_leader_rebalance,
            term_began: RunningInstant::now(),
            liveness: Liveness::new(config),
            fitness: Fitness::default(),
            voter_timeout: VoterTimeout::new(options.session_timeout_ms, is_after_outage),
            links: LinkWatch::new(Arc::clone(&event_loop.contacts)),
            image: Arc::clone(image),
            pending_fencing: BTreeMap::new(),
            pending_reasons: BTreeMap::new(),
            is_proposing_fencing: false,
            cancel_drain: None,
            unconfirmed: UnconfirmedBrokers::default(),
            deferred_registrations: BTreeMap::new(),
            registrations: Registrations::default(),
            jobs: FuturesUnordered::new(),
        };
        let brokers = image.brokers().map(|broker| broker_view(broker, image)).collect();
        this.step(Input::TermStarted(brokers));
        let local_id = this.proposer.node_id;
        let others = || image.brokers_alive().map(|broker| broker.id).filter(|id| *id != local_id);
        if predecessor.is_none() && event_loop.peers.disconnections().is_some() {
            this.unconfirmed = UnconfirmedBrokers::of(others());
        }
        if let Some((predecessor, silence)) = predecessor {
            // The previous controller gets a shorter first session, so that it is fenced sooner.
            // But its broker may still count on a full session that an earlier controller granted,
            // and must not be fenced before that ends. At least `silence`, the time since it was
            // last heard from, has passed of such a session. So the session is shortened by
            // `min(reduction_ms, silence)`.
            let reduction_ms = own_session_reduction_ms(options.session_timeout_ms);
            this.liveness
                .shorten_session(predecessor, reduction_ms.min(silence.as_millis() as u64));
        }
        // A broker that died with the last controller gets a fresh session like all others. Probing
        // each broker once finds it before that session ends.
        for id in others() {
            this.step(Input::Suspected(id));
        }
        this
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.term_began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Passes an input to `liveness`, and carries out its outputs.
    fn step(&mut self, input: Input) {
        for output in self.liveness.step(self.now_ms(), input) {
            match output {
                Output::Fence { node_id, broker_epoch, reason } => {
                    if self.fitness.is_stalled(node_id) {
                        purlin_base::warn!(node = %node_id, "fencing a broker that stopped applying metadata");
                    } else if self.links.is_unreachable(node_id) {
                        purlin_base::warn!(node = %node_id, "fencing a broker that cannot be reached");
                    } else {
                        purlin_base::info!(node = %node_id, ?reason, "fencing a broker");
                    }
                    self.unconfirmed.confirm(node_id);
                    let reason = self.evidence_against(node_id).explain(reason);
                    self.edit_fencing_change(node_id, broker_epoch, &reason, |change| {
                        change.fenced = true
                    });
                }
                Output::Unfence { node_id, broker_epoch } => {
                    let reason = fencing_reasons::READY_REASON;
                    self.edit_fencing_change(node_id, broker_epoch, reason, |change| {
                        change.fenced = false
                    });
                }
                Output::GrantShutdown { node_id, broker_epoch } => {
                    let reason = fencing_reasons::STOP_REASON;
                    self.edit_fencing_change(node_id, broker_epoch, reason, |change| {
                        change.in_controlled_shutdown = true;
                    });
                }
                Output::Probe { node_id, broker_epoch } => self.probe(node_id, broker_epoch),
            }
        }
        self.propose_fencing();
    }

    fn evidence_against(&self, node_id: NodeId) -> Evidence {
        let broker = self.image.broker(node_id);
        Evidence {
            session_ms: self.session_ms,
            wants_shutdown: self.liveness.wants_shutdown(node_id),
            has_handed_over: broker.is_some_and(|broker| broker.in_controlled_shutdown),
            is_stalled: self.fitness.is_stalled(node_id),
            is_unreachable: self.links.is_unreachable(node_id),
        }
    }

    /// Edits the broker's pending fencing change, which may fence it, unfence it, or begin or end
    /// its controlled shutdown.
    fn edit_fencing_change(
        &mut self,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
        reason: &str,
        change: impl FnOnce(&mut FencingChange),
    ) {
        let Some(broker) = self.image.broker(node_id) else { return };
        let now = FencingChange {
            node_id,
            broker_epoch,
            fenced: broker.fenced,
            in_controlled_shutdown: broker.in_controlled_shutdown,
        };
        let pending = self.pending_fencing.entry(node_id).or_insert_with(|| now.clone());
        if pending.broker_epoch != broker_epoch {
            *pending = now;
        }
        change(pending);
        self.pending_reasons.insert(node_id, reason.to_owned());
    }

    /// Proposes the pending fencing changes. Only one proposal is in flight, and changes that arise
    /// meanwhile go into the next.
    fn propose_fencing(&mut self) {
        // The proposal waits for leaders to drain only if all of its changes are requested
        // shutdowns. A fenced or demoted broker may be unable to drain, and its partitions are
        // stalled already.
        let only_stops = (self.pending_fencing.values())
            .all(|change| !change.fenced && self.liveness.wants_shutdown(change.node_id));
        if self.pending_fencing.values().any(|change| change.fenced) {
            // The drain in flight is cancelled, because it may be waiting for a broker that is
            // about to be fenced.
            self.cancel_drain = None;
        }
        if self.is_proposing_fencing || self.unconfirmed.is_waiting() {
            return;
        }
        if self.pending_fencing.is_empty() {
            for (command, reply) in std::mem::take(&mut self.deferred_registrations).into_values() {
                self.register(command, reply);
            }
            return;
        }
        self.is_proposing_fencing = true;
        let (cancel_drain, interrupted) = oneshot::channel();
        self.cancel_drain = only_stops.then_some(cancel_drain);
        let changes = std::mem::take(&mut self.pending_fencing).into_values().collect();
        let cause =
            Cause::of_nodes(std::mem::take(&mut self.pending_reasons).into_iter().collect());
        let proposer = Arc::clone(&self.proposer);
        self.jobs.push(Box::pin(async move {
            let command = Proposal::from(Command::ChangeFencing(ChangeFencing { changes }));
            let prepared = tokio::select! {
                biased;
                _ = interrupted => None,
                prepared = proposer.handovers.prepare(&proposer, &command) => prepared,
            };
            let (approved_transfers, _commit_lock) = prepared.unzip();
            let urgency = HandoverMode::Immediate(approved_transfers.unwrap_or_default());
            let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
            match cause.scope(proposer.commit(command, urgency, within)).await {
                Ok(written) => {
                    if let Response::ChangeFencing(results) = written.response {
                        // The usual cause is that the broker has registered again meanwhile.
                        for refusal in results.into_iter().filter_map(Result::err) {
                            purlin_base::debug!(%refusal, "a fencing change was refused");
                        }
                    }
                }
                Err(error) => purlin_base::info!(%error, "brokers were not fenced or unfenced yet"),
            }
            JobResult::FencingProposalEnded
        }));
    }

    fn probe(&mut self, node_id: NodeId, broker_epoch: BrokerEpoch) {
        let Some(broker) = self.image.broker(node_id) else { return };
        let probing = self.probe_address(broker);
        self.jobs.push(Box::pin(async move {
            let outcome = match probing.await {
                ProbeResponse::Responds(probed) => ProbeOutcome::Alive(probed.incarnation),
                ProbeResponse::Refused => ProbeOutcome::Refused,
                ProbeResponse::Unknown => ProbeOutcome::Unknown,
            };
            JobResult::Probed { node_id, broker_epoch, outcome }
        }));
    }

    fn probe_address(&self, broker: &Broker) -> BoxFuture<'static, ProbeResponse> {
        let probing = self.peers.probe(&broker.rpc);
        // If this node reaches the broker only through a relay, a refused connection proves
        // nothing: a firewall may block the direct link to a live broker.
        let is_relayed = self.links.current().is_cut(self.proposer.node_id, broker.id);
        Box::pin(async move {
            match probing.await {
                ProbeResponse::Refused if is_relayed => ProbeResponse::Unknown,
                probed => probed,
            }
        })
    }

    fn job_finished(&mut self, job_result: JobResult) {
        match job_result {
            JobResult::Probed { node_id, broker_epoch, outcome } => {
                if outcome != ProbeOutcome::Unknown {
                    self.unconfirmed.confirm(node_id);
                }
                self.step(Input::Probed { node_id, broker_epoch, outcome });
            }
            JobResult::FencingProposalEnded => {
                self.is_proposing_fencing = false;
                self.propose_fencing();
            }
            JobResult::Undecided(pending_registration, probe) => {
                self.decide(pending_registration, probe)
            }
            JobResult::Registered(node_id) => self.registrations.settle(node_id),
            JobResult::Other => {}
        }
    }

    fn on_applied(&mut self, image: &Arc<Image>, delta: &Delta) {
        let before = std::mem::replace(&mut self.image, Arc::clone(image));
        if self.auto_leader_rebalance {
            self.elect_preferred(plan_elections_after_growth(before.state(), image.state(), delta));
        }
        for id in &delta.brokers {
            match image.broker(*id) {
                Some(broker) => self.step(Input::Registered(broker_view(broker, image))),
                None => self.step(Input::Unregistered(*id)),
            }
        }
    }

    fn handle_message(&mut self, message: Message) {
        match message {
            Message::Heartbeat(heartbeat, reply) => {
                self.unconfirmed.confirm(heartbeat.node_id);
                // The caller may have given up meanwhile.
                drop(reply.send(Ok(self.heartbeat(heartbeat))));
            }
            Message::Suspected(node_id, incarnation) => {
                // A lost connection of an earlier process says nothing about the current one.
                if self
                    .image
                    .broker(node_id)
                    .is_some_and(|broker| broker.incarnation == incarnation)
                {
                    self.step(Input::Suspected(node_id));
                }
            }
            Message::Register(command, reply)
                if self.unconfirmed.is_waiting() && self.image.is_alive(command.node_id) =>
            {
                self.unconfirmed.confirm(command.node_id);
                self.deferred_registrations.insert(command.node_id, (*command, reply));
                self.propose_fencing();
            }
            Message::Register(command, reply) => self.register(*command, reply),
        }
    }

    fn heartbeat(&mut self, heartbeat: Heartbeat) -> BrokerHeartbeatResponse {
        let node_id = heartbeat.node_id;
        let broker_epoch = heartbeat.broker_epoch;
        let process = Process { node: node_id, incarnation: heartbeat.incarnation };
        if !self.registrations.may_renew(process) {
            return BrokerHeartbeatResponse::RegisterAgain;
        }
        let demoted = self.update_session_and_demotion(SessionHeartbeat {
            node_id,
            broker_epoch,
            incarnation: heartbeat.incarnation,
            applied_index: heartbeat.applied_count.saturating_sub(1),
            ready: heartbeat.ready,
            wants_shutdown: heartbeat.wants_shutdown,
        });
        let response = self.liveness.response(node_id, broker_epoch);
        if response.unknown {
            return BrokerHeartbeatResponse::RegisterAgain;
        }
        BrokerHeartbeatResponse::Known {
            fenced: response.fenced,
            may_stop: response.shutdown_granted || demoted,
        }
    }

    /// Passes a heartbeat to `fitness` and `liveness`. Returns whether the broker is demoted.
    fn update_session_and_demotion(&mut self, mut beat: SessionHeartbeat) -> bool {
        let node = beat.node_id;
        let image = Arc::clone(&self.image);
        let current = image.broker(node).filter(|broker| broker.epoch == beat.broker_epoch);
        let Some(broker) = current.filter(|_| !beat.wants_shutdown) else {
            self.step(Input::Heartbeat(beat));
            return false;
        };
        let applied_index = self.proposer.publisher.image().applied_count().saturating_sub(1);
        self.fitness.observe(self.now_ms(), &beat, applied_index);
        // The heartbeats of a stalled broker do not renew its session, and it stays fenced until it
        // applies entries again. A broker is stalled if it has stopped applying metadata. An
        // unreachable broker is treated alike, because it will stall and its followers cannot
        // fetch.
        let stalled = self.fitness.is_stalled(node) || self.links.is_unreachable(node);
        if !stalled || broker.fenced {
            beat.ready &= !stalled;
            self.step(Input::Heartbeat(beat));
        }
        // The demotion is not updated while a proposal is in flight, because a fencing change sets
        // both `fenced` and `in_controlled_shutdown`. It would copy `fenced` from the current
        // image, and so unfence a broker that the proposal fences.
        if !broker.fenced && !self.is_proposing_fencing {
            let demoted = self.fitness.demotes(image.state(), node);
            if demoted != broker.in_controlled_shutdown {
                purlin_base::info!(%node, demoted, "the disk condition of a broker changed");
                let reason = fencing_reasons::of_demotion(demoted);
                self.edit_fencing_change(node, broker.epoch, reason, |change| {
                    change.in_controlled_shutdown = demoted
                });
                self.propose_fencing();
            }
        }
        broker.in_controlled_shutdown
    }

    /// Lets preferred replicas lead again where they can.
    fn rebalance_leaders(&mut self) {
        let partitions = plan_preferred_leaders(
            self.image.state(),
            LEADER_IMBALANCE_PERCENT,
            LEADER_REBALANCE_PARTITIONS_MAX,
        );
        self.elect_preferred(partitions);
    }

    /// Expires sessions, unless this controller may be the one that is cut off.
    fn tick(&mut self) {
        let now_ms = self.now_ms();
        let voters: Vec<NodeId> =
            self.proposer.raft.membership().voter_ids().map(node_id).collect();
        self.links.note_missed(self.liveness.note_overdue_voters(now_ms, &voters));
        self.step(Input::Tick);
        if self.unconfirmed.is_waiting() && now_ms >= self.session_ms {
            self.fence_unconfirmed();
        }
    }

    /// The nodes that should lose their votes, if they have any.
    fn silent_nodes(&self, rebalancer: &Rebalancer) -> BTreeSet<NodeId> {
        let is_exempt = |node| !rebalancer.may_replace(self.image.state(), node);
        self.voter_timeout.silent_nodes(self.now_ms(), &self.liveness, &self.fitness, is_exempt)
    }

    /// Fences the brokers that are still unconfirmed one session timeout after the term began.
    /// [`Liveness`] may not do that: brokers with a deferred registration send no heartbeats, and
    /// if it misses those of most voters, it assumes that this controller is cut off and expires no
    /// session. A deferred registration from another node proves that this controller is reachable,
    /// and without one nobody is fenced here.
    fn fence_unconfirmed(&mut self) {
        let is_reachable =
            self.deferred_registrations.keys().any(|id| *id != self.proposer.node_id);
        for id in self.unconfirmed.take_remaining().into_iter().filter(|_| is_reachable) {
            if let Some(epoch) = self.image.broker(id).map(|broker| broker.epoch) {
                let reason = fencing_reasons::ABSENT_REASON;
                self.edit_fencing_change(id, epoch, reason, |change| change.fenced = true);
            }
        }
        self.propose_fencing();
    }

    /// Moves partition leaders that could commit only by relaying traffic through another node.
    fn move_leaders_off_broken_links(&mut self) {
        let moves = self.links.tick(self.now_ms(), &self.image);
        if moves.is_empty() || self.jobs.len() >= CONTROLLER_QUEUE_MAX {
            return;
        }
        purlin_base::info!(partitions = moves.len(), "moving leaders away from broken links");
        let proposer = Arc::clone(&self.proposer);
        self.jobs.push(Box::pin(async move {
            let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
            let cause = Cause::rule("the leader could not connect to its followers directly");
            let writing = proposer.write(Extension::MoveLeaders(moves), within);
            if let Err(error) = cause.scope(writing).await {
                purlin_base::info!(%error, "leaders were not moved; trying again");
            }
            JobResult::Other
        }));
    }

    fn elect_preferred(&mut self, mut partitions: Vec<(String, PartitionIndex)>) {
        partitions.retain(|(topic, index)| self.links.may_prefer(&self.image, topic, *index));
        if partitions.is_empty() || self.jobs.len() >= CONTROLLER_QUEUE_MAX {
            return;
        }
        purlin_base::info!(partitions = partitions.len(), "preferred replicas lead again");
        let proposer = Arc::clone(&self.proposer);
        self.jobs.push(Box::pin(async move {
            let elect =
                ElectLeaders { kind: ElectionKind::Preferred, partitions: Some(partitions) };
            let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
            if let Err(error) = handover::elect_preferred(&proposer, elect, within).await {
                purlin_base::info!(%error, "preferred leaders were not elected; trying again later");
            }
            JobResult::Other
        }));
    }
}

/// The percentage of a broker's preferred partitions that others may lead before it gets them back
/// (`leader.imbalance.per.broker.percentage`).
const LEADER_IMBALANCE_PERCENT: u32 = 10;
