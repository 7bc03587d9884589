//! The state of the ownership model, and what each action does to it.
//!
//! Node 0 is modelled in full: its directories, their processes, and its registration. Node 1 only
//! runs and responds. Raft is abstract: one committed registration, and proposals that a change of
//! controller may drop. A lease ends no later than its session.

use purlin_base::types::{IncarnationId, NodeId};
use purlin_metadata::ownership::{
    AddressRecord, CopyCheck, CopyCheckOutcome, Decision, Holder, Presence, Probe, Process,
    Registrations, Round, Start,
};
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

pub const TWO_SERVE: &str = "two processes serve under one id";
pub const COPY_SERVES: &str = "a copy serves after it has seen a duplicate";
pub const BARRED_AT_HOME: &str = "a node is barred at its own address";
pub const BARRED_WITHOUT_COPY: &str = "a node is barred although nothing runs twice";

const NODE: NodeId = NodeId(0);
const NEIGHBOUR: NodeId = NodeId(1);

/// `Home` and `Peer` are the addresses of nodes 0 and 1 in every directory's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    Home,
    Peer,
    New,
    Seed,
}

/// What exists, and where it may run.
#[derive(Debug)]
pub struct Scenario {
    pub name: &'static str,
    /// For each directory of node 0, the addresses at which it may start.
    pub directories: &'static [&'static [Address]],
    /// The same for node 1.
    pub neighbours: &'static [&'static [Address]],
    /// What a check asks beside the stored address. `Peer` is a stored peer, and the rest are seeds.
    pub requested: &'static [Address],
}

impl Scenario {
    pub fn has_copies(&self) -> bool {
        self.directories.len() > 1 || self.neighbours.len() > 1
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Start {
        directory: usize,
        address: Address,
    },
    Crash(usize),
    /// The operator lifts the bar.
    ConfirmMove(usize),
    /// The next question of a round.
    Query {
        directory: usize,
        is_lost: bool,
    },
    Apply(usize),
    Heartbeat(usize),
    /// The controller's next step for a request; its probe or its response may be lost.
    Advance {
        request: usize,
        is_lost: bool,
    },
    ExpireSession,
    ChangeController,
    StartNeighbour {
        neighbour: usize,
        address: Address,
    },
    CrashNeighbour(usize),
}

/// A process and its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Placed {
    process: Process,
    address: Address,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Checking,
    Registering,
    Registered { has_lease: bool },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Search {
    check: CopyCheck,
    round: Round,
    requested: usize,
    /// Who responded in the previous round, for the model's own judgement.
    previous: BTreeSet<Process>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Running {
    placed: Placed,
    phase: Phase,
    search: Option<Search>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Directory {
    record: AddressRecord<Address>,
    running: Option<Running>,
    /// Where it last registered, whatever the record says.
    home: Address,
    /// Whether it has met a duplicate from another address, since an operator last decided.
    has_seen_duplicate: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stage {
    Probing(Placed),
    Probed(Probe),
    Proposed,
}

/// A registration that the controller works on. It may outlive its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Request {
    applicant: Placed,
    stage: Stage,
}

#[derive(Debug, Clone, PartialEq)]
pub struct World {
    directories: Vec<Directory>,
    neighbours: Vec<Option<Placed>>,
    holder: Placed,
    has_session: bool,
    registrations: Registrations,
    /// Sorted, so that equal sets are equal states.
    requests: Vec<Request>,
    pub violation: Option<&'static str>,
}

/// States that differ only in the names of their incarnations hash alike, and are searched once.
impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self {
            directories,
            neighbours,
            holder,
            has_session,
            registrations,
            requests,
            violation,
        } = self;
        let mut renaming = Renaming { names: Vec::new(), bytes: Vec::with_capacity(128) };
        (directories, neighbours, holder, has_session).hash(&mut renaming);
        (registrations, requests, violation).hash(&mut renaming);
        hasher.write(&renaming.bytes);
    }
}

/// Collects what is hashed, and numbers the incarnations in the order of their appearance.
struct Renaming {
    names: Vec<u8>,
    bytes: Vec<u8>,
}

impl Hasher for Renaming {
    fn write(&mut self, bytes: &[u8]) {
        if bytes.len() != size_of::<IncarnationId>() {
            return self.bytes.extend_from_slice(bytes);
        }
        if !self.names.contains(&bytes[0]) {
            self.names.push(bytes[0]);
        }
        let number = self.names.iter().position(|name| *name == bytes[0]).expect("just added");
        self.bytes.push(u8::try_from(number).expect("few are known"));
    }

