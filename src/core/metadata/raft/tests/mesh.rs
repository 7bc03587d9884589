//! Several members in one process, with a network between them that tests can break.

use super::super::super::peers::{Peers, RaftCall, ResponseFuture};
use super::super::super::{
    Admission, ControllerOptions, Error, Handle, MetadataOptions, NoPeers, RaftTiming,
    SnapshotOptions, StartAs, start, wire,
};
use super::super::store::Owner;
use super::slow_disk::{Delay, SlowDisk};
use super::{CLUSTER, Dice};
use crate::controller::ControlCall;
use crate::messages::consensus::AppendRequest;
use crate::state::{Command, features};
use futures::future::BoxFuture;
use openraft::EntryPayload;
use purlin_base::env::clock::{Clock, ManualClock};
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{DirectoryId, IncarnationId, NodeId, TimestampMs};
use purlin_rpc::{Disconnected, Identity, Payload, ProbeResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

/// Where a node keeps its Raft files.
pub(super) const DIR: &str = "/data/metadata";

/// The network: who is where, and what is broken.
#[derive(Debug, Clone)]
pub(super) struct Mesh(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The running members, by address.
    running: BTreeMap<String, (NodeId, IncarnationId, Handle)>,
    /// News of lost connections, to each node.
    news: BTreeMap<NodeId, broadcast::Sender<Disconnected>>,
    /// Ways that nothing gets through, from and to.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Chance of a call being made twice, lost, or answered in vain; in percent.
    noise: Option<(Dice, u64)>,
    /// Raft calls with entries or pieces of snapshots take this long.
    slow_ms: u64,
    /// Every call takes this long to arrive, and so does its answer.
    one_way_ms: u64,
    /// How many appends arrived, heartbeats included.
    appends: u64,
    /// How many pieces of snapshots arrived.
    pieces: u64,
    /// After so many pieces of snapshots, the next is lost.
    lose_piece_after: Option<u64>,
    /// Appends are lost if they have the entry that ends a change of voters.
    loses_new_voters: bool,
    /// No voter hears that a leader gives up its role.
    loses_releases: bool,
}

impl Mesh {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            running: BTreeMap::new(),
            news: BTreeMap::new(),
            cut: BTreeSet::new(),
            noise: None,
            slow_ms: 0,
            one_way_ms: 0,
            appends: 0,
            pieces: 0,
            lose_piece_after: None,
            loses_new_voters: false,
            loses_releases: false,
        })))
    }

    /// Calls get lost, are made twice, are late, or are carried out without an answer.
    pub(super) fn make_noise(&self, seed: u64, percent: u64) {
        self.0.lock().noise = Some((Dice(seed), percent));
    }

    pub(super) fn quiet(&self) {
        self.0.lock().noise = None;
    }

    pub(super) fn slow(&self, ms: u64) {
        self.0.lock().slow_ms = ms;
    }

    /// Delays every call and every answer, including votes and surveys.
    pub(super) fn set_round_trip(&self, ms: u64) {
        self.0.lock().one_way_ms = ms / 2;
    }

    pub(super) fn appends(&self) -> u64 {
        self.0.lock().appends
    }

    pub(super) fn pieces(&self) -> u64 {
        self.0.lock().pieces
    }

    pub(super) fn lose_piece_after(&self, count: u64) {
        self.0.lock().lose_piece_after = Some(count);
    }

    pub(super) fn lose_new_voters(&self, loses: bool) {
        self.0.lock().loses_new_voters = loses;
    }

    pub(super) fn lose_releases(&self) {
        self.0.lock().loses_releases = true;
    }

    /// Cuts a node off from all others, both ways, or heals it.
    pub(super) fn isolate(&self, node: NodeId, others: &[NodeId], isolated: bool) {
        let mut state = self.0.lock();
        for other in others.iter().filter(|other| **other != node) {
            for way in [(node, *other), (*other, node)] {
                if isolated {
                    state.cut.insert(way)
                } else {
                    state.cut.remove(&way)
                };
            }
        }
    }

    /// Takes a process off the network; all others hear that its connections were reset.
    fn remove(&self, address: &str) {
        let mut state = self.0.lock();
        let Some((node, incarnation, _)) = state.running.remove(address) else { return };
        let lost = Disconnected {
            node,
            incarnation,
            rpc: address.to_owned(),
            class: purlin_rpc::Class::Raft,
        };
        for (other, news) in &state.news {
            if *other != node {
                let _ = news.send(lost.clone());
            }
        }
    }
}

