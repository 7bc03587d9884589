//! The instances on this node, and the task of each.
//!
//! Invariant: an instance has at most one poll, which waits or whose response is in flight. No
//! other request moves a position or commits its records until that response is delivered, or the
//! poll is undone.

use super::instance::Instance;
use super::records;
use super::requests::{Command, Settings};
use crate::confluent::error::{INSTANCE_EXISTS, INSTANCE_NOT_FOUND, coded};
use crate::confluent::formats::Format;
use crate::read::ReadPosition;
use crate::{Call, Caller, Error, Port, Response, Session};
use futures::FutureExt as _;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_http_server::Delivery;
use purlin_security::access::Principal;
use std::collections::HashMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

const INSTANCES_MAX: usize = 2_000;
const INSTANCES_PER_USER_MAX: usize = 1_000;
const QUEUED_REQUESTS_MAX: usize = 16;
const IDLE_MAX: Duration = Duration::from_secs(300);

/// How often an idle instance checks that this node still coordinates its group. Once the
/// coordinator has moved, no request reaches an instance, and its successor needs its partitions.
const COORDINATOR_CHECK: Duration = Duration::from_secs(3);

/// How long a request waits for the response to the last poll to be delivered. After that, a commit
/// leaves out that poll's records, and any other request undoes the poll.
const DELIVERY_WAIT: Duration = Duration::from_secs(5);

/// Delays the response to a poll that another has ended. Two threads that poll one instance would
/// otherwise end each other's polls before either has fetched anything.
const SUPERSEDED_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) user: Principal,
    pub(super) group: String,
    pub(super) name: String,
}

enum Outcome {
    Served(Result<Response, Error>),
    /// A newer request has ended this poll.
    Superseded {
        format: Format,
        by_poll: bool,
    },
}

type Reply = oneshot::Sender<Outcome>;

struct Request {
    caller: Caller,
    command: Command,
    reply: Reply,
}

/// The request channel of each instance. An entry counts until its task closes the channel.
#[derive(Default)]
pub(super) struct Instances(Mutex<HashMap<Key, mpsc::Sender<Box<Request>>>>);

fn not_found() -> Error {
    let message = "the consumer instance was not found; instances end after five idle minutes or \
                   a failover, so create it again";
    coded(INSTANCE_NOT_FOUND, message)
}

impl Instances {
    pub(super) fn create(
        &self,
        key: Key,
        port: &Arc<Port>,
        session: Arc<Session>,
        settings: Settings,
    ) -> Result<(), Error> {
        let mut all = self.0.lock();
        all.retain(|_, requests| !requests.is_closed());
        if all.contains_key(&key) {
            return Err(coded(INSTANCE_EXISTS, "the group has a consumer instance with this name"));
        }
        let own = all.keys().filter(|other| other.user == key.user).count();
        if all.len() >= INSTANCES_MAX || own >= INSTANCES_PER_USER_MAX {
            return Err(Error::busy(format!(
                "the group's coordinator has {} consumer instances, {own} of them yours; delete unused ones",
                all.len()
            )));
        }
        let (sender, requests) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let instance = Instance::new(Arc::clone(port), session, key.group.clone(), settings);
        all.insert(key, sender);
        let task =
            Task { port: Arc::clone(port), instance, requests, newer: None, in_flight: None };
        drop(spawn::spawn("http-consumer", task.run().boxed()));
        Ok(())
    }

    /// Passes a command to its instance, which serves requests one after the other.
    pub(super) async fn send_request(
        &self,
        key: &Key,
        call: &Call,
        command: Command,
    ) -> Result<Response, Error> {
        let (reply, response) = oneshot::channel();
        let requests = self.0.lock().get(key).cloned().ok_or_else(not_found)?;
        let caller = call.caller().clone();
        match requests.try_send(Box::new(Request { caller, command, reply })) {
            Ok(()) => {}
            Err(TrySendError::Closed(_)) => return Err(not_found()),
            Err(TrySendError::Full(_)) => {
                return Err(Error::busy("too many requests wait for this instance"));
            }
        }
        match response.await.map_err(|_| not_found())? {
            Outcome::Served(result) => result,
            Outcome::Superseded { format, by_poll } => {
                if by_poll {
                    sleep(SUPERSEDED_PAUSE).await;
                }
                Ok(records::none(format))
            }
        }
    }
}

