//! One node: carries calls and time to the production reconciler, fetchers and replica server.

use super::defaults::heartbeat_ms;
use super::leave::Leave;
use super::state::Process;
use super::state::rare::Rare;
use super::state::routine::lag::Downlink;
use super::state::swarm::Work;
use super::{Event, Message, Sim, TOPIC, TOPIC_NAME, Waiting};
use purlin_base::env::clock::{Clock as _, ManualClock};
use purlin_base::env::disk::Disk as _;
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::invariant::{self as catalogue, Invariant};
use purlin_base::types::{
    BrokerEpoch, IncarnationId, LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex,
    TimestampMs,
};
use purlin_metadata::liveness::SessionHeartbeat;
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::{Command, Response};
use purlin_node::simulated::{FetchOrder, Host};
use purlin_replication::partition::fetcher::{Core, Options, Throttle};
use purlin_replication::partition::serve::{PendingFetch, ReplicaServer};
use purlin_replication::partition::{Isolation, Partition, ReadRequest, Records, Table};
use purlin_rpc::replica::{FetchResponse, Report, ReportResponse};
use purlin_settings::config::BrokerConfig;
use purlin_storage::flush::Flusher;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

pub const DATA: &str = "/d";
const TICK_MS: i64 = 250;
const LAG_MS_MAX: i64 = 600;
const CALL_MS: i64 = 400;
const FETCH_WAIT_MS: u32 = 250;
pub const WALL_MS: i64 = 1_700_000_000_000;

/// A proposal that is under way.
#[derive(Debug, Clone)]
pub enum PendingRequest {
    Register,
    Host,
}

/// One node.
pub struct Node {
    pub id: NodeId,
    pub disk: MemoryDisk,
    pub clock: ManualClock,
    clock_at_ms: i64,
    pub flusher: Flusher,
    pub table: Arc<Table>,
    server: Arc<ReplicaServer>,
    /// There from the registration on.
    pub host: Option<Host>,
    /// In the `State` mode, there with the host.
    pub process: Option<Process>,
    /// Until then the controller cannot have fenced this process.
    pub lease_until_ms: i64,
    /// When a controller with a quorum last responded.
    pub responded_ms: i64,
    pub leave: Option<Leave>,
    /// Power losses that wait for background work, each after so many changes to the disk.
    pub interrupts: Vec<(Work, u64)>,
    ready: bool,
    /// An earlier state of the disk.
    pub backup: Option<MemoryDisk>,
    /// The next boot loses power after so many changes to the disk.
    pub boot_changes_max: Option<u64>,
    /// No boot begins before this.
    pub late_until_ms: i64,
    /// No flush completes before this.
    pub hung_until_ms: i64,
    pub downlink: Downlink,
    cores: BTreeMap<NodeId, Core>,
    throttle: Arc<Mutex<Throttle>>,
    fetching: Vec<(NodeId, (u32, i32), u64, PendingFetch)>,
    /// The report that waits for its answer, by leader.
    reporting: BTreeMap<NodeId, Report>,
    pub up: bool,
    pub paused_until_ms: i64,
    pub boot: u32,
    pub broker_epoch: Option<BrokerEpoch>,
    pub clean: bool,
    /// How much of the metadata it has applied; durable.
    pub applied: usize,
    pub slow_until_ms: i64,
    pub waiting: Vec<Waiting>,
    requested: BTreeMap<u64, PendingRequest>,
    responded: Vec<(u64, usize, Response)>,
    next_call: u64,
    pub wakes_at_ms: Option<i64>,
    flush_due: bool,
    /// From this change of its disk on the power is off.
    pub power_ends: Option<i64>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.id)
    }
}

fn fresh_parts(clock: &ManualClock) -> (Flusher, Arc<Table>, Arc<ReplicaServer>) {
    let flusher = Flusher::manual();
    let table = Arc::new(Table::new());
    let server = ReplicaServer::new(Arc::clone(&table), Arc::new(clock.clone()));
    (flusher, table, server)
}

