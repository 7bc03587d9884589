//! What a run of `purlin bench` measures, and on which cluster.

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
    /// An existing topic to use. Without one the run creates a topic, and deletes it afterwards.
    pub topic: Option<String>,
    /// The partitions of the topic that the run creates.
    pub partitions: i32,
    /// The replication factor of that topic, or `None` for the cluster's default.
    pub replicas: Option<i16>,
    /// The configs of that topic.
    pub configs: Vec<(String, String)>,
    /// The number of producers.
    pub producers: u32,
    /// The number of groups, each of which reads every record.
    pub groups: u32,
    /// The number of consumers in each group.
    pub consumers: u32,
    /// Bytes of a record's value.
    pub value_bytes: usize,
    /// The records per second, or `None` to write as fast as the brokers accept them.
    pub rate: Option<u64>,
    /// How long the load runs before the measurement begins.
    pub warm_up: Duration,
    /// How long the measurement lasts.
    pub time: Duration,
    /// Bytes that are written before anybody reads. The run then ends when they are read.
    pub backlog_bytes: u64,
    /// Directories on this machine whose files leave the page cache before the backlog is read.
    pub cold: Vec<PathBuf>,
    /// How records are sent.
    pub producer: ProducerOptions,
    /// How records are read.
    pub consumer: ConsumerOptions,
    /// The process ids of brokers on this machine whose CPU time and memory are measured.
    pub watched: Vec<u32>,
    /// The command line, which is shown with the results.
    pub command: String,
}

impl Options {
    /// The size of a value as it is sent, which is at least the size of the header by which the
    /// benchmark identifies and times the record.
    pub(crate) fn record_bytes(&self) -> u64 {
        self.value_bytes.max(payload::HEADER_BYTES) as u64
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
