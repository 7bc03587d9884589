//! The processes and the directory of the throw-away cluster of `purlin dev`. Dropping `Nodes`
//! removes both.
//!
//! Each node prints reports on its stdout, as lines of JSON: first the result of its start, and
//! then, with `--chaos`, what happens to the connections of the application under test.

use super::DevArgs;
use super::chaos::{CLIENT_ID, Event, FaultTracker};
use super::secure::{self, Login};
use super::serve::{self, Addresses, NodeSpec, Report, Start, StartResult, StartedNode};
use super::settings::Settings;
use purlin_base::env::disk::{Disk as _, RealDisk};
use purlin_base::env::{rng, spawn};
use purlin_base::types::DirectoryId;
use purlin_client_core::{Address, Cluster, ClusterOptions};
use purlin_settings::config::IMAGE_VARIABLE;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::Format;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpSocket;
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// How long a node may take to start or to stop.
const START_STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the last reports of a dead node may take to be read.
const LAST_REPORTS_TIMEOUT: Duration = Duration::from_secs(5);

/// The running nodes of the cluster. A node's index is one less than its id.
pub(super) struct Nodes {
    /// The cluster's random name, from which its directory's name is derived.
    name: String,
    directory: PathBuf,
    /// The settings that each node starts with.
    settings: Vec<String>,
    /// The value of `group.coordinator.rebalance.protocols`, if it was given.
    protocols: Option<String>,
    /// The password generated for `--secure`, if that was given.
    password: Option<String>,
    /// The seed of `--chaos`. If there is one, the nodes log only if `PURLIN_LOG` is set.
    seed: Option<u64>,
    /// Counts the faults that the application under test has experienced.
    tracker: FaultTracker,
    /// Whether the cluster serves tests. Its nodes then ignore settings in the environment, which
    /// could name another cluster's address or bucket.
    is_for_tests: bool,
    /// The process of each node, by index.
    children: Vec<Child>,
    /// What each node reported at its first start, such as its addresses, by index.
    started: Vec<StartedNode>,
    /// For each node's index, the task that reads its reports and returns how many connections it
    /// left open.
    report_readers: BTreeMap<usize, JoinHandle<Option<usize>>>,
    /// Sockets that keep the nodes' ports bound while `--chaos` has a node down.
    port_reservations: Vec<TcpSocket>,
}

