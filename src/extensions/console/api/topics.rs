//! The web console's API for topics, their partitions and their configs.

use super::call::{Call, to_json};
use crate::error::Error;
use crate::fan_out::{self, Bounds, ByPartition, DiskUsage};
use crate::limits::console::PAGE_ROWS_MAX;
use crate::session::Session;
use purlin_admin_api::tier_usage::TierUsage;
use purlin_base::ordered::SortDyn as _;
use purlin_client_core::admin::assessment::Assessor;
use purlin_client_core::admin::{self, ConfigChange, Moves, Replication};
use purlin_client_core::cluster::{PartitionInfo, Snapshot, TopicInfo};
use purlin_security::access::{Operation, Resource};
use purlin_settings::config::units;
use serde::Serialize;
use serde_json::json;
use std::cmp::Reverse;
use std::sync::Arc;

/// The health of a partition, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Healthy,
    UnderReplicated,
    /// A replica serves only reads, in place of a leader.
    ReadOnly,
    Offline,
}

impl State {
    fn of(partition: &PartitionInfo, replication: &Replication) -> Self {
        match partition.leader {
            None => Self::Offline,
            Some(_) if partition.is_read_only() => Self::ReadOnly,
            Some(_) if replication.is_under_replicated => Self::UnderReplicated,
            Some(_) => Self::Healthy,
        }
    }
}

/// One topic, as the list and the topic's page show it.
#[derive(Serialize)]
struct Summary<'a> {
    name: &'a str,
    id: String,
    internal: bool,
    partitions: usize,
    replication_factor: usize,
    /// The state of the topic's worst partition.
    state: State,
    unhealthy_partitions: usize,
    /// The sum of the sizes of each partition's largest replica, if all of them are known.
    bytes: Option<i64>,
    /// The bytes in the remote tier, or `None` unless the topic is tiered.
    remote_bytes: Option<u64>,
    /// The bytes of a tiered topic that are not uploaded yet.
    pending_bytes: Option<u64>,
    /// The number of offsets between the start and the end of all partitions.
    records: Option<i64>,
    end_offset_sum: Option<i64>,
}

impl<'a> Summary<'a> {
    fn of(topic: &'a TopicInfo, replication: &[Replication], disks: &DiskUsage) -> Self {
        let states = || {
            let partitions = topic.partitions.iter().zip(replication);
            partitions.map(|(partition, replication)| State::of(partition, replication))
        };
        let total = |bytes: fn(&TierUsage) -> Option<u64>| {
            disks.tiers.of_topic(&topic.name).map(bytes).reduce(|sum, size| Some(sum? + size?))?
        };
        Self {
            name: &topic.name,
            id: topic.id.to_string(),
            internal: topic.internal,
            partitions: topic.partitions.len(),
            replication_factor: replication
                .iter()
                .map(|partition| partition.replicas)
                .min()
                .unwrap_or(0),
            state: states().max().unwrap_or(State::Offline),
            unhealthy_partitions: states().filter(|state| *state != State::Healthy).count(),
            bytes: (0..topic.partitions.len() as i32)
                .map(|number| disks.partitions.get(&topic.name, number).copied())
                .sum(),
            remote_bytes: total(|usage| usage.remote_bytes),
            pending_bytes: total(|usage| usage.pending_bytes),
            records: None,
            end_offset_sum: None,
        }
    }

    fn topic_partitions(&self) -> impl Iterator<Item = (&'a str, i32)> + use<'a> {
        let name = self.name;
        (0..).take(self.partitions).map(move |number| (name, number))
    }

    /// Sums up the records and end offsets. Totals stay unknown unless every partition has
    /// responded.
    fn set_totals(&mut self, bounds: &ByPartition<Bounds>) {
        let all =
            || self.topic_partitions().map(|(topic, number)| bounds.get(topic, number).copied());
        let records = all().map(|partition_bounds| partition_bounds?.len()).sum();
        let ends = all().map(|partition_bounds| partition_bounds?.end).sum();
        (self.records, self.end_offset_sum) = (records, ends);
    }
}

/// Whether the caller may see replica sizes and reassignments, which needs Describe on the cluster.
fn may_see_replicas(call: &Call<'_>) -> bool {
    call.permissions.allows(Operation::Describe, Resource::CLUSTER)
}

/// The replicas' disk usage, which is empty if the caller may not see it.
async fn visible_disk_usage(call: &Call<'_>, session: &Session) -> Arc<DiskUsage> {
    if may_see_replicas(call) { session.disks().await } else { Arc::default() }
}

/// Serves one page of the topics that match the search and that the caller may see.
pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "internal", "sort", "skip", "limit"])?;
    let matches = params.search();
    let internal = params.flag("internal")?;
    let sort = params.choice("sort", &["name", "partitions", "bytes", "state"])?;
    let session = call.session().await?;
    // *Moves* are the partition reassignments in progress.
    let listed = match may_see_replicas(call) {
        true => session.topics_and_moves().await?,
        false => Arc::new((Arc::unwrap_or_clone(session.topics().await?), Moves::default())),
    };
    let (snapshot, moves) = &*listed;
    let disks = visible_disk_usage(call, &session).await;
    let mut all = Vec::new();
    for topic in snapshot.topics.values() {
        if (internal || !topic.internal)
            && matches(&topic.name)
            && call.permissions.can_see_topic(&topic.name)
        {
            all.push(Summary::of(topic, &moves.replication(topic), &disks));
        }
    }
    match sort {
        "partitions" => all.sort_dyn_by_key(|topic| Reverse(topic.partitions)),
        "bytes" => all.sort_dyn_by_key(|topic| Reverse(topic.bytes)),
        "state" => all.sort_dyn_by_key(|topic| Reverse(topic.state)),
        _ => {}
    }
    let mut page = params.page(all)?;
    let topic_partitions = page.items.iter().flat_map(Summary::topic_partitions).collect();
    let bounds = fan_out::bounds(&session.cluster, snapshot, topic_partitions).await;
    page.items.iter_mut().for_each(|topic| topic.set_totals(&bounds));
    to_json(&json!({ "topics": page }))
}