/// One node's side of the network.
#[derive(Debug, Clone)]
struct Side {
    mesh: Mesh,
    own: NodeId,
    caller: purlin_rpc::Caller,
}

/// What the network does to a call.
struct Fate {
    handle: Handle,
    before_ms: u64,
    after_ms: u64,
    twice: bool,
    response_lost: bool,
}

fn has_uniform_members(request: &Payload) -> bool {
    let request: AppendRequest = wire::unpack(request).expect("an append");
    request.entries.iter().any(|entry| {
        matches!(&entry.payload, EntryPayload::Membership(members) if members.get_joint_config().len() == 1)
    })
}

impl Side {
    fn fate(&self, address: &str, call: Option<&RaftCall>) -> Result<Fate, purlin_rpc::Error> {
        let address = address.to_owned();
        let mut state = self.mesh.0.lock();
        let Some((node, _, handle)) = state.running.get(&address).cloned() else {
            return Err(purlin_rpc::Error::Unreachable { address, reason: "refused".to_owned() });
        };
        if state.cut.contains(&(self.own, node)) || state.cut.contains(&(node, self.own)) {
            return Err(purlin_rpc::Error::Unknown { address, reason: "cut".to_owned() });
        }
        handle.note_address(&self.caller);
        let after_ms = state.one_way_ms;
        let mut before_ms = state.one_way_ms;
        if let Some(RaftCall::Snapshot(_)) = call {
            state.pieces += 1;
            if state.lose_piece_after.is_some_and(|after| state.pieces > after) {
                return Err(purlin_rpc::Error::Unknown { address, reason: "lost".to_owned() });
            }
        }
        if let Some(RaftCall::Append(request)) = call {
            if state.loses_new_voters && has_uniform_members(request) {
                return Err(purlin_rpc::Error::Unknown { address, reason: "lost".to_owned() });
            }
            state.appends += 1;
            before_ms += state.slow_ms;
        }
        let mut twice = false;
        let mut response_lost = false;
        if let Some((dice, percent)) = &mut state.noise {
            let percent = *percent;
            let mut happens = || dice.below(100) < percent;
            if happens() {
                return Err(purlin_rpc::Error::Unknown { address, reason: "lost".to_owned() });
            }
            (twice, response_lost) = (happens(), happens());
            let late = happens();
            before_ms += if late { dice.below(40) } else { 0 };
        }
        Ok(Fate { handle, before_ms, after_ms, twice, response_lost })
    }
}

/// Carries a call out. What was sent arrives, whether the caller still waits or not.
async fn deliver<F, T>(
    fate: Fate,
    address: String,
    serve: impl Fn(Handle) -> F + Send + 'static,
) -> Result<T, purlin_rpc::Error>
where
    F: Future<Output = Result<T, purlin_rpc::Declined>> + Send + 'static,
    T: Send + 'static,
{
    let response_lost = fate.response_lost;
    let arriving = spawn::spawn("test", async move {
        tokio::time::sleep(Duration::from_millis(fate.before_ms)).await;
        if fate.twice {
            // The second one comes whenever it comes.
            spawn::spawn("test", serve(fate.handle.clone()));
        }
        let response = serve(fate.handle).await;
        if fate.after_ms > 0 {
            tokio::time::sleep(Duration::from_millis(fate.after_ms)).await;
        }
        response
    });
    let unknown = |reason: &str| purlin_rpc::Error::Unknown {
        address: address.clone(),
        reason: reason.to_owned(),
    };
    match arriving.await.ok().flatten() {
        Some(_) if response_lost => Err(unknown("the answer was lost")),
        Some(Ok(response)) => Ok(response),
        Some(Err(declined)) => {
            Err(purlin_rpc::Error::Declined { address: address.clone(), reason: declined.0 })
        }
        None => Err(unknown("it panicked")),
    }
}