    fn finish(&self) -> u64 {
        unreachable!("only the bytes are used")
    }
}

fn process(node: NodeId, number: u8) -> Process {
    Process { node, incarnation: IncarnationId([number; 16]) }
}

impl World {
    /// The registered process has just died, and every directory is an image of its disk.
    pub fn new(scenario: &Scenario) -> Self {
        let directory = Directory {
            record: AddressRecord::new(Some(Address::Home), false),
            running: None,
            home: Address::Home,
            has_seen_duplicate: false,
        };
        Self {
            directories: vec![directory; scenario.directories.len()],
            neighbours: vec![None; scenario.neighbours.len()],
            holder: Placed { process: process(NODE, 0), address: Address::Home },
            has_session: true,
            registrations: Registrations::default(),
            requests: Vec::new(),
            violation: None,
        }
    }

    pub fn actions(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        let is_free = |address: &&Address| self.at(**address).is_none();
        for (directory, state) in self.directories.iter().enumerate() {
            let Some(running) = &state.running else {
                let addresses = scenario.directories[directory].iter().filter(is_free);
                actions.extend(addresses.map(|&address| Action::Start { directory, address }));
                actions.extend(state.record.is_barred().then_some(Action::ConfirmMove(directory)));
                continue;
            };
            actions.push(Action::Crash(directory));
            if running.search.is_some() {
                actions.extend([false, true].map(|is_lost| Action::Query { directory, is_lost }));
            }
            match running.phase {
                Phase::Registering if self.requests.len() < self.directories.len() => {
                    actions.push(Action::Apply(directory));
                }
                Phase::Registered { .. } => actions.push(Action::Heartbeat(directory)),
                Phase::Checking | Phase::Registering => {}
            }
        }
        for request in 0..self.requests.len() {
            actions.extend([false, true].map(|is_lost| Action::Advance { request, is_lost }));
        }
        for (neighbour, placed) in self.neighbours.iter().enumerate() {
            if placed.is_some() {
                actions.push(Action::CrashNeighbour(neighbour));
                continue;
            }
            let addresses = scenario.neighbours[neighbour].iter().filter(is_free);
            actions.extend(addresses.map(|&address| Action::StartNeighbour { neighbour, address }));
        }
        actions.extend([Action::ExpireSession, Action::ChangeController]);
    }

    pub fn act(&mut self, scenario: &Scenario, action: Action) {
        match action {
            Action::Start { directory, address } => self.start(directory, address),
            Action::Crash(directory) => self.directories[directory].running = None,
            Action::ConfirmMove(directory) => {
                let state = &mut self.directories[directory];
                state.record = AddressRecord::new(state.record.stored().copied(), false);
                state.has_seen_duplicate = false;
            }
            Action::Query { directory, is_lost } => self.query(scenario, directory, is_lost),
            Action::Apply(directory) => self.decide(scenario, self.running(directory).placed, None),
            Action::Heartbeat(directory) => self.heartbeat(directory),
            Action::Advance { request, is_lost } => self.advance(scenario, request, is_lost),
            Action::ExpireSession => {
                self.has_session = false;
                if let Some(directory) = self.directory_of(self.holder.process)
                    && let Phase::Registered { has_lease } = &mut self.running_mut(directory).phase
                {
                    *has_lease = false;
                }
            }
            Action::ChangeController => {
                self.requests.clear();
                self.registrations = Registrations::default();
                self.has_session = true;
            }
            Action::StartNeighbour { neighbour, address } => {
                let process = self.new_process(NEIGHBOUR);
                self.neighbours[neighbour] = Some(Placed { process, address });
            }
            Action::CrashNeighbour(neighbour) => self.neighbours[neighbour] = None,
        }
        self.requests.sort_by_key(|request| (request.applicant.address, request.stage));
    }

    /// The address at which a directory's process holds a lease.
    pub fn serves_at(&self, directory: usize) -> Option<Address> {
        let running = self.directories[directory].running.as_ref()?;
        (running.phase == Phase::Registered { has_lease: true }).then_some(running.placed.address)
    }

    pub fn has_barred_directory(&self) -> bool {
        self.directories.iter().any(|directory| directory.record.is_barred())
    }

