//! Makes this cluster's topics, partitions and configs follow those of a mirror's source cluster.
//! It deletes no topic.
//!
//! A *copy* is the local topic that mirrors a source topic, and its *link* is its mirroring state.
//! A *cut-over* ends the copying and opens the copy for writes, by a planned promotion or by a
//! failover. A *gap* is something that this cluster lacks, which blocks a promotion unless the
//! operator waives it.

use super::configs::{self, Configs};
use crate::api::Lineage;
use crate::api::items::{Item, ItemState};
use crate::error::{Result, fail};
use crate::limits::{RETRY_TIMEOUT, ROUND_INTERVAL, ROWS_MAX};
use crate::node::Task;
use crate::readiness;
use crate::source::{Source, Topics, same_topic, visibility};
use purlin_base::env::rng;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use purlin_client_core::bulk::Bound;
use purlin_client_core::cluster::TopicInfo;
use purlin_metadata::Image;
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::mirror::{NoteKind, Origin, Phase, Step};
use purlin_metadata::state::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigMap, ConfigOp, ConfigOpKind,
    CreatePartitions, CreateTopics, MorePartitions, NewTopic, Response, Topic,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;

/// The source's topics at one moment.
pub(crate) struct SourceTopics {
    /// The source's cluster id.
    source: String,
    /// The topics that the mirror has, or is to create.
    pub(crate) selected: Topics,
    /// The configs of the selected topics, by topic name. A topic has no entry if they are
    /// unreadable.
    pub(crate) configs: BTreeMap<String, Configs>,
    /// For each topic of the source, the clusters that it was mirrored from earlier.
    pub(crate) lineages: BTreeMap<TopicId, Lineage>,
    /// The lines of the mirror's readiness report for topics and configs that cannot be copied.
    pub(crate) items: Vec<Item>,
    /// A selected topic that the source itself mirrors from this cluster.
    pub(crate) cycle: Option<String>,
}

impl SourceTopics {
    /// Reads the source's topics and configs, and lists the gaps among them.
    pub(crate) async fn take(task: &Task, source: &Source) -> Result<Self> {
        let (source_topics, hidden) = futures::join!(
            Box::pin(Self::read(task, source)),
            Box::pin(visibility::topics(source))
        );
        let mut source_topics = source_topics?;
        let image = task.node.image();
        let mut hidden = readiness::failure_as_gap(source, "topics", hidden).await?;
        // A topic is hidden if the mirror's user may not see it. A hidden topic that has a copy
        // needs no gap here, because either the copy is cut over, or `unmatched` has already
        // reported the topic as gone.
        hidden.retain(|gap| {
            !image
                .state()
                .mirrored(&task.name)
                .any(|(topic, _)| gap.topics == [topic.name.as_str()])
        });
        source_topics.items.extend([hidden, source_topics.config_gaps()].concat());
        Ok(source_topics)
    }

    async fn read(task: &Task, source: &Source) -> Result<Self> {
        let (mut selected, lineages) = futures::try_join!(source.topics(None), source.lineages())?;
        let image = task.node.image();
        let own_id = image.cluster_id().to_string();
        let mut cycle = None;
        let mut items = unmatched(task, source, &image, &selected);
        items.extend(gaps_for_writes_after_cutover(task, source, &image, &selected).await);
        let suspects =
            [recreated(task, &image, &selected), gaps_for_retired_names(task, &image, &selected)];
        items.extend(without_empty_topics(source, &selected, suspects.concat()).await);
        selected.retain(|name, source_topic| {
            let local = image.topic_by_name(name);
            if let Some(link) = local
                .and_then(|topic| image.state().mirrors().link(topic.id))
                .filter(|link| link.mirror.as_ref() == Some(&task.name))
            {
                return link.phase.copies() && link.may_be_copy_of(source_topic.id);
            }
            if !source.settings.selects(name)
                || task.mirror(&image).is_ok_and(|mirror| mirror.has_retired(name, source_topic.id))
            {
                return false;
            }
            if lineages
                .get(&source_topic.id)
                .is_some_and(|lineage| lineage.is_mirrored && lineage.clusters.contains(&own_id))
            {
                cycle = Some(name.clone());
                return false;
            }
            items.extend(local.map(|topic| name_conflict(&image, topic, &source.id)));
            local.is_none()
        });
        let configs = configs::read(source, &selected, image.state()).await?;
        // Configs are read by name, so they may belong to a topic that was recreated after the
        // first listing. Topics whose id has changed since then are therefore dropped.
        let later = source.topics(None).await?;
        selected.retain(|name, topic| later.get(name).is_some_and(|later| later.id == topic.id));
        Ok(Self { source: source.id.clone(), selected, configs, lineages, items, cycle })
    }

