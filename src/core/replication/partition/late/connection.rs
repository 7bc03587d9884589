//! Orders the events that decide whether a request is late: accepted connections, new leaderships
//! and aborts.

use super::{LateRequest, Sender};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// A point in the order of events of this process. The default precedes all others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub(super) u64);

impl Moment {
    pub(super) const NEVER: Self = Self(u64::MAX);

    /// A moment after all earlier results.
    pub fn now() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, SeqCst))
    }
}

/// A client's connection, as transactions see it. The default one has just been accepted.
pub struct Connection {
    opened: Moment,
    confirmed: AtomicU64,
    is_superseded: AtomicBool,
}

impl Default for Connection {
    fn default() -> Self {
        let opened = Moment::now();
        Self { opened, confirmed: AtomicU64::new(opened.0), is_superseded: AtomicBool::new(false) }
    }
}

impl Connection {
    pub fn sender(&self) -> Sender {
        Sender { opened: self.opened, confirmed: Moment(self.confirmed.load(SeqCst)) }
    }

    /// Notes that a coordinator has acted on its request, and so found that it is not late.
    pub fn confirm(&self) {
        self.confirmed.store(Moment::now().0, SeqCst);
    }

    /// Notes why one of the connection's requests was rejected.
    pub fn reject(&self, reason: LateRequest) {
        self.is_superseded.fetch_or(reason == LateRequest::Superseded, SeqCst);
    }

    /// Whether the connection must be closed instead of getting a response.
    pub fn is_superseded(&self) -> bool {
        self.is_superseded.load(SeqCst)
    }
}

/// Moments differ between two runs of one simulation, so its trace must not show them.
impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
