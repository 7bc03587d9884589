//! This crate coordinates Kafka's groups and transactions.
//!
//! State lives in compacted, replicated internal topics. The leader of a partition coordinates the
//! groups or transactional ids that hash to it, and that partition's state is called a shard.
//! [`group`] and `txn` are the pure state machines. One [`runtime`] runs any state machine that
//! implements [`machine::Machine`]. `transactions` connects the two coordinators with partition
//! leaders, on this node and, through `network`, on others. `share` keeps the delivery state of
//! share groups, whose state machine is `share_state`.
//!
//! ```text
//! request → Shard: lock { state machine decides → one batch appended } → committed → response, effects
//! ```
//!
//! Invariants:
//! - A response is sent only after the records that it depends on, and all before them, are
//!   committed.
//! - A shard serves only while this node leads its partition, in the epoch in which it loaded it;
//!   what it appends is fenced by that epoch.
//! - A shard whose append failed is thrown away and loaded again: memory never holds what the log
//!   does not.
//! - No lock is held across an await.
//!
//! All decisions about a group or a transaction are made in its state machine.

pub mod admission;
mod changes;
mod error;
mod export;
pub mod group;
mod groups;
pub mod limits;
pub mod machine;
mod network;
pub mod observer;
pub mod roles;
pub mod runtime;
mod settings;
pub mod share;
mod share_state;
pub mod simulated;
pub mod sizes;
pub mod streams;
pub mod transactions;
pub mod txn;

pub use error::Error;
pub use group::{Caller, FetchOffsets, Request, Response};
pub use runtime::topic::OFFSETS_TOPIC;
pub use runtime::topic::SCHEMAS_TOPIC;
pub use runtime::topic::SHARE_STATE_TOPIC;
pub use settings::{OffsetsTopic, Settings};

use futures::future::BoxFuture;
use group::Groups;
use groups::{GroupDriver, GroupRequest, GroupResponse};
use purlin_admin_api::positions::CommittedOffset;
use purlin_base::env::clock::Clock;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::delete_groups::DeletedGroup;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_metadata::limits::GROUP_NAME_BYTES_MAX;
use purlin_replication::partition::Table;
use purlin_settings::config::BrokerConfig;
use runtime::source::Source;
use runtime::{LocalNode, Runtime};
use share::Shares;
use std::sync::Arc;
use tokio::sync::Notify;
use transactions::{Network, Transactions};

/// The coordinators of this node.
#[derive(Debug)]
pub struct Coordinators {
    groups: Arc<Runtime<Groups>>,
    transactions: Arc<Transactions>,
    shares: Arc<Shares>,
    /// Limits how much stored state one user or address may create while memory is short.
    admission: admission::Admission,
    /// Notified when a group's members or their assignments may have changed.
    reassigned: Arc<Notify>,
}

impl Coordinators {
    /// Creates coordinators for the groups whose partitions of the offsets topic this node leads.
    /// [`Self::run_shards`] has to run beside them. Transactions use default settings, and reach no
    /// other node.
    #[must_use]
    pub fn new(
        node_id: NodeId,
        metadata: purlin_metadata::Handle,
        partitions: Arc<Table>,
        clock: Arc<dyn Clock>,
        settings: Settings,
    ) -> Arc<Self> {
        let local = LocalNode { node_id, metadata: Source::Quorum(metadata), partitions, clock };
        Self::assemble(local, settings, &BrokerConfig::default(), None)
    }

    /// The coordinators of a node in a cluster.
    pub fn of_node(
        metadata: purlin_metadata::Handle,
        partitions: Arc<Table>,
        clock: Arc<dyn Clock>,
        config: &BrokerConfig,
        network: Network,
    ) -> Arc<Self> {
        let metadata = Source::Quorum(metadata);
        let local = LocalNode { node_id: network.node_id(), metadata, partitions, clock };
        Self::assemble(local, Settings::of(config), config, Some(network))
    }

