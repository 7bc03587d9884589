//! Reads what a restore from tiered storage can take from the bucket.
//!
//! The *catalog* describes the cluster's topics, configs and groups, and has its *restore point*:
//! the offsets of all groups and saved partitions as of one moment. A *head* is an object that
//! names one partition's *manifest*, the list of its uploaded objects.
//!
//! The catalog and the heads are written independently. A head is used unless the catalog says that
//! its topic was deleted or its tiering turned off. So records never depend on the catalog being
//! current.

use super::Tier;
use super::bucket_history::BucketHistory;
use super::catalog::Catalog;
use super::extent::{Extent, PointDeviation, Source};
use super::live::LiveOffsets;
use super::point::Point;
use super::time_restore::TimeRestore;
use crate::capture::THROTTLE_KEYS;
use crate::format::{Partition, Snapshot, Topic};
use crate::key_bytes::KeyBytes;
use crate::limits::LIVE_READ_ATTEMPTS;
use crate::missing::Missing;
use crate::plan::has_flag;
use crate::report::ReplayingGroups;
use crate::{Error, Meter, RestoreOptions};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::former_ends::ENDS_CONFIG;
use purlin_base::types::idempotency::GROWTH_CONFIG;
use purlin_base::types::point::PIPELINES_TOPIC;
use purlin_base::types::restore::RESTORE_CONFIG;
use purlin_base::types::tier::{Head, TopicFacts};
use purlin_base::types::{ClusterId, PartitionId, PartitionIndex, TimestampMs, TopicId};
use purlin_client_core::bulk::concurrently;
use purlin_remote::{Entry, Home, Manifest, Objects, Store, UnfinishedTransaction, heads};
use purlin_settings::{SingleLayer, topic};
use std::collections::{BTreeMap, BTreeSet};

/// What the operator is told to do if an object that the restore needs is missing or corrupt.
const LOST_OBJECT_ADVICE: &str = "if the source still runs, try again; otherwise bring the object back, \
    or choose the other topics with --topic";

/// One partition in the bucket.
#[derive(Debug)]
pub(super) struct UploadedPartition {
    pub(super) head: Head,
    pub(super) manifest: Manifest,
    /// False if the head is lost, and was made from the newest manifest.
    pub(super) has_head: bool,
}

/// What the bucket has of one cluster's selected topics.
#[derive(Debug)]
pub(super) struct Contents<'a> {
    /// The URL of the bucket.
    pub(super) url: &'a str,
    pub(super) store: &'a Store,
    pub(super) cluster: ClusterId,
    pub(super) catalog: Option<Catalog>,
    pub(super) partitions: BTreeMap<PartitionId, UploadedPartition>,
    pub(super) extents: BTreeMap<PartitionId, Extent>,
    /// The time of the last write to the catalog or to any head.
    pub(super) last_write: TimestampMs,
    /// The name, partition count and configs of each selected topic.
    pub(super) topics: BTreeMap<TopicId, TopicFacts>,
    /// The time of the restore point that the extents are based on.
    pub(super) point_ms: Option<TimestampMs>,
    /// The records that a restore to an earlier time (`--at`) needs, and that the bucket lacks.
    pub(super) missing: Vec<Missing>,
    /// For each partition whose objects are not all there, its topic and a description.
    pub(super) lost_objects: Vec<(TopicId, String)>,
}

/// Whether the catalog says that the head's topic was deleted, or its tiering turned off.
fn is_obsolete(catalog: &Catalog, partition_id: PartitionId, head: &Head) -> bool {
    let id = partition_id.topic_id.to_string();
    let retired =
        catalog.topics.get(&id).and_then(|topic| topic.retired.get(&partition_id.partition.0));
    catalog.deleted.contains(&id) || retired >= Some(&head.pointer.manifest.generation)
}

/// Returns `facts` with the partition count of `other`, if that is higher. It then also takes from
/// `other` the configs that list the topic's former partition counts and end offsets.
fn with_max_partitions(mut facts: TopicFacts, other: &TopicFacts) -> TopicFacts {
    if other.partitions > facts.partitions {
        facts.partitions = other.partitions;
        for config in [GROWTH_CONFIG, ENDS_CONFIG] {
            facts
                .configs
                .extend(other.configs.get(config).map(|value| (config.to_owned(), value.clone())));
        }
    }
    facts
}