async fn limited<T>(
    within: Duration,
    address: String,
    call: impl Future<Output = Result<T, purlin_rpc::Error>>,
) -> Result<T, purlin_rpc::Error> {
    let late = || purlin_rpc::Error::Unknown { address, reason: "late".to_owned() };
    tokio::time::timeout(within, call).await.unwrap_or_else(|_| Err(late()))
}

impl Peers for Side {
    fn raft(&self, _: NodeId, address: &str, call: RaftCall, within: Duration) -> ResponseFuture {
        let this = self.clone();
        let address = address.to_owned();
        Box::pin(limited(within, address.clone(), async move {
            let fate = this.fate(&address, Some(&call))?;
            let serve = move |handle: Handle| {
                let call = call.clone();
                async move { handle.serve_raft(call).await }
            };
            deliver(fate, address, serve).await
        }))
    }

    fn connect(
        &self,
        _: NodeId,
        address: &str,
        _: Duration,
    ) -> BoxFuture<'static, Result<(), purlin_rpc::Error>> {
        let there = self.mesh.0.lock().running.contains_key(address);
        let address = address.to_owned();
        let reason = "refused".to_owned();
        let outcome = there.then_some(()).ok_or(purlin_rpc::Error::Unreachable { address, reason });
        Box::pin(async { outcome })
    }

    fn control(&self, _: NodeId, address: &str, call: Payload, within: Duration) -> ResponseFuture {
        let this = self.clone();
        let address = address.to_owned();
        Box::pin(limited(within, address.clone(), async move {
            let is_release = matches!(wire::unpack(&call), Ok(ControlCall::Release(_)));
            if is_release && this.mesh.0.lock().loses_releases {
                return Err(purlin_rpc::Error::Unknown { address, reason: "lost".to_owned() });
            }
            let mut fate = this.fate(&address, None)?;
            // One connection carries a call once; what may be lost is the answer.
            fate.twice = false;
            let serve = move |handle: Handle| {
                let call = call.clone();
                async move { handle.serve_control(&call).await }
            };
            deliver(fate, address, serve).await
        }))
    }

    fn probe(&self, address: &str) -> BoxFuture<'static, ProbeResponse> {
        let this = self.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let state = this.mesh.0.lock();
            match state.running.get(&address) {
                None => ProbeResponse::Refused,
                Some((node, ..)) if state.cut.contains(&(this.own, *node)) => {
                    ProbeResponse::Unknown
                }
                Some((node_id, incarnation, _)) => ProbeResponse::Responds(Identity {
                    cluster_id: CLUSTER,
                    node_id: *node_id,
                    incarnation: *incarnation,
                    version: "test".to_owned(),
                }),
            }
        })
    }

    fn disconnections(&self) -> Option<broadcast::Receiver<Disconnected>> {
        let mut state = self.mesh.0.lock();
        let news = state.news.entry(self.own).or_insert_with(|| broadcast::Sender::new(64));
        Some(news.subscribe())
    }
}

/// A node of the group: what stays of it between its lives.
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) address: String,
    pub(super) disk: MemoryDisk,
    pub(super) delay: Arc<Delay>,
    pub(super) clock: ManualClock,
    pub(super) directory: DirectoryId,
    state_dir: tempfile::TempDir,
    pub(super) lives: u8,
    /// Whether it was a member before.
    pub(super) member: bool,
    /// Entries that stay in its log behind a snapshot.
    entries_kept: u64,
    pub(super) handle: Option<Handle>,
}

/// A group, and the network between its members.
pub(super) struct Group {
    pub(super) mesh: Mesh,
    pub(super) nodes: Vec<Node>,
    pub(super) voters: usize,
    entries_kept: u64,
}

impl Node {
    pub(super) fn new(id: i32, entries_kept: u64) -> Self {
        Self {
            id: NodeId(id),
            entries_kept,
            address: format!("node{id}:9192"),
            disk: MemoryDisk::new(),
            delay: Arc::default(),
            clock: ManualClock::at(TimestampMs(1_700_000_000_000)),
            directory: DirectoryId([u8::try_from(id).expect("small"); 16]),
            state_dir: tempfile::tempdir().expect("a directory"),
            lives: 0,
            member: false,
            handle: None,
        }
    }

