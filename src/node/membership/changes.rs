//! Logs what changes in the metadata, whoever caused it.
//!
//! Every node logs topics and configs. A partition's leader, ISR and replicas are logged by its
//! replicas and by the controller.

use purlin_base::env::shutdown::Shutdown;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_coordinator::limits::LOGGED_CHANGES_MAX;
use purlin_metadata::state::configs::{ConfigKind, ConfigResource};
use purlin_metadata::state::{LeaderRecoveryState, Partition, Topic, TopicChange};
use purlin_metadata::{Delta, Image};
use purlin_settings::broker::PUBLISHED_DEFAULTS;
use purlin_settings::{BROKER, listed};
use std::collections::{BTreeMap, BTreeSet};

/// Logs each change of the metadata until the shutdown.
pub(crate) async fn log(metadata: purlin_metadata::Handle, node: NodeId, mut shutdown: Shutdown) {
    let mut updates = metadata.subscribe();
    let mut before = metadata.image();
    loop {
        let next = tokio::select! {
            () = shutdown.wait() => return,
            next = updates.next() => next,
        };
        let Some((after, delta)) = next else { return };
        Update { node, before: &before, after: &after, counts: BTreeMap::new() }.log(&delta);
        before = after;
    }
}

/// One step from a metadata image to the next, whose differences are logged.
struct Update<'a> {
    node: NodeId,
    before: &'a Image,
    after: &'a Image,
    /// The number of changes seen in this update, by kind. Only the first `LOGGED_CHANGES_MAX` of a
    /// kind are logged.
    counts: BTreeMap<&'static str, usize>,
}

impl Update<'_> {
    fn log(mut self, delta: &Delta) {
        for (id, change) in &delta.topics {
            match (self.before.topic_by_id(*id), self.after.topic_by_id(*id), change) {
                (None, Some(new), _) if self.count_and_should_log("topic") => purlin_base::info!(
                    topic = %new.name, %id, partitions = new.partition_count(),
                    replication_factor = new.replication_factor(), "topic created"
                ),
                (Some(old), None, _) if self.count_and_should_log("topic") => {
                    purlin_base::info!(topic = %old.name, %id, "topic deleted");
                }
                (Some(old), Some(new), TopicChange::Changed(indexes)) => {
                    self.log_topic(old, new, indexes);
                }
                _ => {}
            }
        }
        delta.configs.iter().for_each(|resource| self.log_configs(resource));
        for (kind, count) in self.counts {
            if count > LOGGED_CHANGES_MAX {
                purlin_base::info!(
                    kind,
                    count = count - LOGGED_CHANGES_MAX,
                    "more changes not shown"
                );
            }
        }
    }

    /// Counts a change, and says whether it gets a line of its own.
    fn count_and_should_log(&mut self, kind: &'static str) -> bool {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        *count <= LOGGED_CHANGES_MAX
    }

    fn log_topic(&mut self, old: &Topic, new: &Topic, indexes: &BTreeSet<PartitionIndex>) {
        let from = old.partition_count();
        let to = new.partition_count();
        if from != to && self.count_and_should_log("topic") {
            purlin_base::info!(topic = %new.name, from, to, "partitions added");
        }
        for index in indexes {
            if let (Some(before), Some(after)) = (old.partition(*index), new.partition(*index)) {
                self.log_partition(&format!("{}-{index}", new.name), before, after);
            }
        }
    }

    fn log_partition(&mut self, partition: &str, old: &Partition, new: &Partition) {
        let is_replica = old.replicas.contains(&self.node) || new.replicas.contains(&self.node);
        if !is_replica && self.after.controller() != Some(self.node) {
            return;
        }
        if old.leader != new.leader && self.count_and_should_log("leader") {
            let from = list(old.leader.as_slice());
            let to = list(new.leader.as_slice());
            let epoch = new.leader_epoch.0;
            if new.leader.is_none() {
                purlin_base::warn!(partition, %from, epoch, "partition has no leader");
            } else if new.recovery == LeaderRecoveryState::Recovering {
                purlin_base::warn!(partition, %from, %to, epoch, "leader changed in an unclean election");
            } else {
                purlin_base::info!(partition, %from, %to, epoch, "leader changed");
            }
        }
        if old.isr != new.isr && self.count_and_should_log("isr") {
            purlin_base::info!(partition, from = %list(&old.isr), to = %list(&new.isr), "ISR changed");
        }
        if old.replicas != new.replicas && self.count_and_should_log("replicas") {
            let from = list(&old.replicas);
            let to = list(&new.replicas);
            purlin_base::info!(partition, %from, %to, "replicas changed");
        }
    }

    fn log_configs(&mut self, resource: &ConfigResource) {
        if matches!(resource, ConfigResource::Topic(name) if self.after.topic_by_name(name.as_str()).is_none())
        {
            return;
        }
        let [old, new] = [self.before, self.after].map(|image| image.state().configs(resource));
        let keys: BTreeSet<&String> =
            old.into_iter().chain(new).flat_map(|map| map.keys()).collect_tree();
        for key in keys {
            let [from, to] = [old, new].map(|map| map.and_then(|map| map.get(key)));
            // Every new node publishes its config defaults in the metadata. That first value is not
            // logged, because nobody has changed a config.
            let is_first = from.is_none() && key == PUBLISHED_DEFAULTS.name;
            if from != to && !is_first && self.count_and_should_log("config") {
                let [from, to] = [from, to].map(|value| match value {
                    None => "(default)",
                    Some(_) if is_secret(key) => "(hidden)",
                    Some(value) => value,
                });
                purlin_base::info!(
                    resource = resource.to_string(),
                    key,
                    from,
                    to,
                    "config changed"
                );
            }
        }
    }
}

/// Whether a config is a password, whose value must not be logged. Keys are matched by suffix, to
/// cover `listener.name.<name>.<key>`.
fn is_secret(key: &str) -> bool {
    listed(BROKER)
        .any(|setting| setting.kind == ConfigKind::Password && key.ends_with(setting.name()))
}

fn list(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",")
}
