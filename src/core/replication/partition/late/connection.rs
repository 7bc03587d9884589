//! Orders the events that decide whether a request is late: accepted connections, new leaderships
//! and aborts. A request is late if the network has delayed it behind later requests of the same
//! transactional producer.

use super::{LateRequest, Sender};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// A point in the order of events of this process. The default precedes all others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub(super) u64);

impl Moment {
    /// A moment that comes after all others.
    pub(super) const NEVER: Self = Self(u64::MAX);

    /// Returns a moment that is later than every one returned before.
    pub fn now() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, SeqCst))
    }
}

/// The state of a client's connection that the checks for late requests need. `Connection::default`
/// takes the current moment as the time at which the connection was accepted.
pub struct Connection {
    /// When the connection was accepted.
    opened: Moment,
    /// The `Moment` at which a coordinator last acted on a request of this connection, or else
    /// `opened`.
    confirmed: AtomicU64,
    /// Whether a request was rejected because its producer has used a newer connection.
    is_superseded: AtomicBool,
}

impl Default for Connection {
    fn default() -> Self {
        let opened = Moment::now();
        Self { opened, confirmed: AtomicU64::new(opened.0), is_superseded: AtomicBool::new(false) }
    }
}

impl Connection {
    /// When this connection was opened, and when it was last known to be in use.
    pub fn sender(&self) -> Sender {
        Sender { opened: self.opened, confirmed: Moment(self.confirmed.load(SeqCst)) }
    }

    /// Notes that a coordinator has acted on a request of this connection, which shows that the
    /// client was still using the connection.
    pub fn confirm(&self) {
        self.confirmed.store(Moment::now().0, SeqCst);
    }

    /// Notes that one of the connection's requests was rejected. Only the reason `Superseded` has
    /// an effect: it marks the connection to be closed.
    pub fn reject(&self, reason: LateRequest) {
        self.is_superseded.fetch_or(reason == LateRequest::Superseded, SeqCst);
    }

    /// Whether the connection must be closed instead of getting a response.
    pub fn is_superseded(&self) -> bool {
        self.is_superseded.load(SeqCst)
    }
}

/// Omits the moments, because they differ between two runs of one simulation, whose traces must be
/// equal.
impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
