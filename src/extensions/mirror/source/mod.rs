//! The connection to a mirror's source, the cluster that it copies from.

pub(crate) mod source_sizes;
pub(crate) mod visibility;
pub(crate) mod writers;

use super::api::{self, Command, Lineage};
use super::error::{Error, Result, fail};
use super::node::Task;
use crate::limits::{FETCH_WAIT_MS, RETRY_TIMEOUT};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::PartitionData;
use purlin_base::types::restore::may_be_same_topic;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::bulk::{Bound, Bulk, Offsets};
use purlin_client_core::cluster::TopicInfo;
use purlin_client_core::reader;
use purlin_client_core::reader::Quota;
use purlin_client_core::requests::check;
use purlin_client_core::{Address, Admin, Cluster, ClusterOptions, Security};
use purlin_metadata::state::INTERNAL_TOPICS;
use purlin_metadata::state::mirror::{Login, Settings};
use purlin_records::schema_client::{self, ExternalSettings, Registry};
use purlin_replication::partition::Isolation;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type Topics = BTreeMap<String, Arc<TopicInfo>>;

/// A connection to the source cluster, whose id is `id`.
pub(super) struct Source {
    pub(super) cluster: Arc<Cluster>,
    pub(super) admin: Admin,
    pub(super) id: String,
    pub(super) settings: Settings,
    /// Tracks how the source's quota throttles this connection's fetches.
    quota: Quota,
}

/// Parses a login into the settings for the source's brokers and for its schema registry. It
/// refuses settings that would send a node's own files or environment variables to the source.
fn parse_login(login: &Login) -> Result<(Security, ExternalSettings)> {
    let mut registry = ExternalSettings::default();
    let mut others = Vec::new();
    for (key, value) in &login.0 {
        if ExternalSettings::is_key(key) && value.starts_with("${") {
            return fail(format!("{key} must be a value, not a reference"));
        }
        if key == "sasl.oauthbearer.token.endpoint.url" && !value.starts_with("http") {
            return fail(format!("for a mirror, {key} must be an HTTP or HTTPS URL"));
        }
        if key.starts_with("ssl.") && key.ends_with(".location") {
            return fail(format!("{key} must be given as PEM text"));
        }
        if !registry.set(key, value)? {
            others.push((key, value));
        }
    }
    Ok((Security::from_literals(others)?, registry))
}

/// Whether the source refused a request for lack of a permission on the cluster.
pub(super) fn is_denied(error: &purlin_client_core::Error) -> bool {
    error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
}

/// Connects to the source. The outer error means invalid settings, and the inner one a failed
/// connection.
pub(super) async fn connect(
    settings: &Settings,
) -> Result<Result<Arc<Cluster>, purlin_client_core::Error>> {
    let options = ClusterOptions {
        bootstrap: Address::parse_list(&settings.from)?,
        client_id: "purlin-mirror".to_owned(),
        ..Default::default()
    };
    Ok(Cluster::connect_with(options, parse_login(&settings.login)?.0).await)
}

impl Source {
    /// Connects to the address in `settings`, without checking which cluster is there.
    pub(super) async fn connect_unverified(settings: &Settings) -> Result<Self> {
        let cluster = connect(settings)
            .await?
            .map_err(|error| Error(format!("cannot connect to the source: {error}")))?;
        Self::from_connection(cluster, settings)
    }

    /// Wraps an existing connection.
    pub(super) fn from_connection(cluster: Arc<Cluster>, settings: &Settings) -> Result<Self> {
        let Some(id) = cluster.snapshot().cluster_id else {
            return fail("the source has no cluster id");
        };
        Ok(Self {
            admin: Admin::new(Arc::clone(&cluster)),
            cluster,
            id,
            settings: settings.clone(),
            quota: Quota::default(),
        })
    }

    /// Connects to the source of the task's mirror, and fails if another cluster is there.
    pub(super) async fn of(task: &Task) -> Result<Self> {
        let image = task.node.image();
        let mirror = task.mirror(&image)?;
        Self::connect_unverified(&mirror.settings).await?.require_cluster_id(&mirror.source)
    }

    /// Returns this connection if its cluster has this id, and fails otherwise.
    pub(super) fn require_cluster_id(mut self, id: &str) -> Result<Self> {
        let actual = std::mem::replace(&mut self.id, id.to_owned());
        self.check_id(Some(&actual)).map(|()| self)
    }

    /// Fails unless `actual` is the source's cluster id.
    pub(super) fn check_id(&self, actual: Option<&str>) -> Result<()> {
        if actual == Some(&self.id) {
            return Ok(());
        }
        fail(format!(
            "another cluster is at {}: its id is {}, not {}",
            self.settings.from,
            actual.unwrap_or("unknown"),
            self.id
        ))
    }

    /// A client for requests about many partitions, which retries them.
    pub(super) fn session(&self) -> Bulk {
        Bulk::new(Arc::clone(&self.cluster), RETRY_TIMEOUT)
    }

