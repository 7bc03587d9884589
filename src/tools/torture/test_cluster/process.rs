//! Starts, signals and watches the process of one node.

use super::{Error, Links, Plan};
use crate::check::NOT_READY;
use crate::network::{self, Network};
use crate::note::{Note, State};
use crate::recorder::Recorder;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a node may take to be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a node may take to stop when it is told to.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the state of a process is polled.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Bytes of a node's log that an error shows.
const LOG_TAIL_BYTES: usize = 2_000;

/// A node of the cluster under test.
#[derive(Debug)]
pub(crate) struct Node {
    /// Its number, from 1 on.
    pub(crate) number: usize,
    /// Its node id, once it has one.
    pub(crate) id: i32,
    pub(crate) state: State,
    /// Its data directory.
    pub(crate) data: PathBuf,
    /// Whether it runs in a network namespace of its own.
    uses_namespaces: bool,
    /// Whether it uses the test run's S3 bucket. It then inherits no `AWS_` variables, so that it
    /// cannot reach another bucket.
    has_bucket: bool,
    /// Whether it opens its HTTP port.
    has_http: bool,
    /// Listeners: kafka, rpc, admin, http.
    listeners: [String; 4],
    /// The advertised Kafka and RPC addresses, if the node is behind relays, which are the TCP
    /// proxies that simulate network faults.
    relays: Option<[String; 2]>,
    /// The test run's directory, which receives the node's log and output.
    folder: PathBuf,
    binary: PathBuf,
    /// Arguments of every start.
    settings: Vec<String>,
    /// A broker setting, as `KEY=VALUE`, that replaces the usual value.
    setting_override: Option<String>,
    /// Environment variables of every start.
    variables: Vec<(String, String)>,
    child: Option<Child>,
    /// Writes the history of the test run.
    recorder: Arc<Recorder>,
}

impl Node {
    pub(super) fn new(number: usize, plan: &Plan, data: PathBuf, links: &Links) -> Self {
        let (listen_host, ports, relay) = links.endpoints(number, plan.is_direct);
        let (.., peer_relay) = links.endpoints(number, plan.are_peers_direct);
        let [kafka, rpc, ..] = ports;
        let client_host = relay.as_ref().unwrap_or(&listen_host);
        Self {
            number,
            id: 0,
            state: State::Down,
            data,
            uses_namespaces: matches!(links, Links::Namespaces(_)),
            has_bucket: plan.has_bucket,
            has_http: plan.has_http,
            listeners: ports.map(|port| format!("{listen_host}:{port}")),
            relays: peer_relay
                .map(|host| [format!("{client_host}:{kafka}"), format!("{host}:{rpc}")]),
            folder: plan.folder.clone(),
            binary: plan.binary.clone(),
            settings: Vec::new(),
            setting_override: None,
            variables: Vec::new(),
            child: None,
            recorder: Arc::clone(&plan.recorder),
        }
    }

    /// Sets the arguments and environment variables of every start.
    pub(super) fn with(mut self, settings: &[String], variables: &[(String, String)]) -> Self {
        settings.clone_into(&mut self.settings);
        variables.clone_into(&mut self.variables);
        self
    }

    /// Sets a `KEY=VALUE` setting for later starts of the node. `None` removes it again.
    pub(crate) fn override_setting(&mut self, setting: Option<&str>) {
        self.setting_override = setting.map(str::to_owned);
    }

    /// `HOST:PORT` for clients.
    pub(crate) fn kafka(&self) -> &str {
        self.relays.as_ref().map_or(&self.listeners[0], |relays| &relays[0])
    }

    /// `HOST:PORT` for other nodes.
    pub(super) fn rpc(&self) -> &str {
        self.relays.as_ref().map_or(&self.listeners[1], |relays| &relays[1])
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.folder.join(format!("node-{}.log", self.number))
    }

    /// The file that receives the node's standard output.
    fn stdout_file(&self) -> PathBuf {
        self.folder.join(format!("node-{}.out", self.number))
    }

