//! A *tap* lets `purlin dev --chaos` see the requests of clients, after TLS and the login, and drop
//! responses to simulate their loss.
//!
//! A node that runs without `--chaos` has no tap.

use super::outcome::{Outcome, ResponseFrame};
use bytes::Bytes;
use futures::FutureExt as _;
use purlin_base::env::shutdown::Shutdown;
use std::fmt;
use std::sync::Arc;

/// Observes a node's client connections.
pub trait Tap: fmt::Debug + Send + Sync {
    /// Begins to observe a connection. The result is dropped when the connection ends, and
    /// `shutdown` tells whether a stop of the node ended it.
    fn connect(self: Arc<Self>, shutdown: Shutdown) -> Box<dyn TappedConnection>;
}

/// Observes one connection.
pub trait TappedConnection: fmt::Debug + Send + Sync {
    /// Receives each request, without its length prefix, before it is handled. Returns an
    /// `Interest` if it wants to see the response.
    fn request(&self, frame: &Bytes) -> Option<Interest>;
}

/// A tap's interest in one response.
pub struct Interest {
    /// Whether the response may be dropped. If so, no later request is handled before `inspect`
    /// returns.
    pub may_lose: bool,
    /// Receives the response without its length prefix. If it returns true and `may_lose` is set,
    /// the connection closes instead of sending the response.
    pub inspect: Box<dyn FnOnce(Bytes) -> bool + Send>,
}

impl Interest {
    /// Shows the response in a handler's outcome to the tap, and closes the connection without
    /// sending the response if the tap chooses to drop it.
    pub(super) async fn apply(self, outcome: Outcome) -> Outcome {
        let Self { may_lose, inspect } = self;
        let inspect = move |response: &ResponseFrame| {
            inspect(Bytes::from(response.chunks.concat()).slice(4..))
        };
        let response = match outcome {
            Outcome::ResponseFrame(response) => response,
            Outcome::Later(response) if may_lose => response.await,
            Outcome::Later(response) => {
                return Outcome::Later(response.inspect(|response| _ = inspect(response)).boxed());
            }
            Outcome::Nothing | Outcome::Close(_) => return outcome,
        };
        if inspect(&response) && may_lose {
            return Outcome::Close("--chaos loses a response".to_owned());
        }
        Outcome::ResponseFrame(response)
    }
}
