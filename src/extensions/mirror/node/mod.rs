//! What the mirrors of one node share, and the handle through which one mirror uses it.
//!
//! A *mirror* copies topics from another cluster, its *source*. A *cut-over* moves the use of those
//! topics to this cluster.

pub(crate) mod calls;
pub(crate) mod jobs;
pub(crate) mod logs;
pub(crate) mod progress;
pub(crate) mod rate_limits;

use super::error::{Error, Result};
use super::node::jobs::VerificationJobs;
use super::node::progress::MirrorProgress;
use super::node::rate_limits::RateLimits;
use crate::limits::JOBS_MAX;
use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::TimestampMs;
use purlin_broker::handles::Handles;
use purlin_metadata::state::mirror::{Change, Mirror, Phase, Step};
use purlin_metadata::{Cause, Image};
use purlin_rpc::{Declined, Payload};
use purlin_tiering::Tiering;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;

/// The function that serves mirror calls between nodes. It is passed in to avoid a module cycle: it
/// depends on modules that depend on this one.
pub(super) type ServeCall =
    for<'a> fn(&'a Arc<Node>, &'a Payload) -> BoxFuture<'a, Result<Payload, Declined>>;

/// This node's part in all mirrors.
#[derive(Debug)]
pub struct Node {
    /// The node's shared services, such as its metadata, clock and connections to other nodes.
    pub(super) host: Arc<Handles>,
    /// This node's schema registry.
    pub(super) registry: Arc<purlin_registry::Registry>,
    progress_by_mirror: Mutex<BTreeMap<String, MirrorProgress>>,
    /// The verifications that this node runs, which compare a mirror's topics with their source.
    pub(super) verifications: VerificationJobs,
    /// Limits how many commands connect to a source at once.
    pub(super) jobs: Semaphore,
    pub(super) rate_limits: RateLimits,
    /// The node's tiered storage. It is weak, so that a late command does not keep it alive after
    /// the node has stopped.
    pub(super) tiering: Weak<Tiering>,
    /// Serves the calls that this node makes to itself.
    pub(super) serve_own: ServeCall,
}

impl Node {
    pub(super) fn with_server(
        host: Arc<Handles>,
        registry: Arc<purlin_registry::Registry>,
        tiering: Weak<Tiering>,
        serve_own: ServeCall,
    ) -> Arc<Self> {
        Arc::new(Self {
            host,
            registry,
            progress_by_mirror: Mutex::default(),
            verifications: Default::default(),
            jobs: Semaphore::new(JOBS_MAX),
            rate_limits: RateLimits::default(),
            tiering,
            serve_own,
        })
    }

    pub(super) fn image(&self) -> Arc<Image> {
        self.host.metadata.image()
    }

    pub(super) fn progress_by_mirror(&self) -> MutexGuard<'_, BTreeMap<String, MirrorProgress>> {
        self.progress_by_mirror.lock()
    }

    /// Whether this node may run the mirrors' *directors*, the tasks that copy metadata and carry
    /// out cut-overs. It must be the controller, and its lease must be current, because otherwise
    /// it may have been fenced without knowing it.
    pub(super) fn is_director(&self, image: &Image) -> bool {
        image.controller() == Some(self.host.node) && !self.host.metadata.may_be_fenced()
    }

    /// Waits up to `within` for a later image than `seen`, and then briefly for the rest of a burst
    /// of changes.
    pub(super) async fn changed(&self, seen: &Image, within: Duration) {
        self.host.metadata.wait_applied_beyond(seen.applied_count(), within).await;
        sleep(Duration::from_millis(20)).await;
    }

    /// Runs a call to the controller on the control runtime, because the connections that it opens
    /// must outlive a mirror's thread.
    pub(super) async fn call_controller<T: Send + 'static, F>(
        &self,
        call: impl FnOnce(purlin_metadata::Handle) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, purlin_metadata::Error>> + Send + 'static,
    {
        let cause = Cause::current().unless_explained("a mirror follows its source");
        let call = cause.scope(call(self.host.metadata.clone()));
        Ok(spawn::run_on(self.host.peers.control(), "mirror", call)
            .await
            .ok_or(purlin_metadata::Error::Stopped)??)
    }

    /// Runs `work` on the node's data runtime.
    pub(super) async fn on_data_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        spawn::run_on(self.host.peers.data(), "mirror", work)
            .await
            .ok_or(purlin_metadata::Error::Stopped)?
    }
}

/// The handle through which one mirror uses its node.
#[derive(Clone)]
pub(super) struct Task {
    pub(super) node: Arc<Node>,
    pub(super) name: String,
}

impl Task {
    pub(super) fn new(node: &Arc<Node>, name: &str) -> Self {
        Self { node: Arc::clone(node), name: name.to_owned() }
    }

    pub(super) fn mirror<'a>(&self, image: &'a Image) -> Result<&'a Mirror> {
        image.state().mirrors().get(&self.name).ok_or_else(|| {
            Error(format!("there is no mirror '{}'; see purlin mirror list", self.name))
        })
    }

    pub(super) fn with_progress<T>(&self, edit: impl FnOnce(&mut MirrorProgress) -> T) -> T {
        edit(self.node.progress_by_mirror().entry(self.name.clone()).or_default())
    }

    pub(super) fn now(&self) -> TimestampMs {
        self.node.host.clock.now()
    }

    /// This mirror's topics that are in `phase`.
    pub(super) fn topics_in(&self, phase: Phase) -> Vec<purlin_metadata::state::Topic> {
        self.node
            .image()
            .state()
            .mirrored(&self.name)
            .filter(|mirrored| mirrored.1.phase == phase)
            .map(|mirrored| mirrored.0.clone())
            .collect()
    }

    /// Has the controller commit `step`, a change of this mirror's state in the metadata.
    pub(super) async fn commit(&self, step: Step) -> Result<()> {
        let change = Change { mirror: self.name.clone(), step };
        self.node.call_controller(async |controller| controller.change_mirror(change).await).await
    }
}

/// Starts a thread for work that may wait for the disk or compute for long. Dropping the receiver
/// cancels it.
pub(super) fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> LocalBoxFuture<'static, T> + Send + 'static,
) -> oneshot::Receiver<T> {
    let (mut sender, receiver) = oneshot::channel();
    let run = async move || {
        tokio::select! {
            () = sender.closed() => {}
            outcome = work() => drop(sender.send(outcome)),
        }
    };
    spawn::runtime_thread("purlin-mirror", Box::new(move || run().boxed_local()));
    receiver
}