    /// The gaps for the selected topics that have no copy yet.
    pub(crate) fn gaps_for_missing_copies(&self, image: &Image) -> Vec<Item> {
        let missing = self.selected.keys().filter(|name| image.topic_by_name(name).is_none());
        missing.map(|name| gap(name, "it has no copy yet; see purlin mirror describe")).collect()
    }

    /// The gaps for the selected topics' configs that cannot be read or copied.
    fn config_gaps(&self) -> Vec<Item> {
        let denied =
            ["its configs are not copied: the mirror's user needs DescribeConfigs on it"
                .to_owned()];
        let gaps = self.selected.keys().flat_map(|name| {
            let causes = self.configs.get(name).map_or(&denied[..], |configs| &configs.refused);
            causes
                .iter()
                .map(|cause| Item::of_topic(ItemState::LeftOut, "topic-config", name, cause))
        });
        gaps.collect()
    }

    /// The configs for a new copy: the source's or, if those are unreadable, ones that delete no
    /// records.
    fn configs_for_new_copy(&self, name: &str) -> ConfigMap {
        self.configs
            .get(name)
            .map_or_else(configs::keep_everything, |configs| configs.copied.clone())
    }

    /// Describes where the copy `local_id` comes from, for storing in its link.
    pub(crate) fn origin(&self, local_id: TopicId, source_topic: &TopicInfo) -> Origin {
        let earlier =
            self.lineages.get(&source_topic.id).into_iter().flat_map(|lineage| &lineage.clusters);
        Origin {
            local_id,
            source_id: source_topic.id,
            lineage: earlier.chain([&self.source]).cloned().collect_tree(),
            leader_epoch: source_topic
                .partitions
                .iter()
                .map(|partition| partition.leader_epoch)
                .fold(LeaderEpoch::ZERO, Ord::max),
            // If the source's configs are unreadable, the copy gets placeholder configs that delete
            // no records. They are left out of `config_keys`, because the controller refuses a
            // client's change to any config that is listed there.
            config_keys: self
                .configs
                .get(&source_topic.name)
                .iter()
                .flat_map(|configs| configs.copied.keys().cloned())
                .collect_tree(),
        }
    }

    /// Creates and updates the copies. Returns items for the topics and configs that are not
    /// copied.
    pub(crate) async fn apply(&self, task: &Task) -> Result<Vec<Item>> {
        let mut failed = [self.items.clone(), self.create(task, false).await?].concat();
        for part in Vec::from_iter(self.selected.values()).chunks(ROWS_MAX) {
            failed.extend(self.update(task, part).await?);
        }
        Ok(failed)
    }

