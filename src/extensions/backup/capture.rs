//! The first step of a backup: decides what its snapshot holds, by reading the source cluster's
//! metadata, then its group offsets, then its end offsets. The records are copied later.
//!
//! The order is the guarantee: a group commits only offsets that it has read, so every saved group
//! offset lies within the saved records.

use super::format::{Partition, Snapshot, Topic};
use super::identity::saved_id;
use super::inventory::{INVENTORY, Kind};
use super::key_bytes::{self, KeyBytes};
use super::transactions::TRANSACTIONS_TOPIC;
use super::{Error, Session, TopicFilter, kept};
use crate::limits::{REDRIVE_PAUSE, REDRIVE_WAIT};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::TimestampMs;
use purlin_base::types::restore::{RESTORE_CONFIG, may_be_same_topic};
use purlin_client_core::bulk::{Bound, Configs, Described, Offsets, Resource, offset_of};
use purlin_client_core::cluster::TopicInfo;
use purlin_settings::Setting;
use purlin_settings::topic::names;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// The most times that a backup lists the topics while new ones keep appearing.
const CAPTURE_ATTEMPTS: u32 = 3;

/// The throttle configs. They are not saved, because they name brokers or moves of the source.
pub(super) const THROTTLE_KEYS: [&str; 3] = [
    names::FOLLOWER_REPLICATION_THROTTLED_REPLICAS,
    names::LEADER_REPLICATION_THROTTLED_REPLICAS,
    names::MOVE_THROTTLES,
];

/// The configs that are saved with a topic, and its effective retention times.
struct TopicConfigs {
    /// The configs that are saved: those set on the topic, and inherited ones that protect records.
    own: Configs,
    retention_ms: i64,
    delete_retention_ms: i64,
}

impl From<Described> for TopicConfigs {
    fn from(Described { mut own, of_broker, effective }: Described) -> Self {
        own.retain(|key, value| {
            !THROTTLE_KEYS.contains(&key.as_str()) && (key != RESTORE_CONFIG || !value.is_empty())
        });
        // Values that the topic inherits from the broker are saved too if they protect records,
        // because a target with other defaults would delete restored records.
        let is_saved =
            |key: &str| purlin_settings::topic(key).is_some_and(Setting::protects_records);
        own.extend(of_broker.into_iter().filter(|(key, _)| is_saved(key)));
        let number = |key: &str| effective.get(key).and_then(|text| text.trim().parse().ok());
        let expires =
            effective.get(names::CLEANUP_POLICY).is_some_and(|text| text.contains("delete"));
        Self {
            own,
            retention_ms: number(names::RETENTION_MS).filter(|_| expires).unwrap_or(-1),
            delete_retention_ms: number(names::DELETE_RETENTION_MS).unwrap_or(0),
        }
    }
}

/// Captures the metadata and offsets of a snapshot, which has no number, id or records yet.
pub(super) async fn capture(
    session: &Session<'_>,
    filter: &TopicFilter,
) -> Result<Snapshot, Error> {
    let mut attempts = 1;
    loop {
        let (snapshot, has_all_partitions) = capture_between_redrives(session, filter).await?;
        if has_all_partitions {
            return Ok(snapshot);
        }
        // Topics were created meanwhile, or the broker that listed them was behind.
        if attempts == CAPTURE_ATTEMPTS {
            session.meter.warn("partitions created during the backup were not saved".to_owned());
            return Ok(snapshot);
        }
        attempts += 1;
    }
}

