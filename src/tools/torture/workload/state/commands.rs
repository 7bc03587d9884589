//! Runs `purlin` commands, and the single node that backups are restored into, for a torture run (a
//! test that injects faults into a cluster).

use crate::child::ChildGuard;
use crate::results::{BACKUP, WORK};
use crate::{network, s3};
use purlin_base::development::bug_variables;
use purlin_base::types::NodeId;
use purlin_client_core::Address;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a command, or the start of a node, may take.
const COMMAND_MAX: Duration = Duration::from_secs(120);

const POLL_EVERY: Duration = Duration::from_millis(20);

/// Characters of a command's output that the report of a failure shows.
const SHOWN_MAX: usize = 1_500;

/// Runs `purlin` commands, and holds the facts about the cluster under test that they need.
#[derive(Debug, Clone)]
pub(crate) struct CommandRunner {
    pub(crate) binary: PathBuf,
    /// The directory for the backup, and for the commands' output and data.
    pub(crate) folder: PathBuf,
    pub(crate) bootstrap: String,
    /// The file of client settings for the cluster under test, if it needs one.
    pub(crate) command_config: Option<PathBuf>,
    /// The name of the deliberate bug that is enabled in the commands, if any.
    pub(crate) mutant: Option<String>,
    pub(crate) nodes: Vec<NodeId>,
    /// The run's in-memory S3 server, if it has one.
    pub(crate) bucket: Option<Arc<s3::Server>>,
    /// The one node whose storage the run's fault scenarios may damage.
    pub(crate) victim: NodeId,
    /// Whether the run mirrors its topics to a second cluster.
    pub(crate) is_mirrored: bool,
}

/// A command that has ended.
#[derive(Debug, Default)]
pub(crate) struct CommandOutput {
    /// The exit code, or `None` if the command was killed or did not start.
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CommandOutput {
    pub(crate) fn json(&self) -> Option<serde_json::Value> {
        serde_json::from_str(&self.stdout).ok()
    }

    /// The start of the command's error and standard output, on one line.
    pub(crate) fn summary(&self) -> String {
        let words = self.stderr.split_whitespace().chain(self.stdout.split_whitespace());
        words.collect::<Vec<_>>().join(" ").chars().take(SHOWN_MAX).collect()
    }
}

impl CommandRunner {
    pub(super) fn backup_folder(&self) -> PathBuf {
        self.folder.join(BACKUP)
    }

    /// A copy of this runner with a subdirectory of its own, for a second node to restore into.
    pub(super) fn nested(&self) -> Self {
        Self { folder: self.folder.join(WORK), ..self.clone() }
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.folder.join(WORK).join(format!("{name}.{extension}"))
    }

    /// Starts a command whose output goes to files called `name`. With `is_source` it addresses the
    /// cluster under test.
    fn spawn(&self, name: &str, words: &[&str], is_source: bool) -> io::Result<ChildGuard> {
        fs::create_dir_all(self.folder.join(WORK))?;
        let mut command = network::wrapped(&network::die_with_parent(), &self.binary);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("PURLIN_") {
                command.env_remove(name);
            }
        }
        command.args(words).envs(self.mutant.iter().flat_map(|name| bug_variables(name)));
        if is_source {
            command.args(["-b", &self.bootstrap]);
            command.envs(self.command_config.iter().map(|path| ("PURLIN_COMMAND_CONFIG", path)));
        }
        command.stdin(Stdio::null()).stdout(File::create(self.file(name, "out"))?);
        command.stderr(File::create(self.file(name, "err"))?).spawn().map(ChildGuard)
    }

    /// Waits for a started command for up to `limit`, and returns its output.
    async fn finish(
        &self,
        name: &str,
        running: io::Result<ChildGuard>,
        limit: Duration,
    ) -> CommandOutput {
        let mut running = match running {
            Ok(running) => running,
            Err(error) => {
                return CommandOutput { stderr: error.to_string(), ..CommandOutput::default() };
            }
        };
        let begun = Instant::now();
        let mut status = None;
        while status.is_none() && begun.elapsed() < limit {
            tokio::time::sleep(POLL_EVERY).await;
            status = running.0.try_wait().ok().flatten();
        }
        let read = |extension| fs::read_to_string(self.file(name, extension)).unwrap_or_default();
        CommandOutput {
            code: status.and_then(|status| status.code()),
            stdout: read("out"),
            stderr: read("err"),
        }
    }

    /// Runs a command against the cluster under test, and kills it after `limit`.
    pub(crate) async fn run_on_cluster(
        &self,
        name: &str,
        words: &[&str],
        limit: Option<Duration>,
    ) -> CommandOutput {
        self.finish(name, self.spawn(name, words, true), limit.unwrap_or(COMMAND_MAX)).await
    }

    /// Runs a command without adding the address of the cluster under test, so `words` must name a
    /// cluster.
    pub(super) async fn run(&self, name: &str, words: &[&str]) -> CommandOutput {
        self.finish(name, self.spawn(name, words, false), COMMAND_MAX).await
    }

    /// Starts a new cluster of one node to restore into. Its log cleaner is off, so that it shows a
    /// backup exactly as it is.
    pub(super) async fn start_target(
        &self,
        settings: &[&str],
    ) -> io::Result<(ChildGuard, Address)> {
        let data = self.folder.join(WORK).join("data");
        if data.exists() {
            fs::remove_dir_all(&data)?;
        }
        let data = data.to_string_lossy();
        let any = "127.0.0.1:0";
        let mut words = vec!["node", "init", "--data-dir", &data];
        words.extend(["--kafka", any, "--rpc", any, "--admin", any]);
        words.extend(["--set", "log.cleaner.enable=false"]);
        words.extend(["--set", "offsets.topic.num.partitions=1"]);
        words.extend(settings.iter().flat_map(|setting| ["--set", *setting]));
        let (running, [kafka, _]) = self.start_node("node", &words).await?;
        Ok((running, kafka))
    }

    pub(super) fn data_dir(&self, name: &str) -> String {
        self.file(name, "data").to_string_lossy().into_owned()
    }

    /// Runs a `purlin node` command until it is ready. Returns its Kafka and rpc addresses.
    pub(super) async fn start_node(
        &self,
        name: &str,
        words: &[&str],
    ) -> io::Result<(ChildGuard, [Address; 2])> {
        let mut running = self.spawn(name, words, false)?;
        let begun = Instant::now();
        while begun.elapsed() < COMMAND_MAX && running.0.try_wait()?.is_none() {
            let output_text = fs::read_to_string(self.file(name, "out"))?;
            let address =
                |key| Address::parse(output_text.split_once(key)?.1.split_once(' ')?.0).ok();
            if let [Some(kafka), Some(rpc)] = ["ready kafka=", " rpc="].map(address) {
                return Ok((running, [kafka, rpc]));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        let log = self.file(name, "err");
        Err(io::Error::other(format!("the node did not start; see {}", log.display())))
    }
}
