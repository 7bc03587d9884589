//! Read-only mode: a node without a metadata quorum serves the records it knows to be committed.
//!
//! The node cannot tell a lost majority from one that it merely cannot reach. So a client that
//! wants to write, or has read all that this node has, is referred to another replica, through its
//! next Metadata response. If that replica is up, the client learns the current leader from it; if
//! not, the client returns.
//!
//! A *stand-in leader* is the replica that a Metadata response names as a partition's leader in
//! this mode, although it may not be the elected one. A *referral* names another replica as the
//! stand-in to one connection. The *local end* is the end of the records that this node can serve.
//!
//! Invariants:
//! - No leader epoch is raised, so the majority's metadata always wins in a client.
//! - No response makes a client reset or truncate its position.
//! - A stand-in leader is also listed as offline, which is how Purlin's client recognises one.

use super::broker::Broker;
use super::call::Call;
use super::context::Context;
use super::follower_offers::FollowerOffers;
use super::view::{NodeAddress, View};
use crate::limits::read_only::{CHECK_MS, END_LINGER_MS, SETTLE_MS_MAX};
use purlin_base::env::sync::{Mutex, RwLock};
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TopicPartition};
use purlin_metadata::Image;
use purlin_metadata::state::{self, Endpoint};
use purlin_replication::partition::Partition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Milliseconds for which a referral stays in a connection's Metadata responses.
const REFERRAL_MS: u64 = 500;

/// Why a node serves partitions that it does not lead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outage {
    /// No controller responds.
    NoQuorum {
        /// The other nodes that respond on their rpc port.
        reachable: BTreeSet<NodeId>,
        /// This node's addresses, which a restart may have changed since it last registered.
        endpoints: Vec<Endpoint>,
    },
    /// The other node of two is down. This one is the only voter, so it still has its quorum, but
    /// an election may be waiting for the other replica.
    PeerDown,
}

/// The current outage, set by the node.
#[derive(Debug, Default)]
pub struct ReadOnly {
    outage: RwLock<Option<Arc<Outage>>>,
    /// Whether the controller is silent, but not yet for long enough to start read-only mode.
    is_outage_pending: watch::Sender<bool>,
    /// Whether the outage is [`Outage::NoQuorum`].
    is_quorum_lost: watch::Sender<bool>,
}

impl ReadOnly {
    pub fn set(&self, outage: Option<Outage>, is_outage_pending: bool) {
        let is_quorum_lost = matches!(outage, Some(Outage::NoQuorum { .. }));
        self.is_quorum_lost
            .send_if_modified(|was| std::mem::replace(was, is_quorum_lost) != is_quorum_lost);
        *self.outage.write() = outage.map(Arc::new);
        self.is_outage_pending
            .send_if_modified(|was| std::mem::replace(was, is_outage_pending) != is_outage_pending);
    }

    fn get(&self) -> Option<Arc<Outage>> {
        self.outage.read().clone()
    }
}

/// Holds a new client's Metadata request until the controller responds or read-only mode starts. An
/// earlier response could name a leader that is frozen. Such a node still accepts connections, so
/// the client would wait there until its own timeout.
pub(super) async fn wait_for_outage_decision(broker: &Broker, call: &Call) {
    if call.referrals.opened_while_outage_pending.swap(false, Ordering::Relaxed) {
        let mut is_outage_pending = broker.hooks.read_only.is_outage_pending.subscribe();
        let settled = is_outage_pending.wait_for(|is_outage_pending| !is_outage_pending);
        let _ = timeout(Duration::from_millis(SETTLE_MS_MAX), settled).await;
    }
}

/// Delays a request while this node may have been fenced, until its session with the controller is
/// extended or lost. A late heartbeat then costs the client a delay instead of an error.
pub(super) async fn wait_for_session_outcome(broker: &Broker) {
    let metadata = &broker.context.metadata;
    let settled = async {
        while metadata.may_be_fenced() && !metadata.is_isolated() {
            tokio::time::sleep(Duration::from_millis(CHECK_MS)).await;
        }
    };
    let _ = timeout(Duration::from_millis(SETTLE_MS_MAX), settled).await;
}

/// Read-only mode, as one request sees it.
#[derive(Debug)]
pub(super) struct ReadOnlyMode<'a> {
    context: &'a Context,
    connection: &'a Referrals,
    outage: Arc<Outage>,
}

/// Whether this node is in read-only mode for lack of a quorum.
pub(super) fn is_without_quorum(broker: &Broker) -> bool {
    active_outage(broker).is_some_and(|outage| *outage != Outage::PeerDown)
}

/// Waits until this node is without a quorum. A request that waits for long also waits for this,
/// and ends early, so that its client can look for the majority.
pub(super) async fn quorum_lost(broker: &Broker) {
    let mut is_quorum_lost = broker.hooks.read_only.is_quorum_lost.subscribe();
    // The sender lives as long as the broker.
    while is_quorum_lost.wait_for(|is_quorum_lost| *is_quorum_lost).await.is_ok()
        && !is_without_quorum(broker)
    {
        tokio::time::sleep(Duration::from_millis(CHECK_MS)).await;
    }
}

