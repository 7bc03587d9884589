//! `purlin topic describe`: shows a topic's partitions, replicas, offsets, sizes and configs.

use purlin_admin_api::tier_usage::TierUsage;
use purlin_base::types::NodeId;
use purlin_client_core::Admin;
use purlin_client_core::admin::{ConfigEntry, Resource};
use purlin_client_core::cluster::{Cluster, PartitionInfo, TopicInfo};
use purlin_client_core::holds::Hold;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Flags of `topic describe`.
#[derive(Debug, clap::Args)]
pub(crate) struct DescribeArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Show settings that have their default too, with what they do
    #[arg(short = 'a', long)]
    all: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Serialize)]
struct Description {
    topic: String,
    id: Option<String>,
    internal: bool,
    partitions: Vec<PartitionRow>,
    /// The open transactions that have held records back for longer than usual.
    holds: Vec<Hold>,
    configs: Vec<ConfigRow>,
}

#[derive(Serialize)]
struct PartitionRow {
    partition: usize,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    /// The eligible leader replicas: those outside the ISR that may still become leader.
    elr: Vec<i32>,
    offline: Vec<i32>,
    /// The replicas that an ongoing reassignment adds.
    adding: Vec<i32>,
    /// The replicas that an ongoing reassignment removes.
    removing: Vec<i32>,
    /// Whether the partition is pinned, which means that rebalances do not move its replicas.
    pinned: bool,
    /// Whether the pin is soft, so that replicas are still moved off a dead node or a full disk.
    soft_pin: bool,
    log_start_offset: Option<i64>,
    log_end_offset: Option<i64>,
    /// The partition's size on the leader's disk.
    bytes: Option<i64>,
    /// The partition's offsets and sizes in tiered storage, if a broker reports any.
    #[serde(flatten)]
    tiers: Option<TierUsage>,
}

#[derive(Serialize)]
struct ConfigRow {
    key: String,
    value: Option<String>,
    /// Where the value comes from, such as `topic` or `default`.
    source: &'static str,
    read_only: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    documentation: Option<String>,
}

pub(super) async fn run(args: DescribeArgs) -> Result<(), Failure> {
    let cluster = args.cluster.connect.cluster().await?;
    let admin = Admin::new(cluster.clone());
    let mut descriptions = Vec::new();
    for name in &args.topics {
        let topic = cluster.require_topic(name).await?;
        let configs = match args.all {
            true => super::all_configs(&admin, name).await?,
            false => admin.describe_configs(&Resource::Topic(name.clone()), false).await?,
        };
        let is_shown = |entry: &ConfigEntry| args.all || entry.source == "topic";
        let configs = configs.into_iter().filter(is_shown).map(config_row).collect();
        let holds = admin.holds().in_topic(name).await;
        descriptions.push(Description {
            topic: name.clone(),
            id: (!topic.id.is_zero()).then(|| topic.id.to_string()),
            internal: topic.internal,
            partitions: partition_rows(&cluster, &admin, &topic).await?,
            holds: holds.lasting().cloned().collect(),
            configs,
        });
    }
    args.cluster.output.each(&descriptions, |description| describe_as_text(description, args.all))
}

fn config_row(entry: ConfigEntry) -> ConfigRow {
    ConfigRow {
        key: entry.name,
        value: entry.value,
        source: entry.source,
        read_only: entry.read_only,
        documentation: entry.documentation,
    }
}

