//! The *consumer instances* on this node, and the task that runs each. An instance is a consumer
//! that the node runs on behalf of a client of Confluent's REST Proxy API v2. A *poll* is the
//! client's `GET records`. *Undoing* a poll moves the positions back, so that the next poll returns
//! its records again.
//!
//! Invariant: an instance has at most one poll at a time. That poll either waits for records, or
//! its response is on the way to the client. No other request moves a position or commits its
//! records until that response is delivered, or the poll is undone.

use super::instance::Instance;
use super::records;
use super::requests::{Command, Settings};
use crate::confluent::error::{INSTANCE_EXISTS, INSTANCE_NOT_FOUND, confluent_error};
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
/// The most requests that may wait for one instance.
const QUEUED_REQUESTS_MAX: usize = 16;
/// An instance ends after this long without a request.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// How often an idle instance checks that this node still coordinates its group. If not, the
/// instance ends: requests now go to the new coordinator, and the instance that the client creates
/// there needs these partitions.
const COORDINATOR_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// How long a request waits for the response to the last poll to be delivered. After that, a commit
/// leaves out that poll's records, and any other request undoes the poll.
const DELIVERY_WAIT: Duration = Duration::from_secs(5);

/// How long the empty response to a poll is delayed if a newer poll has ended it. Two threads that
/// poll one instance would otherwise end each other's polls before either has fetched anything.
const SUPERSEDED_POLL_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct InstanceKey {
    pub(super) user: Principal,
    pub(super) group: String,
    pub(super) name: String,
}

/// What an instance's task replies to a request.
enum Outcome {
    /// The instance has carried out the request, with this result.
    Served(Result<Response, Error>),
    /// A newer request has ended this poll.
    Superseded {
        format: Format,
        /// Whether the newer request is a poll too.
        by_poll: bool,
    },
}

type Reply = oneshot::Sender<Outcome>;

struct Request {
    caller: Caller,
    command: Command,
    reply: Reply,
}

/// The request channel of each instance. An instance exists until its task closes the channel.
#[derive(Default)]
pub(super) struct Instances(Mutex<HashMap<InstanceKey, mpsc::Sender<Box<Request>>>>);

fn not_found() -> Error {
    let message = "the consumer instance was not found; instances end after five idle minutes or \
                   a failover, so create it again";
    confluent_error(INSTANCE_NOT_FOUND, message)
}

impl Instances {
    pub(super) fn create(
        &self,
        key: InstanceKey,
        port: &Arc<Port>,
        session: Arc<Session>,
        settings: Settings,
    ) -> Result<(), Error> {
        let mut instances = self.0.lock();
        instances.retain(|_, requests| !requests.is_closed());
        if instances.contains_key(&key) {
            return Err(confluent_error(
                INSTANCE_EXISTS,
                "the group has a consumer instance with this name",
            ));
        }
        let user_count = instances.keys().filter(|other| other.user == key.user).count();
        if instances.len() >= INSTANCES_MAX || user_count >= INSTANCES_PER_USER_MAX {
            return Err(Error::busy(format!(
                "the group's coordinator has {} consumer instances, {user_count} of them yours; delete unused ones",
                instances.len()
            )));
        }
        let (sender, requests) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let instance = Instance::new(Arc::clone(port), session, key.group.clone(), settings);
        instances.insert(key, sender);
        let task = Task {
            port: Arc::clone(port),
            instance,
            requests,
            superseding_request: None,
            in_flight: None,
        };
        drop(spawn::spawn("http-consumer", task.run().boxed()));
        Ok(())
    }

    /// Passes a command to its instance, which serves requests one after the other.
    pub(super) async fn send_request(
        &self,
        key: &InstanceKey,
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
                    sleep(SUPERSEDED_POLL_DELAY).await;
                }
                Ok(records::none(format))
            }
        }
    }
}

/// The response to a poll, until its delivery to the client is confirmed.
struct InFlightResponse {
    /// The positions at which the response's records begin.
    starts: Vec<ReadPosition>,
    /// Resolves once the response is delivered, and fails if it is not.
    delivered: oneshot::Receiver<()>,
}

