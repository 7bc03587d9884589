//! A private network for a torture run. Each node has a namespace, a bridge joins them, and
//! firewall rules drop packets, in one direction if needed.
//!
//! Invariants:
//! - All of it lies in namespaces that the run made ([`enter`]): nothing outside is touched, and the kernel
//!   clears it away with the last process, whatever becomes of the run.
//! - Packets are dropped where they arrive, so that each direction can be cut by itself.
//!
//! This module never runs outside of namespaces of its own.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The required programs, each with its Debian package.
const REQUIRED_PROGRAMS: [(&str, &str); 4] =
    [("unshare", "util-linux"), ("nsenter", "util-linux"), ("ip", "iproute2"), ("nft", "nftables")];

/// Names a requirement for a private network that this machine lacks, if there is one.
#[must_use]
pub fn missing() -> Option<String> {
    if !purlin_base::env::platform::is_linux() {
        return Some("Linux".to_owned());
    }
    if !rustix::process::geteuid().is_root() {
        return Some("root".to_owned());
    }
    let is_installed = |program: &str| {
        let mut run = Command::new(program);
        run.arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
    };
    let absent = REQUIRED_PROGRAMS.iter().find(|(program, _)| !is_installed(program));
    if let Some((program, package)) = absent {
        return Some(format!("`{program}` (apt-get install {package})"));
    }
    // Even root may be unable to create namespaces in a container.
    let mut trial = Command::new("unshare");
    trial.args(NAMESPACES).args(["mount", "-t", "tmpfs", "none", "/run"]);
    let status_result = trial.stdin(Stdio::null()).stderr(Stdio::null()).status();
    let is_permitted = status_result.is_ok_and(|status| status.success());
    (!is_permitted)
        .then(|| "the right to make namespaces (a container needs --privileged)".to_owned())
}

/// The command prefix that kills a program when this process dies. It is empty if `setpriv` does
/// not work here.
#[must_use]
pub fn die_with_parent() -> Vec<String> {
    let arguments = ["setpriv", "--pdeathsig", "KILL"];
    let mut trial = Command::new(arguments[0]);
    trial.args(&arguments[1..]).arg("true").stdin(Stdio::null()).stderr(Stdio::null());
    match trial.status() {
        Ok(status) if status.success() => arguments.map(str::to_owned).to_vec(),
        _ => Vec::new(),
    }
}

/// A command for `binary`, with the prefix from [`die_with_parent`] or [`Network::within`].
pub(super) fn wrapped(prefix: &[String], binary: &Path) -> Command {
    let Some((program, arguments)) = prefix.split_first() else { return Command::new(binary) };
    let mut command = Command::new(program);
    command.args(arguments).arg(binary);
    command
}

/// The flags with which `unshare` creates a run's namespaces. Its children die with it.
const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Runs this program again with `arguments`, in new network, mount and process namespaces. Killing
/// the returned child kills everything in them. Closing its stdin asks it to stop. Signals from the
/// terminal do not reach it.
///
/// # Errors
/// When it cannot be started.
pub fn enter(arguments: impl Iterator<Item = OsString>) -> io::Result<Child> {
    Command::new("unshare")
        .args(NAMESPACES)
        .arg(std::env::current_exe()?)
        .args(arguments)
        .stdin(Stdio::piped())
        .process_group(0)
        .spawn()
}

/// The namespaces of the nodes `1..=count`, which this process reaches over the bridge.
#[derive(Debug)]
pub struct Network {
    count: usize,
}

fn run(program: &str, arguments: &str) -> io::Result<()> {
    let output = Command::new(program).args(arguments.split(' ')).stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(io::Error::other(format!("`{program} {arguments}` failed: {stderr}")))
}

fn ip(arguments: &str) -> io::Result<()> {
    run("ip", arguments)
}

/// Brings up the loopback of a new namespace.
pub(super) fn enable_loopback() -> io::Result<()> {
    ip("link set lo up")
}

/// The last byte of this process's address on the bridge.
const RUNNER_HOST_BYTE: usize = 254;

