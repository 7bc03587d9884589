//! The instances on this node, and the task of each.

use super::instance::Instance;
use super::requests::{Command, Settings};
use crate::confluent::error::{INSTANCE_EXISTS, INSTANCE_NOT_FOUND, coded};
use crate::forward::Confirmation;
use crate::{Call, Caller, Error, Port, Response, Session, no_content};
use futures::FutureExt as _;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_security::security::access::Principal;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

const INSTANCES_MAX: usize = 2_000;
const INSTANCES_PER_USER_MAX: usize = 1_000;
const QUEUED_REQUESTS_MAX: usize = 16;
const IDLE_MAX: Duration = Duration::from_secs(300);

/// Once the coordinator has moved, no request reaches an instance, and its successor needs its partitions.
const COORDINATOR_CHECK: Duration = Duration::from_secs(3);

/// How long a forwarding node may take to confirm a poll's response. After it, the records come again.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) user: Principal,
    pub(super) group: String,
    pub(super) name: String,
}

type Reply = oneshot::Sender<Result<Response, Error>>;

struct Request {
    caller: Caller,
    command: Command,
    is_forwarded: bool,
    reply: Reply,
}

/// An entry counts until its task closes the channel.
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
        drop(spawn::spawn("http-consumer", run(Arc::clone(port), instance, requests).boxed()));
        Ok(())
    }

    /// An instance serves its requests one after the other.
    pub(super) async fn ask(
        &self,
        key: &Key,
        call: &Call,
        command: Command,
    ) -> Result<Response, Error> {
        let (reply, response) = oneshot::channel();
        let requests = self.0.lock().get(key).cloned().ok_or_else(not_found)?;
        let (caller, is_forwarded) = (call.caller().clone(), call.is_forwarded());
        match requests.try_send(Box::new(Request { caller, command, is_forwarded, reply })) {
            Ok(()) => {}
            Err(TrySendError::Closed(_)) => return Err(not_found()),
            Err(TrySendError::Full(_)) => {
                return Err(Error::busy("too many requests wait for this instance"));
            }
        }
        response.await.map_err(|_| not_found())?
    }
}

/// Returns whether the result has reached the node to which its client is connected.
async fn deliver(reply: Reply, mut result: Result<Response, Error>, is_forwarded: bool) -> bool {
    let (Ok(response), true) = (&mut result, is_forwarded) else {
        return reply.send(result).is_ok();
    };
    let (confirm, mut confirmation) = mpsc::channel(1);
    response.extensions_mut().insert(Confirmation(confirm));
    _ = reply.send(result);
    timeout(CONFIRMATION_WAIT, confirmation.recv()).await == Ok(Some(()))
}

async fn run(port: Arc<Port>, mut instance: Instance, mut requests: mpsc::Receiver<Box<Request>>) {
    let _leaves_first = port.delay_stop();
    let mut used = Instant::now();
    let mut last_reply = None;
    while last_reply.is_none() {
        let request = tokio::select! {
            () = port.stopping() => break,
            Some(request) = requests.recv() => request,
            () = instance.rebalanced() => {
                instance.commit_quietly().await;
                continue;
            }
            () = sleep(COORDINATOR_CHECK) => {
                let has_moved = instance.coordinator().await.is_ok_and(|it| it != port.host().node_id());
                if has_moved || used.elapsed() >= IDLE_MAX {
                    break;
                }
                continue;
            }
        };
        let Request { caller, command, is_forwarded, mut reply } = *request;
        let is_last = matches!(command, Command::Delete);
        let is_poll = matches!(command, Command::Poll(_));
        let result = tokio::select! {
            biased;
            // Records for a client that has left would be skipped.
            () = reply.closed(), if is_poll => Ok(no_content()),
            result = instance.serve(&caller, command).boxed() => result,
        };
        let starts = instance.take_poll_starts();
        if is_last {
            last_reply = Some((reply, result));
        } else if starts.is_empty() {
            _ = reply.send(result);
        } else if !deliver(reply, result, is_forwarded).await {
            instance.undo_poll(starts);
        }
        used = Instant::now();
    }
    drop(requests);
    instance.leave().await;
    if let Some((reply, result)) = last_reply {
        _ = reply.send(result);
    }
}
