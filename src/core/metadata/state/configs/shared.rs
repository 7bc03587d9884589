//! The configs that govern replication, of which all nodes must read the same value.
//!
//! The state machine uses `min.insync.replicas` to maintain the ELR (eligible leader replicas), and
//! the leader uses it to acknowledge writes. If their values differed, a record could be
//! acknowledged that an ELR member lacks. So these configs are set for a topic or for the whole
//! cluster, never for one broker (KIP-966), and a process's static settings do not count.

use super::resource::ConfigMap;
use purlin_settings::topic::{MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE, WRITE_CACHING};
use purlin_settings::{Owner, Setting, Source, Topic};
use std::borrow::Cow;

/// Whether a broker config is set in the metadata only, and is refused among a node's settings.
#[must_use]
pub fn belongs_to_cluster(name: &str) -> bool {
    matches!(purlin_settings::owner(name), Owner::Cluster | Owner::TopicOrCluster)
}

/// The values of the shared configs for one topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedConfig {
    /// `min.insync.replicas`, where it is set anywhere; else it follows the number of replicas.
    pub insync_replicas_min: Option<i32>,
    /// `unclean.leader.election.enable`
    pub unclean_leader_election: bool,
    /// `write.caching`: whether `acks=all` is acknowledged from the page cache.
    pub write_caching: bool,
}

impl SharedConfig {
    /// The values, given what is set for the topic and for all brokers.
    #[must_use]
    pub fn of(topic: Option<&ConfigMap>, broker_default: Option<&ConfigMap>) -> Self {
        let layers = &SharedLayers([topic, broker_default]);
        Self {
            insync_replicas_min: MIN_INSYNC_REPLICAS.given(layers),
            unclean_leader_election: UNCLEAN_LEADER_ELECTION_ENABLE.get(layers),
            write_caching: WRITE_CACHING.get(layers),
        }
    }
}

/// The topic's configs, then the cluster-wide broker defaults. The shared configs have the same
/// name in both.
struct SharedLayers<'a>([Option<&'a ConfigMap>; 2]);

impl Source<Topic> for SharedLayers<'_> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        self.0.into_iter().find_map(|map| map?.get(row.name())).map(Cow::from)
    }
}