async fn partition_rows(
    cluster: &Arc<Cluster>,
    admin: &Admin,
    topic: &TopicInfo,
) -> Result<Vec<PartitionRow>, Failure> {
    let offsets = admin.known_offsets(&topic.name).await?;
    let mut sizes: BTreeMap<(i32, i32), i64> = BTreeMap::new();
    let mut tiers: BTreeMap<i32, TierUsage> = BTreeMap::new();
    for node in cluster.snapshot().brokers.keys() {
        // Sizes are optional, so a broker that does not report them only leaves its cells empty.
        for (partition, bytes, usage) in
            admin.replicas().topic_usage(*node, topic).await.unwrap_or_default()
        {
            *sizes.entry((partition, node.0)).or_default() += bytes;
            if let Some(usage) = usage {
                tiers.entry(partition).or_default().merge(usage);
            }
        }
    }
    // A broker that does not support these requests leaves their columns empty.
    let states = admin.partitions(&topic.name).await.unwrap_or_default();
    let moving = admin.moving().await.unwrap_or_default();
    let soft_pins = admin.rebalancer().soft_pins(&topic.name).await.unwrap_or_default();
    let pins = admin.rebalancer().pins(&topic.name).await.unwrap_or_default();
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let row = |(number, partition): (usize, &PartitionInfo)| {
        let index = number as i32;
        let leader = partition.leader.map(|leader| leader.0);
        let range = offsets.get(&index);
        let state = states.iter().find(|state| state.partition == index);
        let reassignment = moving.get(&(topic.name.clone(), index));
        PartitionRow {
            partition: number,
            leader,
            leader_epoch: partition.leader_epoch.0,
            replicas: ids(&partition.replicas),
            isr: ids(&partition.isr),
            elr: state.map_or_else(Vec::new, |state| ids(&state.elr)),
            offline: ids(&partition.offline),
            adding: reassignment.map_or_else(Vec::new, |reassignment| ids(&reassignment.adding)),
            removing: reassignment
                .map_or_else(Vec::new, |reassignment| ids(&reassignment.removing)),
            pinned: pins.binary_search(&index).is_ok(),
            soft_pin: soft_pins.binary_search(&index).is_ok(),
            log_start_offset: range.map(|(start, _)| start.0),
            log_end_offset: range.map(|(_, end)| end.0),
            bytes: leader.and_then(|leader| sizes.get(&(index, leader)).copied()),
            tiers: tiers.get(&index).copied(),
        }
    };
    Ok(topic.partitions.iter().enumerate().map(row).collect())
}

/// Tests whether a partition has a value in an optional column.
type HasValue = fn(&PartitionRow) -> bool;

fn describe_as_text(description: &Description, all: bool) -> Result<String, Failure> {
    let id = description.id.as_deref().unwrap_or("-");
    let internal = if description.internal { ", internal" } else { "" };
    let mut text = format!("topic {} (id {id}{internal})\n\n", description.topic);
    let mut columns = vec!["partition", "leader", "leader_epoch", "replicas", "isr"];
    // These columns are usually empty, so they are shown only if a partition has a value.
    let optional_columns: [(&str, HasValue); 6] = [
        ("elr", |row| !row.elr.is_empty()),
        ("offline", |row| !row.offline.is_empty()),
        ("adding", |row| !row.adding.is_empty()),
        ("removing", |row| !row.removing.is_empty()),
        ("pinned", |row| row.pinned),
        ("soft_pin", |row| row.soft_pin),
    ];
    for (column, has_value) in optional_columns {
        if description.partitions.iter().any(has_value) {
            columns.push(column);
        }
    }
    columns.extend(["log_start_offset", "log_end_offset", "bytes"]);
    text.push_str(&table(&columns, &description.partitions)?);
    if description.partitions.iter().any(|row| row.tiers.is_some()) {
        let columns = [
            "partition",
            "local_start_offset",
            "remote_end_offset",
            "remote_bytes",
            "pending_bytes",
        ];
        text.push_str("\ntiered storage (BYTES above is the local size)\n");
        text.push_str(&table(&columns, &description.partitions)?);
    }
    if let Some(first) = description.holds.first() {
        let columns = [
            "partition",
            "first_offset",
            "held_offsets",
            "transactional_id",
            "producer_id",
            "owner",
            "age",
        ];
        text.push_str("\nopen transactions that hold records back from read_committed consumers\n");
        text.push_str(&table(&columns, &description.holds)?);
        text.extend(first.command().map(|command| format!("try: {command}\n")));
    }
    if !description.configs.is_empty() {
        text.push('\n');
        let columns: &[&str] =
            if all { &["key", "value", "source", "documentation"] } else { &["key", "value"] };
        text.push_str(&table(columns, &description.configs)?);
    }
    Ok(text)
}
