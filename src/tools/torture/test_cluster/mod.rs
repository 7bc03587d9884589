//! The cluster under test: its processes, the network between them, the disks below them.
//!
//! If the run has root rights, each node has a network namespace, and a disk whose power can be
//! cut. Otherwise all nodes are on loopback behind relays, and there are no disk faults.
//!
//! Invariant: a node that the run has ended is marked as down. Any other exit is reported as a
//! failure of the test.
//!
//! No process outlives the run: dropping the cluster kills every process that it started.
//!
//! A relay is a TCP proxy in front of a node that simulates network faults. A node's number is its
//! position in the cluster, from 1. A replacement keeps the number, but has a new node id.

mod bucket;
mod links;
mod local_cluster;
mod process;
mod proxy;
mod secure;

pub(super) use bucket::access_key;
pub(super) use links::Links;
pub use local_cluster::LocalCluster;
pub(super) use local_cluster::clock_library;
pub(super) use process::Node;
pub use proxy::ProxyKind;
pub(super) use secure::Secrets;

use super::check::NOT_STOPPED;
use super::disk::{FileSystem, PowerCut, PowerDisk};
use super::network::{self, Network};
use super::note::State;
use super::recorder::Recorder;
use super::relay::Relays;
use super::results::{FOLDERS, HEALTH_FILE};
use super::s3;
use proxy::Proxy;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// An error that prevents testing a cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on this machine failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A node failed while no fault was active.
    #[error("node {number} {what}; the end of its log:\n{log}")]
    Node {
        /// Its number.
        number: usize,
        /// What it did.
        what: String,
        /// What it logged last.
        log: String,
    },
}

/// The configuration of the cluster to start.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    /// The directory for the nodes' logs and data.
    pub(super) folder: PathBuf,
    /// The number of nodes at the start.
    pub(super) nodes: usize,
    /// The program that the nodes run.
    pub(super) binary: PathBuf,
    /// Whether links can be delayed. Only relays can delay them, so relays are then used even if
    /// namespaces are available.
    pub(super) has_delays: bool,
    /// Whether clients bypass the relays, as no link will fail.
    pub(super) is_direct: bool,
    /// Whether nodes bypass the relays too, as no link will be slow either.
    pub(super) are_peers_direct: bool,
    /// Whether the nodes get a bucket. Its S3 server listens on loopback, which a node in its own
    /// network namespace cannot reach. The nodes then use relays instead.
    pub(super) has_bucket: bool,
    /// Whether the nodes open their HTTP ports.
    pub(super) has_http: bool,
    /// The proxy in front of the HTTP ports, if any.
    pub(super) proxy: Option<ProxyKind>,
    /// The command-line arguments that give every node its settings.
    pub(super) settings: Vec<String>,
    /// The environment variables of every node.
    pub(super) variables: Vec<(String, String)>,
    /// The secrets of a secure cluster, or `None` for a plaintext one.
    pub(super) secrets: Option<Secrets>,
    /// Whether this process runs in the namespaces of `network::enter`.
    pub(super) uses_namespaces: bool,
    /// Whether each node gets a simulated disk, which loses unsynced data when its power is cut.
    pub(super) has_disks: bool,
    /// The real file system on that disk, if any.
    pub(super) file_system: Option<FileSystem>,
    /// The library that sets the nodes' clocks, if the run sets clocks.
    pub(super) clock_library: Option<PathBuf>,
    /// Gets a note whenever a process starts, pauses or ends.
    pub(super) recorder: std::sync::Arc<Recorder>,
}

/// The cluster.
#[derive(Debug)]
pub(super) struct TestCluster {
    /// The nodes. They are dropped before the disks, which must have no open files by then.
    pub(super) nodes: Vec<Node>,
    /// The network between the nodes, through which faults are injected.
    pub(super) links: Links,
    /// The in-memory S3 server that the nodes use, if any.
    pub(super) bucket: Option<std::sync::Arc<s3::Server>>,
    /// The nodes' simulated disks, whose power can be cut, in the order of the nodes' numbers.
    disks: Vec<PowerDisk>,
    /// The proxy in front of the HTTP ports, if any.
    proxy: Option<Proxy>,
    plan: Plan,
}

