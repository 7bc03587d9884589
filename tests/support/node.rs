//! A [`Node`] is a process that a [`Launcher`] has started, and that has become ready.

use crate::commands::finish;
use crate::launcher::{Launcher, node_command};
use crate::ports::Ports;
use crate::shell::{Guard, Output};
use crate::wait::Wait;
use crate::{http_get, rss_bytes, scratch, send_signal};
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// How long a node may take to become ready before a test gives up.
const READY_MS_MAX: u64 = 180_000;

/// How long a node may take to stop after SIGTERM before a test gives up.
const STOP_MS_MAX: u64 = 30_000;

/// Lines of a node's log that are kept for a failure's report.
const LOG_LINES_KEPT: usize = 400;

static SUITE_SETTINGS: OnceLock<&[(&str, &str)]> = OnceLock::new();

/// Gives these settings to every new [`Node`] of this process, unless its test names the key.
pub fn set_suite_settings(settings: &'static [(&str, &str)]) {
    SUITE_SETTINGS.set(settings).expect("only one call");
}

/// Runs a start that must end before the node is ready.
pub fn refused(data: &Path, how: &[&str]) -> Output {
    let output = finish(&mut Node::in_dir(data).command(how));
    assert!(output.stdout.is_empty(), "the node became ready: {}", output.all());
    output
}

/// Starts a node without waiting for it. Its output replaces the file `log`.
pub fn spawn(command: &mut Command, log: &Path) -> Guard {
    let log = std::fs::File::create(log).expect("a log file");
    command.stdout(log.try_clone().expect("a second handle")).stderr(log);
    Guard(command.spawn().expect("the node starts"))
}

/// What a node says once it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ready {
    /// `HOST:PORT` of the client port.
    pub kafka: String,
    /// `HOST:PORT` of the node-to-node port.
    pub rpc: String,
    /// `HOST:PORT` of the admin port.
    pub admin: String,
    /// The node id.
    pub node: String,
    /// The cluster id.
    pub cluster: String,
}

impl Ready {
    /// Reads a `ready kafka=… rpc=… admin=… node=… cluster=…` line.
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        if words.next()? != "ready" {
            return None;
        }
        let fields: std::collections::BTreeMap<&str, &str> =
            words.filter_map(|word| word.split_once('=')).collect();
        let field = |name: &str| fields.get(name).map(|value| (*value).to_owned());
        Some(Self {
            kafka: field("kafka")?,
            rpc: field("rpc")?,
            admin: field("admin")?,
            node: field("node")?,
            cluster: field("cluster")?,
        })
    }
}

/// Where a node runs.
#[derive(Debug, Clone)]
pub struct NodeLocation {
    /// The data directory.
    pub data: PathBuf,
    /// The address that its three ports are bound to.
    pub ip: String,
    /// What comes before the binary's name, such as `ip netns exec NAME`; mostly nothing. It has to
    /// become the binary (`exec`), so that signals reach that.
    pub within: Vec<String>,
}

impl NodeLocation {
    /// On the loopback, with this data directory.
    pub fn loopback(data: &Path) -> Self {
        Self { data: data.to_owned(), ip: "127.0.0.1".to_owned(), within: Vec::new() }
    }
}

/// A running node. Dropping it kills the process and, unless a test is failing, removes its data.
pub struct Node {
    child: Child,
    binary: PathBuf,
    ports: Ports,
    ready: Ready,
    location: NodeLocation,
    log: Arc<Mutex<Vec<String>>>,
    extra: Vec<String>,
    scratch: Option<tempfile::TempDir>,
}

impl Node {
    /// `purlin node init` in a fresh directory, on free ports, with `extra` arguments.
    pub fn init(extra: &[&str]) -> Self {
        let scratch = scratch("node-");
        let location = NodeLocation::loopback(&scratch.path().join("data"));
        Launcher::new(vec![location], Some(scratch)).args(extra).start(&["init"])
    }