    /// Starts the process with `node SUBCOMMAND…`.
    pub(super) fn launch(&mut self, subcommand: &[&str]) -> Result<(), Error> {
        let prefix = if self.uses_namespaces {
            Network::within(self.number)
        } else {
            network::die_with_parent()
        };
        let mut command = network::wrapped(&prefix, &self.binary);
        // The nodes must not inherit the variables that configure this command.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            let is_replaced = self.has_bucket && text.starts_with("AWS_");
            if is_replaced || text.starts_with("PURLIN_") && name != "PURLIN_LOG" {
                command.env_remove(name);
            }
        }
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
        let [kafka, rpc, admin, http] = &self.listeners;
        command
            .arg("node")
            .args(subcommand)
            .arg("--data-dir")
            .arg(&self.data)
            .args(["--kafka", kafka, "--rpc", rpc, "--admin", admin])
            .args(&self.settings)
            .args(self.setting_override.iter().flat_map(|setting| ["--set", setting.as_str()]));
        if let Some([kafka, rpc]) = &self.relays {
            command.args(["--advertise", kafka, "--advertise-rpc", rpc]);
        }
        if self.has_http {
            command.args(["--http", http]);
        }
        let child = command
            // The node gets its own process group, so that Ctrl-C reaches only the test runner.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(File::create(self.stdout_file())?)
            .stderr(log)
            .spawn()?;
        self.child = Some(child);
        self.set_state(State::Up);
        Ok(())
    }

    /// Sets the node's state, and records the change in the run's history.
    fn set_state(&mut self, state: State) {
        self.state = state;
        self.recorder.annotate(&Note::Process { node: self.number, state });
    }

    /// Waits until the node serves, and learns its id.
    pub(super) async fn wait_ready(&mut self) -> Result<(), Error> {
        let begun = Instant::now();
        loop {
            let stdout_text = fs::read_to_string(self.stdout_file())?;
            if let Some(line) = stdout_text.lines().next().filter(|line| line.starts_with("ready "))
            {
                return self.parse_ready_line(line);
            }
            if !self.runs()? {
                return Err(self.node_error("ended before it was ready"));
            }
            if begun.elapsed() > READY_TIMEOUT {
                return Err(self.node_error(NOT_READY));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    fn parse_ready_line(&mut self, ready: &str) -> Result<(), Error> {
        let field = |name: &str| {
            let mut fields = ready.split_whitespace().filter_map(|word| word.split_once('='));
            fields.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
        };
        let id = field("node").and_then(|id| id.parse().ok());
        let id = id.ok_or_else(|| self.node_error("said something else than ready"))?;
        if std::mem::replace(&mut self.id, id) != id {
            self.recorder.annotate(&Note::Id { node: self.number, id });
        }
        Ok(())
    }

    fn node_error(&self, what: &str) -> Error {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let from = (log.len().saturating_sub(LOG_TAIL_BYTES)..=log.len())
            .find(|at| log.is_char_boundary(*at))
            .unwrap_or_default();
        Error::Node { number: self.number, what: what.to_owned(), log: log[from..].to_owned() }
    }

    /// Whether the process runs.
    pub(crate) fn runs(&mut self) -> Result<bool, Error> {
        match &mut self.child {
            Some(child) => Ok(child.try_wait()?.is_none()),
            None => Ok(false),
        }
    }

    /// A message that says `what` the node did, with the end of its log.
    pub(crate) fn describe_exit(&self, what: &str) -> String {
        self.node_error(what).to_string()
    }

    fn signal(&self, signal: Signal) -> Result<(), Error> {
        let pid = self.child.as_ref().and_then(|child| i32::try_from(child.id()).ok());
        match pid.and_then(Pid::from_raw) {
            Some(pid) => Ok(kill_process(pid, signal).map_err(std::io::Error::from)?),
            None => Ok(()),
        }
    }

    /// Sends SIGKILL. The process may take a moment to exit, which [`Self::wait`] waits for.
    pub(crate) fn kill(&mut self) -> Result<(), Error> {
        if let Some(child) = &mut self.child {
            child.kill()?;
        }
        self.set_state(State::Down);
        Ok(())
    }

    /// Pauses the process with SIGSTOP.
    pub(crate) fn pause(&mut self) -> Result<(), Error> {
        self.signal(Signal::STOP)?;
        self.set_state(State::Paused);
        Ok(())
    }

    /// Resumes the process with SIGCONT.
    pub(crate) fn resume(&mut self) -> Result<(), Error> {
        self.signal(Signal::CONT)?;
        self.set_state(State::Up);
        Ok(())
    }

    /// Asks the process to stop, with SIGTERM.
    pub(crate) fn terminate(&mut self) -> Result<(), Error> {
        self.signal(Signal::TERM)?;
        self.set_state(State::Down);
        Ok(())
    }

    /// Waits until the process has exited. Returns false if it had to be killed after
    /// `STOP_TIMEOUT`.
    pub(crate) async fn wait(&mut self) -> Result<bool, Error> {
        let begun = Instant::now();
        let mut was_killed = false;
        while self.runs()? {
            if begun.elapsed() > STOP_TIMEOUT && !was_killed {
                self.kill()?;
                was_killed = true;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        self.child = None;
        Ok(!was_killed)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // Errors mean that it is gone already, which is what is wanted.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
