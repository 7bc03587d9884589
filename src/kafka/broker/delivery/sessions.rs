//! Share sessions: one per group and member on a node, tied to the connection that opened it.

use super::Delivery;
use super::state::Owner;
use crate::limits::delivery::SESSION_PARTITIONS_MAX;
use purlin_admin_api::receipts::{FetchMode, Holder};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::PartitionId;
use purlin_base::types::hash::fnv1a;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The epochs that open and close a session.
const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("the member has no share session on this node; open one with epoch 0")]
    NotFound,
    #[error("the share session epoch is wrong; open a new session with a ShareFetch of epoch 0")]
    Epoch,
    #[error("this node has {0} share sessions already; raise group.share.max.share.sessions")]
    LimitReached(usize),
    #[error("a share session has at most {SESSION_PARTITIONS_MAX} partitions")]
    TooManyPartitions,
}

/// What a ShareFetch or ShareAcknowledge asks of its session.
#[derive(Debug)]
pub(crate) struct SessionRequest<'a> {
    pub(crate) group: &'a str,
    pub(crate) member: &'a str,
    pub(crate) epoch: i32,
    /// The partitions to add and to remove. `None` for ShareAcknowledge.
    pub(crate) fetch: Option<(Vec<PartitionId>, Vec<PartitionId>)>,
}

/// The sender of a request that its session has admitted.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) group: Arc<str>,
    /// The member id. It is empty for an HTTP caller.
    name: Arc<str>,
    /// The identity under which the member locks records. A reopened session keeps it, and so keeps
    /// its records.
    pub(crate) owner: Owner,
    session_id: u64,
    /// Whether the request ends the session.
    pub(crate) is_closing: bool,
    /// The partitions to fetch, each with whether it is new to the session. Each fetch rotates the
    /// list by one, so that the same partition is not always served first.
    pub(crate) partitions: Vec<(PartitionId, bool)>,
}

impl Member {
    /// The member that a node runs on behalf of an HTTP caller. It has no session: the caller gets
    /// a *receipt* for each locked record, with which it acknowledges the record later.
    pub(crate) fn for_http_caller(
        group: &str,
        mode: FetchMode,
        partitions: &[PartitionId],
    ) -> Self {
        let (holder, is_take) = match mode {
            // `Take` locks records for `holder`. `Watch` only asks which partitions may have
            // records.
            FetchMode::Take { holder, .. } => (holder, true),
            FetchMode::Watch => (Holder(0), false),
        };
        let mut partitions: Vec<_> = partitions.iter().map(|id| (*id, is_take)).collect();
        // The list is rotated by the id of the locks' holder. That id is random, so each partition
        // comes first equally often.
        let first = (holder.0 as usize).checked_rem(partitions.len()).unwrap_or(0);
        partitions.rotate_left(first);
        Self {
            group: group.into(),
            name: Arc::default(),
            owner: Owner::receipt(holder),
            session_id: 0,
            is_closing: false,
            partitions,
        }
    }
}

#[derive(Debug)]
struct Session {
    id: u64,
    /// The identity under which the member locks records.
    owner: Owner,
    /// The id of the connection that opened the session.
    connection: u64,
    next_epoch: i32,
    partitions: BTreeSet<PartitionId>,
    /// The number of fetches so far, by which the order of the partitions rotates.
    fetches: usize,
}

/// A group id and a member id.
type SessionKey = (Arc<str>, Arc<str>);

/// All share sessions of this node.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_name: BTreeMap<SessionKey, Session>,
    /// The last id that was given to a session or a connection.
    last_id: u64,
}

/// A client connection. Dropping it ends the sessions that were opened on it. It is empty until its
/// first session opens, and then holds the node's `Delivery` and an id for the connection.
#[derive(Debug, Default)]
pub(crate) struct Connection(OnceLock<(Arc<Delivery>, u64)>);

