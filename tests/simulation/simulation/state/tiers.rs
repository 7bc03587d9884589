//! The bucket, and what production's tiering gets in place of a quorum.

use super::super::group::Entry;
use super::super::{Event, Sim};
use super::Step;
use super::port::SimPartitionId;
use super::rare::Rare;
use super::swarm::{Feature, pick};
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryStreamExt as _};
use purlin_base::env::rng::Seeded;
use purlin_base::types::tier::Pointer;
use purlin_base::types::{ClusterId, NodeId};
use purlin_bucket::faulty::{Fault, Script, Server};
use purlin_bucket::{Bucket, ConnectOptions, Version};
use purlin_metadata::Image;
use purlin_metadata::state::{Delta, State, bounds, bucket};
use purlin_remote::{Home, Objects, heads};
use purlin_tiering::{Proposal, Quorum, Status};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

pub const CLUSTER: ClusterId = ClusterId([0; 16]);
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(800);

/// The objects, and what goes wrong with them.
#[derive(Debug)]
pub struct Store {
    server: Server,
    weather: Mutex<Weather>,
}

#[derive(Debug)]
struct Weather {
    rng: Seeded,
    failure_percent: u64,
    loss_percent: u64,
    lost: u64,
}

impl Store {
    pub fn new(seed: u64) -> Arc<Self> {
        let weather = Weather {
            rng: Seeded::new(seed ^ 0xb0c),
            failure_percent: 0,
            loss_percent: 0,
            lost: 0,
        };
        Arc::new(Self { server: Server::default(), weather: Mutex::new(weather) })
    }

    fn weather(&self) -> MutexGuard<'_, Weather> {
        self.weather.lock().expect("no panic under it")
    }

    /// Those of the original cluster.
    pub fn objects(&self) -> BTreeMap<String, Version> {
        let bucket = self.server.client(Fault::None);
        let listed = bucket.list(&CLUSTER.to_string()).unwrap().map_ok(|it| (it.name, it.version));
        listed.try_collect().now_or_never().expect("it is in memory").unwrap()
    }

    /// Whether the newest head has this pointer, and all that it lists exists.
    fn has_all(&self, partition_id: SimPartitionId, pointer: &Pointer) -> bool {
        let options = ConnectOptions { instance_credentials: false, retry_timeout: Duration::ZERO };
        let (store, home) = (
            &purlin_remote::Store::standalone(self.server.client(Fault::None), options),
            &Home::new(pointer.cluster, partition_id.id()),
        );
        let objects = Objects { store, home, index: partition_id.index };
        let check = async {
            let head = heads::newest(store, home, partition_id.index).await?;
            let lost =
                objects.lost(&objects.inventory(pointer).await?.blocks, &BTreeMap::new()).await?;
            Ok::<_, purlin_remote::Error>(
                lost.is_empty() && head.is_some_and(|it| it.pointer == *pointer),
            )
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(check) == Ok(true)
    }

    fn remove(&self, name: &str) {
        self.server
            .client(Fault::None)
            .remove(&[name.to_owned()])
            .now_or_never()
            .expect("it is in memory")
            .unwrap();
    }
}

impl Script for Store {
    fn admit(&self) -> Option<Duration> {
        let Weather { rng, failure_percent, .. } = &mut *self.weather();
        (!rng.chance(*failure_percent)).then(|| Duration::from_millis(rng.below(10)))
    }

    /// A data object is lost at once, because later it may be the only copy.
    fn put(&self, name: &str) -> (bool, bool) {
        let Weather { rng, failure_percent, loss_percent, lost } = &mut *self.weather();
        let is_lost = name.ends_with(".data") && rng.chance(*loss_percent);
        *lost += u64::from(is_lost);
        (!is_lost, !rng.chance(*failure_percent))
    }
}

/// A proposal, and who waits for its index.
pub type Proposed = (Proposal, oneshot::Sender<u64>);

/// One process's view of the metadata.
#[derive(Debug)]
pub struct Link {
    store: Arc<Store>,
    image: watch::Sender<Arc<Image>>,
    proposals: Mutex<Vec<Proposed>>,
}

impl Link {
    pub fn new(store: &Arc<Store>) -> Arc<Self> {
        let image = watch::Sender::new(Arc::new(Image::of(CLUSTER, State::default(), 0, None)));
        Arc::new(Self { store: Arc::clone(store), image, proposals: Mutex::default() })
    }

    pub fn follow(&self, state: &State, applied: usize, controller: Option<NodeId>) {
        self.image.send_replace(Arc::new(Image::of(
            CLUSTER,
            state.clone(),
            applied as u64,
            controller,
        )));
    }
}

impl Quorum for Link {
    fn image(&self) -> Arc<Image> {
        self.image.borrow().clone()
    }

