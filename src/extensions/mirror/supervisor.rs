//! Starts a node's part in mirrors, serves its requests, and keeps two kinds of thread running for
//! each mirror. A copier fetches records for the partitions that the node leads. A director runs
//! only on the controller. It copies everything other than records, and carries out cut-overs,
//! which make the mirrored topics writable.

use super::api::Description;
use super::control::director;
use super::node::{Node, Task, on_thread};
use super::records::copier;
use super::{commands, health, peers, status};
use futures::FutureExt;
use futures::future::BoxFuture;
use purlin_admin_api::health::Finding;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::metrics::Page;
use purlin_base::types::TimestampMs;
use purlin_broker::handles::Handles;
use purlin_metadata::Image;
use purlin_metadata::state::mirror::{Intake, Settings};
use purlin_rpc::{Declined, Payload};
use purlin_security::access::Session;
use purlin_tiering::Tiering;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// A kind of thread. The director's flags are here so that a change of either restarts it.
/// `is_closed` means that the mirror no longer takes on the source's new topics.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Copier,
    Director { is_closed: bool, is_paused: bool },
}

/// Starts this node's part in all mirrors, on the current runtime.
///
/// The returned `Node` serves calls at once. Copying begins when `ready` turns true, and ends with
/// the node's shutdown.
pub fn start(
    host: &Arc<Handles>,
    registry: &Arc<purlin_registry::Registry>,
    tiering: &Arc<Tiering>,
    mut ready: watch::Receiver<bool>,
) -> (Arc<Node>, JoinHandle<Option<()>>) {
    let node = Node::with_server(
        Arc::clone(host),
        Arc::clone(registry),
        Arc::downgrade(tiering),
        |node, request| Box::pin(peers::serve_peer(node, request)),
    );
    let running = Arc::clone(&node).run(host.stop.clone());
    let task = spawn::spawn("mirrors", async move {
        let is_ready = ready.wait_for(|is_ready| *is_ready).await.is_ok();
        if is_ready {
            running.await;
        }
    });
    (node, task)
}

impl Node {
    /// Serves another node's call.
    pub async fn serve_peer(self: &Arc<Self>, request: &Payload) -> Result<Payload, Declined> {
        peers::serve_peer(self, request).await
    }

    /// Authorises and serves a request of `purlin mirror`. The request and the reply are JSON.
    pub fn serve_command(
        self: &Arc<Self>,
        session: Arc<Session>,
        json: &[u8],
    ) -> BoxFuture<'static, Vec<u8>> {
        commands::serve(self, session, json)
    }

    /// Describes every mirror, with the figures of all nodes.
    pub async fn describe_all(self: &Arc<Self>) -> Vec<Description> {
        status::describe_all(self).await
    }

    /// The health check's findings about mirrors, as this node sees them.
    pub fn findings(self: &Arc<Self>) -> Vec<Finding> {
        health::copy_findings(self).chain(health::failover_findings(&self.image())).collect()
    }

    /// Adds the metrics of mirrors to `out`.
    pub fn export_metrics(self: &Arc<Self>, out: &mut Page) {
        health::export_metrics(self, out);
    }

    /// Runs the copier and director threads that the metadata calls for, and restarts a thread when
    /// its mirror's settings change.
    async fn run(self: Arc<Self>, mut shutdown: Shutdown) {
        let mut running: Vec<(_, oneshot::Receiver<()>)> = Vec::new();
        loop {
            let image = self.image();
            let wanted = self.roles(&image);
            running.retain_mut(|(key, ended)| {
                wanted.contains(key) && ended.try_recv() == Err(oneshot::error::TryRecvError::Empty)
            });
            self.progress_by_mirror().retain(|name, _| image.state().mirrors().get(name).is_some());
            self.rate_limits.forget_deleted(&image);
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

    /// The threads that should run, each with its mirror's name, settings and creation time. A
    /// thread is restarted when any part of its entry changes.
    fn roles(&self, image: &Image) -> Vec<(String, Role, Settings, TimestampMs)> {
        let mut all = Vec::new();
        for (name, mirror) in image.state().mirrors().all() {
            let is_closed = mirror.intake == Intake::Closed;
            let is_paused = mirror.is_paused;
            let copies =
                !is_paused && image.state().mirrored(name).any(|(_, link)| link.phase.copies());
            let roles = [
                copies.then_some(Role::Copier),
                self.is_director(image).then_some(Role::Director { is_closed, is_paused }),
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
}