    pub(super) fn handle(&self) -> &Handle {
        self.handle.as_ref().expect("it runs")
    }

    pub(super) fn incarnation(&self) -> IncarnationId {
        let mut bytes = [self.lives; 16];
        bytes[0] = u8::try_from(self.id.0).expect("small");
        IncarnationId(bytes)
    }

    /// Options without a way to others.
    pub(super) fn bare_options(&self, voters: usize, start_as: StartAs) -> MetadataOptions {
        let snapshots =
            SnapshotOptions { entries_kept: self.entries_kept, ..SnapshotOptions::default() };
        MetadataOptions {
            disk: Arc::new(SlowDisk(self.disk.clone(), Arc::clone(&self.delay))),
            dir: DIR.into(),
            state_dir: self.state_dir(),
            cluster_id: CLUSTER,
            node_id: self.id,
            rpc: self.address.clone(),
            start_as,
            peers: Arc::new(NoPeers),
            timing: RaftTiming::default(),
            snapshots,
            controller: ControllerOptions { voters, ..ControllerOptions::default() },
            clock: Arc::new(self.clock.clone()) as Arc<dyn Clock>,
        }
    }

    /// Starts the node; the first one of all founds the group.
    pub(super) async fn start(&mut self, mesh: &Mesh, voters: usize) -> Result<(), Error> {
        self.lives += 1;
        let start_as = match (self.member, self.id.0) {
            (true, _) => StartAs::Member,
            (false, 1) => StartAs::Founder,
            (false, _) => StartAs::Joiner,
        };
        let mut options = self.bare_options(voters, start_as);
        let caller = purlin_rpc::Caller {
            node: Some(self.id),
            incarnation: self.incarnation(),
            rpc: self.address.clone(),
        };
        options.peers = Arc::new(Side { mesh: mesh.clone(), own: self.id, caller });
        let handle = start(options).await?;
        let running = (self.id, self.incarnation(), handle.clone());
        mesh.0.lock().running.insert(self.address.clone(), running);
        self.handle = Some(handle);
        Ok(())
    }

    pub(super) fn state_dir(&self) -> std::path::PathBuf {
        self.state_dir.path().join("state")
    }

    pub(super) fn owner(&self) -> Owner {
        Owner { cluster_id: CLUSTER, node_id: self.id }
    }

    /// Ends the process, cleanly or not. The page cache survives.
    pub(super) async fn halt(&mut self, mesh: &Mesh, clean: bool) {
        let Some(handle) = self.handle.take() else { return };
        mesh.remove(&self.address);
        if !clean {
            self.disk = self.disk.fork();
        }
        let stopped = handle.shutdown().await;
        assert!(stopped.is_ok() || !clean, "{stopped:?}");
    }

    /// Cuts the power. `seed`, which is 0 by default, decides which unsynced changes survive.
    pub(super) async fn kill(&mut self, mesh: &Mesh, seed: Option<u64>) {
        self.disk.cut_power_at(self.disk.changes());
        self.delay.set("", Duration::ZERO);
        mesh.remove(&self.address);
        if let Some(handle) = self.handle.take() {
            // Writes nothing any more; its threads must let go of their files.
            let _ = handle.shutdown().await;
        }
        self.disk.crash(seed.unwrap_or(0));
    }
}

impl Group {
    /// A group of so many nodes, that many of them voters, all of them up to date.
    pub(super) async fn new(nodes: i32, voters: usize) -> Self {
        let entries_kept = SnapshotOptions::default().entries_kept;
        Self::with_entries_kept(nodes, voters, entries_kept).await
    }

    /// As [`Self::new`], with so many entries in the log behind a snapshot.
    pub(super) async fn with_entries_kept(nodes: i32, voters: usize, entries_kept: u64) -> Self {
        let mut this = Self { mesh: Mesh::new(), nodes: Vec::new(), voters, entries_kept };
        for id in 1..=nodes {
            this.join(id).await;
        }
        this.settle().await;
        this
    }