/// The response to a poll, until its delivery to the client is confirmed.
struct InFlight {
    /// Where its records begin.
    starts: Vec<ReadPosition>,
    delivered: oneshot::Receiver<()>,
}

impl InFlight {
    fn of(response: &mut Response, starts: Vec<ReadPosition>) -> Self {
        let (confirm, delivered) = oneshot::channel();
        Delivery::attach(response, move || _ = confirm.send(()));
        Self { starts, delivered }
    }
}

/// Resolves to `true` when the response in flight is delivered, and to `false` if that fails.
async fn arrival(in_flight: &mut Option<InFlight>) -> bool {
    match in_flight {
        Some(response) => (&mut response.delivered).await.is_ok(),
        None => pending().await,
    }
}

/// The task of one instance.
struct Task {
    port: Arc<Port>,
    instance: Instance,
    requests: mpsc::Receiver<Box<Request>>,
    /// The request that has ended a poll.
    newer: Option<Box<Request>>,
    in_flight: Option<InFlight>,
}

impl Task {
    async fn run(mut self) {
        let _leaves_first = self.port.delay_stop();
        let mut last = None;
        while let Some(request) = self.next_request().await {
            if self.in_flight.is_some() && !request.command.only_looks() {
                match timeout(DELIVERY_WAIT, arrival(&mut self.in_flight)).await {
                    // A slow client may commit on a timer, and would get the same records for ever.
                    Err(_) if matches!(request.command, Command::Commit(_)) => {}
                    arrived => self.settle(arrived == Ok(true)),
                }
            }
            let Request { caller, command, reply } = *request;
            match (&command, &self.in_flight) {
                (Command::Poll(_), _) => self.poll(&caller, command, reply).await,
                (Command::Commit(_), Some(InFlight { starts, .. })) => {
                    let served = self.instance.serve_before_poll(&caller, command, starts.clone());
                    _ = reply.send(Outcome::Served(served.boxed().await));
                }
                (Command::Delete, _) => {
                    last = Some((reply, self.instance.serve(&caller, command).boxed().await));
                    break;
                }
                _ => {
                    let result = self.instance.serve(&caller, command).boxed().await;
                    _ = reply.send(Outcome::Served(result));
                }
            }
        }
        drop(self.requests);
        self.instance.leave().await;
        if let Some((reply, result)) = last {
            _ = reply.send(Outcome::Served(result));
        }
    }

    /// Waits for the next request. Returns `None` when the instance is to end.
    async fn next_request(&mut self) -> Option<Box<Request>> {
        if let Some(request) = self.newer.take() {
            return Some(request);
        }
        let idle_since = Instant::now();
        loop {
            tokio::select! {
                () = self.port.stopping() => return None,
                Some(request) = self.requests.recv() => return Some(request),
                is_delivered = arrival(&mut self.in_flight) => self.settle(is_delivered),
                () = self.instance.rebalanced() => self.instance.commit_quietly().await,
                () = sleep(COORDINATOR_CHECK) => {
                    let coordinator = self.instance.coordinator().await;
                    let has_moved = coordinator.is_ok_and(|node| node != self.port.host().node_id());
                    if has_moved || idle_since.elapsed() >= IDLE_MAX {
                        return None;
                    }
                }
            }
        }
    }

    /// Ends the wait for the response in flight, and undoes its poll unless it was delivered.
    fn settle(&mut self, is_delivered: bool) {
        if let Some(response) = self.in_flight.take().filter(|_| !is_delivered) {
            self.instance.undo_poll(response.starts);
        }
    }

    async fn poll(&mut self, caller: &Caller, command: Command, mut reply: Reply) {
        let mut result = tokio::select! {
            biased;
            // Records for a client that has left would be skipped.
            () = reply.closed() => return,
            // A proxy may hide that the client has left, so a newer request counts as evidence.
            Some(newer) = self.requests.recv() => {
                let by_poll = matches!(newer.command, Command::Poll(_));
                self.newer = Some(newer);
                _ = reply.send(Outcome::Superseded { format: self.instance.format(), by_poll });
                return;
            }
            result = self.instance.serve(caller, command).boxed() => result,
        };
        let starts = self.instance.take_poll_starts();
        if let Ok(response) = &mut result
            && !starts.is_empty()
        {
            self.in_flight = Some(InFlight::of(response, starts));
        }
        _ = reply.send(Outcome::Served(result));
    }
}
