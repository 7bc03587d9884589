//! The share session with one broker. It has a connection of its own, because the broker ends the
//! session when that closes.

use super::Partition;
use super::acks::Pending;
use super::requests::{Purpose, Request};
use crate::connection::Connection;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The session epoch of the request that opens a session.
const EPOCH_OPEN: i32 = 0;
/// The session epoch of the request that closes a session.
const EPOCH_CLOSE: i32 = -1;

#[derive(Debug)]
pub(super) struct Session {
    /// Tells this session from earlier ones with the same broker.
    pub(super) id: u64,
    /// Set while the session is open.
    connection: Option<Connection>,
    /// The session epoch of the next request.
    epoch: i32,
    /// The partitions in the session, from which the broker fetches.
    partitions: BTreeSet<Partition>,
    /// The acknowledgements that wait for the next request.
    pub(super) pending: Pending,
    in_flight: Option<InFlightRequest>,
    /// The earliest time at which the next fetch may start.
    next_fetch_at: Instant,
}

/// A request that awaits its response.
#[derive(Debug)]
pub(super) struct InFlightRequest {
    /// When the request was begun.
    pub(super) at: Instant,
    /// The acknowledgements that it carries.
    pub(super) acks: Pending,
    /// The partitions that it fetches from. The set is empty unless the request is a fetch.
    pub(super) fetched: BTreeSet<Partition>,
}

impl Session {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            connection: None,
            epoch: EPOCH_OPEN,
            partitions: BTreeSet::new(),
            pending: Pending::default(),
            in_flight: None,
            next_fetch_at: Instant::now(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    pub(super) fn is_open_and_idle(&self) -> bool {
        self.is_idle() && self.connection.is_some()
    }

    /// Whether the connection has closed while no request was in flight to report that.
    pub(super) fn is_disconnected(&self) -> bool {
        self.is_idle() && self.connection.as_ref().is_some_and(Connection::is_closed)
    }

    /// Whether acknowledgements are pending or in flight.
    pub(super) fn has_acks(&self) -> bool {
        !self.pending.is_empty()
            || self.in_flight.as_ref().is_some_and(|request| !request.acks.is_empty())
    }

    /// Whether a fetch of the partitions in `wanted` may start. It would carry the pending
    /// acknowledgements. So they must all be for those partitions, and none may renew a record
    /// lock.
    pub(super) fn can_fetch(&self, wanted: &BTreeSet<Partition>, now: Instant) -> bool {
        self.is_idle()
            && now >= self.next_fetch_at
            && !self.pending.has_renewals()
            && self.pending.partitions().all(|partition| wanted.contains(partition))
    }

    pub(super) fn back_off(&mut self, wait: Duration) {
        self.next_fetch_at = self.next_fetch_at.max(Instant::now() + wait);
    }

    /// Builds the next request, which takes the pending acknowledgements. [`Self::finish`] or
    /// [`Self::end`] must follow.
    pub(super) fn begin(&mut self, node: NodeId, purpose: Purpose) -> Request {
        let acks = std::mem::take(&mut self.pending);
        let mut listed_partitions = acks.batches();
        let mut forgotten = Vec::new();
        let mut fetched = BTreeSet::new();
        match &purpose {
            Purpose::Fetch { wanted, .. } => {
                for added in wanted.difference(&self.partitions) {
                    listed_partitions.entry(added.clone()).or_default();
                }
                forgotten.extend(self.partitions.difference(wanted).cloned());
                self.partitions.clone_from(wanted);
                fetched.clone_from(wanted);
            }
            Purpose::Acknowledge => {}
            Purpose::Close => self.epoch = EPOCH_CLOSE,
        }
        let connection = self.connection.clone();
        let epoch = self.epoch;
        let renews = acks.has_renewals();
        self.in_flight = Some(InFlightRequest { at: Instant::now(), acks, fetched });
        Request { node, connection, epoch, purpose, listed_partitions, forgotten, renews }
    }

    /// Records that the request in flight got its response, and returns that request. No fetch
    /// starts before `not_before`.
    pub(super) fn finish(
        &mut self,
        connection: Connection,
        not_before: Instant,
    ) -> InFlightRequest {
        self.connection = (self.epoch != EPOCH_CLOSE).then_some(connection);
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.next_fetch_at = self.next_fetch_at.max(not_before);
        self.in_flight.take().expect("invariant: a response follows a request")
    }

    /// Ends the session. Returns the unsent acknowledgements, and the request in flight.
    pub(super) fn end(mut self) -> (Pending, Option<InFlightRequest>) {
        (std::mem::take(&mut self.pending), self.in_flight.take())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The connection is closed explicitly, or a request in flight would keep it open, and the
        // broker would keep the session's record locks.
        if let Some(connection) = &self.connection {
            connection.give_up("the share session has ended");
        }
    }
}