/// Captures a snapshot while no redrive runs, waiting up to `REDRIVE_WAIT` for that. A redrive
/// returns a share group's dead letters to it for another delivery. The groups' positions,
/// including the redrive's own, are read before the end offsets. If a redrive sent a batch between
/// those reads, the backup would have the batch but not the position after it, and a redrive after
/// a restore would send it again. Also returns whether the snapshot has every partition that exists
/// afterwards.
async fn capture_between_redrives(
    session: &Session<'_>,
    filter: &TopicFilter,
) -> Result<(Snapshot, bool), Error> {
    let deadline = Instant::now() + REDRIVE_WAIT;
    let mut latest = session.redrives().await?;
    let mut running = async |snapshot: &Snapshot| {
        let earlier = std::mem::replace(&mut latest, session.redrives().await?);
        Ok::<_, Error>(latest.running_since(&earlier, snapshot).map(str::to_owned))
    };
    loop {
        let captured = try_capture(session, filter).await?;
        let Some(group) = running(&captured.0).await? else { return Ok(captured) };
        if Instant::now() >= deadline {
            session.meter.warn(format!(
                "group {group:?} is still being redriven, and would repeat some jobs after a \
                 restore; take another backup when it has ended"
            ));
            return Ok(captured);
        }
        while Instant::now() < deadline {
            tokio::time::sleep(REDRIVE_PAUSE).await;
            if running(&captured.0).await?.is_none() {
                break;
            }
        }
    }
}

fn is_wanted(topic: &TopicInfo, filter: &TopicFilter) -> bool {
    !topic.internal && filter.includes(&topic.name)
}

/// Captures a snapshot once. Also returns whether it has every partition that exists afterwards.
async fn try_capture(
    session: &Session<'_>,
    filter: &TopicFilter,
) -> Result<(Snapshot, bool), Error> {
    let taken_ms = SystemClock.now();
    let listed = session.retrying(Some(&[]), async || session.all_topics().await).await?;
    let infos: Vec<_> =
        listed.topics.into_values().filter(|topic| is_wanted(topic, filter)).collect();
    let names: Vec<&str> = infos.iter().map(|topic| topic.name.as_str()).collect();
    let mut topic_configs =
        session.describe(Resource::Topic, &names, None, TopicConfigs::from).await?;
    let restoring = topic_configs
        .iter_mut()
        .filter_map(|(name, configs)| configs.own.remove(RESTORE_CONFIG).map(|_| name.clone()));
    let restoring = Vec::from_iter(restoring);
    // The backup is refused only if all its topics are being restored, so that one tenant's restore
    // does not prevent the backup of the others.
    if let Some(name) = restoring.first().filter(|_| restoring.len() == topic_configs.len()) {
        return Err(Error::refused(
            format!("topic '{name}' is being restored"),
            "finish the restore or delete the topic, then run this command again",
        ));
    }
    for name in restoring {
        session.meter.warn(format!("topic '{name}' is being restored, so it may be incomplete"));
    }
    let mut snapshot = Snapshot { taken_ms, ..Default::default() };
    let mut listed = Vec::new();
    for kind in INVENTORY {
        match kind {
            Kind::Settings => {
                snapshot.configs = session.resource_configs().await?;
                let broker = key_bytes::broker_configs(session).await?;
                // `kept` names the cluster configs that an upgrade has stored, and no user has set.
                // `key_bytes` says how Confluent's HTTP routes encode record keys.
                snapshot.kept = kept::listed(&broker);
                snapshot.key_bytes = KeyBytes::in_force(&broker);
            }
            Kind::Groups => {
                listed = session.list_groups().await?;
                snapshot.groups = session.read_groups(&listed).await?;
            }
            Kind::Queues => snapshot.share_groups = session.read_share_groups(&listed).await?,
            // The end offsets are read below, after the positions of all groups.
            Kind::Topics => {}
            // No offset depends on these, so the `take` module reads them after the end offsets.
            Kind::Memberships | Kind::Rights | Kind::Quotas | Kind::Schemas => {}
        }
    }
    let read = async || read_bounds(session, filter, &infos, &topic_configs, taken_ms).await;
    let TopicOffsets { topics, atomic, has_all_partitions } = session.retrying(None, read).await?;
    (snapshot.topics, snapshot.atomic) = (topics, atomic);
    snapshot.clamp_group_offsets();
    // This adds the configs that Purlin keeps for itself, such as a topic's lineage. They are
    // missing so far, because DescribeConfigs returns them only by name.
    session.save_lineage(&mut snapshot.topics, taken_ms).await?;
    Ok((snapshot, has_all_partitions))
}