    /// Whether the first directory comes to serve once the others and the faults have stopped. Probes
    /// still get no response, as from a machine that is gone.
    pub fn can_start(&self, scenario: &Scenario) -> bool {
        let mut world = self.clone();
        world.directories.iter_mut().skip(1).for_each(|other| other.running = None);
        for _ in 0..30 {
            if world.serves_at(0).is_some() {
                return true;
            }
            let action = match world.directories[0].running.as_ref().map(|running| running.phase) {
                _ if !world.requests.is_empty() => {
                    let is_lost = world.requests[0].stage != Stage::Proposed;
                    Action::Advance { request: 0, is_lost }
                }
                None => {
                    let mut addresses = scenario.directories[0].iter().copied();
                    let address = addresses.find(|address| world.at(*address).is_none());
                    Action::Start { directory: 0, address: address.expect("a free address") }
                }
                Some(Phase::Checking) => Action::Query { directory: 0, is_lost: false },
                Some(Phase::Registering) if world.has_session => Action::ExpireSession,
                Some(Phase::Registering) => Action::Apply(0),
                Some(Phase::Registered { .. }) => Action::Heartbeat(0),
            };
            world.act(scenario, action);
        }
        false
    }

    fn running(&self, directory: usize) -> &Running {
        self.directories[directory].running.as_ref().expect("it runs")
    }

    fn running_mut(&mut self, directory: usize) -> &mut Running {
        self.directories[directory].running.as_mut().expect("it runs")
    }

    fn live(&self) -> impl Iterator<Item = Placed> {
        let own = self.directories.iter().filter_map(|directory| directory.running.as_ref());
        own.map(|running| running.placed).chain(self.neighbours.iter().flatten().copied())
    }

    fn at(&self, address: Address) -> Option<Process> {
        self.live().find(|placed| placed.address == address).map(|placed| placed.process)
    }

    fn directory_of(&self, process: Process) -> Option<usize> {
        self.directories.iter().position(|directory| {
            directory.running.as_ref().is_some_and(|running| running.placed.process == process)
        })
    }

    /// A process whose incarnation nothing remembers. Reusing the others keeps the number of states
    /// finite, however often a node restarts.
    fn new_process(&self, node: NodeId) -> Process {
        let mut known: Vec<Process> = self.live().map(|placed| placed.process).collect();
        known.push(self.holder.process);
        for request in &self.requests {
            known.push(request.applicant.process);
            match request.stage {
                Stage::Probing(holder) => known.push(holder.process),
                Stage::Probed(Probe { holder, found }) => {
                    known.push(Process { node: NODE, incarnation: holder });
                    if let Presence::Responds(incarnation) = found {
                        known.push(Process { node: NODE, incarnation });
                    }
                }
                Stage::Proposed => {}
            }
        }
        let running = self.directories.iter().filter_map(|directory| directory.running.as_ref());
        for search in running.filter_map(|running| running.search.as_ref()) {
            known.extend(search.previous.iter().chain(&responders(&search.round)));
        }
        let mut candidates = (0..=u8::MAX).map(|number| process(node, number));
        let is_new = |candidate: &Process| {
            known.iter().all(|other| other.incarnation != candidate.incarnation)
        };
        candidates.find(is_new).expect("few are known")
    }

    fn start(&mut self, directory: usize, address: Address) {
        let process = self.new_process(NODE);
        let state = &mut self.directories[directory];
        let is_home = address == state.home;
        let (phase, search) = match state.record.start_at(&address) {
            Start::Proceed => (Phase::Registering, None),
            Start::Check => {
                let check = CopyCheck::new(process);
                let search = Search {
                    check,
                    round: Round::default(),
                    requested: 0,
                    previous: BTreeSet::new(),
                };
                (Phase::Checking, Some(search))
            }
            Start::Refuse => {
                self.violation = is_home.then_some(BARRED_AT_HOME);
                return;
            }
        };
        state.running = Some(Running { placed: Placed { process, address }, phase, search });
    }

