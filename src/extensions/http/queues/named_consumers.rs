//! Tracks the requests to `POST /v1/queues/GROUP/receive` in which a worker names itself with the
//! parameter `consumer`.
//!
//! A proxy may hide that a worker has died, and the worker's waiting request would then lock a
//! record that nobody gets. A newer request under the same name shows that the worker has
//! restarted, so the older request is ended.

use crate::{Call, Error};
use purlin_base::env::sync::Mutex;
use purlin_security::access::Principal;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::oneshot;

const NAME_BYTES_MAX: usize = 255;

/// Identifies one named consumer.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    user: Principal,
    group: String,
    topic: String,
    name: String,
}

/// One entry for each request in progress. Dropping its sender ends the request.
#[derive(Default)]
struct ActiveReceives(Mutex<HashMap<Key, oneshot::Sender<Infallible>>>);

/// Checks the length of a consumer's name.
pub(super) fn check(name: &str) -> Result<(), Error> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(Error::bad_request(format!("consumer must have 1 to {NAME_BYTES_MAX} bytes")))
}

/// The newest request of one consumer.
pub(super) struct LatestReceive {
    active_receives: Arc<ActiveReceives>,
    key: Key,
    /// Closes when a newer request replaces this one in `active_receives`.
    ended: oneshot::Receiver<Infallible>,
}

impl LatestReceive {
    /// Registers this request as the consumer's newest, which ends its older request.
    pub(super) fn claim(call: &Call, group: &str, topic: &str, name: &str) -> Self {
        let user = call.caller().principal().clone();
        let key = Key { user, group: group.into(), topic: topic.into(), name: name.into() };
        let active_receives = call.port().state::<ActiveReceives>();
        let (sender, ended) = oneshot::channel();
        active_receives.0.lock().insert(key.clone(), sender);
        Self { active_receives, key, ended }
    }

    /// Waits until a newer request of the consumer has ended this one, and returns the error to
    /// respond with.
    pub(super) async fn superseded(mut self) -> Error {
        let _ = (&mut self.ended).await;
        Error::conflict("a newer receive of this consumer has ended this one")
            .with_advice("Give each worker its own name, and send one receive at a time.")
    }
}

impl Drop for LatestReceive {
    fn drop(&mut self) {
        self.ended.close();
        let mut active_receives = self.active_receives.0.lock();
        // The entry is removed only if it is this request's, whose channel was just closed. An
        // entry with an open channel belongs to a newer request.
        if active_receives.get(&self.key).is_some_and(oneshot::Sender::is_closed) {
            active_receives.remove(&self.key);
        }
    }
}