/// Describes the newest topic of each name, from the catalog or a head, whichever is later. With
/// `earlier`, only topics created by that time count, and an untiered topic gets its configs of
/// that time if it has topic snapshots, which are uploaded copies of its records.
fn topics<'a>(
    catalog: Option<&Catalog>,
    heads: impl Iterator<Item = (&'a PartitionId, &'a Head)>,
    earlier: Option<(TimestampMs, &BucketHistory)>,
) -> BTreeMap<TopicId, TopicFacts> {
    let mut facts_by_id = BTreeMap::new();
    if let Some(Catalog { topics, taken_ms, .. }) = catalog {
        for (id, topic) in topics {
            facts_by_id.extend(TopicId::parse(id).map(|id| (id, (*taken_ms, topic.facts.clone()))));
        }
    }
    for (PartitionId { topic_id: id, .. }, Head { written, topic, .. }) in heads {
        let (time, facts) = facts_by_id.entry(*id).or_insert_with(|| (*written, topic.clone()));
        if *written > *time || !has_flag(&facts.configs, topic::REMOTE_STORAGE_ENABLE) {
            (*time, *facts) = (*written, with_max_partitions(topic.clone(), facts));
        } else {
            *facts = with_max_partitions(facts.clone(), topic);
        }
    }
    if let Some((at, past)) = earlier {
        for (id, _) in past.topics() {
            let states = past.states_from(id, at);
            let Some(facts_at_time) = states.first().and_then(|state| state.topic.facts.as_ref())
            else {
                continue;
            };
            let (_, facts) = facts_by_id.entry(id).or_insert_with(|| (at, facts_at_time.clone()));
            let later = states.iter().filter_map(|state| state.topic.facts.as_ref());
            *facts =
                later.fold(with_max_partitions(facts_at_time.clone(), facts), with_max_partitions);
        }
        facts_by_id.retain(|_, (_, facts)| facts.created <= at);
    }
    let mut newest_first: Vec<_> =
        facts_by_id.into_iter().map(|(id, (_, facts))| (id, facts)).collect();
    newest_first.sort_dyn_by(|(_, a), (_, b)| a.name.cmp(&b.name).then(b.created.cmp(&a.created)));
    newest_first.dedup_by(|(_, a), (_, b)| a.name == b.name);
    newest_first.into_iter().collect_tree()
}

/// Reads the manifest of `head`. If a running source cluster has replaced that manifest, the newer
/// head is used, unless `requires_this_head` is set. A lost manifest is rebuilt. Returns `None` if
/// the source deletes the partition meanwhile.
pub(super) async fn uploaded(
    objects: Objects<'_>,
    mut head: Head,
    requires_this_head: bool,
) -> Result<Option<UploadedPartition>, purlin_remote::Error> {
    for _ in 0..LIVE_READ_ATTEMPTS {
        let lost = match objects.page(&Entry::root(&head.pointer)).await {
            Err(error) if error.is_loss() => error,
            page => {
                return page
                    .map(|manifest| Some(UploadedPartition { head, manifest, has_head: true }));
            }
        };
        match heads::newest(objects.store, objects.home, objects.index).await? {
            None if !requires_this_head => return Ok(None),
            Some(newest) if !requires_this_head && newest.pointer != head.pointer => head = newest,
            _ => {
                let rebuilt = purlin_remote::rebuild(
                    objects,
                    &head.pointer,
                    head.start..head.pointer.end,
                    head.written,
                )
                .await;
                let manifest =
                    rebuilt.map_err(|error| if error.is_loss() { lost } else { error })?;
                return Ok(Some(UploadedPartition { head, manifest, has_head: true }));
            }
        }
    }
    Err(purlin_remote::Error::Unavailable(format!(
        "{}-{} keeps changing",
        head.topic.name, objects.index
    )))
}

impl UploadedPartition {
    /// The transactions whose outcome is known, but whose commit or abort markers are not uploaded.
    /// Each comes with a timestamp for its marker.
    pub(super) fn markers(&self) -> Vec<(UnfinishedTransaction, TimestampMs)> {
        self.manifest
            .unfinished()
            .iter()
            .map(|transaction| (*transaction, self.head.pointer.max_timestamp))
            .collect()
    }

    /// The manifest's entries for the blocks of records between the head's start and end.
    async fn blocks(&self, objects: Objects<'_>) -> Result<Vec<Entry>, purlin_remote::Error> {
        Ok(objects
            .within(self.manifest.entries(), self.head.start..self.head.pointer.end)
            .await?
            .blocks)
    }