    /// Creates the missing copies, and returns a gap for each that cannot be created. With
    /// `validate_only`, it changes nothing.
    pub(crate) async fn create(&self, task: &Task, validate_only: bool) -> Result<Vec<Item>> {
        let image = task.node.image();
        let config = &task.node.host.config;
        let mut new = Vec::new();
        let mut failed = Vec::new();
        let mut deletions_applied = None;
        for source_topic in
            self.selected.values().filter(|topic| image.topic_by_name(&topic.name).is_none())
        {
            // A copy gets the source topic's id, unless there is none, or object storage still has
            // the objects of a deleted topic under that id.
            let is_usable = !source_topic.id.is_zero()
                && !image.state().bucket().deleted().contains_key(&source_topic.id);
            let origin = self.origin(
                if is_usable { source_topic.id } else { TopicId(rng::id_bytes()) },
                source_topic,
            );
            let was_here = origin.lineage.contains(&image.cluster_id().to_string())
                || image
                    .state()
                    .mirrors()
                    .link(origin.local_id)
                    .is_some_and(|link| link.was_deleted);
            if was_here && !validate_only && deletions_applied.is_none() {
                deletions_applied = Some(await_deletions(task, &image).await);
            }
            match &deletions_applied {
                Some(Err(error)) if was_here => failed
                    .push(gap(&source_topic.name, format!("it is not copied yet: {}", error.0))),
                _ => new.push((origin, source_topic)),
            }
        }
        for part in new.chunks(ROWS_MAX) {
            let command = |validate_only, part: &[&(Origin, &Arc<TopicInfo>)]| {
                let topics = part.iter().map(|(origin, topic)| NewTopic {
                    name: topic.name.clone(),
                    id: origin.local_id,
                    partitions: topic.partitions.len() as i32,
                    replication_factor: -1,
                    assignments: Vec::new(),
                    configs: self
                        .configs_for_new_copy(&topic.name)
                        .into_iter()
                        .map(|(key, value)| (key, Some(value)))
                        .collect(),
                });
                Command::CreateTopics(CreateTopics {
                    topics: topics.collect(),
                    partitions_default: 1,
                    replication_factor_default: config.replication_factor_default(),
                    validate_only,
                    now: task.now(),
                })
            };
            let mut part = Vec::from_iter(part);
            let mut refused = propose(task, command(true, &part)).await?;
            part.retain(|entry| !validate_only && !refused.contains_key(&entry.1.name));
            if !part.is_empty() {
                task.commit(Step::Link(
                    part.iter().map(|entry| entry.0.clone()).collect(),
                    task.now(),
                ))
                .await?;
                let image = task.node.image();
                part.retain(|entry| image.state().mirrors().is_mirrored(entry.0.local_id));
                refused.extend(propose(task, command(false, &part)).await?);
            }
            failed.extend(
                refused
                    .into_iter()
                    .map(|(name, cause)| gap(&name, format!("it cannot be created: {cause}"))),
            );
        }
        Ok(failed)
    }

