//! Runs the user's command of `purlin dev -- COMMAND`, and handles its environment, its signals and
//! its exit code.

use super::Summary;
use nix::unistd::{getpgid, getpgrp};
use purlin_base::env::process::{ignores_hangup, is_in_foreground, is_typed, watchdog};
use purlin_base::env::rng;
use purlin_terminal::failure::Failure;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::mpsc;

/// The variables that are removed from the command's environment, because they would lead `purlin`
/// or the application to another cluster.
const REMOVED_VARIABLES: [&str; 6] = [
    "PURLIN_COMMAND_CONFIG",
    "PURLIN_HTTP_URL",
    "PURLIN_SASL_USERNAME",
    "PURLIN_SASL_PASSWORD",
    "PURLIN_SCHEMA_REGISTRY_URL",
    "SCHEMA_REGISTRY_URL",
];

/// The environment variable by which the watchdog, a shell that cleans up after `dev`, finds the
/// command's descendants. The process group is not enough for that, because a descendant such as
/// `timeout` may leave it.
const RUN_VARIABLE: &str = "PURLIN_DEV_RUN";

/// How long the watchdog may take to clean up before its process group is killed.
const WATCHDOG_WAIT: Duration = Duration::from_secs(5);
/// The pause between two checks of whether the watchdog has exited.
const WATCHDOG_POLL: Duration = Duration::from_millis(2);

/// The signals that this process receives, each with whether a key on the terminal caused it.
pub(super) struct Signals(mpsc::Receiver<(Signal, bool)>);

impl Signals {
    pub(super) fn listen() -> io::Result<Self> {
        let all = [Signal::INT, Signal::TERM, Signal::QUIT, Signal::USR1, Signal::USR2]
            .into_iter()
            .chain((!ignores_hangup()).then_some(Signal::HUP));
        let mut signals = SignalsInfo::<WithRawSiginfo>::new(all.map(Signal::as_raw))?;
        purlin_base::env::signals::take_over();
        let (sender, receiver) = mpsc::channel(1);
        std::thread::Builder::new().spawn(move || {
            for info in signals.forever() {
                let Some(signal) = Signal::from_named_raw(info.si_signo) else { continue };
                let _ = sender.blocking_send((signal, is_typed(signal, info.si_code)));
            }
        })?;
        Ok(Self(receiver))
    }

    pub(super) async fn next(&mut self) -> (Signal, bool) {
        self.0.recv().await.expect("invariant: its thread never ends")
    }
}

/// The code that a shell reports for a signal.
pub(super) fn signal_exit_code(signal: i32) -> u8 {
    128 | signal as u8
}

/// Waits until one of `children` exits, and returns its index and status.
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

/// The user's running command. Dropping this ends it.
pub(super) struct Command {
    child: Child,
    /// The process that leads the command's process group, and ends the command if `dev` is killed.
    /// It is absent if `dev` runs in the terminal's foreground, because the command must then stay
    /// in the process group of `dev` to read from the terminal.
    watchdog: Option<Child>,
}

impl Command {
    pub(super) fn start(
        program: &OsStr,
        arguments: &[OsString],
        cluster: &Summary,
    ) -> io::Result<Self> {
        let mut command = std::process::Command::new(program);
        for name in REMOVED_VARIABLES {
            command.env_remove(name);
        }
        // An empty `PURLIN_CONTEXT` turns off the user's current context (a saved cluster
        // connection), so that `purlin` does not warn that the variables override it.
        command.args(arguments).env("PURLIN_CONTEXT", "").envs(&cluster.environment);
        let run = format!("{}-{:08x}", std::process::id(), rng::positive_i32());
        // The watchdog waits for the end of its stdin, which also comes if this process is killed.
        let mut shell = watchdog(RUN_VARIABLE, &run);
        shell.process_group(0).stdin(Stdio::piped());
        let watchdog = if is_in_foreground() { None } else { shell.spawn().ok() };
        if let Some(leader) = &watchdog {
            command.process_group(leader.id().cast_signed()).env(RUN_VARIABLE, run);
        }
        Ok(Self { child: command.spawn()?, watchdog })
    }

    /// Passes `signals` on to the command until it exits, and returns its exit code.
    pub(super) async fn wait(&mut self, signals: &mut Signals) -> Result<u8, Failure> {
        let pid = Pid::from_child(&self.child);
        loop {
            let (signal, is_typed) = tokio::select! {
                signal = signals.next() => signal,
                exit = first_exit(std::slice::from_mut(&mut self.child)) => {
                    let (_, status) = exit?;
                    return Ok(status.signal().map_or(status.code().unwrap_or(1) as u8, signal_exit_code));
                }
            };
            // SIGCONT follows, because a stopped command could not react to the signal.
            for signal in [signal, Signal::CONT] {
                let _ = match (group_of(pid), &self.watchdog) {
                    // The terminal has already signalled the command, and a second signal would
                    // abort its clean-up.
                    (Some(group), _) if is_typed && group == getpgrp().as_raw() => Ok(()),
                    (Some(group), Some(leader)) if group.cast_unsigned() == leader.id() => {
                        kill_process_group(Pid::from_child(leader), signal)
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

/// The id of a process's group, which is 0 if the group's leader is outside this PID namespace.
fn group_of(pid: Pid) -> Option<i32> {
    let pid = nix::unistd::Pid::from_raw(pid.as_raw_nonzero().get());
    getpgid(Some(pid)).ok().map(nix::unistd::Pid::as_raw)
}
