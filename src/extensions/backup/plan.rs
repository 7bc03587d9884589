//! Plans a restore: compares a backup's snapshot with the target cluster, without changing the
//! cluster.
//!
//! A restore creates each topic with a marker, the config `purlin.restore`, which keeps producers
//! out. It loads the records, and then releases the topic by removing the marker. The source may
//! also be a tier, which is the bucket of a cluster's tiered storage. Its records are either
//! copied, or attached, which means that the target serves them from the source's objects.

use super::error::listed;
use super::format::{Snapshot, Topic};
use super::{Error, RestoreOptions, Session, kept, key_bytes, key_setting};
use purlin_base::env::rng;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::TopicId;
use purlin_base::types::restore::{HIDDEN_CONFIGS, REPLICAS_TARGET_CONFIG, RESTORE_CONFIG};
use purlin_base::types::tier::ATTACH_MARKER;
use purlin_base::types::version::Feature;
use purlin_client_core::admin::NewTopic;
use purlin_client_core::bulk::{
    Bound, Change, Configs, Offsets, Resource, concurrently, is_share_group, offset_of,
};
use purlin_settings::group::DEAD_LETTER_TOPIC;
use purlin_settings::topic::{self, REMOTE_STORAGE_ENABLE};
use purlin_settings::{Key, SingleLayer};
use std::collections::BTreeMap;

/// The configs that are in force while a topic is loaded. With them, nothing expires or is
/// compacted, the log start can be set, and an acknowledged batch is on disk.
const LOADING_CONFIGS: [(&str, &str); 4] = [
    (topic::CLEANUP_POLICY.name, "delete"),
    (topic::RETENTION_BYTES.name, "-1"),
    (topic::RETENTION_MS.name, "-1"),
    (topic::WRITE_CACHING.name, "false"),
];

/// Further configs for loading a tiered topic whose uploads are disabled. The value -2 makes its
/// local retention equal to the total retention, which is unlimited while it is loaded.
const LOADING_CONFIGS_WITHOUT_UPLOADS: [(&str, &str); 2] =
    [(topic::LOCAL_RETENTION_BYTES.name, "-2"), (topic::LOCAL_RETENTION_MS.name, "-2")];

/// Keeps the target from deleting the source's objects while a topic is loaded. After a failed
/// restore, the operator may delete its topics and start again, and the new run needs those
/// objects.
const LOADING_CONFIG_IF_ATTACHED: (&str, &str) = (topic::REMOTE_DELETE_ATTACHED.name, "false");

/// The advice in the error for a target that has no object store.
pub(super) const NEEDS_BUCKET: &str = "start the target's nodes with --set purlin.remote.url=URL";

/// A topic's marker begins with this if its records are copied from a tier.
pub(super) const COPY_MARKER: &str = "copy:";

/// The target's brokers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Brokers {
    count: i16,
    /// Whether a topic can get its other replicas when more brokers join.
    can_raise_replication: bool,
}

/// A snapshot with the choices for its restore.
pub(super) struct RestoreJob<'a> {
    pub(super) session: &'a Session<'a>,
    pub(super) snapshot: &'a Snapshot,
    pub(super) options: &'a RestoreOptions,
    /// Identifies this restore, as the common part of each [`topic_marker`]. For a backup it has
    /// the snapshot's number and id, and also the topic's id if the topic is restored under another
    /// name. For a tier it names the source cluster.
    pub(super) marker: String,
    /// The defaults that the snapshot's topics had in their cluster.
    pub(super) source_defaults: Configs,
    /// The topics that are not released, because some of their records could not be restored.
    pub(super) incomplete_topics: Vec<TopicId>,
}

/// The snapshot's topics, by their state in the target.
#[derive(Debug, Default)]
pub(super) struct TargetTopics<'a> {
    /// The topics that the target does not have yet.
    pub(super) missing: Vec<&'a Topic>,
    /// The topics that this restore has marked, with their ids in the target.
    pub(super) loading: Vec<(&'a Topic, TopicId)>,
}