    fn assemble(
        local: LocalNode,
        settings: Settings,
        config: &BrokerConfig,
        network: Option<Network>,
    ) -> Arc<Self> {
        let spec = (&settings.topic).into();
        let reassigned = Arc::new(Notify::new());
        let driver = GroupDriver { settings, reassigned: Arc::clone(&reassigned) };
        let groups = Arc::new(Runtime::<Groups>::new(local, spec, Arc::new(driver)));
        let network = network.map(Arc::new);
        let shares = Arc::new(Shares::new(Arc::clone(&groups), config, network.clone()));
        let transactions =
            Arc::new(Transactions::new(Arc::clone(&groups), config, network, Arc::clone(&shares)));
        let admission = admission::Admission::default();
        Arc::new(Self { groups, transactions, shares, admission, reassigned })
    }

    /// This node's id, metadata, partitions and clock, with which another state machine can run in
    /// a [`Runtime`] of its own.
    pub fn local(&self) -> &LocalNode {
        &self.groups.local
    }

    /// Share groups and their stored delivery state.
    pub fn shares(&self) -> &Arc<Shares> {
        &self.shares
    }

    /// The transaction coordinator.
    pub fn transactions(&self) -> &Arc<Transactions> {
        &self.transactions
    }

    /// Starts and ends shards as leaderships change, until the shutdown.
    pub async fn run_shards(self: Arc<Self>, shutdown: Shutdown) {
        let transactions = self.transactions.runtime.run_shards(shutdown.clone());
        let shares = self.shares.runtime.run_shards(shutdown.clone());
        futures::join!(self.groups.run_shards(shutdown), transactions, shares);
    }

    /// As [`Self::run_shards`], but boxes the future. Its code is then compiled in this crate,
    /// whereas an unboxed future is compiled in the crate that spawns it.
    pub fn run_shards_boxed(self: Arc<Self>, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(self.run_shards(shutdown))
    }

    /// Makes sure that the offsets topic exists.
    ///
    /// # Errors
    /// When the metadata group did not answer; the topic may be there all the same.
    pub async fn ensure_topic(&self) -> Result<(), purlin_metadata::Error> {
        self.groups.ensure_topic().await
    }

    /// Sends a request to the group's coordinator, which must be this node. Joins and syncs wait
    /// for the other members.
    ///
    /// # Errors
    /// See [`Error`]. Whether something was stored is unknown then.
    pub async fn call(
        self: &Arc<Self>,
        group: &str,
        caller: Caller,
        request: Request,
    ) -> Result<Response, Error> {
        self.call_as(group, caller, request, None).await
    }

    /// As [`Self::call`], for a caller that may see only some topics.
    pub async fn call_as(
        self: &Arc<Self>,
        group: &str,
        caller: Caller,
        request: Request,
        viewer: Option<group::Viewer>,
    ) -> Result<Response, Error> {
        if group.len() > GROUP_NAME_BYTES_MAX {
            return Err(Error::InvalidGroup);
        }
        let shard = self.groups.shard_of(group).await?;
        if let Request::DeleteGroup(name) = &request
            && shard.inspect(|groups| groups.is_share_group(name)) == Some(true)
        {
            let deleted = Box::pin(self.shares.delete_group(name)).await;
            let error_code = deleted.map_or_else(|refusal| refusal.code, |()| ErrorCode::None);
            let row = DeletedGroup::new(name.clone(), error_code);
            return Ok(Response::DeleteGroup(row));
        }
        let response = shard.call(GroupRequest::Plain(caller, request, viewer)).await?;
        response.into_plain().ok_or(Error::NotCoordinator)
    }

    /// Stores a group's offsets that a mirror has copied from another cluster. `mode` decides
    /// whether they also replace those of a group that is already in use here.
    pub async fn copy_offsets(
        &self,
        group: &str,
        offsets: Vec<CommittedOffset>,
        mode: group::CopyMode,
        group_type: Option<group::GroupType>,
    ) -> Result<ErrorCode, Error> {
        if group.len() > GROUP_NAME_BYTES_MAX {
            return Err(Error::InvalidGroup);
        }
        let request = GroupRequest::CopyOffsets { group: group.into(), offsets, mode, group_type };
        match self.groups.shard_of(group).await?.call(request).await? {
            GroupResponse::CopyOffsets(code) => Ok(code),
            _ => Err(Error::NotCoordinator),
        }
    }