    fn query(&mut self, scenario: &Scenario, directory: usize, is_lost: bool) {
        let stored = *self.directories[directory].record.stored().expect("it has registered");
        let requested = self.running(directory).search.as_ref().expect("it searches").requested;
        let address = scenario.requested.get(requested).copied().unwrap_or(stored);
        let found = self.at(address).filter(|_| !is_lost);
        let running = self.running_mut(directory);
        let own = running.placed.process;
        let search = running.search.as_mut().expect("it searches");
        if address == stored || address == Address::Peer {
            search.round.at_stored_addresses.extend(found);
        } else {
            search.round.at_seeds.extend(found);
        }
        if requested < scenario.requested.len() {
            search.requested += 1;
            return;
        }
        search.requested = 0;
        let round = std::mem::take(&mut search.round);
        let mut others = responders(&round);
        others.remove(&own);
        let has_seen = others.iter().any(|other| other.node == NODE)
            || others.intersection(&search.previous).count() > 1;
        search.previous = others;
        let outcome = search.check.observe(&round, false);
        if outcome == CopyCheckOutcome::Clear {
            running.phase = Phase::Registering;
        }
        if has_seen {
            self.note_duplicate(directory);
        }
        if let CopyCheckOutcome::Duplicate(_) = outcome {
            self.exit(scenario, directory);
        }
    }

    fn note_duplicate(&mut self, directory: usize) {
        let address = self.running(directory).placed.address;
        let state = &mut self.directories[directory];
        state.has_seen_duplicate |= address != state.home;
    }

    /// Ends a process that has met a duplicate, as `Ownership::guard` does.
    fn exit(&mut self, scenario: &Scenario, directory: usize) {
        let state = &mut self.directories[directory];
        let running = state.running.take().expect("it runs");
        if running.search.is_none() {
            return;
        }
        state.record.bar();
        if running.placed.address == state.home {
            self.violation = Some(BARRED_AT_HOME);
        } else if !scenario.has_copies() {
            self.violation = Some(BARRED_WITHOUT_COPY);
        }
    }

    fn decide(&mut self, scenario: &Scenario, applicant: Placed, probe: Option<Probe>) {
        let holder =
            Holder { incarnation: self.holder.process.incarnation, has_session: self.has_session };
        let stage = match self.registrations.decide(applicant.process, Some(holder), probe) {
            Decision::Admit => Stage::Proposed,
            Decision::Probe => Stage::Probing(self.holder),
            // The process applies again.
            Decision::Wait => return,
            Decision::Refuse => {
                if let Some(directory) = self.directory_of(applicant.process) {
                    self.note_duplicate(directory);
                    self.exit(scenario, directory);
                }
                return;
            }
        };
        self.requests.push(Request { applicant, stage });
    }

    fn advance(&mut self, scenario: &Scenario, request: usize, is_lost: bool) {
        let Request { applicant, stage } = self.requests.remove(request);
        match stage {
            Stage::Probing(holder) => {
                let found = match self.at(holder.address).filter(|found| found.node == NODE) {
                    _ if is_lost => Presence::Unknown,
                    Some(found) => Presence::Responds(found.incarnation),
                    None => Presence::Absent,
                };
                let probe = Probe { holder: holder.process.incarnation, found };
                self.requests.push(Request { applicant, stage: Stage::Probed(probe) });
            }
            Stage::Probed(probe) => self.decide(scenario, applicant, Some(probe)),
            Stage::Proposed => {
                self.has_session |= self.holder != applicant;
                self.holder = applicant;
                self.registrations.settle(NODE);
                if let Some(directory) = self.directory_of(applicant.process).filter(|_| !is_lost) {
                    self.complete_registration(directory);
                }
            }
        }
    }

    fn complete_registration(&mut self, directory: usize) {
        let state = &mut self.directories[directory];
        let running = state.running.as_mut().expect("it runs");
        if running.phase != Phase::Registering {
            return;
        }
        let address = running.placed.address;
        running.phase = Phase::Registered { has_lease: false };
        running.search = None;
        state.record.registered_at(address);
        // Whoever starts a directory at its own address has decided that it is the node.
        state.has_seen_duplicate &= address != state.home;
        state.home = address;
    }

    fn heartbeat(&mut self, directory: usize) {
        let placed = self.running(directory).placed;
        if placed != self.holder || !self.registrations.may_renew(placed.process) {
            self.running_mut(directory).phase = Phase::Registering;
            return;
        }
        self.has_session = true;
        self.running_mut(directory).phase = Phase::Registered { has_lease: true };
        if (0..self.directories.len()).filter_map(|each| self.serves_at(each)).count() > 1 {
            self.violation = Some(TWO_SERVE);
        } else if self.directories[directory].has_seen_duplicate {
            self.violation = Some(COPY_SERVES);
        }
    }
}

fn responders(round: &Round) -> BTreeSet<Process> {
    round.at_seeds.union(&round.at_stored_addresses).copied().collect()
}