    /// The topics that can be mirrored, as they are now.
    pub(super) async fn topics(&self, names: Option<&[&str]>) -> Result<Topics> {
        Box::pin(self.cluster.refresh(names)).await?;
        let mut snapshot = self.cluster.snapshot();
        self.check_id(snapshot.cluster_id.as_deref())?;
        snapshot.topics.retain(|name, topic| {
            !topic.internal
                && !topic.partitions.is_empty()
                && !INTERNAL_TOPICS.contains(&name.as_str())
                && name != "__remote_log_metadata"
        });
        Ok(snapshot.topics)
    }

    /// Checks that the address still leads to the source's cluster id. Callers use it after
    /// reading, so that they never apply data from another cluster.
    pub(super) async fn confirm_cluster_id(&self) -> Result<()> {
        self.topics(Some(&[])).await.map(drop)
    }

    /// Looks up the offset that `bound` selects, such as the end, in every partition of `topics`.
    pub(super) async fn offsets(&self, topics: &Topics, bound: Bound) -> Result<Offsets> {
        let all = Vec::from_iter(topics.values().flat_map(|topic| {
            (0..).take(topic.partitions.len()).map(|index| (topic.name.as_str(), index))
        }));
        Ok(Box::pin(self.session().retry_offsets(&all, bound)).await?)
    }

    /// Fetches up to `bytes` of one partition. It waits out the source's quota. If `bytes` exceeds
    /// 1, it also waits briefly for new records. The only error code that the result can have is
    /// OFFSET_OUT_OF_RANGE.
    pub(super) async fn read(
        &self,
        topic: &TopicInfo,
        index: i32,
        fetch_offset: Offset,
        bytes: usize,
        isolation: Isolation,
    ) -> Result<PartitionData> {
        let session = self.session();
        let read = async || {
            let (node, epoch) = session.leader(&topic.name, index)?;
            let row = reader::fetch_row(index, epoch, fetch_offset, bytes);
            let rows = [(&*topic.name, topic.id, row)];
            let mut request = reader::fetch_request(rows, FETCH_WAIT_MS, (bytes > 1).into(), bytes);
            request.isolation_level = i8::from(isolation == Isolation::ReadCommitted);
            let what = "reading the source";
            let row = self.quota.fetch(&session.cluster, node, request, || what.to_owned()).await?;
            match row.as_ref().map(|row| row.error_code) {
                None | Some(ErrorCode::OffsetOutOfRange) => Ok(row),
                Some(code) => check(code, what).map(|()| row),
            }
        };
        loop {
            if let Some(row) =
                Box::pin(session.retrying_if(reader::is_transient, Some(&[&topic.name]), &read))
                    .await?
            {
                return Ok(row);
            }
        }
    }

    /// Whether a quota has delayed any [`Self::read`].
    pub(super) fn is_throttled(&self) -> bool {
        self.quota.was_throttled()
    }

    /// Sends a mirror command to the source. Returns `None` unless the source is Purlin and allows
    /// the command.
    pub(super) async fn send_command<T: serde::de::DeserializeOwned>(
        &self,
        mirror: &str,
        command: Command,
    ) -> Result<Option<T>> {
        match Box::pin(api::send_command(&self.cluster, mirror, command)).await {
            Err(purlin_client_core::Error::Unsupported { .. }) => Ok(None),
            Err(error)
                if is_denied(&error) || error.code() == Some(ErrorCode::UnsupportedVersion) =>
            {
                Ok(None)
            }
            reply => Ok(Some(reply?)),
        }
    }

    /// Asks a Purlin source where its mirrored or moved topics came from, or where they went.
    pub(super) async fn lineages(&self) -> Result<BTreeMap<TopicId, Lineage>> {
        let all: Option<Vec<Lineage>> = self.send_command("", Command::Lineages).await?;
        Ok(all.into_iter().flatten().map(|lineage| (lineage.topic, lineage)).collect_tree())
    }

    /// The source's schema registry, or `None` if there is none to copy.
    pub(super) async fn registry(&self) -> Result<Option<Registry>> {
        let outside = parse_login(&self.settings.login)?.1;
        if self.settings.without_schemas {
            return Ok(None);
        }
        if !outside.urls.is_empty() {
            return Ok(Some(Registry::outside(&outside)?));
        }
        if !self.admin.features().is_purlin().await? {
            return Ok(None);
        }
        match Registry::of_cluster(&self.cluster).await {
            Err(schema_client::Error::Absent) => Ok(None),
            registry => Ok(Some(registry?)),
        }
    }
}

/// The source's topic of this name, if it is still the one that was copied.
pub(super) fn same_topic<'a>(
    topics: &'a Topics,
    name: &str,
    id: Option<TopicId>,
) -> Result<&'a Arc<TopicInfo>> {
    match topics.get(name) {
        Some(topic) if id.is_some_and(|id| may_be_same_topic(id, topic.id)) => Ok(topic),
        Some(_) => fail(format!("the source's topic '{name}' was deleted and recreated")),
        None => fail(format!(
            "the source's topic '{name}' is deleted, or hidden from the mirror's user"
        )),
    }
}
