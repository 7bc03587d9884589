//! Merging a cluster's catalog with its heads, which are written independently. A head counts unless
//! the catalog says that it is void, so records never depend on the catalog being current.

use super::Tier;
use super::catalog::Catalog;
use crate::backup::cut::THROTTLE_KEYS;
use crate::backup::format::{Partition, Snapshot, Topic};
use crate::backup::plan::{TIERED_CONFIG, has_flag, listed};
use crate::backup::session::concurrently;
use crate::backup::{Error, Meter, TopicFilter};
use crate::limits::backup::{LIVE_READ_ATTEMPTS, MANIFEST_BYTES_MAX};
use crate::remote::format::{head_id, unseal};
use crate::remote::{self, Home, Unfinished, heads};
use crate::types::restore::RESTORE_CONFIG;
use crate::types::tier::{Head, TopicFacts};
use crate::types::{ClusterId, Offset, PartitionIndex, TimestampMs, TopicId};
use futures::TryStreamExt as _;
use std::collections::{BTreeMap, BTreeSet};

/// Not restored: the source's consent to delete its ancestor's objects does not cover its own.
const DELETE_ATTACHED: &str = "purlin.remote.delete.attached";

pub(super) type Key = (TopicId, PartitionIndex);

/// One partition in the bucket.
#[derive(Debug)]
pub(super) struct Uploaded {
    pub(super) head: Head,
    pub(super) unfinished: Vec<Unfinished>,
}

/// What the bucket has of one cluster's selected topics.
#[derive(Debug)]
pub(super) struct Contents<'a> {
    pub(super) url: &'a str,
    pub(super) cluster: ClusterId,
    pub(super) catalog: Option<Catalog>,
    pub(super) partitions: BTreeMap<Key, Uploaded>,
    /// Of the catalog or any head.
    pub(super) last_write: TimestampMs,
    topics: BTreeMap<TopicId, TopicFacts>,
}

fn is_void(catalog: &Catalog, (topic, index): Key, head: &Head) -> bool {
    let id = topic.to_string();
    let retired = catalog.topics.get(&id).and_then(|topic| topic.retired.get(&index.0));
    catalog.deleted.contains(&id) || retired >= Some(&head.pointer.manifest.generation)
}

/// The latest description of the latest topic of each name.
fn topics(catalog: Option<&Catalog>, heads: &BTreeMap<Key, Head>) -> BTreeMap<TopicId, TopicFacts> {
    let mut known = BTreeMap::new();
    if let Some(Catalog { topics, taken_ms, .. }) = catalog {
        for (id, topic) in topics {
            known.extend(TopicId::parse(id).map(|id| (id, (*taken_ms, topic.facts.clone()))));
        }
    }
    for ((id, _), Head { written, topic, .. }) in heads {
        let (time, facts) = known.entry(*id).or_insert_with(|| (*written, topic.clone()));
        let partitions = facts.partitions.max(topic.partitions);
        if *written > *time || !has_flag(&facts.configs, TIERED_CONFIG) {
            (*time, *facts) = (*written, topic.clone());
        }
        facts.partitions = partitions;
    }
    let mut all: Vec<_> = known.into_iter().map(|(id, (_, facts))| (id, facts)).collect();
    all.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name).then(b.created.cmp(&a.created)));
    all.dedup_by(|(_, a), (_, b)| a.name == b.name);
    all.into_iter().collect()
}

/// Follows a live source to its newer heads. `None` if it deletes the partition meanwhile.
async fn uploaded(
    tier: &Tier,
    (topic, index): Key,
    mut head: Head,
) -> Result<Option<Uploaded>, remote::Error> {
    for _ in 0..LIVE_READ_ATTEMPTS {
        let missing = match heads::unfinished(&tier.bucket, topic, index, &head).await {
            Err(error @ remote::Error::Missing(_)) => error,
            found => return found.map(|unfinished| Some(Uploaded { head, unfinished })),
        };
        let directory = Home::new(head.pointer.cluster, topic).heads(index);
        let names: Vec<String> =
            tier.bucket.list(&directory)?.map_ok(|it| it.name).try_collect().await?;
        let Some(name) = names.into_iter().filter(|it| head_id(it).is_some()).max() else {
            return Ok(None);
        };
        let Some((bytes, _)) = tier.bucket.get(&name, MANIFEST_BYTES_MAX).await? else { continue };
        let newest: Head = unseal(&bytes).ok_or(remote::Error::Corrupt(name))?;
        if newest.pointer == head.pointer {
            return Err(missing);
        }
        head = newest;
    }
    Err(remote::Error::Unavailable(format!("{}-{index} keeps changing", head.topic.name)))
}