    /// Checks that all objects of the partition exist. Returns a description of the problem if not.
    async fn check(&self, objects: Objects<'_>) -> Option<String> {
        let name = format!("{}-{}", self.head.topic.name, objects.index);
        match async { objects.lost(&self.blocks(objects).await?, &BTreeMap::new()).await }.await {
            Ok(lost) => Some(format!(
                "objects of {name} are missing between offsets {} and {}, so its readers will stop there; the first is {}",
                lost.first()?.start,
                lost.last()?.end,
                objects.name(&lost[0])
            )),
            Err(error) => Some(format!("the objects of {name} could not be checked: {error}")),
        }
    }
}

/// Adds a head to `heads` for each partition whose head is lost but which still has a manifest.
/// Returns those partitions.
async fn replace_lost_heads(
    store: &Store,
    cluster: ClusterId,
    catalog: Option<&Catalog>,
    topics: &BTreeMap<TopicId, TopicFacts>,
    heads: &mut BTreeMap<PartitionId, Head>,
) -> Result<BTreeSet<PartitionId>, purlin_remote::Error> {
    let mut lost = BTreeSet::new();
    let Some(catalog) = catalog else { return Ok(lost) };
    for (id, facts) in topics {
        let uploaded =
            catalog.topics.get(&id.to_string()).into_iter().flat_map(|topic| &topic.uploaded);
        for index in uploaded.copied().map(PartitionIndex) {
            if !heads.contains_key(&PartitionId::new(*id, index))
                && let Some(pointer) = purlin_remote::newest_pointer(Objects {
                    store,
                    home: &Home::new(cluster, *id),
                    index,
                })
                .await?
            {
                heads.insert(
                    PartitionId::new(*id, index),
                    Head {
                        pointer,
                        start: pointer.first.0,
                        written: catalog.taken_ms,
                        topic: facts.clone(),
                    },
                );
                lost.insert(PartitionId::new(*id, index));
            }
        }
    }
    Ok(lost)
}

impl<'a> Contents<'a> {
    /// Reads the catalog, heads and manifests of `cluster`, and chooses the extents. `live` has the
    /// offsets of the source if it still runs. `meter` collects progress and warnings.
    pub(super) async fn read(
        tier: &'a Tier,
        cluster: ClusterId,
        options: &RestoreOptions,
        live: Option<&LiveOffsets>,
        meter: &Meter<'_>,
    ) -> Result<Self, Error> {
        let skipped = |name: &str| meter.warn(format!("{name} is corrupt, and was skipped"));
        let catalog = Catalog::newest(tier.store.bucket(), cluster, skipped).await?;
        let mut heads =
            heads::all(&tier.store, cluster).await.map_err(|error| tier.failed(error))?;
        let times = heads
            .values()
            .map(|head| head.written)
            .chain(catalog.iter().map(|catalog| catalog.taken_ms));
        let Some(last_write) = times.max() else {
            let cause = format!("cluster {cluster} has uploaded nothing to {}", tier.url);
            return Err(Error::refused(cause, "the URL of another cluster, or a backup"));
        };
        let store = &tier.store;
        let mut past = BucketHistory::default();
        let mut retired = BTreeMap::new();
        if options.at.is_some() {
            past = BucketHistory::read(tier, cluster, catalog.as_ref(), &options.topics, meter)
                .await?;
            retired = past.last_heads(store, &heads).await.map_err(|error| tier.failed(error))?;
        } else {
            heads.retain(|partition_id, head| {
                catalog.as_ref().is_none_or(|catalog| !is_obsolete(catalog, *partition_id, head))
            });
        }
        let mut topics =
            topics(catalog.as_ref(), heads.iter().chain(&retired), options.at.zip(Some(&past)));
        topics.retain(|_, topic| options.topics.includes(&topic.name));
        heads.retain(|id, _| topics.contains_key(&id.topic_id));
        let lost = &replace_lost_heads(store, cluster, catalog.as_ref(), &topics, &mut heads)
            .await
            .map_err(|error| tier.failed(error))?;
        let reads = heads.into_iter().map(|(partition_id, head)| async move {
            let objects = Objects {
                store,
                home: &Home::new(head.pointer.cluster, partition_id.topic_id),
                index: partition_id.partition,
            };
            let Some(read_result) = uploaded(objects, head, options.at.is_some()).await? else {
                return Ok(None);
            };
            let loss = read_result.check(objects).await;
            Ok(Some((
                partition_id,
                UploadedPartition { has_head: !lost.contains(&partition_id), ..read_result },
                loss,
            )))
        });
        let read_result = concurrently(reads).await.map_err(|error| tier.failed(error))?;
        let mut partitions = BTreeMap::new();
        let mut lost_objects = Vec::new();
        for (partition_id, uploaded, loss) in read_result.into_iter().flatten() {
            partitions.insert(partition_id, uploaded);
            match loss {
                // With `--at` this is only a warning, because `TimeRestore::extents` below finds
                // the missing offsets that such a restore needs.
                Some(loss) if options.at.is_some() => meter.warn(loss),
                loss => lost_objects.extend(loss.map(|loss| (partition_id.topic_id, loss))),
            }
        }
        let contents = Self {
            url: &tier.url,
            store,
            cluster,
            catalog,
            partitions,
            extents: BTreeMap::new(),
            last_write,
            topics,
            point_ms: None,
            missing: Vec::new(),
            lost_objects,
        };
        let Some(at) = options.at else {
            let point_ms = contents.point().map(|point| point.taken_ms);
            return Ok(Self {
                extents: contents.choose_extents(tier, options).await?,
                point_ms,
                ..contents
            });
        };
        let restore =
            TimeRestore { at, later: options.later, past: &past, live, contents: &contents, meter };
        let (extents, missing) =
            restore.extents(&options.topics).await.map_err(|error| tier.failed(error))?;
        Ok(Self { extents, missing, point_ms: restore.point_ms(), ..contents })
    }

