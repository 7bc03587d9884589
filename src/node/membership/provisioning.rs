//! A node's settings can declare cluster-wide config defaults and topics. This module sets those
//! defaults and creates those topics.

use purlin_base::env::disk::RealDisk;
use purlin_base::env::{coalesced_timer, rng, spawn};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::TopicId;
use purlin_broker::handles::Handles;
use purlin_metadata::state::configs::{ConfigResource, declared};
use purlin_metadata::state::{ConfigMap, CreateTopics, NewTopic, RefusalKind};
use purlin_metadata::{Cause, Command, Response};
use purlin_settings::config::{ClusterProvisioning, TopicToCreate};
use purlin_settings::topic::CLEANUP_POLICY;
use purlin_storage::{read_small, replace_small};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The cluster's defaults that this node last declared, as lines of `KEY=VALUE`.
const FILE: &str = "cluster-defaults";

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The defaults and topics that are still to be applied.
#[derive(Debug)]
pub(crate) struct Provisioner {
    /// The path of `FILE` in the data directory.
    file: PathBuf,
    /// The defaults that this node declared at its previous start. `None` for a new node.
    previous_defaults: Option<ConfigMap>,
    /// The defaults that the settings declare now. `None` once they are applied, or if there are
    /// none.
    declared: Option<ConfigMap>,
    /// The declared topics that still have to be created.
    topics: Vec<TopicToCreate>,
    /// The last logged reason why an attempt failed.
    last_failure: String,
}

impl Provisioner {
    pub(crate) fn new(provisions: &ClusterProvisioning, data_dir: &Path, is_new: bool) -> Self {
        let file = data_dir.join(FILE);
        let bytes = read_small(&RealDisk, &file).ok().flatten().unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let previous_defaults = (!is_new)
            .then(|| pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect_tree());
        Self {
            file,
            previous_defaults,
            declared: provisions.cluster_defaults.clone(),
            topics: provisions.topics.clone(),
            last_failure: String::new(),
        }
    }

    /// Tries once to apply the remaining defaults and topics, and returns whether all are applied.
    /// A topic may have to wait for further nodes.
    pub(crate) async fn attempt(&mut self, node: &Handles) -> bool {
        let outcome = self.apply_defaults(node).await.and(self.create_topics(node).await);
        let Err(last_failure) = outcome else { return true };
        if last_failure != self.last_failure {
            purlin_base::warn!("{last_failure}; trying again");
            self.last_failure = last_failure;
        }
        false
    }

    /// Repeats the attempt until it succeeds.
    pub(crate) async fn finish(mut self, node: Arc<Handles>) {
        while !self.attempt(&node).await {
            coalesced_timer::sleep(RETRY_PAUSE).await;
        }
    }

    /// Proposes those declared defaults that need a change in the cluster. It then writes all
    /// declared defaults to `FILE`. It warns about each default for which the cluster keeps another
    /// value.
    async fn apply_defaults(&mut self, node: &Handles) -> Result<(), String> {
        let Some(declared) = &self.declared else { return Ok(()) };
        let failed = |cause: String| format!("cannot set the cluster's defaults: {cause}");
        if let Some(command) = declared::change(
            node.metadata.image().state(),
            self.previous_defaults.as_ref(),
            declared,
        ) {
            let response = Cause::rule("the settings of a node declare it")
                .scope(node.metadata.propose(command))
                .await
                .map_err(|error| failed(error.to_string()))?;
            if let Response::AlterConfigs(results) = response {
                results
                    .into_iter()
                    .try_for_each(|result| result.map_err(|refusal| failed(refusal.message)))?;
            }
            purlin_base::info!(?declared, "set the cluster's defaults");
        }
        let image = node.metadata.image();
        for (key, value) in declared {
            if image
                .state()
                .configs(&ConfigResource::BrokerDefault)
                .and_then(|configs| configs.get(key))
                != Some(value)
            {
                purlin_base::warn!(
                    "{key} was changed in the cluster, so this node's value does not apply; to go back to it, run \
                     `purlin cluster config set {key}={value}`"
                );
            }
        }
        if self.previous_defaults.as_ref().unwrap_or(&ConfigMap::new()) != declared {
            let text: String =
                declared.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
            let file = self.file.clone();
            let record = move || replace_small(&RealDisk, &file, text.as_bytes());
            if let Some(Err(error)) = spawn::blocking("cluster defaults", record).await {
                purlin_base::warn!(%error, "cannot record the cluster's defaults; the next start sets them again");
            }
        }
        self.declared = None;
        Ok(())
    }

    async fn create_topics(&mut self, node: &Handles) -> Result<(), String> {
        let image = node.metadata.image();
        self.topics.retain(|topic| image.topic_by_name(&topic.name).is_none());
        // A topic is proposed only once enough nodes are alive for its replicas, or the retries
        // would fill the metadata log with refused commands.
        let nodes = image.brokers_alive().count();
        let (due, waiting): (Vec<_>, Vec<_>) =
            self.topics.iter().partition(|topic| topic.replicas as usize <= nodes);
        let mut last_failure = waiting
            .first()
            .map(|topic| format!("topic {} waits for {} nodes", topic.name, topic.replicas));
        if !due.is_empty() {
            let command = Command::CreateTopics(CreateTopics {
                topics: due.into_iter().map(new_topic).collect(),
                partitions_default: 1,
                replication_factor_default: -1,
                validate_only: false,
                now: node.clock.now(),
            });
            let response = Cause::rule("the settings of a node declare it")
                .scope(node.metadata.propose(command))
                .await
                .map_err(|error| format!("cannot create topics: {error}"))?;
            let Response::CreateTopics(results) = response else {
                return Err("cannot create topics".to_owned());
            };
            for result in results {
                match result.outcome {
                    Err(refusal) if refusal.kind == RefusalKind::InvalidReplicationFactor => {
                        last_failure = Some(refusal.message);
                        continue;
                    }
                    Err(refusal) if refusal.kind == RefusalKind::TopicExists => {}
                    Err(refusal) => purlin_base::error!(
                        topic = result.name,
                        reason = refusal.message,
                        "cannot create a topic"
                    ),
                    Ok(_) => purlin_base::info!(
                        topic = result.name,
                        "created a topic of KAFKA_CREATE_TOPICS"
                    ),
                }
                self.topics.retain(|topic| topic.name != result.name);
            }
        }
        last_failure.map_or(Ok(()), Err)
    }
}

fn new_topic(wanted: &TopicToCreate) -> NewTopic {
    let policy =
        wanted.cleanup_policy.clone().map(|policy| (CLEANUP_POLICY.name.to_owned(), Some(policy)));
    NewTopic {
        name: wanted.name.clone(),
        id: TopicId(rng::id_bytes()),
        partitions: wanted.partitions,
        replication_factor: wanted.replicas,
        assignments: Vec::new(),
        configs: policy.into_iter().collect(),
    }
}
