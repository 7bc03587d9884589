//! The throttle of `partition reassign`.
//!
//! It uses the configs of Kafka's tool: each topic lists its new replicas, and each node that gets one
//! has a rate. Left behind, they would slow a later recovery, so they last only as long as the command.

use crate::cli::failure::{Failure, warn};
use crate::cli::interrupt::Interrupts;
use crate::client::admin::{ConfigChange, Resource};
use crate::client::{Admin, Error};
use crate::protocol::ErrorCode;
use crate::settings::broker::FOLLOWER_REPLICATION_THROTTLED_RATE as RATE;
use crate::settings::topic::FOLLOWER_REPLICATION_THROTTLED_REPLICAS as LIST;
use crate::types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The list that names every replica, and takes no other entry.
const EVERY_REPLICA: &str = "*";

/// A rate, and the replicas that it slows.
pub(super) struct Throttle {
    bytes_per_second: u64,
    /// Each topic's new replicas, as `PARTITION:NODE`.
    lists: BTreeMap<String, Vec<String>>,
    nodes: BTreeSet<NodeId>,
}

impl Throttle {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, lists: BTreeMap::new(), nodes: BTreeSet::new() }
    }

    pub(super) fn add(&mut self, topic: &str, partition: i32, node: NodeId) {
        self.lists.entry(topic.to_owned()).or_default().push(format!("{partition}:{node}"));
        self.nodes.insert(node);
    }

    /// Fails if a node has a rate of its own, which this throttle would replace and then delete.
    pub(super) async fn check(&self, admin: &Admin) -> Result<(), Failure> {
        for node in &self.nodes {
            let configs = admin.describe_configs(&Resource::Broker(Some(*node)), false).await?;
            if configs.iter().any(|config| config.name == RATE.name && config.source == "broker") {
                return Err(Failure::new(
                    format!("node {node} is throttled already (nothing was changed)"),
                    format!(
                        "leave out --throttle, wait for the command that throttles it, or run \
                         purlin cluster config unset {RATE} --node {node}"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Throttles the replicas until `work` ends or the command is interrupted.
    pub(super) async fn during<T>(
        &self,
        admin: &Admin,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut interrupts = Interrupts::listen()?;
        let outcome = match self.impose(admin).await {
            Ok(()) => {
                let outcome = tokio::select! {
                    biased;
                    () = interrupts.wait(1) => Err(Failure::new(
                        "interrupted",
                        "the same command again; or purlin partition reassign TOPIC --cancel",
                    )),
                    outcome = work => outcome,
                };
                outcome.inspect_err(|_| warn("moves that have begun go on without the throttle"))
            }
            Err(error) => Err(Failure::new(
                format!("the throttle cannot be set, so nothing was moved: {error}"),
                "purlin cluster health; or move fewer partitions of a topic at a time",
            )),
        };
        let Err(error) = self.lift(admin).await else { return outcome };
        if let Err(failure) = outcome {
            failure.report();
        }
        Err(Failure::new(
            format!("the throttle may still be in place: {error}"),
            format!(
                "purlin cluster config unset {RATE} --node NODE, for each node with a new replica; \
                 then purlin topic alter TOPIC -d {LIST}"
            ),
        ))
    }

    /// The lists come first, because a rate without any list slows every replica of its node.
    async fn impose(&self, admin: &Admin) -> Result<(), Error> {
        for (topic, entries) in &self.lists {
            change_list(admin, topic, entries, listing).await?;
        }
        let set = ConfigChange::Set(RATE.to_string(), self.bytes_per_second.to_string());
        self.change_rates(admin, set).await
    }

    async fn lift(&self, admin: &Admin) -> Result<(), Error> {
        self.change_rates(admin, ConfigChange::Delete(RATE.to_string())).await?;
        for (topic, entries) in &self.lists {
            match change_list(admin, topic, entries, unlisting).await {
                // The topic was deleted meanwhile.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }

    async fn change_rates(&self, admin: &Admin, change: ConfigChange) -> Result<(), Error> {
        let changes = [change];
        for node in &self.nodes {
            admin.alter_configs(&Resource::Broker(Some(*node)), &changes, false).await?;
        }
        Ok(())
    }
}

/// Makes the change that `decide` derives from the topic's present list and our `entries`.
async fn change_list(
    admin: &Admin,
    topic: &str,
    entries: &[String],
    decide: fn(&str, &[String]) -> Option<ConfigChange>,
) -> Result<(), Error> {
    let resource = Resource::Topic(topic.to_owned());
    let configs = admin.describe_configs(&resource, false).await?;
    let list = configs.into_iter().find(|config| config.name == LIST.name);
    let list = list.and_then(|config| config.value).unwrap_or_default();
    match decide(list.trim(), entries) {
        Some(change) => admin.alter_configs(&resource, &[change], false).await,
        None => Ok(()),
    }
}

fn listing(list: &str, entries: &[String]) -> Option<ConfigChange> {
    (list != EVERY_REPLICA).then(|| ConfigChange::Append(LIST.to_string(), entries.join(",")))
}

/// Keeps the entries of others.
fn unlisting(list: &str, entries: &[String]) -> Option<ConfigChange> {
    let is_ours = |entry: &str| entry.is_empty() || entries.iter().any(|ours| ours == entry);
    if list.split(',').map(str::trim).all(is_ours) {
        return Some(ConfigChange::Delete(LIST.to_string()));
    }
    (list != EVERY_REPLICA).then(|| ConfigChange::Subtract(LIST.to_string(), entries.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttle_changes_only_its_own_entries_of_a_list() {
        let ours = ["0:4".to_owned(), "1:4".to_owned()];
        let append = ConfigChange::Append(LIST.to_string(), "0:4,1:4".to_owned());
        assert_eq!(listing("7:2", &ours), Some(append));
        let subtract = ConfigChange::Subtract(LIST.to_string(), "0:4,1:4".to_owned());
        assert_eq!(unlisting("7:2,0:4,1:4", &ours), Some(subtract));
        assert_eq!(unlisting("0:4,1:4", &ours), Some(ConfigChange::Delete(LIST.to_string())));
        assert_eq!(listing("*", &ours), None);
        assert_eq!(unlisting("*", &ours), None);
    }
}