impl InFlightResponse {
    fn of(response: &mut Response, starts: Vec<ReadPosition>) -> Self {
        let (confirm, delivered) = oneshot::channel();
        Delivery::attach(response, move || _ = confirm.send(()));
        Self { starts, delivered }
    }
}

/// Resolves to `true` when the response in flight is delivered, and to `false` if that fails.
async fn wait_for_delivery(in_flight: &mut Option<InFlightResponse>) -> bool {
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
    /// The request whose arrival has ended a waiting poll. It is served next.
    superseding_request: Option<Box<Request>>,
    in_flight: Option<InFlightResponse>,
}

impl Task {
    async fn run(mut self) {
        // This guard makes the node's shutdown wait until the instance has left its group.
        let _stop_delay = self.port.delay_stop();
        let mut delete_result = None;
        while let Some(request) = self.next_request().await {
            if self.in_flight.is_some() && !request.command.is_read_only() {
                match timeout(DELIVERY_WAIT, wait_for_delivery(&mut self.in_flight)).await {
                    // A commit does not undo a poll that is still being delivered. If a client
                    // reads its responses slowly and commits on a timer, each commit would
                    // otherwise undo the current poll, and the client would get the same records
                    // for ever.
                    Err(_) if matches!(request.command, Command::Commit(_)) => {}
                    delivery => self.finish_delivery(delivery == Ok(true)),
                }
            }
            let Request { caller, command, reply } = *request;
            match (&command, &self.in_flight) {
                (Command::Poll(_), _) => self.poll(&caller, command, reply).await,
                (Command::Commit(_), Some(InFlightResponse { starts, .. })) => {
                    let served =
                        self.instance.serve_with_poll_undone(&caller, command, starts.clone());
                    _ = reply.send(Outcome::Served(served.boxed().await));
                }
                (Command::Delete, _) => {
                    delete_result =
                        Some((reply, self.instance.serve(&caller, command).boxed().await));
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
        if let Some((reply, result)) = delete_result {
            _ = reply.send(Outcome::Served(result));
        }
    }

    /// Waits for the next request. Returns `None` when the instance is to end.
    async fn next_request(&mut self) -> Option<Box<Request>> {
        if let Some(request) = self.superseding_request.take() {
            return Some(request);
        }
        let idle_since = Instant::now();
        loop {
            tokio::select! {
                () = self.port.stopping() => return None,
                Some(request) = self.requests.recv() => return Some(request),
                is_delivered = wait_for_delivery(&mut self.in_flight) => self.finish_delivery(is_delivered),
                () = self.instance.apply_next_rebalance() => self.instance.try_auto_commit().await,
                () = sleep(COORDINATOR_CHECK_INTERVAL) => {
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
    fn finish_delivery(&mut self, is_delivered: bool) {
        if let Some(response) = self.in_flight.take().filter(|_| !is_delivered) {
            self.instance.undo_poll(response.starts);
        }
    }

    async fn poll(&mut self, caller: &Caller, command: Command, mut reply: Reply) {
        let mut result = tokio::select! {
            biased;
            // The poll is cancelled if its client has left. If it went on, it would move the
            // positions past records that nobody receives.
            () = reply.closed() => return,
            // A newer request also ends the poll. The client has probably given up on the poll, and
            // a proxy between them may keep the poll's connection open, so that `reply` is not
            // closed.
            Some(superseding_request) = self.requests.recv() => {
                let by_poll = matches!(superseding_request.command, Command::Poll(_));
                self.superseding_request = Some(superseding_request);
                _ = reply.send(Outcome::Superseded { format: self.instance.format(), by_poll });
                return;
            }
            result = self.instance.serve(caller, command).boxed() => result,
        };
        let starts = self.instance.take_poll_starts();
        if let Ok(response) = &mut result
            && !starts.is_empty()
        {
            self.in_flight = Some(InFlightResponse::of(response, starts));
        }
        _ = reply.send(Outcome::Served(result));
    }
}