impl<'a> Contents<'a> {
    pub(super) async fn read(
        tier: &'a Tier,
        cluster: ClusterId,
        filter: &TopicFilter,
        meter: &Meter<'_>,
    ) -> Result<Self, Error> {
        let skipped = |name: &str| meter.warn(format!("{name} is corrupt, and was skipped"));
        let catalog = Catalog::newest(&tier.bucket, cluster, skipped).await?;
        let mut heads = heads::all(&tier.bucket, cluster).await.map_err(|it| tier.failed(it))?;
        let times = heads.values().map(|it| it.written).chain(catalog.iter().map(|it| it.taken_ms));
        let Some(last_write) = times.max() else {
            let cause = format!("cluster {cluster} has uploaded nothing to {}", tier.url);
            return Err(Error::refused(cause, "the URL of another cluster, or a backup"));
        };
        heads.retain(|key, head| catalog.as_ref().is_none_or(|it| !is_void(it, *key, head)));
        let mut topics = topics(catalog.as_ref(), &heads);
        topics.retain(|_, topic| filter.includes(&topic.name));
        heads.retain(|(topic, _), _| topics.contains_key(topic));
        let reads = heads.into_iter().map(|(key, head)| async move {
            uploaded(tier, key, head).await.map(|found| found.map(|it| (key, it)))
        });
        let found = concurrently(reads).await.map_err(|it| tier.failed(it))?;
        let partitions = found.into_iter().flatten().collect();
        Ok(Self { url: &tier.url, cluster, catalog, partitions, last_write, topics })
    }

    /// A snapshot without chunks, whose groups are ahead of no partition.
    pub(super) fn snapshot(&self, meter: &Meter<'_>) -> Result<Snapshot, Error> {
        let is_marked = |it: &&TopicFacts| it.configs.get(RESTORE_CONFIG) > Some(&String::new());
        let marked: Vec<&str> =
            self.topics.values().filter(is_marked).map(|it| &*it.name).collect();
        if !marked.is_empty() {
            meter.warn(format!(
                "the source was still restoring these topics, so they may be incomplete: {}",
                listed(&marked)
            ));
        }
        let Catalog { configs, groups, share_groups, access, schemas, .. } =
            self.catalog.clone().unwrap_or_default();
        let mut snapshot = Snapshot {
            cluster: self.cluster.to_string(),
            taken_ms: self.last_write,
            topics: self.topics.iter().map(|(id, facts)| self.topic(*id, facts)).collect(),
            configs,
            groups,
            share_groups,
            access,
            schemas,
            ..Default::default()
        };
        snapshot.topics.sort_by(|a, b| a.name.cmp(&b.name));
        self.drop_offsets_of_namesakes(&mut snapshot);
        snapshot.fit_groups();
        snapshot.check(self.url.as_ref())?;
        Ok(snapshot)
    }

    /// The catalog's offsets would skip records of a topic that was created again after it.
    fn drop_offsets_of_namesakes(&self, snapshot: &mut Snapshot) {
        let listed = self.catalog.iter().flat_map(|catalog| &catalog.topics);
        let is_kept = |id: &str| TopicId::parse(id).is_some_and(|id| self.topics.contains_key(&id));
        let kept: BTreeSet<&String> =
            listed.filter(|(id, _)| is_kept(id)).map(|(_, topic)| &topic.facts.name).collect();
        for group in &mut snapshot.groups {
            group.offsets.retain(|it| kept.contains(&it.topic));
        }
        for group in &mut snapshot.share_groups {
            group.partitions.retain(|it| kept.contains(&it.topic));
        }
    }

    fn topic(&self, id: TopicId, facts: &TopicFacts) -> Topic {
        let mut configs = facts.configs.clone();
        for key in THROTTLE_KEYS.into_iter().chain([RESTORE_CONFIG, DELETE_ATTACHED]) {
            configs.remove(key);
        }
        let partition = |index| {
            let head = self.partitions.get(&(id, PartitionIndex(index))).map(|it| &it.head);
            let end = head.map_or(Offset::ZERO, |it| it.pointer.end);
            Partition::new(head.map_or(end, |it| it.start.min(end)), end, self.last_write)
        };
        let expires = configs.get("cleanup.policy").is_none_or(|it| it.contains("delete"));
        let retention_ms = configs.get("retention.ms").and_then(|it| it.trim().parse().ok());
        Topic {
            name: facts.name.clone(),
            id,
            replication_factor: facts.replication_factor,
            configs,
            retention_ms: retention_ms.filter(|_| expires).unwrap_or(-1),
            delete_retention_ms: 0,
            partitions: (0..facts.partitions).map(partition).collect(),
        }
    }
}
