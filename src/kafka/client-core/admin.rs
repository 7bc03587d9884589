//! Administration: topics, partitions, settings, groups, transactions, the cluster.
//!
//! [`Admin`] has the client's stable public API. What only Purlin's own crates need is in small
//! helper types, such as [`Users`], which an accessor returns: `admin.users().list()`. Each helper
//! borrows its client and is `Copy`, so the future of a call may outlive the expression that made
//! it.

mod access;
pub mod acl_review;
pub mod assessment;
pub mod causes;
pub mod configs;
mod controller;
mod deletions;
mod errors;
mod features;
mod groups;
pub mod health;
pub mod inspect;
mod nodes;
mod operations;
pub mod positions;
mod replicas;
pub mod reset;
mod share;
pub mod streams;
mod transactions;
mod verify;

pub use crate::partition::TopicPartition;
pub use access::{Acls, QuotaChange, Quotas, Users};
pub use deletions::Deletions;
pub use features::Features;
pub use groups::{GroupInfo, GroupListing, GroupMember};
pub use health::HealthCheck;
pub use inspect::Inspector;
pub use nodes::Nodes;
pub use operations::Operations;
pub use replicas::{Move, Moving, PartitionState, QuorumInfo, QuorumMember, ReplicaUsage};
pub use replicas::{Moves, Rebalancer, Replicas, Replication};
pub use share::{SHARE, ShareOffset, ShareState};
pub use transactions::{OpenTransaction, TransactionFilter, TransactionInfo, TransactionListing};
pub use verify::Audits;

use super::cluster::{Cluster, Snapshot, TopicInfo};
use super::consumer::offsets::resolve;
use super::consumer::{Isolation, Lookup, OffsetQuery, StartAt, list_offsets};
use super::{Address, Error};
use controller::is_not_controller;
use errors::{check, omitted_error};
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree as _};
use purlin_base::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use purlin_base::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, Offset, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A topic to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// How many partitions; by the cluster's default when not given.
    pub partitions: Option<i32>,
    /// How many replicas of each; by the cluster's default when not given.
    pub replication_factor: Option<i16>,
    /// Settings that differ from the defaults.
    pub configs: Vec<(String, String)>,
}

/// The result of creating a topic, or of validating its creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// Its id; all zero when it was only checked.
    pub id: TopicId,
    /// How many partitions it has, if the broker says.
    pub partitions: Option<i32>,
    /// How many replicas each has, if the broker says.
    pub replication_factor: Option<i16>,
}

/// The resource that a setting belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    /// A topic by name.
    Topic(String),
    /// One broker, or with `None` the defaults for all brokers.
    Broker(Option<NodeId>),
}

/// A setting with its effective value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The name.
    pub name: String,
    /// The value; none for a secret.
    pub value: Option<String>,
    /// Where the value comes from: `topic`, `group`, `broker`, `cluster`, `static`, `default`, `unknown`.
    pub source: &'static str,
    /// Whether it cannot be changed.
    pub read_only: bool,
    /// What it does, if that was asked for.
    pub documentation: Option<String>,
}

/// A change of one setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the value.
    Set(String, String),
    /// Restores the default.
    Delete(String),
    /// Adds to a list.
    Append(String, String),
    /// Removes from a list.
    Subtract(String, String),
}

/// The cluster as one broker sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterInfo {
    /// Its id.
    pub id: String,
    /// The broker to send administrative requests to.
    pub controller: Option<NodeId>,
    /// The brokers.
    pub brokers: Vec<ClusterBroker>,
}

/// One broker of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterBroker {
    /// Its id.
    pub id: NodeId,
    /// Where it listens for clients.
    pub address: Address,
    /// Its rack, if it has one.
    pub rack: Option<String>,
    /// Whether it is fenced, if the broker says.
    pub fenced: bool,
}

/// Administrative requests. Cheap to make from a cluster.
#[derive(Debug, Clone)]
pub struct Admin {
    cluster: Arc<Cluster>,
}

