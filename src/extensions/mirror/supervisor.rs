//! Assembles a node's part in mirrors, and keeps its copiers and directors running.

use super::control::director;
use super::node::{Node, Task, on_thread};
use super::peers;
use super::records::copier;
use futures::FutureExt;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::TimestampMs;
use purlin_broker::handles::Handles;
use purlin_metadata::Image;
use purlin_metadata::state::mirror::{Intake, Settings};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Copier,
    Director { is_closed: bool, is_paused: bool },
}

impl Node {
    pub fn new(host: Arc<Handles>, registry: Arc<purlin_registry::Registry>) -> Arc<Self> {
        Self::with_server(host, registry, |node, request| {
            Box::pin(peers::serve_peer(node, request))
        })
    }

    /// Runs the copier and director threads that the metadata calls for, and restarts a thread when
    /// its mirror's settings change.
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
}