impl Node {
    pub fn new(id: NodeId) -> Self {
        let disk = MemoryDisk::new();
        disk.create_dir_all(Path::new(DATA)).expect("an empty disk");
        disk.sync_dir(Path::new("/")).expect("an empty disk");
        let clock = ManualClock::at(TimestampMs(WALL_MS));
        let (flusher, table, server) = fresh_parts(&clock);
        Self {
            id,
            disk,
            clock,
            clock_at_ms: 0,
            flusher,
            table,
            server,
            host: None,
            process: None,
            lease_until_ms: 0,
            responded_ms: 0,
            leave: None,
            interrupts: Vec::new(),
            ready: false,
            backup: None,
            boot_changes_max: None,
            late_until_ms: 0,
            hung_until_ms: 0,
            downlink: Downlink::default(),
            cores: BTreeMap::new(),
            throttle: Arc::new(Mutex::new(Throttle::new(u64::MAX / 2_000, 0))),
            fetching: Vec::new(),
            reporting: BTreeMap::new(),
            up: true,
            paused_until_ms: 0,
            boot: 0,
            broker_epoch: None,
            clean: true,
            applied: 0,
            slow_until_ms: 0,
            waiting: Vec::new(),
            requested: BTreeMap::new(),
            responded: Vec::new(),
            next_call: 0,
            wakes_at_ms: None,
            flush_due: false,
            power_ends: None,
        }
    }

    pub fn incarnation(&self) -> IncarnationId {
        let mut bytes = [1; 16];
        bytes[..4].copy_from_slice(&self.id.0.to_be_bytes());
        bytes[4..8].copy_from_slice(&self.boot.to_be_bytes());
        IncarnationId(bytes)
    }

    pub fn partition(&self, index: PartitionIndex) -> Option<Arc<Partition>> {
        self.table.by_id(TOPIC, index)
    }

    /// What its wall clock shows at this moment of the simulation.
    pub fn time(&self, now_ms: i64) -> TimestampMs {
        TimestampMs(self.clock.now().0 + now_ms - self.clock_at_ms)
    }

    pub fn set_time(&mut self, now_ms: i64) {
        if now_ms > self.clock_at_ms {
            self.clock.advance(now_ms - self.clock_at_ms);
            self.clock_at_ms = now_ms;
        }
    }

    /// Passes the reconciler's orders to the fetchers.
    fn direct_fetchers(&mut self, broker_epoch: BrokerEpoch) {
        for order in self.host.iter().flat_map(Host::take_fetch_orders) {
            match order {
                FetchOrder::Follow(partition, leader, epoch) => {
                    for (_, core) in self.cores.iter_mut().filter(|(other, _)| **other != leader) {
                        core.remove(partition.topic_id(), partition.topic_partition().partition);
                    }
                    let core = self.cores.entry(leader).or_insert_with(|| {
                        let throttle = Arc::clone(&self.throttle);
                        let mut options = Options::new(self.id, broker_epoch, leader, throttle);
                        options.wait_ms_max = FETCH_WAIT_MS;
                        Core::new(options)
                    });
                    core.add(partition, epoch);
                }
                FetchOrder::Stop(topic, index) => {
                    for core in self.cores.values_mut() {
                        core.remove(topic, index);
                    }
                }
                FetchOrder::Flushed(topic, index, report) => {
                    if let Some(core) = self.cores.get_mut(&report.leader) {
                        core.flushed(topic, index, report);
                    }
                }
            }
        }
    }

    /// Whether the disk has reached the change at which its power fails.
    pub fn is_dark(&self) -> bool {
        self.power_ends.is_some_and(|end| i64::try_from(self.disk.changes()).expect("few") > end)
    }

    /// The power fails after so many more changes to the disk.
    pub fn cut_power_after(&mut self, changes: u64) {
        let end = self.disk.changes() + changes;
        self.disk.cut_power_at(end);
        self.power_ends = Some(i64::try_from(end).expect("few"));
    }
}

pub fn dir_of(index: PartitionIndex) -> PathBuf {
    PathBuf::from(format!("{DATA}/{TOPIC_NAME}-{index}"))
}

impl Sim {
    /// The process begins.
    pub fn boot(&mut self, id: NodeId) {
        let (now_ms, is_absent) = (self.now_ms, self.is_absent(id));
        let node = self.node_mut(id);
        if is_absent || (node.up && node.boot > 0) {
            return;
        }
        if node.late_until_ms > now_ms {
            let at_ms = node.late_until_ms;
            return self.at(at_ms, Event::Boot { node: id });
        }
        node.up = true;
        node.boot += 1;
        node.set_time(now_ms);
        (node.flusher, node.table, node.server) = fresh_parts(&node.clock);
        if let Some(changes) = node.boot_changes_max.take() {
            node.cut_power_after(changes);
        }
        node.broker_epoch = None;
        self.begin(id);
        self.register(id);
        self.settle(id);
    }

