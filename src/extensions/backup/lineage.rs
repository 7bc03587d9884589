//! Saves and restores a topic's history, which Purlin keeps in hidden topic configs that
//! DescribeConfigs returns only by name.
//!
//! The history has three parts. The *lineage* names the topic that a restored topic continues.
//! Connectors need it because they store their offsets by topic id, and a restore changes that id.
//! The *earlier partition counts* let the retry of an HTTP write find its original partition.
//!
//! The *former ends* are the partitions' end offsets at each time that partitions were added.
//! Adding partitions moves keys to other partitions. So a sink keeps each key's records in order by
//! reading all partitions up to those ends before it reads any later record.

use super::format::Topic;
use super::{Error, Session};
use purlin_base::limits::CONFIG_VALUE_BYTES_MAX;
use purlin_base::types::TimestampMs;
use purlin_base::types::former_ends::{ENDS_CONFIG, FormerEnds};
use purlin_base::types::idempotency::GROWTH_CONFIG;
use purlin_base::types::restore::{
    Ancestor, COPY_SYNCED_CONFIG, HIDDEN_CONFIGS, LINEAGE_CONFIG, REPLICAS_TARGET_CONFIG,
};
use purlin_client_core::bulk::{Change, Resource};

impl Session<'_> {
    /// Adds the topics' hidden configs to their saved ones. A topic that is still gaining replicas
    /// is saved with its intended replication factor. A mirrored topic may have been cut off from
    /// its source. The time from when it was last caught up until `taken`, the time of the backup,
    /// then does not count towards retention after a restore.
    pub(super) async fn save_lineage(
        &self,
        topics: &mut [Topic],
        taken: TimestampMs,
    ) -> Result<(), purlin_client_core::Error> {
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let keys = [&HIDDEN_CONFIGS[..], &[REPLICAS_TARGET_CONFIG, COPY_SYNCED_CONFIG]].concat();
        let mut hidden_configs =
            self.describe(Resource::Topic, &names, Some(&keys), |configs| configs.own).await?;
        for topic in topics {
            topic.configs.extend(hidden_configs.remove(&topic.name).unwrap_or_default());
            let target = topic.configs.remove(REPLICAS_TARGET_CONFIG);
            if let Some(factor) = target.and_then(|text| text.parse().ok()) {
                topic.replication_factor = factor;
            }
            let synced = topic.configs.remove(COPY_SYNCED_CONFIG);
            if let Some(synced_ms) = synced.and_then(|text| text.parse().ok()) {
                topic.pause_retention_for_outage(TimestampMs(synced_ms)..taken);
            }
        }
        Ok(())
    }

    /// Sets the former ends of the restored topics, limited to the offsets that the snapshot holds.
    pub(super) async fn restore_former_ends(&self, topics: &[&Topic]) -> Result<(), Error> {
        let change = |topic: &&Topic| {
            let mut ends =
                FormerEnds::parse(topic.configs.get(ENDS_CONFIG)?, topic.partitions.len());
            ends.truncate(&Vec::from_iter(topic.partitions.iter().map(|partition| partition.end)));
            let values = vec![(ENDS_CONFIG.to_owned(), Some(ends.value(CONFIG_VALUE_BYTES_MAX)))];
            Some(Change { resource: Resource::Topic, name: topic.name.clone(), values })
        };
        let changes: Vec<Change> = topics.iter().filter_map(change).collect();
        Ok(self.alter(&changes, false).await?)
    }

    /// Marks the restored topics as continuations of the saved ones, and sets their earlier
    /// partition counts.
    pub(super) async fn restore_lineage(&self, topics: &[&Topic]) -> Result<(), Error> {
        let change = |topic: &&Topic| {
            let ends = topic.partitions.iter().map(|partition| partition.end).collect();
            let inherited = topic.configs.get(LINEAGE_CONFIG).map_or("", String::as_str);
            let value =
                Ancestor { id: topic.source_id(), ends }.value(inherited, CONFIG_VALUE_BYTES_MAX);
            let mut values = vec![(LINEAGE_CONFIG.to_owned(), Some(value))];
            let growths = topic.configs.get(GROWTH_CONFIG);
            values.extend(growths.map(|growth| (GROWTH_CONFIG.to_owned(), Some(growth.clone()))));
            Change { resource: Resource::Topic, name: topic.name.clone(), values }
        };
        let changes: Vec<Change> = topics.iter().map(change).collect();
        Ok(self.alter(&changes, false).await?)
    }
}
