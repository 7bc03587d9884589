//! The nodes of the standby, a second cluster that mirrors the cluster under test, and the commands
//! that control its mirror.

use super::commands::CommandRunner;
use super::target::{Failure, connect_to_target};
use crate::child::ChildGuard;
use crate::workload::retry_until;
use purlin_client_core::{Address, Cluster, Error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Debug)]
pub(super) struct Standby {
    /// Runs `purlin` commands and starts nodes.
    tools: CommandRunner,
    /// The settings that every node is started with, as arguments of `--set`.
    settings: Vec<String>,
    /// Each running node's process, and its Kafka and RPC addresses, by node number.
    nodes: BTreeMap<u64, (ChildGuard, [Address; 2])>,
    /// The time since which all nodes have known that the mirror is protected, or `None` while it
    /// is not. Protection makes the standby keep the records that the source deletes. It applies to
    /// the topic with unlimited retention.
    pub(super) protected_since: Option<i64>,
}

impl Standby {
    pub(super) fn new(tools: CommandRunner, settings: Vec<String>) -> Self {
        Self { tools, settings, nodes: BTreeMap::new(), protected_since: None }
    }

    pub(super) async fn connect(&self) -> Result<Arc<Cluster>, Error> {
        connect_to_target(self.nodes[&0].1[0].clone()).await
    }

    /// Starts a node on new ports, after killing it if it runs.
    pub(super) async fn start(&mut self, number: u64) -> Result<(), Failure> {
        let has_run = self.nodes.remove(&number).is_some();
        let name = format!("standby-{number}");
        let data = self.tools.data_dir(&name);
        let any = "127.0.0.1:0";
        let seeds = self.addresses(1);
        let mut words = if self.nodes.is_empty() {
            vec!["node", "init"]
        } else {
            vec!["node", if has_run { "start" } else { "join" }, "--seed", &seeds]
        };
        words.extend(["--data-dir", &data, "--kafka", any, "--rpc", any, "--admin", any]);
        words.extend(self.settings.iter().flat_map(|setting| ["--set", setting]));
        if has_run {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.nodes.insert(number, self.tools.start_node(&name, &words).await?);
        Ok(())
    }

    /// The nodes' addresses, joined by commas. `port` is 0 for Kafka and 1 for RPC.
    fn addresses(&self, port: usize) -> String {
        Vec::from_iter(self.nodes.values().map(|node| node.1[port].to_string())).join(",")
    }

    /// Runs `purlin mirror VERB` against the standby.
    pub(super) async fn mirror(&self, verb: &str, flags: &[&str]) -> Result<(), Failure> {
        let command_output = self
            .tools
            .run(
                "mirror",
                &[&["mirror", verb, "standby", "-b", &self.addresses(0)], flags].concat(),
            )
            .await;
        if command_output.code == Some(0) {
            Ok(())
        } else {
            Err(format!("mirror {verb}: {}", command_output.summary()).into())
        }
    }

    /// Runs `purlin mirror VERB`, and retries failures until the time `until`.
    pub(super) async fn mirror_until(
        &self,
        verb: &str,
        flags: &[&str],
        until: Instant,
    ) -> Result<(), Failure> {
        retry_until(until, Duration::from_secs(1), || self.mirror(verb, flags)).await
    }
}