    fn begin(&mut self, id: NodeId) {
        let boot = self.node(id).boot;
        let delay = 1 + self.below(100);
        self.after(delay, Event::Beat { node: id, boot });
        self.after(delay + TICK_MS, Event::Tick { node: id, boot });
    }

    /// The process runs and is registered already.
    pub fn boot_founded(&mut self, id: NodeId, epoch: Option<BrokerEpoch>) {
        let node = self.node_mut(id);
        node.boot = 1;
        node.broker_epoch = epoch;
        self.begin(id);
        self.reconcile(id);
        self.settle(id);
    }

    /// The process is gone: what it held in memory with it.
    pub fn stop(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        node.up = false;
        node.leave = None;
        node.paused_until_ms = 0;
        node.cores.clear();
        node.fetching.clear();
        node.reporting.clear();
        node.waiting.clear();
        node.process = None;
        node.lease_until_ms = 0;
        node.host = None;
        node.ready = false;
        node.requested.clear();
        node.responded.clear();
        node.wakes_at_ms = None;
        node.flush_due = false;
        node.power_ends = None;
        node.broker_epoch = None;
        node.table = Arc::new(Table::new());
        let delay = 1 + self.below(10);
        self.after(delay, Event::Suspect { node: id });
    }

    fn register(&mut self, id: NodeId) {
        let node = self.node(id);
        let waits =
            node.requested.values().any(|requested| matches!(requested, PendingRequest::Register));
        if waits || !node.up {
            return;
        }
        let command = super::group::registration(node.id, node.incarnation(), node.clean);
        self.propose(id, command, PendingRequest::Register);
    }

    fn propose(&mut self, id: NodeId, command: Command, requested: PendingRequest) {
        let node = self.node_mut(id);
        node.next_call += 1;
        let (call, boot) = (node.next_call, node.boot);
        node.requested.insert(call, requested);
        if let Some(controller) = self.group.controller {
            let message = Message::Propose { boot, id: call, command: Box::new(command) };
            self.send(id, controller, message);
        }
        self.after(CALL_MS, Event::ProposalLost { node: id, boot, id: call });
    }

    pub fn proposal_lost(&mut self, id: NodeId, boot: u32, call: u64) {
        let node = self.node_mut(id);
        if !node.up || node.boot != boot {
            return;
        }
        match node.requested.remove(&call) {
            Some(PendingRequest::Host) => node.host.as_mut().expect("it proposed").proposed(None),
            Some(PendingRequest::Register) => self.register(id),
            None => return,
        }
        self.settle(id);
    }

    fn proposed(&mut self, id: NodeId, call: u64, response: Response) {
        let node = self.node_mut(id);
        match (node.requested.remove(&call), response) {
            (Some(PendingRequest::Register), Response::RegisterBroker(Ok(epoch))) => {
                node.broker_epoch = Some(epoch);
                node.host.iter_mut().for_each(|host| host.set_broker_epoch(epoch));
                for core in node.cores.values_mut() {
                    core.set_broker_epoch(epoch);
                }
                self.reconcile(id);
            }
            (Some(PendingRequest::Host), response) => {
                node.host.as_mut().expect("it proposed").proposed(Some(response))
            }
            _ => {}
        }
    }

    pub fn beat(&mut self, id: NodeId, boot: u32) {
        let node = self.node_mut(id);
        if !node.up || node.boot != boot {
            return;
        }
        let commits = node.host.iter().flat_map(|host| host.upkeep().commits()).collect();
        self.propose_bounds(id, commits);
        // Only a node that has just joined has any.
        let defaults = self.node(id).host.as_ref().filter(|_| self.is_routine());
        if let Some(command) = defaults.and_then(|host| host.upkeep().publication()) {
            self.administer(command);
        }
        let has_time = self.state.is_none() || self.node(id).ready || self.compare_clocks(id);
        let node = self.node_mut(id);
        node.ready |= has_time && node.host.as_ref().is_some_and(Host::is_ready);
        self.send_heartbeat(id);
        self.after(heartbeat_ms() as i64, Event::Beat { node: id, boot });
    }

    pub fn send_heartbeat(&mut self, id: NodeId) {
        let node = self.node(id);
        let reports: Vec<_> = node.host.iter().flat_map(Host::log_reports).collect();
        let beat = SessionHeartbeat {
            node_id: id,
            broker_epoch: node.broker_epoch.unwrap_or(BrokerEpoch::NONE),
            incarnation: node.incarnation(),
            applied_index: node.applied as u64,
            ready: node.ready,
            wants_shutdown: node.leave.as_ref().is_some_and(Leave::wants_shutdown),
        };
        if node.broker_epoch.is_some() {
            if let Some(controller) = self.group.controller {
                self.send(id, controller, Message::Heartbeat(beat, self.now_ms));
                for reports in reports {
                    self.send(id, controller, Message::LogReports(reports));
                }
            }
        } else {
            self.register(id);
        }
    }