/// What a restore will do.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) target_topics: TargetTopics<'a>,
    /// The target's cluster id.
    pub(super) target_cluster: String,
    pub(super) brokers: Brokers,
    /// The config changes for resources other than topics.
    pub(super) configs: Vec<Change>,
    /// The access control entries to add to the target.
    pub(super) access: super::access::Additions<'a>,
    pub(super) warnings: Vec<String>,
}

pub(super) fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

pub(super) fn has_flag(configs: &Configs, flag: Key<bool, purlin_settings::Topic>) -> bool {
    flag.get(&SingleLayer(Some(configs)))
}

/// Returns the topic's value of `purlin.restore`, which says which restore is loading it. For an
/// attached topic it includes the topic's id. The source cluster may still be running, and may
/// delete and recreate the topic before the restore is resumed. The id keeps the resumed restore
/// from taking the new topic for the one that it began to load.
pub(super) fn topic_marker(marker: &str, topic: &Topic) -> String {
    let content_hash =
        topic.content_hash.map(|content_hash| format!(":{content_hash:08x}")).unwrap_or_default();
    match marker.starts_with(ATTACH_MARKER) {
        true => format!("{marker}:{}{content_hash}", topic.id),
        false => format!("{marker}{content_hash}"),
    }
}

/// The configs that override a topic's own while it is loaded.
fn loading_configs(topic_configs: &Configs) -> Configs {
    let has_uploads_disabled = has_flag(topic_configs, REMOTE_STORAGE_ENABLE)
        && has_flag(topic_configs, topic::REMOTE_LOG_COPY_DISABLE);
    let overrides = LOADING_CONFIGS
        .iter()
        .chain(LOADING_CONFIGS_WITHOUT_UPLOADS.iter().filter(|_| has_uploads_disabled));
    let overrides = overrides.chain(
        has_flag(topic_configs, topic::REMOTE_DELETE_ATTACHED)
            .then_some(&LOADING_CONFIG_IF_ATTACHED),
    );
    overrides.map(|&(key, value)| (key.to_owned(), value.to_owned())).collect_tree()
}

impl Session<'_> {
    /// Refuses a target that would reject every tiered topic, because it has no object store. The
    /// error names `needed_by`, and gives the advice `next`.
    pub(super) async fn require_bucket(&self, needed_by: &str, next: &str) -> Result<(), Error> {
        let mut configs = loading_configs(&Configs::new());
        configs.insert(REMOTE_STORAGE_ENABLE.name.to_owned(), true.to_string());
        let probe = NewTopic {
            name: format!("purlin-restore-{}", TopicId(rng::id_bytes())),
            partitions: Some(1),
            replication_factor: Some(1),
            configs: configs.into_iter().collect(),
        };
        match self.retrying(Some(&[]), async || self.admin.create_topic(&probe, true).await).await {
            Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => Err(Error::refused(
                format!("{needed_by} needs a target with purlin.remote.url"),
                next,
            )),
            // Validating the real topics reports any other problem.
            _ => Ok(()),
        }
    }
}