impl Connection {
    /// Whether a member of this connection has locked a record, which closing the connection would
    /// release.
    pub(crate) fn has_locks(&self) -> bool {
        let Some((delivery, id)) = self.0.get() else { return false };
        let sessions = delivery.sessions.lock();
        let of_connection =
            sessions.by_name.iter().filter(|(_, session)| session.connection == *id);
        let members = Vec::from_iter(
            of_connection.map(|((group, _), session)| (Arc::clone(group), session.owner)),
        );
        drop(sessions);
        members.iter().any(|(group, owner)| {
            let queues = delivery.queues_of_group(group, usize::MAX);
            queues.iter().any(|queue| {
                queue.lock_refreshed().is_ok_and(|current| current.state.has_lock_of(*owner))
            })
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let Some((delivery, id)) = self.0.take() else { return };
        let mut ended = Vec::new();
        delivery.sessions.lock().by_name.retain(|(group, _), session| {
            if session.connection == id {
                ended.push((Arc::clone(group), session.owner));
            }
            session.connection != id
        });
        ended.iter().for_each(|(group, owner)| delivery.release_all(group, *owner));
    }
}

impl Sessions {
    pub(super) fn has_group(&self, group: &Arc<str>) -> bool {
        self.by_name
            .range((Arc::clone(group), Arc::default())..)
            .next()
            .is_some_and(|(name, _)| name.0 == *group)
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn open(
        &mut self,
        name: &SessionKey,
        connection: u64,
        limit: usize,
    ) -> Result<(), SessionError> {
        let id = self.next_id();
        let owner = match self.by_name.get(name) {
            Some(replaced) => replaced.owner,
            None if self.by_name.len() >= limit => return Err(SessionError::LimitReached(limit)),
            None => Owner { member: fnv1a(name.1.bytes()), session: id },
        };
        let partitions = BTreeSet::new();
        let session =
            Session { id, owner, connection, next_epoch: OPENING_EPOCH, partitions, fetches: 0 };
        self.by_name.insert(name.clone(), session);
        Ok(())
    }
}

impl Session {
    /// Adds and removes partitions. Returns all of the session's partitions in the order for this
    /// fetch, each with whether it is new to the session.
    fn fetch(
        &mut self,
        added: &[PartitionId],
        removed: &[PartitionId],
    ) -> Result<Vec<(PartitionId, bool)>, SessionError> {
        let new: BTreeSet<_> =
            added.iter().filter(|id| !self.partitions.contains(id)).collect_tree();
        if self.partitions.len() + new.len() > SESSION_PARTITIONS_MAX {
            return Err(SessionError::TooManyPartitions);
        }
        self.partitions.extend(added);
        for id in removed {
            self.partitions.remove(id);
        }
        let mut all: Vec<_> = self.partitions.iter().map(|id| (*id, new.contains(id))).collect();
        let first = self.fetches.checked_rem(all.len()).unwrap_or(0);
        all.rotate_left(first);
        self.fetches = self.fetches.wrapping_add(1);
        Ok(all)
    }
}

impl Delivery {
    /// Checks a request's epoch, and updates its session.
    pub(crate) fn begin_request(
        self: &Arc<Self>,
        connection: &Connection,
        request: &SessionRequest<'_>,
    ) -> Result<Member, SessionError> {
        let name: SessionKey = (request.group.into(), request.member.into());
        let limit = (request.epoch == OPENING_EPOCH)
            .then(|| self.handles.coordinators.shares().sessions_max());
        let mut sessions = self.sessions.lock();
        if let Some(limit) = limit {
            request.fetch.as_ref().ok_or(SessionError::Epoch)?;
            let (_, id) = connection.0.get_or_init(|| (Arc::clone(self), sessions.next_id()));
            sessions.open(&name, *id, limit)?;
        }
        let session = sessions.by_name.get_mut(&name).ok_or(SessionError::NotFound)?;
        let is_closing = request.epoch == CLOSING_EPOCH;
        if !is_closing && request.epoch != session.next_epoch {
            return Err(SessionError::Epoch);
        }
        let partitions = match &request.fetch {
            Some((added, removed)) if !is_closing => session.fetch(added, removed)?,
            _ => Vec::new(),
        };
        session.next_epoch = session.next_epoch.checked_add(1).unwrap_or(1);
        let (group, name) = name;
        Ok(Member {
            group,
            name,
            owner: session.owner,
            session_id: session.id,
            is_closing,
            partitions,
        })
    }

    /// Whether the member's session was neither closed nor replaced.
    pub(crate) fn is_current(&self, member: &Member) -> bool {
        if member.owner.is_receipt() {
            return true;
        }
        let name = (Arc::clone(&member.group), Arc::clone(&member.name));
        self.sessions
            .lock()
            .by_name
            .get(&name)
            .is_some_and(|session| session.id == member.session_id)
    }

    /// Ends a request. If that closes the session, releases the records that the member still has.
    pub(crate) fn end_request(&self, member: &Member) {
        if !member.is_closing {
            return;
        }
        let name = (Arc::clone(&member.group), Arc::clone(&member.name));
        let mut sessions = self.sessions.lock();
        if sessions.by_name.get(&name).is_some_and(|session| session.id == member.session_id) {
            sessions.by_name.remove(&name);
            drop(sessions);
            self.release_all(&member.group, member.owner);
        }
    }

    pub fn session_count(&self) -> usize {
        self.sessions.lock().by_name.len()
    }
}