/// The outage, if it has put this node into read-only mode.
fn active_outage(broker: &Broker) -> Option<Arc<Outage>> {
    let outage = broker.hooks.read_only.get()?;
    // A lost quorum counts only once this node's session with the controller has expired, because
    // the controller cannot have replaced this node before then.
    (*outage == Outage::PeerDown || broker.context.metadata.is_isolated()).then_some(outage)
}

/// Refuses a write without a quorum. A producer that connected before the outage may continue while
/// the whole ISR is reachable, so that a slow controller election does not interrupt it.
pub(super) fn check_write(
    broker: &Broker,
    call: &Call,
    image: &Image,
    name: &TopicPartition,
) -> Result<(), ErrorCode> {
    let Some(mode) = ReadOnlyMode::of(broker, call).filter(ReadOnlyMode::is_without_quorum) else {
        return Ok(());
    };
    let can_commit = image.partition(name).is_some_and(|state| {
        // The ISR's size is checked here too. Otherwise the append would fail with
        // NOT_ENOUGH_REPLICAS, which clients retry on this node without looking for another leader.
        state.leader == Some(broker.context.node_id)
            && state.isr.len() >= image.state().insync_replicas_min(&name.topic, state)
            && state.isr.iter().all(|id| mode.reaches(*id))
    });
    if can_commit && !mode.connection.opened_without_quorum {
        return Ok(());
    }
    mode.refer(name);
    Err(ErrorCode::NotLeaderOrFollower)
}

impl<'a> ReadOnlyMode<'a> {
    /// Returns `None` unless the node is in read-only mode.
    pub(super) fn of(broker: &'a Broker, call: &'a Call) -> Option<Self> {
        let outage = active_outage(broker)?;
        Some(Self { context: &broker.context, connection: &call.referrals, outage })
    }

    pub(super) fn is_without_quorum(&self) -> bool {
        *self.outage != Outage::PeerDown
    }

    /// Whether the node restarted without a quorum, so that its metadata may be older than before.
    pub(super) fn has_outdated_metadata(&self) -> bool {
        self.is_without_quorum() && !self.context.metadata.has_caught_up()
    }

    /// Whether `node` is this node, or one that responds during the outage.
    fn reaches(&self, node: NodeId) -> bool {
        match &*self.outage {
            _ if node == self.context.node_id => true,
            Outage::NoQuorum { reachable, .. } => reachable.contains(&node),
            Outage::PeerDown => false,
        }
    }

    /// Whether reads of this replica follow the rules of read-only mode.
    pub(super) fn covers(&self, partition: &Partition) -> bool {
        self.is_without_quorum() || !partition.knows_high_watermark()
    }

    /// Checks a client's leader epoch against the metadata, since a replica that was opened without
    /// a quorum has no epoch of its own.
    pub(super) fn check_epoch(
        &self,
        image: &Image,
        partition: &Partition,
        client_epoch: LeaderEpoch,
    ) -> Result<(), ErrorCode> {
        let name = partition.topic_partition();
        let local_epoch =
            image.partition(name).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader_epoch;
        if client_epoch > local_epoch {
            self.refer(name);
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if client_epoch.is_known() && client_epoch < local_epoch {
            Err(ErrorCode::FencedLeaderEpoch)
        } else {
            Ok(())
        }
    }

    /// The brokers to list without a quorum: all known ones, because any of them may be up. It is
    /// `None` while the node has a quorum.
    pub(super) fn brokers(&self, view: View<'_>) -> Option<Vec<NodeAddress>> {
        let Outage::NoQuorum { endpoints, .. } = &*self.outage else { return None };
        let address = |broker: &'_ Arc<state::Broker>| {
            if broker.id != view.local_node || view.addresses_brokers_by_id() {
                return view.address(broker);
            }
            let local_endpoint =
                endpoints.iter().find(|endpoint| endpoint.listener == view.listener)?;
            Some(NodeAddress::new(broker, local_endpoint))
        };
        Some(view.image.brokers().filter_map(address).collect())
    }

    /// The node to present as the leader, if read-only mode decides that. `replica` is the local
    /// replica, and `rotation` comes from [`Self::next_rotation`].
    pub(super) fn stand_in_leader(
        &self,
        state: &state::Partition,
        replica: Option<&Partition>,
        rotation: usize,
    ) -> Option<NodeId> {
        let local_node = self.context.node_id;
        let replica = replica.filter(|replica| replica.failure().is_none());
        if !self.is_without_quorum() {
            return replica.filter(|replica| self.covers(replica)).map(|_| local_node);
        }
        let referral =
            replica.and_then(|replica| self.connection.advance_referral(replica.topic_partition()));
        let reachable = |id: &NodeId| *id != local_node && self.reaches(*id);
        referral
            .and_then(|rotation| other_replica(state, local_node, rotation))
            // The last known leader comes next, because it knows the highest high watermark.
            .or_else(|| state.leader.filter(reachable))
            .or_else(|| replica.map(|_| local_node))
            .or_else(|| state.replicas.iter().copied().find(reachable))
            .or_else(|| other_replica(state, local_node, rotation))
    }

