//! The state that the readers and writers share during one attempt to run a pipeline. An outage (an
//! error that a retry may cure) ends the attempt and drops this state.

use super::reader;
use super::runner::Runner;
use crate::connector::Partition;
use crate::error::Error;
use crate::record::Record;
use crate::report::State;
use crate::steps::Steps;
use crate::store;
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use purlin_client_core::cluster::TopicInfo;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// One attempt to run the pipeline. It lasts from a start of source and sink to the next outage.
pub(super) struct Attempt<'a> {
    /// The pipeline, its options and the instance (the running process), which outlast the attempt.
    pub(super) runner: &'a Runner,
    pub(super) cluster: &'a Arc<Cluster>,
    /// The processing that each record passes between the source and the sink.
    pub(super) steps: Steps<'a>,
    /// The log start offsets by topic. They are fetched once for each topic, so that all decisions
    /// about where to start reading agree.
    pub(super) log_starts: RefCell<BTreeMap<String, reader::LogStarts>>,
}

impl Attempt<'_> {
    pub(super) fn set_running(&self) {
        self.runner.context.report.update(|status| status.state = State::Running);
    }

    /// Looks up a source topic. A missing topic is an outage, and so is retried, unless the run is
    /// to exit once it has reached the end of its source.
    pub(super) async fn require_topic(&self, name: &str) -> Result<Arc<TopicInfo>, Error> {
        match self.cluster.require_topic(name).await {
            // The pipeline that writes the topic may be about to create it.
            Err(error @ purlin_client_core::Error::UnknownTopic { .. })
                if !self.runner.options.exit_at_end =>
            {
                Err(Error::Outage(error.to_string()))
            }
            result => Ok(result?),
        }
    }

    /// Where the topic's partitions began when this attempt first asked.
    pub(super) async fn log_starts(&self, topic: &str) -> Result<reader::LogStarts, Error> {
        if let Some(starts) = self.log_starts.borrow().get(topic) {
            return Ok(starts.clone());
        }
        let starts = reader::find_starts(self.cluster, topic).await?;
        self.log_starts.borrow_mut().insert(topic.to_owned(), starts.clone());
        Ok(starts)
    }

    /// Returns the log start offset of one partition. It needs no other partition's leader.
    pub(super) async fn log_start(&self, partition: &Partition) -> Result<Offset, Error> {
        let Partition { topic, index, .. } = partition;
        let known = self.log_starts.borrow().get(&**topic).and_then(|all| all.get(index).copied());
        match known {
            Some(start) => Ok(start),
            None => reader::find_start(self.cluster, partition).await,
        }
    }

    /// This instance's transactional id and group member id.
    pub(super) fn client_id(&self) -> String {
        format!("{}@{}", store::client_name(&self.runner.pipeline.name), self.runner.instance.name)
    }
}

/// Stops the delivery before `output[index]`. Moves that record back to `input`, with everything
/// after it and the other results that the transform made of the same input record.
pub(super) fn stop_at(index: usize, output: &mut Vec<Record>, input: &mut VecDeque<Record>) {
    let first = output.iter().position(|record| record.origin == output[index].origin);
    output.drain(first.unwrap_or(index)..).rev().for_each(|record| input.push_front(record));
}
