//! The asynchronous half of a node: its coordinators, and the requests that it is serving.
//!
//! Each process has a tokio runtime with a paused clock, which runs only when the event queue says
//! so. A crash drops the runtime, and with it every task.

use super::clients::Produced;
use super::port::{Handler, SimPartitionId, World};
use super::rare::Rare;
use super::swarm::Feature;
use super::tiers::Link;
use futures::future::LocalBoxFuture;
use purlin_base::env::{shutdown, spawn};
use purlin_base::types::{NodeId, Offset};
use purlin_broker::kafka::partition_code;
use purlin_metadata::state::State;
use purlin_node::simulated::{Host, Services};
use purlin_replication::partition::{Acks, Appended, Error, Group, Partition, Table};
use purlin_tiering::Tiering;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

/// How long a node works on a request whose client may have left.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Turns of the runtime in one step. Work that is left over continues in the next.
const TURNS: usize = 2;

/// What a request can use of the node.
#[derive(Clone)]
pub struct Server {
    pub node: NodeId,
    pub services: Services,
    pub tiering: Arc<Tiering>,
    table: Arc<Table>,
    metadata: Rc<RefCell<State>>,
    world: Rc<World>,
}

impl Server {
    pub fn partition(&self, partition_id: SimPartitionId) -> Option<Arc<Partition>> {
        self.table.by_id(partition_id.id(), partition_id.index)
    }

    /// Notes the code that a client gets for this error.
    pub fn refuse(&self, error: &Error) {
        self.world.complaints.refused(partition_code(error), error);
    }

    pub async fn committed(&self, partition: &Partition, appended: Appended) -> Produced {
        self.produced(appended, partition.committed(&appended, Instant::now() + REQUEST_TIMEOUT))
            .await
    }

    /// Produce, for one batch outside a transaction.
    pub async fn write(
        &self,
        partition: &Partition,
        batch: bytes::Bytes,
        acks: Acks,
    ) -> Result<Produced, Error> {
        let mut group = Group::default();
        let written = group.append(partition, batch.into(), acks, None);
        let appended = written.inspect_err(|error| self.refuse(error))?.appended;
        let commit = async { group.commit(Instant::now() + REQUEST_TIMEOUT).await.collect() };
        Ok(self.produced(appended, commit).await)
    }

    async fn produced(
        &self,
        appended: Appended,
        commit: impl Future<Output = Result<(), Error>>,
    ) -> Produced {
        if appended.duplicate {
            self.world.count(Rare::Deduplicated);
        }
        match commit.await {
            Ok(()) => Produced::At(appended.base_offset),
            Err(_) => Produced::Unknown,
        }
    }

    /// DeleteRecords: responds once every live replica has the new log start.
    pub async fn delete_records(
        &self,
        partition_id: SimPartitionId,
        upto: Offset,
    ) -> Option<Offset> {
        let partition = self.partition(partition_id)?;
        let (wanted, commands) = self.services.delete_records(&partition, upto).ok()?;
        self.world.advances.borrow_mut().extend(commands);
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        while Instant::now() < deadline {
            let (alive, replicas) = self.live_replicas(partition_id)?;
            let low_watermark = partition.followers().low_watermark(&alive).ok()?;
            if low_watermark >= wanted {
                if alive.len() < replicas {
                    self.world.count(Rare::DeletedWhileDown);
                }
                return Some(low_watermark);
            }
            sleep(Duration::from_millis(5)).await;
        }
        None
    }

    /// The replicas that are alive, and the number of all.
    fn live_replicas(&self, partition_id: SimPartitionId) -> Option<(Vec<NodeId>, usize)> {
        let state = self.metadata.borrow();
        let decided = state.topic_by_id(partition_id.id())?.partition(partition_id.index)?;
        let alive = decided.replicas.iter().copied().filter(|id| {
            state.broker(*id).is_some_and(|broker| !broker.fenced) && !decided.offline.contains(id)
        });
        Some((alive.collect(), decided.replicas.len()))
    }
}

/// One running process.
pub struct Process {
    serving: Vec<(u64, LocalBoxFuture<'static, ()>)>,
    pub server: Server,
    pub link: Arc<Link>,
    has_tasks: bool,
    now_ms: i64,
    pub runtime: Runtime,
}

impl Process {
    pub fn start(node: NodeId, host: &Host, table: Arc<Table>, world: &Rc<World>) -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
        let (services, metadata) = (Services::start(host), Rc::default());
        let (link, is_tiered) = (Link::new(&world.store), world.swarm.has(Feature::Tiering));
        let tiering = host.tiering(link.clone());
        if is_tiered {
            let (_inside, tiering) = (runtime.enter(), Arc::clone(&tiering));
            spawn::spawn("tiering", async {
                let (_never, stop) = shutdown::channel();
                tiering.run(stop).await
            });
        }
        Self {
            serving: Vec::new(),
            server: Server { node, services, tiering, table, metadata, world: Rc::clone(world) },
            link,
            has_tasks: is_tiered || world.swarm.topics.iter().any(|topic| topic.is_internal()),
            now_ms: world.now_ms.get(),
            runtime,
        }
    }

    /// Follows the metadata that the host has applied.
    pub fn follow(&self, host: &Host, state: &State) {
        self.server.metadata.replace(state.clone());
        let _inside = self.runtime.enter();
        self.server.services.follow(host);
    }

    pub fn accept(&mut self, call: u64, handler: Handler) {
        self.serving.push((call, handler(self.server.clone())));
    }

    /// Runs tasks and requests up to `now_ms`. Returns the calls that have a response.
    pub fn run(&mut self, now_ms: i64, has_lease: bool) -> Vec<u64> {
        let mut finished = Vec::new();
        if self.serving.is_empty() && !self.has_tasks {
            return finished;
        }
        self.server.services.set_lease(has_lease);
        let elapsed = Duration::from_millis((now_ms - self.now_ms).unsigned_abs());
        self.now_ms = now_ms;
        let serving = &mut self.serving;
        self.runtime.block_on(async {
            tokio::time::advance(elapsed).await;
            for _ in 0..TURNS {
                serving.retain_mut(|(call, future)| {
                    let poll = future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                    finished.extend(poll.is_ready().then_some(*call));
                    poll.is_pending()
                });
                tokio::task::yield_now().await;
            }
        });
        finished
    }
}
