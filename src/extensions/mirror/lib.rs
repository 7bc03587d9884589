//! Mirrors: topics that copy those of another cluster, at the same offsets (decision 090).
//!
//! On each node, a `copier` fetches for the partitions that it leads, by the rules of `follower`. On
//! the controller, a `director` copies everything else, and takes topics through a cut-over. Both
//! start from the metadata, so any node can take over at any step.
//!
//! Invariants:
//! - Records are appended, and the log start is raised, only while the source continues the copy.
//! - A planned step succeeds only if each of the `items` is equal, noted or waived.
//! - A source's login leaves the metadata only towards that source.

mod access;
pub mod api;
mod batches;
mod broker_settings;
pub mod commands;
mod compare;
mod configs;
mod copier;
mod cutover;
mod director;
mod failback;
pub mod fence;
mod fetch_session;
mod fetcher;
mod follower;
mod group_configs;
mod group_items;
mod groups;
mod items;
mod limits;
mod logs;
mod memberships;
mod pace;
mod pauses;
pub mod peers;
mod promotion;
mod quotas;
mod readiness;
mod redrives;
mod report;
mod schemas;
pub mod site;
mod sizes;
mod slot;
mod source;
mod source_sizes;
pub mod status;
mod topics;
mod verify;
mod visibility;
mod writers;

pub(crate) use commands::serve;
pub(crate) use fence::Fences;
pub(crate) use peers::serve_peer;
pub(crate) use status::{Overview, describe_all};

use crate::limits::JOBS_MAX;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::TimestampMs;
use purlin_broker::handles::Handles;
use purlin_broker::tiering::Tiering;
use purlin_metadata::Image;
use purlin_metadata::state::mirror::{Change, Intake, Mirror, Phase, Settings, Step};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;

/// A cause, in words for the operator. Whoever gets one reports it, and may try again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Error(String);

impl<E: std::error::Error> From<E> for Error {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

type Result<T, E = Error> = std::result::Result<T, E>;

fn fail<T>(cause: impl Into<String>) -> Result<T> {
    Err(Error(cause.into()))
}

/// This node's part in all mirrors.
#[derive(Debug)]
pub struct Node {
    host: Arc<Handles>,
    registry: Arc<purlin_registry::Registry>,
    boards: Mutex<BTreeMap<String, status::Board>>,
    verifications: verify::Jobs,
    jobs: Semaphore,
    paces: pace::Paces,
    /// Set once the node has partitions.
    tiering: OnceLock<Weak<Tiering>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Copier,
    Director { is_closed: bool, is_paused: bool },
}

impl Node {
    pub fn new(host: Arc<Handles>, registry: Arc<purlin_registry::Registry>) -> Arc<Self> {
        Arc::new(Self {
            host,
            registry,
            boards: Mutex::default(),
            verifications: Default::default(),
            jobs: Semaphore::new(JOBS_MAX),
            paces: pace::Paces::default(),
            tiering: OnceLock::new(),
        })
    }

    pub fn use_tiering(&self, tiering: &Arc<Tiering>) {
        self.tiering.get_or_init(|| Arc::downgrade(tiering));
    }

    fn image(&self) -> Arc<Image> {
        self.host.metadata.image()
    }

    fn boards(&self) -> MutexGuard<'_, BTreeMap<String, status::Board>> {
        self.boards.lock()
    }

    /// Keeps the threads running that the metadata asks for. One whose settings change starts again.
    pub async fn run(self: Arc<Self>, mut shutdown: Shutdown) {
        let mut running: Vec<(_, oneshot::Receiver<()>)> = Vec::new();
        loop {
            let image = self.image();
            let wanted = self.roles(&image);
            running.retain_mut(|(key, ended)| {
                wanted.contains(key) && ended.try_recv() == Err(oneshot::error::TryRecvError::Empty)
            });
            self.boards().retain(|name, _| image.state().mirrors().get(name).is_some());
            self.paces.forget_deleted(&image);
            for key in wanted {
                if running.iter().any(|entry| entry.0 == key) {
                    continue;
                }
                let task = Task::new(&self, &key.0);
                let role = key.1;
                running.push((
                    key,
                    on_thread(move || match role {
                        Role::Copier => copier::run(task).boxed_local(),
                        Role::Director { .. } => director::run(task).boxed_local(),
                    }),
                ));
            }
            tokio::select! {
                () = shutdown.wait() => return,
                () = self.changed(&image, Duration::from_secs(1)) => {}
            }
        }
    }

    fn roles(&self, image: &Image) -> Vec<(String, Role, Settings, TimestampMs)> {
        let mut all = Vec::new();
        for (name, mirror) in image.state().mirrors().all() {
            let is_closed = mirror.intake == Intake::Closed;
            let is_paused = mirror.is_paused;
            let copies =
                !is_paused && image.state().mirrored(name).any(|(_, link)| link.phase.copies());
            let roles = [
                copies.then_some(Role::Copier),
                self.directs(image).then_some(Role::Director { is_closed, is_paused }),
            ];
            all.extend(
                roles
                    .into_iter()
                    .flatten()
                    .map(|role| (name.clone(), role, mirror.settings.clone(), mirror.created_at)),
            );
        }
        all
    }

    fn directs(&self, image: &Image) -> bool {
        image.controller() == Some(self.host.node) && !self.host.metadata.may_be_fenced()
    }

    /// Waits for a later image than `seen`, and lets a burst of changes pass.
    async fn changed(&self, seen: &Image, within: Duration) {
        self.host.metadata.wait_beyond(seen.applied_count(), within).await;
        sleep(Duration::from_millis(20)).await;
    }

    /// Calls to the controller may open connections, which must outlive a mirror's thread.
    async fn call_controller<T: Send + 'static, F>(
        &self,
        call: impl FnOnce(purlin_metadata::Handle) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, purlin_metadata::Error>> + Send + 'static,
    {
        Ok(spawn::run_on(self.host.peers.control(), "mirror", call(self.host.metadata.clone()))
            .await
            .ok_or(purlin_metadata::Error::Stopped)??)
    }

    async fn on_data<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        spawn::run_on(self.host.peers.data(), "mirror", work)
            .await
            .ok_or(purlin_metadata::Error::Stopped)?
    }
}

/// Work for one mirror.
#[derive(Clone)]
struct Task {
    node: Arc<Node>,
    name: String,
}

impl Task {
    fn new(node: &Arc<Node>, name: &str) -> Self {
        Self { node: Arc::clone(node), name: name.to_owned() }
    }

    fn mirror<'a>(&self, image: &'a Image) -> Result<&'a Mirror> {
        image.state().mirrors().get(&self.name).ok_or_else(|| {
            Error(format!("there is no mirror '{}'; see purlin mirror list", self.name))
        })
    }

    fn board<T>(&self, edit: impl FnOnce(&mut status::Board) -> T) -> T {
        edit(self.node.boards().entry(self.name.clone()).or_default())
    }

    fn now(&self) -> TimestampMs {
        self.node.host.clock.now()
    }

    fn topics_in(&self, phase: Phase) -> Vec<purlin_metadata::state::Topic> {
        self.node
            .image()
            .state()
            .mirrored(&self.name)
            .filter(|mirrored| mirrored.1.phase == phase)
            .map(|mirrored| mirrored.0.clone())
            .collect()
    }

    async fn commit(&self, step: Step) -> Result<()> {
        let change = Change { mirror: self.name.clone(), step };
        self.node.call_controller(async |controller| controller.change_mirror(change).await).await
    }
}

/// Runs work that may wait for the disk or compute for long. Dropping the receiver cancels it.
fn on_thread<T: Send + 'static>(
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
