//! Makes this cluster's topics, partitions and configs follow the source's. It deletes none.

use super::api::Lineage;
use super::configs::{self, Configs};
use super::source::{Source, Topics};
use super::{Result, Task, fail};
use crate::client::cluster::TopicInfo;
use crate::env::rng;
use crate::limits::mirror::{RETRY_TIMEOUT, ROUND_INTERVAL, ROWS_MAX};
use crate::metadata::Image;
use crate::metadata::state::configs::ConfigResource;
use crate::metadata::state::mirror::{Origin, Step};
use crate::metadata::state::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigMap, ConfigOp, ConfigOpKind,
    CreatePartitions, CreateTopics, MorePartitions, NewTopic, Response,
};
use crate::types::{LeaderEpoch, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;

/// The source's topics at one moment.
pub(super) struct Survey {
    source: String,
    /// Those that the mirror has, or is to create.
    pub(super) selected: Topics,
    pub(super) configs: BTreeMap<String, Configs>,
    pub(super) lineages: BTreeMap<TopicId, Lineage>,
    /// Why others that match are left out.
    pub(super) conflicts: Vec<String>,
    /// One that matches, and that the source copies from this cluster.
    pub(super) cycle: Option<String>,
}

impl Survey {
    pub(super) async fn take(task: &Task, source: &Source) -> Result<Self> {
        let (mut selected, lineages, image) =
            (source.topics(None).await?, source.lineages().await?, task.node.image());
        let (own_id, mut conflicts, mut cycle) = (image.cluster_id().to_string(), Vec::new(), None);
        selected.retain(|name, theirs| {
            let local = image.topic_by_name(name);
            if let Some(link) = local
                .and_then(|it| image.state().mirrors().link(it.id))
                .filter(|it| it.mirror.as_ref() == Some(&task.name))
            {
                return link.phase.copies() && link.is_of(theirs.id);
            }
            if !source.settings.selects(name)
                || task.mirror(&image).is_ok_and(|it| it.has_retired(name, theirs.id))
            {
                return false;
            }
            if lineages
                .get(&theirs.id)
                .is_some_and(|it| it.is_mirrored && it.clusters.contains(&own_id))
            {
                cycle = Some(name.clone());
                return false;
            }
            conflicts.extend(
                local.map(|_| {
                    format!("topic '{name}' is not copied, because it already exists here")
                }),
            );
            local.is_none()
        });
        let configs = configs::read(source, &selected, image.state()).await?;
        // Configs are read by name, so they may be those of a recreated topic.
        let later = source.topics(None).await?;
        selected.retain(|name, it| later.get(name).is_some_and(|later| later.id == it.id));
        Ok(Self { source: source.id.clone(), selected, configs, lineages, conflicts, cycle })
    }

    pub(super) fn unreadable(&self) -> Vec<String> {
        self.selected.keys().filter(|it| !self.configs.contains_key(*it)).map(|name| format!("the configs of topic '{name}' are not copied: the mirror's user needs DescribeConfigs on it")).collect()
    }

    fn configs_of(&self, name: &str) -> ConfigMap {
        self.configs.get(name).map_or_else(configs::keep_everything, |it| it.copied.clone())
    }

    pub(super) fn origin(&self, local_id: TopicId, theirs: &TopicInfo) -> Origin {
        let earlier = self.lineages.get(&theirs.id).into_iter().flat_map(|it| &it.clusters);
        Origin {
            local_id,
            source_id: theirs.id,
            lineage: earlier.chain([&self.source]).cloned().collect(),
            leader_epoch: theirs
                .partitions
                .iter()
                .map(|it| it.leader_epoch)
                .fold(LeaderEpoch::ZERO, Ord::max),
            config_keys: self.configs_of(&theirs.name).into_keys().collect(),
        }
    }

    /// Returns what failed for single topics.
    pub(super) async fn apply(&self, task: &Task) -> Result<Vec<String>> {
        let mut failed = self.create(task, false).await?;
        for part in Vec::from_iter(self.selected.values()).chunks(ROWS_MAX) {
            failed.extend(self.update(task, part).await?);
        }
        Ok(failed)
    }

    pub(super) async fn create(&self, task: &Task, validate_only: bool) -> Result<Vec<String>> {
        let (image, config) = (task.node.image(), &task.node.host.config);
        let (mut new, mut failed, mut forgotten) = (Vec::new(), Vec::new(), None);
        for theirs in self.selected.values().filter(|it| image.topic_by_name(&it.name).is_none()) {
            // The bucket keeps a deleted topic's objects under its id for a while.
            let is_usable =
                !theirs.id.is_zero() && !image.state().bucket().deleted().contains_key(&theirs.id);
            let origin =
                self.origin(if is_usable { theirs.id } else { TopicId(rng::id_bytes()) }, theirs);
            let was_here = origin.lineage.contains(&image.cluster_id().to_string())
                || image.state().mirrors().link(origin.local_id).is_some_and(|it| it.was_deleted);
            if was_here && !validate_only && forgotten.is_none() {
                forgotten = Some(await_deletions(task, &image).await);
            }
            match &forgotten {
                Some(Err(error)) if was_here => {
                    failed.push(format!("topic '{}' is not copied yet: {}", theirs.name, error.0))
                }
                _ => new.push((origin, theirs)),
            }
        }
        for part in new.chunks(ROWS_MAX) {
            let command = |validate_only, part: &[&(Origin, &Arc<TopicInfo>)]| {
                let topics = part.iter().map(|(origin, it)| NewTopic {
                    name: it.name.clone(),
                    id: origin.local_id,
                    partitions: it.partitions.len() as i32,
                    replication_factor: -1,
                    assignments: Vec::new(),
                    configs: self
                        .configs_of(&it.name)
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
            part.retain(|it| !validate_only && !refused.contains_key(&it.1.name));
            if !part.is_empty() {
                task.commit(Step::Link(part.iter().map(|it| it.0.clone()).collect(), task.now()))
                    .await?;
                let image = task.node.image();
                part.retain(|it| image.state().mirrors().is_mirrored(it.0.local_id));
                refused.extend(propose(task, command(false, &part)).await?);
            }
            failed.extend(
                refused
                    .into_iter()
                    .map(|(name, cause)| format!("topic '{name}' cannot be created: {cause}")),
            );
        }
        Ok(failed)
    }

    async fn update(&self, task: &Task, topics: &[&Arc<TopicInfo>]) -> Result<Vec<String>> {
        let (image, mut origins, mut grown, mut resources) =
            (task.node.image(), Vec::new(), Vec::new(), Vec::new());
        for theirs in topics {
            let Some(topic) = image.topic_by_name(&theirs.name) else { continue };
            let Some(link) = image
                .state()
                .mirrors()
                .link(topic.id)
                .filter(|it| it.phase.copies() && it.mirror.as_ref() == Some(&task.name))
            else {
                continue;
            };
            let mut origin = self.origin(topic.id, theirs);
            if theirs.partitions.len() > topic.partition_count() {
                grown.push(MorePartitions {
                    name: theirs.name.clone(),
                    count: theirs.partitions.len() as i32,
                    assignments: None,
                });
            }
            match self.configs.get(&theirs.name) {
                None => origin.config_keys.clone_from(&link.config_keys),
                Some(Configs { copied, .. }) => {
                    let resource = ConfigResource::Topic(topic.name.clone());
                    let differing = link.config_keys.union(&origin.config_keys).filter(|key| {
                        image.state().configs(&resource).and_then(|it| it.get(*key))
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
            .map(|(name, cause)| format!("{name} cannot follow its source: {cause}"))
            .collect())
    }
}

/// An id can be used again once every node has dropped all that it kept under it.
async fn await_deletions(task: &Task, image: &Image) -> Result<()> {
    for (node, applied) in image.brokers().map(|it| (it.id, image.applied_count())) {
        if !image.is_alive(node)
            || !task
                .node
                .ask_controller(async move |it| {
                    Ok(it.wait_taken_up(node, applied, RETRY_TIMEOUT).await)
                })
                .await?
        {
            return fail(format!(
                "node {node} has yet to delete its earlier copy; start or remove that node"
            ));
        }
    }
    // For the coordinators, which follow the metadata on their own.
    sleep(ROUND_INTERVAL).await;
    Ok(())
}

/// The refused items, by name.
pub(super) async fn propose(task: &Task, command: Command) -> Result<BTreeMap<String, String>> {
    let names: Vec<_> = if let Command::AlterConfigs(it) = &command {
        it.resources.iter().map(|it| it.resource.to_string()).collect()
    } else {
        Vec::new()
    };
    let outcomes: Vec<_> =
        match task.node.ask_controller(async |it| it.propose(command).await).await? {
            Response::CreateTopics(all) => {
                all.into_iter().map(|it| (it.name, it.outcome.map(drop))).collect()
            }
            Response::CreatePartitions(all) => {
                all.into_iter().map(|it| (it.name, it.outcome)).collect()
            }
            Response::AlterConfigs(all) => names.into_iter().zip(all).collect(),
            _ => Vec::new(),
        };
    Ok(outcomes
        .into_iter()
        .filter_map(|(name, outcome)| Some((name, outcome.err()?.message)))
        .collect())
}
