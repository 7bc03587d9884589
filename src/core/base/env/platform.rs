//! Chooses between Linux's own interfaces and the fallbacks for other Unix systems.
//!
//! Invariant: a fallback may be slower or know less, but keeps every promise about durability and
//! about the mutual exclusion of processes.

use crate::development::{IS_DEVELOPMENT_BUILD, PORTABLE_VARIABLE};
use std::io;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

/// Whether Linux's own interfaces are used. In a development build, [`PORTABLE_VARIABLE`] turns
/// them off.
pub fn is_linux() -> bool {
    static IS_FORCED: LazyLock<bool> =
        LazyLock::new(|| std::env::var(PORTABLE_VARIABLE).is_ok_and(|value| value == "1"));
    cfg!(target_os = "linux") && !(IS_DEVELOPMENT_BUILD && *IS_FORCED)
}

/// Reads a file in `/proc` or `/sys`. Returns `None` on other systems than Linux.
pub(super) fn read_kernel_file(path: &str) -> Option<String> {
    is_linux().then(|| std::fs::read_to_string(path).ok())?
}

/// What a program prints, whatever its exit code.
pub(super) fn output(command: &mut Command) -> Option<String> {
    let output = super::spawn::in_place(|| command.stdin(Stdio::null()).output());
    String::from_utf8(output.ok()?.stdout).ok()
}

/// Two columns of `ps` for a process.
pub(super) fn ps(process: u32, [first, second]: [&str; 2]) -> Option<(String, String)> {
    let arguments = format!("-o {first}= -o {second}= -p {process}");
    let text = output(Command::new("ps").args(arguments.split(' ')))?;
    let mut words = text.split_whitespace().map(str::to_owned);
    words.next().zip(words.next())
}

/// The machine's name, which may be empty.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().trim().to_owned()
}

/// Keeps the kernel from queueing more than `bytes` that a TCP connection cannot send yet. It does
/// nothing on other systems than Linux, whose buffers are small anyway.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    match is_linux() {
        #[cfg(target_os = "linux")]
        true => socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes),
        _ => Ok(()),
    }
}

/// Ends a TCP connection whose sent bytes stay unacknowledged for `time`. Other systems keep their
/// own limit.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub fn limit_unacknowledged(socket: &impl AsFd, time: Duration) -> io::Result<()> {
    match is_linux() {
        #[cfg(target_os = "linux")]
        true => socket2::SockRef::from(socket).set_tcp_user_timeout(Some(time)),
        _ => Ok(()),
    }
}