impl TestCluster {
    /// Starts the nodes, one after the other, and waits until all serve.
    pub(super) async fn start(plan: Plan) -> Result<Self, Error> {
        if plan.uses_namespaces {
            network::enable_loopback()?;
        }
        // The links include a spare number, for a node that joins later.
        let links = match plan.uses_namespaces && !plan.has_delays && !plan.has_bucket {
            true => Links::Namespaces(Network::new(plan.nodes + 1)?),
            false => Links::Relayed(Relays::new(plan.nodes + 1).await?),
        };
        let bucket = plan.has_bucket.then(s3::Server::start).transpose()?.map(Into::into);
        let mut test_cluster =
            Self { nodes: Vec::new(), links, bucket, disks: Vec::new(), proxy: None, plan };
        for number in 1..=test_cluster.plan.nodes {
            test_cluster.add(number).await?;
        }
        if let Some(kind) = test_cluster.plan.proxy {
            let nodes = Vec::from_iter(
                (1..=test_cluster.plan.nodes).map(|at| test_cluster.http_address(at)),
            );
            let has_tls = test_cluster.plan.secrets.is_some();
            test_cluster.proxy =
                Some(Proxy::start(kind, &test_cluster.plan.folder, &nodes, has_tls).await?);
        }
        Ok(test_cluster)
    }

    /// Starts a node with an empty disk. The first creates the cluster, and the others join it.
    pub(super) async fn add(&mut self, number: usize) -> Result<(), Error> {
        let data = self.prepare_data_dir(number)?;
        let seeds = self.seeds(number);
        let subcommand: Vec<&str> = match seeds.as_str() {
            "" => vec!["init"],
            seeds => vec!["join", "--seed", seeds],
        };
        let mut variables = self.clock_variables(number)?;
        variables.extend(self.plan.variables.iter().cloned());
        variables.extend(self.plan.secrets.iter().flat_map(Secrets::variables));
        variables.extend(self.bucket_variables(number));
        let node = Node::new(number, &self.plan, data, &self.links);
        let mut node = node.with(&self.plan.settings, &variables);
        node.launch(&subcommand)?;
        node.wait_ready().await?;
        self.nodes.push(node);
        Ok(())
    }

    /// The RPC addresses of the other nodes, as `--seed` takes them.
    fn seeds(&self, number: usize) -> String {
        let others = self.nodes.iter().filter(|node| node.number != number);
        others.map(Node::rpc).collect::<Vec<_>>().join(",")
    }

    /// Replaces a node that is down and has lost its data. The new node gets a new id.
    pub(super) async fn replace(&mut self, number: usize) -> Result<(), Error> {
        let seeds = self.seeds(number);
        if let Some(node) = self.node(number) {
            node.launch(&["join", "--seed", &seeds])?;
            node.wait_ready().await?;
        }
        Ok(())
    }

    fn prepare_data_dir(&mut self, number: usize) -> Result<PathBuf, Error> {
        let data = self.plan.folder.join(format!("node-{number}"));
        fs::create_dir_all(&data)?;
        if !self.plan.has_disks || number > self.plan.nodes {
            return Ok(data.join("data"));
        }
        let store = self.plan.folder.join(format!("disk-{number}"));
        fs::create_dir_all(&store)?;
        self.disks.push(match self.plan.file_system {
            None => PowerDisk::mount(&store, &data)?,
            Some(kind) => {
                let below = self.plan.folder.join(format!("disk-{number}-mount"));
                fs::create_dir_all(&below)?;
                let mut disk = PowerDisk::mount(&store, &below)?;
                disk.format(kind, &data)?;
                disk
            }
        });
        Ok(data.join("data"))
    }