    pub fn tick(&mut self, id: NodeId, boot: u32) {
        if !self.node(id).up || self.node(id).boot != boot {
            return;
        }
        let now_ms = self.now_ms;
        self.node_mut(id).set_time(now_ms);
        self.node(id).host.iter().for_each(Host::tick);
        let is_hung = self.node(id).hung_until_ms > now_ms;
        if !is_hung && self.state.is_some() {
            self.keep_up(id);
        } else if !is_hung {
            self.scrub_and_repair(id);
            if self.rng.chance(30) {
                self.node(id).host.iter().for_each(Host::checkpoint);
            }
        }
        self.after(TICK_MS, Event::Tick { node: id, boot });
        self.settle(id);
    }

    /// The node applies metadata up to an entry.
    pub fn learn(&mut self, id: NodeId, upto: usize) {
        let node = self.node_mut(id);
        if !node.up || upto <= node.applied {
            return;
        }
        node.applied = upto;
        self.reconcile(id);
        let node = self.node_mut(id);
        let ready: Vec<_> = std::mem::take(&mut node.responded);
        for (call, index, response) in ready {
            if index <= self.node(id).applied {
                self.proposed(id, call, response);
            } else {
                self.node_mut(id).responded.push((call, index, response));
            }
        }
        self.settle(id);
    }

    /// Makes the node's partitions what its applied metadata says.
    fn reconcile(&mut self, id: NodeId) {
        let now_ms = self.now_ms;
        let state = self.group.log[self.node(id).applied].state.clone();
        let config = self.config_of(id);
        let node = self.node_mut(id);
        node.set_time(now_ms);
        if let Some(host) = &mut node.host {
            host.apply(&state);
        } else if node.broker_epoch.is_some() {
            node.host = Some(Host::start(
                (id, node.incarnation()),
                (Arc::new(node.disk.clone()), Path::new(DATA)),
                Arc::new(node.clock.clone()),
                node.flusher.clone(),
                Arc::clone(&node.table),
                config,
                &state,
            ));
            if node.is_dark() {
                self.count(Rare::StopInRecovery);
            }
        }
        self.follow_metadata(id);
    }

    /// The settings that the node's process starts with.
    pub fn config_of(&self, id: NodeId) -> BrokerConfig {
        let mut config = BrokerConfig::default();
        if !self.is_routine() {
            config.set("replica.lag.time.max.ms", &LAG_MS_MAX.to_string());
        }
        let settings =
            self.plan.swarm.iter().flat_map(|it| &it.settings[usize::from(self.is_bad(id))]);
        settings.for_each(|(name, value)| config.set(name, value));
        config
    }

    pub fn arrive(&mut self, from: NodeId, to: NodeId, message: Message) {
        if !self.node(to).up {
            return;
        }
        let now_ms = self.now_ms;
        let node = self.node_mut(to);
        node.set_time(now_ms);
        match message {
            Message::Fetch { core, id, request } => match node.server.begin(from, request) {
                Ok(fetching) => node.fetching.push((from, core, id, fetching)),
                Err(error) => {
                    let response = FetchResponse::refused(error);
                    self.send(to, from, Message::Fetched { core, id, response });
                }
            },
            Message::Fetched { core, id, response } => {
                let ends = |table: &Table| -> Vec<_> {
                    table.all().iter().map(|one| one.offsets().ok().map(|it| it.log_end)).collect()
                };
                if node.boot == core.0
                    && let Some(core) = node.cores.get_mut(&from)
                {
                    let before =
                        if node.process.is_some() { ends(&node.table) } else { Vec::new() };
                    node.downlink.receive(&response, now_ms);
                    core.on_response(now_ms, id, response);
                    if !before.is_empty()
                        && before.iter().zip(ends(&node.table)).any(|(a, b)| *a > b)
                    {
                        self.count(Rare::Truncated);
                    }
                }
            }
            Message::Report { core, report } => {
                let response = node.server.report(from, &report);
                self.send(to, from, Message::Reported { core, report, response });
            }
            Message::Reported { core, report, response } => {
                self.reported(to, core, &report, Some(&response));
            }
            Message::Heartbeat(beat, sent_ms) => self.heartbeat(to, from, beat, sent_ms),
            Message::LogReports(reports) => self.logs_reported(to, reports),
            Message::BrokerHeartbeatResponse { boot, reply, lease_until_ms } => {
                if node.boot == boot {
                    let extended = node.lease_until_ms.max(lease_until_ms);
                    node.lease_until_ms = if reply.fenced { 0 } else { extended };
                    if lease_until_ms > 0 {
                        node.responded_ms = now_ms;
                        node.leave
                            .iter_mut()
                            .for_each(|it| it.is_granted |= reply.shutdown_granted);
                    }
                }
                if node.boot == boot && reply.unknown && node.requested.is_empty() {
                    node.broker_epoch = None;
                }
            }
            Message::Propose { boot, id, command } => {
                self.requested_of(to, from, boot, id, *command)
            }
            Message::Proposed { boot, id, outcome } => {
                if node.boot == boot
                    && let Some((index, response)) = outcome
                {
                    if index <= node.applied {
                        self.proposed(to, id, *response);
                    } else {
                        node.responded.push((id, index, *response));
                    }
                }
            }
        }
        self.settle(to);
    }

