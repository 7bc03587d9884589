//! Records which topic a restored one continues. Topic ids change with a restore, and connectors
//! store their offsets by id.

use super::configs::{Change, describe_request, described};
use super::format::{Resource, Topic};
use super::{Error, Session};
use crate::client;
use crate::limits::CONFIG_VALUE_BYTES_MAX;
use crate::limits::backup::RESOURCES_PER_REQUEST;
use crate::protocol::{ErrorCode, Str};
use crate::types::restore::{Ancestor, LINEAGE_CONFIG};

impl Session<'_> {
    /// Adds the lineage of topics that were themselves restored to their saved configs.
    pub(super) async fn save_lineage(&self, topics: &mut [Topic]) -> Result<(), client::Error> {
        for topics in topics.chunks_mut(RESOURCES_PER_REQUEST) {
            let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
            let mut request = describe_request(Resource::Topic, &names);
            for resource in &mut request.resources {
                resource.configuration_keys = Some(vec![Str::from_static(LINEAGE_CONFIG)]);
            }
            let ask = async || described(Resource::Topic, self.cluster.ask_any(&request).await?);
            let mut found = self.retrying(Some(&[]), ask).await?;
            for topic in topics {
                topic.configs.extend(found.remove(&topic.name).unwrap_or_default().own);
            }
        }
        Ok(())
    }

    /// Marks the loaded topics as continuations of the saved ones.
    pub(super) async fn restore_lineage(&self, topics: &[&Topic]) -> Result<(), Error> {
        let change = |topic: &&Topic| {
            let ends = topic.partitions.iter().map(|partition| partition.end).collect();
            let inherited = topic.configs.get(LINEAGE_CONFIG).map_or("", String::as_str);
            let value = Ancestor { id: topic.id, ends }.value(inherited, CONFIG_VALUE_BYTES_MAX);
            let values = vec![(LINEAGE_CONFIG.to_owned(), Some(value))];
            Change { resource: Resource::Topic, name: topic.name.clone(), values }
        };
        let changes: Vec<Change> = topics.iter().map(change).collect();
        match self.alter(&changes, false).await {
            Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => {
                self.meter.warn(
                    "the target's metadata version is below 8, so file and PostgreSQL sinks will \
                     read the restored topics from their start"
                        .to_owned(),
                );
                Ok(())
            }
            result => Ok(result?),
        }
    }
}
