//! What the test binaries share. [`launcher`] starts nodes, as processes or in the test's own
//! process, and [`wait`] polls. This crate holds no tests.

pub mod broker;
#[cfg(feature = "librdkafka")]
pub mod brokers;
pub mod cluster;
pub mod commands;
pub mod connect;
pub mod data;
pub mod direct;
pub mod findings;
pub mod fuzz;
pub mod launcher;
pub mod link;
pub mod load;
pub mod mirror;
mod msg;
pub mod neighbours;
pub mod network;
pub mod node;
mod paths;
#[cfg(feature = "librdkafka")]
pub mod pipeline;
pub mod pki;
pub mod ports;
pub mod redrive;
pub mod rest;
pub mod scale;
pub mod script;
pub mod share;
pub mod shell;
pub mod survivor;
pub mod threads;
pub mod tools;
pub mod upgrade;
pub mod wait;
pub mod wire;

pub use node::{Node, NodeLocation, Ready};
pub use purlin_base::testing::seed;

use purlin_base::development::bug_variables;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The path of the binary under test: the one that was built with the tests, or another that
/// `PURLIN_TEST_BINARY` names, such as a release build.
pub fn binary() -> PathBuf {
    let other = std::env::var_os("PURLIN_TEST_BINARY").map(PathBuf::from);
    other.unwrap_or_else(paths::built_binary)
}

/// A number from the environment, or the default.
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Now, in milliseconds since 1970 UTC, as the clients that are not ours see it.
#[expect(clippy::disallowed_methods, reason = "the clients of others take the machine's time too")]
pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    i64::try_from(since.expect("after 1970").as_millis()).expect("in range")
}

/// The binary under test as a command, without the settings of the tests themselves: it takes an
/// unknown `PURLIN_*` variable for a mistake. `PURLIN_LOG` passes.
pub fn purlin() -> Command {
    purlin_within(&[])
}

/// As [`purlin()`], started by the words that come before it, such as `ip netns exec NAME`.
pub fn purlin_within(within: &[String]) -> Command {
    command_of(&binary(), within)
}

/// As [`purlin_within`], with another binary.
pub fn command_of(binary: &Path, within: &[String]) -> Command {
    let mut command = match within.split_first() {
        Some((program, words)) => {
            let mut command = Command::new(program);
            command.args(words).arg(binary);
            command
        }
        None => Command::new(binary),
    };
    for (name, _) in std::env::vars_os() {
        let prefixes = ["PURLIN_", "AWS_", "AZURE_", "GOOGLE_"];
        if prefixes.iter().any(|it| name.to_string_lossy().starts_with(it)) && name != "PURLIN_LOG"
        {
            command.env_remove(name);
        }
    }
    // The developer's own contexts must not apply.
    command.env("XDG_CONFIG_HOME", paths::tmp().join("no-config"));
    if let Ok(bug) = std::env::var("PURLIN_TEST_MUTANT") {
        command.envs(bug_variables(&bug));
    }
    command
}

/// The words before the binary's name that switch a planted bug on.
pub fn with_bug(bug: &str) -> Vec<String> {
    let variables = bug_variables(bug).map(|(name, value)| format!("{name}={value}"));
    ["env".to_owned()].into_iter().chain(variables).collect()
}

/// A fresh directory below `target/`, removed with its owner unless a test is failing.
pub fn scratch(name: &str) -> tempfile::TempDir {
    let below = paths::tmp();
    std::fs::create_dir_all(&below).expect("target/tmp can be made");
    tempfile::Builder::new().prefix(name).tempdir_in(below).expect("a scratch directory")
}

/// Sends a signal to a process that the test started.
pub fn send_signal(process: u32, signal: rustix::process::Signal) {
    let pid = i32::try_from(process).ok().and_then(rustix::process::Pid::from_raw);
    rustix::process::kill_process(pid.expect("a pid"), signal).expect("the signal is sent");
    if signal == rustix::process::Signal::STOP {
        // Threads run on until one of them takes the signal. One that waits for a hung disk never stops.
        wait::Wait::up_to(Duration::from_secs(2))
            .every_ms(1)
            .last(|| is_frozen(process), |is_frozen| *is_frozen);
    }
}

fn is_frozen(pid: u32) -> bool {
    let mut threads =
        std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.all(|thread| {
        std::fs::read_to_string(thread.path().join("stat"))
            .map_or(true, |stat| stat.contains(") T ") || stat.contains(") Z "))
    })
}

/// Resident memory of a process, in bytes.
pub fn rss_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or("0 kB");
    let kib: u64 = line.trim().trim_end_matches(" kB").trim().parse().unwrap_or(0);
    kib * 1024
}

/// A bare HTTP GET: status code and body.
pub fn http_get(address: &str, path: &str) -> (u16, String) {
    try_http_get(address, path).expect("the admin port answers")
}

/// As [`http_get`], of a node that may be gone.
///
/// # Errors
/// When nobody answers, in time and in UTF-8.
pub fn try_http_get(address: &str, path: &str) -> std::io::Result<(u16, String)> {
    let address: SocketAddr = address.parse().expect("an address");
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let status = head.split_whitespace().nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
    Ok((status, body.to_owned()))
}