    /// Begins a node on the loopback, with this data directory.
    pub fn in_dir(data: &Path) -> Launcher {
        Self::at(NodeLocation::loopback(data))
    }

    /// Begins a node at a location.
    pub fn at(location: NodeLocation) -> Launcher {
        Launcher::new(vec![location], None)
    }

    /// Runs `purlin node HOW…`, and waits until the node is ready. Restarts get `extra` too.
    pub(crate) fn launch(
        binary: PathBuf,
        location: NodeLocation,
        ports: Ports,
        extra: Vec<String>,
        how: &[&str],
        scratch: Option<tempfile::TempDir>,
    ) -> Self {
        let log = Arc::new(Mutex::new(Vec::new()));
        let flags = [suite_flags(how, &extra), extra.clone()].concat();
        let (child, ready) = launch(&binary, how, &location, &ports, &flags, &log);
        Self { child, binary, ports, ready, location, log, extra, scratch }
    }

    /// Later starts use this binary.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// What the node said when it became ready.
    pub fn ready(&self) -> &Ready {
        &self.ready
    }

    /// `HOST:PORT` for clients.
    pub fn bootstrap(&self) -> &str {
        &self.ready.kafka
    }

    /// The data directory.
    pub fn data(&self) -> &Path {
        &self.location.data
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The last lines of what the node logged.
    pub fn log(&self) -> String {
        self.log.lock().expect("not poisoned").join("\n")
    }

    /// SIGKILL, and wait until the process is gone.
    pub fn kill_nine(&mut self) {
        self.kill_soon();
        self.child.wait().expect("the node can be waited for");
    }

    /// SIGKILL without waiting, to hit several at once; follow it with [`Self::kill_nine`].
    pub fn kill_soon(&mut self) {
        self.child.kill().expect("the node can be killed");
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: rustix::process::Signal) {
        send_signal(self.pid(), signal);
    }

    /// SIGTERM, and wait for a clean end.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(rustix::process::Signal::TERM);
        let deadline = Wait::up_to(Duration::from_millis(STOP_MS_MAX)).every_ms(10).start();
        loop {
            if let Some(status) = self.child.try_wait().expect("the node can be waited for") {
                return status;
            }
            deadline.pause(|| {
                format!(
                    "the node did not stop within {STOP_MS_MAX} ms of SIGTERM; its log:\n{}",
                    self.log()
                )
            });
        }
    }

    /// Starts the stopped node again on the same data and the same ports.
    pub fn restart(&mut self) {
        let (child, ready) =
            launch(&self.binary, &["start"], &self.location, &self.ports, &self.extra, &self.log);
        assert_eq!(ready, self.ready, "a restarted node must be the same node on the same ports");
        self.child = child;
    }

    /// As [`Self::restart`], with more arguments for this start. They may change its listeners.
    pub fn restart_with(&mut self, arguments: &[&str]) {
        let how = [&["start"], arguments].concat();
        (self.child, self.ready) =
            launch(&self.binary, &how, &self.location, &self.ports, &self.extra, &self.log);
    }

    /// `purlin node HOW…` for this node's directory and addresses.
    pub fn command(&self, how: &[&str]) -> Command {
        let Ready { kafka, rpc, admin, .. } = &self.ready;
        node_command(&self.binary, &NodeLocation::loopback(self.data()), [kafka, rpc, admin], how)
    }

    /// Starts the stopped node without waiting for it. Its output goes to [`Self::spawned_log`].
    pub fn spawn_again(&self, extra: &[&str]) -> Guard {
        spawn(self.command(&["start"]).args(extra), &self.spawned_log())
    }

    /// The file with the output of the last [`Self::spawn_again`].
    pub fn spawned_log(&self) -> PathBuf {
        self.data().with_extension("log")
    }

    /// Resident memory now, in bytes.
    pub fn rss_bytes(&self) -> u64 {
        rss_bytes(self.pid())
    }

    /// Whether the process still runs.
    pub fn runs(&mut self) -> bool {
        self.child.try_wait().expect("the node can be waited for").is_none()
    }