    /// Gives existing copies the source's configs and partition counts. Returns an item for each
    /// topic whose change was refused.
    async fn update(&self, task: &Task, topics: &[&Arc<TopicInfo>]) -> Result<Vec<Item>> {
        let image = task.node.image();
        let mut origins = Vec::new();
        let mut grown = Vec::new();
        let mut resources = Vec::new();
        for source_topic in topics {
            let Some(topic) = image.topic_by_name(&source_topic.name) else { continue };
            let Some(link) = image
                .state()
                .mirrors()
                .link(topic.id)
                .filter(|link| link.phase.copies() && link.mirror.as_ref() == Some(&task.name))
            else {
                continue;
            };
            let mut origin = self.origin(topic.id, source_topic);
            if source_topic.partitions.len() > topic.partition_count() {
                grown.push(MorePartitions {
                    name: source_topic.name.clone(),
                    count: source_topic.partitions.len() as i32,
                    assignments: None,
                });
            }
            match self.configs.get(&source_topic.name) {
                // Earlier releases put the placeholder configs (see `origin`) into the link's
                // `config_keys`. The list in `origin` is left empty, which removes them.
                None if link.config_keys.iter().eq(configs::keep_everything().keys()) => {}
                None => origin.config_keys.clone_from(&link.config_keys),
                Some(Configs { copied, .. }) => {
                    let resource = ConfigResource::Topic(topic.name.clone());
                    let differing = link.config_keys.union(&origin.config_keys).filter(|key| {
                        image.state().configs(&resource).and_then(|configs| configs.get(*key))
                            != copied.get(*key)
                    });
                    let ops: Vec<_> = differing
                        .map(|key| ConfigOp {
                            name: key.clone(),
                            kind: if copied.contains_key(key) {
                                ConfigOpKind::Set
                            } else {
                                ConfigOpKind::Delete
                            },
                            value: copied.get(key).cloned(),
                        })
                        .collect();
                    resources.extend((!ops.is_empty()).then_some(ConfigAlteration {
                        resource,
                        change: ConfigChange::Incremental(ops),
                    }));
                }
            }
            if origin.config_keys != link.config_keys
                || origin.leader_epoch.0 >= link.source_epochs.end
            {
                origins.push(origin);
            }
        }
        let mut refused = BTreeMap::new();
        if !resources.is_empty() {
            refused.extend(
                propose(
                    task,
                    Command::AlterConfigs(AlterConfigs { resources, validate_only: false }),
                )
                .await?,
            );
        }
        if !grown.is_empty() {
            refused.extend(
                propose(
                    task,
                    Command::CreatePartitions(CreatePartitions {
                        topics: grown,
                        validate_only: false,
                    }),
                )
                .await?,
            );
        }
        if !origins.is_empty() {
            task.commit(Step::Link(origins, task.now())).await?;
        }
        Ok(refused
            .into_iter()
            .map(|(name, cause)| {
                Item::of_topic(
                    ItemState::LeftOut,
                    "topic-config",
                    &name,
                    format!("it cannot follow its source: {cause}"),
                )
            })
            .collect())
    }
}

fn gap(topic: &str, cause: impl Into<String>) -> Item {
    Item::of_topic(ItemState::LeftOut, "topic", topic, cause)
}

/// The item for a selected topic of the source whose name is taken here.
fn name_conflict(image: &Image, topic: &Topic, source: &str) -> Item {
    let name = topic.name.as_str();
    let mirrors = image.state().mirrors();
    let link = mirrors
        .link(topic.id)
        .filter(|link| link.phase.copies() || (link.is_promoted && !link.is_overrun));
    let other = link.and_then(|link| link.mirror.as_ref());
    match other.filter(|name| mirrors.get(name).is_some_and(|mirror| mirror.source == source)) {
        Some(other) => {
            Item::of_topic(ItemState::Noted, "topic", name, format!("it belongs to mirror {other}"))
        }
        None if mirrors.link(topic.id).is_some_and(|link| !link.forks.is_empty()) => {
            let advice = format!(
                "waive it if it is in use, and only after a rehearsal run purlin topic delete {name}"
            );
            gap(
                name,
                format!(
                    "it already exists here from an earlier cut-over, and may hold newer records; {advice}"
                ),
            )
        }
        None => gap(
            name,
            format!(
                "it is not copied, because it already exists here; to replace it, run purlin topic delete {name}"
            ),
        ),
    }
}

/// Returns a gap for each topic whose source has records beyond a partition's fork, the offset at
/// which it was cut over. That happens if a topic is cut over early, as in a rehearsal.
async fn gaps_for_writes_after_cutover(
    task: &Task,
    source: &Source,
    image: &Image,
    listed: &Topics,
) -> Vec<Item> {
    let mut links = BTreeMap::new();
    let mut cut_over = Topics::new();
    for (topic, link) in
        image.state().mirrored(&task.name).filter(|(_, link)| link.phase == Phase::Open)
    {
        if let Ok(source_topic) = same_topic(listed, topic.name.as_str(), link.source_id) {
            links.insert(source_topic.name.clone(), link);
            cut_over.insert(source_topic.name.clone(), Arc::clone(source_topic));
        }
    }
    let mut ends = match source.offsets(&cut_over, Bound::HighWatermark).await {
        Ok(ends) => ends,
        Err(crate::error::Error(cause)) => {
            return cut_over.keys().map(|name| gap(name, &cause)).collect();
        }
    };
    ends.retain(|(topic, index), end| {
        links
            .get(topic)
            .is_some_and(|link| link.fork(PartitionIndex(*index)).unwrap_or(Offset::ZERO) < *end)
    });
    let cause = "the source has records from after its cut-over; send them again and waive it";
    let mut items = Vec::from_iter(ends.keys().map(|(topic, _)| match links[topic].is_promoted {
        true => gap(topic, cause),
        false => gap(
            topic,
            format!("{cause}, or, only after a rehearsal, delete the copy and mirror it anew"),
        ),
    }));
    items.dedup();
    items
}