impl Admin {
    /// Creates an admin client for a connected cluster.
    #[must_use]
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// Creates a topic, or only checks whether that would work.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
    ) -> Result<CreatedTopic, Error> {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: Str::from(name.as_str()),
            value: Some(Str::from(value.as_str())),
            ..CreatableTopicConfig::default()
        };
        let creatable = topic.to_wire(topic.configs.iter().map(config).collect());
        let response = self.create_topics(vec![creatable], validate_only).await?;
        let what = format!("creating topic '{}'", topic.name);
        let Some(result) = response.topics.first() else { return Err(omitted_error(what)) };
        check(what, result.error_code, result.error_message.as_deref())?;
        Ok(CreatedTopic {
            id: result.topic_id,
            partitions: (result.num_partitions > 0).then_some(result.num_partitions),
            replication_factor: (result.replication_factor > 0)
                .then_some(result.replication_factor),
        })
    }

    async fn create_topics(
        &self,
        topics: Vec<CreatableTopic>,
        validate_only: bool,
    ) -> Result<CreateTopicsResponse, Error> {
        let timeout_ms = controller::timeout_ms(&self.cluster);
        let request =
            CreateTopicsRequest { topics, timeout_ms, validate_only, ..Default::default() };
        controller::call(&self.cluster, &request, |response| {
            response.topics.iter().any(|row| is_not_controller(row.error_code))
        })
        .await
    }

    /// Deletes a topic.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn delete_topic(&self, name: &str) -> Result<(), Error> {
        self.deletions().delete_saved_topic(name, false).await.0
    }

    /// Raises the number of partitions of a topic to `count`.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn add_partitions(&self, name: &str, count: i32) -> Result<(), Error> {
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: Str::from(name),
                count,
                assignments: None,
                ..CreatePartitionsTopic::default()
            }],
            timeout_ms: controller::timeout_ms(&self.cluster),
            ..CreatePartitionsRequest::default()
        };
        let response = controller::call(&self.cluster, &request, |response| {
            response.results.iter().any(|topic| is_not_controller(topic.error_code))
        })
        .await?;
        let what = format!("adding partitions to topic '{name}'");
        let Some(result) = response.results.first() else { return Err(omitted_error(what)) };
        check(what, result.error_code, result.error_message.as_deref())
    }

    /// The settings of a topic or broker, sorted by name. With `documentation`, each entry includes
    /// its description.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn describe_configs(
        &self,
        resource: &Resource,
        documentation: bool,
    ) -> Result<Vec<ConfigEntry>, Error> {
        self.read_configs(resource.into(), documentation).await
    }

    /// The configs of a group, which need not exist yet. Those that are set have the source `group`.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn describe_group_configs(&self, group: &str) -> Result<Vec<ConfigEntry>, Error> {
        self.read_configs(ConfigResource::group(group), false).await
    }

    async fn read_configs(
        &self,
        resource: ConfigResource,
        documentation: bool,
    ) -> Result<Vec<ConfigEntry>, Error> {
        let configs = self.configs().read(resource, documentation, false).await?;
        Ok(configs.into_iter().map(|config| config.entry).collect())
    }

    /// Changes settings of a topic or broker, all or none.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn alter_configs(
        &self,
        resource: &Resource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), Error> {
        self.change_configs(resource.into(), changes, validate_only).await
    }

    /// Changes configs of a group, all or none. The group need not exist yet.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn alter_group_configs(
        &self,
        group: &str,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), Error> {
        self.change_configs(ConfigResource::group(group), changes, validate_only).await
    }

    async fn change_configs(
        &self,
        resource: ConfigResource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), Error> {
        let ConfigResource { resource_type, name, broker, label } = resource;
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type,
                resource_name: Str::from(name.as_str()),
                configs: changes.iter().map(ConfigChange::to_wire).collect(),
                ..AlterConfigsResource::default()
            }],
            validate_only,
            ..IncrementalAlterConfigsRequest::default()
        };
        let response = match broker {
            // A change of one broker's settings goes to that broker, or to any other while it is
            // down.
            Some(node) => match self.cluster.broker(node).await {
                Ok(connection) => connection.call(&request).await?,
                Err(_) => self.cluster.ask_any(&request).await?,
            },
            _ => {
                let should_retry = |response: &IncrementalAlterConfigsResponse| {
                    response.responses.iter().any(|resource| is_not_controller(resource.error_code))
                };
                controller::call(&self.cluster, &request, should_retry).await?
            }
        };
        let what = format!("changing settings of {label}");
        let Some(result) = response.responses.first() else { return Err(omitted_error(what)) };
        check(what, result.error_code, result.error_message.as_deref())
    }

    /// The cluster's id, controller and brokers.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn describe_cluster(&self) -> Result<ClusterInfo, Error> {
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let response = self.cluster.ask_any(&request).await?;
        let message = response.error_message.as_deref();
        check("the cluster".to_owned(), response.error_code, message)?;
        let mut brokers: Vec<ClusterBroker> = response
            .brokers
            .iter()
            .map(|broker| ClusterBroker {
                id: broker.broker_id,
                address: Address::new(
                    broker.host.to_string(),
                    u16::try_from(broker.port).unwrap_or(0),
                ),
                rack: broker.rack.as_ref().map(ToString::to_string),
                fenced: broker.is_fenced,
            })
            .collect();
        brokers.sort_dyn_by_key(|broker| broker.id);
        let controller = response.controller_id;
        Ok(ClusterInfo {
            id: response.cluster_id.to_string(),
            controller: (controller != NodeId::NONE).then_some(controller),
            brokers,
        })
    }

    /// Metadata of all topics.
    ///
    /// # Errors
    /// Those of [`Cluster::refresh`].
    pub async fn all_topics(&self) -> Result<Snapshot, Error> {
        self.cluster.refresh(None).await?;
        Ok(self.cluster.snapshot())
    }

    /// One topic that must exist.
    ///
    /// # Errors
    /// Those of [`Cluster::require_topic`].
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicInfo>, Error> {
        self.cluster.require_topic(name).await
    }

    /// Resolves `start`, such as the beginning or a timestamp, to an offset in each of
    /// `partitions`.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] for an offset that a partition does not have, and those of
    /// [`list_offsets`].
    pub async fn find_offsets(
        &self,
        topic: &str,
        partitions: &[i32],
        start: StartAt,
    ) -> Result<BTreeMap<i32, Offset>, Error> {
        let isolation = match start {
            // A start at the last N records counts only committed records, not aborted ones.
            StartAt::Tail(1..) => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        };
        resolve(&self.cluster, topic, partitions, start, isolation).await
    }

    /// Log start offset and end of each partition of a topic whose leader answers.
    ///
    /// # Errors
    /// Those of [`list_offsets`].
    pub async fn offsets(&self, name: &str) -> Result<BTreeMap<i32, (Offset, Offset)>, Error> {
        let topic = self.cluster.require_topic(name).await?;
        let led_partitions: Vec<i32> = (0_i32..)
            .zip(&topic.partitions)
            .filter(|(_, partition)| partition.leader.is_some())
            .map(|(number, _)| number)
            .collect();
        let isolation = Isolation::ReadUncommitted;
        let earliest =
            list_offsets(&self.cluster, name, &led_partitions, OffsetQuery::Earliest, isolation)
                .await?;
        let latest =
            list_offsets(&self.cluster, name, &led_partitions, OffsetQuery::Latest, isolation)
                .await?;
        Ok(earliest
            .into_iter()
            .filter_map(|(number, start)| Some((number, (start, *latest.get(&number)?))))
            .collect_tree())
    }
}