impl<'a> RestoreJob<'a> {
    /// Refuses a conflicting target, and has the brokers validate every topic and config.
    pub(super) async fn plan(&self) -> Result<Plan<'a>, Error> {
        let session = self.session;
        session.meter.begin("checking the target", 0);
        let describe = async || session.admin.describe_cluster().await;
        let target = session.retrying(Some(&[]), describe).await?;
        let version =
            session.retrying(Some(&[]), async || session.admin.features().metadata_version().await);
        let version = version.await?;
        if version.needs_migration() {
            return Err(Error::refused(
                "the target is not a Purlin cluster, or is too old for this command",
                "upgrade the target, or restore into a new cluster",
            ));
        }
        let brokers = Brokers {
            count: i16::try_from(target.brokers.len()).unwrap_or(i16::MAX),
            can_raise_replication: version.supports(Feature::GrowingReplication),
        };
        let target_topics = self.target_topics().await?;
        let is_tiered =
            |topic: &&&Topic| has_flag(&self.final_configs(topic), REMOTE_STORAGE_ENABLE);
        if let Some(topic) = target_topics.missing.iter().find(is_tiered) {
            let next = format!(
                "{NEEDS_BUCKET}, or add -c {REMOTE_STORAGE_ENABLE}=false to use only its disks"
            );
            session.require_bucket(&format!("the tiered topic '{}'", topic.name), &next).await?;
        }
        self.check_groups().await?;
        session.import_schemas(&self.snapshot.schemas, true).await?;
        concurrently(target_topics.missing.iter().map(|topic| {
            let mut configs = self.final_configs(topic);
            configs.insert(RESTORE_CONFIG.to_owned(), topic_marker(&self.marker, topic));
            let topic = self.new_topic(topic, brokers, configs);
            session
                .retrying(Some(&[]), async move || session.admin.create_topic(&topic, true).await)
        }))
        .await?;
        if target_topics.missing.len() > 1 {
            let without_configs = |topic: &&Topic| self.new_topic(topic, brokers, Configs::new());
            let new_topics: Vec<_> = target_topics.missing.iter().map(without_configs).collect();
            session
                .retrying(Some(&[]), async || session.admin.check_capacity(&new_topics).await)
                .await?;
        }
        let releases: Vec<_> = target_topics
            .loading
            .iter()
            .map(|(topic, _)| self.release(topic, Configs::new()))
            .collect();
        session.alter(&releases, true).await?;
        let mut warnings = Vec::new();
        let mut configs = self.config_changes(&mut warnings).await?;
        session.alter(&configs, true).await?;
        if let Some(change) =
            key_setting::plan(self.session, self.snapshot, &target.id, &mut warnings).await?
        {
            // The change is merged into any other change of the cluster's configs, because a
            // request may name a resource only once.
            match configs.iter_mut().find(|other| other.resource == change.resource) {
                Some(other) => other.values.extend(change.values),
                None => configs.push(change),
            }
        }
        if version.supports(Feature::UniformDefaults) {
            kept::plan(session, self.snapshot, &mut configs).await?;
        }
        let access = session.plan_access(&self.snapshot.access, &mut warnings).await?;
        session.warn_of_group_acl_effects(&self.snapshot.access, &configs, &mut warnings).await?;
        Ok(Plan { target_topics, target_cluster: target.id, brokers, configs, access, warnings })
    }

    /// Classifies the snapshot's topics by their state in the target, and refuses existing ones
    /// that this restore did not create.
    pub(super) async fn target_topics(&self) -> Result<TargetTopics<'a>, Error> {
        let session = self.session;
        let target = session.retrying(Some(&[]), async || session.all_topics().await).await?;
        let names = self.snapshot.topics.iter().map(|topic| topic.name.as_str());
        let existing: Vec<&str> = names.filter(|name| target.topics.contains_key(*name)).collect();
        let markers = session
            .describe(Resource::Topic, &existing, None, |mut configs| {
                configs.own.remove(RESTORE_CONFIG)
            })
            .await?;
        let mut target_topics = TargetTopics::default();
        let mut unmarked = Vec::new();
        let mut resized = false;
        for topic in &self.snapshot.topics {
            let (Some(info), Some(marker)) =
                (target.topics.get(&topic.name), markers.get(&topic.name))
            else {
                target_topics.missing.push(topic);
                continue;
            };
            let is_smaller = info.partitions.len() < topic.partitions.len();
            resized |= is_smaller;
            match marker {
                Some(marker) if *marker != topic_marker(&self.marker, topic) => {
                    let first = |text: &str| text.split(':').next().unwrap_or_default().to_owned();
                    let source = match marker.strip_prefix(ATTACH_MARKER) {
                        Some(rest) => format!("the tier of cluster {}", first(rest)),
                        None if marker.starts_with(COPY_MARKER) => "the same --at".to_owned(),
                        None => format!("--snapshot {}", first(marker)),
                    };
                    return Err(Error::refused(
                        format!(
                            "topic '{}' is being restored from another snapshot or topic",
                            topic.name
                        ),
                        format!(
                            "resume that restore with {source} and its other flags, or delete its topics"
                        ),
                    ));
                }
                Some(_) if !is_smaller => target_topics.loading.push((topic, info.id)),
                _ => unmarked.push(topic.name.as_str()),
            }
        }
        // Topics without a marker are accepted if all records are loaded. Markers are removed last,
        // in several requests, so an earlier run of this restore may have stopped between two of
        // them.
        let may_be_releasing =
            target_topics.missing.is_empty() && !target_topics.loading.is_empty() && !resized;
        if unmarked.is_empty() || (may_be_releasing && self.is_loaded().await?) {
            return Ok(target_topics);
        }
        Err(Error::refused(
            format!("the target already has topics of the backup: {}", listed(&unmarked)),
            "restore into a new cluster, delete these topics first, or choose with --topic and --as",
        ))
    }

    /// The high watermarks of the topics in the target.
    pub(super) async fn ends(
        &self,
        topics: &[&Topic],
    ) -> Result<Offsets, purlin_client_core::Error> {
        let partitions = || {
            topics.iter().flat_map(|topic| {
                (0..).take(topic.partitions.len()).map(|index| (topic.name.as_str(), index))
            })
        };
        let read = async || self.session.offsets(partitions(), Bound::HighWatermark).await;
        self.session.retrying(None, read).await
    }

    /// Whether every partition in the target has reached its end in the snapshot.
    async fn is_loaded(&self) -> Result<bool, purlin_client_core::Error> {
        let ends = self.ends(&self.snapshot.topics.iter().collect::<Vec<_>>()).await?;
        Ok(self.snapshot.partitions().all(|(topic, index, partition)| {
            offset_of(&ends, &topic.name, index).is_ok_and(|end| end >= partition.end)
        }))
    }

    /// Refuses a saved group that has members in the target, or is of another kind there, because
    /// its offsets could not be set.
    async fn check_groups(&self) -> Result<(), Error> {
        let shared = self.snapshot.share_groups.iter().map(|group| (&group.name, true));
        let saved: BTreeMap<&String, bool> = self
            .snapshot
            .groups
            .iter()
            .map(|group| (&group.name, false))
            .chain(shared)
            .collect_tree();
        let groups = self.session.list_groups().await?;
        let other_kind =
            groups.iter().filter(|group| saved.get(&group.group) == Some(&!is_share_group(group)));
        let other_kind: Vec<&str> = other_kind.map(|group| group.group.as_str()).collect();
        if !other_kind.is_empty() {
            return Err(Error::refused(
                format!(
                    "groups of the backup are of another kind in the target: {}",
                    listed(&other_kind)
                ),
                "delete these groups, then run this command again",
            ));
        }
        if let Some(group) = self.snapshot.share_groups.first() {
            self.session.read_share_group(&group.name).await?;
        }
        let active: Vec<&str> = groups
            .iter()
            .filter(|group| !matches!(group.state.as_deref(), Some("Empty" | "Dead")))
            .filter(|group| saved.contains_key(&group.group))
            .map(|group| group.group.as_str())
            .collect();
        if active.is_empty() {
            return Ok(());
        }
        Err(Error::refused(
            format!("groups of the backup have members in the target: {}", listed(&active)),
            "stop these consumers, or add --without-groups; then run this command again",
        ))
    }

    /// The saved configs that the target has not set itself.
    async fn config_changes(&self, warnings: &mut Vec<String>) -> Result<Vec<Change>, Error> {
        let mut changes = Vec::new();
        for saved in &self.snapshot.configs {
            let resource = saved.resource;
            let name = saved.name.clone();
            let current: BTreeMap<String, Configs> =
                self.session.describe(resource, &[&name], None, |configs| configs.own).await?;
            let mut values = Vec::new();
            for (key, value) in saved.values.iter().filter(|(key, _)| *key != key_bytes::SETTING) {
                match current.get(&name).and_then(|current| current.get(key)) {
                    None => values.push((key.clone(), Some(value.clone()))),
                    Some(kept) if kept == value => {}
                    Some(kept) => warnings.push(format!(
                        "{} keeps {key}={kept}; the backup has {value}",
                        resource.label(&name)
                    )),
                }
            }
            if !self.snapshot.access.is_empty()
                && let Some((_, Some(topic))) =
                    values.iter().find(|config| config.0 == DEAD_LETTER_TOPIC.name)
            {
                let group = resource.label(&name);
                warnings.push(format!("{group} will write dead letters to {topic:?} with your rights, until its owner sets that topic again"));
            }
            if !values.is_empty() {
                changes.push(Change { resource, name, values });
            }
        }
        Ok(changes)
    }

    /// Whether the topic gets fewer replicas than it had, because the target has too few brokers
    /// and cannot add replicas later.
    pub(super) fn has_unrequested_fewer_replicas(&self, topic: &Topic, brokers: Brokers) -> bool {
        self.is_replication_reduced(topic, brokers) && !brokers.can_raise_replication
    }

    /// Whether the target has too few brokers for the topic's replication factor, and the options
    /// set no other.
    fn is_replication_reduced(&self, topic: &Topic, brokers: Brokers) -> bool {
        self.options.replication_factor.is_none() && brokers.count < topic.replication_factor
    }

    /// The configs that the topic has after the restore: the saved ones without Purlin's hidden
    /// ones, overridden by those of the restore's options.
    pub(super) fn final_configs(&self, topic: &Topic) -> Configs {
        let mut configs = topic.configs.clone();
        configs.retain(|name, _| !HIDDEN_CONFIGS.contains(&name.as_str()));
        purlin_settings::reconcile(&mut configs);
        configs.extend(self.options.topic_configs.iter().cloned());
        configs
    }

    fn new_topic(&self, topic: &Topic, brokers: Brokers, mut configs: Configs) -> NewTopic {
        if self.is_replication_reduced(topic, brokers) && brokers.can_raise_replication {
            configs.insert(REPLICAS_TARGET_CONFIG.to_owned(), topic.replication_factor.to_string());
        }
        let possible = topic.replication_factor.min(brokers.count);
        NewTopic {
            name: topic.name.clone(),
            partitions: Some(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)),
            replication_factor: Some(self.options.replication_factor.unwrap_or(possible)),
            configs: configs.into_iter().collect(),
        }
    }

    /// The topic as it is created: marked, and with the configs for loading.
    pub(super) fn marked_topic(&self, topic: &Topic, brokers: Brokers) -> NewTopic {
        let mut configs = self.final_configs(topic);
        configs.extend(loading_configs(&configs));
        configs.insert(RESTORE_CONFIG.to_owned(), topic_marker(&self.marker, topic));
        self.new_topic(topic, brokers, configs)
    }

    /// Returns the config change that releases a loaded topic to producers. It removes the marker
    /// and the loading configs, and sets the topic's final configs and the `added` ones.
    pub(super) fn release(&self, topic: &Topic, added: Configs) -> Change {
        let mut configs = self.final_configs(topic);
        configs.extend(added);
        let temporary = loading_configs(&configs).into_keys().chain([RESTORE_CONFIG.to_owned()]);
        let mut values: BTreeMap<_, _> = temporary.map(|key| (key, None)).collect_tree();
        values.extend(configs.into_iter().map(|(key, value)| (key, Some(value))));
        let values = values.into_iter().collect();
        Change { resource: Resource::Topic, name: topic.name.clone(), values }
    }
}
