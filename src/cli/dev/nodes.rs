//! The processes and the directory of a throw-away cluster. Both end with their owner.

use super::DevArgs;
use super::serve::{self, Addresses, Order, Reply, Start, Started};
use crate::cli::failure::{Failure, warn};
use crate::cli::output::Format;
use crate::client::admin::Admin;
use crate::client::{Address, Cluster, ClusterOptions};
use crate::env::disk::{Disk as _, RealDisk};
use crate::env::rng;
use crate::types::DirectoryId;
use rustix::process::{Pid, Signal, kill_process};
use std::convert::Infallible;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpSocket;
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

/// How long a node may take to start or to stop.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Nodes {
    name: String,
    directory: PathBuf,
    /// Then the nodes log only if `PURLIN_LOG` is set.
    is_quiet: bool,
    /// Then they ignore settings in the environment, which could name another cluster's address or bucket.
    is_for_tests: bool,
    children: Vec<Child>,
    started: Vec<Started>,
}

impl Nodes {
    pub(super) fn new(args: &DevArgs) -> Result<Self, Failure> {
        let name = DirectoryId(rng::id_bytes()).to_string();
        let directory = serve::directory(&name);
        RealDisk.create_dir_all(&directory).map_err(|error| {
            Failure::new(format!("cannot create {}: {error}", directory.display()), "set TMPDIR")
        })?;
        Ok(Self {
            name,
            directory,
            is_quiet: args.chaos,
            is_for_tests: args.chaos
                || !args.command.is_empty()
                || args.output.format != Format::Table,
            children: Vec::new(),
            started: Vec::new(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn started(&self) -> &[Started] {
        &self.started
    }

    pub(super) fn bootstrap(&self) -> String {
        self.started.iter().map(|it| it.addresses.kafka.to_string()).collect::<Vec<_>>().join(",")
    }

    pub(super) async fn admin(&self) -> Result<Admin, Failure> {
        let bootstrap = self
            .started
            .iter()
            .map(|it| Address::new(it.addresses.kafka.ip().to_string(), it.addresses.kafka.port()))
            .collect();
        Ok(Admin::new(
            Cluster::connect(ClusterOptions {
                bootstrap,
                reach_timeout_ms: 30_000,
                ..ClusterOptions::default()
            })
            .await?,
        ))
    }

    pub(super) async fn add(&mut self) -> Result<(), Failure> {
        let start = self.started.first().map_or(Start::Init, |it| Start::Join(it.addresses.rpc));
        self.children.push(self.spawn()?);
        let started = self.start(self.started.len(), start).await?;
        self.started.push(started);
        Ok(())
    }

    /// This command again, in its own process group: Ctrl-C is for the user's command, which may still need the cluster.
    fn spawn(&self) -> io::Result<Child> {
        let mut arguments: Vec<_> = std::env::args_os().skip(1).collect();
        arguments.insert(
            arguments.iter().position(|it| it == "--").unwrap_or(arguments.len()),
            "--as-node".into(),
        );
        let mut command = Command::new(std::env::current_exe()?);
        for name in std::env::vars_os().filter_map(|it| it.0.into_string().ok()) {
            if self.is_for_tests
                && (name.starts_with("PURLIN_") || name.starts_with("KAFKA_"))
                && !["PURLIN_LOG", "PURLIN_LOG_FORMAT"].contains(&&*name)
            {
                command.env_remove(name);
            }
        }
        if self.is_quiet && std::env::var_os("PURLIN_LOG").is_none() {
            command.env("PURLIN_LOG", "off");
        }
        command
            .args(arguments)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
    }

    fn tell(&mut self, index: usize, line: &str) -> io::Result<()> {
        writeln!(self.children[index].stdin.as_ref().expect("invariant: it is piped"), "{line}")
    }

    async fn start(&mut self, index: usize, start: Start) -> Reply {
        let order = serde_json::json!(Order { cluster: self.name.clone(), index, start });
        let reply = async {
            self.tell(index, &order.to_string()).ok()?;
            let stdout =
                pipe::Receiver::from_owned_fd(self.children[index].stdout.take()?.into()).ok()?;
            serde_json::from_str(&BufReader::new(stdout).lines().next_line().await.ok()??).ok()
        };
        timeout(TIMEOUT, reply)
            .await
            .ok()
            .flatten()
            .unwrap_or_else(|| Err(failed(index, "did not start")))
    }

    /// Stops a node, and starts it on the same ports after `downtime`.
    pub(super) async fn restart(
        &mut self,
        index: usize,
        is_clean: bool,
        downtime: Duration,
    ) -> Result<(), Failure> {
        if is_clean && self.tell(index, "stop").is_ok() {
            let _ = timeout(TIMEOUT, super::command::first_exit(&mut self.children[index..=index]))
                .await;
        }
        self.children[index].kill()?;
        self.children[index].wait()?;
        let addresses @ Addresses { kafka, rpc, admin, registry } = self.started[index].addresses;
        let mut reserved: Vec<_> =
            [kafka, rpc, admin].into_iter().chain(registry).map(reserve).collect();
        sleep(downtime).await;
        // Only Linux lets a listener share its port with a reservation.
        if !cfg!(target_os = "linux") {
            reserved.clear();
        }
        self.children[index] = self.spawn()?;
        self.start(index, Start::Again(addresses)).await.map(drop)
    }

    /// Fails when a node ends by itself.
    pub(super) async fn watch(&mut self) -> Result<Infallible, Failure> {
        let (index, status) = super::command::first_exit(&mut self.children).await?;
        Err(failed(index, &format!("ended with {status}")))
    }
}

fn failed(index: usize, how: &str) -> Failure {
    Failure::new(format!("node {} {how}", index + 1), "PURLIN_LOG=info, for its log")
}

/// Keeps the kernel from giving a port to another program. Connections are still refused.
fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.children.retain_mut(|it| matches!(it.try_wait(), Ok(None)));
        // First, so that none reports the end of another as a fault.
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