/// Returns a gap for each topic that was recreated at the source after its cut-over.
fn recreated(task: &Task, image: &Image, listed: &Topics) -> Vec<Item> {
    let cause = "the source has a new topic of this name, whose records are not copied; move its producers, send those records again and waive it";
    let recreated_topics = image.state().mirrored(&task.name).filter(|(topic, link)| {
        link.phase == Phase::Open
            && listed
                .get(topic.name.as_str())
                .is_some_and(|source_topic| !link.may_be_copy_of(source_topic.id))
    });
    recreated_topics.map(|(topic, _)| gap(topic.name.as_str(), cause)).collect()
}

/// The gaps for topics whose copy was deleted here, and which had no id at the source. The mirror
/// remembers such a *retired* topic only by its name, which a new topic can have too.
fn gaps_for_retired_names(task: &Task, image: &Image, listed: &Topics) -> Vec<Item> {
    let cause = "its copy was deleted here after the cut-over, and the source may have a new topic of this name; waive it if its records are not needed, or create another mirror for it";
    let Ok(mirror) = task.mirror(image) else { return Vec::new() };
    let has_mirror = |name: &str| {
        let link =
            image.topic_by_name(name).and_then(|topic| image.state().mirrors().link(topic.id));
        link.is_some_and(|link| link.mirror.is_some())
    };
    let retired_names = listed.keys().filter(|name| {
        mirror.has_retired(name, TopicId::ZERO)
            && mirror.settings.selects(name)
            && !has_mirror(name)
    });
    retired_names.map(|name| gap(name, cause)).collect()
}

/// Drops the items whose topics are known to be empty at the source. Such a topic has nothing to
/// lose, and a consumer may have created it automatically.
async fn without_empty_topics(source: &Source, listed: &Topics, mut items: Vec<Item>) -> Vec<Item> {
    let names = items.iter().flat_map(|gap| &gap.topics);
    let suspect_topics: Topics =
        names.filter_map(|name| Some((name.clone(), Arc::clone(listed.get(name)?)))).collect_tree();
    if !suspect_topics.is_empty()
        && let Ok(starts) = source.offsets(&suspect_topics, Bound::Start).await
        && let Ok(mut ends) = source.offsets(&suspect_topics, Bound::HighWatermark).await
    {
        ends.retain(|topic_partition, end| starts.get(topic_partition) != Some(&*end));
        items.retain(|gap| ends.keys().any(|(topic, _)| gap.topics.contains(topic)));
    }
    items
}

/// The topics that have appeared at the source of a mirror that is cut over as a whole.
pub(crate) async fn new_source_topics(task: &Task, source: &Source) -> Result<Vec<Item>> {
    let listed = source.topics(None).await?;
    let image = task.node.image();
    let mut items = without_empty_topics(source, &listed, recreated(task, &image, &listed)).await;
    let mirror = task.mirror(&image)?;
    let new = listed.values().filter(|topic| {
        mirror.settings.selects(&topic.name)
            && image.topic_by_name(&topic.name).is_none()
            && !mirror.has_retired(&topic.name, topic.id)
    });
    let cause =
        "only the source has it, and this mirror is cut over; to copy it, create another mirror";
    items.extend(new.map(|topic| Item::of_topic(ItemState::Noted, "topic", &topic.name, cause)));
    Ok(items)
}

