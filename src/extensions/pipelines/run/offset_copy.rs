//! Keeps a copy of the offsets of a pipeline's consumer group, if the cluster would let them
//! expire. The copy is in the state topic, in which pipelines store their state.
//!
//! Apache Kafka forgets the offsets of a group that has been empty for a week. A pipeline to a
//! topic or a webhook has no other position, so it would deliver everything again.

use super::attempt::Attempt;
use super::reader::{Offsets, Reader};
use crate::error::Error;
use crate::pipeline::TopicSource;
use crate::store::{self, Entry, OFFSET_PREFIX, View};
use purlin_base::types::Offset;
use purlin_base::types::version::Feature;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::{Admin, ProducerRecord};
use serde::{Deserialize, Serialize};

/// The value that the state topic stores under the position key `offset/TOPIC/PARTITION`.
#[derive(Serialize, Deserialize)]
struct Stored {
    topic_id: String,
    offset: Offset,
}

/// The copy of a pipeline's group offsets in the state topic.
pub(super) struct OffsetCopy {
    pipeline: String,
    /// The offsets for which `update` has already returned records. If storing those fails, the
    /// pipeline retries with a new `OffsetCopy`.
    copied: Offsets,
}

impl OffsetCopy {
    /// Returns `None` if no copy is needed, because the cluster never lets the offsets of pipelines
    /// expire.
    pub(super) async fn open(attempt: &Attempt<'_>) -> Result<Option<Self>, Error> {
        let version = Admin::new(attempt.cluster.clone()).features().metadata_version().await?;
        let pipeline = attempt.runner.pipeline.name.clone();
        let is_needed = !version.supports(Feature::LastingPositions);
        Ok(is_needed.then(|| Self { pipeline, copied: Offsets::new() }))
    }

    /// Returns the state topic's records that update the copy to `offsets`.
    pub(super) fn update(&mut self, reader: &Reader, offsets: Offsets) -> Vec<ProducerRecord> {
        let mut records = Vec::new();
        for (topic_partition, offset) in offsets {
            if self.copied.insert(topic_partition.clone(), offset).unwrap_or(Offset::ZERO) != offset
            {
                let stored =
                    Stored { topic_id: reader.topic_id(&topic_partition.0).to_string(), offset };
                records.push(store::set(
                    &self.pipeline,
                    Entry::Position(&key(&topic_partition)),
                    &stored,
                ));
            }
        }
        records
    }

    /// The stored offsets of the topics that exist now.
    pub(super) async fn load(
        &self,
        attempt: &Attempt<'_>,
        source: &TopicSource,
    ) -> Result<Offsets, Error> {
        // This reads only up to the last stable offset, because `View::Complete` would wait for the
        // transaction of an earlier instance of the pipeline that has crashed. Any offsets that
        // this misses are so recent that the group still has them.
        let positions = store::load(attempt.cluster, &self.pipeline, View::Stable).await?.positions;
        let mut offsets = Offsets::new();
        for topic in &source.topics {
            let info = attempt.require_topic(topic).await?;
            for index in 0..info.partitions.len() as i32 {
                let topic_partition = (topic.clone(), index);
                if let Some(Ok(stored)) =
                    positions.get(&key(&topic_partition)).map(Stored::deserialize)
                    && stored.topic_id == info.id.to_string()
                {
                    offsets.insert(topic_partition, stored.offset);
                }
            }
        }
        Ok(offsets)
    }
}

fn key((topic, index): &TopicPartition) -> String {
    format!("{OFFSET_PREFIX}{topic}/{index}")
}