// Only Purlin's own crates call these methods, so they are no part of the client's API.
#[doc(hidden)]
impl Admin {
    /// Lists and changes ACLs.
    pub fn acls(&self) -> Acls<'_> {
        Acls::new(&self.cluster)
    }

    /// Lists and changes SCRAM users, and their memberships of the groups that ACLs name.
    pub fn users(&self) -> Users<'_> {
        Users::new(&self.cluster)
    }

    /// Lists and changes client quotas.
    pub fn quotas(&self) -> Quotas<'_> {
        Quotas::new(&self.cluster)
    }

    /// Reads the state of the controller's rebalancer, and sends it commands.
    pub fn rebalancer(&self) -> Rebalancer<'_> {
        Rebalancer::new(&self.cluster)
    }

    /// Compares the replicas of partitions, and acknowledges that records were lost.
    pub fn audits(&self) -> Audits<'_> {
        Audits::new(&self.cluster)
    }

    /// Changes the metadata quorum and the certificate authority, and resolves a conflict with the
    /// cluster's object store.
    pub fn operations(&self) -> Operations<'_> {
        Operations::new(&self.cluster)
    }

    /// Reads and raises the metadata version.
    pub fn features(&self) -> Features<'_> {
        Features::new(&self.cluster)
    }

    /// Asks nodes about their own state.
    pub fn nodes(&self) -> Nodes<'_> {
        Nodes::new(&self.cluster)
    }

    /// Assesses the cluster's health.
    pub fn health(&self) -> HealthCheck<'_> {
        HealthCheck::new(self)
    }

    /// Asks every node about its load, its clients, its slow requests and the cluster's events.
    pub fn inspect(&self) -> Inspector<'_> {
        Inspector::new(self)
    }

    /// Describes and moves replicas and leaders, in more detail than the client's API does.
    pub fn replicas(&self) -> Replicas<'_> {
        Replicas::new(self)
    }

    /// Deletes topics and records.
    pub fn deletions(&self) -> Deletions<'_> {
        Deletions::new(&self.cluster)
    }

    /// Reads and sets a share group's progress. That consists of its start offsets, and of the
    /// later offset ranges that it has already finished.
    pub fn share_state(&self) -> ShareState<'_> {
        ShareState::new(&self.cluster)
    }

    /// The config values that a new topic of this name would have. It creates no topic, and the
    /// result is empty if the user may not read the configs.
    pub async fn configs_if_created(&self, name: &str) -> Result<BTreeMap<String, String>, Error> {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: None,
            replication_factor: None,
            configs: Vec::new(),
        };
        let response = self.create_topics(vec![topic.to_wire(Vec::new())], true).await?;
        let what = format!("creating topic '{name}'");
        let Some(result) = response.topics.first() else { return Err(omitted_error(what)) };
        check(what, result.error_code, result.error_message.as_deref())?;
        let mut values = BTreeMap::new();
        for config in result.configs.iter().flatten() {
            values.extend(
                config.value.as_ref().map(|value| (config.name.to_string(), value.to_string())),
            );
        }
        Ok(values)
    }

    /// Fails if creating all `topics` would exceed a limit of the cluster. Creates none, and
    /// ignores their configs and any other errors.
    pub async fn check_capacity(&self, topics: &[NewTopic]) -> Result<(), Error> {
        let creatable = topics.iter().map(|topic| topic.to_wire(Vec::new())).collect();
        let rows = self.create_topics(creatable, true).await?.topics;
        let refused = rows.iter().find(|row| row.error_code == ErrorCode::PolicyViolation);
        let what = format!("creating {} topics", topics.len());
        refused.map_or(Ok(()), |row| check(what, row.error_code, row.error_message.as_deref()))
    }

    /// As [`Self::offsets`], but after `ALL_OFFSETS_WAIT` it returns only the partitions whose
    /// leaders can report their offsets. A new leader without enough in-sync replicas cannot.
    pub async fn known_offsets(
        &self,
        name: &str,
    ) -> Result<BTreeMap<i32, (Offset, Offset)>, Error> {
        if let Ok(all) = tokio::time::timeout(ALL_OFFSETS_WAIT, self.offsets(name)).await {
            return all;
        }
        let cluster = &*self.cluster;
        let isolation = Isolation::ReadUncommitted;
        let lookup = Lookup { cluster, topic: name, isolation, accepts_read_only: false };
        let count = cluster.require_topic(name).await?.partitions.len() as i32;
        let mut known = BTreeMap::new();
        for (node, led_partitions) in lookup.by_leader(0..count) {
            let starts = lookup.at_leader(node, &led_partitions, OffsetQuery::Earliest).await;
            let ends = lookup.at_leader(node, &led_partitions, OffsetQuery::Latest).await;
            let mut ends = BTreeMap::of(ends.unwrap_or_default());
            let range = |(index, start): (i32, Result<Offset, Error>)| {
                Some((index, (start.ok()?, ends.remove(&index)?.ok()?)))
            };
            known.extend(starts.unwrap_or_default().into_iter().filter_map(range));
        }
        Ok(known)
    }
}

