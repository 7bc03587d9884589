//! The throttle of `partition reassign`.
//!
//! Each topic lists the rates of its moving partitions in the config `purlin.move.throttles` (the
//! constant `LIST`), as entries of the form `PARTITION:BYTES_PER_SECOND`. The cluster deletes an
//! entry when its move ends, so the command only has to withdraw those whose moves never began.

use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_client_core::{Admin, Error};
use purlin_settings::partition_rate;
use purlin_settings::topic::MOVE_THROTTLES as LIST;
use purlin_terminal::failure::{Failure, warn};
use std::collections::{BTreeMap, BTreeSet};

/// A rate, and the partitions whose moves it slows.
pub(super) struct Throttle {
    bytes_per_second: u64,
    topics: BTreeMap<String, BTreeSet<i32>>,
}

impl Throttle {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, topics: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, topic: &str, partition: i32) {
        self.topics.entry(topic.to_owned()).or_default().insert(partition);
    }

    /// Fails if the cluster would refuse the entries.
    pub(super) async fn check(&self, admin: &Admin) -> Result<(), Failure> {
        for (topic, partitions) in &self.topics {
            let resource = Resource::Topic(topic.clone());
            let changes = [self.append_change(partitions)];
            admin.alter_configs(&resource, &changes, true).await.map_err(throttle_failure)?;
        }
        Ok(())
    }

    /// Sets the throttle. An earlier rate is deleted only after this one is in place, so that a
    /// running move is never unthrottled.
    pub(super) async fn apply(&self, admin: &Admin) -> Result<(), Failure> {
        for (topic, partitions) in &self.topics {
            let resource = Resource::Topic(topic.clone());
            let list = read_rate_list(admin, &resource).await.map_err(throttle_failure)?;
            for change in [self.append_change(partitions)]
                .into_iter()
                .chain(self.remove_old_rates_change(&list, partitions))
            {
                admin.alter_configs(&resource, &[change], false).await.map_err(throttle_failure)?;
            }
        }
        Ok(())
    }

    /// Deletes the entries, which would otherwise slow the next move of their partitions.
    pub(super) async fn remove(&self, admin: &Admin) {
        for (topic, partitions) in &self.topics {
            let resource = Resource::Topic(topic.clone());
            let removal = async {
                let change =
                    self.remove_change(&read_rate_list(admin, &resource).await?, partitions);
                admin.alter_configs(&resource, &[change], false).await
            };
            if let Err(error) = removal.await {
                warn(&format!("{LIST} of topic {topic} may still list moves that failed: {error}"));
            }
        }
    }

    fn entries(&self, partitions: &BTreeSet<i32>) -> Vec<String> {
        partitions.iter().map(|index| format!("{index}:{}", self.bytes_per_second)).collect()
    }

    /// The change that appends this throttle's entries to a topic's list.
    fn append_change(&self, partitions: &BTreeSet<i32>) -> ConfigChange {
        ConfigChange::Append(LIST.to_string(), self.entries(partitions).join(","))
    }

    /// The change that deletes the other rates of these partitions, if `list` has any.
    fn remove_old_rates_change(
        &self,
        list: &str,
        partitions: &BTreeSet<i32>,
    ) -> Option<ConfigChange> {
        let is_replaced = |entry: &&str| {
            partition_rate(entry).is_some_and(|(index, rate)| {
                partitions.contains(&index.0) && rate != self.bytes_per_second
            })
        };
        let replaced: Vec<&str> = list.split(',').map(str::trim).filter(is_replaced).collect();
        (!replaced.is_empty()).then(|| ConfigChange::Subtract(LIST.to_string(), replaced.join(",")))
    }

    /// The change that deletes this throttle's entries from `list`, and keeps those of other moves.
    fn remove_change(&self, list: &str, partitions: &BTreeSet<i32>) -> ConfigChange {
        let entries = self.entries(partitions);
        if list.split(',').all(|entry| entries.iter().any(|own_entry| own_entry == entry.trim())) {
            return ConfigChange::Delete(LIST.to_string());
        }
        ConfigChange::Subtract(LIST.to_string(), entries.join(","))
    }
}

async fn read_rate_list(admin: &Admin, topic: &Resource) -> Result<String, Error> {
    let configs = admin.describe_configs(topic, false).await?;
    let list = configs.into_iter().find(|config| config.name == LIST.name);
    Ok(list.and_then(|config| config.value).unwrap_or_default())
}

fn throttle_failure(error: Error) -> Failure {
    Failure::new(
        format!("the throttle cannot be set, so no move was started: {error}"),
        "leave out --throttle; or, if the list is too long, move fewer partitions of a topic at a time",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttle_changes_only_the_entries_of_its_partitions() {
        let throttle = Throttle::new(50);
        let partitions = BTreeSet::from([0, 1]);
        let subtract = |entries: &str| ConfigChange::Subtract(LIST.to_string(), entries.to_owned());
        let append = ConfigChange::Append(LIST.to_string(), "0:50,1:50".to_owned());
        assert_eq!(throttle.append_change(&partitions), append);
        assert_eq!(throttle.remove_old_rates_change("", &partitions), None);
        assert_eq!(
            throttle.remove_old_rates_change("0:50,1:9,7:9", &partitions),
            Some(subtract("1:9"))
        );
        assert_eq!(throttle.remove_change("7:9,0:50,1:50", &partitions), subtract("0:50,1:50"));
        assert_eq!(
            throttle.remove_change("0:50,1:50", &partitions),
            ConfigChange::Delete(LIST.to_string())
        );
    }
}