    pub fn fetch_lost(&mut self, id: NodeId, (boot, leader): (u32, i32), sent: u64) {
        let now_ms = self.now_ms;
        let node = self.node_mut(id);
        if node.up
            && node.boot == boot
            && let Some(core) = node.cores.get_mut(&NodeId(leader))
        {
            core.on_failure(now_ms, sent);
            self.settle(id);
        }
    }

    pub fn reported(
        &mut self,
        id: NodeId,
        (boot, leader): (u32, i32),
        report: &Report,
        response: Option<&ReportResponse>,
    ) {
        let node = self.node_mut(id);
        let leader = NodeId(leader);
        if !node.up || node.boot != boot || node.reporting.get(&leader) != Some(report) {
            return;
        }
        node.reporting.remove(&leader);
        if let Some(core) = node.cores.get_mut(&leader) {
            core.on_report(report, response);
        }
        self.settle(id);
    }

    pub fn flush(&mut self, id: NodeId, boot: u32) {
        let now_ms = self.now_ms;
        let is_stream = self.plan.has_streams && now_ms / 100 % 2 == 1;
        let node = self.node_mut(id);
        if !node.up || node.boot != boot {
            return;
        }
        if node.hung_until_ms > now_ms {
            let until = node.hung_until_ms;
            return self.at(until, Event::Flush { node: id, boot });
        }
        node.set_time(now_ms);
        node.flush_due = false;
        if is_stream {
            node.flusher.flush_waiting_as_streams();
        } else {
            node.flusher.flush_waiting();
        }
        self.settle(id);
    }

    /// After anything that happened on a node: what its partitions said is carried on.
    pub fn settle(&mut self, id: NodeId) {
        if !self.node(id).up {
            return;
        }
        let now_ms = self.now_ms;
        self.node_mut(id).set_time(now_ms);
        if !self.node(id).is_dark() {
            self.run_process(id);
        }
        if self.power_is_out(id) {
            return;
        }
        self.carry_notes(id);
        self.reply_to_producers(id);
        self.serve(id);
        self.fetch(id);
        self.watch(id);
        let node = self.node_mut(id);
        if node.flusher.waiting_count() > 0 && !node.flush_due {
            node.flush_due = true;
            let boot = node.boot;
            let delay = self.below(self.plan.flush_ms_max);
            self.after(delay, Event::Flush { node: id, boot });
        }
    }

    fn carry_notes(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        let Some(broker_epoch) = node.broker_epoch else { return };
        node.direct_fetchers(broker_epoch);
        let busy =
            node.requested.values().any(|requested| matches!(requested, PendingRequest::Host));
        if !busy && let Some(command) = node.host.as_mut().and_then(Host::proposal) {
            self.propose(id, command, PendingRequest::Host);
        }
    }

    fn serve(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        let server = Arc::clone(&node.server);
        let mut responses = Vec::new();
        let mut open = Vec::new();
        for (from, core, sent, fetching) in std::mem::take(&mut node.fetching) {
            match server.poll(&fetching) {
                Some(response) => responses.push((from, core, sent, response)),
                None => open.push((from, core, sent, fetching)),
            }
        }
        let until = open.iter().map(|(.., fetching)| fetching.deadline_ms()).min();
        node.fetching = open;
        for (from, core, sent, response) in responses {
            self.send(id, from, Message::Fetched { core, id: sent, response });
        }
        if let Some(until) = until {
            self.wake(id, until);
        }
    }