    /// The exit code, once the process has ended by itself.
    pub fn exit_code(&mut self) -> Option<i32> {
        self.child.try_wait().expect("the node can be waited for").and_then(|status| status.code())
    }

    /// Fails unless the process still runs.
    pub fn assert_alive(&mut self) {
        let ended = self.child.try_wait().expect("the node can be waited for");
        assert!(ended.is_none(), "the node ended by itself: {ended:?}; its log:\n{}", self.log());
    }

    /// The body of `GET path` on the admin port, and its status code.
    pub fn admin_get(&self, path: &str) -> (u16, String) {
        http_get(&self.ready.admin, path)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Errors mean that it is gone already, which is what is wanted.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            if let Some(scratch) = self.scratch.take() {
                eprintln!("the node's data is kept in {}", scratch.keep().display());
            }
            eprintln!("the end of the node's log:\n{}", self.log());
        }
    }
}

/// A node saves its flags, so only a new one needs them.
fn suite_flags(how: &[&str], extra: &[String]) -> Vec<String> {
    let words = Vec::from_iter(how.iter().copied().chain(extra.iter().map(String::as_str)));
    let settings = SUITE_SETTINGS.get().filter(|_| how[0] != "start").copied().unwrap_or_default();
    let unnamed = settings.iter().filter(|(key, _)| !words.iter().any(|word| word.contains(key)));
    unnamed.map(|(key, value)| format!("--set={key}={value}")).collect()
}

fn launch(
    binary: &Path,
    how: &[&str],
    location: &NodeLocation,
    ports: &Ports,
    extra: &[String],
    log: &Arc<Mutex<Vec<String>>>,
) -> (Child, Ready) {
    let addresses = ports.addresses(&location.ip);
    let mut child = node_command(binary, location, addresses.each_ref().map(String::as_str), how)
        .args(extra)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the purlin binary starts");
    let copy = log_copy(child.id());
    keep_log(child.stderr.take().expect("stderr is piped"), Arc::clone(log), copy);
    let stdout = child.stdout.take().expect("stdout is piped");
    let (line_out, line_in) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || {
        let mut lines = BufReader::new(stdout).lines();
        if let Some(Ok(line)) = lines.next() {
            let _ = line_out.send(line);
        }
        // Keep the pipe open and empty, so that the node never meets a full one.
        lines.for_each(drop);
    });
    let response = line_in.recv_timeout(Duration::from_millis(READY_MS_MAX));
    let ready = response.ok().as_deref().and_then(Ready::parse);
    let Some(ready) = ready else {
        let _ = child.kill();
        let status = child.wait();
        std::thread::sleep(Duration::from_millis(100));
        let log = log.lock().expect("not poisoned").join("\n");
        panic!("`purlin node {how:?}` said no `ready` line ({status:?}); its log:\n{log}");
    };
    (child, ready)
}

fn keep_log(
    stderr: impl Read + Send + 'static,
    log: Arc<Mutex<Vec<String>>>,
    mut copy: Option<std::fs::File>,
) {
    std::thread::spawn(move || {
        for line in BufReader::new(stderr).lines().map_while(Result::ok) {
            if let Some(copy) = &mut copy {
                // Only a help for people; the test does not depend on it.
                let _ = writeln!(copy, "{line}");
            }
            let mut log = log.lock().expect("not poisoned");
            if log.len() >= LOG_LINES_KEPT {
                log.remove(0);
            }
            log.push(line);
        }
    });
}

/// With `PURLIN_TEST_LOGS=DIR`, the whole log of each process goes to a file of its own there.
fn log_copy(pid: u32) -> Option<std::fs::File> {
    let folder = PathBuf::from(std::env::var_os("PURLIN_TEST_LOGS")?);
    std::fs::create_dir_all(&folder).expect("PURLIN_TEST_LOGS names a directory");
    Some(std::fs::File::create(folder.join(format!("node-{pid}.log"))).expect("a log file"))
}
