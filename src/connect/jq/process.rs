//! The runner's side of the jq process.

use super::worker::{EXIT_TIMEOUT, Setup};
use super::{Program, frame};
use crate::connect::error::Error;
use crate::limits::connect as limits;
use bytes::Bytes;
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

/// Why the process is gone.
pub(super) enum Ended {
    /// The filter exceeded a limit.
    ByFilter(String),
    /// A signal from outside, for example.
    Otherwise(String),
}

/// A running `purlin connect jq-worker`.
pub(super) struct Process {
    child: Child,
    /// The first request, until it is sent.
    setup: Option<Vec<u8>>,
}

impl Process {
    pub(super) fn start(program: &Program, record_bytes_max: usize) -> Result<Self, Error> {
        let child = Command::new("/proc/self/exe")
            .arg0("purlin")
            .args(["connect", "jq-worker"])
            // jq's `env` must not reveal the secrets of the pipeline.
            .env_clear()
            .envs(
                ["TZ", "LD_LIBRARY_PATH"]
                    .iter()
                    .filter_map(|key| Some((key, std::env::var_os(key)?))),
            )
            // Ctrl-C is for the runner, which still needs this process for its last commit.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| Error::Outage(format!("cannot start the jq process: {error}")))?;
        let setup = Setup { program: program.clone(), record_bytes_max };
        let setup = serde_json::to_vec(&setup).expect("invariant: a program is plain data");
        Ok(Self { child, setup: Some(setup) })
    }

    /// Sends a request, and blocks until its response. The process limits its own time.
    pub(super) fn exchange(&mut self, request: &[u8]) -> Result<Bytes, Ended> {
        self.try_exchange(request).map_err(|error| self.explain(&error))
    }

    fn try_exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        let (Some(stdin), Some(stdout)) = (&mut self.child.stdin, &mut self.child.stdout) else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        if let Some(setup) = self.setup.take() {
            frame::send(stdin, &setup)?;
        }
        frame::send(stdin, request)?;
        frame::receive(stdout)
    }

    fn explain(&mut self, error: &io::Error) -> Ended {
        // Closed pipes end a process that is still there.
        (self.child.stdin, self.child.stdout) = (None, None);
        let mut said = Vec::new();
        if let Some(stderr) = self.child.stderr.take() {
            // Without its last words, the exit status has to do.
            let _ = stderr.take(limits::CAUSE_CHARS_MAX as u64).read_to_end(&mut said);
        }
        let said = String::from_utf8_lossy(&said);
        let Ok(status) = self.child.wait() else { return Ended::Otherwise(error.to_string()) };
        let cause = if status.code() == Some(EXIT_TIMEOUT) {
            format!("ran for more than {} s on it", limits::JQ_MS_MAX / 1000)
        } else if said.contains("overflowed its stack") {
            "overflowed the stack: its recursion, or the record's nesting, is too deep".to_owned()
        } else if said.contains("memory allocation of") || said.contains("capacity overflow") {
            "ran out of memory on it".to_owned()
        } else if said.contains("panicked") {
            format!("crashed on it: {}", said.trim())
        } else {
            // The error is stored in the cluster, and this may quote a record.
            if !said.trim().is_empty() {
                tracing::warn!("the jq process said: {:?}", said.trim());
            }
            return Ended::Otherwise(status.to_string());
        };
        Ended::ByFilter(format!("the jq filter {cause}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