impl Network {
    /// Makes the bridge and the namespaces, each with an empty list of packets to drop. Call it once,
    /// inside of [`enter`].
    ///
    /// # Errors
    /// When a command fails. The error has its output.
    pub fn new(count: usize) -> io::Result<Self> {
        // A private `/run` is mounted, because `ip netns` keeps its names there, and they must not
        // clash with those of the machine.
        run("mount", "-t tmpfs none /run")?;
        enable_loopback()?;
        ip("link add hub type bridge")?;
        ip(&format!("addr add {}/24 dev hub", Self::address(RUNNER_HOST_BYTE)))?;
        ip("link set hub up")?;
        let network = Self { count };
        for node in 1..=count {
            ip(&format!("netns add n{node}"))?;
            ip(&format!("link add v{node} type veth peer name eth0 netns n{node}"))?;
            ip(&format!("link set v{node} master hub up"))?;
            ip(&format!("-n n{node} addr add {}/24 dev eth0", Self::address(node)))?;
            ip(&format!("-n n{node} link set eth0 up"))?;
            ip(&format!("-n n{node} link set lo up"))?;
            network.nft(node, "add table inet faults")?;
            network
                .nft(node, "add chain inet faults in { type filter hook input priority 0 ; }")?;
        }
        Ok(network)
    }

    /// The address of a node.
    #[must_use]
    pub fn address(node: usize) -> String {
        format!("10.77.0.{node}")
    }

    /// The command prefix that runs a program in a node's network namespace. The program keeps the
    /// process id and shares our mounts. `ip netns exec` would copy the mounts, and the copies
    /// would keep a disk busy after we unmount it.
    #[must_use]
    pub fn within(node: usize) -> Vec<String> {
        ["nsenter".to_owned(), format!("--net=/run/netns/n{node}")].to_vec()
    }

    fn nft(&self, node: usize, arguments: &str) -> io::Result<()> {
        ip(&format!("netns exec n{node} nft {arguments}"))
    }

    /// Adds a firewall rule for the packets that arrive at the node `to`.
    fn rule(&self, to: usize, rule: &str) -> io::Result<()> {
        assert!(to >= 1 && to <= self.count, "node {to} is not of this network");
        self.nft(to, &format!("add rule inet faults in {rule}"))
    }

    /// From now on no packet of `from` reaches `to`. The other way stays as it is.
    ///
    /// # Errors
    /// When `nft` fails. The same holds for the methods below.
    pub fn drop_packets(&self, from: usize, to: usize) -> io::Result<()> {
        self.rule(to, &format!("ip saddr {} drop", Self::address(from)))
    }

    /// Drops all packets between two nodes, in both directions.
    ///
    /// # Errors
    /// As above.
    pub fn cut(&self, first_node: usize, other: usize) -> io::Result<()> {
        self.drop_packets(first_node, other)?;
        self.drop_packets(other, first_node)
    }

    /// From now on no packet of this process, which runs the clients, reaches the node.
    ///
    /// # Errors
    /// As above.
    pub fn drop_packets_of_clients(&self, to: usize) -> io::Result<()> {
        self.rule(to, &format!("ip saddr {} drop", Self::address(RUNNER_HOST_BYTE)))
    }

    /// Drops `percent` percent of the packets to the node.
    ///
    /// # Errors
    /// As above.
    pub fn lose_packets(&self, to: usize, percent: u8) -> io::Result<()> {
        self.rule(to, &format!("iifname eth0 numgen random mod 100 < {percent} drop"))
    }

    /// Limits the node's incoming traffic by dropping the excess, which slows the senders.
    ///
    /// # Errors
    /// As above.
    pub fn slow_down(&self, to: usize, kbytes_per_second: u32) -> io::Result<()> {
        self.rule(
            to,
            &format!("iifname eth0 limit rate over {kbytes_per_second} kbytes/second drop"),
        )
    }

    /// Every packet passes again.
    ///
    /// # Errors
    /// As above.
    pub fn heal(&self) -> io::Result<()> {
        (1..=self.count).try_for_each(|node| self.nft(node, "flush chain inet faults in"))
    }
}