    /// A handle for reading one partition of the source cluster from the bucket.
    pub(super) fn source(&self, partition_id: PartitionId) -> Source<'_> {
        Source {
            store: self.store,
            cluster: self.cluster,
            partition_id,
            tier: self.partitions.get(&partition_id),
        }
    }

    pub(super) fn point(&self) -> Option<&Point> {
        self.catalog.as_ref()?.point.as_ref()
    }

    /// Chooses the extent, which is the range of offsets to restore, for each partition of the
    /// topics that are tiered or have topic snapshots.
    async fn choose_extents(
        &self,
        tier: &Tier,
        options: &RestoreOptions,
    ) -> Result<BTreeMap<PartitionId, Extent>, Error> {
        let point = self.point();
        let has_groups = !options.without_groups && options.rename.is_none();
        let unprocessed = point.zip(self.catalog.as_ref()).filter(|_| has_groups);
        let unprocessed =
            &unprocessed.map(|(point, catalog)| point.unprocessed(catalog)).unwrap_or_default();
        let snapshots: &BTreeMap<_, _> = &point
            .iter()
            .flat_map(|point| &point.topics)
            .filter(|entry| entry.1.facts.is_some())
            .collect_tree();
        let partitions = self
            .topics
            .iter()
            .flat_map(|(id, facts)| (0..facts.partitions).map(move |index| (*id, facts, index)));
        let jobs = partitions.map(|(id, facts, index)| async move {
            let partition_id = PartitionId::new(id, PartitionIndex(index));
            let source = self.source(partition_id);
            let extent = match (snapshots.get(&id.to_string()), point) {
                (Some(topic), _) if source.tier.is_none() => source
                    .snapshot(topic.partitions.get(index as usize).copied().unwrap_or_default())
                    .await
                    .map(|mut extent| {
                        let skips =
                            unprocessed.get(&partition_id).is_some_and(|from| *from < extent.start);
                        extent.deviations.extend(skips.then_some(PointDeviation::Deleted));
                        extent
                    }),
                _ if !has_flag(&facts.configs, topic::REMOTE_STORAGE_ENABLE) => {
                    // A topic that was created after the point was empty then.
                    let opts_in = has_flag(&facts.configs, topic::REMOTE_SNAPSHOT_ENABLE)
                        || facts.name == PIPELINES_TOPIC;
                    let is_new =
                        point.is_some_and(|point| !point.topics.contains_key(&id.to_string()));
                    return Ok((opts_in && is_new).then(|| (partition_id, Extent::default())));
                }
                (_, None) => Ok(source.whole()),
                (_, Some(point)) => {
                    source
                        .at_point(
                            point.saved(id, partition_id.partition),
                            unprocessed.get(&partition_id).copied(),
                            options.later,
                        )
                        .await
                }
            };
            extent.map(|extent| Some((partition_id, extent))).map_err(|error| {
                match error.is_loss() {
                    true => Error::refused(
                        format!("{}-{index} cannot be restored: {error}", facts.name),
                        LOST_OBJECT_ADVICE,
                    ),
                    false => tier.failed(error),
                }
            })
        });
        Ok(concurrently(jobs).await?.into_iter().flatten().collect_tree())
    }

    /// Describes the contents as a backup's `Snapshot` that has no record files. No group offset in
    /// it lies beyond its partition's end. Also returns the partitions in which the restore point
    /// has no offset for a group. The group reads those again from the log start.
    pub(super) fn snapshot(&self) -> Result<(Snapshot, ReplayingGroups), Error> {
        // Every field is named, so that a restore cannot overlook a new one.
        let Catalog {
            configs,
            kept,
            key_bytes,
            groups,
            share_groups,
            access,
            schemas,
            taken_ms: _,
            partial_since_ms: _,
            topics: _,
            deleted: _,
            point: _,
            point_failure: _,
            former: _,
            history: _,
            receipts: _,
        } = self.catalog.clone().unwrap_or_default();
        let mut snapshot = Snapshot {
            cluster: self.cluster.to_string(),
            taken_ms: self.last_write,
            topics: self.topics.iter().map(|(id, facts)| self.topic(*id, facts)).collect(),
            configs,
            kept,
            key_bytes: if self.catalog.is_some() { key_bytes } else { KeyBytes::Unknown },
            groups,
            share_groups,
            access,
            schemas,
            ..Default::default()
        };
        snapshot.topics.sort_dyn_by(|a, b| a.name.cmp(&b.name));
        self.drop_offsets_of_recreated_topics(&mut snapshot);
        let replaying = self.point().map(|point| point.rewind(&mut snapshot)).unwrap_or_default();
        snapshot.clamp_group_offsets();
        snapshot.check(self.url.as_ref())?;
        Ok((snapshot, replaying))
    }

    /// Drops the group offsets of topics that were recreated after the catalog was written, because
    /// they would skip records of the new topic.
    fn drop_offsets_of_recreated_topics(&self, snapshot: &mut Snapshot) {
        let listed = self.catalog.iter().flat_map(|catalog| &catalog.topics);
        let is_kept = |id: &str| TopicId::parse(id).is_some_and(|id| self.topics.contains_key(&id));
        let kept: BTreeSet<&String> =
            listed.filter(|(id, _)| is_kept(id)).map(|(_, topic)| &topic.facts.name).collect_tree();
        for group in &mut snapshot.groups {
            group.offsets.retain(|commit| kept.contains(&commit.topic));
        }
        for group in &mut snapshot.share_groups {
            group.partitions.retain(|partition| kept.contains(&partition.topic));
        }
    }

    /// Describes a topic as a backup would, with the configs that the target should give it.
    fn topic(&self, id: TopicId, facts: &TopicFacts) -> Topic {
        let mut configs = facts.configs.clone();
        // Configs that apply only to the source are dropped. `delete_attached` allows a cluster to
        // delete the objects of the cluster that it was restored from. If the target inherited it,
        // the target could delete the source's objects.
        let delete_attached = topic::REMOTE_DELETE_ATTACHED.name;
        for config in THROTTLE_KEYS.into_iter().chain([RESTORE_CONFIG, delete_attached]) {
            configs.remove(config);
        }
        let extent = |index| self.extents.get(&PartitionId::new(id, PartitionIndex(index)));
        let partition = |index| {
            let (start, end) =
                extent(index).map(|extent| (extent.start, extent.end)).unwrap_or_default();
            Partition::new(start, end, self.last_write)
        };
        let extents = || (0..facts.partitions).filter_map(extent);
        let content_hash = extents()
            .any(|extent| extent.attached < extent.end && extent.start < extent.end)
            .then(|| {
                let parts = extents().map(|extent| {
                    (
                        extent.start,
                        extent.attached,
                        extent.end,
                        extent.copied_blocks().next().map(|block| block.object),
                    )
                });
                crc32c::crc32c(format!("{:?}", Vec::from_iter(parts)).as_bytes())
            });
        if extents().any(|extent| extent.deviations.contains(&PointDeviation::Undeleted)) {
            // Deleted records are restored because a group still needs them. Retention is turned
            // off, or it would delete them again before that group starts.
            configs.extend(
                [topic::RETENTION_MS.name, topic::RETENTION_BYTES.name]
                    .map(|name| (name.to_owned(), "-1".to_owned())),
            );
        }
        let layers = &SingleLayer(Some(&configs));
        let expires = topic::CLEANUP_POLICY.has(layers, "delete");
        let retention_ms = topic::RETENTION_MS.given(layers);
        let mut saved = Topic {
            name: facts.name.clone(),
            id,
            replication_factor: facts.replication_factor,
            configs,
            retention_ms: retention_ms.filter(|_| expires).unwrap_or(-1),
            delete_retention_ms: 0,
            content_hash,
            partitions: (0..facts.partitions).map(partition).collect(),
        };
        let listed = self.catalog.as_ref().and_then(|catalog| catalog.topics.get(&id.to_string()));
        if let Some(synced) = listed.and_then(|topic| topic.synced_ms) {
            saved.pause_retention_for_outage(synced..self.last_write);
        }
        saved
    }
}