    /// A node comes, is admitted, becomes a learner and says that it lives.
    pub(super) async fn join(&mut self, id: i32) {
        let mut node = Node::new(id, self.entries_kept);
        let requested = Admission {
            directory: node.directory,
            wanted: Some(node.id),
            rpc: node.address.clone(),
        };
        if let Some(first) = self.nodes.first() {
            admit(first.handle(), requested).await;
            node.start(&self.mesh, self.voters).await.expect("starts");
        } else {
            node.start(&self.mesh, self.voters).await.expect("starts");
            admit(node.handle(), requested).await;
        }
        node.handle().wait_member(Duration::from_secs(20)).await.expect("becomes a member");
        node.member = true;
        self.nodes.push(node);
        super::members::register(self.nodes.last().expect("there")).await;
    }

    pub(super) fn node(&self, id: i32) -> &Node {
        self.nodes.iter().find(|node| node.id.0 == id).expect("a node of the group")
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("a node of the group")
    }

    /// Raises the metadata version to the latest.
    pub(super) async fn finalize(&self) {
        let handle = self.node(1).handle();
        let latest = MetadataVersion::LATEST;
        wait("the metadata version", async || {
            handle.propose(Command::UpdateFeatures(features::finalize(latest))).await.ok()?;
            (handle.image().state().metadata_version() == latest).then_some(())
        })
        .await;
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// The nodes that run.
    pub(super) fn alive(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.handle.is_some())
    }

    pub(super) async fn kill(&mut self, id: NodeId, seed: Option<u64>) {
        let mesh = self.mesh.clone();
        let node = self.nodes.iter_mut().find(|node| node.id == id).expect("a node of the group");
        node.kill(&mesh, seed).await;
    }

    pub(super) async fn restart(&mut self, id: NodeId) {
        let mesh = self.mesh.clone();
        let voters = self.voters;
        let node = self.nodes.iter_mut().find(|node| node.id == id).expect("a node of the group");
        node.start(&mesh, voters).await.expect("starts again");
    }

    /// Waits until every running node knows one running controller, of the same term, that knows
    /// it is one; gives it.
    pub(super) async fn controller(&self) -> NodeId {
        wait("a controller", async || {
            let statuses: Vec<_> = self.alive().map(|node| node.handle().status()).collect();
            let first = statuses.first()?;
            let agreed = statuses
                .iter()
                .all(|status| (status.controller, status.term) == (first.controller, first.term));
            let controller = first.controller.filter(|_| agreed)?;
            self.alive().any(|node| node.id == controller).then_some(controller)
        })
        .await
    }

    /// Waits until as many vote as should, without those before them, and everybody has applied the same.
    pub(super) async fn settle(&self) {
        let nodes = self.nodes.len();
        let voters = if nodes >= self.voters { self.voters } else { (nodes - 1) / 2 * 2 + 1 };
        wait("the voters", async || {
            let vote = |node: &Node| {
                let status = node.handle().status();
                status.voters.len() == voters && !status.is_changing_voters
            };
            self.alive().all(vote).then_some(())
        })
        .await;
        self.agree().await;
    }

    /// Waits until everybody has applied the same, and holds the same.
    pub(super) async fn agree(&self) {
        wait("one state", async || {
            let images: Vec<_> = self.alive().map(|node| node.handle().image()).collect();
            let counts: BTreeSet<u64> = images.iter().map(|image| image.applied_count()).collect();
            if counts.len() > 1 {
                return None;
            }
            let first = images.first()?;
            assert!(images.iter().all(|image| image.state() == first.state()), "states differ");
            Some(())
        })
        .await;
    }

    pub(super) async fn stop(mut self) {
        for node in &mut self.nodes {
            self.mesh.remove(&node.address);
            if let Some(handle) = node.handle.take() {
                handle.shutdown().await.expect("stops");
            }
        }
    }
}

async fn admit(handle: &Handle, admission: Admission) {
    let wanted = admission.wanted;
    let admitted = handle.admit(admission).await.expect("answered").expect("let in");
    assert_eq!(Some(admitted.node_id), wanted);
}

/// Looks again and again, for as long as a test may take at all.
pub(super) async fn wait<T>(what: &str, look: impl AsyncFn() -> Option<T>) -> T {
    for _ in 0..24_000 {
        if let Some(found) = look().await {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("waited in vain for {what}");
}
