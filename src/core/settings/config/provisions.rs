//! What a node's settings set up in its cluster, such as default configs and topics.
//!
//! "Kafka's variables" are the `KAFKA_*` environment variables of Kafka's container images.

use super::layer::{Layer, Problems};
use super::units;
use crate::Owner;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterProvisioning {
    /// The cluster-wide configs that this node's settings give. `None` unless the node runs in a
    /// Kubernetes pod or reads Kafka's variables.
    pub cluster_defaults: Option<BTreeMap<String, String>>,
    /// The topics that the node creates at each start, unless they exist.
    pub topics: Vec<TopicToCreate>,
    /// The id that a new node takes if it is free.
    pub preferred_id: Option<NodeId>,
    /// Whether the node comes first when `controller.quorum.voters` is sorted. The first voter is
    /// the one that creates the cluster. `None` if the list of voters names no other node.
    pub is_first_voter: Option<bool>,
    /// The name of the variable or file that asks for TLS or logins between the nodes, if any does.
    pub secured_by: Option<String>,
}

/// A topic that the node's settings ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicToCreate {
    pub name: String,
    pub partitions: i32,
    pub replicas: i16,
    pub cleanup_policy: Option<String>,
}

impl ClusterProvisioning {
    /// Moves the cluster-wide settings from `layer`, the settings of one source, into
    /// `cluster_defaults`. A value that an earlier call has stored is kept.
    pub(super) fn take_cluster_defaults(&mut self, layer: &mut Layer, problems: &mut Problems) {
        let defaults = self.cluster_defaults.get_or_insert_default();
        layer.retain(|key, setting| {
            let row = crate::broker(key)
                .filter(|row| matches!(row.owner, Owner::Cluster | Owner::TopicOrCluster));
            let Some(row) = row else { return true };
            let plain = units::plain_value(key, setting.value.trim());
            match plain.and_then(|value| row.check(&value).map(|()| value)) {
                Ok(value) => _ = defaults.entry(key.clone()).or_insert(value),
                Err(reason) => problems.errors.push(setting.invalid(key, reason)),
            }
            false
        });
    }
}
