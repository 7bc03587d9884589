//! A transactional producer's connections, and the network that holds its requests back.
//!
//! As librdkafka does, it has one connection for its coordinator and one for its writes, and leaves
//! a connection when a response does not come.

use super::port::{Route, World};
use super::process::Server;
use super::rare::Rare;
use super::swarm::Feature;
use purlin_node::simulated::TransactionalProducer;
use purlin_replication::partition::late::Connection;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

const HELD_PERCENT: u64 = 15;
/// The chance of each held request to arrive just before a new one.
const RELEASED_PERCENT: u64 = 20;

#[derive(Clone, Copy)]
pub enum ConnectionKind {
    Coordinator,
    Writes,
}

/// Sends a held request.
type Release = Box<dyn FnOnce(&World)>;

pub struct Connections {
    world: Rc<World>,
    open: [RefCell<Option<Arc<Connection>>>; 2],
    held: RefCell<Vec<Release>>,
    was_held: Cell<bool>,
}

impl Connections {
    pub fn new(world: Rc<World>) -> Self {
        Self {
            world,
            open: Default::default(),
            held: RefCell::default(),
            was_held: Cell::new(false),
        }
    }

    /// Whether nodes see which connection a request came on.
    pub fn are_modelled(&self) -> bool {
        self.world.swarm.has(Feature::LateRequests) || self.world.swarm.has(Feature::Routine)
    }

    /// Whether the latest request was held back.
    pub fn was_held(&self) -> bool {
        self.was_held.get()
    }

    /// As [`World::send_request`]. `handle` gets the producer as the request names it.
    pub async fn send_request<T: 'static>(
        &self,
        (kind, route): (ConnectionKind, Route),
        label: String,
        mut transactor: TransactionalProducer,
        handle: impl AsyncFnOnce(Server, TransactionalProducer) -> T + 'static,
    ) -> Option<T> {
        let (world, open) = (&self.world, &self.open[kind as usize]);
        if self.are_modelled() {
            transactor.connection = Some(Arc::clone(open.borrow_mut().get_or_insert_default()));
        }
        let connection = transactor.connection.clone();
        let handle = async move |server: Server| handle(server, transactor).await;
        let delays = world.swarm.has(Feature::LateRequests);
        if delays {
            self.release_some().await;
        }
        self.was_held.set(delays && !world.is_calm.get() && world.chance(HELD_PERCENT));
        let response = if self.was_held() {
            // It reaches the node that leads by then, as if the leadership had moved away and back.
            self.held.borrow_mut().push(Box::new(move |world: &World| {
                world.send(route, format!("late: {label}"), async move |server: Server| {
                    handle(server).await;
                });
            }));
            None
        } else {
            world.send_request(route, label, handle).await
        };
        let is_closed = connection.is_some_and(|it| it.is_superseded());
        assert!(!is_closed, "a connection that its client still uses was closed");
        if response.is_none() {
            open.take();
        }
        response
    }

    async fn release_some(&self) {
        let world = &self.world;
        let is_due = |_: &mut Release| world.chance(RELEASED_PERCENT);
        let due: Vec<Release> = self.held.borrow_mut().extract_if(.., is_due).collect();
        for release in due {
            world.count(Rare::LateRequest);
            release(world);
            world.sleep(1 + world.below(20)).await;
        }
    }
}