    fn fetch(&mut self, id: NodeId) {
        let now_ms = self.now_ms;
        let node = self.node_mut(id);
        let boot = node.boot;
        let (mut requests, mut reports, mut wakes) = (Vec::new(), Vec::new(), Vec::new());
        let resumes_at_ms = node.downlink.resumes_at_ms(now_ms);
        for (leader, core) in &mut node.cores {
            while resumes_at_ms.is_none()
                && let Some(mut sent) = core.next_request(now_ms)
            {
                node.downlink.limit(&mut sent.request, now_ms);
                requests.push((*leader, sent));
            }
            // One at a time: what is flushed meanwhile goes with the next.
            if !node.reporting.contains_key(leader) {
                reports.extend(core.flush_report().map(|report| (*leader, report)));
            }
            wakes.extend(resumes_at_ms.or(core.wakes_at_ms()));
        }
        for (leader, report) in reports {
            let core = (boot, leader.0);
            self.node_mut(id).reporting.insert(leader, report.clone());
            self.after(CALL_MS, Event::ReportLost { node: id, core, report: report.clone() });
            self.send(id, leader, Message::Report { core, report });
        }
        for (leader, sent) in requests {
            let core = (boot, leader.0);
            let message = Message::Fetch { core, id: sent.id, request: sent.request };
            self.send(id, leader, message);
            self.after(CALL_MS * 2, Event::FetchLost { node: id, core, id: sent.id });
        }
        if let Some(first) = wakes.into_iter().min() {
            self.wake(id, first);
        }
    }

    pub fn wake(&mut self, id: NodeId, at_ms: i64) {
        let at_ms = at_ms.max(self.now_ms + 1);
        let node = self.node_mut(id);
        if node.wakes_at_ms.is_none_or(|planned| planned > at_ms) {
            node.wakes_at_ms = Some(at_ms);
            let boot = node.boot;
            self.at(at_ms, Event::Wake { node: id, boot });
        }
    }

    /// Whether the committed records from `unflushed` on may be only in the page cache: a chore has
    /// set `write.caching` on their topic, and none of them is a transaction marker.
    fn may_be_cached(&self, partition: &Partition, unflushed: Offset) -> bool {
        let topic = ConfigResource::Topic(partition.topic_partition().topic.clone());
        let mut configs = self.group.log.iter().filter_map(|entry| entry.state.configs(&topic));
        if !configs.any(|all| all.get("write.caching").is_some_and(|value| value == "true")) {
            return false;
        }
        let request = ReadRequest {
            offset: unflushed,
            bytes_max: 1 << 20,
            at_least_one: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: LeaderEpoch::NONE,
        };
        match partition.reads().read(request).map(|reply| reply.records) {
            Ok(Records::Ready(bytes)) => {
                BatchIter::new(&bytes).flatten().all(|(header, _)| !header.is_control())
            }
            // Only the tail cache can be read without changing the run.
            Ok(Records::Cold(_)) | Err(_) => true,
        }
    }

    /// Holds what can be seen of a node against the catalogue.
    fn watch(&mut self, id: NodeId) {
        for partition in self.node(id).table.all() {
            let (topic, index) = (partition.topic_id(), partition.topic_partition().partition);
            let Ok(offsets) = partition.offsets() else { continue };
            let order = catalogue::offset_order(
                offsets.log_start,
                offsets.last_stable,
                offsets.high_watermark,
                offsets.log_end,
            );
            self.broken(order);
            if !partition.is_leader() {
                continue;
            }
            let epoch = offsets.leader_epoch;
            let led =
                self.leaders.entry(PartitionId::new(topic, index)).or_default().note(epoch, id);
            self.broken(led);
            if !self.watermarks.contains_key(&(topic, index, id, epoch)) {
                self.note_leader(id, topic, index);
            }
            let known =
                self.watermarks.entry((topic, index, id, epoch)).or_insert(offsets.high_watermark);
            let before = std::mem::replace(known, offsets.high_watermark);
            let monotonic = catalogue::monotonic_high_watermark(id, before, offsets.high_watermark);
            self.broken(monotonic);
            let durable = catalogue::check(
                Invariant::DurableAcknowledgement,
                offsets.high_watermark <= offsets.flushed
                    || before == offsets.high_watermark
                    || self.may_be_cached(&partition, offsets.flushed.max(before)),
                || format!("leader {id} shows {offsets:?}"),
            );
            self.broken(durable);
        }
    }
}