    /// The replicas to list as offline: the unreachable or failed ones, and the stand-in leader.
    pub(super) fn offline(&self, state: &state::Partition, stand_in: NodeId) -> Vec<NodeId> {
        let is_offline =
            |id: &NodeId| *id == stand_in || !self.reaches(*id) || state.offline.contains(id);
        state.replicas.iter().copied().filter(is_offline).collect()
    }

    /// Returns a number that rises with each call on this connection. `other_replica` picks by it,
    /// so that successive responses name different replicas.
    pub(super) fn next_rotation(&self) -> usize {
        self.connection.request_count.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends this client to another replica with its next Metadata response.
    pub(super) fn refer(&self, name: &TopicPartition) {
        if self.is_without_quorum() {
            let mut partitions = self.connection.partitions.lock();
            let entry = partitions.entry(name.clone()).or_default();
            if entry.state == Referral::None {
                entry.state = Referral::Pending;
            }
            entry.waiting_at_end = None;
        }
    }

    /// Notes a fetch at the local end, and returns whether the client has waited there for long
    /// enough to look elsewhere. The first fetch at an offset always returns false, because a
    /// client needs one successful empty response to learn that it has reached the end.
    pub(super) fn has_waited_at_end(&self, name: &TopicPartition, offset: Offset) -> bool {
        if !self.is_without_quorum() {
            return false;
        }
        let mut partitions = self.connection.partitions.lock();
        let waiting_at_end = &mut partitions.entry(name.clone()).or_default().waiting_at_end;
        match *waiting_at_end {
            Some((known, since)) if known == offset => {
                since.elapsed() >= Duration::from_millis(END_LINGER_MS)
            }
            _ => {
                *waiting_at_end = Some((offset, Instant::now()));
                false
            }
        }
    }
}

/// Picks a replica other than `local_node`. Successive values of `rotation` cycle through them,
/// starting with the last known leader.
pub(super) fn other_replica(
    state: &state::Partition,
    local_node: NodeId,
    rotation: usize,
) -> Option<NodeId> {
    let mut others: Vec<NodeId> =
        state.replicas.iter().copied().filter(|id| *id != local_node).collect();
    others.sort_dyn_by_key(|id| Some(*id) != state.leader);
    others.get(rotation.checked_rem(others.len())?).copied()
}

/// Where one client connection has been sent, and its state in read-only mode.
#[derive(Debug, Default)]
pub(super) struct Referrals {
    /// Limits how often this connection is offered a follower to read from (KIP-392).
    pub(super) offers: FollowerOffers,
    /// Whether this node had no quorum when the connection opened.
    opened_without_quorum: bool,
    /// Whether the connection opened while read-only mode was about to start. The first Metadata
    /// request clears it.
    opened_while_outage_pending: AtomicBool,
    /// The counter behind `ReadOnlyMode::next_rotation`.
    request_count: AtomicUsize,
    /// The referral state of each partition. The replicas on this node bound its size.
    partitions: Mutex<BTreeMap<TopicPartition, PartitionReferral>>,
}

/// One connection's referral state for one partition.
#[derive(Debug, Default)]
struct PartitionReferral {
    /// The local end, and since when the client has been fetching there.
    waiting_at_end: Option<(Offset, Instant)>,
    state: Referral,
    /// The number of completed referrals, which selects the next replica.
    rotation: usize,
}

/// Whether the client is being sent to another replica of a partition.
#[derive(Debug, Default, PartialEq, Eq)]
enum Referral {
    #[default]
    None,
    /// The referral begins with the next Metadata request, whenever the client's backoff allows
    /// that.
    Pending,
    /// Metadata responses name another replica until this time.
    Until(Instant),
}

impl Referrals {
    /// Creates the state of a connection that opens now.
    pub(super) fn new(broker: &Broker) -> Self {
        Self {
            opened_without_quorum: is_without_quorum(broker),
            opened_while_outage_pending: (*broker.hooks.read_only.is_outage_pending.borrow())
                .into(),
            ..Self::default()
        }
    }

    /// Starts a partition's pending referral, or ends its expired one. Returns the rotation number
    /// if a referral is active afterwards.
    fn advance_referral(&self, name: &TopicPartition) -> Option<usize> {
        let mut partitions = self.partitions.lock();
        let entry = partitions.get_mut(name)?;
        let now = Instant::now();
        match entry.state {
            Referral::None => return None,
            Referral::Pending => {
                entry.state = Referral::Until(now + Duration::from_millis(REFERRAL_MS));
            }
            Referral::Until(end) if now < end => {}
            Referral::Until(_) => {
                (entry.state, entry.rotation) = (Referral::None, entry.rotation.wrapping_add(1));
                return None;
            }
        }
        Some(entry.rotation)
    }
}
