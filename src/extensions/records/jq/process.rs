//! Starts a jq child process, exchanges messages with it, and finds out why it ended.

use super::frame;
use super::sandbox::EXIT_TIMEOUT;
use bytes::Bytes;
use purlin_base::env::{process, spawn};
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;

/// The most bytes that are read from the stderr of a jq process that has ended.
const STDERR_BYTES_MAX: u64 = 1_000;

/// Whether `allow` has been called.
static IS_ALLOWED: AtomicBool = AtomicBool::new(false);

/// Allows jq processes to start. Only the `purlin` binary may call this. A jq process is the
/// current executable run as `purlin connect`, and a program that embeds a node lacks that command.
pub fn allow() {
    IS_ALLOWED.store(true, Ordering::Relaxed);
}

/// Why the process is gone.
pub enum ExitCause {
    /// The filter exceeded a limit.
    FilterLimit(String),
    /// The process ended for another reason, such as a signal from outside.
    Other(String),
}

/// A running jq process. Dropping it, also during an exchange, kills it.
pub struct Process {
    child: KillOnDrop,
    stdin: pipe::Sender,
    stdout: pipe::Receiver,
    /// The first request, until it is sent.
    setup: Option<Vec<u8>>,
    record_ms_max: u64,
}

/// A child process that is killed when it is dropped.
struct KillOnDrop(Child);

impl Process {
    /// Starts `purlin connect COMMAND`, and keeps `setup` as its first message. The child enforces
    /// its own time limit for a record, so `record_ms_max` only states that limit in errors.
    pub fn start(command: &str, setup: Vec<u8>, record_ms_max: u64) -> io::Result<Self> {
        if !IS_ALLOWED.load(Ordering::Relaxed) {
            return Err(io::Error::other(
                "only the purlin binary runs jq, and this program embeds it",
            ));
        }
        let child = Command::new(process::executable()?)
            .arg0("purlin")
            .args(["connect", command])
            // jq's `env` must not reveal the parent's secrets.
            .env_clear()
            .envs(
                ["TZ", "LD_LIBRARY_PATH", purlin_base::development::PORTABLE_VARIABLE]
                    .iter()
                    .filter_map(|key| Some((key, std::env::var_os(key)?))),
            )
            // The child gets its own process group, so that Ctrl-C reaches only the parent, which
            // may still need the child for its last commit.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut child = KillOnDrop(child);
        let (Some(stdin), Some(stdout)) = (child.0.stdin.take(), child.0.stdout.take()) else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        let stdin = pipe::Sender::from_owned_fd(stdin.into())?;
        let stdout = pipe::Receiver::from_owned_fd(stdout.into())?;
        Ok(Self { child, stdin, stdout, setup: Some(setup), record_ms_max })
    }

    /// Sends a request, and waits for its response. The wait has no timeout, because the child
    /// enforces its own time limit for each record.
    pub async fn exchange(mut self, request: &[u8]) -> Result<(Self, Bytes), ExitCause> {
        let error = match self.try_exchange(request).await {
            Ok(response) => return Ok((self, response)),
            Err(error) => error,
        };
        let Self { mut child, stdin, stdout, record_ms_max, .. } = self;
        purlin_base::debug!(%error, "the jq process ended");
        // Closing the pipes ends the process if it is still running.
        drop((stdin, stdout));
        let ended = spawn::blocking("jq exit", move || child.exit_cause(record_ms_max)).await;
        Err(ended.flatten().unwrap_or_else(|| ExitCause::Other(error.to_string())))
    }

    async fn try_exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        let setup = self.setup.take();
        for message in setup.as_deref().into_iter().chain([request]) {
            self.stdin.write_all(&(message.len() as u32).to_le_bytes()).await?;
            self.stdin.write_all(message).await?;
        }
        let mut prefix = [0; 4];
        self.stdout.read_exact(&mut prefix).await?;
        let mut response = frame::buffer(prefix)?;
        self.stdout.read_exact(&mut response).await?;
        Ok(Bytes::from(response))
    }
}

impl KillOnDrop {
    /// Waits for the child to end, and derives the cause from its exit status and its stderr.
    fn exit_cause(&mut self, record_ms_max: u64) -> Option<ExitCause> {
        let mut stderr_output = Vec::new();
        if let Some(stderr) = self.0.stderr.take() {
            // If stderr cannot be read, the exit status alone gives the cause.
            let _ = stderr.take(STDERR_BYTES_MAX).read_to_end(&mut stderr_output);
        }
        let stderr_output = String::from_utf8_lossy(&stderr_output);
        let status = self.0.wait().ok()?;
        let cause = if status.code() == Some(EXIT_TIMEOUT) {
            format!("ran for more than {} s on it", record_ms_max / 1000)
        } else if stderr_output.contains("overflowed its stack") {
            "overflowed the stack: its recursion, or the record's nesting, is too deep".to_owned()
        } else if stderr_output.contains("memory allocation of")
            || stderr_output.contains("capacity overflow")
        {
            "ran out of memory on it".to_owned()
        } else if stderr_output.contains("panicked") {
            format!("crashed on it: {}", stderr_output.trim())
        } else {
            // The output is only logged, because it may quote a record, and a connector's error is
            // stored in the cluster.
            if !stderr_output.trim().is_empty() {
                purlin_base::warn!("the jq process said: {:?}", stderr_output.trim());
            }
            return Some(ExitCause::Other(status.to_string()));
        };
        Some(ExitCause::FilterLimit(format!("the jq filter {cause}")))
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
