//! What a run measures, and on which cluster.

use super::payload;
use purlin_client_core::{
    Cluster, ClusterOptions, ConsumerOptions, Error as ClientError, ProducerOptions, Security,
};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// What to measure.
#[derive(Debug, Clone)]
pub struct Options {
    /// A topic that is there; without one the run makes its own, and removes it.
    pub topic: Option<String>,
    /// Partitions of a topic of its own.
    pub partitions: i32,
    /// Replicas of each; by the cluster's default when not given.
    pub replicas: Option<i16>,
    /// Settings of a topic of its own.
    pub configs: Vec<(String, String)>,
    /// Clients that write.
    pub producers: u32,
    /// Groups that each read everything.
    pub groups: u32,
    /// Clients of each group.
    pub consumers: u32,
    /// Bytes of a record's value.
    pub value_bytes: usize,
    /// Records a second; as fast as the brokers take them otherwise.
    pub rate: Option<u64>,
    /// How long nothing counts yet.
    pub warm_up: Duration,
    /// How long it is measured then.
    pub time: Duration,
    /// Bytes that are written before anybody reads. The run then ends when they are read.
    pub backlog_bytes: u64,
    /// Directories on this machine whose files leave the page cache before the backlog is read.
    pub cold: Vec<PathBuf>,
    /// How records are sent.
    pub producer: ProducerOptions,
    /// How they are read.
    pub consumer: ConsumerOptions,
    /// Processes of brokers on this machine whose CPU time and memory are looked at.
    pub watched: Vec<u32>,
    /// How all this was asked for, to stand beside the results.
    pub command: String,
}

impl Options {
    /// Bytes of a record as it is sent: no fewer than it has to say.
    pub(crate) fn record_bytes(&self) -> u64 {
        self.value_bytes.max(payload::HEAD_BYTES) as u64
    }
}

/// The cluster under test. Each writer and reader connects to it separately.
pub(crate) struct Target {
    pub(crate) options: ClusterOptions,
    pub(crate) security: Security,
}

impl Target {
    pub(crate) async fn connect(&self) -> Result<Arc<Cluster>, ClientError> {
        Cluster::connect_with(self.options.clone(), self.security.clone()).await
    }
}