    /// The environment that makes libfaketime read a node's clock offset from a file.
    fn clock_variables(&self, number: usize) -> Result<Vec<(String, String)>, Error> {
        let Some(library) = &self.plan.clock_library else { return Ok(Vec::new()) };
        let file = self.clock_file(number);
        fs::write(&file, "+0\n")?;
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let variables = [
            ("LD_PRELOAD", text(library)),
            ("FAKETIME_TIMESTAMP_FILE", text(&file)),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ];
        Ok(variables.map(|(name, value)| (name.to_owned(), value)).to_vec())
    }

    fn clock_file(&self, number: usize) -> PathBuf {
        self.plan.folder.join(format!("node-{number}.clock"))
    }

    /// Offsets a node's clock by `seconds`, if the run sets clocks.
    pub(super) fn set_clock(&self, number: usize, seconds: i64) -> Result<(), Error> {
        if self.plan.clock_library.is_none() {
            return Ok(());
        }
        // The file is replaced by a rename, so that a node never reads half of it.
        let file = self.clock_file(number);
        let temporary = self.plan.folder.join("clock-draft");
        fs::write(&temporary, format!("{seconds:+}\n"))?;
        Ok(fs::rename(temporary, file)?)
    }

    /// `HOST:PORT` of every node, for clients.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.kafka().to_owned()).collect()
    }

    /// The HTTP URL for every node number, including the spare number for a node that joins later.
    pub(super) fn http_urls(&self) -> Vec<String> {
        let scheme = if self.plan.secrets.is_some() { "https" } else { "http" };
        let url = |number| format!("{scheme}://{}", self.http_address(number));
        (1..=self.plan.nodes + 1).map(url).collect()
    }

    fn http_address(&self, number: usize) -> String {
        let (listen_host, [.., port], relay) = self.links.endpoints(number, self.plan.is_direct);
        format!("{}:{port}", relay.unwrap_or(listen_host))
    }

    pub(super) fn proxy_url(&self) -> Option<String> {
        self.proxy.as_ref().map(Proxy::url)
    }

    /// The numbers of all nodes.
    pub(super) fn numbers(&self) -> Vec<usize> {
        self.nodes.iter().map(|node| node.number).collect()
    }

    /// The program that the nodes run.
    pub(super) fn binary(&self) -> &Path {
        &self.plan.binary
    }

    /// Where a copy of a node's data directory goes.
    pub(super) fn copy_folder(&self, number: usize) -> PathBuf {
        self.plan.folder.join(format!("node-{number}-copy"))
    }

    /// Where the latest health report goes.
    pub(super) fn health_file(&self) -> PathBuf {
        self.plan.folder.join(HEALTH_FILE)
    }

    /// The node with that number.
    pub(super) fn node(&mut self, number: usize) -> Option<&mut Node> {
        self.nodes.iter_mut().find(|node| node.number == number)
    }

    /// The number of the node with this id.
    pub(super) fn number_of(&self, id: i32) -> Option<usize> {
        self.nodes.iter().find(|node| node.id == id).map(|node| node.number)
    }

    /// The disk of a node, if it has one that can fail.
    pub(super) fn disk(&mut self, number: usize) -> Option<&mut PowerDisk> {
        self.disks.get_mut(number.checked_sub(1)?)
    }

    /// Acts on the disk of each of these nodes that has one.
    pub(super) fn on_disks(&self, numbers: &[usize], act: impl Fn(&PowerDisk)) {
        numbers.iter().filter_map(|number| self.disks.get(number.checked_sub(1)?)).for_each(act);
    }

    /// Acts on these nodes, in the order of `numbers`.
    pub(super) fn on_nodes(
        &mut self,
        numbers: &[usize],
        act: fn(&mut Node) -> Result<(), Error>,
    ) -> Result<(), Error> {
        numbers.iter().try_for_each(|number| self.node(*number).map_or(Ok(()), act))
    }

    /// Starts those of these nodes that are down, without waiting for [`Self::all_ready`]. Returns
    /// a message for each node whose previous process had not stopped in time.
    pub(super) async fn launch(&mut self, numbers: &[usize]) -> Result<Vec<String>, Error> {
        let mut stop_failures = Vec::new();
        let down = |node: &&mut Node| numbers.contains(&node.number) && node.state == State::Down;
        for node in self.nodes.iter_mut().filter(down) {
            if !node.wait().await? {
                stop_failures.push(node.describe_exit(NOT_STOPPED));
            }
            node.launch(&["start"])?;
        }
        Ok(stop_failures)
    }

    /// Waits until every node that runs is ready.
    pub(super) async fn all_ready(&mut self) -> Result<(), Error> {
        for node in self.nodes.iter_mut().filter(|node| node.state == State::Up) {
            node.wait_ready().await?;
        }
        Ok(())
    }

    /// Kills nodes in the same moment, and waits until they are gone.
    pub(super) async fn kill(&mut self, numbers: &[usize]) -> Result<(), Error> {
        self.send_kill(numbers)?;
        for node in self.nodes.iter_mut().filter(|node| numbers.contains(&node.number)) {
            node.wait().await?;
        }
        Ok(())
    }

    /// Sends SIGKILL to these nodes, without waiting for them.
    fn send_kill(&mut self, numbers: &[usize]) -> Result<(), Error> {
        let mut targets = self.nodes.iter_mut().filter(|node| numbers.contains(&node.number));
        targets.try_for_each(Node::kill)
    }

    /// Kills the nodes and power-cycles their disks, which lose unsynced data as `cut` says.
    pub(super) async fn cut_power(
        &mut self,
        numbers: &[usize],
        cut: impl Fn(usize) -> PowerCut,
    ) -> Result<(), Error> {
        self.send_kill(numbers)?;
        // The disks go off before the wait, because a killed process still finishes its current
        // sync, which must save nothing.
        self.on_disks(numbers, PowerDisk::power_off);
        self.kill(numbers).await?;
        for number in numbers {
            if let Some(disk) = self.disk(*number) {
                disk.lift_faults();
                disk.power_cycle(cut(*number))?;
            }
        }
        Ok(())
    }

    /// Ends the nodes and removes what they stored.
    pub(super) fn discard(mut self) -> io::Result<()> {
        self.end_nodes();
        self.disks.clear();
        let folder = self.plan.folder.clone();
        drop(self);
        clear(&folder)
    }

    /// Ends the nodes and leaves what they stored below `node-N`, for people to look at.
    pub(super) fn export_files(mut self) -> io::Result<()> {
        self.end_nodes();
        self.save_bucket()?;
        std::mem::take(&mut self.disks).into_iter().try_for_each(PowerDisk::export_files)
    }

    fn end_nodes(&mut self) {
        // Hung syncs are released first, because a process that waits in one cannot be reaped.
        self.disks.iter().for_each(|disk| disk.hang_syncs(false));
        self.nodes.clear();
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.end_nodes();
    }
}

/// Removes what the nodes of a run stored in its folder.
pub(super) fn clear(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if secure::FILES.iter().any(|name| entry.file_name() == *name) {
            fs::remove_file(entry.path())?;
            continue;
        }
        if FOLDERS
            .iter()
            .chain([&bucket::FOLDER, &proxy::FOLDER])
            .any(|name| entry.file_name() == *name)
        {
            fs::remove_dir_all(entry.path())?;
            continue;
        }
        match (
            suffix_after_number(&entry.file_name().to_string_lossy()),
            entry.file_type()?.is_dir(),
        ) {
            (Some("" | "-mount" | "-copy"), true) => fs::remove_dir_all(entry.path())?,
            (Some(".clock" | ".out" | ".log"), false) => fs::remove_file(entry.path())?,
            _ => {}
        }
    }
    Ok(())
}

/// What follows the number in names such as `node-3` and `node-3.out`.
fn suffix_after_number(name: &str) -> Option<&str> {
    let rest = name.strip_prefix("node-").or_else(|| name.strip_prefix("disk-"))?;
    let kind = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
    (kind.len() < rest.len()).then_some(kind)
}