impl Nodes {
    pub(super) fn new(
        args: &DevArgs,
        settings: &Settings,
        seed: Option<u64>,
        tracker: FaultTracker,
    ) -> Result<Self, Failure> {
        let name = DirectoryId(rng::id_bytes()).to_string();
        let directory = serve::directory(&name);
        RealDisk.create_dir_all(&directory).map_err(|error| {
            Failure::new(format!("cannot create {}: {error}", directory.display()), "set TMPDIR")
        })?;
        Ok(Self {
            name,
            directory,
            settings: settings.node_settings.clone(),
            protocols: settings.protocols.clone(),
            password: args.secure.then(secure::new_password),
            seed,
            tracker,
            is_for_tests: args.chaos
                || !args.command.is_empty()
                || args.output.format != Format::Table,
            children: Vec::new(),
            started: Vec::new(),
            report_readers: BTreeMap::new(),
            port_reservations: Vec::new(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn started(&self) -> &[StartedNode] {
        &self.started
    }

    pub(super) fn bootstrap(&self) -> String {
        self.started
            .iter()
            .map(|node| node.addresses.with_loopback_for_wildcards().kafka.to_string())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// The credentials for clients, if the cluster is secure.
    pub(super) fn login(&self) -> Option<Login> {
        Some(Login::new(&serve::data_dir(&self.name, 0), self.password.as_ref()?))
    }

    pub(super) async fn connect(&self) -> Result<Arc<Cluster>, Failure> {
        let bootstrap = self
            .started
            .iter()
            .map(|node| node.addresses.with_loopback_for_wildcards().kafka)
            .map(|address| Address::new(address.ip().to_string(), address.port()))
            .collect();
        let options = ClusterOptions {
            bootstrap,
            client_id: CLIENT_ID.to_owned(),
            reach_timeout_ms: 30_000,
            ..ClusterOptions::default()
        };
        let security = self.login().map(|login| login.security()).transpose()?;
        Ok(Cluster::connect_with(options, security.unwrap_or_default()).await?)
    }

    /// Starts one more node. The first creates the cluster, and later ones join it.
    pub(super) async fn add(&mut self) -> Result<(), Failure> {
        let start =
            self.started.first().map_or(Start::Init, |node| Start::Join(node.addresses.rpc));
        self.children.push(self.spawn()?);
        let started = self.start(self.started.len(), start).await?;
        if serve::has_reserved_ports(self.seed) {
            let Addresses { kafka, rpc, admin, registry, http } = started.addresses;
            let all = [kafka, rpc, admin].into_iter().chain(registry).chain(http);
            // A failed reservation is ignored, since it matters only if another program takes the
            // port.
            self.port_reservations.extend(all.flat_map(reserve_port));
        }
        self.started.push(started);
        Ok(())
    }

    /// Starts a node by running this command again with `--as-node`. It gets its own process group,
    /// so that Ctrl-C does not stop the cluster while the user's command may still need it.
    fn spawn(&self) -> io::Result<Child> {
        let mut arguments: Vec<_> = std::env::args_os().skip(1).collect();
        arguments.insert(
            arguments.iter().position(|argument| argument == "--").unwrap_or(arguments.len()),
            "--as-node".into(),
        );
        let mut command = Command::new(std::env::current_exe()?);
        for name in std::env::vars_os().filter_map(|variable| variable.0.into_string().ok()) {
            if self.is_for_tests
                && (name.starts_with("PURLIN_") || name.starts_with("KAFKA_"))
                && !["PURLIN_LOG", "PURLIN_LOG_FORMAT", IMAGE_VARIABLE].contains(&&*name)
            {
                command.env_remove(name);
            }
        }
        if self.seed.is_some() && std::env::var_os("PURLIN_LOG").is_none() {
            command.env("PURLIN_LOG", "off");
        }
        command
            .args(arguments)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
    }

    fn send_line(&mut self, index: usize, line: &str) -> io::Result<()> {
        writeln!(self.children[index].stdin.as_ref().expect("invariant: it is piped"), "{line}")
    }

    /// Sends a spawned process its settings, and waits for the result of its start.
    async fn start(&mut self, index: usize, start: Start) -> StartResult {
        let spec = NodeSpec {
            cluster: self.name.clone(),
            index,
            start,
            settings: self.settings.clone(),
            password: self.password.clone(),
            seed: self.seed,
            lost: self.tracker.lost_apis(),
            protocols: self.protocols.clone(),
        };
        let reply = async {
            self.send_line(index, &serde_json::to_string(&spec).ok()?).ok()?;
            let stdout =
                pipe::Receiver::from_owned_fd(self.children[index].stdout.take()?.into()).ok()?;
            let (ready, reply) = oneshot::channel();
            let reading = read_reports(stdout, index + 1, ready, self.tracker.clone());
            self.report_readers.insert(index, spawn::spawn("reports", reading));
            reply.await.ok()
        };
        timeout(START_STOP_TIMEOUT, reply)
            .await
            .ok()
            .flatten()
            .unwrap_or_else(|| Err(node_failure(index, "did not start")))
    }

    /// Stops a node, and starts it on the same ports after `downtime`. With `is_clean` the node is
    /// asked to shut down, and otherwise it is killed.
    pub(super) async fn restart(
        &mut self,
        index: usize,
        is_clean: bool,
        downtime: Duration,
    ) -> Result<(), Failure> {
        if is_clean && self.send_line(index, "stop").is_ok() {
            let _ = timeout(
                START_STOP_TIMEOUT,
                super::command::first_exit(&mut self.children[index..=index]),
            )
            .await;
        }
        self.children[index].kill()?;
        self.children[index].wait()?;
        if let Some(reader) = self.report_readers.remove(&index)
            && let Ok(Ok(Some(open_connections))) = timeout(LAST_REPORTS_TIMEOUT, reader).await
        {
            self.tracker.add_broken_connections(open_connections);
        }
        sleep(downtime).await;
        self.children[index] = self.spawn()?;
        self.start(index, Start::Again(self.started[index].addresses)).await.map(drop)
    }

    /// Removes the cluster, and reads its last reports.
    pub(super) async fn finish(mut self) {
        let report_readers = std::mem::take(&mut self.report_readers);
        drop(self);
        let _ =
            timeout(LAST_REPORTS_TIMEOUT, futures::future::join_all(report_readers.into_values()))
                .await;
    }

    /// Fails when a node ends by itself.
    pub(super) async fn watch(&mut self) -> Result<Infallible, Failure> {
        let (index, status) = super::command::first_exit(&mut self.children).await?;
        Err(node_failure(index, &format!("ended with {status}")))
    }
}

/// Reads a node's reports until it ends. Returns how many of the application's connections were
/// still open.
async fn read_reports(
    stdout: pipe::Receiver,
    node: usize,
    ready: oneshot::Sender<StartResult>,
    tracker: FaultTracker,
) -> usize {
    let mut lines = BufReader::new(stdout).lines();
    let mut ready = Some(ready);
    let mut open_connections = 0_usize;
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line) {
            Ok(Report::Ready(reply)) => {
                if let Some(ready) = ready.take() {
                    let _ = ready.send(reply);
                }
            }
            Ok(Report::Seen(event)) => {
                match event {
                    Event::Connected => open_connections += 1,
                    Event::Disconnected { .. } => {
                        open_connections = open_connections.saturating_sub(1)
                    }
                    _ => {}
                }
                tracker.record(node, event);
            }
            // A kill can cut the last line short.
            Err(_) => {}
        }
    }
    open_connections
}

fn node_failure(index: usize, cause: &str) -> Failure {
    Failure::new(format!("node {} {cause}", index + 1), "PURLIN_LOG=info, for its log")
}

/// Binds a node's port, so that no other program takes it while the node is down. Connections to
/// the port are refused during that time.
fn reserve_port(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    // With `SO_REUSEADDR` left on, any other server could bind the port too.
    socket.set_reuseaddr(false)?;
    Ok(socket)
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        // All nodes get SIGSTOP before any is killed. Otherwise a node that still runs could see
        // another one die, and report that as a fault.
        for child in &self.children {
            let _ = kill_process(Pid::from_child(child), Signal::STOP);
        }
        for child in &mut self.children {
            let _ = child.kill().and_then(|()| child.wait());
        }
        if let Err(error) = RealDisk.remove_dir_all(&self.directory) {
            warn(&format!(
                "cannot remove {}: {error}; remove it by hand",
                self.directory.display()
            ));
        }
    }
}