    /// As [`Self::call`], but sends the request to every shard that this node leads. The call fails
    /// if any shard is still loading, because the client would take a partial list for a complete
    /// one.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn call_all(
        self: &Arc<Self>,
        caller: &Caller,
        request: &Request,
    ) -> Result<Vec<Response>, Error> {
        let request = || GroupRequest::Plain(caller.clone(), request.clone(), None);
        let responses = self.groups.call_all(request).await?;
        Ok(responses.into_iter().filter_map(GroupResponse::into_plain).collect())
    }

    /// The partition of the offsets topic that a group belongs to, whoever leads it. Returns `None`
    /// until that topic exists.
    #[must_use]
    pub fn partition_of(&self, group: &str) -> Option<PartitionIndex> {
        self.groups.partition_of(group)
    }

    /// Lists the committed offsets in this node's shards, by group and topic. It stops at the first
    /// topic boundary after `count_max` partitions.
    pub fn topic_offsets(&self, mut count_max: usize) -> Vec<group::TopicOffsets> {
        let mut all = Vec::new();
        for shard in self.groups.all() {
            shard.inspect(|groups| groups.list_offsets(&mut all, &mut count_max));
        }
        all
    }

    /// Tells this node's groups what the logs of their partitions hold.
    pub fn observer(&self) -> observer::Observer<'_> {
        observer::Observer::new(&self.groups, &self.reassigned)
    }

    /// How many of the transactions that this node coordinates have not completed.
    pub fn open_transactions(&self) -> usize {
        let shards = self.transactions.runtime.all();
        shards.iter().filter_map(|shard| shard.inspect(txn::TxnShard::open_count)).sum()
    }

    /// The limiter of the state that one user or address may create.
    pub fn admission(&self) -> &admission::Admission {
        &self.admission
    }

    /// Returns false if a request would add to the stored state, memory is short, and `owner` (the
    /// user or address that sent it) has lately created too much.
    pub fn admits_group(
        &self,
        group: &str,
        owner: &str,
        addition: admission::Addition<'_>,
    ) -> bool {
        let name_of =
            |id| Some(self.groups.local.metadata.image().topic_by_id(id)?.name.as_str().into());
        let shortage = self.admission.shortage();
        let growth = |groups: &Groups| {
            Some((groups.growth(group, addition, shortage, name_of)?, groups.is_nearly_full()))
        };
        self.groups
            .inspect(group, growth)
            .is_none_or(|(bytes, is_nearly_full)| self.admit(owner, bytes, is_nearly_full))
    }

    /// Returns false if a transactional id is new, and `owner` (a user or address) may add no more
    /// stored state.
    pub fn admits_transactional_id(&self, id: &str, owner: &str) -> bool {
        self.transactions
            .runtime
            .inspect(id, |transactions| transactions.is_nearly_full_for_new_id(id))
            .is_none_or(|is_nearly_full| self.admit(owner, id.len(), is_nearly_full))
    }

    /// Charges a new item of `bytes` to `owner` (a user or address), and returns false if it is
    /// refused. See [`admission::Admission::admit`].
    pub fn admit(&self, owner: &str, bytes: usize, is_nearly_full: bool) -> bool {
        self.admission.admit(owner, bytes, is_nearly_full, self.groups.local.clock.monotonic_ms())
    }

    /// Returns a view that measures groups and transactions without building their descriptions.
    pub fn sizes(&self) -> sizes::Sizes<'_> {
        sizes::Sizes { groups: &self.groups, transactions: &self.transactions.runtime }
    }

    /// Estimates the memory of groups, transactional ids and share state. May wait for the disk.
    pub fn memory_bytes(&self) -> usize {
        self.groups.memory_bytes()
            + self.transactions.runtime.memory_bytes()
            + self.shares.runtime.memory_bytes()
    }

    /// The partitions that cannot be loaded because of a malformed record, each with the cause.
    pub fn load_failures(&self) -> Vec<String> {
        let groups = self.groups.all().into_iter().map(|shard| shard.load_failure());
        let ids = self.transactions.runtime.all().into_iter().map(|shard| shard.load_failure());
        let shares = self.shares.runtime.all().into_iter().map(|shard| shard.load_failure());
        groups.chain(ids).chain(shares).flatten().collect()
    }
}
