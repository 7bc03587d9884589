//! Inspects and controls this process's terminal, parent, descendants and resource limits.

use super::platform::{is_linux, ps, read_kernel_file};
use rustix::process::{Pid, Resource, Rlimit, Signal, getpid, getppid, getrlimit, setrlimit};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};

/// Linux's `si_code` of a signal that a terminal sends.
const SI_KERNEL: i32 = 0x80;

/// In the mode of a link in `/proc/PID/fd`: the descriptor is open for writing.
const WRITABLE: u32 = 0o200;

/// The path of this program. On Linux the path stays valid even after an upgrade has replaced the
/// file.
pub fn executable() -> io::Result<PathBuf> {
    if is_linux() { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// Whether this process group has the controlling terminal.
pub fn is_in_foreground() -> bool {
    let Some(stat) = read_kernel_file("/proc/self/stat") else {
        return ps(std::process::id(), ["pgid", "tpgid"])
            .is_some_and(|groups| groups.0 == groups.1);
    };
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    matches!(fields[..], [_, _, group, _, _, foreground, ..] if group == foreground)
}

/// Whether a key on the terminal has caused a signal with this `si_code`. Other systems than Linux
/// do not report that, so there any SIGINT or SIGQUIT in the foreground counts.
pub fn is_typed(signal: Signal, code: i32) -> bool {
    match is_linux() {
        true => code == SI_KERNEL && signal != Signal::HUP,
        false => [Signal::INT, Signal::QUIT].contains(&signal) && is_in_foreground(),
    }
}

/// Whether this process was started to ignore a hangup, as by `nohup`.
pub fn ignores_hangup() -> bool {
    hangup_is_ignored_by(getpid()).unwrap_or_else(|| {
        // A child inherits an ignored signal, so a shell can test it.
        Command::new("/bin/sh")
            .args(["-c", "kill -HUP $$"])
            .status()
            .is_ok_and(|status| status.success())
    })
}

fn hangup_is_ignored_by(process: Pid) -> Option<bool> {
    let status = read_kernel_file(&format!("/proc/{}/status", process.as_raw_nonzero()))?;
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.map(|mask| mask & 1 == 1)
}

/// Returns the parent process if the parent reads this process's standard output, and did not start
/// this process with `nohup`. Returns `None` on systems other than Linux.
pub fn reading_parent() -> Option<Pid> {
    let parent = getppid().filter(|_| is_linux())?;
    // An ignored SIGHUP shows that the parent used `nohup` only if the parent does not ignore it
    // too. Otherwise it was inherited, as from a test runner under `nohup` on many CI agents.
    if ignores_hangup() && hangup_is_ignored_by(parent) != Some(true) {
        return None;
    }
    let output = fs::read_link("/proc/self/fd/1").ok()?;
    let descriptors = fs::read_dir(format!("/proc/{}/fd", parent.as_raw_nonzero())).ok()?;
    let mut same_output = descriptors
        .flatten()
        .filter(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|target| target == output));
    let is_reader = match output.to_str()?.split_once(':')?.0 {
        "pipe" => same_output.any(|descriptor| {
            descriptor
                .metadata()
                .is_ok_and(|metadata| metadata.permissions().mode() & WRITABLE == 0)
        }),
        // Node.js reads a child's output through a socket pair. The parent counts as the reader
        // unless it holds the same end as this process, in which case it has only passed on its own
        // output.
        "socket" => same_output.next().is_none(),
        _ => false,
    };
    is_reader.then_some(parent)
}

/// Builds the command of a shell that cleans up after this process. The shell waits until its
/// standard input closes. It then kills the processes whose environment has `variable` set to
/// `value`, and finally its own process group.
pub fn watchdog(variable: &str, value: &str) -> Command {
    // `ps` shows arguments too, so the name and the value are passed separately. If they were
    // passed as one `NAME=VALUE` argument, the search would find the shell itself.
    let find = match is_linux() {
        true => r#"grep -lsF "$0=$1" /proc/[0-9]*/environ"#,
        false => {
            r#"ps axeww -o pid= -o command= | awk -v n="$0" -v v="$1" 'index($0, n "=" v) { print $1 }'"#
        }
    };
    let script = format!(
        r#"trap '' HUP INT QUIT TERM USR1 USR2 TTIN TTOU; read line
for round in 1 2 3 4 5; do
    found=$({find}); [ "$found" ] || break
    for path in $found; do path=${{path#/proc/}}; kill -9 "${{path%/*}}"; done
done 2>/dev/null
kill -9 0"#
    );
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &script, variable, value]).env_remove(variable);
    shell
}

/// Lowers the priority of this thread, and of the processes that it starts. Does nothing on systems
/// other than Linux, where it would slow down the whole process.
pub fn lower_thread_priority(niceness: i32) {
    if is_linux() {
        let _ = rustix::process::nice(niceness);
    }
}

/// Makes allocations beyond `bytes` fail, without a core dump. Returns `false` if the system cannot
/// enforce the limit, in which case the caller must watch the memory through [`super::usage`].
pub fn limit_memory(bytes: u64) -> io::Result<bool> {
    lower_limit(Resource::Core, 0)?;
    if is_linux() {
        lower_limit(Resource::Data, bytes)?;
        // In a container that runs out of memory, the kernel should pick this process, not its
        // parent.
        let _ = fs::write("/proc/self/oom_score_adj", "1000");
    }
    Ok(is_linux())
}

fn lower_limit(resource: Resource, value: u64) -> io::Result<()> {
    let limit = getrlimit(resource);
    let current = Some(limit.current.map_or(value, |current| current.min(value)));
    Ok(setrlimit(resource, Rlimit { current, ..limit })?)
}