/// The metadata of a topic that the caller may describe.
pub(super) async fn find(
    call: &Call<'_>,
    name: &str,
) -> Result<(Arc<Session>, Snapshot, Arc<TopicInfo>), Error> {
    purlin_base::types::TopicName::new(name).map_err(|error| Error::NotFound(error.to_string()))?;
    call.permissions.require(Operation::Describe, Resource::topic(name), "describe this topic")?;
    let session = call.session().await?;
    let topic = session.cluster.require_topic(name).await?;
    let snapshot = session.cluster.snapshot();
    Ok((session, snapshot, topic))
}

/// Serves a topic's summary, one page of its partitions, and the transactions that have held its
/// records back for longer than usual.
pub(super) async fn show(call: &Call<'_>, name: &str) -> Result<String, Error> {
    let params = call.params(&["unhealthy", "skip", "limit"])?;
    let only_unhealthy = params.flag("unhealthy")?;
    let (session, snapshot, topic) = find(call, name).await?;
    let disks = visible_disk_usage(call, &session).await;
    let moves = match may_see_replicas(call) {
        true => session.admin.replicas().moves_for(&topic).await,
        false => Moves::default(),
    };
    let replication = moves.replication(&topic);
    let mut summary = Summary::of(&topic, &replication, &disks);
    let wanted = summary.topic_partitions().collect();
    let (bounds, holds) = tokio::join!(
        fan_out::bounds(&session.cluster, &snapshot, wanted),
        session.admin.holds().within(&call.permissions).in_topic(name),
    );
    summary.set_totals(&bounds);
    let mut all: Vec<(i32, &PartitionInfo)> = (0..).zip(&topic.partitions).collect();
    let state = |number: i32, partition: &PartitionInfo| {
        State::of(partition, &replication[number as usize])
    };
    all.retain(|&(number, partition)| {
        !only_unhealthy || state(number, partition) != State::Healthy
    });
    let partitions = params.page(all)?.map(|(number, partition)| {
        let bounds = bounds.get(name, number).copied().unwrap_or_default();
        let tiers = disks.tiers.get(name, number).copied().unwrap_or_default();
        json!({
            "partition": number,
            "state": state(number, partition),
            "leader": partition.leader,
            "leader_epoch": partition.leader_epoch.0,
            "replicas": partition.replicas,
            "isr": partition.isr,
            "offline": partition.offline,
            "start_offset": bounds.start,
            "end_offset": bounds.end,
            "bytes": disks.partitions.get(name, number),
            "local_start_offset": tiers.local_start_offset,
            "remote_end_offset": tiers.remote_end_offset,
            "remote_bytes": tiers.remote_bytes,
            "pending_bytes": tiers.pending_bytes,
        })
    });
    let holds = Vec::from_iter(holds.lasting().take(PAGE_ROWS_MAX));
    to_json(&json!({ "topic": summary, "partitions": partitions, "holds": holds }))
}

/// Reports what deleting the topic would destroy. If the request names a `config`, reports what
/// changing that config would destroy instead.
pub(super) async fn risk(call: &Call<'_>, name: &str) -> Result<String, Error> {
    let params = call.params(&["config", "value"])?;
    let (session, ..) = find(call, name).await?;
    let assessor = Assessor {
        admin: &session.admin,
        may_read: call.permissions.allows(Operation::Read, Resource::topic(name)),
        may_describe_cluster: call
            .permissions
            .allows(Operation::DescribeConfigs, Resource::CLUSTER),
    };
    let Some(config) = params.text("config") else {
        return to_json(&assessor.topic_deletion(name).await);
    };
    let what = "describe this topic's configs";
    call.permissions.require(Operation::DescribeConfigs, Resource::topic(name), what)?;
    let change = [config_change(config, params.text("value"))?];
    to_json(&assessor.config_change(&admin::Resource::Topic(name.to_owned()), &change).await?)
}

/// Parses a change of a config. A value may have units, as on the command line, and `None` restores
/// the default.
pub(super) fn config_change(key: &str, value: Option<&str>) -> Result<ConfigChange, Error> {
    let Some(value) = value else { return Ok(ConfigChange::Delete(key.to_owned())) };
    let invalid = |why| Error::BadRequest(format!("{key} cannot be '{value}': {why}"));
    Ok(ConfigChange::Set(key.to_owned(), units::plain_value(key, value).map_err(invalid)?))
}