/// The result of reading the start and end offsets of all topics.
struct TopicOffsets {
    /// The listed topics that still exist, with their offsets.
    topics: Vec<Topic>,
    /// Whether the end offsets include each committed transaction in all of its partitions or in
    /// none.
    atomic: bool,
    /// Whether `topics` has every selected partition that existed after the offsets were read.
    has_all_partitions: bool,
}

/// Reads the start and end offsets of the listed topics that still exist.
async fn read_bounds(
    session: &Session<'_>,
    filter: &TopicFilter,
    infos: &[Arc<TopicInfo>],
    configs: &BTreeMap<String, TopicConfigs>,
    now: TimestampMs,
) -> Result<TopicOffsets, purlin_client_core::Error> {
    let exists = |info: &&Arc<TopicInfo>| {
        session
            .cluster
            .topic(&info.name)
            .is_some_and(|current| may_be_same_topic(current.id, info.id))
    };
    let infos: Vec<&Arc<TopicInfo>> = infos.iter().filter(exists).collect();
    let partitions: Vec<(&str, i32)> = infos
        .iter()
        .flat_map(|info| (0..).take(info.partitions.len()).map(|index| (&*info.name, index)))
        .collect();
    let starts = session.offsets(partitions.iter().copied(), Bound::Start).await?;
    let read = async || session.offsets(partitions.iter().copied(), Bound::HighWatermark).await;
    let (ends, read_between_commits) = session.read_between_commits(read).await?;
    // The topics are listed again to drop those whose id has changed. Configs and offsets were read
    // by name, so they may be those of a recreated topic.
    let current = session.all_topics().await?.topics;
    let mut topics = Vec::new();
    for info in infos.into_iter().filter(exists) {
        if let Some(configs) = configs.get(&info.name) {
            topics.push(build_topic_entry(info, configs, (&starts, &ends), now)?);
        }
    }
    let saved: BTreeMap<_, _> =
        topics.iter().map(|topic| (topic.id, topic.partitions.len())).collect_tree();
    let has_all_partitions = current.values().all(|topic| {
        !is_wanted(topic, filter) || saved.get(&saved_id(topic)) == Some(&topic.partitions.len())
    });
    // If a partition is not saved, a transaction may have written to it, unless the cluster has
    // never had transactions.
    let atomic =
        read_between_commits && (has_all_partitions || !current.contains_key(TRANSACTIONS_TOPIC));
    Ok(TopicOffsets { topics, atomic, has_all_partitions })
}

/// Builds a topic's entry of the snapshot, without records.
fn build_topic_entry(
    info: &TopicInfo,
    configs: &TopicConfigs,
    (starts, ends): (&Offsets, &Offsets),
    now: TimestampMs,
) -> Result<Topic, purlin_client_core::Error> {
    let partitions = (0..).take(info.partitions.len()).map(|index| {
        let end = offset_of(ends, &info.name, index)?;
        Ok(Partition::new(offset_of(starts, &info.name, index)?.min(end), end, now))
    });
    // The smallest replica count is the replication factor, because a partition that is being
    // reassigned has extra replicas.
    let replicas = info.partitions.iter().map(|partition| partition.replicas.len()).min();
    Ok(Topic {
        name: info.name.clone(),
        id: saved_id(info),
        replication_factor: i16::try_from(replicas.unwrap_or(1)).unwrap_or(i16::MAX),
        configs: configs.own.clone(),
        retention_ms: configs.retention_ms,
        delete_retention_ms: configs.delete_retention_ms,
        content_hash: None,
        partitions: partitions.collect::<Result<_, purlin_client_core::Error>>()?,
    })
}