/// Returns the gaps for three kinds of mismatch: a copy's source topic is gone, a source topic's
/// copy was failed over and deleted, or the patterns select no topic at all.
fn unmatched(task: &Task, source: &Source, image: &Image, listed: &Topics) -> Vec<Item> {
    let mut items = Vec::new();
    let mirror = &task.name;
    let state = image.state();
    for (topic, link) in state.mirrored(mirror).filter(|(_, link)| link.phase.copies()) {
        let name = topic.name.as_str();
        if let Err(crate::error::Error(cause)) = same_topic(listed, name, link.source_id) {
            let advice = format!(
                "keep the copy with purlin mirror failover {mirror} --topic {name}, or delete it here"
            );
            items.push(gap(name, format!("{cause}; {advice}")).unwaivable());
        }
    }
    let failed_over = state.mirrors().notes(mirror, NoteKind::FailoverGaps).keys();
    for source_topic in failed_over.filter_map(|name| listed.get(name.strip_prefix("topic:")?)) {
        if task
            .mirror(image)
            .is_ok_and(|mirror| mirror.has_retired(&source_topic.name, source_topic.id))
        {
            let cause = "it was failed over and then deleted here; to copy it again, create another mirror for it";
            items.push(image.topic_by_name(&source_topic.name).map_or_else(
                || gap(&source_topic.name, cause),
                |topic| name_conflict(image, topic, &source.id),
            ));
        }
    }
    let is_empty = state.mirrored(mirror).next().is_none()
        && !listed.keys().any(|name| source.settings.selects(name));
    if is_empty && !source.settings.patterns.is_empty() {
        items.push(Item::left_out(
            "topics",
            "the mirror selects no topic of the source; correct its --topic",
        ));
    }
    items
}

/// Waits until every node has applied the deletions so far, because only then can a deleted topic's
/// id be used again.
async fn await_deletions(task: &Task, image: &Image) -> Result<()> {
    for (node, applied) in image.brokers().map(|broker| (broker.id, image.applied_count())) {
        if !image.is_alive(node)
            || !task
                .node
                .call_controller(async move |controller| {
                    Ok(controller.wait_reconciled(node, applied, RETRY_TIMEOUT).await)
                })
                .await?
        {
            return fail(format!(
                "node {node} has yet to delete its earlier copy; start or remove that node"
            ));
        }
    }
    // The wait lets the coordinators notice the deletions, since they follow the metadata on their
    // own.
    sleep(ROUND_INTERVAL).await;
    Ok(())
}

/// Proposes a command to the controller. Returns the cause of each refusal, by topic name.
pub(crate) async fn propose(task: &Task, command: Command) -> Result<BTreeMap<String, String>> {
    let names: Vec<_> = if let Command::AlterConfigs(alter) = &command {
        let name = |alteration: &ConfigAlteration| match &alteration.resource {
            ConfigResource::Topic(name) => name.to_string(),
            other => other.to_string(),
        };
        alter.resources.iter().map(name).collect()
    } else {
        Vec::new()
    };
    let outcomes: Vec<_> = match task
        .node
        .call_controller(async |controller| controller.propose(command).await)
        .await?
    {
        Response::CreateTopics(all) => {
            all.into_iter().map(|result| (result.name, result.outcome.map(drop))).collect()
        }
        Response::CreatePartitions(all) => {
            all.into_iter().map(|result| (result.name, result.outcome)).collect()
        }
        Response::AlterConfigs(all) => names.into_iter().zip(all).collect(),
        _ => Vec::new(),
    };
    Ok(outcomes
        .into_iter()
        .filter_map(|(name, outcome)| Some((name, outcome.err()?.message)))
        .collect_tree())
}
