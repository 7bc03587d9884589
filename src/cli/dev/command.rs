//! The user's command: its environment, its signals and its exit code.

use super::Summary;
use crate::cli::failure::Failure;
use crate::env::rng;
use rustix::process::{Pid, Signal, getpgid, getpgrp, kill_process, kill_process_group};
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::mpsc;

/// They would lead `purlin` or the application to another cluster.
const REMOVED: [&str; 5] = [
    "PURLIN_COMMAND_CONFIG",
    "PURLIN_SASL_USERNAME",
    "PURLIN_SASL_PASSWORD",
    "PURLIN_SCHEMA_REGISTRY_URL",
    "SCHEMA_REGISTRY_URL",
];

/// Linux's `si_code` of a signal that a terminal sends.
const SI_KERNEL: i32 = 0x80;

/// Marks the command's descendants, which may leave its process group, as `timeout` does.
const RUN_VARIABLE: &str = "PURLIN_DEV_RUN";

/// Kills the marked processes and its own group at the end of its input, so also if this process is killed.
const WATCHDOG: &str = r#"trap '' HUP INT QUIT TERM USR1 USR2 TTIN TTOU; read line
for round in 1 2 3 4 5; do
    found=$(grep -lsF "$0" /proc/[0-9]*/environ); [ "$found" ] || break
    for path in $found; do path=${path#/proc/}; kill -9 "${path%/*}"; done
done 2>/dev/null
kill -9 0"#;

const WATCHDOG_WAIT: Duration = Duration::from_secs(5);
const WATCHDOG_POLL: Duration = Duration::from_millis(2);

/// Each with whether a key on the terminal has caused it.
pub(super) struct Signals(mpsc::Receiver<(Signal, bool)>);

/// Whether this process group has the controlling terminal.
fn is_in_foreground() -> bool {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    matches!(fields[..], [_, _, group, _, _, foreground, ..] if group == foreground)
}

/// Whether a process was started to ignore a hangup, as by `nohup`.
pub(super) fn ignores_hangup(process: Pid) -> bool {
    let path = format!("/proc/{}/status", process.as_raw_nonzero());
    let status = std::fs::read_to_string(path).unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|it| u64::from_str_radix(it.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|it| it & 1 == 1)
}

impl Signals {
    pub(super) fn listen() -> io::Result<Self> {
        let all = [Signal::INT, Signal::TERM, Signal::QUIT, Signal::USR1, Signal::USR2]
            .into_iter()
            .chain((!ignores_hangup(rustix::process::getpid())).then_some(Signal::HUP));
        let mut signals = SignalsInfo::<WithRawSiginfo>::new(all.map(Signal::as_raw))?;
        let (sender, receiver) = mpsc::channel(1);
        std::thread::Builder::new().spawn(move || {
            for info in signals.forever() {
                let Some(signal) = Signal::from_named_raw(info.si_signo) else { continue };
                let _ = sender
                    .blocking_send((signal, info.si_code == SI_KERNEL && signal != Signal::HUP));
            }
        })?;
        Ok(Self(receiver))
    }

    pub(super) async fn next(&mut self) -> (Signal, bool) {
        self.0.recv().await.expect("invariant: its thread never ends")
    }
}

/// The code that a shell reports for a signal.
pub(super) fn code_of(signal: i32) -> u8 {
    128 | signal as u8
}

pub(super) async fn first_exit(children: &mut [Child]) -> io::Result<(usize, ExitStatus)> {
    let mut exits = unix::signal(SignalKind::child())?;
    loop {
        for (index, child) in children.iter_mut().enumerate() {
            if let Some(status) = child.try_wait()? {
                return Ok((index, status));
            }
        }
        exits.recv().await;
    }
}

pub(super) struct Command {
    child: Child,
    /// Leads the command's process group. Without one, the command stays in ours, which may read the terminal.
    watchdog: Option<Child>,
}

impl Command {
    pub(super) fn start(
        program: &OsStr,
        arguments: &[OsString],
        cluster: &Summary,
    ) -> io::Result<Self> {
        let mut command = std::process::Command::new(program);
        for name in REMOVED {
            command.env_remove(name);
        }
        // The empty name turns the user's current context off, so nothing warns that the variables override it.
        command.args(arguments).env("PURLIN_CONTEXT", "").envs(&cluster.environment);
        let mut shell = std::process::Command::new("/bin/sh");
        let run = format!("{}-{:08x}", std::process::id(), rng::positive_i32());
        shell.args(["-c", WATCHDOG, &format!("{RUN_VARIABLE}={run}")]);
        shell.env_remove(RUN_VARIABLE).process_group(0).stdin(Stdio::piped());
        let watchdog = if is_in_foreground() { None } else { shell.spawn().ok() };
        if let Some(leader) = &watchdog {
            command.process_group(leader.id().cast_signed()).env(RUN_VARIABLE, run);
        }
        Ok(Self { child: command.spawn()?, watchdog })
    }

    pub(super) async fn wait(&mut self, signals: &mut Signals) -> Result<u8, Failure> {
        let pid = Pid::from_child(&self.child);
        loop {
            let (signal, is_typed) = tokio::select! {
                signal = signals.next() => signal,
                exit = first_exit(std::slice::from_mut(&mut self.child)) => {
                    let (_, status) = exit?;
                    return Ok(status.signal().map_or(status.code().unwrap_or(1) as u8, code_of));
                }
            };
            // A stopped command could not react.
            for signal in [signal, Signal::CONT] {
                let _ = match (getpgid(Some(pid)), &self.watchdog) {
                    // The terminal has sent it to both, and a second one would abort the command's clean-up.
                    (Ok(group), _) if is_typed && group == getpgrp() => Ok(()),
                    (Ok(group), Some(leader)) if group == Pid::from_child(leader) => {
                        kill_process_group(group, signal)
                    }
                    _ => kill_process(pid, signal),
                };
            }
        }
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        if let Some(leader) = &mut self.watchdog {
            drop(leader.stdin.take());
            let deadline = Instant::now() + WATCHDOG_WAIT;
            while matches!(leader.try_wait(), Ok(None)) && Instant::now() < deadline {
                std::thread::sleep(WATCHDOG_POLL);
            }
            let _ = kill_process_group(Pid::from_child(leader), Signal::KILL);
            let _ = leader.wait();
        }
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