/// How long `known_offsets` waits for all partitions. This is longer than the opening of a new
/// partition, or a planned change of leader.
const ALL_OFFSETS_WAIT: Duration = Duration::from_secs(2);

/// A [`Resource`] or a group, as a request names it.
struct ConfigResource {
    resource_type: i8,
    name: String,
    /// The broker, if the configs are its own.
    broker: Option<NodeId>,
    /// How error messages name the resource.
    label: String,
}

impl ConfigResource {
    fn group(group: &str) -> Self {
        let name = group.to_owned();
        let label = format!("group '{group}'");
        Self { resource_type: 32, name, broker: None, label }
    }
}

impl From<&Resource> for ConfigResource {
    fn from(resource: &Resource) -> Self {
        let (resource_type, name, broker) = match resource {
            Resource::Topic(name) => (2, name.clone(), None),
            Resource::Broker(Some(node)) => (4, node.to_string(), Some(*node)),
            Resource::Broker(None) => (4, String::new(), None),
        };
        Self { resource_type, name, broker, label: resource.to_string() }
    }
}

impl NewTopic {
    fn to_wire(&self, configs: Vec<CreatableTopicConfig>) -> CreatableTopic {
        CreatableTopic {
            name: Str::from(&self.name),
            num_partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replication_factor.unwrap_or(-1),
            configs,
            ..CreatableTopic::default()
        }
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic '{name}'"),
            Self::Broker(Some(node)) => write!(f, "broker {node}"),
            Self::Broker(None) => f.write_str("all brokers"),
        }
    }
}

impl ConfigChange {
    /// The setting's name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Set(name, _)
            | Self::Delete(name)
            | Self::Append(name, _)
            | Self::Subtract(name, _) => name,
        }
    }

    fn to_wire(&self) -> AlterableConfig {
        let (name, config_operation, value) = match self {
            Self::Set(name, value) => (name, 0, Some(value)),
            Self::Delete(name) => (name, 1, None),
            Self::Append(name, value) => (name, 2, Some(value)),
            Self::Subtract(name, value) => (name, 3, Some(value)),
        };
        AlterableConfig {
            name: Str::from(name.as_str()),
            config_operation,
            value: value.map(|value| Str::from(value.as_str())),
            ..AlterableConfig::default()
        }
    }
}

fn source_name(source: i8) -> &'static str {
    match source {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "static",
        5 => "default",
        8 => "group",
        _ => "unknown",
    }
}