    fn changed(&self, applied: u64, within: Duration) -> BoxFuture<'_, bool> {
        let mut image = self.image.subscribe();
        Box::pin(async move {
            timeout(within, image.wait_for(|it| it.applied_count() > applied)).await.is_ok()
        })
    }

    fn commit(&self, proposal: Proposal) -> BoxFuture<'_, Result<(), String>> {
        let (sender, index) = oneshot::channel();
        self.proposals.lock().expect("no panic under it").push((proposal, sender));
        Box::pin(async move {
            match timeout(PROPOSAL_TIMEOUT, index).await {
                Ok(Ok(index)) if self.changed(index - 1, PROPOSAL_TIMEOUT).await => Ok(()),
                _ => Err("the outcome is unknown".to_owned()),
            }
        })
    }

    fn random_id(&self) -> [u8; 16] {
        std::array::from_fn(|_| self.store.weather().rng.below(256) as u8)
    }

    fn simulated_bucket(&self) -> Option<Bucket> {
        Some(self.store.server.scripted(self.store.clone()))
    }
}

impl Sim {
    /// Sends the proposals of a node's tiering to the controller. They may be lost, or very late.
    pub(super) fn carry_tier_proposals(&mut self, id: NodeId) {
        let Some(process) = &self.node(id).process else { return };
        let proposals =
            std::mem::take(&mut *process.link.proposals.lock().expect("no panic under it"));
        let Some(controller) = self.group.controller.filter(|to| self.passes(id, *to)) else {
            return;
        };
        for proposed in proposals {
            let delay_ms_max = if self.is_lost() { 2_000 } else { self.plan.delay_ms_max * 2 };
            let (delay, term, call) =
                (2 + self.below(delay_ms_max), self.group.term, self.world().fresh_id());
            self.trace(|| format!("  node {id} proposes {call}: {:?}", proposed.0));
            self.workload_mut().proposals.insert(call, proposed);
            self.after(delay, Event::State(Step::CommitTier { controller, term, call }));
        }
    }

    pub(super) fn commit_tier(&mut self, controller: NodeId, term: u64, call: u64) {
        let (proposal, reply) =
            self.workload_mut().proposals.remove(&call).expect("it arrives once");
        if !self.can_commit(controller, term) {
            return;
        }
        let (mut state, index) = (self.group.newest().clone(), self.group.log.len());
        match proposal {
            Proposal::Bounds(command) => {
                bounds::advance(&mut state, command, &mut Delta::default())
            }
            Proposal::Bucket(change) => bucket::apply(&mut state, change, &mut Delta::default()),
        }
        self.group.log.push(Entry { state });
        self.replicate(controller, index);
        let _ = reply.send(index as u64);
    }

    /// Changes how the bucket fails, and loses its indexes.
    pub(super) fn trouble_bucket(&mut self) {
        let world = self.world();
        let has =
            |feature| world.swarm.has(Feature::Tiering) && world.swarm.has(feature) && !self.calm;
        let Weather { rng, failure_percent, loss_percent, lost } = &mut *world.store.weather();
        (0..std::mem::take(lost)).for_each(|_| world.count(Rare::DataLost));
        *loss_percent = if has(Feature::LostObjects) { 15 } else { 0 };
        if !has(Feature::BucketOutages) {
            *failure_percent = 0;
        } else if rng.chance(8) {
            *failure_percent = pick(rng, &[0, 0, 0, 10, 100]);
        }
        if has(Feature::LostObjects) && rng.chance(3) {
            let (objects, kind) = (world.store.objects(), pick(rng, &[".index", "/heads/"]));
            let names = Vec::from_iter(objects.keys().filter(|it| it.contains(kind)));
            if !names.is_empty() {
                let name = if rng.chance(50) { names[names.len() - 1] } else { pick(rng, &names) };
                world.store.remove(name);
                world.count(Rare::IndexLost);
                self.trace(|| format!("  the bucket loses {name}"));
            }
        }
    }

    pub(super) fn tier_status(&self, id: NodeId) -> Option<Status> {
        Some(self.node(id).process.as_ref()?.server.tiering.status())
    }

    /// Whether every tiered partition is in the bucket with its start and end, and no node reports a problem.
    pub(super) fn uploaded(&self) -> Result<(), String> {
        let world = self.world();
        for status in self.nodes.iter().filter_map(|node| self.tier_status(node.id)) {
            let of_partitions =
                status.partitions.into_iter().find_map(|it| it.problem.or(it.unreadable));
            status
                .fenced
                .or(status.problem)
                .or(of_partitions)
                .map_or(Ok(()), |it| Err(format!("Unhealthy: {it}")))?;
        }
        let prefix = self.group.newest().bucket().prefix(CLUSTER);
        for partition_id in
            world.data_partitions().into_iter().filter(|it| world.swarm.topics[it.topic].is_tiered)
        {
            let bounds = self
                .group
                .newest()
                .topic_by_id(partition_id.id())
                .ok_or("a topic is missing")?
                .bounds(partition_id.index);
            let leader =
                self.decided(partition_id).and_then(|it| self.replica(it.leader?, partition_id));
            let end = leader.and_then(|it| it.offsets().ok()).ok_or("a leader is missing")?.log_end;
            let pointer = bounds
                .pointer()
                .filter(|it| it.first.0 >= bounds.start() && it.end >= end && it.cluster == prefix);
            if !pointer.is_some_and(|it| world.store.has_all(partition_id, &it)) {
                return Err(format!(
                    "NotUploaded: {partition_id:?} ends at {end}, and has {bounds:?}"
                ));
            }
        }
        Ok(())
    }
}
